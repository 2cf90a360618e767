//! When a step is tried again.

use quorate_coordination::internals::{Decision, FIRST_PAUSE, Reply, Retries};
use quorate_coordination::saga::{Next, Participants, StepResult};
use std::time::Duration;
use tokio::time::Instant;

const STEP: Next = Next::Do(0);

fn conflict(retries: &mut Retries) -> Decision {
    retries.decide(Reply::Conflict("409".into()), STEP, Instant::now())
}

#[test]
fn a_conflict_is_a_refusal_only_if_no_request_may_be_running() {
    let refused = Decision::Refused("409".into());
    assert_eq!(conflict(&mut Retries::new(3, false)), refused);

    let mut retries = Retries::new(3, false);
    retries.decide(Reply::Unanswered(String::new()), STEP, Instant::now());
    assert_eq!(conflict(&mut retries), Decision::Retry(2 * FIRST_PAUSE));
    assert_eq!(conflict(&mut retries), Decision::Stuck("409".into()));

    let mut resumed = Retries::new(2, true);
    assert_eq!(conflict(&mut resumed), Decision::Retry(FIRST_PAUSE));
    assert_eq!(conflict(&mut resumed), refused);
}

#[test]
fn a_participant_can_postpone_a_step_for_an_hour_without_using_attempts() {
    let (mut retries, start) = (Retries::new(1, false), Instant::now());
    let mut ask = |at, after| {
        let reply = Reply::Postponed {
            why: String::new(),
            after: Some(Duration::from_secs(after)),
            is_running: false,
        };
        match retries.decide(reply, STEP, start + Duration::from_secs(at)) {
            Decision::Retry(pause) => Some(pause.as_secs()),
            _ => None,
        }
    };
    assert_eq!(ask(0, 0), Some(1));
    assert_eq!(ask(1, 3599), Some(3599));
    assert_eq!(ask(3600, 1), None);
    assert_eq!(ask(0, u64::MAX), None);
}

/// Participants that set no limit.
struct Unavailable;

impl Participants for Unavailable {
    async fn ask(&self, _: &str, _: &str, _: Next) -> StepResult {
        StepResult::Later("503".into())
    }
}

/// Repeats `reply` after each pause. Returns the first other decision, and the seconds until then.
fn exhaust(retries: &mut Retries, next: Next, reply: fn() -> Reply) -> (Decision, u64) {
    let (start, mut waited) = (Instant::now(), Duration::ZERO);
    loop {
        match retries.decide(reply(), next, start + waited) {
            Decision::Retry(pause) => waited += pause,
            decision => return (decision, waited.as_secs()),
        }
    }
}

fn unavailable() -> Reply {
    Reply::Plain(StepResult::Later("503".into()))
}

#[test]
fn by_default_a_step_is_retried_for_an_hour_and_a_compensation_for_ever() {
    let retries = || Retries::new(Unavailable.attempts(), false);
    let stuck = Decision::Stuck("503".into());
    assert_eq!(exhaust(&mut retries(), STEP, unavailable), (stuck, 3621));

    let (mut retries, undo) = (retries(), Next::Undo(0));
    let overdue = || Decision::Overdue(Duration::from_secs(30), "503".into());
    assert_eq!(exhaust(&mut retries, undo, unavailable), (overdue(), 3621));
    let next_week = Instant::now() + Duration::from_secs(7 * 86_400);
    assert_eq!(retries.decide(unavailable(), undo, next_week), overdue());
}

#[test]
fn a_limit_on_the_attempts_replaces_the_hour() {
    for next in [STEP, Next::Undo(0)] {
        for (attempts, seconds) in [(0, 0), (8, 25), (1000, 29_781)] {
            let ended = exhaust(&mut Retries::new(attempts, false), next, unavailable);
            assert_eq!(ended, (Decision::Stuck("503".into()), seconds));
        }
    }
}

#[test]
fn a_conflict_of_a_resumed_step_is_a_refusal_long_before_the_hour() {
    let mut resumed = Retries::new(Unavailable.attempts(), true);
    let ended = exhaust(&mut resumed, STEP, || Reply::Conflict("409".into()));
    assert_eq!(ended, (Decision::Refused("409".into()), 25));
}
