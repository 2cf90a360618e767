//! Consistency levels, and the session guarantees of Terry et al., "Session Guarantees for Weakly Consistent Replicated
//! Data" (1994).

use std::fmt;
use std::ops::BitOr;
use std::str::FromStr;

/// The consistency of one operation; see [`Client::at`](crate::Client::at).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Level {
    /// An operation reflects every write that completed before it began. Needs a majority and an ordered space.
    Linearizable,
    /// All sessions see one order of writes, but a read may be stale. Needs an ordered space.
    Sequential,
    /// A session never sees a write without the writes that it depends on.
    Causal,
    /// Only these guarantees hold for the session.
    Session(Guarantees),
    /// The member answers with the state that it has.
    Eventual,
}

/// A set of session guarantees. Combine them with `|`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Guarantees(u8);

impl Guarantees {
    /// A read reflects the session's earlier writes.
    pub const READ_YOUR_WRITES: Self = Guarantees(1);
    /// A read reflects all that the session's earlier reads did.
    pub const MONOTONIC_READS: Self = Guarantees(2);
    /// A write is ordered after the session's earlier writes, on every member.
    pub const MONOTONIC_WRITES: Self = Guarantees(4);
    /// A write is ordered after the writes that the session has read, on every member.
    pub const WRITES_FOLLOW_READS: Self = Guarantees(8);
}

impl BitOr for Guarantees {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Guarantees(self.0 | other.0)
    }
}

impl From<Guarantees> for Level {
    fn from(guarantees: Guarantees) -> Self {
        Level::Session(guarantees)
    }
}

const LEVELS: [(&str, Level); 4] = [
    ("linearizable", Level::Linearizable),
    ("sequential", Level::Sequential),
    ("causal", Level::Causal),
    ("eventual", Level::Eventual),
];

const GUARANTEES: [(&str, Guarantees); 4] = [
    ("read-your-writes", Guarantees::READ_YOUR_WRITES),
    ("monotonic-reads", Guarantees::MONOTONIC_READS),
    ("monotonic-writes", Guarantees::MONOTONIC_WRITES),
    ("writes-follow-reads", Guarantees::WRITES_FOLLOW_READS),
];

impl Level {
    /// Whether this level implies all of `guarantees`.
    pub fn includes(self, guarantees: Guarantees) -> bool {
        match self {
            Level::Linearizable | Level::Sequential | Level::Causal => true,
            Level::Session(own) => own | guarantees == own,
            Level::Eventual => false,
        }
    }

    /// Whether this level needs one order of all writes, which an available space does not have.
    pub fn needs_order(self) -> bool {
        matches!(self, Level::Linearizable | Level::Sequential)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((name, _)) = LEVELS.iter().find(|(_, level)| level == self) {
            return f.pad(name);
        }
        let included = GUARANTEES.iter().filter(|(_, one)| self.includes(*one));
        let names: Vec<_> = included.map(|(name, _)| *name).collect();
        f.pad(&names.join(","))
    }
}

/// A text that names no level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a level: use linearizable, sequential, causal or eventual, or a list with commas of read-your-writes, \
     monotonic-reads, monotonic-writes and writes-follow-reads"
)]
pub struct UnknownLevel(String);

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        if let Some((_, level)) = LEVELS.iter().find(|(name, _)| *name == text) {
            return Ok(*level);
        }
        let add = |all: Guarantees, word: &str| {
            let (_, one) = GUARANTEES.iter().find(|(name, _)| *name == word)?;
            Some(all | *one)
        };
        let all = text.split(',').try_fold(Guarantees(0), add);
        all.map(Level::Session)
            .ok_or_else(|| UnknownLevel(text.chars().take(100).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_is_parsed_from_its_name() {
        let sessions = (1..16).map(|bits| Level::Session(Guarantees(bits)));
        for level in LEVELS.map(|(_, level)| level).into_iter().chain(sessions) {
            assert_eq!(level.to_string().parse(), Ok(level));
        }
    }

    #[test]
    fn parse_error_lists_the_levels() {
        for text in ["", "strong", "causal,eventual", "monotonic-reads,"] {
            let error = text.parse::<Level>().unwrap_err().to_string();
            assert!(error.contains("linearizable, sequential"), "{error}");
        }
    }
}
