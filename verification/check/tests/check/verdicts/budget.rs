//! A budget of steps adds the same runs on every machine, and a time limit that cuts it short is named.

use super::toy::{self, Config, Input, Timer, Toy, checks, counters, model};
use quorate_check::{
    Checks, Entry, Run, Settings, Shard, SimulatedModel, StepBudget, Table, assumptions, passed,
};
use quorate_machine::Effects;
use quorate_model::Scope;
use quorate_simulator::{
    AIMED, Campaign, Limits, Plan, RunReport, SCRAMBLED, Simulated, is_aimed, is_scrambled, run,
};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A node with a timer of one tick, which takes up to 2 000 steps in an ordinary run.
fn ticking(steps: u64) -> Checks {
    let step = |_: &mut Toy, _: &Config, _: Input, fx: &mut Effects<Toy>| {
        fx.persist(0);
        fx.arm(Timer::Tick, 1..=1);
    };
    let checks = checks().simulation("toy", move |_| SimulatedModel::new(model(2, step)));
    checks.step_budget(steps)
}

fn idle() -> Checks {
    checks().simulation("toy", |_| SimulatedModel::new(counters(1)))
}

/// The runs, the scrambled and aimed ones among them, and the steps.
fn counts(runs: &[Run]) -> [u64; 3] {
    assert!(passed(runs), "{}", Table(runs));
    let count = |name| runs[0].count(name).unwrap_or(0);
    let scrambled = count("reached: scrambled runs") + count("reached: aimed runs");
    [count("runs"), scrambled, count("steps")]
}

#[test]
fn steps_end_the_runs_at_the_same_seed_with_any_number_of_threads() {
    let counts = |threads| {
        counts(&ticking(60_000).run_all(&Settings {
            threads,
            ..toy::settings()
        }))
    };
    let [runs, scrambled, steps] = counts(1);
    assert!(
        (3..30).contains(&(runs - scrambled)),
        "{runs} runs, {scrambled} scrambled"
    );
    assert!(
        scrambled > 0 && (30_000..90_000).contains(&steps),
        "{steps} steps"
    );
    assert_eq!(counts(3), [runs, scrambled, steps]);
}

#[test]
fn short_runs_are_limited_by_their_number_and_there_is_no_budget_by_default() {
    assert_eq!(counts(&toy::run(idle().step_budget(40_000)))[..2], [40, 30]);
    assert_eq!(counts(&toy::run(idle()))[..2], [2, 0]);
}

#[test]
fn all_kinds_of_runs_take_turns_in_a_large_budget() {
    let stop = AtomicBool::new(false);
    let report = run(&Plan::new(0, 1), |_| SimulatedModel::new(counters(1)));
    let runner = move |plan: &Plan| RunReport {
        coverage: vec![
            (SCRAMBLED, is_scrambled(plan.seed).into()),
            (AIMED, is_aimed(plan.seed).into()),
        ],
        steps: 50_000,
        ..report.clone()
    };
    let planned = Limits {
        seed: 0,
        runs: 0,
        seconds: 1,
        wall: None,
        threads: 1,
        go_on: false,
        stop: &stop,
    };
    let (mut all, budget) = (
        Campaign::default(),
        StepBudget::new(u64::MAX, Shard::default()),
    );
    let interrupt = |runs| stop.store(runs == 200, Ordering::Relaxed);
    assert!(!budget.spend(&mut all, &runner, planned, &interrupt));
    let counted = [SCRAMBLED, AIMED].map(|name| all.coverage[name]);
    assert_eq!((all.runs, counted), (200, [150, 100]));
}

#[test]
fn aimed_runs_replace_a_quarter_of_the_runs_of_an_entry_in_every_shard() {
    const ENTRY: Entry = Entry {
        name: "toys",
        promise: "",
        tour: "",
        configurations: |_| Vec::new(),
        liveness: |_| Vec::new(),
        simulations: &[Simulated {
            name: "toy",
            about: "toy",
            is_mutant: false,
            run: |plan| run(plan, |_| SimulatedModel::new(counters(1))),
        }],
        refinement: None,
    };
    for (shard, expected) in [("1/1", [28, 4]), ("2/4", [7, 1])] {
        let shard: Shard = shard.parse().expect("a shard");
        let mut checks = shard.select(vec![ENTRY.checks(Scope::Quick, |_| true)]);
        let runs = checks.remove(0).run_all(&Settings {
            runs: 32,
            ..toy::settings()
        });
        assert!(passed(&runs), "{}", Table(&runs));
        let counted = ["runs", "reached: aimed runs"].map(|name| runs[0].count(name));
        assert_eq!(counted, expected.map(Some));
    }
}

#[test]
fn shards_divide_the_budget() {
    let of = |shard: &str| {
        let shard: Shard = shard.parse().expect("a shard");
        counts(&toy::run(
            shard.select(vec![idle().step_budget(40_000)]).remove(0),
        ))
    };
    let (one, other) = (of("1/2"), of("2/2"));
    assert_eq!([0, 1, 2].map(|at| one[at] + other[at]), of("1/1"));
}

#[test]
fn a_time_limit_after_the_planned_seeds_is_named_and_no_failure() {
    // The only planned run begins at once, and uses up the time.
    const LIMIT: Duration = Duration::from_secs(2);
    let made = AtomicU64::new(0);
    let slow = checks().simulation("toy", move |_| {
        if made.fetch_add(1, Ordering::Relaxed) == 0 {
            std::thread::sleep(LIMIT);
        }
        SimulatedModel::new(counters(1))
    });
    let settings = Settings {
        runs: 1,
        timeout: Some(LIMIT),
        ..toy::settings()
    };
    let runs = slow.step_budget(40_000).run_all(&settings);
    assert_eq!(counts(&runs)[..2], [1, 0]);
    let text = assumptions(&runs);
    assert!(
        text.contains("the time limit has cut the budget of steps short"),
        "{text}"
    );
}
