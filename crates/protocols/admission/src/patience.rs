//! The time for which callers wait, as the leader learns it from those that give up.
//!
//! Only timeouts at the front of the queue count. They show that the commands which enter the log have no time left. A caller that
//! gives up further back wastes no work, and so does not shorten the queue for the more patient ones.

use crate::window::LOG_TIME;
use std::time::Duration;

/// A caller that leaves sooner is ignored. No log could be short enough for it, so refusals would only harm the others.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// The timeouts in a row from which the leader learns. A single one may be a cancellation.
const TIMEOUTS: u8 = 3;

/// Two timeouts are in a row if at most this many commands have entered the log between them.
const ADMITTED_BETWEEN_MAX: u64 = 64;

/// The overload has ended, and the patience is forgotten, after this time without a refusal.
const KEPT: Duration = Duration::from_secs(10);

/// The patience is also forgotten after this multiple of itself. Nobody times out in a short queue, so the refusals would otherwise
/// outlast an impatient client for as long as patient ones keep the leader busy. Learning it again wastes a timeout or two.
const LIFETIME_TIMEOUTS: u32 = 40;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Patience {
    row: Row,
    learned: Duration,
    expires_at: Duration,
    /// Refusals do not postpone the expiry beyond this time.
    lifetime_end: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Row {
    timeouts: u8,
    longest: Duration,
    /// The number of admitted commands at the latest timeout.
    admitted: u64,
}

impl Patience {
    /// Notes that a caller has left after it has `waited`, while the first command in the queue has waited for `longest`.
    pub(crate) fn note_timeout(
        &mut self,
        waited: Duration,
        longest: Duration,
        admitted: u64,
        now: Duration,
    ) {
        // Callers that leave together count once, because one client may have cancelled all its calls.
        let is_same_event = self.row.timeouts > 0 && admitted == self.row.admitted;
        if is_same_event || waited < longest - longest / 8 {
            return;
        }
        if admitted - self.row.admitted > ADMITTED_BETWEEN_MAX {
            self.row = Row::default();
        }
        self.row = Row {
            timeouts: self.row.timeouts + 1,
            longest: self.row.longest.max(waited),
            admitted,
        };
        if self.row.timeouts == TIMEOUTS {
            self.learned = std::mem::take(&mut self.row).longest;
            self.expires_at = now + KEPT;
            self.lifetime_end = now + self.learned * LIFETIME_TIMEOUTS;
        }
    }

    /// Whether a command that needs `wait` must be refused. A third of the patience is left for errors of that estimate, and for
    /// the way between the caller and the leader.
    pub(crate) fn refuses(&mut self, wait: Duration, now: Duration) -> bool {
        let refuses = now < self.expires_at && wait > self.learned - self.learned / 3;
        if refuses {
            self.expires_at = self.lifetime_end.min(now + KEPT);
        }
        refuses
    }

    /// The work that the log should hold.
    pub(crate) fn log_time(&self, now: Duration) -> Duration {
        match now < self.expires_at {
            true => LOG_TIME.min(self.learned / 3),
            false => LOG_TIME,
        }
    }
}
