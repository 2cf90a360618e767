//! The clocks of one host, as functions of the simulation's time.

use super::{NEVER, SECOND, Time};
use nix::libc;

/// The wall clock at the start: 2027-01-01 00:00 UTC.
const START_DATE: Time = 1_798_761_600 * SECOND;

/// The monotonic clock at the start. Programs subtract durations from it, so it must not be small.
const UPTIME: Time = 1_000_000 * SECOND;

const MILLION: u128 = 1_000_000;

pub(super) struct Clock {
    /// The monotonic clock shows `shown` at `since`, and runs at `rate` millionths of the true rate from then on.
    since: Time,
    shown: Time,
    rate: u128,
    suspended: Time,
    wall_ahead: Time,
}

impl Default for Clock {
    fn default() -> Self {
        Clock {
            since: 0,
            shown: UPTIME,
            rate: MILLION,
            suspended: 0,
            wall_ahead: START_DATE - UPTIME,
        }
    }
}

impl Clock {
    pub(super) fn monotonic(&self, now: Time) -> Time {
        self.shown + (u128::from(now.saturating_sub(self.since)) * self.rate / MILLION) as Time
    }

    /// The clock with this id of `clock_gettime`.
    pub(super) fn read(&self, id: i32, now: Time) -> Time {
        match id {
            libc::CLOCK_REALTIME
            | libc::CLOCK_REALTIME_COARSE
            | libc::CLOCK_REALTIME_ALARM
            | libc::CLOCK_TAI => self.monotonic(now) + self.wall_ahead,
            libc::CLOCK_BOOTTIME | libc::CLOCK_BOOTTIME_ALARM => {
                self.monotonic(now) + self.suspended
            }
            _ => self.monotonic(now),
        }
    }

    /// The first time at which the monotonic clock shows at least `deadline`.
    pub(super) fn when(&self, deadline: Time) -> Time {
        if deadline == NEVER {
            return NEVER;
        }
        let wait = (u128::from(deadline.saturating_sub(self.shown)) * MILLION).div_ceil(self.rate);
        Time::try_from(wait + u128::from(self.since)).unwrap_or(NEVER)
    }

    fn rebase(&mut self, now: Time) {
        (self.shown, self.since) = (self.monotonic(now), self.since.max(now));
    }

    pub(super) fn drift(&mut self, now: Time, parts_per_million: i32) {
        self.rebase(now);
        self.rate = MILLION
            .saturating_add_signed(parts_per_million.into())
            .max(1);
    }

    pub(super) fn advance(&mut self, time: Time) {
        self.shown += time;
    }

    pub(super) fn jump_wall(&mut self, nanoseconds: i64) {
        self.wall_ahead = self.wall_ahead.saturating_add_signed(nanoseconds);
    }

    /// Stops the monotonic clock for `time`. Returns the end of the suspension, before which no thread may read a clock.
    pub(super) fn suspend(&mut self, now: Time, time: Time) -> Time {
        self.rebase(now);
        self.since += time;
        self.suspended += time;
        self.wall_ahead += time;
        self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_met_exactly_at_any_rate() {
        for drift in [-500_000, -7, 0, 13, 900_000] {
            let mut clock = Clock::default();
            clock.drift(SECOND, drift);
            let deadline = clock.monotonic(2 * SECOND) + 123_457;
            let time = clock.when(deadline);
            assert!(clock.monotonic(time - 1) < deadline && deadline <= clock.monotonic(time));
        }
    }

    #[test]
    fn a_suspension_stops_only_the_monotonic_clock() {
        let mut clock = Clock::default();
        let end = clock.suspend(SECOND, 5 * SECOND);
        let passed = |id| (clock.read(id, end) - Clock::default().read(id, 0)) / SECOND;
        let ids = [
            libc::CLOCK_MONOTONIC,
            libc::CLOCK_BOOTTIME,
            libc::CLOCK_REALTIME,
        ];
        assert_eq!(ids.map(passed), [1, 6, 6]);
    }
}
