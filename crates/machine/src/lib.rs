//! The trait that every protocol of Quorate implements, and the little that is needed to drive it.
//!
//! A [`Machine`] is a deterministic state machine: it is handed an [`Event`], changes its state, and
//! writes what it wants done into [`Effects`]. It has no clock, no randomness, no I/O and no threads,
//! so the same code runs under a model checker that tries every interleaving, in a simulator, and in
//! production.
//!
//! # What you write
//!
//! Seven types, and four functions:
//!
//! | | |
//! |---|---|
//! | [`Config`](Machine::Config) | the node's fixed configuration: its id, its peers, its limits |
//! | [`Command`](Machine::Command) | a request from a local client |
//! | [`Message`](Machine::Message) | a message between peers |
//! | [`Timer`](Machine::Timer) | a closed enum; one timer is armed per value |
//! | [`Record`](Machine::Record) | one durable write |
//! | [`Durable`](Machine::Durable) | the fold of all records: the state that survives a crash |
//! | [`Output`](Machine::Output) | an output to the application |
//!
//! [`Machine::apply`] folds a record into the durable state, [`Machine::start`] builds the machine from
//! it (first start and every recovery alike), [`Machine::step`] handles an event, and
//! [`Machine::backed`] tells a checker what each message claims about its sender's disk.
//!
//! # The promise
//!
//! [`Effects::send`] and [`Effects::output`] are *promises*: they leave the node only after every record
//! that was persisted before them, in this step or an earlier one, is durable. A vote that leaves
//! before it is on disk lets a restarted node vote twice; with this order it cannot be written by
//! accident. [`Effects::send_before_sync`] and [`Effects::output_before_sync`] wait for nothing, and are named so that they
//! can be searched for; they are right only for what claims nothing about the sender's disk.
//!
//! A replicated log need not delay an answer for the entries that follow it. Its machine writes them with
//! [`Effects::persist_entries`], and answers with [`Effects::output_up_to`].
//!
//! A machine learns that its own write is durable in the same way: it promises itself an acknowledgement, and counts
//! itself when that message arrives. [`Machine`] lists [all that a driver guarantees](Machine#what-a-driver-guarantees).
//!
//! A node that has lost its disk does not start from nothing: it would break promises that it has forgotten. It
//! [learns](Machine::restore) from all others first.
//!
//! # Time
//!
//! Timers carry a range of *ticks* and the driver draws from it; the length of a tick is the driver's
//! configuration. A timer of zero ticks fires once the events at hand have been stepped: it is the way
//! to batch. A model checker may fire an armed timer at any moment. If a property relies on durations, as a lease does,
//! bound the drift of clocks with `Scenario::drifting`. Searches then order the timers by their durations.
//!
//! A node whose disk is slow looks like one that has stopped. The driver knows better, and
//! [asks the machine](Machine::waits_for) which timers wait for it.
//!
//! A machine that calls the application many times in one step [asks](Effects::has_time_for) whether there is time for
//! the next call, and postpones the rest otherwise.
//!
//! # Rules
//!
//! - `step` must not panic, whatever a peer or a client sends: check, and ignore or answer.
//! - Equal state and equal event give equal effects: no iteration over a `HashMap`, no addresses, no
//!   globals.
//! - `Config` is never hashed: nothing in it may change.
//!
//! ```
//! use quorate_machine::{Effects, Event, Machine, NodeId};
//!
//! /// Counts durable pings of its peers.
//! #[derive(Clone, Debug, PartialEq, Eq, Hash)]
//! struct Counter {
//!     pings: u8,
//! }
//!
//! impl Machine for Counter {
//!     type Config = ();
//!     type Command = ();
//!     type Message = ();
//!     type Timer = ();
//!     type Record = ();
//!     type Durable = u8;
//!     type Output = u8;
//!
//!     fn apply(durable: &mut u8, _ping: &()) {
//!         *durable = durable.saturating_add(1);
//!     }
//!     fn start(_config: &(), durable: &u8, _fx: &mut Effects<Self>) -> Self {
//!         Counter { pings: *durable }
//!     }
//!     fn step(&mut self, _config: &(), event: Event<Self>, fx: &mut Effects<Self>) {
//!         if let Event::Receive { .. } = event {
//!             self.pings = self.pings.saturating_add(1);
//!             fx.persist(());
//!             fx.output(self.pings); // output only once the ping is on disk
//!         }
//!     }
//!     fn backed(_to: NodeId, _message: &(), _sender: &u8) -> bool {
//!         true // a ping claims nothing
//!     }
//! }
//!
//! let mut fx = Effects::new();
//! let mut counter = Counter::start(&(), &0, &mut fx);
//! counter.step(&(), Event::Receive { from: NodeId(2), message: () }, &mut fx);
//! assert_eq!(fx.records().len(), 1);
//! ```

#![warn(missing_docs)]

mod allowance;
mod delays;
mod effects;
mod gate;
mod host;
#[cfg(test)]
mod inert;
mod manual;
mod node;
mod quorum;
mod repair;
mod retransmissions;
mod step_log;
mod timers;
mod unsynced_entries;

pub use allowance::{Allowance, Work};
pub use delays::Delays;
pub use effects::{Effects, Promise, TimerEffect};
pub use gate::Gate;
pub use host::{EffectQueue, Environment, Host};
pub use manual::{ManualEnvironment, ManualLog};
pub use node::{GroupId, NodeId};
pub use quorum::{committed_by_majority, majority};
pub use repair::{Outline, Piece, Remains, Repair, repair_by_restoring};
pub use retransmissions::Retransmissions;
pub use step_log::StepLog;
pub use timers::{OWN_STEPS_MAX, Timers, Turn};

use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;

/// A number of timer ticks, both ends included; the driver draws one of them.
pub type Ticks = RangeInclusive<u32>;

/// The bounds on a machine's types: checkers clone, compare, hash and print them.
pub trait Value: Clone + Debug + Eq + Hash + Send + Sync + 'static {}
impl<T: Clone + Debug + Eq + Hash + Send + Sync + 'static> Value for T {}

/// An input to a machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event<M: Machine> {
    /// A request from a local client.
    Command(M::Command),
    /// A message arrived. `from` is authenticated by the transport; its content is only claimed.
    Receive {
        /// The sender, possibly this node itself.
        from: NodeId,
        /// The message.
        message: M::Message,
    },
    /// An armed timer fired; it is no longer armed.
    Timeout(M::Timer),
}

/// The role of a [record](Machine::checkpoint) in log compaction: whether the records before it are still needed.
///
/// Released records are usually gone at the next start, but after a crash they may be there once more:
/// [`Machine::apply`] must produce the same state with and without them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checkpoint {
    /// The start of a checkpoint: the records from here on describe the whole durable state.
    Begins,
    /// The end of a checkpoint: once this record is durable, those before the last one that
    /// [begins](Checkpoint::Begins) are released.
    Completes,
}

/// A deterministic state machine of one node of a protocol. See the [crate's introduction](crate).
///
/// # What a driver guarantees
///
/// A machine may rely on these rules, and a driver of your own must keep them. [`Host`], [`Timers`] and [`Turn`] do most
/// of that work. A driver works in *turns*: it takes the events that have arrived, **then** reads its clock, and steps those
/// events. It steps what [`Turn::next_own`] yields before each of them, and what [`Turn::next`] yields after the last.
///
/// The disk:
///
/// 1. The records of a step become durable together or not at all, and in the order of the steps. The model of a storage
///    without such batches calls [`Effects::persist_separately`].
/// 2. Promises leave in their order, and only once all earlier records are durable. After a failed write, none leaves that
///    was waiting for it. Only an output of [`Effects::output_up_to`] may pass later entries, and the messages that wait for them.
/// 3. [`Machine::start`] gets the fold of all durable records. Records are deleted only once the
///    [checkpoint](Machine::checkpoint) or [compaction](Machine::compact) that replaces them is durable.
///
/// Events:
///
/// 4. A command is stepped at most once. A peer's message names its true sender, but may be lost, repeated or reordered.
/// 5. A running node receives each of its messages to itself once, in their order, and before any other event once the
///    message is due. So long work must yield with a timer of zero ticks instead. Only a chain of more than 256 such
///    messages is interrupted, and a search reports that as a violation.
/// 6. Each turn [has time for](Effects::has_time_for) at least one call of each kind. Work that the machine postpones
///    with a timer of zero ticks does not keep its messages and outputs from leaving.
///
/// Time:
///
/// 7. A timer fires once. Arming it again replaces it, and a disarmed timer does not fire.
/// 8. A timer counts from a moment after the arrival of the event that has armed it, and before the messages of that step
///    leave. It does not fire early, unless the machine's owner asks for that.
/// 9. The commands and peers' messages of a turn are stepped before the timers that are due. A node that is late thus
///    calls no election if the turn has taken a heartbeat. A turn may leave events in a long inbox.
/// 10. A timer of zero ticks fires after the events of its turn, and after every timer that was due when the last of them
///     arrived. A machine that checks a lease at that moment does not answer a request that arrived after its end, however
///     long the process was paused.
/// 11. A deadline is postponed only if its timer [waits for](Machine::waits_for) slow nodes, or if the machine's owner
///     lets an idle machine rest. A machine with a lease must do neither with the lease's timer.
///
/// For rules 8 and 10, a message that a node sends to itself within a turn arrives with that turn's events. Time is that of
/// the node's own clock: on Linux it includes a suspension of the computer, but no driver can notice that the clock runs too
/// slowly, or has stopped with a virtual machine.
pub trait Machine: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// The configuration, fixed while the node runs. Passed to every call, never hashed.
    type Config: Send + Sync + 'static;
    /// A request from a local client.
    type Command: Value;
    /// A message between peers: a domain type, parsed at the edge.
    type Message: Value;
    /// A closed enum of the machine's timers; one is armed per value.
    type Timer: Value + Copy;
    /// One durable write.
    type Record: Value;
    /// The fold of all records: the state that survives a crash.
    type Durable: Value + Default;
    /// An output to the application.
    type Output: Value;

    /// Whether the simulator may try a step on a clone of the machine, to see if the step would change it. A wrapper
    /// passes on the value of the machine that it wraps.
    #[doc(hidden)]
    const ALLOWS_TRIALS: bool = true;

    /// Folds one record into the durable state.
    fn apply(durable: &mut Self::Durable, record: &Self::Record);

    /// Builds the machine from what is durable, at the first start and after every crash.
    fn start(config: &Self::Config, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self;

    /// Handles one event. Must not panic on any event.
    fn step(&mut self, config: &Self::Config, event: Event<Self>, fx: &mut Effects<Self>);

    /// Whether `record` begins or completes a checkpoint. By default none does, and all records are kept for ever.
    fn checkpoint(_record: &Self::Record) -> Option<Checkpoint> {
        None
    }

    /// Returns the next few records of a compacted log, which describes this node's whole durable state. `last` is the
    /// final record of the previous batch. The result is empty once the state is complete, and always by default.
    ///
    /// When records that are not needed any more fill the disk, the driver asks for these, a few at a time and with the
    /// node's steps in between, and writes them. Once all are durable, the records before the first of them are
    /// released. So [`Machine::apply`] must produce the same state from all records and from those since the first of
    /// these. A machine with [checkpoints](Machine::checkpoint) of its own may do without.
    fn compact(&self, _config: &Self::Config, _last: Option<&Self::Record>) -> Vec<Self::Record> {
        Vec::new()
    }

    /// Whether `timer` is paused while messages of the `delayed` nodes wait for their slow disks. This node can be one
    /// of them. A timer that detects failures waits for nodes that are only slow; one that keeps others informed, like
    /// a heartbeat, must not wait. By default none waits.
    fn waits_for(&self, _config: &Self::Config, _timer: Self::Timer, _delayed: &[NodeId]) -> bool {
        false
    }

    /// Splits `message` into two that, in this order, are equivalent to it. The driver calls this for a message that is
    /// too long for the network, and the simulator for any message. `None` if it cannot be split, and by default.
    fn split(_message: &Self::Message) -> Option<[Self::Message; 2]> {
        None
    }

    /// Splits `record` into two that, in this order, [apply](Machine::apply) like it. The driver calls this for a record
    /// that is too long for the log, and writes both together. The simulator calls it for any record. `None` if it cannot
    /// be split, and by default.
    fn split_record(_record: &Self::Record) -> Option<[Self::Record; 2]> {
        None
    }

    /// Returns whether the protocol sends `message` again until it is answered, and if so hashes what all its copies have
    /// in common. The driver drops copies of a large message while the original can still be in transit
    /// ([`Retransmissions`]). False by default: every message is sent.
    fn hash_retransmitted(_message: &Self::Message, _hasher: &mut impl Hasher) -> bool {
        false
    }

    /// Whether the sender's disk supports what `message`, addressed to `to`, claims about it.
    ///
    /// Checkers evaluate it for every message on the wire, in every state until the message arrives, so it must stay
    /// true while the sender's disk receives more records; and it must be false for a message that escaped before the
    /// record that it depends on.
    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool;

    /// The records by which a node that has lost its disk learns what the disk of a peer holds; `None` if the
    /// protocol cannot take such a node back.
    ///
    /// `durable` is the state recovered so far, empty at first. The node restarts when it has learned from *every*
    /// other node that still has its state: together they know of each promise that the lost disk backed. No peer is
    /// asked until all have stopped receiving from the node's earlier incarnation and have persisted what they
    /// received: a peer may have relied on such a message and then crash, when only peers that have already answered
    /// know of it. Each peer answers with all that it has persisted by then.
    fn restore(
        _config: &Self::Config,
        _durable: &Self::Durable,
        _peer: &Self::Durable,
    ) -> Option<Vec<Self::Record>> {
        None
    }

    /// For a protocol that keeps a peer's data only in memory, where a [restore](Machine::restore) or a repair of that peer
    /// cannot see it: the message that makes a node discard this data. The node receives it as the last message of the peer's
    /// earlier process, before any node answers. A search has it in flight like any other, so it must be
    /// [backed](Machine::backed), and harmless if it is late.
    #[doc(hidden)]
    fn fence_message() -> Option<Self::Message> {
        None
    }

    /// The [`Outline`] of the state that all records persisted so far describe; `None` by default. The driver calls this
    /// for every batch of records, so it must take constant time.
    fn outline(&self) -> Option<Outline> {
        None
    }

    /// Rebuilds the records of a node whose `own` log has gaps, from that log and those of all other nodes, which may
    /// have gaps too. The node takes no part until the result is [complete](Repair::Complete).
    ///
    /// If all peers have answered, the conditions of [`Machine::restore`] hold: each had stopped receiving from the
    /// node's earlier process, and had persisted what it had received, before any of them answered. A node that has
    /// lost its disk has a log of one gap. A peer that is running must answer with a log that has all of its state: if it
    /// finds a gap in its own, it [compacts](Machine::compact) or stops before it answers.
    ///
    /// By default the node is [restored](repair_by_restoring), which needs all other nodes to be intact.
    fn repair(
        config: &Self::Config,
        own: Remains<'_, Self::Record>,
        peers: Vec<Remains<'_, Self::Record>>,
    ) -> Repair<Self::Record> {
        repair_by_restoring::<Self>(config, own, peers)
    }
}
