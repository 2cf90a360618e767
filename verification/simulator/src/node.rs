//! One node: its machine, gate, timers and inbox.

use crate::clock::ErraticClock;
use crate::disk::Disk;
use crate::driver::{Deed, Driver, TurnTime};
use crate::journal::{Consequence, Journal};
use crate::time::Moment;
use crate::world::aimed::weight;
use crate::{Random, Time};
use quorate_machine::{
    Delays, Effects, Environment, Event, Host, Machine, NodeId, Retransmissions, StepLog, Ticks,
    Timers,
};
use std::collections::VecDeque;
use std::time::Duration;

/// Events that a node may have before it; what comes beyond is lost.
pub(crate) const INBOX_MAX: usize = 1024;
/// Steps whose records a disk may have to write; beyond it the node takes no events, as in production.
pub(crate) const UNSYNCED_MAX: usize = 256;

/// A node, up or down.
pub(crate) struct Node<M: Machine> {
    pub(crate) id: NodeId,
    /// Counts its starts: what was meant for an earlier life is void.
    pub(crate) life: u32,
    pub(crate) disk: Disk<M>,
    /// Counts its disks: what was sent by or to the node with an earlier one is void.
    pub(crate) disks: u32,
    /// Since it lost a disk, until it has learned from all others.
    pub(crate) returning: Option<Returning>,
    /// Present from the damage to its records until their repair.
    pub(crate) repairing: Option<Repairing<M>>,
    /// Whether the subject sees the node without a disk. That lasts until its next start, which a fault can delay beyond
    /// its restore or repair.
    pub(crate) is_lost: bool,
    pub(crate) up: Option<Up<M>>,
    /// The fault through which its process stands still.
    pub(crate) paused: Option<usize>,
    /// How many reasons there are for it to be down.
    pub(crate) down: u32,
    /// Speed of the node's clock: its ticks take `rate` thousandths of their length.
    pub(crate) rate: u64,
    pub(crate) clock: ErraticClock,
    /// The number of its turns in the run.
    pub(crate) turns: u64,
    /// The turn in which its next compaction begins.
    pub(crate) compacts_in: u64,
}

impl<M: Machine> Node<M> {
    /// A node that has not started yet.
    pub(crate) fn new(id: NodeId) -> Self {
        Node {
            id,
            life: 0,
            disk: Disk::new(false),
            disks: 0,
            returning: None,
            repairing: None,
            is_lost: false,
            up: None,
            paused: None,
            down: 0,
            rate: 1000,
            clock: ErraticClock::default(),
            turns: 0,
            compacts_in: 0,
        }
    }
}

/// The progress of a compaction.
pub(crate) struct Compaction<M: Machine> {
    /// The final record of the latest batch.
    pub(crate) last: M::Record,
    pub(crate) batches: u64,
    /// The number of records, from the oldest unsynced one, that must become durable before the next batch.
    pub(crate) awaited: u64,
}

/// How far a node is that has lost its disk. It asks all others twice: first to hear nothing more of its earlier life,
/// then for what they know.
#[derive(Default)]
pub(crate) struct Returning {
    /// Whether all have been asked once.
    pub(crate) learns: bool,
    /// The peers that have answered in this round.
    pub(crate) answered: Vec<usize>,
}

impl Returning {
    /// Notes the answer of `peer`, and returns whether it is its first in this round.
    pub(crate) fn add(&mut self, peer: usize) -> bool {
        let is_first = !self.answered.contains(&peer);
        if is_first {
            self.answered.push(peer);
        }
        is_first
    }
}

/// The progress of a repair.
pub(crate) struct Repairing<M: Machine> {
    /// The round of asking all peers; `None` before the attempt with some of them.
    pub(crate) round: Option<Returning>,
    /// The logs that peers have sent in the second round.
    pub(crate) answers: Vec<Answer<M>>,
}

/// The log that a node has sent for a repair, if any. A list of these has one for each node.
pub(crate) type Answer<M> = Option<StepLog<<M as Machine>::Record>>;

/// What a running node has in memory.
pub(crate) struct Up<M: Machine> {
    pub(crate) host: Host<M>,
    /// Each event with its origin: of a message the number of the event in which it was sent, of a command the client.
    pub(crate) inbox: VecDeque<(Event<M>, u64)>,
    /// Records that have become durable and of which the gate does not know yet.
    pub(crate) synced: u64,
    /// When its next turn is.
    pub(crate) turn_at: Option<Time>,
    /// When it is woken next to look at its timers.
    pub(crate) wake_at: Option<Time>,
    pub(crate) turn: Collected<M>,
    /// The large messages that it has sent on links with limited bandwidth.
    pub(crate) retransmissions: Retransmissions,
    pub(crate) time: TurnTime<M>,
    pub(crate) compaction: Option<Compaction<M>>,
    pub(crate) delays: Delays<Moment>,
    /// The peers that have reported a slow disk, each with the end of the notice's validity.
    pub(crate) notices: Vec<(NodeId, Moment)>,
}

/// What leaves at the end of a turn. And the timers, which fire in later ones.
pub(crate) struct Collected<M: Machine> {
    pub(crate) timers: Timers<M::Timer, Moment>,
    pub(crate) sent: Vec<(NodeId, M::Message)>,
    /// Of the first of those that were sent, the numbers of the events that did it.
    pub(crate) sent_in: Vec<u64>,
    pub(crate) told: Vec<M::Output>,
    /// The highest [`weight`] of the turn's steps, if the run is aimed.
    pub(crate) weight: u64,
}

impl<M: Machine> Default for Collected<M> {
    fn default() -> Self {
        Collected {
            timers: Timers::default(),
            sent: Vec::new(),
            sent_in: Vec::new(),
            told: Vec::new(),
            weight: 0,
        }
    }
}

/// A node's environment during a step.
pub(crate) struct NodeEnvironment<'a, M: Machine> {
    pub(crate) id: NodeId,
    pub(crate) now: Time,
    pub(crate) tick: Time,
    /// Speed of the node's clock: its ticks take `rate` thousandths of their length.
    pub(crate) rate: u64,
    pub(crate) random: &'a mut Random,
    pub(crate) journal: &'a mut Journal,
    pub(crate) disk: &'a mut Disk<M>,
    pub(crate) turn: &'a mut Collected<M>,
    pub(crate) driver: &'a mut Driver<M>,
}

impl<M: Machine> Environment<M> for NodeEnvironment<'_, M> {
    fn effects(&mut self, effects: &Effects<M>) {
        self.disk.begin_step();
        if self.driver.aim().is_some() {
            self.turn.weight = self.turn.weight.max(weight(effects));
        }
        if !effects.denied().is_empty() {
            let id = self.id;
            self.driver.count(Deed::Denial);
            self.journal
                .note(self.now, || format!("{id} is denied time for a call"));
        }
    }

    fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        let (least, most) = (*ticks.start(), *ticks.end());
        let drawn = self
            .random
            .within(u64::from(least)..=u64::from(most.max(least)));
        let length = drawn.saturating_mul(self.tick.0).saturating_mul(self.rate) / 1000;
        let due = (drawn > 0).then(|| Moment(self.now + Time(length)));
        self.turn.timers.arm(timer, due);
        if let Some(log) = &mut self.driver.timers {
            let longest = u64::from(most.max(least)).saturating_mul(self.tick.0);
            log.arm(self.id, timer, Time(longest));
        }
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.turn.timers.disarm(timer);
    }

    /// An ordinary seed keeps the run that it has always had, in which the writes of a step are one batch.
    fn separates_writes(&self) -> bool {
        self.driver.tempo.is_some()
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        let records: Vec<_> = records.collect();
        let id = self.id;
        for record in &records {
            self.journal
                .note(self.now, || format!("{id} persists {record:?}"));
            let persisted = || Consequence::Persisted(format!("{record:?}"));
            self.journal.effect(id, persisted);
        }
        self.disk.write(records);
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.turn.sent.push((to, message));
    }

    fn output(&mut self, output: M::Output) {
        self.turn.told.push(output);
    }
}

impl<M: Machine> Up<M> {
    pub(crate) fn new(
        host: Host<M>,
        turn: Collected<M>,
        fx: Effects<M>,
        now: Time,
        tick: Time,
    ) -> Self {
        Up {
            time: TurnTime::new(fx),
            compaction: None,
            delays: Delays::new(Moment(now), Duration::from_micros(tick.0)),
            notices: Vec::new(),
            host,
            inbox: VecDeque::new(),
            synced: 0,
            turn_at: None,
            wake_at: None,
            turn,
            retransmissions: Retransmissions::default(),
        }
    }

    /// Whether the machine has to do with itself.
    pub(crate) fn is_restless(&self) -> bool {
        self.host.own().len() > 0 || self.turn.timers.zeros() > 0
    }

    /// Whether something waits to be stepped.
    pub(crate) fn has_work(&self) -> bool {
        !self.inbox.is_empty() || self.is_restless()
    }
}
