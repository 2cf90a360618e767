//! One node: the machine while it runs, and the disk that outlives it.

use crate::Result;
use quorate_machine::{
    Checkpoint, Effects, Environment, Event, Host, Machine, NodeId, Promise, Ticks,
};
use std::collections::VecDeque;

/// A node of a [`Cluster`](crate::Cluster).
pub struct Node<M: Machine> {
    id: NodeId,
    pub(crate) config: M::Config,
    durable: M::Durable,
    /// All records on the disk, including those that a checkpoint has released, by the step that wrote them.
    pub(crate) steps: Vec<Vec<M::Record>>,
    /// `None` while the node is down.
    host: Option<Host<M>>,
    env: NodeEnvironment<M>,
    /// Whether it replaces a node of the same name, whose messages may still arrive.
    pub(crate) is_replacement: bool,
}

impl<M: Machine> Node<M> {
    /// A node that is down and has an empty disk.
    pub(crate) fn new(id: NodeId, config: M::Config) -> Self {
        Node {
            id,
            config,
            durable: M::Durable::default(),
            steps: Vec::new(),
            host: None,
            env: NodeEnvironment {
                unsynced: VecDeque::new(),
                timers: Vec::new(),
                turn: Turn::new(),
            },
            is_replacement: false,
        }
    }

    /// The configuration.
    pub fn config(&self) -> &M::Config {
        &self.config
    }

    /// The machine, if the node is running.
    pub fn machine(&self) -> Option<&M> {
        self.host.as_ref().map(|host| &host.machine)
    }

    /// The durable state.
    pub fn durable(&self) -> &M::Durable {
        &self.durable
    }

    /// The durable state that the node will have once all its writes are synced.
    pub fn durable_once_synced(&self) -> M::Durable {
        let mut durable = self.durable.clone();
        for record in self.env.unsynced.iter().flatten() {
            M::apply(&mut durable, record);
        }
        durable
    }

    /// The number of steps whose records are not durable yet.
    pub fn unsynced(&self) -> usize {
        self.env.unsynced.len()
    }

    /// Whether the latest step wrote a record. This is meaningful in [`Scripted::stepped`](crate::Scripted::stepped).
    pub fn has_written(&self) -> bool {
        !self.env.turn.written.is_empty()
    }

    /// The armed timers, in the order in which they were armed.
    pub fn timers(&self) -> impl Iterator<Item = M::Timer> {
        self.env.timers.iter().map(|(timer, _)| *timer)
    }

    /// The armed timers of zero ticks.
    pub(crate) fn immediate_timers(&self) -> Vec<M::Timer> {
        let timers = self.env.timers.iter();
        let immediate = timers.filter(|(_, ticks)| *ticks.end() == 0);
        immediate.map(|(timer, _)| *timer).collect()
    }

    /// Disarms `timer`, and returns whether it was armed.
    pub(crate) fn disarm(&mut self, timer: M::Timer) -> bool {
        let was_armed = self.timers().any(|armed| armed == timer);
        self.env.disarm(timer);
        was_armed
    }

    pub(crate) fn start(&mut self) -> Result {
        self.crash(0);
        self.check_checkpoints()?;
        let host = Host::start(self.id, &self.config, &self.durable, &mut self.env);
        self.host = Some(host);
        Ok(())
    }

    /// Stops the node. Its oldest `survive` unsynced writes reach the disk; returns the number of those that do not.
    pub(crate) fn crash(&mut self, survive: usize) -> usize {
        for _ in 0..survive.min(self.unsynced()) {
            self.write_one();
        }
        self.host = None;
        self.env.timers.clear();
        self.env.unsynced.drain(..).count()
    }

    pub(crate) fn replace_disk(&mut self, durable: M::Durable) {
        self.crash(0);
        self.durable = durable;
        self.steps.clear();
    }

    /// Any prefix of the records that a checkpoint has released may be gone at a start, which must make no difference.
    fn check_checkpoints(&self) -> Result {
        let (mut begun, mut released) = (0, 0);
        let records = self.steps.concat();
        for (position, record) in records.iter().enumerate() {
            match M::checkpoint(record) {
                Some(Checkpoint::Begins) => begun = position,
                Some(Checkpoint::Completes) => released = begun,
                None => {}
            }
        }
        for first in 1..=released {
            let mut durable = M::Durable::default();
            for record in &records[first..] {
                M::apply(&mut durable, record);
            }
            if durable != self.durable {
                let (id, all) = (self.id, &self.durable);
                return Err(format!(
                    "without its first {first} released records, {id} recovers {durable:?} instead of {all:?}"
                )
                .into());
            }
        }
        Ok(())
    }

    pub(crate) fn step(&mut self, event: Event<M>) {
        if let Some(host) = &mut self.host {
            host.step(&self.config, event, &mut Effects::new(), &mut self.env);
        }
    }

    /// Takes the effects of the latest start, step or sync.
    pub(crate) fn take_turn(&mut self) -> Turn<M> {
        std::mem::replace(&mut self.env.turn, Turn::new())
    }

    /// Makes the oldest unsynced write durable, and notifies the machine.
    pub(crate) fn sync_one(&mut self) -> Option<Vec<M::Record>> {
        let records = self.write_one()?;
        let host = self.host.as_mut()?;
        host.synced(records.len() as u64, &mut self.env);
        Some(records)
    }

    fn write_one(&mut self) -> Option<Vec<M::Record>> {
        let records = self.env.unsynced.pop_front()?;
        for record in &records {
            M::apply(&mut self.durable, record);
        }
        self.steps.push(records.clone());
        Some(records)
    }

    /// Those of the latest promises, `promised`, that wait for the disk, in the order in which they will leave.
    pub(crate) fn held(&self, promised: &[Promise<M>]) -> Vec<&Promise<M>> {
        // Messages keep their order and so do outputs, but an output can be ahead of older messages.
        let kind = |promise: &Promise<M>| usize::from(matches!(promise, Promise::Output(_)));
        let mut new = [0, 0];
        promised.iter().for_each(|promise| new[kind(promise)] += 1);
        let mut held = Vec::from_iter(self.host.iter().flat_map(|host| host.gate().waiting()));
        held.reverse();
        held.retain(|promise| {
            new[kind(promise)] -= 1;
            new[kind(promise)] >= 0
        });
        held.reverse();
        held
    }

    pub(crate) fn next_own(&mut self) -> Option<Event<M>> {
        self.host.as_mut()?.next_own()
    }
}

/// The effects of one start, step or sync.
pub(crate) struct Turn<M: Machine> {
    pub(crate) written: Vec<M::Record>,
    /// The promises that were made, whether they have left or not.
    pub(crate) promised: Vec<Promise<M>>,
    /// The messages and outputs that have left.
    pub(crate) released: Vec<Promise<M>>,
}

impl<M: Machine> Turn<M> {
    fn new() -> Self {
        Turn {
            written: Vec::new(),
            promised: Vec::new(),
            released: Vec::new(),
        }
    }
}

struct NodeEnvironment<M: Machine> {
    /// The records that are not durable, by step: a step's records become durable together.
    unsynced: VecDeque<Vec<M::Record>>,
    timers: Vec<(M::Timer, Ticks)>,
    turn: Turn<M>,
}

impl<M: Machine> Environment<M> for NodeEnvironment<M> {
    fn effects(&mut self, effects: &Effects<M>) {
        self.turn.promised.extend(effects.promises().cloned());
    }

    fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        self.disarm(timer);
        self.timers.push((timer, ticks));
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.timers.retain(|(armed, _)| *armed != timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        let batch = Vec::from_iter(records);
        self.turn.written.extend_from_slice(&batch);
        self.unsynced.push_back(batch);
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.turn.released.push(Promise::Send { to, message });
    }

    fn output(&mut self, output: M::Output) {
        self.turn.released.push(Promise::Output(output));
    }
}
