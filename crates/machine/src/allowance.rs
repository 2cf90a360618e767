//! The time that a step may spend in the application's code.
//!
//! A machine has no clock, so it cannot know that applying a backlog takes longer than an election timeout. It
//! [asks](crate::Effects::has_time_for) before each call instead. The answers are an input of the step, like its event:
//! a driver takes them from its clock and records them, and a replay takes them from that record.
//!
//! The driver grants 10 ms for commands and 10 ms for queries in each turn, and always one call of each kind. When the time is
//! used up, the protocol postpones the remaining calls and arms a timer of zero ticks. Heartbeats, acknowledgements and the
//! answers so far leave before the next turn, so many slow calls cause no election. This also covers the replay of the log
//! after a start.
//!
//! The simulator grants only a few calls for each turn in some of its runs. A search grants every call, and `Raft.tla` applies an
//! entry when it is committed, so `quorate conform` skips the check against the specification for a run with postponed calls.

use std::hash::{Hash, Hasher};
use std::time::Duration;

/// A kind of call into the application. Each kind has its own time, so that neither starves the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Work {
    /// Applying a command.
    Command,
    /// Answering a query.
    Query,
}

/// Decides the answers to [`Effects::has_time_for`](crate::Effects::has_time_for). For the driver, its replay and
/// the simulator.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Allowance {
    source: Source,
    /// The number of questions in this step so far.
    asked: u32,
    /// The questions of this step that were answered with no, numbered from 0.
    denied: Vec<u32>,
}

#[derive(Clone, Debug)]
enum Source {
    Clock {
        now: fn() -> Duration,
        length: Duration,
        /// One for each kind of [`Work`].
        slices: [Slice; 2],
    },
    Recorded(Vec<u32>),
    Simulated {
        calls: u32,
        /// The questions of this turn, for each kind of [`Work`].
        asked: [u32; 2],
        feigns_panics: bool,
    },
}

/// The time for one kind of work in one turn. It begins with the first question, which is always granted.
#[derive(Clone, Copy, Debug, Default)]
struct Slice {
    end: Option<Duration>,
    /// Whether the time has run out once in this turn, or work was postponed in the previous one. The first overrun
    /// gets more time, because the process may only have been descheduled.
    has_overrun: bool,
    is_used_up: bool,
}

impl Slice {
    #[inline]
    fn grants(&mut self, now: Duration, length: Duration) -> bool {
        if now >= *self.end.get_or_insert_with(|| now + length) {
            match std::mem::replace(&mut self.has_overrun, true) {
                true => self.is_used_up = true,
                false => self.end = Some(now + length),
            }
        }
        !self.is_used_up
    }
}

impl Allowance {
    /// Allows about `length` for each kind of work in each turn, by the monotonic clock `now`.
    pub fn timed(now: fn() -> Duration, length: Duration) -> Self {
        let slices = Default::default();
        Self::new(Source::Clock {
            now,
            length,
            slices,
        })
    }

    /// Denies the questions with these numbers in every step.
    pub fn recorded(denied: Vec<u32>) -> Self {
        Self::new(Source::Recorded(denied))
    }

    /// Grants `calls` of each kind of work in each turn. With `feigns_panics`, the results of
    /// [`Effects::catch_panic`](crate::Effects::catch_panic) are discarded, as if each call had panicked at its end.
    pub fn simulated(calls: u32, feigns_panics: bool) -> Self {
        Self::new(Source::Simulated {
            calls,
            asked: [0; 2],
            feigns_panics,
        })
    }

    fn new(source: Source) -> Self {
        Allowance {
            source,
            asked: 0,
            denied: Vec::new(),
        }
    }

    /// Renews the time.
    pub(crate) fn begin_turn(&mut self) {
        match &mut self.source {
            Source::Clock { slices, .. } => {
                *slices = slices.map(|last| Slice {
                    has_overrun: last.is_used_up,
                    ..Slice::default()
                });
            }
            Source::Simulated { asked, .. } => *asked = [0; 2],
            Source::Recorded(_) => {}
        }
    }

    /// Whether the simulator feigns panics; `None` under a driver, which catches real ones.
    pub(crate) fn feigns_panics(&self) -> Option<bool> {
        match self.source {
            Source::Simulated { feigns_panics, .. } => Some(feigns_panics),
            Source::Clock { .. } | Source::Recorded(_) => None,
        }
    }

    /// Numbers the questions from 0 again.
    #[inline]
    pub(crate) fn end_step(&mut self) {
        self.asked = 0;
        self.denied.clear();
    }

    /// The numbers of the questions that were denied in this step.
    pub(crate) fn denied(&self) -> &[u32] {
        &self.denied
    }

    /// Whether the time for `work` has run out in this turn.
    pub(crate) fn is_used_up(&self, work: Work) -> bool {
        match &self.source {
            Source::Clock { slices, .. } => slices[work as usize].is_used_up,
            Source::Simulated { calls, asked, .. } => asked[work as usize] > *calls,
            Source::Recorded(_) => false,
        }
    }

    #[inline]
    pub(crate) fn grants(&mut self, work: Work) -> bool {
        let is_granted = match &mut self.source {
            Source::Clock {
                now,
                length,
                slices,
            } => slices[work as usize].grants(now(), *length),
            Source::Recorded(denied) => !denied.contains(&self.asked),
            Source::Simulated { calls, asked, .. } => {
                asked[work as usize] = asked[work as usize].saturating_add(1);
                asked[work as usize] <= *calls
            }
        };
        if !is_granted {
            self.denied.push(self.asked);
        }
        self.asked += 1;
        is_granted
    }
}

/// The place of an allowance in [`Effects`](crate::Effects). It is an input, so it is neither compared nor hashed.
#[derive(Clone, Default)]
pub(crate) struct Attached(pub(crate) Option<Box<Allowance>>);

impl PartialEq for Attached {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Attached {}

impl Hash for Attached {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    thread_local!(static NOW_MS: Cell<u64> = const { Cell::new(0) });

    fn timed() -> Allowance {
        let now = || Duration::from_millis(NOW_MS.get());
        Allowance::timed(now, Duration::from_millis(10))
    }

    /// The number of calls of `cost_ms` each that are granted in a row, up to 100.
    fn granted(allowance: &mut Allowance, work: Work, cost_ms: u64) -> usize {
        let calls = (0..100).take_while(|_| allowance.grants(work));
        calls
            .inspect(|_| NOW_MS.set(NOW_MS.get() + cost_ms))
            .count()
    }

    #[test]
    fn slow_work_advances_in_every_turn_and_leaves_time_for_the_other_kind() {
        let mut allowance = timed();
        for expected in [2, 1, 1] {
            allowance.begin_turn();
            assert_eq!(granted(&mut allowance, Work::Command, 200), expected);
            assert_eq!(granted(&mut allowance, Work::Query, 0), 100);
            assert!(allowance.is_used_up(Work::Command) && !allowance.grants(Work::Command));
        }
    }

    #[test]
    fn a_single_pause_postpones_nothing() {
        let mut allowance = timed();
        for _ in 0..2 {
            allowance.begin_turn();
            assert!(allowance.grants(Work::Command));
            NOW_MS.set(NOW_MS.get() + 5_000);
            assert_eq!(granted(&mut allowance, Work::Command, 0), 100);
        }
    }

    #[test]
    fn recorded_answers_equal_those_of_the_clock() {
        let mut clock = timed();
        let count = granted(&mut clock, Work::Command, 2);
        let mut recorded = Allowance::recorded(clock.denied().to_vec());
        assert_eq!((count, granted(&mut recorded, Work::Command, 0)), (10, 10));
    }
}
