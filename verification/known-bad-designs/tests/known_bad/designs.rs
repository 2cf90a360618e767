//! Every design is refuted, in as few steps as can be; and what mends it holds.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use quorate_known_bad_designs::naive_paxos::Rule;
use quorate_known_bad_designs::{
    arrival_set, blind_comparison, careless_saga, counter_reset, expiring_lock, forgotten_decision,
    hasty_completion, naive_broadcast, naive_paxos, restored_copy, routing_by_service,
};
use quorate_machine::Machine;
use quorate_model::{
    Configuration, KnownBadDesign, Options, SafetyCheck, Scenario, Verdict, check,
};

fn refuted(design: impl Configuration) -> Option<usize> {
    let report = SafetyCheck::new(design)
        .check(Options::default())
        .unwrap()
        .report;
    assert!(report.passed(), "{report:?}");
    let mut properties = report.properties.iter();
    properties.find(|p| p.verdict == Verdict::Refuted)?.length
}

#[test]
fn small_designs_are_refuted_as_shortly_as_can_be() {
    assert_eq!(refuted(hasty_completion::design()), Some(3));
    assert_eq!(refuted(expiring_lock::design()), Some(9));
    assert_eq!(refuted(naive_broadcast::counting()), Some(4));
    assert_eq!(refuted(naive_broadcast::repeating()), Some(3));
    assert_eq!(refuted(naive_broadcast::keeping()), Some(2));
    assert_eq!(refuted(forgotten_decision::in_memory()), Some(15));
    assert_eq!(refuted(forgotten_decision::taken_for_failure()), Some(11));
    assert_eq!(refuted(counter_reset::design()), Some(3));
    assert_eq!(refuted(blind_comparison::design()), Some(3));
    let saga = |flaw| refuted(careless_saga::design(flaw));
    assert_eq!(saga(careless_saga::Flaw::SwallowsFailure), Some(12));
    assert_eq!(saga(careless_saga::Flaw::ForgetsProgress), Some(4));
    assert_eq!(refuted(arrival_set::design(false)), Some(8));
    assert_eq!(refuted(arrival_set::design(true)), Some(8));
    assert_eq!(refuted(routing_by_service::design()), Some(4));
}

/// `quorate-checker check` refutes these designs too, but does not compare the lengths.
#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_of_large_designs_is_refuted_as_shortly_as_can_be() {
    assert_eq!(refuted(restored_copy::design()), Some(10));
    let naive = |rule| refuted(naive_paxos::design(rule));
    assert_eq!(naive(Rule::PromisesTellBallots), Some(13));
    assert_eq!(naive(Rule::BallotsAreOwned), Some(10));
    assert_eq!(naive(Rule::AcceptingPromises), Some(13));
}

fn passes<M: Machine>(one: Scenario<M>) -> bool {
    check(one, Options::default()).unwrap().passed()
}

#[test]
fn what_mends_them_holds() {
    assert!(passes(expiring_lock::scenario(true)));
    assert!(passes(forgotten_decision::scenario(true, true)));
    assert!(passes(counter_reset::scenario(true)));
    assert!(passes(blind_comparison::scenario(true)));
    assert!(passes(careless_saga::scenario(careless_saga::Flaw::None)));
    assert!(passes(arrival_set::scenario(false, true)));
    assert!(passes(arrival_set::scenario(true, true)));
    let by_trace = routing_by_service::Key::Trace;
    assert!(passes(routing_by_service::scenario(by_trace)));
    let sound = naive_broadcast::Flaw::None;
    assert!(passes(naive_broadcast::scenario(
        "a causal broadcast",
        sound
    )));
}

#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_of_large_designs_holds_once_corrected() {
    assert!(passes(restored_copy::scenario(true)));
    assert!(passes(naive_paxos::scenario(Rule::AllKept)));
}

#[test]
fn a_design_that_survives_is_a_failure() {
    let mended = KnownBadDesign {
        protocol: expiring_lock::scenario(true),
        breaks: expiring_lock::STORED_ONCE,
    };
    let report = SafetyCheck::new(mended)
        .check(Options::default())
        .unwrap()
        .report;
    assert!(!report.passed());
    let property = report.property(expiring_lock::STORED_ONCE).unwrap();
    assert_eq!(property.verdict, Verdict::Survived);
}

#[test]
fn expiring_lock_is_refuted_by_two_writers() {
    let report = SafetyCheck::new(expiring_lock::design())
        .check(Options::default())
        .unwrap()
        .report;
    let trace = report
        .property(expiring_lock::STORED_ONCE)
        .unwrap()
        .trace
        .as_ref()
        .unwrap();
    let text = trace.to_string();
    assert!(
        text.contains("n2 → n1: Write") && text.contains("n3 → n1: Write"),
        "{text}"
    );
    assert!(!text.contains("[sent before]"), "{text}");
}
