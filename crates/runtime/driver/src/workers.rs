//! Slow turns do not occupy all worker threads of their runtime.
//!
//! A turn may call the application, which may take seconds. If such turns blocked every worker, neither the network's tasks
//! nor the other drivers would run, and all groups would lose their leaders. So the last free worker passes its tasks to a new
//! thread before a turn. That costs more than a short turn, so it is rationed while the other workers make progress.
//!
//! A single group never pays for a hand-off. Because of the ration, on a runtime that has been saturated for long, slow turns
//! that begin on all workers within 20 ms can still cause elections.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Id};
use tokio::task::block_in_place;

/// The average time between two hand-offs while all turns are short. At 2 ms, two saturated workers lose a fifth of their rate.
const RATION_EVERY: Duration = Duration::from_millis(100);

/// The hand-offs that may come at once.
const RATION_BURST: u32 = 1_024;

/// The other workers count as blocked if none of them has begun a turn for this time.
const BLOCKED_AFTER: Duration = Duration::from_millis(20);

/// The state of each runtime that has a driver.
static RUNTIMES: Mutex<Vec<(Id, Weak<Workers>)>> = Mutex::new(Vec::new());

/// The worker threads of one runtime.
pub(crate) struct Workers {
    count: usize,
    /// The workers that are in a turn.
    busy: AtomicUsize,
    /// The turns that have begun while another worker was free.
    turns: AtomicU64,
    ration: Mutex<Ration>,
}

struct Ration {
    /// The time from which on the whole burst is available again.
    full_at: Instant,
    /// The latest value of [`Workers::turns`], and when it was first seen.
    turns: (u64, Instant),
}

impl Ration {
    fn new(now: Instant) -> Self {
        let (full_at, turns) = (now, (0, now));
        Ration { full_at, turns }
    }

    /// Whether the last free worker hands its tasks off.
    fn allows(&mut self, turns: u64, now: Instant) -> bool {
        if turns != self.turns.0 {
            self.turns = (turns, now);
        }
        let is_left = self.full_at < now + RATION_EVERY * RATION_BURST;
        if is_left {
            self.full_at = self.full_at.max(now) + RATION_EVERY;
        }
        is_left || now >= self.turns.1 + BLOCKED_AFTER
    }
}

/// Counts a worker as busy, also if its turn panics.
struct Busy<'a>(&'a AtomicUsize);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Workers {
    pub(crate) fn of_current_runtime() -> Arc<Self> {
        let runtime = Handle::current();
        let mut all = RUNTIMES.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(_, workers)| workers.strong_count() > 0);
        let mut known = all.iter().filter(|(id, _)| *id == runtime.id());
        if let Some(workers) = known.find_map(|(_, it)| it.upgrade()) {
            return workers;
        }
        let workers = Arc::new(Workers {
            count: runtime.metrics().num_workers(),
            busy: AtomicUsize::new(0),
            turns: AtomicU64::new(0),
            ration: Mutex::new(Ration::new(Instant::now())),
        });
        all.push((runtime.id(), Arc::downgrade(&workers)));
        workers
    }

    pub(crate) fn are_several(&self) -> bool {
        self.count > 1
    }

    /// Runs `turn` on this thread.
    pub(crate) fn run(&self, turn: impl FnOnce()) {
        if !self.are_several() {
            return turn();
        }
        let is_last = self.busy.fetch_add(1, Relaxed) + 1 >= self.count;
        let busy = Busy(&self.busy);
        if !is_last {
            self.turns.fetch_add(1, Relaxed);
        } else if self.hands_off() {
            drop(busy);
            return block_in_place(turn);
        }
        turn();
    }

    fn hands_off(&self) -> bool {
        let mut ration = self.ration.lock().unwrap_or_else(PoisonError::into_inner);
        ration.allows(self.turns.load(Relaxed), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_offs_are_rationed_only_while_the_other_workers_make_progress() {
        let begun = Instant::now();
        let count = |has_progress: bool| {
            let mut ration = Ration::new(begun);
            let at = |turn| begun + Duration::from_micros(10 * turn);
            let allows = |turn: &u64| ration.allows(u64::from(has_progress) * turn, at(*turn));
            (0..100_000).filter(allows).count()
        };
        assert_eq!(count(true), 1_024 + 10);
        assert_eq!(count(false), 1_024 + 1 + 98_000);
    }
}
