//! The replicated log, in memory.

use crate::{Entry, Index, Position, Term};
use std::fmt;

/// Entries in a block.
const BLOCK: usize = if cfg!(test) { 4 } else { 4096 };

/// The log of one node.
///
/// Invariants, kept by the callers through the checks in [`Log::accepts`]:
/// - indices are contiguous, from the one after the base;
/// - terms never decrease along the log.
///
/// Kept in blocks, so that a long log grows without being copied: doubling one vector of a million
/// entries stops a node for as long as an election takes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Log<C> {
    /// The position before the first entry: zero, or the end of a snapshot.
    base: Position,
    /// Blocks of [`BLOCK`] entries, aligned to multiples of that size. The first block omits entries that the snapshot
    /// covers.
    full: Vec<Box<[Entry<C>]>>,
    /// The entries after the full blocks: fewer than a block.
    tail: Vec<Entry<C>>,
}

impl<C> Default for Log<C> {
    fn default() -> Self {
        Log::starting_after(Position::default())
    }
}

impl<C> Log<C> {
    /// An empty log that begins after `base`.
    pub fn starting_after(base: Position) -> Self {
        Log {
            base,
            full: Vec::new(),
            tail: Vec::new(),
        }
    }

    /// The position before the first entry: the end of the snapshot, if there is one.
    pub fn base(&self) -> Position {
        self.base
    }
}

/// Prints the entries as a flat list, preceded by the snapshot's position if there is one.
impl<C: fmt::Debug> fmt::Debug for Log<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        if self.base != Position::default() {
            list.entry(&format_args!("snapshot to {:?}", self.base));
        }
        list.entries(self.full.iter().flatten().chain(&self.tail));
        list.finish()
    }
}

impl<C: Clone + Eq> Log<C> {
    /// Returns the block number and the offset in that block of the entry after `index`. Blocks are numbered from the
    /// first one still in memory. `index` must be between the base and the last index, inclusive.
    fn place(&self, index: u64) -> (usize, usize) {
        let (block, base) = (BLOCK as u64, self.base.index.0);
        let number = (index / block - base / block) as usize;
        let lacking = if number == 0 { base % block } else { 0 };
        (number, (index % block - lacking) as usize)
    }

    fn last_index(&self) -> u64 {
        let (block, base) = (BLOCK as u64, self.base.index.0);
        let before_tail = match self.full.len() as u64 {
            0 => base,
            full => (base / block + full) * block,
        };
        before_tail + self.tail.len() as u64
    }

    /// Returns the block with this number, or the tail if the number is past the full blocks.
    fn block(&self, number: usize) -> &[Entry<C>] {
        self.full.get(number).map_or(&self.tail, |block| block)
    }

    /// The position of the last entry, or of the base.
    pub fn last(&self) -> Position {
        self.position(Index(self.last_index()))
    }

    /// The entry at `index`.
    pub fn get(&self, index: Index) -> Option<&Entry<C>> {
        if index <= self.base.index || index.0 > self.last_index() {
            return None;
        }
        let (number, place) = self.place(index.0 - 1);
        self.block(number).get(place)
    }

    /// The term at `index`; `None` before the base and past the last entry.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            Some(self.base.term)
        } else {
            self.get(index).map(|entry| entry.term)
        }
    }

    /// Whether the log has an entry with this index and term. Entries covered by the snapshot are committed, so any
    /// leader that refers to such a position has the same entry.
    pub fn contains(&self, position: Position) -> bool {
        if position.index < self.base.index {
            return position.term <= self.base.term;
        }
        self.term_at(position.index) == Some(position.term)
    }

    /// The position at `index`, which is clamped to the log.
    pub fn position(&self, index: Index) -> Position {
        let index = Index(self.clamped(index));
        Position {
            term: self.term_at(index).unwrap_or_default(),
            index,
        }
    }

    /// The entries after `after`.
    pub fn after(&self, after: Index) -> impl Iterator<Item = &Entry<C>> + Clone {
        let (first, place) = self.place(self.clamped(after));
        (first..=self.full.len()).flat_map(move |number| {
            let skipped = if number == first { place } else { 0 };
            &self.block(number)[skipped..]
        })
    }

    /// All entries after the base, in order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry<C>> + Clone {
        self.after(self.base.index)
    }

    /// Clamps `index` to the range from the base to the last index.
    fn clamped(&self, index: Index) -> u64 {
        index.0.clamp(self.base.index.0, self.last_index())
    }

    /// Drops everything after `after` and appends `entries` there.
    ///
    /// Entries that the snapshot covers are skipped. If `after` is past the end, nothing changes, because the entries
    /// would be stored at the wrong indices. That happens only when replaying records that precede the snapshot, after
    /// earlier records have been released.
    pub fn splice(&mut self, after: Index, entries: impl IntoIterator<Item = Entry<C>>) {
        if after.0 > self.last_index() {
            return;
        }
        let (number, place) = self.place(self.clamped(after));
        if number < self.full.len() {
            self.full.truncate(number + 1);
            self.tail = self.full.pop().unwrap_or_default().into_vec();
        }
        self.tail.truncate(place);
        let covered = self.base.index.0.saturating_sub(after.0);
        let covered = usize::try_from(covered).unwrap_or(usize::MAX);
        let mut entries = entries.into_iter().skip(covered);
        loop {
            let room = BLOCK - (self.last_index() % BLOCK as u64) as usize;
            let full_length = self.tail.len() + room;
            self.tail.extend(entries.by_ref().take(room));
            if self.tail.len() < full_length {
                return;
            }
            let full = std::mem::replace(&mut self.tail, Vec::with_capacity(BLOCK));
            self.full.push(full.into_boxed_slice());
        }
    }

    /// Removes the entries that a snapshot at `base` covers, or all entries if the log does not contain that position.
    ///
    /// Returns the removed blocks so that the caller can free them gradually. Freeing a million entries at once would
    /// take as long as an election.
    pub fn begin_after(&mut self, base: Position) -> Vec<Box<[Entry<C>]>> {
        if !self.contains(base) {
            return std::mem::replace(self, Log::starting_after(base)).full;
        }
        if base.index <= self.base.index {
            return Vec::new();
        }
        let (number, place) = self.place(base.index.0);
        let forgotten = self.full.drain(..number.min(self.full.len())).collect();
        if !self.full.is_empty() {
            let mut first = std::mem::take(&mut self.full[0]).into_vec();
            first.drain(..place);
            self.full[0] = first.into_boxed_slice();
        } else {
            self.tail.drain(..place);
        }
        self.base = base;
        forgotten
    }

    /// Whether `entries` may follow `prev` in a leader's log of `term`: terms ascend and end by `term`.
    pub fn accepts(prev: Position, entries: &[Entry<C>], term: Term) -> bool {
        let mut floor = prev.term;
        entries.iter().all(|entry| {
            let ascends = entry.term >= floor;
            floor = entry.term;
            ascends
        }) && floor <= term
    }

    /// The number of leading `entries` that the log already has, given that they follow `prev`.
    pub fn matching(&self, prev: Position, entries: &[Entry<C>]) -> usize {
        let covered = self.base.index.0.saturating_sub(prev.index.0);
        let covered = usize::try_from(covered).map_or(entries.len(), |all| all.min(entries.len()));
        let same = self
            .after(prev.index)
            .zip(&entries[covered..])
            .take_while(|(ours, theirs)| ours.term == theirs.term);
        covered + same.count()
    }

    /// The last position at or before `index` whose term is at most `term`; the start of all logs if the log does not
    /// reach back to it.
    ///
    /// Both sides of a conflict use it to skip whole terms at a time, so that a diverged follower is
    /// found in a round per diverged term rather than per entry (section 5.3, as etcd's
    /// `findConflictByTerm`).
    pub fn last_at_most(&self, index: Index, term: Term) -> Position {
        if index < self.base.index || term < self.base.term {
            return Position::default();
        }
        // Terms ascend, so the boundary can be searched for.
        let (mut low, mut high) = (self.base.index.0, self.clamped(index));
        while low < high {
            let middle = high - (high - low) / 2;
            if self.term_at(Index(middle)).is_some_and(|at| at <= term) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        self.position(Index(low))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Payload;

    fn log(terms: &[u64]) -> Log<u8> {
        let mut log = Log::default();
        log.splice(Index(0), terms.iter().map(|&term| entry(term)));
        log
    }

    fn entry(term: u64) -> Entry<u8> {
        Entry {
            term: Term(term),
            payload: Payload::Noop,
        }
    }

    fn at(index: u64, term: u64) -> Position {
        Position {
            term: Term(term),
            index: Index(index),
        }
    }

    #[test]
    fn positions_compare_by_term_before_index() {
        assert!(at(1, 2) > at(9, 1));
        assert!(at(2, 1) > at(1, 1));
    }

    #[test]
    fn the_position_before_the_first_entry_is_always_there() {
        assert!(log(&[]).contains(at(0, 0)));
        assert!(log(&[1]).contains(at(0, 0)));
        assert!(!log(&[1]).contains(at(2, 1)));
    }

    #[test]
    fn whole_terms_are_skipped_in_a_conflict() {
        let log = log(&[1, 1, 2, 4, 4, 5]);
        assert_eq!(log.last_at_most(Index(6), Term(3)), at(3, 2));
        assert_eq!(log.last_at_most(Index(4), Term(9)), at(4, 4));
        assert_eq!(log.last_at_most(Index(6), Term(0)), at(0, 0));
    }

    #[test]
    fn blocks_do_not_show() {
        let terms: Vec<u64> = (1..=3 * BLOCK as u64 + 1).collect();
        for length in 0..terms.len() {
            for kept in 0..=length {
                let mut log = log(&terms[..length]);
                log.splice(Index(kept as u64), [entry(100), entry(101)]);
                let mut expected: Vec<_> = terms[..kept].iter().map(|&t| entry(t)).collect();
                expected.extend([entry(100), entry(101)]);
                assert!(log.entries().eq(&expected));
                assert_eq!(log.last(), at(kept as u64 + 2, 101));
                for (offset, entry) in expected.iter().enumerate() {
                    assert_eq!(log.get(Index(offset as u64 + 1)), Some(entry));
                    assert!(log.after(Index(offset as u64)).eq(&expected[offset..]));
                }
                assert_eq!(log.get(Index(kept as u64 + 3)), None);
                assert_eq!(log.get(Index(u64::MAX)), None);
            }
        }
    }

    /// A compacted log gives the same results as the full log for the entries that it still has.
    #[test]
    fn a_log_that_begins_after_a_snapshot_keeps_its_indices() {
        let terms: Vec<u64> = (1..=3 * BLOCK as u64 + 1).collect();
        let length = terms.len() as u64;
        for base in 0..=length {
            let mut log = log(&terms);
            log.begin_after(at(base, base));
            assert_eq!(
                (log.base(), log.last()),
                (at(base, base), at(length, length))
            );
            for kept in base..=length {
                let mut log = log.clone();
                log.splice(
                    Index(kept),
                    (0..=BLOCK as u64).map(|more| entry(100 + more)),
                );
                let mut whole: Vec<_> = terms[..kept as usize].iter().map(|&t| entry(t)).collect();
                whole.extend((0..=BLOCK as u64).map(|more| entry(100 + more)));
                assert!(log.entries().eq(&whole[base as usize..]));
                for index in 1..=whole.len() as u64 + 1 {
                    let expected = whole.get(index as usize - 1).filter(|_| index > base);
                    assert_eq!(log.get(Index(index)), expected);
                }
                // Equal entries are in equal blocks, however they were appended.
                let mut other = Log::starting_after(at(base, base));
                other.splice(Index(base), whole[base as usize..].iter().cloned());
                assert_eq!(log, other);
            }
        }
    }

    #[test]
    fn an_empty_log_after_a_snapshot_accepts_neither_a_gap_nor_what_it_covers() {
        let mut log = Log::starting_after(at(10, 3));
        log.splice(Index(11), [entry(3)]);
        assert_eq!(log.last(), at(10, 3), "entry 12 must not become entry 11");
        assert!(!log.contains(at(11, 3)));
        assert!(log.contains(at(10, 3)) && log.contains(at(4, 1)) && !log.contains(at(10, 2)));
        assert_eq!(log.matching(at(8, 2), &[entry(3), entry(3), entry(3)]), 2);
        log.splice(Index(8), [entry(3), entry(3), entry(4)]);
        assert_eq!(log.last(), at(11, 4));
        assert_eq!(log.get(Index(11)), Some(&entry(4)));
        assert_eq!(log.last_at_most(Index(11), Term(3)), at(10, 3));
        assert_eq!(log.last_at_most(Index(9), Term(3)), at(0, 0));
    }

    #[test]
    fn entries_with_descending_terms_are_refused() {
        assert!(Log::accepts(at(1, 1), &[entry(1), entry(3)], Term(3)));
        assert!(!Log::accepts(at(1, 2), &[entry(1)], Term(3)));
        assert!(!Log::accepts(at(1, 1), &[entry(3), entry(2)], Term(3)));
        assert!(!Log::accepts(at(1, 1), &[entry(4)], Term(3)));
    }
}
