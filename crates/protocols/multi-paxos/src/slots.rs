//! An acceptor's votes, by slot.

use crate::Ballot;
use quorate_replicated::{Config, Index, Payload, StateMachine, batch};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};

/// The most votes that [`Slots::drop_some`] drops.
const DROPPED_MAX: usize = 4096;

/// A value that an acceptor has accepted, with the ballot in which it was proposed.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Vote<C> {
    /// The ballot of the proposal.
    pub ballot: Ballot,
    /// The proposed value.
    pub value: Payload<C>,
}

/// The values of one ballot for consecutive slots.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Run<C> {
    /// The ballot in which the values are proposed.
    pub ballot: Ballot,
    /// The slot before the first value.
    pub after: Index,
    /// One value for each slot.
    pub values: Vec<Payload<C>>,
}

impl<C> Run<C> {
    /// The proposal of `values` for the slots that follow `after`.
    pub fn new(ballot: Ballot, after: Index, values: Vec<Payload<C>>) -> Self {
        Run {
            ballot,
            after,
            values,
        }
    }

    /// The slot of the last value; `after` if there are no values.
    pub fn last(&self) -> Index {
        self.after.plus(self.values.len())
    }

    /// Removes the first `count` values, and returns them as a run.
    pub(crate) fn take_front(&mut self, count: usize) -> Self {
        let values = self.values.drain(..count).collect();
        let front = Run::new(self.ballot, self.after, values);
        self.after = front.last();
        front
    }

    /// The votes for these values, each with its slot.
    pub(crate) fn into_votes(self) -> impl Iterator<Item = (Index, Vote<C>)> {
        let (ballot, after) = (self.ballot, self.after);
        let values = self.values.into_iter().enumerate();
        values.map(move |(offset, value)| (after.plus(offset + 1), Vote { ballot, value }))
    }
}

/// The latest vote in each slot after a snapshot.
///
/// Unlike a Raft log, it may have holes, its ballots are in no order, and a new vote never removes another slot's.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Slots<C> {
    base: Index,
    /// The votes before the first hole. Nearly all votes are here, because appending is cheaper than inserting into a tree.
    dense: VecDeque<Vote<C>>,
    /// The votes after the first hole.
    sparse: BTreeMap<Index, Vote<C>>,
}

impl<C> Default for Slots<C> {
    fn default() -> Self {
        Slots::empty_after(Index(0))
    }
}

impl<C> Slots<C> {
    /// No votes, and no place for any up to `base`.
    pub(crate) fn empty_after(base: Index) -> Self {
        Slots {
            base,
            dense: VecDeque::new(),
            sparse: BTreeMap::new(),
        }
    }

    /// The last slot that the snapshot covers; 0 without a snapshot.
    pub fn base(&self) -> Index {
        self.base
    }

    /// The highest slot with a vote, or else the base.
    pub fn last(&self) -> Index {
        let last = self.sparse.last_key_value();
        last.map_or(self.end_of_dense(), |(slot, _)| *slot)
    }

    fn end_of_dense(&self) -> Index {
        self.base.plus(self.dense.len())
    }

    /// The number of dense votes up to `slot`.
    fn dense_through(&self, slot: Index) -> usize {
        (slot.clamp(self.base, self.end_of_dense()).0 - self.base.0) as usize
    }

    /// The vote in `slot`.
    pub fn get(&self, slot: Index) -> Option<&Vote<C>> {
        match slot <= self.end_of_dense() {
            true => self.dense.get(self.dense_through(slot).checked_sub(1)?),
            false => self.sparse.get(&slot),
        }
    }

    /// The votes in the slots after `after`, in ascending order.
    pub fn after(&self, after: Index) -> impl Iterator<Item = (Index, &Vote<C>)> {
        let skipped = self.dense_through(after);
        let slots = (self.base.0 + skipped as u64 + 1..).map(Index);
        let sparse = self.sparse.range((Excluded(after), Unbounded));
        let dense = slots.zip(self.dense.range(skipped..));
        dense.chain(sparse.map(|(slot, vote)| (*slot, vote)))
    }

    /// The votes after `after`, up to the first hole.
    pub(crate) fn contiguous(&self, after: Index) -> impl Iterator<Item = &Vote<C>> {
        let votes = self.after(after).enumerate();
        votes.map_while(move |(offset, (slot, vote))| {
            (slot == after.plus(offset + 1)).then_some(vote)
        })
    }

    /// The last slot up to which every slot after `after` has a vote of `ballot`.
    pub fn end_of_run(&self, ballot: Ballot, after: Index) -> Index {
        let votes = self.contiguous(after);
        after.plus(votes.take_while(|vote| vote.ballot == ballot).count())
    }

    /// Replaces the votes in the slots of `run`, except for those that the snapshot covers.
    pub(crate) fn insert(&mut self, run: Run<C>) {
        for (slot, vote) in run.into_votes() {
            self.put(slot, vote);
        }
    }

    fn put(&mut self, slot: Index, vote: Vote<C>) {
        let hole = self.end_of_dense().next();
        if slot == hole {
            self.dense.push_back(vote);
            self.extend_dense();
        } else if slot > hole {
            self.sparse.insert(slot, vote);
        } else if let Some(place) = self.dense_through(slot).checked_sub(1) {
            self.dense[place] = vote;
        }
    }

    /// Moves the votes that no longer follow a hole, so that equal votes have one representation.
    fn extend_dense(&mut self) {
        while let Some(vote) = self.sparse.remove(&self.end_of_dense().next()) {
            self.dense.push_back(vote);
        }
    }

    /// Keeps the vote of the higher ballot in each slot of `run`.
    pub(crate) fn merge(&mut self, run: Run<C>) {
        for (slot, vote) in run.into_votes() {
            if self.is_news(slot, vote.ballot) {
                self.put(slot, vote);
            }
        }
    }

    /// Whether a vote of `ballot` is later than the one in `slot`.
    pub(crate) fn is_news(&self, slot: Index, ballot: Ballot) -> bool {
        slot > self.base && self.get(slot).is_none_or(|known| known.ballot < ballot)
    }

    /// Advances the base by one slot, and returns the vote in that slot.
    pub(crate) fn pop_first(&mut self) -> Option<Vote<C>> {
        let first = self.dense.pop_front();
        self.base = self.base.next();
        self.extend_dense();
        first
    }

    /// Removes and returns the votes that a snapshot at `base` replaces. Later votes stay: the acceptor is bound by them.
    pub(crate) fn begin_after(&mut self, base: Index) -> Self {
        let mut kept = Slots {
            base: base.max(self.base),
            dense: self.dense.split_off(self.dense_through(base)),
            sparse: self.sparse.split_off(&base.next()),
        };
        kept.extend_dense();
        std::mem::replace(self, kept)
    }

    /// Drops a bounded number of votes, and returns whether none are left.
    pub(crate) fn drop_some(&mut self) -> bool {
        (0..DROPPED_MAX)
            .any(|_| self.dense.pop_back().is_none() && self.sparse.pop_last().is_none())
    }
}

/// Copies as many of `votes` as one message or record may carry, grouped into runs.
pub(crate) fn page<'a, S: StateMachine>(
    config: &Config<S>,
    votes: impl Iterator<Item = (Index, &'a Vote<S::Command>)>,
) -> Vec<Run<S::Command>> {
    let size = |(_, vote): &(Index, &Vote<S::Command>)| batch::payload_bytes::<S>(&vote.value);
    let mut runs: Vec<Run<S::Command>> = Vec::new();
    for (slot, vote) in batch::take_by(config, votes, usize::MAX, size) {
        let value = vote.value.clone();
        match runs.last_mut() {
            Some(run) if run.ballot == vote.ballot && run.last().next() == slot => {
                run.values.push(value);
            }
            _ => runs.push(Run::new(vote.ballot, slot.previous(), vec![value])),
        }
    }
    runs
}

/// Copies all votes after `after`, in runs that each fit into a record.
pub(crate) fn all_runs<S: StateMachine>(
    config: &Config<S>,
    slots: &Slots<S::Command>,
    mut after: Index,
) -> Vec<Run<S::Command>> {
    let mut runs = Vec::new();
    loop {
        let page = page(config, slots.after(after));
        let Some(last) = page.last() else {
            return runs;
        };
        after = last.last();
        runs.extend(page);
    }
}

/// A value in a few characters, because people read counterexamples.
struct Short<'a, C>(&'a Payload<C>);

impl<C: fmt::Debug> fmt::Debug for Short<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Payload::Noop => f.write_str("noop"),
            Payload::Open { nonce, .. } => write!(f, "open({nonce})"),
            Payload::Write {
                session,
                sequence,
                command,
            } => write!(f, "{session}#{sequence}={command:?}"),
            Payload::Members(members) => write!(f, "members {members:?}"),
        }
    }
}

impl<C: fmt::Debug> fmt::Debug for Vote<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{:?}", self.ballot, Short(&self.value))
    }
}

impl<C: fmt::Debug> fmt::Debug for Run<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} after {} ", self.ballot, self.after)?;
        let values = self.values.iter().map(Short);
        f.debug_list().entries(values).finish()
    }
}

impl<C: fmt::Debug> fmt::Debug for Slots<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.base > Index(0) {
            write!(f, "after {} ", self.base)?;
        }
        f.debug_map().entries(self.after(self.base)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn slots_behave_like_a_map(steps in prop::collection::vec((0..8_u8, 0..20_u64), 0..40)) {
            let (mut slots, mut map) = (Slots::<()>::default(), BTreeMap::new());
            for (ballot, (kind, at)) in (1..).map(Ballot).zip(steps) {
                let at = Index(at);
                match kind {
                    0 => drop(slots.begin_after(at)),
                    1 => prop_assert_eq!(slots.pop_first(), map.remove(&slots.base())),
                    _ => {
                        let run = Run::new(ballot, at, vec![Payload::Noop; usize::from(kind % 3)]);
                        map.extend(run.clone().into_votes());
                        slots.insert(run);
                    }
                }
                map.retain(|slot, _| *slot > slots.base());
                let later = map.range(at.next()..).map(|(slot, vote)| (*slot, vote));
                prop_assert!(slots.after(at).eq(later));
                prop_assert_eq!(slots.get(at), map.get(&at));
                prop_assert_eq!(slots.last(), map.keys().copied().fold(slots.base(), Index::max));
                prop_assert!(!slots.sparse.contains_key(&slots.end_of_dense().next()));
            }
        }
    }
}
