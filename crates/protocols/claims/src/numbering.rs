//! Numbers that are derived from log indexes, and that continue above those of an earlier cluster.
//!
//! The log of a rebuilt or restored cluster begins at index 1 again, while clients and resources still have the leases,
//! tokens and revisions of its predecessor. So a number is an index plus an offset, which a command can raise.
//!
//! Requests carry the cluster's id, but a fencing token also travels without one, and a cluster may return to an older copy
//! of its log. So before its first grant in each term, a leader raises leases and tokens to the microseconds since 1970. A
//! restore raises them and the revisions likewise, or to a billion above the backup's highest number if that shows that the
//! clock is behind. This rests on two assumptions:
//!
//! - A log grows by fewer than a million entries per second on average.
//! - The clock of a rebuilt or recovered cluster is not behind the earlier tokens. If it is, tokens still differ with high
//!   probability, but a resource that has seen a higher one refuses the new holders. A restore corrects that if fewer than
//!   a billion entries followed the backup, but a second restore of the same backup then issues the same numbers. A file of
//!   `kv snapshot save` has no token, so its restore depends on the clock.

/// The distance by which a restored cluster continues above a backup. It covers the numbers that the earlier cluster
/// issued after the backup was saved.
pub const RESTORE_GAP: u64 = 1_000_000_000;

/// Numbers are not raised beyond this one, which leaves room for more entries than any log will have.
pub const NUMBER_MAX: u64 = 1 << 62;

/// The number of jumps that are remembered. Earlier ones matter only to requests that were in flight during them.
const JUMPS_MAX: usize = 16;

/// The number from which a cluster issues leases and tokens, given the microseconds since 1970 and the highest token of
/// a backup that it restores. A log grows by less than one entry per microsecond, so the clock is ahead of every
/// earlier cluster. Tokens run ahead of the clock only if the backup proves it wrong: otherwise a second restore of
/// the same backup would issue the same tokens again.
pub fn first_token(clock_us: u64, restored: Option<u64>) -> u64 {
    match restored {
        Some(token) if token >= clock_us => token.saturating_add(RESTORE_GAP),
        _ => clock_us,
    }
}

/// A strictly increasing map from log indexes to numbers. By default an entry's number is its index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Numbering {
    /// The index and the number of each entry that skipped numbers, oldest first.
    jumps: Vec<(u64, u64)>,
}

impl Numbering {
    /// The number of the entry at `index`.
    pub fn at(&self, index: u64) -> u64 {
        let jump = self.jumps.iter().rfind(|(at, _)| *at <= index);
        jump.map_or(index, |(at, number)| number.saturating_add(index - at))
    }

    /// Gives the entry at `index`, which is the latest one, a number of at least `floor`, up to [`NUMBER_MAX`].
    pub fn raise(&mut self, index: u64, floor: u64) {
        let floor = floor.min(NUMBER_MAX);
        if floor <= self.at(index) {
            return;
        }
        if self.jumps.len() == JUMPS_MAX {
            self.jumps.remove(0);
        }
        self.jumps.push((index, floor));
    }

    /// Whether `number` was skipped, so that only another cluster can have issued it.
    pub fn skips(&self, number: u64) -> bool {
        self.jumps()
            .any(|(index, floor)| self.at(index.saturating_sub(1)) < number && number < floor)
    }

    /// The arguments of [`Numbering::raise`] that reproduce this numbering.
    pub fn jumps(&self) -> impl Iterator<Item = (u64, u64)> {
        self.jumps.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_follows_the_clock_unless_the_backup_is_ahead_of_it() {
        assert_eq!(first_token(5_000, Some(4_000)), 5_000);
        assert_eq!(first_token(6_000, Some(4_000)), 6_000);
        assert_eq!(first_token(3_000, Some(4_000)), 4_000 + RESTORE_GAP);
    }

    #[test]
    fn numbers_only_rise_and_earlier_entries_keep_theirs() {
        let mut numbering = Numbering::default();
        numbering.raise(5, 100);
        numbering.raise(7, 50);
        numbering.raise(9, u64::MAX);
        let numbers = [4, 5, 8, 10].map(|index| numbering.at(index));
        assert_eq!(numbers, [4, 100, 103, NUMBER_MAX + 1]);
        let skipped = [4, 5, 99, 100, 103, 104].map(|number| numbering.skips(number));
        assert_eq!(skipped, [false, true, true, false, false, true]);
    }
}
