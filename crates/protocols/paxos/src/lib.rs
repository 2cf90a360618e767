//! Single-decree Paxos as one deterministic [`Machine`]: write-once decisions, any number of them.
//!
//! A *decision* has a key and, once it is made, one value for ever. Nodes may propose different values for it at the
//! same time, crash and recover, and receive messages late, twice or never: at most one value is decided, it is one
//! that was proposed, and whoever learns it learns the same. Progress needs a majority of the members up and connected.
//! This is the Synod protocol of Lamport, "The Part-Time Parliament" (1998), as stated in "Paxos Made Simple" (2001).
//! Every node has all roles; how it goes, from top to bottom:
//!
//! **Ballots** (`ballot.rs`). An attempt to decide is numbered by a [`Ballot`], a round and the node that
//! proposes: no two nodes share one, and any two compare. A node makes a ballot of its own durable before it
//! uses it, so it shares none with its own past either.
//!
//! **Phase 1** (`proposer.rs`, `acceptor.rs`). A proposer asks all acceptors to *promise* to accept nothing below its
//! ballot ([`Message::Prepare`]). Each that promises says what it has accepted last ([`Message::Promised`]). A majority
//! of promises closes the past: of the values proposed below the ballot, only that of the highest ballot among those
//! reported may have been decided, and if there is none, nothing was and nothing will be.
//!
//! **Phase 2.** The proposer proposes the highest accepted value, or its own if there is none ([`Message::Accept`]). An
//! acceptor that has not promised otherwise accepts it, and thereby promises as well ([`Message::Accepted`]). What a
//! majority has accepted under one ballot is decided.
//!
//! **Learning** (`learner.rs`). The proposer that counts a majority notifies all members ([`Message::Decided`]), once.
//! A node that did not receive it learns the decision when it asks; a node that knows the value answers every request
//! for that key with it. So a node that knows a decision answers by itself.
//!
//! **Reads.** A read is phase 1 without a value of its own. If the promises report no accepted value, then nothing had
//! been decided when it began: *undecided* is the answer, and true. If they report one, it may have been decided, so it
//! is brought to a decision first. A read that comes while phase 1 is under way waits for the next: promises made
//! before it was asked may be older than a decision that its client knows of.
//!
//! **Duels.** Two proposers can prevent each other for ever (Fischer, Lynch and Paterson, 1985: something must). A
//! proposer that hears of a higher ballot backs off, for a time drawn at random from a range that doubles each time.
//!
//! **Durability.** [`Effects::send`] lets a promise or an acceptance leave only once its record is durable. A
//! decision costs three syncs one after the other: the ballot at the proposer, the promises, the acceptances.
//! The record of a learned decision is waited for by nobody.
//!
//! **Releasing.** An acceptor that forgot what it accepted could help to decide something else. It may be
//! silent, though, as if it had crashed. So [`Command::Release`] drops the decisions below a key *and* remembers
//! the key, durably: for what is below it the node promises, accepts and learns nothing any more. Agreement
//! therefore holds whenever and wherever it is used; what is lost is the answer, so release what nobody will
//! ask for again. Keys should grow: what is used first is released first.
//!
//! **Damaged logs** (`repair.rs`, `digest.rs`). A node takes over the intact records of all nodes, and continues only if
//! their digests show that no decided value is missing.
//!
//! # Within another machine
//!
//! A protocol that needs a decision no crash can block holds a `Paxos` as a part of its own: it keeps
//! [`Durable`] within its own durable state, wraps messages, records and timers in variants of its own, steps the
//! part with an [`Effects`] of its own kind, and takes these over with [`Effects::embed`]. An idle part has no
//! timers and says nothing.
//!
//! Properties that must hold are in [`invariants`]; the model checker, the simulator and the tests share them.
//!
//! Caveats: members are fixed; the machine of `crates/protocols/views` changes them. A decision that was sent only to
//! members that crashed is learned when somebody asks for it, not before. There is no stable leader that skips phase 1:
//! that is Multi-Paxos.

mod acceptor;
mod ballot;
mod compact;
mod compat;
mod config;
mod digest;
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
#[allow(deprecated)]
pub use compat::Wish;
pub use config::{Config, ConfigError};
pub use message::{Command, Durable, Message, Output, Record, Refusal, Slot, Timer};
pub use proposer::{Attempt, Phase, RequestKind, Waiting};

use digest::Digest;
use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair, Value};
use slots::Slots;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

/// One node of a group that decides. See the [crate's introduction](crate).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Paxos<K: Ord, V> {
    /// The durable state, including records that are not synced yet.
    state: Durable<K, V>,
    attempts: BTreeMap<K, Attempt<V>>,
    slots: Slots<K>,
    /// The digest of `state`.
    digest: Digest,
}

/// The digest is omitted, because it would only obscure traces.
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

    /// This node's open attempts to decide or to learn a value, by key.
    pub fn attempts(&self) -> &BTreeMap<K, Attempt<V>> {
        &self.attempts
    }

    /// Whether `key` may be remembered.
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

    /// The key whose instance `event` may change. A release updates the digest by itself.
    fn changeable_key(&self, event: &Event<Self>) -> Option<K> {
        let key = match event {
            Event::Command(Command::Propose { key, .. } | Command::Read { key, .. }) => key,
            Event::Command(Command::Release { .. }) => return None,
            Event::Receive { message, .. } => message.key(),
            Event::Timeout(Timer::Retry(slot)) => self.slots.key(*slot)?,
        };
        self.decided(key).is_none().then(|| key.clone())
    }

    /// Removes the instance of `key` from the digest before a step, and adds it afterwards.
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
            return; // only members have a say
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
            Message::Released { key } => self.give_up(&key, Refusal::Released, fx),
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

    /// Requests are repeated until they are answered, and each copy is answered.
    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        message.hash(hasher);
        true
    }

    fn backed(_to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        let key = message.key();
        if sender.is_released(key) {
            return true; // the disk no longer tells; it did when the message left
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
            // What was accepted below the ballot stands until something is accepted under it or above.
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
            // A majority of disks has it, which may do without this one.
            Message::Decided { .. } => true,
            Message::Released { .. } => false,
        }
    }

    fn compact(&self, _config: &Config, last: Option<&Self::Record>) -> Vec<Self::Record> {
        self.state.compact(last)
    }

    // The deprecated name of `compact`, for existing callers.
    fn restate(&self, config: &Config, last: Option<&Self::Record>) -> Vec<Self::Record> {
        self.compact(config, last)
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
