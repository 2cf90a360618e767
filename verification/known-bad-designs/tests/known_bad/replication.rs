//! The counterexamples of the designs for gossip and replication show what their descriptions say.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use quorate_known_bad_designs::biased_merge::{self, Rule};
use quorate_known_bad_designs::restamped_version;
use quorate_machine::Machine;
use quorate_model::{
    Configuration, Options, SafetyCheck, Scenario, Verdict, check, check_liveness,
};

/// Returns the number of steps and the reason of the counterexample.
fn refuted(design: impl Configuration) -> (usize, String) {
    let report = SafetyCheck::new(design)
        .check(Options::default())
        .unwrap()
        .report;
    assert!(report.passed(), "{report:?}");
    let mut properties = report.properties.iter();
    let refuted = properties.find(|p| p.verdict == Verdict::Refuted).unwrap();
    let reason = refuted.reason().unwrap().to_owned();
    (refuted.length.unwrap(), reason)
}

#[test]
fn replicas_keep_their_own_values_in_a_tie() {
    let reason = r#"n1 has {"colour": Stamped { time: 5, value: "red" }}, and n2 has {"colour": Stamped { time: 5, value: "blue" }}"#;
    assert_eq!(refuted(biased_merge::keeping_own()), (5, reason.into()));
}

#[test]
fn replicas_that_prefer_the_second_argument_swap_their_values() {
    let reason = r#"n1 has {"colour": Stamped { time: 7, value: "blue" }}, and n2 has {"colour": Stamped { time: 5, value: "red" }}"#;
    let design = biased_merge::preferring_second();
    assert_eq!(refuted(design), (6, reason.into()));
}

#[test]
fn a_restamped_trace_returns_and_is_sent_again() {
    let reason = r#"{Span("root")} was sent 2 times by one region"#;
    assert_eq!(refuted(restamped_version::design()), (3, reason.into()));
}

#[test]
fn each_design_has_a_fair_cycle_that_never_settles() {
    fn assert_cycle<M: Machine>(scenario: Scenario<M>) {
        let report = check_liveness(scenario, Options::default()).unwrap();
        let [property] = &report.properties[..] else {
            panic!("{report:?}");
        };
        assert_eq!(property.verdict, Verdict::Violated, "{report:?}");
        let lasso = property.trace.as_ref().unwrap().to_string();
        let (_, cycle) = lasso.split_once("again and again").unwrap();
        assert!(
            cycle.contains("n1 → n2") && cycle.contains("n2 → n1"),
            "{lasso}"
        );
    }
    assert_cycle(biased_merge::scenario(Rule::KeepsOwnInTie));
    assert_cycle(biased_merge::scenario(Rule::PrefersSecond));
    assert_cycle(restamped_version::scenario(true));
}

#[test]
fn the_corrected_designs_are_safe_and_settle() {
    fn passes<M: Machine>(scenario: impl Fn() -> Scenario<M>) -> bool {
        let safety = check(scenario(), Options::default()).unwrap();
        let liveness = check_liveness(scenario(), Options::default()).unwrap();
        safety.passed() && liveness.passed()
    }
    assert!(passes(|| biased_merge::scenario(Rule::TotalOrder)));
    assert!(passes(|| restamped_version::scenario(false)));
}
