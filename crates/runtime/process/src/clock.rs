//! The clocks that the standard library lacks.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The time since a moment that is the same for all processes of this machine. Unlike [`Instant`](std::time::Instant), it
/// includes the time in which the machine was suspended (rust-lang/rust#87906), on Linux and on macOS.
#[inline]
pub fn continuous() -> Duration {
    #[cfg(target_os = "linux")]
    return read(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    read(ClockId::Monotonic)
}

/// The clock of [`Instant`](std::time::Instant), which stops while the machine is suspended. It starts no earlier than
/// [`continuous`]. Outside Linux the rates of the two can differ slightly.
#[inline]
pub fn awake() -> Duration {
    #[cfg(target_os = "linux")]
    return read(ClockId::Monotonic);
    #[cfg(not(target_os = "linux"))]
    {
        use std::{sync::LazyLock, time::Instant};
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed()
    }
}

/// [`awake`] for hot paths. On Linux it is several times cheaper, and behind by at most a tick of the kernel (10 ms or less).
#[inline]
pub fn coarse() -> Duration {
    #[cfg(target_os = "linux")]
    return read(ClockId::MonotonicCoarse);
    #[cfg(not(target_os = "linux"))]
    awake()
}

#[inline]
fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_clock_advances() {
        let began = std::time::Instant::now();
        for clock in [continuous, awake, coarse] {
            let first = clock();
            while clock() <= first {
                assert!(began.elapsed() < Duration::from_secs(60));
            }
        }
    }

    #[test]
    fn the_coarse_clock_is_last_and_the_continuous_one_first() {
        assert!([coarse(), awake(), continuous()].is_sorted());
    }
}
