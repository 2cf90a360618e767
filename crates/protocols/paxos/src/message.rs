//! The machine's commands, outputs, messages, records and timers.

use crate::{Ballot, Instance, Proposal};
use std::collections::BTreeMap;
use std::fmt;

/// A request from a local client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<K, V> {
    /// Decide, on `value` if nothing else is or is about to be decided.
    Propose {
        /// Chosen by the caller to recognise the answer; one that still waits is not taken twice.
        request: u64,
        /// The key of the decision.
        key: K,
        /// The proposal.
        value: V,
    },
    /// Read the decided value, or learn that nothing was decided when the read began.
    Read {
        /// Chosen by the caller to recognise the answer; one that still waits is not taken twice.
        request: u64,
        /// The key of the decision.
        key: K,
    },
    /// Drop every decision whose key is lower, for good: nobody will ask for one again.
    Release {
        /// The lowest key that is kept.
        below: K,
    },
}

/// An output to the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<K, V> {
    /// A request's answer: this is decided, and never anything else.
    Decided {
        /// The caller's request id.
        request: u64,
        /// The decision.
        value: V,
    },
    /// A read's answer: when it was asked nothing had been decided.
    Undecided {
        /// The caller's request id.
        request: u64,
    },
    /// A request was refused. Its proposal, if it made one, may still come to be decided.
    Refused {
        /// The caller's request id.
        request: u64,
        refusal: Refusal,
    },
    /// This node has learned a decision. Output at most once per key and incarnation, whichever node proposed it.
    Learned {
        /// The key of the decision.
        key: K,
        /// The decided value.
        value: V,
    },
}

/// The reason why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// Too many requests are waiting, for this decision or at this node.
    Busy,
    /// The node remembers as many decisions as it may.
    Full,
    /// The decision has been released.
    Released,
    /// There is no higher ballot. Only a faulty peer can cause this.
    Exhausted,
}

/// A message between peers.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<K, V> {
    /// Phase 1a: promise to accept nothing below this ballot, and say what you have accepted.
    Prepare {
        /// The key of the decision.
        key: K,
        /// The sender's ballot.
        ballot: Ballot,
    },
    /// Phase 1b: promised.
    Promised {
        /// The key of the decision.
        key: K,
        /// The ballot that was asked for.
        ballot: Ballot,
        /// The proposal that the sender has accepted last, under a lower ballot.
        accepted: Option<Proposal<V>>,
    },
    /// Phase 2a: accept this, unless you have promised otherwise.
    Accept {
        /// The key of the decision.
        key: K,
        /// The sender's ballot.
        ballot: Ballot,
        /// The value that it proposes.
        value: V,
    },
    /// Phase 2b: accepted.
    Accepted {
        /// The key of the decision.
        key: K,
        ballot: Ballot,
    },
    /// The ballot comes too late: a higher one has been promised.
    Refused {
        /// The key of the decision.
        key: K,
        /// The ballot that comes too late.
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
    /// The sender has released this decision and takes no part in it any more.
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

/// Short, because counterexamples are read by people.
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
    /// Nothing below this ballot will be accepted. Durable before anybody hears of it, and, of a ballot of
    /// the node's own, before it is used.
    Promised {
        /// The key of the decision.
        key: K,
        ballot: Ballot,
    },
    /// A proposal was accepted; nothing below its ballot will be.
    Accepted {
        /// The key of the decision.
        key: K,
        proposal: Proposal<V>,
    },
    /// A decision was learned. Nothing waits for this to be durable: the decision is, on a majority.
    Decided {
        /// The key of the decision.
        key: K,
        /// The decided value.
        value: V,
    },
    /// Decisions below this key were dropped.
    Released {
        /// The lowest key that is kept.
        below: K,
    },
}

impl<K, V> Record<K, V> {
    /// The decision that the record is about; of a release the lowest one that is kept.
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
    /// Every decision that the node has heard of and not released.
    pub instances: BTreeMap<K, Instance<V>>,
    /// The lowest key that is kept, if any were released.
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
    /// Whether `key` is released.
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

/// The place of an attempt among those of a node: a timer's name must be small, whatever keys are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u32);

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Timer {
    /// An attempt has timed out: it resends unanswered messages, or tries a higher ballot.
    Retry(Slot),
}
