//! A clock that goes on while the machine is suspended, as [`Instant`](std::time::Instant) does not (rust-lang/rust#87906).

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The time since a moment that is the same for all processes of this machine.
pub(crate) fn now() -> Duration {
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}
