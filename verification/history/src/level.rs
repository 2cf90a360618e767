//! The consistency levels and their definitions.

use std::fmt;
use std::str::FromStr;

/// A consistency level.
///
/// The first two levels ask for a *legal order*: one order of all operations in which every read returns the latest
/// write before it.
///
/// The others ask for a *commit order* of all operations that respects the order of each session and puts each write
/// before its readers. A read may return an old version, but not one that is older in the commit order than a write
/// that is *visible* to the read. The levels differ in which writes are visible. All of them forbid reading a value
/// that was never written, that only a failed operation wrote, or that its own transaction overwrote.
///
/// Each of the first five levels implies the next, and causal consistency implies the four session guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Level {
    /// A legal order respects real time. For transactions this is strict serializability.
    Linearizable,
    /// A legal order respects the order of each session. For transactions this is strong session serializability.
    Sequential,
    /// Every write that precedes the reader through any chain of sessions and reads is visible. As all sessions share
    /// the commit order, this is causal consistency with convergence.
    Causal,
    /// The session's earlier writes, and all writes of the transactions that the reader reads from, are visible.
    ReadAtomic,
    /// All writes of the transactions that the reader's earlier steps read from are visible.
    ReadCommitted,
    /// The session's earlier writes are visible.
    ReadYourWrites,
    /// The writes that the session has read from are visible.
    MonotonicReads,
    /// Once a session has read a write, the writer's earlier writes are visible to it, and it does not return to them.
    MonotonicWrites,
    /// Once a session has read a write, the writes that the writer had read are visible to it, and it does not return
    /// to them.
    WritesFollowReads,
}

impl Level {
    /// Every level, beginning with the strongest.
    pub const ALL: &[Level] = &[
        Level::Linearizable,
        Level::Sequential,
        Level::Causal,
        Level::ReadAtomic,
        Level::ReadCommitted,
        Level::ReadYourWrites,
        Level::MonotonicReads,
        Level::MonotonicWrites,
        Level::WritesFollowReads,
    ];

    /// Returns the name that [`FromStr`] accepts, such as `read-your-writes`.
    pub fn name(self) -> &'static str {
        match self {
            Level::Linearizable => "linearizable",
            Level::Sequential => "sequential",
            Level::Causal => "causal",
            Level::ReadAtomic => "read-atomic",
            Level::ReadCommitted => "read-committed",
            Level::ReadYourWrites => "read-your-writes",
            Level::MonotonicReads => "monotonic-reads",
            Level::MonotonicWrites => "monotonic-writes",
            Level::WritesFollowReads => "writes-follow-reads",
        }
    }

    pub(crate) fn needs_legal_order(self) -> bool {
        matches!(self, Level::Linearizable | Level::Sequential)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The name is not that of a [`Level`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown level {0:?}; the levels are {all}", all = names())]
pub struct UnknownLevel(String);

fn names() -> String {
    let names: Vec<_> = Level::ALL.iter().map(|level| level.name()).collect();
    names.join(", ")
}

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(name: &str) -> Result<Self, UnknownLevel> {
        let level = Level::ALL.iter().find(|level| level.name() == name);
        level.copied().ok_or_else(|| UnknownLevel(name.to_owned()))
    }
}
