//! The lifetime of a session.

use quorate_coordination::internals::extended;
use std::time::Duration;

#[test]
fn a_late_confirmation_does_not_revive_a_session() {
    let at = Duration::from_secs;
    assert_eq!(extended(at(8), at(7), at(10)), at(10));
    assert_eq!(extended(at(8), at(9), at(10)), Duration::ZERO);
}
