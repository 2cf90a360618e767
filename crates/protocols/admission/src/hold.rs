//! The wait of a due timer for the callers whose commands might cancel or renew it.
//!
//! A caller cannot submit its command while it opens a session, waits for a slow follower, or pauses before a store's next attempt. It
//! holds a *reservation* at the leader meanwhile. A caller that was refused or has timed out holds nothing, but may retry. A timer
//! waits for both kinds, and then until their commands have left the queue. Other commands do not wait for them.
//!
//! Waiting is not enough for a refused caller, because callers in a closed loop take each free place before its retry. The leader
//! cannot tell that retry from a new command. So it refuses no command during the last [`RETRY_TIME`] before the timer's limit. Callers
//! that arrive then may time out, which is why the pause comes as late as possible.

use crate::Admission;
use crate::window::LOG_TIME;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// A caller that was refused or has timed out is expected to retry within this time.
pub const RETRY_TIME: Duration = Duration::from_secs(2);

/// A caller can have a reservation for each kind of wait, and each begins before the previous one has ended.
const RESERVATIONS_PER_CALL: u8 = 3;

const GRACE_MIN: Duration = Duration::from_millis(20);
const GRACE_MAX: Duration = Duration::from_secs(1);

/// The time by which a reservation outlasts a wait that has taken `waited`. The caller needs it to submit its command, above all
/// if it is at an observer.
pub fn grace(waited: Duration) -> Duration {
    waited.clamp(GRACE_MIN, GRACE_MAX)
}

/// The callers that are not in the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outside {
    /// The beginning and the end of each reservation, by its number.
    reservations: BTreeMap<u64, Range<Duration>>,
    /// The number of reservations at which the expired ones are removed.
    prune_at: usize,
    /// Retries are expected until this time.
    retries_until: Duration,
    /// No caller has come from outside after this time, unless it still has a reservation.
    arrivals_until: Duration,
    /// The end of the latest or the next pause of the refusals.
    pause_end: Duration,
}

impl Outside {
    pub(crate) fn expect_retry(&mut self, now: Duration) {
        self.retries_until = now + RETRY_TIME;
        self.arrivals_until = self.retries_until;
    }

    pub(crate) fn pauses_refusals(&self, now: Duration) -> bool {
        (self.pause_end.saturating_sub(RETRY_TIME)..self.pause_end).contains(&now)
    }

    /// Plans a pause of the refusals that lasts until `end`, unless another timer needs an earlier one.
    fn plan_pause(&mut self, end: Duration, now: Duration) {
        if self.pause_end <= now || end < self.pause_end {
            self.pause_end = end;
        }
    }

    /// The end of a reservation that had begun at `began`, and is still valid.
    fn reserved_until(&self, began: Duration, now: Duration) -> Option<Duration> {
        let mut all = self.reservations.values();
        all.find(|it| it.start <= began && it.end > now)
            .map(|it| it.end)
    }
}

/// The progress of one timer's wait.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hold {
    /// The number of applied commands at which the log of the deadline has been worked off, until that has happened.
    log_end: Option<u64>,
    /// The limit of the delay counts from this time.
    start: Duration,
    /// The kinds of reservations that were waited for, and the beginning of the present wait.
    rounds: u8,
    round_began: Option<Duration>,
    /// The last arrival that must have left the queue, and the time at which it was the latest.
    last: (u64, Duration),
}

impl<K, C> Admission<K, C> {
    /// Begins a reservation or moves its end, so that it expires after `validity`. Returns whether it now ends sooner.
    pub fn reserve(&mut self, number: u64, validity: Duration, now: Duration) -> bool {
        let outside = &mut self.outside;
        outside.arrivals_until = outside.arrivals_until.max(now + validity.min(GRACE_MAX));
        if outside.reservations.len() >= outside.prune_at {
            outside.reservations.retain(|_, it| it.end > now);
            outside.prune_at = 2 * outside.reservations.len() + 1;
        }
        let reservation = outside.reservations.entry(number).or_insert(now..now);
        std::mem::replace(&mut reservation.end, now + validity) > now + validity
    }

    /// Begins the wait of a timer that is due.
    pub fn hold(&self, now: Duration) -> Hold {
        let window = &self.window;
        Hold {
            log_end: window.is_limited().then(|| window.applied + window.in_log),
            start: now,
            rounds: 0,
            round_began: None,
            last: (self.arrived, now),
        }
    }

    /// Returns `None` once the timer's command may be offered, as an essential one. Otherwise call this again at the returned time,
    /// and after each batch, withdrawal and shortened reservation.
    ///
    /// The wait ends after `limit`. A leader that is behind first works off its present log, and waits for another second.
    pub fn held_until(
        &mut self,
        hold: &mut Hold,
        limit: Duration,
        now: Duration,
    ) -> Option<Duration> {
        let (window, outside) = (&self.window, &mut self.outside);
        // Slow commands delay new sessions, and can block the thread of an observer's callers before those have sent anything.
        if let Some(log_end) = hold.log_end {
            if window.is_limited() && window.in_log > 0 && window.applied < log_end {
                return Some(now + limit);
            }
            (hold.log_end, hold.start) = (None, now + LOG_TIME);
        }
        let end = hold.start + limit;
        if now < outside.retries_until.min(end) {
            outside.plan_pause(end, now);
        }
        if !(hold.start..end).contains(&now) {
            return (now < hold.start).then_some(hold.start);
        }
        if now < outside.retries_until {
            (hold.rounds, hold.round_began) = (0, None);
            return Some(outside.retries_until.min(end));
        }
        while hold.rounds < RESERVATIONS_PER_CALL {
            let began = *hold.round_began.get_or_insert(now);
            if let Some(until) = outside.reserved_until(began, now) {
                return Some(until.min(end));
            }
            (hold.rounds, hold.round_began) = (hold.rounds + 1, None);
            if outside.arrivals_until > hold.last.1 {
                hold.last = (self.arrived, now);
            }
        }
        // A command in the queue can still time out, and its retry would then be behind the timer.
        let first = self.order.keys().next();
        first.is_some_and(|it| *it <= hold.last.0).then_some(end)
    }
}
