//! Pauses between attempts.

use std::time::Duration;

use rand::Rng;

/// A pause that doubles from `first` to `longest`, half of it random so that nodes which failed together do not retry
/// together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub longest: Duration,
}

impl Backoff {
    /// The pause after `failures` failures in a row.
    pub fn pause(&self, failures: u32) -> Duration {
        let doubled = self.first.saturating_mul(
            1u32.checked_shl(failures.saturating_sub(1))
                .unwrap_or(u32::MAX),
        );
        doubled
            .min(self.longest)
            .mul_f64(rand::rng().random_range(0.5..=1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let backoff = Backoff {
            first: Duration::from_millis(10),
            longest: Duration::from_millis(55),
        };
        for (failures, whole) in [(1, 10), (2, 20), (3, 40), (4, 55), (40, 55), (u32::MAX, 55)] {
            let pause = backoff.pause(failures);
            let whole = Duration::from_millis(whole);
            assert!(
                (whole / 2..=whole).contains(&pause),
                "{failures}: {pause:?}"
            );
        }
    }
}
