//! Replay of a counterexample by whichever engine has found it.

use crate::Checks;
use crate::simulation::{is_seed, is_simulated};
use quorate_model::{Counterexample, Replay, ReplayMismatch, TIMEOUT_LIMIT};
use std::time::Duration;

/// The end of the text for a pass of a simulation's file.
const COVERAGE: &str = "A changed protocol can take another course with the same seed, so run the simulation to test the fix.";

/// Replays `counterexample` in the task of `checks` that it belongs to; `None` if no task has its configuration.
///
/// Every invariant is evaluated, and [`Replay::violated_instead`] names one that fails in place of the file's.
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

/// The result of a replay as text. For a simulation, the `states` of a pass are the steps of a new run of its seed.
pub fn describe_replay(counterexample: &Counterexample, replay: &Replay) -> String {
    let (taken, prevented, states) = match replay {
        Replay::Passed {
            taken,
            prevented,
            states,
        } if is_simulated(counterexample) => (*taken, prevented, states),
        _ => return replay.to_string(),
    };
    let count = counterexample.steps.len();
    let steps = match (taken, prevented) {
        _ if is_seed(counterexample) => "the file has no steps".to_owned(),
        (0, None) if count > 0 => format!(
            "the file's steps ({count}) were not judged, because this simulation may exclude their timing"
        ),
        _ => format!("the file's steps ({count}) no longer lead to the violation"),
    };
    let prevented = prevented
        .as_ref()
        .map(|step| match step.strip_suffix(TIMEOUT_LIMIT) {
            Some(step) => format!("This step was not taken: `{step}`{TIMEOUT_LIMIT}\n"),
            None => format!("This step is not possible any more: `{step}`\n"),
        });
    format!(
        "passed: {steps}; its seed was simulated again, without a failure in {states} steps\n{}{COVERAGE}",
        prevented.unwrap_or_default()
    )
}

fn rank(result: &Result<Replay, ReplayMismatch>) -> u8 {
    match result {
        Ok(replay) if replay.violated_instead().is_some() => 3,
        Ok(Replay::Violated(_)) => 4,
        Ok(Replay::Passed { .. }) => 2,
        Err(ReplayMismatch::Step { .. } | ReplayMismatch::Bounds { .. }) => 1,
        Err(_) => 0,
    }
}
