//! The only code that knows "persist before send".

use crate::unsynced_entries::UnsyncedEntries;
use crate::{Effects, Machine, Promise};
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// Holds back promises until the records before them are durable.
///
/// The model checker's node, the simulator and the production driver all pass their effects through
/// a gate:
///
/// ```text
/// step ─► Effects ─► Gate::absorb ─► records ─► the disk
///                        │ promises                 │
///                        ▼                          ▼
///                      waiting ◄──────────── Gate::synced(n)
///                        │
///                        ▼
///                   Gate::release ─► the network, the application, the node itself
/// ```
///
/// Records are counted, not kept: the caller writes them in the order in which they were absorbed.
///
/// Messages leave in the order in which they were promised, and so do outputs. An output of [`Effects::output_up_to`] can
/// overtake the messages that wait for later entries.
#[derive(Clone, Debug)]
pub struct Gate<M: Machine> {
    /// Records absorbed since the start.
    absorbed: u64,
    /// How many of them, from the first, are durable.
    durable: u64,
    /// Each promise with the number of records that must be durable before it; never decreasing.
    waiting: VecDeque<(u64, Promise<M>)>,
    /// For each batch that is not the first of its step, the number of records before it. Durable batches stay here
    /// until the next such step, so that a sync has no more work.
    later_batches: Vec<u64>,
    entries: UnsyncedEntries,
    /// The records that the last output needs, among the outputs that were promised while `entries` was not empty. The
    /// others need no record that a later output can pass.
    last_output_needs: u64,
}

/// Gates are equal when the same promises wait for the same number of outstanding records; how many
/// records came before does not matter, so that a checker sees finitely many gates.
impl<M: Machine> PartialEq for Gate<M> {
    fn eq(&self, other: &Self) -> bool {
        self.unsynced() == other.unsynced()
            && self.waiting_for_records().eq(other.waiting_for_records())
            && self.later_batches().eq(other.later_batches())
            && (self.entries.outstanding(self.durable)).eq(other.entries.outstanding(other.durable))
    }
}

impl<M: Machine> Eq for Gate<M> {}

impl<M: Machine> Hash for Gate<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.unsynced().hash(state);
        state.write_usize(self.waiting.len());
        for entry in self.waiting_for_records() {
            entry.hash(state);
        }
        for start in self.later_batches() {
            start.hash(state);
        }
        for suffix in self.entries.outstanding(self.durable) {
            suffix.hash(state);
        }
    }
}

impl<M: Machine> Default for Gate<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Machine> Gate<M> {
    /// The same gate with each promise converted; see [`Host::convert`](crate::Host::convert).
    pub(crate) fn convert<N: Machine>(
        &self,
        promise: impl Fn(&Promise<M>) -> Promise<N>,
    ) -> Gate<N> {
        let waiting = self.waiting.iter();
        Gate {
            absorbed: self.absorbed,
            durable: self.durable,
            waiting: waiting.map(|(needs, one)| (*needs, promise(one))).collect(),
            later_batches: self.later_batches.clone(),
            entries: self.entries.clone(),
            last_output_needs: self.last_output_needs,
        }
    }

    /// An empty gate, for a node that has just started.
    pub fn new() -> Self {
        Gate {
            absorbed: 0,
            durable: 0,
            waiting: VecDeque::new(),
            later_batches: Vec::new(),
            entries: UnsyncedEntries::default(),
            last_output_needs: 0,
        }
    }

    /// Takes the records and promises of a step; returns the records, to be written in this order.
    ///
    /// The records of one call must become durable together or not at all. Immediate messages and outputs, and timers,
    /// stay in `effects`: they are not the gate's business.
    pub fn absorb<'a>(
        &mut self,
        effects: &'a mut Effects<M>,
    ) -> impl ExactSizeIterator<Item = M::Record> + use<'a, M> {
        let before = self.absorbed;
        self.absorbed += effects.records.len() as u64;
        for (records, _) in &mut effects.promises {
            // A step's records are one atomic write, so a promise after the first waits for all of
            // them; one before the first waits only for earlier steps.
            *records = if *records == 0 { before } else { self.absorbed };
        }
        if self.absorbed > before {
            self.entries.add(before, effects.entries_after.take());
        }
        if self.entries.is_empty() {
            self.waiting.append(&mut effects.promises);
        } else {
            self.lower_needs(effects.promises.make_contiguous(), &effects.outputs_up_to);
            self.insert_by_need(&mut effects.promises);
        }
        effects.outputs_up_to.clear();
        effects.batch_starts.clear();
        effects.records.drain(..)
    }

    /// Lowers the needs of a step's outputs of [`Effects::output_up_to`], so that they do not wait for later entries.
    /// Also updates `last_output_needs`.
    fn lower_needs(&mut self, promises: &mut [(u64, Promise<M>)], outputs_up_to: &[(usize, u64)]) {
        // A step can apply thousands of entries, most of them from one batch, so the last lookup is reused.
        let (mut needed, mut indices) = (0, 0..0);
        let mut next = 0;
        for &(position, index) in outputs_up_to {
            if position > next {
                self.note_last_output(&promises[next..position]);
            }
            if !indices.contains(&index) {
                (needed, indices) = self.entries.needed_for(index, self.absorbed);
            }
            let (needs, _) = &mut promises[position];
            // The output overtakes no earlier output, and no message that is already due.
            *needs = (needed.min(*needs).max(self.last_output_needs)).max(self.durable);
            self.last_output_needs = *needs;
            next = position + 1;
        }
        self.note_last_output(&promises[next..]);
    }

    fn note_last_output(&mut self, promises: &[(u64, Promise<M>)]) {
        let mut promises = promises.iter();
        if let Some((needs, _)) = promises.rfind(|(_, one)| matches!(one, Promise::Output(_))) {
            self.last_output_needs = *needs;
        }
    }

    /// Puts each of `promises` after the last one that needs no more records than it does. Neighbours with equal needs
    /// move together.
    fn insert_by_need(&mut self, promises: &mut VecDeque<(u64, Promise<M>)>) {
        while let Some(&(needs, _)) = promises.front() {
            let place = self.waiting.partition_point(|(other, _)| *other <= needs);
            // The overtaken promises wait at the front meanwhile. A rotation moves only the shorter side.
            let overtaken = self.waiting.len() - place;
            self.waiting.rotate_left(place);
            let mut neighbours = promises.make_contiguous().iter();
            match neighbours.position(|(other, _)| *other != needs) {
                Some(count) => self.waiting.extend(promises.drain(..count)),
                None => self.waiting.append(promises),
            }
            self.waiting.rotate_left(overtaken);
        }
    }

    /// Like [`Gate::absorb`], but a promise waits only for the batches that begin before it. Returns the batches.
    /// The outputs of such a step wait for all entries before them.
    pub(crate) fn absorb_batches(&mut self, effects: &mut Effects<M>) -> Vec<Vec<M::Record>> {
        let (before, durable) = (self.absorbed, self.durable);
        let ends = Vec::from_iter(effects.batch_ends());
        for (records_before, promise) in effects.promises.drain(..) {
            let mut boundaries = [0].iter().chain(&ends);
            let needs = boundaries.find(|end| **end as u64 >= records_before);
            let needs = needs.expect("the last batch ends after all records");
            self.waiting.push_back((before + *needs as u64, promise));
        }
        self.absorbed += effects.records.len() as u64;
        self.entries.add(before, None);
        effects.forget_indices();
        self.later_batches.retain(|start| *start >= durable);
        effects.batch_starts.clear();
        let (mut records, mut batches, mut start) = (effects.records.drain(..), Vec::new(), 0);
        for end in ends {
            if start > 0 {
                self.later_batches.push(before + start as u64);
            }
            batches.push(records.by_ref().take(end - start).collect());
            start = end;
        }
        batches
    }

    /// For each outstanding batch that is not the first of its step, the number of outstanding records before it.
    #[doc(hidden)]
    pub fn later_batches(&self) -> impl Iterator<Item = u64> {
        let starts = self.later_batches.iter();
        starts.filter_map(|start| start.checked_sub(self.durable))
    }

    /// The oldest `records` outstanding records have become durable.
    ///
    /// # Panics
    ///
    /// If fewer are outstanding: the caller would release promises that nothing backs.
    pub fn synced(&mut self, records: u64) {
        assert!(
            records <= self.unsynced(),
            "{records} records reported durable, {} outstanding",
            self.unsynced()
        );
        self.durable += records;
        self.entries.synced(self.durable, self.absorbed);
    }

    /// Takes the next promise that is due.
    pub fn release(&mut self) -> Option<Promise<M>> {
        match self.waiting.front() {
            Some((needs, _)) if *needs <= self.durable => {
                self.waiting.pop_front().map(|(_, promise)| promise)
            }
            _ => None,
        }
    }

    /// Takes all promises that are due, like as many calls of [`Gate::release`].
    #[inline]
    pub(crate) fn release_all(&mut self, mut each: impl FnMut(Promise<M>)) {
        let due = (self.waiting).partition_point(|(needs, _)| *needs <= self.durable);
        if due > 0 {
            (self.waiting.drain(..due)).for_each(|(_, promise)| each(promise));
        }
    }

    /// Records absorbed and not yet durable.
    pub fn unsynced(&self) -> u64 {
        self.absorbed - self.durable
    }

    /// Promises held back, in the order in which they will leave.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &Promise<M>> {
        self.waiting.iter().map(|(_, promise)| promise)
    }

    /// Promises held back, each with the number of outstanding records that it waits for.
    pub fn waiting_for_records(&self) -> impl Iterator<Item = (u64, &Promise<M>)> {
        self.waiting
            .iter()
            .map(|(needs, promise)| (needs.saturating_sub(self.durable), promise))
    }

    /// Promises held back, each with the number of outstanding batches that it waits for. `batches` has the number of
    /// records in each, oldest first.
    pub fn waiting_for_batches(
        &self,
        batches: impl IntoIterator<Item = usize>,
    ) -> impl Iterator<Item = (u64, &Promise<M>)> {
        let mut batches = batches.into_iter();
        let (mut count, mut covered) = (0, 0);
        self.waiting_for_records().map(move |(records, promise)| {
            while covered < records
                && let Some(batch) = batches.next()
            {
                count += 1;
                covered += batch as u64;
            }
            (count, promise)
        })
    }
}

#[cfg(test)]
mod entries_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use crate::inert::Inert;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    fn released(gate: &mut Gate<Inert>) -> Vec<u8> {
        std::iter::from_fn(|| gate.release())
            .map(|promise| match promise {
                Promise::Send { message, .. } => message,
                Promise::Output(output) => output,
            })
            .collect()
    }

    fn hash(gate: &Gate<Inert>) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(gate)
    }

    #[test]
    fn promises_wait_for_the_records_before_them() {
        let mut gate = Gate::<Inert>::new();
        let mut fx = Effects::new();
        fx.output(1); // before any record: due at once
        fx.persist(0);
        fx.send(NodeId(2), 2); // after the record: waits
        assert_eq!(gate.absorb(&mut fx).count(), 1);
        assert_eq!(released(&mut gate), [1]);
        assert_eq!(released(&mut gate), []);

        fx.output(3); // a later step without records still waits for the earlier record
        assert_eq!(gate.absorb(&mut fx).count(), 0);
        assert_eq!(released(&mut gate), []);

        gate.synced(1);
        assert_eq!(released(&mut gate), [2, 3]);
    }

    #[test]
    fn a_sync_releases_only_what_it_covers() {
        let mut gate = Gate::<Inert>::new();
        let mut fx = Effects::new();
        for step in 1..=3 {
            fx.persist(step);
            fx.output(step);
            gate.absorb(&mut fx).for_each(drop);
        }
        gate.synced(2);
        assert_eq!(released(&mut gate), [1, 2]);
        assert_eq!(gate.unsynced(), 1);
    }

    #[test]
    fn a_gate_reports_the_records_and_batches_that_each_promise_waits_for() {
        let mut gate = Gate::<Inert>::new();
        let mut fx = Effects::new();
        for records in [1, 2, 0, 3] {
            (0..records).for_each(|record| fx.persist(record));
            fx.output(records);
            gate.absorb(&mut fx).for_each(drop);
        }
        gate.synced(1);
        let records = gate.waiting_for_records().map(|(records, _)| records);
        assert_eq!(Vec::from_iter(records), [0, 2, 2, 5]);
        let batches = gate.waiting_for_batches([2, 3]).map(|(batches, _)| batches);
        assert_eq!(Vec::from_iter(batches), [0, 1, 1, 2]);
    }

    #[test]
    fn equality_and_hash_ignore_how_much_came_before() {
        let mut fresh = Gate::<Inert>::new();
        let mut old = Gate::<Inert>::new();
        let mut fx = Effects::new();
        fx.persist(0);
        old.absorb(&mut fx).for_each(drop);
        old.synced(1);
        for gate in [&mut fresh, &mut old] {
            fx.persist(1);
            fx.output(1);
            gate.absorb(&mut fx).for_each(drop);
        }
        assert_eq!(fresh, old);
        assert_eq!(hash(&fresh), hash(&old));
        old.synced(1);
        assert_ne!(fresh, old);
    }

    /// A gate after a step with this record, if any, and this promise, whose record is durable if `synced`.
    fn gate(record: Option<u8>, promise: u8, synced: bool) -> Gate<Inert> {
        let mut gate = Gate::new();
        let mut fx = Effects::new();
        record.into_iter().for_each(|record| fx.persist(record));
        fx.output(promise);
        gate.absorb(&mut fx).for_each(drop);
        if synced {
            gate.synced(gate.unsynced());
        }
        gate
    }

    /// A checker takes equal states for one, and looks for equal ones among those with equal hashes: gates
    /// that go on differently must not be equal, and should not share a hash.
    #[test]
    fn gates_that_go_on_differently_are_not_equal() {
        let waits = gate(Some(0), 1, false);
        for other in [
            gate(Some(0), 2, false), // another promise
            gate(None, 1, false),    // due at once
            gate(Some(0), 1, true),  // due since the sync
            Gate::new(),
        ] {
            assert_ne!(waits, other);
            assert_ne!(hash(&waits), hash(&other));
        }
        // Due is due, whatever it has waited for.
        assert_eq!(gate(Some(0), 1, true), gate(None, 1, false));
        assert_eq!(hash(&gate(Some(0), 1, true)), hash(&gate(None, 1, false)));

        // Equal promises, and something in flight behind them.
        let (mut longer, mut fx) = (gate(Some(0), 1, false), Effects::new());
        fx.persist(2);
        longer.absorb(&mut fx).for_each(drop);
        assert_ne!(waits, longer);
        assert_ne!(hash(&waits), hash(&longer));
        assert_eq!(longer.waiting().len(), 1);
    }

    #[test]
    #[should_panic(expected = "outstanding")]
    fn reporting_more_than_was_absorbed_is_refused() {
        Gate::<Inert>::new().synced(1);
    }
}
