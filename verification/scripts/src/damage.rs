//! Runs of any machine whose logs can be damaged and [repaired](Machine::repair).
//!
//! Disks are synced at once. A [`Run`] can be cloned, so that a test tries every damage on the same history.

use quorate_machine::{
    Effects, Event, Machine, NodeId, Outline, Piece, Promise, Remains, Repair, TimerEffect,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The logs of the members that answer a repair.
pub type Logs<M> = BTreeMap<NodeId, Vec<Piece<<M as Machine>::Record>>>;

/// A group of members with the records that each has written.
#[derive(Clone)]
pub struct Run<M: Machine> {
    members: BTreeMap<NodeId, Member<M>>,
    in_flight: VecDeque<(NodeId, NodeId, M::Message)>,
    /// The members whose messages are lost, in both directions.
    pub isolated: BTreeSet<NodeId>,
    /// The outputs of all members, oldest first.
    pub outputs: Vec<(NodeId, M::Output)>,
    random: u64,
}

struct Member<M: Machine> {
    config: Arc<M::Config>,
    machine: M,
    timers: Vec<M::Timer>,
    /// The records of each step that wrote any, and the outline after that step.
    steps: Vec<(Vec<M::Record>, Option<Outline>)>,
}

impl<M: Machine> Clone for Member<M> {
    fn clone(&self) -> Self {
        Member {
            config: self.config.clone(),
            machine: self.machine.clone(),
            timers: self.timers.clone(),
            steps: self.steps.clone(),
        }
    }
}

impl<M: Machine> Run<M> {
    /// Starts the members `1..=size` on empty disks. `seed` determines all random choices.
    pub fn new(size: u32, seed: u64, config: impl Fn(NodeId) -> M::Config) -> Self {
        let mut run = Run {
            members: BTreeMap::new(),
            in_flight: VecDeque::new(),
            isolated: BTreeSet::new(),
            outputs: Vec::new(),
            random: seed,
        };
        for id in (1..=size).map(NodeId) {
            run.start(id, Arc::new(config(id)), Vec::new());
        }
        run
    }

    /// The ids of all members.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The machine of a member.
    pub fn machine(&self, id: NodeId) -> &M {
        &self.members[&id].machine
    }

    /// The records of each step in a member's log.
    pub fn steps(&self, id: NodeId) -> impl ExactSizeIterator<Item = &[M::Record]> {
        self.members[&id]
            .steps
            .iter()
            .map(|(records, _)| &records[..])
    }

    /// Draws a number below `bound`.
    pub fn draw(&mut self, bound: usize) -> usize {
        self.random = (self.random.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        (self.random >> 33) as usize % bound.max(1)
    }

    /// Draws a member.
    pub fn draw_member(&mut self) -> NodeId {
        NodeId(1 + self.draw(self.members.len()) as u32)
    }

    /// Submits a command.
    pub fn command(&mut self, id: NodeId, command: M::Command) {
        self.step(id, Event::Command(command));
    }

    /// Takes `count` random steps, in which timers fire and messages are reordered or lost.
    pub fn disturb(&mut self, count: usize) {
        for _ in 0..count {
            let (id, nth) = (self.draw_member(), self.draw(self.in_flight.len()));
            match self.draw(8) {
                0 => drop(self.in_flight.remove(nth)),
                1 | 2 => {
                    let nth = self.draw(self.members[&id].timers.len());
                    if let Some(timer) = self.members[&id].timers.get(nth) {
                        self.fire(id, *timer);
                    }
                }
                _ => self.deliver(nth),
            }
        }
    }

    /// Runs `rounds` rounds, each of which fires every armed timer and delivers all messages.
    pub fn settle(&mut self, rounds: usize) {
        for _ in 0..rounds {
            for id in self.ids() {
                self.deliver_all();
                for timer in self.members[&id].timers.clone() {
                    self.fire(id, timer);
                    self.deliver_all();
                }
            }
        }
    }

    /// Compacts a member's log, of which the last `leftovers` steps stay.
    ///
    /// # Panics
    ///
    /// If the member has records and the compaction has none. A running member could then not heal its log.
    pub fn compact(&mut self, id: NodeId, leftovers: usize) {
        let member = self.member(id);
        let mut last = None;
        let had_records = !member.steps.is_empty();
        member
            .steps
            .drain(..member.steps.len().saturating_sub(leftovers));
        loop {
            let records = member.machine.compact(&member.config, last.as_ref());
            let Some(record) = records.last() else { break };
            last = Some(record.clone());
            member.steps.push((records, member.machine.outline()));
        }
        assert!(last.is_some() || !had_records, "{id} cannot compact");
    }

    /// A member's log with gaps for the `damaged` steps, and with the outline after step `outline_at`, if that exists.
    pub fn log(&self, id: NodeId, damaged: &[usize], outline_at: usize) -> Vec<Piece<M::Record>> {
        let mut pieces = Vec::new();
        let steps = &self.members[&id].steps;
        for (at, (records, outline)) in steps.iter().enumerate() {
            match damaged.contains(&at) {
                true => pieces.push(Piece::Gap),
                false => pieces.extend(records.iter().cloned().map(Piece::Record)),
            }
            pieces.extend(outline.filter(|_| at == outline_at).map(Piece::Outline));
        }
        pieces.extend(damaged.contains(&steps.len()).then_some(Piece::Gap));
        pieces
    }

    /// A member's log after a clean stop, which leaves an exact outline.
    pub fn stopped_log(&self, id: NodeId, damaged: &[usize]) -> Vec<Piece<M::Record>> {
        self.log(id, damaged, self.steps(id).len().saturating_sub(1))
    }

    /// Every way to damage at most one step of each member, with the logs after a clean stop.
    pub fn each_damage(&self) -> impl Iterator<Item = Logs<M>> {
        let choices = |id| self.steps(id).len() + 1;
        let count: usize = self.ids().into_iter().map(choices).product();
        (0..count).map(move |mut choice| {
            let logs = self.ids().into_iter().map(|id| {
                let damaged = (choice % choices(id)).checked_sub(1);
                choice /= choices(id);
                (id, self.stopped_log(id, damaged.as_slice()))
            });
            logs.collect()
        })
    }

    /// Draws up to two gaps for each member, which may be empty, and an outline that is exact, old or absent.
    pub fn draw_damage(&mut self) -> Logs<M> {
        let logs = self.ids().into_iter().map(|id| {
            let steps = self.steps(id).len();
            let mut damaged = Vec::new();
            for _ in 0..self.draw(3) {
                let first = self.draw(steps + 1);
                damaged.extend(first..=first + self.draw(3));
            }
            let age = [1, 1, 1, 1, 1, 2, 4, 0][self.draw(8)];
            (id, self.log(id, &damaged, steps.saturating_sub(age)))
        });
        logs.collect()
    }

    /// The result of repairing member `id` from `logs`. The members without a log there are absent.
    pub fn repaired(&self, id: NodeId, logs: &Logs<M>) -> Repair<M::Record> {
        let remains = |id| match logs.get(&id) {
            Some(pieces) => Remains::of(id, pieces.clone()),
            None => Remains::absent(id),
        };
        let peers = self.ids().into_iter().filter(|peer| *peer != id);
        M::repair(
            &self.members[&id].config,
            remains(id),
            peers.map(remains).collect(),
        )
    }

    /// Repairs and restarts each member whose log has gaps, and returns those that cannot be repaired, which stay
    /// isolated. With `in_turn`, a member sees the logs of the members that were repaired before it.
    pub fn repair(
        &mut self,
        mut logs: Logs<M>,
        in_turn: bool,
    ) -> BTreeMap<NodeId, Repair<M::Record>> {
        let mut failures = BTreeMap::new();
        let damaged = logs.iter().filter(|(_, log)| log.contains(&Piece::Gap));
        for id in Vec::from_iter(damaged.map(|(id, _)| *id)) {
            for peer in logs.keys().filter(|peer| **peer != id) {
                if let Some(message) = M::fence_message() {
                    self.step(*peer, Event::Receive { from: id, message });
                }
            }
            match self.repaired(id, &logs) {
                Repair::Complete(records) => {
                    self.restart(id, records);
                    logs.extend(in_turn.then(|| (id, self.stopped_log(id, &[]))));
                }
                failure => {
                    self.isolated.insert(id);
                    failures.insert(id, failure);
                }
            }
        }
        failures
    }

    /// Replaces a member's log, drops the messages that it has sent, and restarts it.
    pub fn restart(&mut self, id: NodeId, records: Vec<M::Record>) {
        self.in_flight.retain(|(from, _, _)| *from != id);
        self.start(id, self.members[&id].config.clone(), records);
    }

    fn start(&mut self, id: NodeId, config: Arc<M::Config>, records: Vec<M::Record>) {
        let (mut durable, mut fx) = (M::Durable::default(), Effects::new());
        records
            .iter()
            .for_each(|record| M::apply(&mut durable, record));
        let machine = M::start(&config, &durable, &mut fx);
        let steps = Vec::from_iter((!records.is_empty()).then(|| (records, machine.outline())));
        let timers = Vec::new();
        self.members.insert(
            id,
            Member {
                config,
                machine,
                timers,
                steps,
            },
        );
        self.take_effects(id, &fx);
    }

    fn member(&mut self, id: NodeId) -> &mut Member<M> {
        self.members.get_mut(&id).expect("a member")
    }

    fn fire(&mut self, id: NodeId, timer: M::Timer) {
        let timers = &mut self.member(id).timers;
        if let Some(at) = timers.iter().position(|armed| *armed == timer) {
            timers.remove(at);
            self.step(id, Event::Timeout(timer));
        }
    }

    fn deliver_all(&mut self) {
        for _ in 0..crate::cluster::EVENTS_MAX {
            if self.in_flight.is_empty() {
                return;
            }
            self.deliver(0);
        }
        panic!("the group never becomes quiet");
    }

    fn deliver(&mut self, nth: usize) {
        if let Some((from, to, message)) = self.in_flight.remove(nth)
            && !self.isolated.contains(&from)
            && !self.isolated.contains(&to)
        {
            self.step(to, Event::Receive { from, message });
        }
    }

    fn step(&mut self, id: NodeId, event: Event<M>) {
        let (member, mut fx) = (self.member(id), Effects::new());
        member.machine.step(&member.config, event, &mut fx);
        self.take_effects(id, &fx);
    }

    fn take_effects(&mut self, id: NodeId, fx: &Effects<M>) {
        let member = self.member(id);
        if !fx.records().is_empty() {
            member
                .steps
                .push((fx.records().to_vec(), member.machine.outline()));
        }
        for effect in fx.timers() {
            let (TimerEffect::Arm(timer, _) | TimerEffect::Disarm(timer)) = effect;
            member.timers.retain(|armed| armed != timer);
            member
                .timers
                .extend(matches!(effect, TimerEffect::Arm(..)).then_some(*timer));
        }
        let mut own = Vec::new();
        for promise in fx.immediate().iter().chain(fx.promises()).cloned() {
            match promise {
                Promise::Send { to, message } if to == id => own.push(message),
                Promise::Send { to, message } => self.in_flight.push_back((id, to, message)),
                Promise::Output(output) => self.outputs.push((id, output)),
            }
        }
        for message in own {
            self.step(id, Event::Receive { from: id, message });
        }
    }
}
