//! The limits of a check, and the accounting of work against them.

use std::fmt;
use std::time::{Duration, Instant};

/// The resources that one check may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The time to reach a verdict and to minimise a violation. The default is one minute.
    pub time: Duration,
    /// The approximate memory for visited states or derived edges, apart from the history. The default is 1 GiB.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            time: Duration::from_secs(60),
            memory_bytes: 1 << 30,
        }
    }
}

/// The limit that ended a check before it had a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// [`Limits::time`] has passed.
    Time,
    /// [`Limits::memory_bytes`] is used up.
    Memory,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Limit::Time => "the time limit was reached",
            Limit::Memory => "the memory limit was reached",
        })
    }
}

/// Why an attempt was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exhausted {
    /// The attempt has used its share of work. Another attempt may get a larger share.
    Share,
    Limit(Limit),
}

/// The units of work between two readings of the clock.
const CLOCK_INTERVAL: u64 = 1 << 14;

/// Counts work in units of roughly one visited node or edge.
pub(crate) struct Budget {
    deadline: Option<Instant>,
    memory_bytes: usize,
    spent: u64,
    share_ends_at: u64,
    clock_is_due_at: u64,
}

impl Budget {
    pub(crate) fn new(limits: &Limits) -> Self {
        Budget {
            deadline: Instant::now().checked_add(limits.time),
            memory_bytes: limits.memory_bytes,
            spent: 0,
            share_ends_at: u64::MAX,
            clock_is_due_at: 0,
        }
    }

    pub(crate) fn spent(&self) -> u64 {
        self.spent
    }

    /// Begins an attempt that may do `work` units.
    pub(crate) fn grant(&mut self, work: u64) {
        self.share_ends_at = self.spent.saturating_add(work);
    }

    pub(crate) fn spend(&mut self, work: usize) -> Result<(), Exhausted> {
        self.spent += work as u64;
        if self.spent >= self.clock_is_due_at {
            if self.deadline.is_some_and(|end| Instant::now() >= end) {
                return Err(Exhausted::Limit(Limit::Time));
            }
            self.clock_is_due_at = self.spent + CLOCK_INTERVAL;
        }
        match self.spent > self.share_ends_at {
            true => Err(Exhausted::Share),
            false => Ok(()),
        }
    }

    /// Fails if the attempt may not hold `size_bytes` of memory.
    pub(crate) fn hold(&self, size_bytes: usize) -> Result<(), Exhausted> {
        match size_bytes > self.memory_bytes {
            true => Err(Exhausted::Limit(Limit::Memory)),
            false => Ok(()),
        }
    }
}
