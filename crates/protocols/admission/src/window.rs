//! The number of commands that the log may hold for the state machine, by the pace of the latest batches.

use std::time::Duration;

/// The work in the log of a leader that is behind. It must outlast a commit.
pub(crate) const LOG_TIME: Duration = Duration::from_secs(1);

/// The log takes this many commands more, because a commit needs several turns, and each turn can apply a long command.
const COMMIT_TURNS: u128 = 4;

/// Each batch reduces the weight of the earlier ones in the mean pace by this fraction.
const DECAY_DIVISOR: u32 = 8;

/// The weight of one command in the latest batch.
const WEIGHT: u64 = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Window {
    /// `u64::MAX` without a limit.
    size: u64,
    /// The commands in the log that are not applied yet.
    pub(crate) in_log: u64,
    /// The commands that were applied while the replica was behind.
    pub(crate) applied: u64,
    /// The time for one command in the latest batch; zero unless that batch has run out of time.
    pace: Duration,
    /// The weighted sums of the durations and the lengths of the recent batches.
    recent: (Duration, u64),
    /// A follower forwards new commands once `applied` has reached this number.
    pub(crate) forwarding_turn: u64,
}

impl Window {
    pub(crate) fn new() -> Self {
        Window {
            size: u64::MAX,
            in_log: 0,
            applied: 0,
            pace: Duration::ZERO,
            recent: (Duration::ZERO, 0),
            forwarding_turn: 0,
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.size < u64::MAX
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.is_limited() || !self.pace.is_zero()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.in_log < self.size
    }

    pub(crate) fn enter(&mut self) {
        self.in_log += 1;
    }

    /// The expected time until the log and `queued` further commands are applied; zero without a limit.
    pub(crate) fn time_for(&self, queued: usize) -> Duration {
        let (time, weight) = self.recent;
        let commands = u128::from(self.in_log) + queued as u128;
        let nanos = (time.as_nanos() * u128::from(WEIGHT) * commands).checked_div(weight.into());
        let nanos = nanos.filter(|_| self.is_limited()).unwrap_or(0);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// `log_time` is the work that the log should hold.
    pub(crate) fn resize(
        &mut self,
        applied: u64,
        left: u64,
        overrun: Duration,
        log_time: Duration,
        is_queue_empty: bool,
    ) {
        (self.applied, self.in_log) = (self.applied + applied, left);
        if applied > 0 {
            let (time, weight) = self.recent;
            self.recent = (
                time - time / DECAY_DIVISOR + overrun,
                weight - weight / u64::from(DECAY_DIVISOR) + applied * WEIGHT,
            );
        }
        let pace = overrun / u32::try_from(applied.max(1)).unwrap_or(u32::MAX);
        // One slow batch limits nothing, because the process may only have been paused.
        let lasting_pace = std::mem::replace(&mut self.pace, pace).min(pace);
        let most = log_time.as_nanos().checked_div(lasting_pace.as_nanos());
        let most = most
            .and_then(|it| u64::try_from(it + COMMIT_TURNS).ok())
            .unwrap_or(u64::MAX);
        // With nothing left, no further batch might come that would make room.
        self.size = match pace.is_zero() && (left == 0 || is_queue_empty) {
            true => u64::MAX,
            // Quick commands double the window with each commit.
            false => self.size.saturating_add(applied).min(most),
        };
        if !self.is_limited() {
            self.forwarding_turn = 0;
        }
    }

    pub(crate) fn delay_forwarding(&mut self) {
        let excess = self.in_log.saturating_sub(self.size.saturating_mul(2));
        self.forwarding_turn = self.applied + excess;
    }
}
