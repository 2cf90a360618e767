//! The machine's commands, outputs, messages, records and timers.

use crate::{Ballot, Instance, Proposal};
use std::collections::BTreeMap;
use std::fmt;

/// A request from a local client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<K, V> {
    /// Proposes `value` for `key`. The answer is the decided value, which may be another proposer's.
    ///
    /// Properties: *a request is answered once, as soon as its result is known*;
    /// *a request is answered without a retry*.
    Propose {
        /// The caller's id for the request, which the answer repeats. A duplicate of a waiting request is ignored.
        request: u64,
        /// The key of the decision.
        key: K,
        /// The value to propose.
        value: V,
    },
    /// Reads the decided value of `key`. If no value was decided when the read began, the answer may be
    /// [`Output::Undecided`].
    ///
    /// The properties of [`Command::Propose`] apply to reads too.
    Read {
        /// The caller's id for the request, which the answer repeats. A duplicate of a waiting request is ignored.
        request: u64,
        /// The key of the decision.
        key: K,
    },
    /// Permanently drops all keys below a bound. This node refuses later requests for them.
    ///
    /// Properties: *a release is stored, and ends all writes for its keys*; *a released key stays released*.
    Release {
        /// The lowest key that is kept.
        below: K,
    },
}

/// An output to the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<K, V> {
    /// Answers a proposal or a read with the decided value, which never changes.
    ///
    /// Properties: *agreement*; *clients see a linearizable history*.
    Decided {
        /// The caller's request id.
        request: u64,
        /// The decided value.
        value: V,
    },
    /// Answers a read: no value was decided when the read began.
    ///
    /// Property: *clients see a linearizable history*.
    Undecided {
        /// The caller's request id.
        request: u64,
    },
    /// The node refused a request. A refused proposal may still be decided, because the node may already have sent its
    /// value to the acceptors.
    Refused {
        /// The caller's request id.
        request: u64,
        refusal: Refusal,
    },
    /// This node has learned the decided value of a key. The value may come from any node's proposal. A node reports each
    /// key at most once between restarts.
    ///
    /// Properties: *a node reports each decision that it learns once*; *agreement*.
    Learned {
        /// The key of the decision.
        key: K,
        /// The decided value.
        value: V,
    },
}

/// The reason why a request was refused.
///
/// Property: *a request is refused exactly for the documented reasons*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// Too many requests are in progress: the node has reached [`waiting_max`](crate::Config::waiting_max) or
    /// [`open_max`](crate::Config::open_max).
    Busy,
    /// The node already stores [`keys_max`](crate::Config::keys_max) keys.
    Full,
    /// This node or a peer has permanently dropped the key with `Command::Release`, so the request cannot complete.
    Released,
    /// The round has reached `u64::MAX`, so no higher ballot exists. Only a faulty peer can cause this, or an
    /// [`above_round`](crate::Config::above_round) close to that value.
    Exhausted,
}

/// A message between peers.
///
/// Properties: *an acceptor replies according to its records*; *a proposer sends to exactly the peers that have not
/// answered*.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<K, V> {
    /// Phase 1a: asks an acceptor to promise `ballot`, and to report its last accepted proposal.
    Prepare {
        /// The key of the decision.
        key: K,
        /// The sender's ballot.
        ballot: Ballot,
    },
    /// Phase 1b: the sender promises to accept no proposal below `ballot`.
    Promised {
        /// The key of the decision.
        key: K,
        /// The ballot of the `Prepare` that this message answers.
        ballot: Ballot,
        /// The sender's last accepted proposal, if any. The proposer uses this proposal only if it was accepted under a
        /// ballot lower than `ballot`.
        accepted: Option<Proposal<V>>,
    },
    /// Phase 2a: asks an acceptor to accept a proposal, unless it has promised a higher ballot.
    Accept {
        /// The key of the decision.
        key: K,
        /// The sender's ballot.
        ballot: Ballot,
        /// The proposed value.
        value: V,
    },
    /// Phase 2b: the sender has accepted the proposal of `ballot`.
    Accepted {
        /// The key of the decision.
        key: K,
        ballot: Ballot,
    },
    /// The sender rejects a `Prepare` or an `Accept`, because it has promised a higher ballot.
    Refused {
        /// The key of the decision.
        key: K,
        /// The rejected ballot.
        ballot: Ballot,
        /// The higher ballot that was promised.
        promised: Ballot,
    },
    /// A value is decided.
    Decided {
        /// The key of the decision.
        key: K,
        /// The decided value.
        value: V,
    },
    /// The sender has released this key, and no longer promises or accepts anything for it.
    Released {
        /// The key of the decision.
        key: K,
    },
}

impl<K, V> Message<K, V> {
    /// The key of the decision that the message is about.
    pub fn key(&self) -> &K {
        match self {
            Message::Prepare { key, .. }
            | Message::Promised { key, .. }
            | Message::Accept { key, .. }
            | Message::Accepted { key, .. }
            | Message::Refused { key, .. }
            | Message::Decided { key, .. }
            | Message::Released { key } => key,
        }
    }
}

/// Formats the message compactly, to keep the model checker's counterexamples readable.
impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Message<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Prepare { key, ballot } => write!(f, "Prepare({key:?}, {ballot})"),
            Message::Promised {
                key,
                ballot,
                accepted,
            } => match accepted {
                Some(proposal) => write!(f, "Promised({key:?}, {ballot}, accepted {proposal:?})"),
                None => write!(f, "Promised({key:?}, {ballot}, nothing accepted)"),
            },
            Message::Accept { key, ballot, value } => {
                write!(f, "Accept({key:?}, {value:?}@{ballot})")
            }
            Message::Accepted { key, ballot } => write!(f, "Accepted({key:?}, {ballot})"),
            Message::Refused {
                key,
                ballot,
                promised,
            } => write!(f, "Refused({key:?}, {ballot}, promised {promised})"),
            Message::Decided { key, value } => write!(f, "Decided({key:?}, {value:?})"),
            Message::Released { key } => write!(f, "Released({key:?})"),
        }
    }
}

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record<K, V> {
    /// The acceptor promised `ballot`. This record must be durable before the node sends `Promised`. If the ballot is the
    /// node's own, the record must be durable before the node sends `Prepare`.
    Promised {
        /// The key of the decision.
        key: K,
        ballot: Ballot,
    },
    /// The acceptor accepted a proposal, and thereby promised its ballot.
    Accepted {
        /// The key of the decision.
        key: K,
        proposal: Proposal<V>,
    },
    /// The node learned the decided value. The answers to clients do not wait for this record, because the value is
    /// already durable on a majority.
    Decided {
        /// The key of the decision.
        key: K,
        /// The decided value.
        value: V,
    },
    /// The node has dropped its state for all keys below `below`.
    Released {
        /// The lowest key that is kept.
        below: K,
    },
}

impl<K, V> Record<K, V> {
    /// The key of the record. For `Released`, this is the lowest key that is kept.
    pub fn key(&self) -> &K {
        match self {
            Record::Promised { key, .. }
            | Record::Accepted { key, .. }
            | Record::Decided { key, .. }
            | Record::Released { below: key } => key,
        }
    }
}

/// The durable state, which survives a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable<K: Ord, V> {
    /// The state of each key that the node knows and has not released.
    pub instances: BTreeMap<K, Instance<V>>,
    /// All keys below this one are released. The value is `None` until the first release.
    pub released: Option<K>,
}

impl<K: Ord, V> Default for Durable<K, V> {
    fn default() -> Self {
        Durable {
            instances: BTreeMap::new(),
            released: None,
        }
    }
}

impl<K: Ord, V> Durable<K, V> {
    /// Returns whether `key` was permanently dropped by `Command::Release`.
    pub fn is_released(&self, key: &K) -> bool {
        self.released.as_ref().is_some_and(|below| key < below)
    }

    pub(crate) fn release(&mut self, below: &K)
    where
        K: Clone,
    {
        self.instances = self.instances.split_off(below);
        self.released = Some(below.clone());
    }
}

/// A small number that stands for a key while the node is proposing or reading that key. Timers contain a slot instead of
/// the key, because a key can be large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u32);

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Timer {
    /// The retry timer for the key that this `Slot` stands for. When the timer fires, the proposer resends its unanswered
    /// messages. A proposer that was backing off tries a higher ballot instead.
    ///
    /// Property: *only attempts have timers, with the configured durations*.
    Retry(Slot),
}
