//! Replay of a counterexample by whichever engine has found it.

use crate::Checks;
use quorate_model::{Counterexample, Replay, ReplayMismatch};

/// Replays `counterexample` in the task of `checks` that it belongs to; `None` if no task has its configuration.
pub fn replay(
    mut checks: Checks,
    counterexample: &Counterexample,
) -> Option<Result<Replay, ReplayMismatch>> {
    let present = Counterexample {
        configuration: checks
            .present_title(&counterexample.configuration)
            .to_owned(),
        ..counterexample.clone()
    };
    let tasks = std::mem::take(checks.tasks_mut()).into_iter();
    let mut best = None;
    // A safety and a liveness check can have the same configuration, and both know the built-in property on steps.
    for result in tasks.filter_map(|task| task.replay(&present)) {
        if best.as_ref().is_none_or(|best| rank(&result) > rank(best)) {
            best = Some(result);
        }
    }
    best
}

fn rank(result: &Result<Replay, ReplayMismatch>) -> u8 {
    match result {
        Ok(Replay::Violated(_)) => 3,
        Ok(Replay::Passed { .. }) => 2,
        Err(ReplayMismatch::Step { .. } | ReplayMismatch::Bounds { .. }) => 1,
        Err(_) => 0,
    }
}
