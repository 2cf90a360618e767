//! One node: the machine while it runs, and the disk that outlives it.

use super::{Member, Op, Register, Result, render};
use quorate_machine::{
    Checkpoint, Effects, Environment, Event, Host, Machine, NodeId, Promise, Ticks,
};
use quorate_raft::{Config, Durable, Message, Output, Record, Timer};
use std::collections::{BTreeSet, VecDeque};

/// A node of the group.
pub(crate) struct Node {
    config: Config<Register>,
    durable: Durable<Op>,
    /// All that was written to it.
    records: Vec<Record<Op>>,
    /// `None` while the node is down.
    host: Option<Host<Member>>,
    env: NodeEnvironment,
    /// Whether there was another node of this name, whose messages may still arrive.
    pub(super) is_another: bool,
}

impl Node {
    /// A node that is down and has an empty disk.
    pub(crate) fn new(config: Config<Register>) -> Self {
        Node {
            config,
            durable: Durable::default(),
            records: Vec::new(),
            host: None,
            env: NodeEnvironment::default(),
            is_another: false,
        }
    }

    /// A node that a running group is to add, configured like this one.
    pub(super) fn joining(&self, id: NodeId) -> Self {
        let mut config = self.config.clone();
        (config.id, config.joins) = (id, true);
        config.members.clear();
        Node::new(config)
    }

    pub(crate) fn raft(&self) -> Option<&Member> {
        self.host.as_ref().map(|host| &host.machine)
    }

    pub(crate) fn durable(&self) -> &Durable<Op> {
        &self.durable
    }

    pub(crate) fn unsynced(&self) -> usize {
        self.env.unsynced.len()
    }

    pub(super) fn disarm(&mut self, timer: Timer) -> bool {
        self.env.timers.remove(&timer)
    }

    pub(super) fn start(&mut self) {
        self.crash(0);
        self.check_released();
        self.host = Some(Host::start(
            self.id(),
            &self.config,
            &self.durable,
            &mut self.env,
        ));
    }

    pub(super) fn crash(&mut self, survive: usize) -> usize {
        for _ in 0..survive {
            self.write_one();
        }
        self.host = None;
        self.env.timers.clear();
        self.env.unsynced.drain(..).count()
    }

    pub(super) fn replace_disk(&mut self, durable: Durable<Op>) {
        self.crash(0);
        self.durable = durable;
        self.records.clear();
    }

    /// Records that a checkpoint has released may be gone, or some of them still there: all the same to a start.
    fn check_released(&self) {
        let records = self.records.iter().enumerate();
        let mut released = 0;
        let mut begun = 0;
        for (position, record) in records {
            match Member::checkpoint(record) {
                Some(Checkpoint::Begins) => begun = position,
                Some(Checkpoint::Completes) => released = begun,
                None => {}
            }
        }
        for first in 1..=released {
            let mut durable = Durable::default();
            for record in &self.records[first..] {
                Member::apply(&mut durable, record);
            }
            assert_eq!(durable, self.durable, "without the first {first} records");
        }
    }

    /// The records that the node would write anew come to what it has, with those before them and without.
    fn check_compacted(&self) {
        let Some(raft) = self.raft() else {
            return;
        };
        let records = raft.compact(&self.config, None);
        #[allow(deprecated, reason = "the former name must give the same records")]
        let former = raft.restate(&self.config, None);
        assert_eq!(former, records);
        let mut all = self.durable.clone();
        for record in self.env.unsynced.iter().flatten() {
            Member::apply(&mut all, record);
        }
        let mut alone = Durable::default();
        for record in &records {
            Member::apply(&mut all, record);
            Member::apply(&mut alone, record);
        }
        // A restart forgets a snapshot that is not complete.
        let known = |durable: &Durable<Op>| {
            let snapshot = durable.saved.snapshot.clone();
            (durable.term, durable.vote, durable.log.clone(), snapshot)
        };
        assert!(records.is_empty() || known(&alone) == known(&all));
    }

    pub(super) fn step(&mut self, event: Event<Member>) -> Result<&Member> {
        let id = self.config.id;
        let host = self.host.as_mut().ok_or_else(|| format!("{id} is down"))?;
        host.step(&self.config, event, &mut Effects::new(), &mut self.env);
        Ok(&host.machine)
    }

    /// Takes the effects of the latest start, step or sync.
    pub(super) fn take_turn(&mut self) -> Turn {
        if !self.env.turn.written.is_empty() {
            self.check_compacted();
        }
        std::mem::take(&mut self.env.turn)
    }

    /// Makes the oldest unsynced write durable and says so.
    pub(super) fn sync_one(&mut self) -> Option<Vec<Record<Op>>> {
        let records = self.write_one()?;
        self.host
            .as_mut()?
            .synced(records.len() as u64, &mut self.env);
        Some(records)
    }

    fn write_one(&mut self) -> Option<Vec<Record<Op>>> {
        let records = self.env.unsynced.pop_front()?;
        for record in &records {
            Member::apply(&mut self.durable, record);
        }
        self.records.extend(records.iter().cloned());
        Some(records)
    }

    /// The latest `promised` promises, as far as they are held back.
    pub(super) fn held(&self, promised: usize) -> Vec<String> {
        let Some(host) = &self.host else {
            return Vec::new();
        };
        let waiting = host.gate().waiting();
        let earlier = waiting.len().saturating_sub(promised);
        let held = waiting.skip(earlier);
        held.map(|promise| render::promise(self.id(), promise))
            .collect()
    }

    pub(super) fn next_own(&mut self) -> Option<Event<Member>> {
        self.host.as_mut()?.next_own()
    }

    fn id(&self) -> NodeId {
        self.config.id
    }
}

/// The effects of one start, step or sync.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) written: Vec<Record<Op>>,
    /// Promises that were made, whether they have left or not.
    pub(super) promised: Vec<Promise<Member>>,
    /// Messages and outputs that have left.
    pub(super) released: Vec<Promise<Member>>,
}

#[derive(Default)]
struct NodeEnvironment {
    /// Written and not durable, by step: a step's records become durable together.
    unsynced: VecDeque<Vec<Record<Op>>>,
    timers: BTreeSet<Timer>,
    turn: Turn,
}

impl Environment<Member> for NodeEnvironment {
    fn effects(&mut self, effects: &Effects<Member>) {
        self.turn.promised.extend(effects.promises().cloned());
    }

    fn arm(&mut self, timer: Timer, _: Ticks) {
        self.timers.insert(timer);
    }

    fn disarm(&mut self, timer: Timer) {
        self.timers.remove(&timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = Record<Op>>) {
        self.turn.written = records.collect();
        self.unsynced.push_back(self.turn.written.clone());
    }

    fn send(&mut self, to: NodeId, message: Message<Op>) {
        self.turn.released.push(Promise::Send { to, message });
    }

    fn output(&mut self, output: Output<Register>) {
        self.turn.released.push(Promise::Output(output));
    }
}
