//! The counterexample of the ZAB leader without a comparison of zxids is the one that its description promises.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use quorate_known_bad_designs::election_without_zxids::{NOT_LOST, design, scenario};
use quorate_model::{Options, SafetyCheck, Verdict, check};

#[test]
fn a_leader_with_an_empty_history_discards_a_committed_transaction() {
    let report = SafetyCheck::new(design())
        .check(Options::default())
        .unwrap()
        .report;
    let property = report.property(NOT_LOST).unwrap();
    assert_eq!(property.verdict, Verdict::Refuted);
    let text = property.trace.as_ref().unwrap().to_string();
    println!("{text}");
    for step in [
        "Committed(Zxid(1, 1))",
        "NewLeader(None)",
        "Established(None)",
    ] {
        assert!(text.contains(step), "{text}");
    }
}

#[test]
fn comparing_zxids_fixes_it() {
    assert!(check(scenario(true), Options::default()).unwrap().passed());
}
