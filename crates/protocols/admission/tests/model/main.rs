//! The three promises of [`quorate_admission::Admission`], and the rules that break them.

mod cases;
mod world;

use quorate_model::{ModelScenario, Options, Report, Tuning};
use world::{ANSWERS, DELAY, Overload, PILE, RENEWAL, Rule};

fn check(rule: Rule) -> Report {
    let options = Options {
        threads: 1,
        ..Options::default()
    };
    let check = ModelScenario::new("overload", Overload(rule)).for_safety();
    let checked = check.check_safety(options, &Tuning::default());
    checked.expect("the options are valid").report
}

fn broken_by(rule: Rule) -> Vec<String> {
    check(rule).violations().map(|it| it.name.clone()).collect()
}

#[test]
fn the_rule_keeps_all_promises() {
    let report = check(Rule::Present);
    let verdicts = Vec::from_iter(report.properties.iter().map(|it| (&it.name, it.verdict)));
    assert!(report.passed() && report.complete(), "{verdicts:#?}");
}

#[test]
fn the_rule_of_0_8_lets_a_timer_overtake_a_renewal() {
    assert_eq!(broken_by(Rule::Release0_8), [RENEWAL]);
}

#[test]
fn the_rule_of_0_9_answers_nobody() {
    assert_eq!(broken_by(Rule::Release0_9), [ANSWERS]);
}

#[test]
fn refusals_need_a_timer_that_waits_for_retries() {
    assert_eq!(broken_by(Rule::TimerOnlyQueues), [RENEWAL]);
}

#[test]
fn callers_in_a_closed_loop_starve_a_renewal_unless_the_refusals_pause() {
    assert_eq!(broken_by(Rule::NoPause), [RENEWAL]);
}

#[test]
fn the_wait_of_a_timer_needs_a_limit() {
    assert_eq!(broken_by(Rule::TimerWithoutLimit), [DELAY]);
}

#[test]
fn abandoned_commands_pile_up_without_a_window() {
    assert_eq!(broken_by(Rule::NoWindow), [PILE]);
}
