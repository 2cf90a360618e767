//! When a step is tried again.

use quorate_coordination::internals::{Decision, FIRST_PAUSE, Reply, Retries};
use quorate_coordination::saga::Next;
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
