//! The counterexamples of local reads show what their captions describe, and quorum reads have none.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use quorate_known_bad_designs::local_read::{
    Anomaly, NO_PHANTOM_READ, NO_STALE_READ, design, scenario,
};
use quorate_model::{Options, SafetyCheck, check};

fn counterexample(anomaly: Anomaly, property: &str) -> String {
    let report = SafetyCheck::new(design(anomaly))
        .check(Options::default())
        .unwrap()
        .report;
    assert!(report.passed(), "{report:?}");
    let trace = report.property(property).unwrap().trace.as_ref();
    trace.unwrap().to_string()
}

fn assert_in_order(text: &str, parts: &[&str]) {
    parts.iter().fold(text, |rest, part| {
        let found = rest.split_once(part);
        found
            .unwrap_or_else(|| panic!("{part} is missing or too early in\n{text}"))
            .1
    });
}

#[test]
fn a_stale_read_follows_the_acknowledgement() {
    let text = counterexample(Anomaly::Stale, NO_STALE_READ);
    assert_in_order(
        &text,
        &["Write", "Stored", "Written", "Read(1)", "Got(Old)"],
    );
}

#[test]
fn a_phantom_is_read_before_any_other_replica_has_it() {
    let text = counterexample(Anomaly::Phantom, NO_PHANTOM_READ);
    assert_in_order(
        &text,
        &["Write", "Read(1)", "Got(New)", "Read(2)", "Got(Old)"],
    );
    assert!(
        !text.contains("Stored") && !text.contains("Written"),
        "{text}"
    );
}

#[test]
fn a_quorum_read_is_not_stale() {
    let report = check(scenario(Anomaly::Stale, false), Options::default()).unwrap();
    assert!(report.passed(), "{report:?}");
}

#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_of_two_quorum_reads_has_no_phantom() {
    let report = check(scenario(Anomaly::Phantom, false), Options::default()).unwrap();
    assert!(report.passed(), "{report:?}");
}
