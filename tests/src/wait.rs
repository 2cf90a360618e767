//! Waiting for what must happen.

use quorate_lockstep::is_simulated;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A timeout for clients that must not give up, and the [`deadline`] in real time, where other programs share the machine.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// Virtual time does not depend on the machine, so a longer wait is a fault of the program.
const SIMULATED_DEADLINE: Duration = Duration::from_secs(30);

/// The time after which a wait fails.
pub fn deadline() -> Duration {
    match is_simulated() {
        true => SIMULATED_DEADLINE,
        false => DEADLINE,
    }
}

/// The pause before the next attempt of a wait. It grows, because an attempt may cost a whole process.
fn pause_after(waited: Duration) -> Duration {
    (waited / 2).clamp(Duration::from_millis(10), Duration::from_millis(500))
}

/// Makes `attempt` until it gives something.
///
/// # Panics
///
/// With `what`, if nothing came within [`deadline`].
pub async fn eventually<T, F>(what: &str, mut attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let (began, deadline) = (Instant::now(), deadline());
    loop {
        if let Some(found) = attempt().await {
            return found;
        }
        let waited = began.elapsed();
        assert!(waited < deadline, "not within {deadline:?}: {what}");
        sleep(pause_after(waited)).await;
    }
}

/// Waits until `condition` holds.
///
/// # Panics
///
/// With `what`, if it does not within [`deadline`].
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    eventually(what, || async { condition().then_some(()) }).await;
}
