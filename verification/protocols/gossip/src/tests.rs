//! Simulated runs in which a replica is repaired or restored. Only about one seed in twenty has a repair.

use crate::simulation::drawn;
use quorate_simulator::{Plan, Subject, run};

const SECONDS: u64 = 20;

fn assert_passes(seed: u64) {
    let plan = Plan::new(seed, SECONDS);
    let allows_repairs = drawn(&mut plan.subject_stream()).tries_repairs();
    assert!(allows_repairs, "seed {seed} draws another configuration");
    let failure = run(&plan, drawn).failure;
    assert!(failure.is_none(), "seed {seed}: {failure:?}");
}

#[test]
fn runs_with_repairs_keep_all_properties() {
    [57, 87, 97, 293, 2001, 5848, 11793, 12978]
        .into_iter()
        .for_each(assert_passes);
}

#[test]
fn restores_are_complete_in_runs_that_allow_repairs() {
    [8, 45].into_iter().for_each(assert_passes);
}
