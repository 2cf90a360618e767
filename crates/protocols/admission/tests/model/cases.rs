//! The times at which refusals begin, pause and end.

use quorate_admission::{Admission, Verdict};
use quorate_machine::NodeId;
use std::time::Duration;

const ME: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

/// A leader with a full log and 30 queued commands. Command `n` has arrived after `n` tenths of a second.
fn overloaded() -> Admission<u32, ()> {
    let mut admission = Admission::new(ME);
    for _ in 0..2 {
        admission.note_batch(1, 14, SECOND / 10, Duration::ZERO);
    }
    for key in 0..30 {
        admission.push(key, (), ME, SECOND / 10 * key);
    }
    admission
}

/// The leader after the callers of `keys` have each given up after `timeout`. One command enters the log after each.
fn after_timeouts(keys: [u32; 3], timeout: Duration) -> Admission<u32, ()> {
    let mut admission = overloaded();
    for key in keys {
        let now = SECOND / 10 * key + timeout;
        assert_eq!(admission.withdraw(key, ME, now), Some(()));
        admission.note_batch(1, 13, SECOND / 10, now);
        while admission.pop(now, SECOND).is_some() {}
    }
    admission
}

#[test]
fn only_repeated_timeouts_at_the_front_cause_refusals() {
    let verdict = |keys, timeout| after_timeouts(keys, timeout).offer(false, 6 * SECOND);
    assert_eq!(verdict([0, 2, 4], 3 * SECOND), Verdict::Refuse);
    assert_eq!(verdict([0, 2, 20], 3 * SECOND), Verdict::Wait);
    assert_eq!(verdict([20, 22, 24], SECOND), Verdict::Wait);
    assert_eq!(verdict([0, 2, 4], SECOND / 10), Verdict::Wait);
}

#[test]
fn cancelling_many_calls_at_once_causes_no_refusals() {
    let mut admission = overloaded();
    for key in 0..10 {
        assert_eq!(admission.withdraw(key, ME, 3 * SECOND), Some(()));
    }
    assert_eq!(admission.offer(false, 3 * SECOND), Verdict::Wait);
}

#[test]
fn refusals_spare_essential_commands_and_end_with_the_overload() {
    let mut admission = after_timeouts([0, 2, 4], 3 * SECOND);
    assert_eq!(admission.offer(true, 4 * SECOND), Verdict::Wait);
    assert_eq!(admission.offer(false, 12 * SECOND), Verdict::Refuse);
    assert_eq!(admission.offer(false, 21 * SECOND), Verdict::Refuse);
    assert_eq!(admission.offer(false, 31 * SECOND), Verdict::Wait);
}

#[test]
fn refusals_end_after_forty_timeouts_in_which_nobody_has_given_up() {
    // The third caller gives up after 3.4 seconds.
    let mut admission = after_timeouts([0, 2, 4], 3 * SECOND);
    let end = (4..200_u32).find(|it| admission.offer(false, SECOND * *it) == Verdict::Wait);
    assert_eq!(end, Some(124));
}

#[test]
fn refusals_pause_only_for_two_seconds_before_the_limit_of_each_timer() {
    let mut admission = after_timeouts([0, 2, 4], 3 * SECOND);
    let mut holds = [(); 2].map(|()| admission.hold(4 * SECOND));
    admission.note_batch(14, 14, SECOND / 10 * 14, 4 * SECOND);
    // The limits count from a second after that batch.
    let accepted = (4..30_u32).filter(|second| {
        let now = SECOND * *second;
        let verdict = admission.offer(false, now);
        for (hold, limit) in holds.iter_mut().zip([20 * SECOND, 10 * SECOND]) {
            admission.held_until(hold, limit, now);
        }
        verdict == Verdict::Wait
    });
    assert_eq!(Vec::from_iter(accepted), [13, 14, 23, 24]);
}
