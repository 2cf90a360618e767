//! Runs that the simulation has once judged wrongly.

use quorate_simulator::{Plan, Time, aimed_seed};
use quorate_verify_raft::ENTRY;

/// The leader's disk stalls, so its output of a write waits. A follower installs the leader's snapshot with that write, and
/// outputs the next one.
#[test]
fn a_snapshot_may_overtake_the_only_output_of_a_write() {
    let plan = Plan {
        until: Some(Time::seconds(7)),
        ..Plan::new(aimed_seed(202_014_524), 20)
    };
    assert_eq!((ENTRY.simulations[0].run)(&plan).failure, None);
}
