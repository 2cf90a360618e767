//! Raft's leases are safe under the drift that the manual permits, and their simulation notices a larger drift.

use super::{SECONDS, protocol};
use quorate_simulator::{Plan, Subject, Time, run};
use quorate_verify_raft::simulation::leases::{DRIFT_PERCENT, LEASE_TICKS, PROMISE_TICKS, drawn};

#[test]
fn every_run_has_the_stated_durations_and_drift() {
    for seed in 0..20 {
        let group = drawn(&mut Plan::new(seed, SECONDS).subject_stream());
        assert_eq!(group.tick(), Time::millis(10));
        assert_eq!(group.drift_percent(), Some(DRIFT_PERCENT));
        for node in 0..group.nodes().len() {
            assert_eq!(group.config(node).lease_ticks, LEASE_TICKS);
            assert_eq!(group.config(node).promise_ticks, PROMISE_TICKS);
        }
    }
}

#[test]
fn lease_reads_are_safe_under_the_permitted_drift() {
    let mut reads = 0;
    for seed in 0..20 {
        let report = (protocol("raft-leases").run)(&Plan::new(seed, SECONDS));
        assert_eq!(report.failure, None, "seed {seed}");
        let mut coverage = report.coverage.into_iter();
        let counter = coverage.find(|(name, _)| *name == "reads answered under a lease");
        reads += counter.unwrap().1;
    }
    assert!(reads > 100, "{reads} reads");
}

#[test]
fn a_promise_ends_too_early_under_a_larger_drift() {
    let failure = (0..200).find_map(|seed| {
        let plan = Plan::new(seed, SECONDS);
        run(&plan, |random| drawn(random).drifting(40)).failure
    });
    assert_eq!(
        failure.expect("a run fails").violation.property,
        "a promise outlasts the lease that relies on it"
    );
}
