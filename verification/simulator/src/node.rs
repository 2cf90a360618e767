//! One node: machine, gate, timers, inbox, and the disk that a crash leaves.

use crate::journal::{Consequence, Journal};
use crate::{Random, Time};
use quorate_machine::{
    Environment, Event, Host, Machine, NodeId, Outline, Retransmissions, StepLog, Ticks, Timers,
};
use std::collections::VecDeque;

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
    pub(crate) up: Option<Up<M>>,
    /// The fault through which its process stands still.
    pub(crate) paused: Option<usize>,
    /// How many reasons there are for it to be down.
    pub(crate) down: u32,
    /// Speed of the node's clock: its ticks take `rate` thousandths of their length.
    pub(crate) rate: u64,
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
}

/// What leaves at the end of a turn. And the timers, which fire in later ones.
pub(crate) struct Collected<M: Machine> {
    pub(crate) timers: Timers<M::Timer, Time>,
    pub(crate) sent: Vec<(NodeId, M::Message)>,
    /// Of the first of those that were sent, the numbers of the events that did it.
    pub(crate) sent_in: Vec<u64>,
    pub(crate) told: Vec<M::Output>,
}

impl<M: Machine> Default for Collected<M> {
    fn default() -> Self {
        Collected {
            timers: Timers::default(),
            sent: Vec::new(),
            sent_in: Vec::new(),
            told: Vec::new(),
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
}

impl<M: Machine> Environment<M> for NodeEnvironment<'_, M> {
    fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        let (least, most) = (*ticks.start(), *ticks.end());
        let drawn = self
            .random
            .within(u64::from(least)..=u64::from(most.max(least)));
        let length = drawn.saturating_mul(self.tick.0).saturating_mul(self.rate) / 1000;
        let due = (drawn > 0).then(|| self.now + Time(length));
        self.turn.timers.arm(timer, due);
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.turn.timers.disarm(timer);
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
    pub(crate) fn new(host: Host<M>, turn: Collected<M>) -> Self {
        Up {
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

/// A log of records: the fold of those that are durable, and those that are not yet.
pub(crate) struct Disk<M: Machine> {
    pub(crate) durable: M::Durable,
    /// The records of one step each, which become durable together or not at all.
    unsynced: VecDeque<Vec<M::Record>>,
    /// How many of them, from the first, the sync under way covers.
    pub(crate) syncing: usize,
    /// How many of them, from the first, the node was told are durable although they are not.
    pub(crate) promised: usize,
    /// Earlier durable states with their times, oldest first, if the disk can be rolled back.
    copies: VecDeque<(Time, M::Durable)>,
    /// The durable records by step, only if they can be damaged.
    pub(crate) log: Option<StepLog<M::Record>>,
    /// The outline after each unsynced step, if there is a `log`.
    outlines: VecDeque<Option<Outline>>,
}

impl<M: Machine> Disk<M> {
    pub(crate) fn new(keeps_log: bool) -> Self {
        Disk {
            log: keeps_log.then(StepLog::default),
            outlines: VecDeque::new(),
            durable: M::Durable::default(),
            unsynced: VecDeque::new(),
            syncing: 0,
            promised: 0,
            copies: VecDeque::new(),
        }
    }

    /// Remembers the durable state, and forgets the copies that a rollback by `age` cannot need any more.
    pub(crate) fn keep_copy(&mut self, now: Time, age: Time) {
        self.copies.push_back((now, self.durable.clone()));
        while self.copies.get(1).is_some_and(|(at, _)| *at <= now - age) {
            self.copies.pop_front();
        }
    }

    /// Returns to the durable state at the time `to`.
    pub(crate) fn roll_back(&mut self, to: Time) {
        self.copies.retain(|(at, _)| *at <= to);
        let latest = self.copies.back().map(|(_, durable)| durable.clone());
        self.durable = latest.unwrap_or_default();
    }

    pub(crate) fn write(&mut self, records: Vec<M::Record>) {
        self.unsynced.push_back(records);
    }

    /// Notes the outline of `machine` for the step that it has just written, if any.
    pub(crate) fn outline(&mut self, machine: &M) {
        if self.log.is_some() {
            self.outlines
                .resize_with(self.unsynced.len(), || machine.outline());
        }
    }

    /// Steps that are not durable.
    pub(crate) fn waiting(&self) -> usize {
        self.unsynced.len()
    }

    pub(crate) fn unsynced(&self) -> impl Iterator<Item = &M::Record> {
        self.unsynced.iter().flatten()
    }

    /// The records of each of the oldest `steps`.
    pub(crate) fn oldest(&self, steps: usize) -> impl Iterator<Item = &Vec<M::Record>> {
        self.unsynced.iter().take(steps)
    }

    /// The oldest `steps` become durable; how many records that is.
    pub(crate) fn sync(&mut self, steps: usize) -> u64 {
        let mut records = 0;
        for written in self.unsynced.drain(..steps) {
            for record in &written {
                M::apply(&mut self.durable, record);
            }
            if let Some(log) = &mut self.log {
                log.push(&written, self.outlines.pop_front().flatten());
            }
            records += written.len() as u64;
        }
        records
    }

    /// The node is told of everything that it has not been told yet; how many records that is.
    pub(crate) fn promise(&mut self) -> u64 {
        let told = self.unsynced.iter().skip(self.promised);
        let records = told.map(|written| written.len() as u64).sum();
        self.promised = self.unsynced.len();
        records
    }

    /// A crash: the oldest `kept` of what was unsynced are there all the same, the others are gone.
    /// How many steps were lost.
    pub(crate) fn crash(&mut self, kept: usize) -> usize {
        self.sync(kept);
        let lost = self.unsynced.len();
        self.unsynced.clear();
        self.outlines.clear();
        self.syncing = 0;
        self.promised = 0;
        lost
    }
}
