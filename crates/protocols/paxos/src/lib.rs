//! Single-decree Paxos as one deterministic [`Machine`], with an independent instance for each key.
//!
//! This is the Synod protocol of Lamport's "The Part-Time Parliament" (1998), as stated in section 2 of "Paxos Made
//! Simple" (2001). Nodes may propose different values for a key, crash and restart, and messages may be delayed,
//! duplicated or lost. At most one value is decided for the key, that value was proposed, and every learner learns the
//! same one. Progress requires that a majority of the members is up and connected.
//!
//! The paper's *proposal number* is a [`Ballot`] here, and a *chosen* value is called *decided*. A *decision* is the
//! instance of the protocol that runs for one key. A proposer is *preempted* when an acceptor promises a higher ballot
//! than the proposer's. Every node is a proposer, an acceptor and a learner.
//!
//! # The protocol
//!
//! [`Paxos`] does no I/O. Each [`Machine::step`] handles one event, and produces [`Effects`]: records to persist,
//! messages to send and timers to arm. Most functions in the table are private methods of [`Paxos`]. The TLA+ column
//! names an operator in `specs/paxos/Paxos.tla`, where the actions `ClientProposes`, `Receive` and `Retry` call these
//! operators. The last column names the property that the model checker uses to guard the rule. The model checker, the
//! simulator and the tests share the checks in [`invariants`].
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | **Phase 1a.** A proposer picks a new, unique ballot and sends [`Message::Prepare`]. | [`start_phase_1`](Paxos::start_phase_1) in `proposer.rs` | `Begin` | a ballot proposes one value |
//! | **Phase 1b.** Unless it has promised a higher ballot, an acceptor promises to accept no lower one. It reports its highest accepted proposal in [`Message::Promised`]. | [`acceptor_for`](Paxos::acceptor_for) and [`on_prepare`](Paxos::on_prepare) in `acceptor.rs` | `OnAsked`, `Promises` | promises never go back |
//! | **Phase 2a.** After a majority has promised, the proposer sends [`Message::Accept`] with the value of the highest reported proposal, or with its own value if none was reported. | [`on_promised`](Paxos::on_promised), [`finish_phase_1`](Paxos::finish_phase_1) and [`propose`](Paxos::propose) in `proposer.rs` | `OnPromised`, `Conclude`, `Propose` | agreement; a decided value was proposed |
//! | **Phase 2b.** Unless it has promised a higher ballot, an acceptor accepts the proposal and replies with [`Message::Accepted`]. | [`acceptor_for`](Paxos::acceptor_for) and [`on_accept`](Paxos::on_accept) in `acceptor.rs` | `OnAsked`, `Accepts` | nothing is accepted below a promise |
//! | A value is decided once a majority has accepted it under one ballot. | [`on_accepted`](Paxos::on_accepted) in `proposer.rs` | `OnAccepted` | a decided value is on a majority of disks |
//! | A learner learns the value from [`Message::Decided`]. | [`learn`](Paxos::learn) in `learner.rs` | `Learn` | a learner decides once |
//! | An acceptor writes to stable storage before it replies. The reply is held back, and is sent once the record is durable. | [`Effects::persist`], then [`Effects::send`] | `Persist`, `Send`, and the action `Sync` | a released message is backed by its sender's disk |
//! | A preempted proposer tries again with a higher ballot. | [`on_refused`](Paxos::on_refused) and [`on_retry`](Paxos::on_retry) in `proposer.rs` | `OnRefused`, `OnRetry` | a request is answered |
//!
//! The documentation of commands, outputs, settings and accessors names a property beside each further promise. Most of
//! those properties compare every step of a node with what its earlier events and effects require
//! (`verification/protocols/paxos/src/audit.rs`).
//!
//! # Differences from the paper
//!
//! - **There is no distinguished proposer**, so no leader election is needed. Two proposers can then preempt each other
//!   for ever; no deterministic protocol can guarantee termination (Fischer, Lynch and Paterson, 1985). A preempted
//!   proposer therefore backs off for a random time, whose upper bound doubles up to [`Config::doublings_max`] times.
//! - **Accepting a ballot also promises it.** An `Accept` can arrive without its `Prepare`, and the acceptor must not
//!   accept a lower ballot afterwards.
//! - **An acceptor answers a low ballot** with [`Message::Refused`], so that the proposer knows which ballot to exceed.
//!   The paper mentions this as an optimization.
//! - **The proposer is the distinguished learner.** It counts the acceptances and notifies all members once, which
//!   takes a linear number of messages. A node that misses the notification learns the value when it next proposes or
//!   reads.
//! - **A node that knows the decided value discards its acceptor's state.** It answers every request for that key with
//!   the value, without contacting other nodes.
//! - **A proposer stores its ballot as its own acceptor's promise** before it uses the ballot, so it never reuses one
//!   after a crash. A decision therefore takes three consecutive syncs: the ballot, the promises and the acceptances.
//!   The answer to the client waits neither for the record of the learned value, nor for those of other keys.
//!
//! # Additions for production
//!
//! **Reads.** [`Command::Read`] runs phase 1 without a value to propose. If the promises report no accepted value,
//! nothing was decided when the read began, and the answer is [`Output::Undecided`]. A reported value may have been
//! decided, so the node completes phase 2 with it before it answers. Only a phase 1 that began after the read arrived
//! can answer it as undecided, because earlier promises may predate a decision that the client already knows.
//!
//! **Releasing old keys.** An acceptor that forgot an accepted value could help to decide a different one. It may
//! safely stop taking part, however, as if it had crashed. So [`Command::Release`] drops the state of all keys below a
//! bound *and* stores the bound. The node never again promises, accepts or learns anything for those keys. Agreement
//! holds no matter when and on which nodes keys are released, but their values may become unreadable. Release only keys
//! that no client will request again, and use increasing keys, so that the oldest are released first.
//!
//! **Lost disks and damaged logs.** A node that has lost its disk rebuilds its state from all other nodes
//! ([`Machine::restore`], `restore.rs`). A node with a damaged log merges the intact records of all nodes, and
//! continues only if the nodes' stored digests (hashes of their state) show that no decided value is missing
//! ([`Machine::repair`], `repair.rs`, `digest.rs`).
//!
//! **Embedding.** Another machine can contain a [`Paxos`] to make decisions even while a minority of the nodes is down.
//! The outer machine keeps [`Durable`] in its own durable state, and wraps the messages, records and timers in its own
//! variants. It steps the `Paxos` with a separate [`Effects`], and merges those effects with [`Effects::embed`]. An
//! idle `Paxos` arms no timers and sends no messages.
//!
//! # Limits
//!
//! The members are fixed; the crate `quorate-views` wraps the machine to change them. Every decision runs both phases.
//! For a stable leader that skips phase 1, use the crate `quorate-multi-paxos`.

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the introduction links private functions, so that rustdoc checks their names"
)]

mod acceptor;
mod ballot;
mod compact;
mod config;
mod digest;
mod effects;
pub mod invariants;
mod learner;
mod message;
mod proposer;
mod repair;
mod restore;
mod slots;
#[cfg(feature = "wire")]
mod wire;

pub use ballot::{Acceptor, Ballot, Instance, Proposal};
pub use config::{Config, ConfigError};
pub use message::{Command, Durable, Message, Output, Record, Refusal, Slot, Timer};
pub use proposer::{Attempt, Phase, RequestKind, Waiting};

use digest::Digest;
use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair, Value};
use slots::Slots;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

/// One Paxos node, which is a proposer, an acceptor and a learner. See the [crate's introduction](crate).
///
/// Property of all accessors: *the accessors agree with the node's inputs and effects*.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Paxos<K: Ord, V> {
    /// The state that the node keeps on disk, plus the changes that are not synced yet.
    state: Durable<K, V>,
    attempts: BTreeMap<K, Attempt<V>>,
    slots: Slots<K>,
    /// A hash of `state`, updated on every step. The log stores this hash, so that a repair can detect lost records.
    digest: Digest,
}

/// The debug output omits the `digest` field, because a hash would only make traces harder to read.
impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Paxos<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Paxos")
            .field("state", &self.state)
            .field("attempts", &self.attempts)
            .field("slots", &self.slots)
            .finish()
    }
}

impl<K: Value + Ord, V: Value> Paxos<K, V> {
    /// The decided value for `key`, if this node knows it.
    pub fn decided(&self, key: &K) -> Option<&V> {
        self.state.instances.get(key)?.decided()
    }

    /// This node's state for every decision, including changes that are not durable yet.
    pub fn state(&self) -> &Durable<K, V> {
        &self.state
    }

    /// This node's work in progress: one attempt for each key that it is proposing or reading.
    pub fn attempts(&self) -> &BTreeMap<K, Attempt<V>> {
        &self.attempts
    }

    /// Returns true if the node already stores `key`, or stores fewer than [`Config::keys_max`] keys.
    fn has_room(&self, config: &Config, key: &K) -> bool {
        let instances = &self.state.instances;
        instances.len() < config.keys_max || instances.contains_key(key)
    }

    fn command(&mut self, config: &Config, command: Command<K, V>, fx: &mut Effects<Self>) {
        match command {
            Command::Propose {
                request,
                key,
                value,
            } => self.on_request(config, request, key, Some(value), fx),
            Command::Read { request, key } => self.on_request(config, request, key, None, fx),
            Command::Release { below } => {
                for (key, instance) in self.state.instances.range(..&below) {
                    self.digest.toggle(key, instance);
                }
                self.digest.toggle_released(self.state.released.as_ref());
                self.on_release(below, fx);
                self.digest.toggle_released(self.state.released.as_ref());
            }
        }
    }

    /// Returns the key whose state `event` may change, so that `step` can update the digest for that key. Returns `None`
    /// if the key is already decided. Also returns `None` for `Command::Release`, whose handler updates the digest.
    fn changeable_key(&self, event: &Event<Self>) -> Option<K> {
        let key = match event {
            Event::Command(Command::Propose { key, .. } | Command::Read { key, .. }) => key,
            Event::Command(Command::Release { .. }) => return None,
            Event::Receive { message, .. } => message.key(),
            Event::Timeout(Timer::Retry(slot)) => self.slots.key(*slot)?,
        };
        self.decided(key).is_none().then(|| key.clone())
    }

    /// XORs the state of `key` into the digest, the running hash of the node's state. `step` calls this before it
    /// handles an event, to remove the key's old state, and again afterwards, to add the new state.
    fn toggle_digest(&mut self, key: Option<&K>) {
        if let Some((key, instance)) = key.and_then(|key| self.state.instances.get_key_value(key)) {
            self.digest.toggle(key, instance);
        }
    }

    fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message<K, V>,
        fx: &mut Effects<Self>,
    ) {
        if !config.members.contains(&from) {
            return; // Ignore messages from nodes that are not members.
        }
        match message {
            Message::Prepare { key, ballot } => self.on_prepare(config, from, key, ballot, fx),
            Message::Promised {
                key,
                ballot,
                accepted,
            } => self.on_promised(config, from, key, ballot, accepted, fx),
            Message::Accept { key, ballot, value } => {
                self.on_accept(config, from, key, Proposal { ballot, value }, fx);
            }
            Message::Accepted { key, ballot } => self.on_accepted(config, from, key, ballot, fx),
            Message::Refused {
                key,
                ballot,
                promised,
            } => self.on_refused(config, &key, ballot, promised, fx),
            Message::Decided { key, value } => self.on_decided(config, key, value, fx),
            Message::Released { key } => self.abandon_attempt(&key, Refusal::Released, fx),
        }
    }
}

impl<K: Value + Ord, V: Value> Machine for Paxos<K, V> {
    type Config = Config;
    type Command = Command<K, V>;
    type Message = Message<K, V>;
    type Timer = Timer;
    type Record = Record<K, V>;
    type Durable = Durable<K, V>;
    type Output = Output<K, V>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        match record {
            Record::Promised { key, ballot } => {
                let instance = durable.instances.entry(key.clone()).or_default();
                if let Instance::Open(acceptor) = instance {
                    acceptor.promised = *ballot;
                }
            }
            Record::Accepted { key, proposal } => {
                let instance = durable.instances.entry(key.clone()).or_default();
                if let Instance::Open(acceptor) = instance {
                    acceptor.promised = proposal.ballot;
                    acceptor.accepted = Some(proposal.clone());
                }
            }
            Record::Decided { key, value } => {
                let decided = Instance::Decided(value.clone());
                durable.instances.insert(key.clone(), decided);
            }
            Record::Released { below } => durable.release(below),
        }
    }

    fn start(_config: &Config, durable: &Self::Durable, _fx: &mut Effects<Self>) -> Self {
        Paxos {
            state: durable.clone(),
            attempts: BTreeMap::new(),
            slots: Slots::default(),
            digest: Digest::of(durable),
        }
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let key = self.changeable_key(&event);
        self.toggle_digest(key.as_ref());
        match event {
            Event::Command(command) => self.command(config, command, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Retry(slot)) => self.on_retry(config, slot, fx),
        }
        self.toggle_digest(key.as_ref());
        debug_assert_eq!(invariants::node(config, self), Ok(()));
    }

    /// Hashes `message`, and returns true to declare that every Paxos message may be retransmitted. The code that sends
    /// the messages may therefore drop a duplicate while the original is still in transit. Dropping is safe, because a
    /// proposer resends its requests until they are answered, and an acceptor answers each copy.
    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        message.hash(hasher);
        true
    }

    fn backed(_to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        let key = message.key();
        if sender.is_released(key) {
            return true; // The sender has released the key, so its disk has no state left to check.
        }
        let none = Acceptor::default();
        let acceptor = match sender.instances.get(key) {
            Some(Instance::Decided(_)) => return true,
            Some(Instance::Open(acceptor)) => acceptor,
            None => &none,
        };
        let accepted = acceptor.accepted.as_ref();
        match message {
            Message::Prepare { ballot, .. } | Message::Accept { ballot, .. } => {
                acceptor.promised >= *ballot
            }
            // Check that the sender's disk holds both the promised ballot and the proposal that the message reports. The
            // proposal may differ if the sender has since accepted a newer one, under `ballot` or a higher ballot.
            Message::Promised {
                ballot,
                accepted: claimed,
                ..
            } => {
                let replaced = accepted.is_some_and(|proposal| proposal.ballot >= *ballot);
                acceptor.promised >= *ballot && (replaced || claimed.as_ref() == accepted)
            }
            Message::Accepted { ballot, .. } => {
                accepted.is_some_and(|proposal| proposal.ballot >= *ballot)
            }
            Message::Refused { promised, .. } => acceptor.promised >= *promised,
            // Allow `Decided` whatever the sender's disk holds, because a majority has already stored the value.
            Message::Decided { .. } => true,
            Message::Released { .. } => false,
        }
    }

    fn compact(&self, _config: &Config, last: Option<&Self::Record>) -> Vec<Self::Record> {
        self.state.compact(last)
    }

    fn restore(
        _config: &Config,
        durable: &Self::Durable,
        peer: &Self::Durable,
    ) -> Option<Vec<Self::Record>> {
        Some(restore::records(durable, peer))
    }

    fn outline(&self) -> Option<Outline> {
        Some(self.digest.to_outline())
    }

    fn repair(
        config: &Config,
        own: Remains<'_, Self::Record>,
        peers: Vec<Remains<'_, Self::Record>>,
    ) -> Repair<Self::Record> {
        repair::repair(config, own, peers)
    }
}
