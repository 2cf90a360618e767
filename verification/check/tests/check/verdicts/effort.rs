//! The reduction of a failure has a bounded number of runs and steps.

use super::toy::{self, counters, highest_count};
use quorate_check::SimulatedModel;
use quorate_simulator::{Failure, Plan, Time, Violation, minimise, run, scrambled_seed};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[test]
fn a_scrambled_run_is_minimised_within_a_budget_of_steps() {
    let plan = Plan::new(scrambled_seed(1), 20);
    let whole = run(&plan, |_| SimulatedModel::new(counters(3)));
    assert!(whole.faults.len() > 400, "{}", whole.faults.len());
    let runs = |steps| {
        let mut report = whole.clone();
        report.steps = steps;
        // The failure needs every fault, so no attempt succeeds.
        let runner = move |plan: &Plan| {
            let mut report = report.clone();
            report.failure = plan.only.is_none().then(|| Failure {
                violation: Violation::new("all faults", String::new()),
                step: steps,
                at: Time(0),
            });
            report
        };
        minimise(&runner, &plan, 400, 0).unwrap().runs
    };
    assert_eq!([1_000, 5_000, 100_000].map(runs), [400, 100, 50]);
}

#[test]
fn a_failure_that_the_model_lacks_is_minimised_only_once() {
    let made = Arc::new(AtomicUsize::new(0));
    // Only the simulator starts a node from another disk, so the model cannot follow the failure.
    let make = || {
        let step = |toy: &mut toy::Toy, _: &toy::Config, _, _: &mut _| toy.count = toy.phase;
        let model = toy::model(3, step).always("no count", |state| highest_count(state) == 0);
        SimulatedModel::new(model).recovered(|_| 1)
    };
    let counter = Arc::clone(&made);
    toy::run(toy::checks().simulation("toy", move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        make()
    }));
    let plan = Plan::new(toy::settings().seed, 20);
    let once = minimise(&move |plan| run(plan, |_| make()), &plan, 200, 0);
    let (once, made) = (once.unwrap().runs, made.load(Ordering::Relaxed));
    // A minimisation also runs its plan before the first attempt and after the last.
    let twice = 2 * (once + 2);
    assert!((once..twice).contains(&made), "{made} and {once} runs");
}
