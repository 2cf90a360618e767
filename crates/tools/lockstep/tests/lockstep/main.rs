//! The simulation, seen from inside: each test runs this program again under the supervisor.

#![allow(
    clippy::unwrap_used,
    reason = "a helper that fails should fail its test"
)]

mod disks;
mod links;
mod refused;
mod runs;
mod time;

use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

/// The result of `action`, and its virtual time in whole seconds.
fn timed<T>(action: impl FnOnce() -> T) -> (T, u64) {
    let begun = Instant::now();
    (action(), begun.elapsed().as_secs())
}
