//! Which failures are reported.

use quorate_cluster::internals::Failures;
use std::time::{Duration, Instant};

#[test]
fn only_repeated_failures_are_reported_until_a_success_or_their_expiry() {
    let (failures, start) = (Failures::default(), Instant::now());
    let at = |secs| start + Duration::from_secs(secs);
    failures.note(&Err("first"), at(0));
    assert_eq!(failures.lasting(at(4)), None);
    failures.note(&Err("second"), at(4));
    assert_eq!(failures.lasting(at(5)).as_deref(), Some("second"));
    assert_eq!(failures.lasting(at(64)), None);
    failures.note(&Ok::<(), &str>(()), at(6));
    assert_eq!(failures.lasting(at(6)), None);
}
