//! Repair of a member whose records have gaps, from the logs of all members, which may have gaps too.
//!
//! As in a [restore](crate::restore), the member takes the highest promise, and in each slot the vote of the highest
//! ballot. A member *vouches* for a slot if none of its gaps can hide a higher vote there than that merged vote. The
//! merged vote keeps the repaired member's obligations in three cases:
//!
//! - The repaired member itself vouches for the slot.
//! - A member vouches for the slot and knows that it is chosen.
//! - All members have answered, and each majority includes one that vouches for the slot.
//!
//! An acceptor votes in any order, so only an outline or a snapshot limits the slots that a gap can hold.
//!
//! A gap cannot hide a higher vote in a slot if one of these holds:
//!
//! - The slot is beyond the outline, or beyond a snapshot that began after the gap.
//! - The member has an intact vote in the slot after the gap.
//! - The member had voted in the slot, and knew it to be chosen, before the gap.
//! - The merged vote has at least the ballot of the record that follows the gap.
//!
//! The last two rules rely on the order of the records. Releases up to 0.4 wrote a restored log in another order: the
//! promise first, and the votes by slot. If a gap lies within such a restore, and the other copies of the chosen vote are
//! damaged too, an outdated vote can be accepted. The member's next snapshot or compaction releases those records.

use crate::restore::rewritten;
use crate::snapshot::{checkpoint, position};
use crate::{Ballot, MultiPaxos, Record, Run, Slots};
use quorate_machine::{NodeId, Outline, Piece, Remains, Repair};
use quorate_replicated::repair::{Missing, Snapshots, meets_every_majority, salvage};
use quorate_replicated::{Config, Entry, Index, Snapshot, StateMachine, Term};
use std::collections::BTreeMap;

/// The reach of a gap that may hold a vote in any slot.
const UNLIMITED: Index = Index(u64::MAX);

impl<S: StateMachine> MultiPaxos<S> {
    pub(crate) fn outlined(&self) -> Outline {
        [self.promised.0, self.slots.last().0, self.chosen.0, 0, 0]
    }
}

/// A set of slots, as ranges that do not touch: the slot before each range, and its last slot.
#[derive(Default)]
struct Ranges(BTreeMap<Index, Index>);

impl Ranges {
    fn add(&mut self, mut after: Index, mut last: Index) {
        while let Some((&start, &end)) = self.0.range(..=last).next_back()
            && end >= after
        {
            self.0.remove(&start);
            (after, last) = (after.min(start), last.max(end));
        }
        self.0.insert(after, last);
    }

    fn contains(&self, slot: Index) -> bool {
        let range = self.0.range(..slot).next_back();
        range.is_some_and(|(_, last)| slot <= *last)
    }
}

/// Bounds on the votes that are lost in a gap, or that were released for a snapshot.
struct Gap {
    /// The highest ballot, if a later record limits it.
    ballot: Option<Ballot>,
    /// The chosen prefix before the gap. The gap cannot change the value of an intact vote in that prefix.
    chosen: Index,
    /// The highest slot.
    reach: Index,
    /// The slots with an intact vote between this gap and the next.
    later: Ranges,
}

/// The durable state of one member, as far as its damaged log shows it.
struct Witness {
    node: NodeId,
    /// The highest ballot in any intact record.
    promised: Ballot,
    /// Whether that is the member's promise.
    is_promise_known: bool,
    chosen: Index,
    /// The slots with an intact vote.
    voted: Ranges,
    gaps: Vec<Gap>,
    /// The number of gaps before the last promise or outline.
    closed: usize,
}

/// The votes and snapshots of all logs that have been read.
struct Merged<S: StateMachine> {
    slots: Slots<S::Command>,
    snapshots: Snapshots<S>,
}

impl Witness {
    fn read<S: StateMachine>(log: Remains<'_, Record<S::Command>>, merged: &mut Merged<S>) -> Self {
        let mut witness = Witness {
            node: log.node,
            promised: Ballot(0),
            is_promise_known: true,
            chosen: Index(0),
            voted: Ranges::default(),
            gaps: Vec::new(),
            closed: 0,
        };
        for piece in log.pieces {
            match piece {
                Piece::Record(Record::Promised { ballot, chosen }) => {
                    witness.on_promise(ballot, chosen)
                }
                Piece::Record(Record::Accepted { run, chosen }) => {
                    witness.on_votes(&run, chosen);
                    merged.slots.merge(run);
                }
                Piece::Record(Record::SnapshotBegun { at }) => {
                    // The batch of this record repeats all votes after the snapshot.
                    witness.limit_gaps(at);
                    merged.snapshots.end_copy();
                }
                Piece::Record(Record::SnapshotPart(part)) => {
                    if part.last {
                        witness.on_release(part.at.index);
                    }
                    merged.snapshots.add(*part);
                    merged.prune();
                }
                Piece::Record(Record::SnapshotComplete) => {}
                Piece::Outline([promised, last, chosen, ..]) => {
                    witness.on_promise(Ballot(promised), Index(chosen));
                    witness.limit_gaps(Index(last));
                }
                _ => {
                    witness.is_promise_known = false;
                    witness.add_gap(None, UNLIMITED);
                    merged.snapshots.skip_gap();
                }
            }
        }
        merged.snapshots.end_copy();
        merged.prune();
        witness
    }

    fn add_gap(&mut self, ballot: Option<Ballot>, reach: Index) {
        self.gaps.push(Gap {
            ballot,
            chosen: self.chosen,
            reach,
            later: Ranges::default(),
        });
    }

    fn limit_gaps(&mut self, reach: Index) {
        for gap in &mut self.gaps {
            gap.reach = gap.reach.min(reach);
        }
    }

    /// The votes up to `at` may have been released, which matters if the snapshot has no complete copy.
    fn on_release(&mut self, at: Index) {
        self.add_gap(self.is_promise_known.then_some(self.promised), at);
    }

    fn on_promise(&mut self, ballot: Ballot, chosen: Index) {
        (self.promised, self.is_promise_known) = (ballot.max(self.promised), true);
        self.chosen = self.chosen.max(chosen);
        for gap in &mut self.gaps[self.closed..] {
            gap.ballot.get_or_insert(self.promised);
        }
        self.closed = self.gaps.len();
    }

    /// A member votes only in the ballot that it has promised, so a vote after a gap reveals the promise. Votes that are
    /// written again may be older, but they follow a promise in the same step, or are [ordered](rewritten) for this purpose.
    fn on_votes<C>(&mut self, run: &Run<C>, chosen: Index) {
        (self.promised, self.is_promise_known) = (run.ballot.max(self.promised), true);
        self.chosen = self.chosen.max(chosen);
        if self.ceiling() != Some(self.promised) {
            for gap in &mut self.gaps[self.closed..] {
                gap.ballot = Some(self.promised);
            }
        }
        self.voted.add(run.after, run.last());
        if let Some(gap) = self.gaps.last_mut() {
            gap.later.add(run.after, run.last());
        }
    }

    /// The highest ballot that any gap can hold, if that is limited.
    fn ceiling(&self) -> Option<Ballot> {
        self.gaps.last().map_or(Some(Ballot(0)), |gap| gap.ballot)
    }

    /// The gaps that may hide a higher vote in `slot` than the merged one, whose ballot is `merged`.
    fn doubts(&self, slot: Index, merged: Option<Ballot>) -> impl Iterator<Item = &Gap> {
        let hides = move |gap: &&Gap| {
            slot <= gap.reach
                && gap.ballot.is_none_or(|highest| merged < Some(highest))
                && !(slot <= gap.chosen && self.voted.contains(slot))
        };
        let gaps = self.gaps.iter().rev();
        gaps.take_while(move |gap| !gap.later.contains(slot))
            .filter(hides)
    }

    fn vouches(&self, slot: Index, merged: Option<Ballot>) -> bool {
        let is_above = self
            .ceiling()
            .is_some_and(|ceiling| merged >= Some(ceiling));
        is_above || self.doubts(slot, merged).next().is_none()
    }
}

impl<S: StateMachine> Merged<S> {
    fn prune(&mut self) {
        let base = self.snapshots.base().index;
        if base > self.slots.base() {
            self.slots.begin_after(base);
        }
    }

    /// Returns the end of the prefix that is known to be chosen, and the slots whose merged vote is not safe for the first
    /// of `all`. `is_quorum` tells whether the members that vouch for a slot are enough.
    fn check(
        &self,
        all: &[Witness],
        is_quorum: impl Fn(&dyn Fn(&Witness) -> bool) -> bool,
    ) -> (Index, Missing) {
        let (mut chosen, mut missing) = (self.slots.base(), Missing::default());
        let mut previous = self.slots.base();
        let votes = self
            .slots
            .after(previous)
            .map(|(slot, vote)| (slot, Some(vote.ballot)));
        for (slot, ballot) in votes.chain([(UNLIMITED, None)]) {
            // The first slot of a hole decides, because no gap reaches the later slots without reaching that one.
            let hole = previous.next();
            let vouches = |of: &Witness| of.vouches(hole, None);
            if hole < slot && !vouches(&all[0]) && !is_quorum(&vouches) {
                let gaps = all.iter().flat_map(|of| of.doubts(hole, None));
                let reaches = gaps.map(|gap| gap.reach).filter(|reach| *reach < UNLIMITED);
                let last = reaches.fold(previous, Index::max);
                missing.add(
                    hole,
                    if ballot.is_some() {
                        slot.previous()
                    } else {
                        last
                    },
                );
                let vouches = |of: &Witness| of.vouches(last.next(), None);
                if ballot.is_none() && !vouches(&all[0]) && !is_quorum(&vouches) {
                    missing.add_tail(last);
                }
            }
            if ballot.is_none() {
                break;
            }
            let vouches = |of: &Witness| of.vouches(slot, ballot);
            if all.iter().any(|of| of.chosen >= slot && vouches(of)) {
                chosen = if slot == chosen.next() { slot } else { chosen };
            } else if !vouches(&all[0]) && !is_quorum(&vouches) {
                missing.add_doubtful(slot);
            }
            previous = slot;
        }
        (chosen, missing)
    }

    /// The records of a log without holes that has all merged votes, for a backup.
    fn salvage(
        &self,
        config: &Config<S>,
        promised: Ballot,
        chosen: Index,
    ) -> Vec<Record<S::Command>> {
        let votes = self.slots.after(self.slots.base());
        let found = votes.map(|(slot, vote)| {
            let (term, payload) = (Term(0), vote.value.clone());
            (slot, Entry { term, payload })
        });
        let end = position(self.slots.last());
        let (history, _) = salvage(config, &self.snapshots, found.collect(), end);
        let (base, ballot) = (history.log.base().index, promised.max(Ballot(1)));
        let values = history.log.entries().map(|entry| entry.payload.clone());
        let mut slots = Slots::empty_after(base);
        slots.insert(Run::new(ballot, base, values.collect()));
        records(
            config,
            ballot,
            chosen.max(base),
            &slots,
            history.snapshot.as_ref(),
        )
    }
}

/// See [`Machine::repair`](quorate_machine::Machine::repair).
pub(crate) fn repair<S: StateMachine>(
    config: &Config<S>,
    own: Remains<'_, Record<S::Command>>,
    peers: Vec<Remains<'_, Record<S::Command>>>,
) -> Repair<Record<S::Command>> {
    let have_all_answered = peers.iter().all(|peer| peer.has_answered);
    let mut merged = Merged {
        slots: Slots::default(),
        snapshots: Snapshots::default(),
    };
    let mut all = vec![Witness::read(own, &mut merged)];
    let answers = peers.into_iter().filter(|peer| peer.has_answered);
    all.extend(answers.map(|peer| Witness::read(peer, &mut merged)));
    let is_quorum = |is_witness: &dyn Fn(&Witness) -> bool| {
        let is_witness = |node| all.iter().any(|of| of.node == node && is_witness(of));
        have_all_answered && meets_every_majority(&config.members, is_witness)
    };
    let promised = all
        .iter()
        .map(|of| of.promised)
        .fold(Ballot(0), Ballot::max);
    let is_promise_safe = all[0].is_promise_known || is_quorum(&|of| of.is_promise_known);
    let (chosen, missing) = merged.check(&all, is_quorum);
    if is_promise_safe && missing.is_empty() {
        let snapshot = merged.snapshots.latest();
        return Repair::Complete(records(config, promised, chosen, &merged.slots, snapshot));
    }
    if !have_all_answered {
        return Repair::NeedsAll;
    }
    let what = match missing.is_empty() {
        true => "the latest promise".to_owned(),
        false => missing.to_string(),
    };
    let rest = merged.salvage(config, promised, chosen);
    Repair::Lost { what, rest }
}

fn records<S: StateMachine>(
    config: &Config<S>,
    promised: Ballot,
    chosen: Index,
    slots: &Slots<S::Command>,
    snapshot: Option<&Snapshot>,
) -> Vec<Record<S::Command>> {
    let records = rewritten(config, promised, chosen, slots, slots.base());
    match snapshot {
        Some(snapshot) => checkpoint(snapshot, records.into_iter()),
        None => records,
    }
}
