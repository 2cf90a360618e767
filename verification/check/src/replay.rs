//! Replay of a counterexample by whichever engine has found it.

use crate::Checks;
use crate::simulation::is_shortened;
use quorate_model::{Counterexample, Replay, ReplayMismatch};
use std::time::Duration;

/// Replays `counterexample` in the task of `checks` that it belongs to; `None` if no task has its configuration.
pub fn replay(
    checks: Checks,
    counterexample: &Counterexample,
) -> Option<Result<Replay, ReplayMismatch>> {
    replay_within(checks, counterexample, None)
}

/// Like [`replay`], with a time limit for the shortening of a simulated run that fails again.
pub fn replay_within(
    mut checks: Checks,
    counterexample: &Counterexample,
    timeout: Option<Duration>,
) -> Option<Result<Replay, ReplayMismatch>> {
    for task in checks.tasks_mut() {
        task.set_replay_timeout(timeout);
    }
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

/// The result of a replay as text. If the steps of a shortened simulation pass, `replay` is about a new run of its seed.
pub fn describe_replay(counterexample: &Counterexample, replay: &Replay) -> String {
    match replay {
        Replay::Passed { taken, .. } if is_shortened(counterexample) => format!(
            "passed: the file's steps ({}) no longer lead to the violation; its seed was then simulated again, \
             without a failure in {taken} steps",
            counterexample.steps.len()
        ),
        _ => replay.to_string(),
    }
}

fn rank(result: &Result<Replay, ReplayMismatch>) -> u8 {
    match result {
        Ok(Replay::Violated(_)) => 3,
        Ok(Replay::Passed { .. }) => 2,
        Err(ReplayMismatch::Step { .. } | ReplayMismatch::Bounds { .. }) => 1,
        Err(_) => 0,
    }
}
