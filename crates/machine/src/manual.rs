//! A node's environment for tests, kept in plain lists.

use crate::{Environment, Machine, NodeId, Promise, Ticks};
use std::collections::VecDeque;

/// An [`Environment`] without clocks, disk or network, for tests that decide by hand what happens next: which timer fires,
/// when records are durable, which message arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualEnvironment<M: Machine> {
    /// The armed timers, in the order in which they were armed.
    pub timers: Vec<M::Timer>,
    /// The records of each step that are not durable yet, oldest first.
    pub unsynced: VecDeque<Vec<M::Record>>,
    /// Messages and outputs that have left the node, oldest first.
    pub left: Vec<Promise<M>>,
}

impl<M: Machine> Default for ManualEnvironment<M> {
    fn default() -> Self {
        ManualEnvironment {
            timers: Vec::new(),
            unsynced: VecDeque::new(),
            left: Vec::new(),
        }
    }
}

impl<M: Machine> ManualEnvironment<M> {
    /// Disarms `timer`, which is about to fire; whether it was armed.
    pub fn take_timer(&mut self, timer: M::Timer) -> bool {
        let armed = self.timers.iter().position(|armed| *armed == timer);
        armed.map(|at| self.timers.remove(at)).is_some()
    }

    /// Writes the records of the oldest unsynced step to `disk`. The node learns of it by
    /// [`Host::synced`](crate::Host::synced), or never, if it crashes before.
    pub fn write_oldest(&mut self, disk: &mut M::Durable) -> Option<Vec<M::Record>> {
        let records = self.unsynced.pop_front()?;
        for record in &records {
            M::apply(disk, record);
        }
        Some(records)
    }
}

impl<M: Machine> Environment<M> for ManualEnvironment<M> {
    fn arm(&mut self, timer: M::Timer, _: Ticks) {
        self.take_timer(timer);
        self.timers.push(timer);
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.take_timer(timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        self.unsynced.push_back(records.collect());
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.left.push(Promise::Send { to, message });
    }

    fn output(&mut self, output: M::Output) {
        self.left.push(Promise::Output(output));
    }
}

/// A log in memory that is compacted like a driver's, for tests of [`Machine::compact`].
#[derive(Clone, Debug)]
pub struct ManualLog<M: Machine> {
    records: Vec<M::Record>,
    /// Where a start may find its first record: a complete compaction begins there. A crash can bring back
    /// what was released, so earlier ones stay.
    beginnings: Vec<usize>,
    /// The position at which the compaction in progress begins, and its latest record.
    compacted: Option<(usize, M::Record)>,
}

impl<M: Machine> Default for ManualLog<M> {
    fn default() -> Self {
        ManualLog {
            records: Vec::new(),
            beginnings: vec![0],
            compacted: None,
        }
    }
}

impl<M: Machine> ManualLog<M> {
    /// Adds the records of a step.
    pub fn append(&mut self, records: impl IntoIterator<Item = M::Record>) {
        self.records.extend(records);
    }

    /// Adds the next records of `machine`'s compaction. Returns false once it is complete, and releases the earlier
    /// records.
    pub fn compact(&mut self, config: &M::Config, machine: &M) -> bool {
        let last = self.compacted.as_ref().map(|(_, last)| last);
        let next = machine.compact(config, last);
        let first = self.compacted.take().map(|(first, _)| first);
        let Some(last) = next.last().cloned() else {
            self.beginnings.extend(first);
            return false;
        };
        self.compacted = Some((first.unwrap_or(self.records.len()), last));
        self.records.extend(next);
        true
    }

    /// Simulates a crash: a compaction in progress starts over.
    pub fn crash(&mut self) {
        self.compacted = None;
    }

    /// The durable states that a restart may find, with and without the released records.
    pub fn found(&self) -> impl Iterator<Item = M::Durable> {
        self.beginnings.iter().map(|first| {
            let mut durable = M::Durable::default();
            for record in &self.records[*first..] {
                M::apply(&mut durable, record);
            }
            durable
        })
    }
}
