//! A node without I/O. Its [`EffectQueue`] is the only code that carries out a machine's effects.
//!
//! [`Gate`] knows when a promise may leave; this module knows in which order a step's effects do.

use crate::{Effects, Event, Gate, Machine, NodeId, Promise, Ticks, TimerEffect};
use std::collections::VecDeque;

/// The environment of a [`Host`]: clocks, disk, network and application. Every driver of a machine implements it.
pub trait Environment<M: Machine> {
    /// Sees each record of a step first, in order. Returns the [halves](Machine::split_record) of one that is too long
    /// for the disk; they replace it, and are seen next.
    fn prepare(&mut self, _record: &M::Record) -> Option<[M::Record; 2]> {
        None
    }

    /// Observes the effects of a step before any is carried out. Event logs are written here.
    fn effects(&mut self, _effects: &Effects<M>) {}

    /// Arms `timer` to fire once after a number of ticks drawn from `ticks`; replaces an armed one.
    fn arm(&mut self, timer: M::Timer, ticks: Ticks);

    /// Disarms `timer` if it is armed.
    fn disarm(&mut self, timer: M::Timer);

    /// Whether a step with [separate records](Effects::persist_separately) calls [`Environment::write`] once for each of
    /// its batches. If not, all its records form one batch, as those of any other step do.
    fn separates_writes(&self) -> bool {
        true
    }

    /// Writes a batch of at least one record: durable together or not at all, and after those before them. A step has
    /// one batch, unless it [asks for more](Effects::persist_separately).
    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>);

    /// Sends a message to another node.
    fn send(&mut self, to: NodeId, message: M::Message);

    /// Hands an output to the application.
    fn output(&mut self, output: M::Output);
}

/// The outgoing path of a node: its [`Gate`], and its messages to itself.
///
/// All effects pass here, so that the rules are the same everywhere because the code is:
///
/// 1. timers are armed and disarmed in the order of the step,
/// 2. immediate messages and outputs leave,
/// 3. the records of the step go to the disk, together unless it has separated them,
/// 4. promises leave once the records before them are durable.
///
/// A message of the node to itself does not leave: it waits in [`EffectQueue::next_own`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EffectQueue<M: Machine> {
    id: NodeId,
    gate: Gate<M>,
    /// Due messages to itself.
    own: VecDeque<M::Message>,
}

impl<M: Machine> EffectQueue<M> {
    /// The outgoing path of node `id`, which has just started.
    pub fn new(id: NodeId) -> Self {
        EffectQueue {
            id,
            gate: Gate::new(),
            own: VecDeque::new(),
        }
    }

    /// Carries out the effects of one step; `fx` is empty afterwards.
    pub fn carry_out(&mut self, fx: &mut Effects<M>, env: &mut impl Environment<M>) {
        fx.split_records(|record| env.prepare(record));
        env.effects(fx);
        fx.end_step();
        for effect in &fx.timers {
            match effect {
                TimerEffect::Arm(timer, ticks) => env.arm(*timer, ticks.clone()),
                TimerEffect::Disarm(timer) => env.disarm(*timer),
            }
        }
        fx.timers.clear();
        // Most commands only arm the timer that ends their batch. No promise can have become due.
        if fx.is_empty() {
            return;
        }
        for immediate in fx.drain_immediate() {
            Self::leave(self.id, &mut self.own, immediate, env);
        }
        if env.separates_writes() && fx.has_batches() {
            for batch in self.gate.absorb_batches(fx) {
                env.write(batch.into_iter());
            }
        } else {
            let records = self.gate.absorb(fx);
            if records.len() > 0 {
                env.write(records);
            }
        }
        self.release(env);
    }

    /// Marks the oldest `records` outstanding records as durable, and releases the promises that waited for them.
    ///
    /// # Panics
    ///
    /// As [`Gate::synced`].
    pub fn synced(&mut self, records: u64, env: &mut impl Environment<M>) {
        self.gate.synced(records);
        self.release(env);
    }

    /// Takes the node's oldest due message to itself, as an event.
    pub fn next_own(&mut self) -> Option<Event<M>> {
        let from = self.id;
        let message = self.own.pop_front()?;
        Some(Event::Receive { from, message })
    }

    /// Due messages of the node to itself, oldest first.
    pub fn own(&self) -> impl ExactSizeIterator<Item = &M::Message> {
        self.own.iter()
    }

    /// The node's promises that wait for the disk.
    pub fn gate(&self) -> &Gate<M> {
        &self.gate
    }

    fn release(&mut self, env: &mut impl Environment<M>) {
        let EffectQueue { id, gate, own } = self;
        gate.release_all(|promise| Self::leave(*id, own, promise, env));
    }

    #[inline]
    fn leave(
        id: NodeId,
        own: &mut VecDeque<M::Message>,
        promise: Promise<M>,
        env: &mut impl Environment<M>,
    ) {
        match promise {
            Promise::Send { to, message } if to == id => own.push_back(message),
            Promise::Send { to, message } => env.send(to, message),
            Promise::Output(output) => env.output(output),
        }
    }
}

/// A running node without I/O: a machine and its [`EffectQueue`].
///
/// Production, the model checker, the simulator and tests step machines through this type alone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host<M: Machine> {
    /// The machine.
    pub machine: M,
    queue: EffectQueue<M>,
}

impl<M: Machine> Host<M> {
    /// Starts node `id` from what its disk holds.
    pub fn start(
        id: NodeId,
        config: &M::Config,
        durable: &M::Durable,
        env: &mut impl Environment<M>,
    ) -> Self {
        let mut fx = Effects::new();
        let mut host = Host {
            machine: M::start(config, durable, &mut fx),
            queue: EffectQueue::new(id),
        };
        host.queue.carry_out(&mut fx, env);
        host
    }

    /// The node's id.
    pub fn id(&self) -> NodeId {
        self.queue.id
    }

    /// Steps the machine through `event`. `fx` is empty before and after: a buffer that the caller keeps, so that a
    /// step allocates nothing for it.
    pub fn step(
        &mut self,
        config: &M::Config,
        event: Event<M>,
        fx: &mut Effects<M>,
        env: &mut impl Environment<M>,
    ) {
        self.machine.step(config, event, fx);
        self.queue.carry_out(fx, env);
    }

    /// Writes the records that [`Machine::compact`] returns after `last`, and returns the last of them; `None` once
    /// there are no more.
    pub fn compact(
        &mut self,
        config: &M::Config,
        last: Option<&M::Record>,
        fx: &mut Effects<M>,
        env: &mut impl Environment<M>,
    ) -> Option<M::Record> {
        for record in self.machine.compact(config, last) {
            fx.persist(record);
        }
        let last = fx.records().last().cloned();
        self.queue.carry_out(fx, env);
        last
    }

    /// See [`EffectQueue::synced`].
    pub fn synced(&mut self, records: u64, env: &mut impl Environment<M>) {
        self.queue.synced(records, env);
    }

    /// [`Host::synced`] for the records of several steps. It stops at the first step that has promised the node a message
    /// to itself, and returns the number of records that are left. Step that message, and call this again with those.
    #[must_use]
    pub fn synced_until_own(&mut self, records: u64, env: &mut impl Environment<M>) -> u64 {
        let id = self.id();
        let own = (self.gate().waiting_for_records())
            .take_while(|(needs, _)| *needs < records)
            .find(|(_, promise)| matches!(promise, Promise::Send { to, .. } if *to == id));
        let first = own.map_or(records, |(needs, _)| needs);
        self.synced(first, env);
        records - first
    }

    /// See [`EffectQueue::next_own`].
    pub fn next_own(&mut self) -> Option<Event<M>> {
        self.queue.next_own()
    }

    /// See [`EffectQueue::own`].
    pub fn own(&self) -> impl ExactSizeIterator<Item = &M::Message> {
        self.queue.own()
    }

    /// The node's promises that wait for the disk.
    pub fn gate(&self) -> &Gate<M> {
        self.queue.gate()
    }

    /// The same host for another representation of its machine. The model checker uses this to erase a machine's types.
    #[doc(hidden)]
    pub fn convert<N: Machine>(
        &self,
        machine: N,
        message: fn(&M::Message) -> N::Message,
        output: fn(&M::Output) -> N::Output,
    ) -> Host<N> {
        let EffectQueue { id, gate, own } = &self.queue;
        let gate = gate.convert(|promise| match promise {
            Promise::Send { to, message: sent } => Promise::Send {
                to: *to,
                message: message(sent),
            },
            Promise::Output(one) => Promise::Output(output(one)),
        });
        let (id, own) = (*id, own.iter().map(message).collect());
        Host {
            machine,
            queue: EffectQueue { id, gate, own },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inert::Inert;

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    /// Notes everything in its order. The flag merges the batches of a step.
    #[derive(Default)]
    struct Noted(Vec<String>, bool);

    impl Environment<Inert> for Noted {
        fn separates_writes(&self) -> bool {
            !self.1
        }
        fn effects(&mut self, effects: &Effects<Inert>) {
            self.0.push(format!("{} records", effects.records().len()));
        }
        fn arm(&mut self, timer: u8, ticks: Ticks) {
            self.0.push(format!("arm {timer} {ticks:?}"));
        }
        fn disarm(&mut self, timer: u8) {
            self.0.push(format!("disarm {timer}"));
        }
        fn write(&mut self, records: impl ExactSizeIterator<Item = u8>) {
            let records: Vec<u8> = records.collect();
            self.0.push(format!("write {records:?}"));
        }
        fn send(&mut self, to: NodeId, message: u8) {
            self.0.push(format!("send {to} {message}"));
        }
        fn output(&mut self, output: u8) {
            self.0.push(format!("output {output}"));
        }
    }

    /// A queue after a step with the batches `[1, 2]` and `[3]`, and an output before and after each record.
    fn after_two_batches(noted: &mut Noted) -> EffectQueue<Inert> {
        let (mut queue, mut fx) = (EffectQueue::new(ME), Effects::new());
        fx.output(0);
        fx.persist_separately(1);
        fx.output(1);
        fx.persist(2);
        fx.output(2);
        fx.persist_separately(3);
        fx.output(3);
        queue.carry_out(&mut fx, noted);
        assert_eq!(fx, Effects::new());
        queue
    }

    #[test]
    fn a_promise_does_not_wait_for_a_later_batch_of_its_step() {
        let mut noted = Noted::default();
        let mut queue = after_two_batches(&mut noted);
        assert_eq!(noted.0[1..], ["write [1, 2]", "write [3]", "output 0"]);
        let waiting = queue.gate().waiting_for_records();
        assert!(waiting.map(|(records, _)| records).eq([2, 2, 3]));
        assert!(queue.gate().later_batches().eq([2]));
        queue.synced(2, &mut noted);
        assert_eq!(noted.0[4..], ["output 1", "output 2"]);
        queue.synced(1, &mut noted);
        assert_eq!(queue, EffectQueue::new(ME));
    }

    #[test]
    fn an_environment_can_merge_the_batches_of_a_step() {
        let mut noted = Noted(Vec::new(), true);
        let queue = after_two_batches(&mut noted);
        assert_eq!(noted.0[1..], ["write [1, 2, 3]", "output 0"]);
        let waiting = queue.gate().waiting_for_records();
        assert!(waiting.map(|(records, _)| records).eq([3, 3, 3]));
    }

    #[test]
    fn effects_are_carried_out_in_their_order_and_promises_wait_for_the_disk() {
        let mut noted = Noted::default();
        let mut queue = EffectQueue::new(ME);
        let mut fx = Effects::new();
        fx.persist(1);
        fx.send(PEER, 2);
        fx.send(ME, 3);
        fx.send_before_sync(PEER, 4);
        fx.output_before_sync(5);
        fx.output(6);
        fx.disarm(7);
        fx.arm(7, 8..=9);
        queue.carry_out(&mut fx, &mut noted);
        assert!(fx.is_empty());
        let expected = [
            "1 records",
            "disarm 7",
            "arm 7 8..=9",
            "send n2 4",
            "output 5",
            "write [1]",
        ];
        assert_eq!(noted.0, expected);
        assert_eq!((queue.next_own(), queue.gate().waiting().len()), (None, 3));

        noted.0.clear();
        queue.synced(1, &mut noted);
        assert_eq!(noted.0, ["send n2 2", "output 6"]);
        assert_eq!(queue.own().copied().collect::<Vec<_>>(), [3]);
        let own = Event::Receive {
            from: ME,
            message: 3,
        };
        assert_eq!((queue.next_own(), queue.next_own()), (Some(own), None));
    }
}
