//! Members that change, in virtual time and in the model checker.

mod damage;

use quorate_model::{Options, liveness_checks};
use quorate_simulator::{Plan, RunReport, run};
use quorate_verify_views::{feed, liveness, registers, transactions};

/// Runs 25 seeds, none of which may fail; the sum of each count.
fn runs(run: impl Fn(&Plan) -> RunReport) -> impl Fn(&str) -> u64 {
    let mut counts: Vec<(&'static str, u64)> = Vec::new();
    for seed in 0..25 {
        let report = run(&Plan::new(seed, 20));
        assert!(report.failure.is_none(), "seed {seed}: {report:?}");
        counts.extend(report.coverage);
    }
    move |name| {
        let counts = counts.iter().filter(|(one, _)| *one == name);
        counts.map(|(_, count)| count).sum()
    }
}

#[test]
fn every_change_ends_without_a_run_being_cut_off() {
    for model in liveness_checks(liveness()) {
        let report = model.check_liveness(Options::default()).expect("a result");
        assert!(report.passed() && !report.cut, "{report:?}");
    }
}

#[test]
fn registers_keep_their_values_while_members_change() {
    let count = runs(|plan| run(plan, registers::drawn));
    let (decided, entered) = (count("values decided"), count("views entered"));
    assert!(
        decided > 10 && entered > 10,
        "{decided} values, {entered} views"
    );
}

#[test]
fn members_of_a_feed_receive_the_same_while_they_change() {
    let count = runs(|plan| run(plan, feed::drawn));
    let delivered = count("messages delivered");
    assert!(delivered > 100, "{delivered} messages");
    let former = count("a later member has a message of a former one");
    assert!(
        former > 0,
        "messages outlive the membership of their senders"
    );
}

#[test]
fn transactions_have_one_outcome_while_members_change() {
    let count = runs(|plan| run(plan, transactions::drawn));
    let committed = count("transactions committed");
    assert!(committed > 10, "{committed} transactions");
}
