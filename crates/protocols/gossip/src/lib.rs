//! A replica of a key-value map that accepts writes without waiting for any peer, and converges by anti-entropy.
//!
//! # Versions
//!
//! Every write creates a [`Version`] with a *dot*: the [`Actor`] that accepted it, and that actor's count of writes. A
//! replica has one version vector, which covers every write that it has applied. A write replaces the versions of its
//! key that it has seen. Concurrent versions stay as *siblings*, and a [`Policy`] combines them when the key is read.
//! Replicas with equal vectors therefore return equal values, whatever the policy.
//!
//! # Anti-entropy
//!
//! The digest of a replica is its vector. A replica that receives a digest with unknown writes pulls a [`Delta`]: the
//! versions whose dots it lacks. New writes are also pushed at once. A delta takes effect atomically, even if it
//! arrives in many parts, so a replica that has a write also has every write that happened before it.
//!
//! The vector says exactly which writes a replica lacks, so there is no Merkle tree, and no hashes can collide or cancel.
//! Traffic is in proportion to the difference, and a value that was overwritten is not sent. The failure detector only
//! chooses partners: a wrong suspicion delays replication, and cannot prevent it.
//!
//! # Sessions
//!
//! Every answer has a [`Token`], and a request can wait until the replica covers one. With the tokens of its writes, a
//! client gets read-your-writes and monotonic writes; with those of its reads, monotonic reads and writes-follow-reads;
//! with both, causal consistency.
//!
//! # Deletes
//!
//! A delete is a version, the *tombstone*. It is purged when all members have it, and never by age. A peer that still
//! lacks a purged tombstone, such as a former member, receives the whole state instead of a delta.
//!
//! ```
//! use quorate_gossip::{Command, Config, Gossip, Output, Policy, Store, Token, Write};
//! use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
//!
//! let config = Config::new(NodeId(1), [NodeId(1), NodeId(2)], 7);
//! let mut replica = Gossip::start(&config, &Store::default(), &mut Effects::new());
//! let policy = Policy::LastWriterWins;
//!
//! let mut fx = Effects::new();
//! let write = Write::new("colour".into(), policy.put("blue".into())?, 1_000);
//! replica.step(&config, Event::Command(Command::Write { id: 1, write }), &mut fx);
//! let get = Command::Get { id: 2, key: "colour".into(), after: Token::default() };
//! replica.step(&config, Event::Command(get), &mut fx);
//!
//! let Some(Promise::Output(Output::Got { entry, .. })) = fx.promises().last() else { panic!() };
//! assert_eq!(policy.resolve(entry), ["blue"]);
//! # Ok::<(), quorate_gossip::NotAnObject>(())
//! ```
//!
//! # Limits
//!
//! - A vector has an entry for each disk that has ever accepted a write, and entries are never removed.
//! - Data is in memory. A delta is held aside until it is complete, so a transfer of the whole state can double the memory.
//! - A removed member's concurrent put can survive a later delete, if it arrives after the tombstone was purged.
//! - A replica that starts on an old copy of its disk can reuse dots until the first message from a peer that has its later
//!   writes. Replicas then disagree about the keys of those writes, which their checksums show.
//! - Convergence after a lost disk is simulated and tested, but not searched: the liveness engine loses no disks.

#![warn(missing_docs)]

mod checksums;
mod command;
mod compact;
mod complete;
mod config;
mod dots;
mod entry;
mod exchange;
mod fields;
#[doc(hidden)]
pub mod inspect;
pub mod invariants;
mod laws;
mod message;
mod peers;
mod policy;
mod purge;
mod repair;
mod requests;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;
mod token;
mod wire;

pub use command::{Command, Operation, Output, Refusal, RequestId, Write};
pub use config::Config;
pub use entry::{Content, DeleteScope, Entry, Version};
pub use fields::{Fields, NotAnObject, Object};
pub use laws::{Law, LawViolation, check_merge};
pub use message::{Delta, Item, Message, Part, Record, Timer};
pub use peers::{PeerStatus, Status};
pub use policy::{Merge, Policy};
pub use quorate_clocks::{Causality, HybridTime};
pub use requests::IMPORT_BYTES_MAX;
pub use snapshot::{Exported, Snapshot};
pub use store::Store;
pub use token::{Actor, Dot, InvalidToken, Token};
pub use wire::DecodeError;

use peers::Peers;
use quorate_machine::{Effects, Event, Machine, NodeId, Remains, Repair};
use std::hash::{Hash, Hasher};

/// One replica. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gossip {
    /// The durable state, including the records that are not synced yet.
    store: Store,
    actor: Actor,
    peers: Peers,
    /// The peer whose delta is awaited. Pulling from one peer at a time avoids receiving the same writes from each.
    pulling: Option<NodeId>,
    /// The vector before the first local write that is not pushed yet.
    unpushed: Option<Token>,
    /// Requests whose token is not covered yet, in the order of arrival.
    waiting: Vec<Command>,
}

impl Gossip {
    /// Returns the state of the replica. It may include writes that are not durable yet, so clients must be answered
    /// through [`Command`]s.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Changes the state by `record`, and persists the record.
    fn record(&mut self, record: Record, fx: &mut Effects<Self>) {
        self.store.apply(&record);
        fx.persist(record);
    }

    /// Arms the timer of the next round. A replica without members stays idle.
    fn schedule_round(&self, config: &Config, fx: &mut Effects<Self>) {
        if !self.peers.is_empty() {
            fx.arm(Timer::Round, config.round_ticks.clone());
        }
    }

    fn vector(&self) -> &Token {
        self.store.data().token()
    }
}

impl Machine for Gossip {
    type Config = Config;
    type Command = Command;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Store;
    type Output = Output;

    fn apply(durable: &mut Store, record: &Record) {
        durable.apply(record);
    }

    fn start(config: &Config, durable: &Store, fx: &mut Effects<Self>) -> Self {
        let first = Actor::new(config.id, config.disk_id);
        let mut replica = Gossip {
            store: durable.clone(),
            actor: durable.actor().unwrap_or(first),
            peers: Peers::new(config.id, &config.members),
            pulling: None,
            unpushed: None,
            waiting: Vec::new(),
        };
        // The position of an interrupted transfer is not durable, so its parts are useless.
        for from in durable.staged.keys() {
            replica.record(Record::Discard { from: *from }, fx);
        }
        replica.schedule_round(config, fx);
        replica
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(command) => self.command(config, command, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Round) => {
                self.record_replicated(fx);
                self.discard_orphaned_parts(fx);
                self.purge(fx);
                self.send_digests(config, fx);
                self.schedule_round(config, fx);
            }
            Event::Timeout(Timer::Push) => self.push(config, fx),
            Event::Timeout(Timer::Pull) => self.end_pull(config, fx),
            Event::Timeout(Timer::Purge) => self.purge(fx),
        }
    }

    fn compact(&self, config: &Config, last: Option<&Record>) -> Vec<Record> {
        compact::next_records(&self.store, config.part_bytes, last)
    }

    fn hash_retransmitted(message: &Message, hasher: &mut impl Hasher) -> bool {
        let Message::Part(part) = message else {
            return false;
        };
        (&part.delta, part.after).hash(hasher);
        true
    }

    fn backed(_to: NodeId, message: &Message, sender: &Store) -> bool {
        sender.data().token().covers(message.vector())
    }

    /// Chooses a new actor, because the former one's dots may be in tokens and must not be issued again, and copies the
    /// peer's data.
    fn restore(config: &Config, durable: &Store, peer: &Store) -> Option<Vec<Record>> {
        let fresh = Actor::new(config.id, config.disk_id.wrapping_add(1));
        let actor = durable.actor().unwrap_or(fresh);
        let mut records = vec![Record::Actor(actor.first_unused(peer.data().token()))];
        records.extend(complete::copy(config, durable.data(), peer.data()));
        Some(records)
    }

    /// Needs all peers, unless an intact one has every write that the damaged log mentions. The records name their dots, so
    /// the repair needs no outline.
    fn repair(
        config: &Config,
        own: Remains<'_, Record>,
        peers: Vec<Remains<'_, Record>>,
    ) -> Repair<Record> {
        repair::records(config, own, peers)
    }
}
