//! Notices that writes keep failing, so that other nodes can take this one's place.

use parking_lot::Mutex;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Writes must fail for so long before that is reported. The store reopens itself after a single failure.
const LASTING: Duration = Duration::from_secs(3);

/// A node that is left out may get nothing to write, so a failure that is not repeated expires.
const EXPIRY: Duration = Duration::from_secs(60);

/// The failures since the latest successful write.
#[derive(Default)]
pub struct Failures(Mutex<Option<Run>>);

struct Run {
    first: Instant,
    last: Instant,
    error: String,
}

impl Failures {
    /// Records the result of a write. A success ends the run of failures.
    pub fn note(&self, result: &Result<(), impl Display>, now: Instant) {
        let mut run = self.0.lock();
        let earlier = run.take().filter(|run| now < run.last + EXPIRY);
        *run = result.as_ref().err().map(|error| Run {
            first: earlier.map_or(now, |run| run.first),
            last: now,
            error: error.to_string(),
        });
    }

    /// The latest error, if writes keep failing.
    pub fn lasting(&self, now: Instant) -> Option<String> {
        let run = self.0.lock();
        let run = run.as_ref()?;
        (run.last >= run.first + LASTING && now < run.last + EXPIRY).then(|| run.error.clone())
    }
}
