//! A check that ends early is undecided, and never has a wrong verdict.

use std::time::Duration;

use super::{STORES, cases, definitions, history};
use crate::budget::Budget;
use crate::check::{Decision, decide};
use crate::encoded::Encoded;
use crate::plan::{Plan, Request, Status};
use crate::{Level, Limit, Limits, Parsed, ReadOptions, Verdict, check, check_within};

#[test]
fn limits_and_step_budgets_never_change_a_verdict() {
    // For limits and for budgets: how often the result was undecided, violated and holds.
    let mut counts = [[0; 3]; 2];
    for (store, seed) in STORES
        .into_iter()
        .flat_map(|it| (0..cases()).map(move |seed| (it, seed)))
    {
        let history = history(store, seed);
        let level = Level::ALL[seed as usize % Level::ALL.len()];
        let limits = Limits {
            time: Duration::from_secs(if seed % 7 == 0 { 0 } else { 3600 }),
            memory_bytes: 1 << (seed % 13),
        };
        let limited = check_within(&history, level, &limits).ok();
        let limited = limited.filter(|it| !matches!(it, Verdict::Undecided(_)));
        let budget = &mut Budget::new(&Limits::default());
        let budgeted = match decide(&Encoded::new(&history), level, seed % 41, budget) {
            Ok(Decision::Holds) => Some(true),
            Ok(Decision::Violated(_)) => Some(false),
            Ok(Decision::Ambiguous(_)) | Err(_) => None,
        };
        let expected = definitions::holds(&history, level);
        for (counts, holds) in counts
            .iter_mut()
            .zip([limited.map(|it| it.holds()), budgeted])
        {
            assert_ne!(
                holds,
                Some(!expected),
                "{level}, seed {seed}: {}",
                history.to_json()
            );
            counts[holds.map_or(0, |it| 1 + usize::from(it))] += 1;
        }
    }
    assert!(
        counts.as_flattened().iter().all(|&it| it > cases() / 6),
        "{counts:?}"
    );
}

/// Returns a plan with two readings and two levels, all of which hold.
fn plan() -> Plan {
    let text = "0 :invoke :write [1 2]\n0 :ok :write [1 2]\n0 :invoke :read nil\n0 :ok :read [1 2]";
    let request = Request {
        levels: vec![Level::Linearizable, Level::Causal],
        ..Request::default()
    };
    Plan::new(
        Parsed::readings(text, &ReadOptions::default()).unwrap(),
        request,
    )
}

fn results(plan: &Plan) -> (Vec<&'static str>, Status) {
    let findings = plan.findings("stopped");
    let words = findings.iter().map(|(_, it)| it.summary().0);
    (words.collect(), plan.status(&findings))
}

#[test]
fn a_level_holds_only_after_all_of_its_checks() {
    let plan = plan();
    assert_eq!(plan.readings().len(), 2);
    assert_eq!(results(&plan), (vec!["undecided"; 2], Status::Fails));
    plan.run();
    assert_eq!(results(&plan), (vec!["holds"; 2], Status::Holds));
}

#[test]
fn a_panic_or_a_limit_in_one_reading_leaves_its_level_undecided() {
    for panics in [true, false] {
        let plan = plan();
        plan.run_with(|reading, level| {
            if level == Level::Causal || reading.options == plan.first_reading().options {
                return check(&reading.history, level);
            }
            assert!(!panics, "the test makes this check panic");
            Ok(Verdict::Undecided(Limit::Memory))
        });
        assert_eq!(results(&plan), (vec!["undecided", "holds"], Status::Fails));
    }
}
