//! Splitting checks over several machines.

use crate::Checks;
use std::fmt;
use std::str::FromStr;

/// The largest job matrix of GitHub Actions.
const SHARDS_MAX: u64 = 256;

/// One of several equal parts of a check, written `I/N` with `I` from 1 to `N`.
///
/// Together, the `N` shards run every search exactly once, and every planned seed of every simulation exactly once. Each has
/// an equal part of a [budget of steps](Checks::step_budget).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Counted from 0.
    index: u64,
    count: u64,
}

/// The error from parsing a text that is not a [`Shard`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected I/N with I from 1 to N and N at most {SHARDS_MAX}, such as 2/4")]
#[non_exhaustive]
pub struct InvalidShard;

impl FromStr for Shard {
    type Err = InvalidShard;

    fn from_str(text: &str) -> Result<Self, InvalidShard> {
        let (number, count) = text.split_once('/').ok_or(InvalidShard)?;
        match (number.parse::<u64>(), count.parse()) {
            (Ok(number @ 1..), Ok(count @ ..=SHARDS_MAX)) if number <= count => Ok(Shard {
                index: number - 1,
                count,
            }),
            _ => Err(InvalidShard),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index + 1, self.count)
    }
}

/// The whole check.
impl Default for Shard {
    fn default() -> Self {
        Shard { index: 0, count: 1 }
    }
}

impl Shard {
    /// This shard's part of `runs` consecutive seeds that begin with `seed`: its first seed and its number of runs.
    pub fn seeds(self, seed: u64, runs: u64) -> (u64, u64) {
        let edge = |index| (u128::from(runs) * u128::from(index) / u128::from(self.count)) as u64;
        let (start, end) = (edge(self.index), edge(self.index + 1));
        (seed.wrapping_add(start), end - start)
    }

    /// This shard's part of the checks. Tasks that cannot [split](crate::Task::split) their work are dealt out in turn.
    /// Protocols without a task in this shard are left out.
    pub fn select(self, mut all: Vec<Checks>) -> Vec<Checks> {
        self.restrict(&mut all);
        all.retain(|checks| !checks.tasks().is_empty());
        all
    }

    /// Like [`Shard::select`], but keeps every protocol, with a record of the work that belongs to other shards.
    #[doc(hidden)]
    pub fn restrict(self, all: &mut [Checks]) {
        let mut turns = (0..self.count).cycle();
        for checks in all {
            for mut task in std::mem::take(checks.tasks_mut()) {
                let is_split = task.split(self);
                if is_split && self.count > 1 {
                    checks.leave_out(task.engine(), task.part(), "partly in other shards");
                }
                match is_split || turns.next() == Some(self.index) {
                    true => checks.tasks_mut().push(task),
                    false => checks.leave_out(task.engine(), task.part(), "in another shard"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_cover_every_seed_once() {
        for (runs, count) in [(500, 7), (3, 5), (u64::MAX, 256)] {
            let mut next = 9_u64;
            for index in 0..count {
                let (first, own) = Shard { index, count }.seeds(9, runs);
                assert_eq!(first, next);
                assert!(own.abs_diff(runs / count) <= 1);
                next = next.wrapping_add(own);
            }
            assert_eq!(next, runs.wrapping_add(9));
        }
    }

    #[test]
    fn only_a_number_within_its_count_parses() {
        assert_eq!("2/4".parse::<Shard>().unwrap().to_string(), "2/4");
        for text in [
            "", "2", "0/4", "5/4", "1/0", "1/257", "-1/2", "1/2/3", "a/b",
        ] {
            assert_eq!(text.parse::<Shard>(), Err(InvalidShard), "{text}");
        }
    }
}
