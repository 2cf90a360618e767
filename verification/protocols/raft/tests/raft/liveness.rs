//! The checks of Raft's liveness that finish within seconds.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use quorate_model::{LivenessCheck, LivenessReport, LivenessSearch, Options, Scope, Verdict, What};
use quorate_verify_raft::liveness::{self as raft, ELECTED};

/// Checks the configuration with this name in the scope `quick`.
fn checked(name: &str) -> LivenessReport {
    let mut models = raft::scope(Scope::Quick).into_iter();
    let model = models.find(|model| quorate_model::Protocol::name(model) == name);
    let model = model.expect("there is such a configuration");
    let report = Box::new(LivenessSearch::typed(model)).check_liveness(Options::default());
    report.expect("Raft can be checked")
}

#[test]
fn a_leader_is_elected_only_with_strongly_fair_election_timers() {
    let report = checked("a node whose log is behind");
    assert!(report.passed(), "{report:?}");
    assert!(!report.cut);
    let finding = report.properties.iter().find(|f| f.without.is_some());
    let trace = finding.and_then(|f| f.trace.as_ref()).expect("a lasso");
    // In the cycle, only n1 starts elections, and it cannot win because its log is behind.
    let cycle = trace.cycle.as_ref().expect("a cycle");
    let mut fires = trace.steps[cycle.after..].iter();
    assert!(
        fires.all(|s| s.node == "n1" || !matches!(s.what, What::Timeout { .. })),
        "{trace}"
    );
}

#[test]
fn elections_can_fail_for_ever_without_the_timing_assumption() {
    let report = checked("no timing assumption");
    assert!(report.passed(), "{report:?}");
    let finding = report.property(ELECTED).expect("it was asked for");
    assert_eq!(finding.verdict, Verdict::Refuted);
    let trace = finding.trace.as_ref().expect("a lasso");
    let cycle = trace.cycle.as_ref().expect("a cycle");
    let rivals = ["n1", "n2", "n3"].iter().filter(|node| {
        let mut round = trace.steps[cycle.after..].iter();
        round.any(|s| s.node == **node && matches!(s.what, What::Timeout { .. }))
    });
    assert!(rivals.count() > 1, "{trace}");
}
