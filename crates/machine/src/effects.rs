//! The effects of a step: records, messages, outputs and timer changes, collected by the caller.

use crate::allowance::Attached;
use crate::{Allowance, Machine, NodeId, Ticks, Work};
use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A message or output. It leaves the node once the records before it are durable, or at once if it is immediate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Promise<M: Machine> {
    /// A message; to the node itself if `to` is its own id.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: M::Message,
    },
    /// An output to the application.
    Output(M::Output),
}

/// A change to the armed timers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TimerEffect<T> {
    /// Arm the timer, or arm it anew with a fresh draw.
    Arm(T, Ticks),
    /// Disarm the timer if it is armed.
    Disarm(T),
}

/// The effects of one step. Owned and reused by the caller, so that a step allocates nothing for it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Effects<M: Machine> {
    pub(crate) records: Vec<M::Record>,
    /// The indices of the records that were [persisted separately](Effects::persist_separately), ascending.
    pub(crate) batch_starts: Vec<usize>,
    /// Each promise with the number of this step's records that precede it.
    pub(crate) promises: VecDeque<(u64, Promise<M>)>,
    /// If all of this step's records are [entries](Effects::persist_entries), the lowest index after which they begin.
    pub(crate) entries_after: Option<u64>,
    /// For each output of [`Effects::output_up_to`], its position in `promises` and its index. The positions ascend.
    pub(crate) outputs_up_to: Vec<(usize, u64)>,
    pub(crate) immediate: Vec<Promise<M>>,
    pub(crate) timers: Vec<TimerEffect<M::Timer>>,
    allowance: Attached,
}

/// Event logs of format 1 contain this text, so it omits the batches, the indices of entries and the allowance.
impl<M: Machine> fmt::Debug for Effects<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Effects")
            .field("records", &self.records)
            .field("promises", &self.promises)
            .field("immediate", &self.immediate)
            .field("timers", &self.timers)
            .finish()
    }
}

impl<M: Machine> Default for Effects<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Machine> Effects<M> {
    /// No effects.
    pub fn new() -> Self {
        Effects {
            records: Vec::new(),
            batch_starts: Vec::new(),
            promises: VecDeque::new(),
            entries_after: None,
            outputs_up_to: Vec::new(),
            immediate: Vec::new(),
            timers: Vec::new(),
            allowance: Attached::default(),
        }
    }

    /// Makes `record` durable before anything promised after it.
    pub fn persist(&mut self, record: M::Record) {
        self.entries_after = None;
        self.records.push(record);
    }

    /// Like [`Effects::persist`], for a record that adds, replaces or removes the entries of a log after the index
    /// `after`. An [output about earlier entries](Effects::output_up_to) does not wait for it, so it must not rely on
    /// anything else in the record.
    pub fn persist_entries(&mut self, after: u64, record: M::Record) {
        self.note_entries(Some(after));
        self.records.push(record);
    }

    /// Call this before adding records that change only the entries after `after`, or anything if that is `None`.
    fn note_entries(&mut self, after: Option<u64>) {
        self.entries_after = match self.records.is_empty() {
            true => after,
            // `None` is the smallest value.
            false => self.entries_after.min(after),
        };
    }

    /// Like [`Effects::persist`], but `record` begins a new batch. A crash can lose it and keep this step's earlier records,
    /// and the promises before it do not wait for it.
    ///
    /// This models a storage in which each write blocks. Quorate's own log still writes the records of a step together;
    /// see [`Environment::separates_writes`](crate::Environment::separates_writes).
    pub fn persist_separately(&mut self, record: M::Record) {
        self.batch_starts.push(self.records.len());
        self.persist(record);
    }

    /// Promises `message` to `to`: it leaves after every record persisted so far is durable.
    pub fn send(&mut self, to: NodeId, message: M::Message) {
        self.promises
            .push_back((self.records.len() as u64, Promise::Send { to, message }));
    }

    /// Sends `message` at once, ahead of records and promises that still wait.
    ///
    /// Right only for a message that claims nothing about this node's disk that is not durable yet.
    pub fn send_before_sync(&mut self, to: NodeId, message: M::Message) {
        self.immediate.push(Promise::Send { to, message });
    }

    /// Promises `output` to the application, under the same condition as [`Effects::send`].
    #[inline]
    pub fn output(&mut self, output: M::Output) {
        self.promises
            .push_back((self.records.len() as u64, Promise::Output(output)));
    }

    /// Like [`Effects::output`], for an output that relies on no entry of the log after `index`, such as the result of
    /// applying that entry.
    ///
    /// The output does not wait for the [records of later entries](Effects::persist_entries), or for the messages that
    /// do. It waits for every other record that was persisted before it, and never overtakes a promised output.
    #[inline]
    pub fn output_up_to(&mut self, index: u64, output: M::Output) {
        self.outputs_up_to.push((self.promises.len(), index));
        self.output(output);
    }

    /// Hands `output` to the application at once, ahead of records and promises that still wait.
    ///
    /// Correct only for an output that claims nothing about this node's disk that is not durable yet, and that may
    /// overtake every promised output.
    pub fn output_before_sync(&mut self, output: M::Output) {
        self.immediate.push(Promise::Output(output));
    }

    /// Arms `timer` to fire once after a number of ticks drawn from `ticks`; replaces an armed one.
    pub fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        self.timers.push(TimerEffect::Arm(timer, ticks));
    }

    /// Disarms `timer`.
    pub fn disarm(&mut self, timer: M::Timer) {
        self.timers.push(TimerEffect::Disarm(timer));
    }

    /// Whether this step may call the application once more. If not, the machine postpones the call and arms a timer of
    /// zero ticks, so that its heartbeats and answers leave first. A driver grants at least one call of each kind in
    /// each turn. The simulator denies calls too, and a search grants all.
    #[inline]
    pub fn has_time_for(&mut self, work: Work) -> bool {
        let allowance = self.allowance.0.as_mut();
        allowance.is_none_or(|allowance| allowance.grants(work))
    }

    /// Calls a function of the application that changes nothing, such as a query. Under a driver the result is `None`
    /// if the function panics. Under a checker the panic continues, and is reported. The simulator sometimes returns `None`
    /// after a call that has not panicked, to test the machine's reaction.
    pub fn catch_panic<T>(&self, call: impl FnOnce() -> T) -> Option<T> {
        let allowance = self.allowance.0.as_deref();
        match allowance.map_or(Some(false), Allowance::feigns_panics) {
            Some(feigns_panics) => Some(call()).filter(|_| !feigns_panics),
            None => catch_unwind(AssertUnwindSafe(call)).ok(),
        }
    }

    /// No effects, for steps under a driver or in a replay.
    #[doc(hidden)]
    pub fn with_allowance(allowance: Allowance) -> Self {
        Effects {
            allowance: Attached(Some(Box::new(allowance))),
            ..Self::new()
        }
    }

    /// Renews the time of the allowance.
    #[doc(hidden)]
    pub fn begin_turn(&mut self) {
        if let Some(allowance) = &mut self.allowance.0 {
            allowance.begin_turn();
        }
    }

    pub(crate) fn end_step(&mut self) {
        if let Some(allowance) = &mut self.allowance.0 {
            allowance.end_step();
        }
    }

    /// Whether the time for some work has run out in this turn.
    #[doc(hidden)]
    pub fn is_out_of_time(&self) -> bool {
        self.is_out_of_time_for(Work::Command) || self.is_out_of_time_for(Work::Query)
    }

    /// Whether the time for `work` has run out in this turn.
    #[doc(hidden)]
    pub fn is_out_of_time_for(&self, work: Work) -> bool {
        let allowance = self.allowance.0.as_deref();
        allowance.is_some_and(|allowance| allowance.is_used_up(work))
    }

    /// The calls of [`Effects::has_time_for`] that returned false in this step, numbered from 0.
    #[doc(hidden)]
    pub fn denied(&self) -> &[u32] {
        self.allowance.0.as_deref().map_or(&[], Allowance::denied)
    }

    /// Passes each record to `split` in order. If that returns two, they replace the record and are passed next.
    #[doc(hidden)]
    pub fn split_records(&mut self, mut split: impl FnMut(&M::Record) -> Option<[M::Record; 2]>) {
        let mut at = 0;
        while let Some(record) = self.records.get(at) {
            let Some([first, second]) = split(record) else {
                at += 1;
                continue;
            };
            self.records[at] = first;
            self.records.insert(at + 1, second);
            for (records_before, _) in &mut self.promises {
                *records_before += u64::from(*records_before > at as u64);
            }
            for start in &mut self.batch_starts {
                *start += usize::from(*start > at);
            }
        }
    }

    /// For each batch of this step, the number of records up to its end.
    #[doc(hidden)]
    pub fn batch_ends(&self) -> impl Iterator<Item = usize> + '_ {
        let starts = self.batch_starts.iter().copied();
        starts.chain([self.records.len()]).filter(|end| *end > 0)
    }

    /// Whether the records of this step form more than one batch.
    pub(crate) fn has_batches(&self) -> bool {
        self.batch_starts.last().is_some_and(|start| *start > 0)
    }

    /// The records of this step, in order.
    pub fn records(&self) -> &[M::Record] {
        &self.records
    }

    /// The promises of this step, in order.
    pub fn promises(&self) -> impl Iterator<Item = &Promise<M>> {
        self.promises.iter().map(|(_, promise)| promise)
    }

    /// The promises of this step, in order, each with the number of this step's records that precede it.
    pub fn promises_after_records(&self) -> impl Iterator<Item = (usize, &Promise<M>)> {
        self.promises
            .iter()
            .map(|(records, promise)| (*records as usize, promise))
    }

    /// The messages and outputs that do not wait for the disk, in order.
    pub fn immediate(&self) -> &[Promise<M>] {
        &self.immediate
    }

    /// The timer changes, in order: the last one of a timer wins.
    pub fn timers(&self) -> &[TimerEffect<M::Timer>] {
        &self.timers
    }

    /// Takes the timer changes.
    pub fn drain_timers(&mut self) -> impl Iterator<Item = TimerEffect<M::Timer>> + '_ {
        self.timers.drain(..)
    }

    /// Takes the messages and outputs that do not wait for the disk.
    pub fn drain_immediate(&mut self) -> impl Iterator<Item = Promise<M>> + '_ {
        self.immediate.drain(..)
    }

    /// Takes over the effects of a machine that is a part of this one, each translated, in their order.
    ///
    /// The part's outputs are passed to `output` at once. Promises that this machine makes in response leave after the
    /// part's records are durable. Immediate messages and outputs do not wait for these records, and must not need to.
    pub fn embed<N: Machine>(
        &mut self,
        part: &mut Effects<N>,
        record: impl Fn(N::Record) -> M::Record,
        message: impl Fn(N::Message) -> M::Message,
        timer: impl Fn(N::Timer) -> M::Timer,
        mut output: impl FnMut(N::Output),
    ) {
        part.forget_indices();
        self.take_over(part, record, message, timer, |told| {
            output(told);
            None
        });
    }

    /// Takes over the effects of a machine that this one wraps, each translated, in their order, outputs included.
    ///
    /// The translations may add this machine's own state to the records and the outputs. So every promised output waits
    /// for all earlier records, even one of [`Effects::output_up_to`].
    pub fn enclose<N: Machine>(
        &mut self,
        inner: &mut Effects<N>,
        record: impl Fn(N::Record) -> M::Record,
        message: impl Fn(N::Message) -> M::Message,
        timer: impl Fn(N::Timer) -> M::Timer,
        output: impl Fn(N::Output) -> M::Output,
    ) {
        inner.forget_indices();
        self.enclose_transparently(inner, record, message, timer, output);
    }

    /// Like [`Effects::enclose`], for translations that add no state. An output of [`Effects::output_up_to`] still does
    /// not wait for the inner machine's later entries, but it waits for the records that this machine has persisted.
    #[doc(hidden)]
    pub fn enclose_transparently<N: Machine>(
        &mut self,
        inner: &mut Effects<N>,
        record: impl Fn(N::Record) -> M::Record,
        message: impl Fn(N::Message) -> M::Message,
        timer: impl Fn(N::Timer) -> M::Timer,
        output: impl Fn(N::Output) -> M::Output,
    ) {
        self.take_over(inner, record, message, timer, |told| Some(output(told)));
    }

    /// Makes this step's records and outputs ordinary ones.
    pub(crate) fn forget_indices(&mut self) {
        self.entries_after = None;
        self.outputs_up_to.clear();
    }

    /// Takes over the effects of another machine; those outputs too of which `output` makes one of this machine.
    /// `output` must keep all outputs, unless `part.outputs_up_to` is empty.
    fn take_over<N: Machine>(
        &mut self,
        part: &mut Effects<N>,
        record: impl Fn(N::Record) -> M::Record,
        message: impl Fn(N::Message) -> M::Message,
        timer: impl Fn(N::Timer) -> M::Timer,
        mut output: impl FnMut(N::Output) -> Option<M::Output>,
    ) {
        let mut translated = |promise| match promise {
            Promise::Send { to, message: inner } => Some(Promise::Send {
                to,
                message: message(inner),
            }),
            Promise::Output(told) => output(told).map(Promise::Output),
        };
        let (before, promised) = (self.records.len(), self.promises.len());
        let outputs_up_to = part.outputs_up_to.drain(..);
        (self.outputs_up_to).extend(outputs_up_to.map(|(at, index)| (promised + at, index)));
        if !part.records.is_empty() {
            self.note_entries(part.entries_after.take());
        }
        for (records_before, promise) in part.promises.drain(..) {
            if let Some(promise) = translated(promise) {
                self.promises
                    .push_back((before as u64 + records_before, promise));
            }
        }
        for start in part.batch_starts.drain(..) {
            self.batch_starts.push(before + start);
        }
        for inner in part.records.drain(..) {
            self.records.push(record(inner));
        }
        for promise in part.immediate.drain(..) {
            if let Some(promise) = translated(promise) {
                self.immediate.push(promise);
            }
        }
        for effect in part.timers.drain(..) {
            self.timers.push(match effect {
                TimerEffect::Arm(inner, ticks) => TimerEffect::Arm(timer(inner), ticks),
                TimerEffect::Disarm(inner) => TimerEffect::Disarm(timer(inner)),
            });
        }
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
            && self.promises.is_empty()
            && self.immediate.is_empty()
            && self.timers.is_empty()
    }

    /// Replaces the receiver of each message by its `address`, and drops the messages whose receiver has none.
    #[doc(hidden)]
    pub fn readdress(&mut self, address: impl Fn(NodeId) -> Option<NodeId>) {
        let keep = |promise: &mut Promise<M>| match promise {
            Promise::Send { to, .. } => address(*to).map(|new| *to = new).is_some(),
            Promise::Output(_) => true,
        };
        self.immediate.retain_mut(keep);
        let mut outputs_up_to = self.outputs_up_to.iter_mut().peekable();
        let (mut position, mut kept) = (0, 0);
        self.promises.retain_mut(|(_, promise)| {
            if let Some((at, _)) = outputs_up_to.next_if(|(at, _)| *at == position) {
                *at = kept;
            }
            let is_kept = keep(promise);
            (position, kept) = (position + 1, kept + usize::from(is_kept));
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inert::Inert;

    const PEER: NodeId = NodeId(2);

    /// Each thing that a machine can ask for.
    const KINDS: [fn(&mut Effects<Inert>); 7] = [
        |fx| fx.persist(1),
        |fx| fx.send(PEER, 2),
        |fx| fx.output(3),
        |fx| fx.send_before_sync(PEER, 4),
        |fx| fx.output_before_sync(9),
        |fx| fx.arm(5, 6..=7),
        |fx| fx.disarm(5),
    ];

    #[test]
    fn a_driver_finds_everything_that_was_asked_for_in_its_order() {
        let mut fx = Effects::<Inert>::new();
        KINDS.iter().for_each(|ask| ask(&mut fx));
        fx.persist(8);
        assert_eq!(fx.records(), [1, 8]);
        let send = |message| Promise::Send { to: PEER, message };
        assert!(fx.promises().eq([&send(2), &Promise::Output(3)]));
        let after_records = fx.promises_after_records();
        assert!(after_records.eq([(1, &send(2)), (1, &Promise::Output(3))]));
        let at_once = [send(4), Promise::Output(9)];
        assert_eq!(fx.immediate(), at_once);
        let timers = [TimerEffect::Arm(5, 6..=7), TimerEffect::Disarm(5)];
        assert_eq!(fx.timers(), timers);

        assert!(fx.drain_timers().eq(timers));
        assert!(fx.drain_immediate().eq(at_once));
        assert!(fx.timers().is_empty() && fx.immediate().is_empty());
        assert!(!fx.is_empty(), "the gate's part is left");
    }

    /// Who takes empty effects for nothing to do must not lose what is there alone.
    #[test]
    fn effects_are_empty_when_nothing_was_asked_for() {
        assert!(Effects::<Inert>::new().is_empty());
        for ask in KINDS {
            let mut fx = Effects::new();
            ask(&mut fx);
            assert!(!fx.is_empty(), "{fx:?}");
        }
    }

    /// A part's promises wait for what the whole has persisted before them, and for the part's own records.
    #[test]
    fn a_parts_effects_keep_their_place_among_those_of_the_whole() {
        let mut part = Effects::<Inert>::new();
        part.send(PEER, 1);
        part.persist(2);
        part.send(PEER, 3);
        part.output(4);
        part.send_before_sync(PEER, 5);
        part.output_before_sync(8);
        part.arm(6, 1..=1);
        part.disarm(7);

        let mut whole = Effects::<Inert>::new();
        whole.persist(100);
        let mut told = Vec::new();
        whole.embed(
            &mut part,
            |r| r + 10,
            |m| m + 20,
            |t| t + 30,
            |o| told.push(o),
        );
        assert!(part.is_empty());
        assert_eq!(told, [4, 8]);
        assert_eq!(whole.records(), [100, 12]);
        let (to, message) = (PEER, 21);
        let first = (1, Promise::Send { to, message });
        let second = (2, Promise::Send { to, message: 23 });
        assert_eq!(whole.promises, [first, second]);
        let at_once = Promise::Send {
            to: PEER,
            message: 25,
        };
        assert_eq!(whole.immediate(), [at_once]);
        let timers = [TimerEffect::Arm(36, 1..=1), TimerEffect::Disarm(37)];
        assert_eq!(whole.timers(), timers);
    }

    #[test]
    fn the_outputs_of_an_enclosed_machine_keep_their_place_too() {
        let mut inner = Effects::<Inert>::new();
        inner.persist(1);
        inner.output(2);
        inner.output_before_sync(3);
        let mut outer = Effects::<Inert>::new();
        outer.persist(100);
        outer.enclose(&mut inner, |r| r, |m| m, |t| t, |o| o + 10);
        assert_eq!(outer.promises, [(2, Promise::Output(12))]);
        assert_eq!(outer.immediate(), [Promise::Output(13)]);
    }

    #[test]
    fn batches_survive_enclosing_and_splitting() {
        let mut inner = Effects::<Inert>::new();
        inner.persist_separately(1);
        inner.persist(2);
        inner.persist_separately(3);
        assert!(inner.batch_ends().eq([2, 3]));
        let mut outer = Effects::<Inert>::new();
        outer.persist(100);
        outer.enclose(&mut inner, |r| r, |m| m, |t| t, |o| o);
        assert_eq!(inner, Effects::new());
        assert!(outer.batch_ends().eq([1, 3, 4]));
        outer.split_records(|record| (*record == 1).then_some([10, 11]));
        assert!(outer.batch_ends().eq([1, 4, 5]));
    }

    #[test]
    fn readdressing_changes_only_the_messages() {
        let step = |receivers: &[u32]| {
            let mut fx = Effects::<Inert>::new();
            fx.persist_entries(5, 1);
            for index in [4, 5] {
                for to in receivers {
                    fx.send(NodeId(*to), 2);
                    fx.send_before_sync(NodeId(*to), 3);
                }
                fx.output_up_to(index, 4);
            }
            fx
        };
        let mut fx = step(&[2, 3]);
        fx.readdress(|to| (to != PEER).then_some(NodeId(7)));
        assert_eq!(fx, step(&[7]));
    }

    #[test]
    fn effects_keep_their_allowance() {
        let fx = Effects::<Inert>::with_allowance(Allowance::simulated(1, true));
        assert_eq!(fx.catch_panic(|| 1), None);
        assert_eq!(Effects::<Inert>::new().catch_panic(|| 1), Some(1));
    }
}
