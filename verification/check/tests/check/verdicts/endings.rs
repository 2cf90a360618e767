//! A check that ends badly still has a result for every property, and does not pass.

use crate::verdicts::toy::{Model, TICKS, Timer, checks, counters, expect, expect_because};
use crate::verdicts::toy::{expect_violation, highest_count, model, run, settings};
use quorate_check::{Checks, Engine, Run, Settings, SimulatedModel, passed};
use quorate_model::Verdict::{Holds, Undecided, Violated};
use quorate_model::{Fairness, NO_FAILURE, Pattern, State, Stop};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Duration;

fn sound(model: Model) -> Model {
    model.always("safe", |_| true).eventually("runs", |_| true)
}

fn searches(make: impl Fn() -> Model) -> Checks {
    checks().safety(make()).liveness(make())
}

fn is_all_undecided(run: &Run) -> bool {
    !run.findings.is_empty() && run.findings.iter().all(|one| one.verdict == Undecided)
}

/// The first run of each engine on a node whose step blocks. Without a `timeout`, that step interrupts the check.
fn with_endless_step(timeout: Option<Duration>) -> [Run; 3] {
    let lock = Arc::new(RwLock::new(()));
    let _held = lock.write().expect("a new lock");
    let check = |engine| {
        let settings = Settings {
            timeout,
            ..settings()
        };
        let shared = (Arc::clone(&lock), Arc::clone(&settings.interrupt));
        let blocked = move || {
            let (lock, interrupt) = shared.clone();
            let model = model(1, move |_, _, input, _| {
                if input.is_some() {
                    interrupt.store(timeout.is_none(), Ordering::Relaxed);
                    drop(lock.read());
                }
            });
            sound(model.client([0]))
        };
        let checks = checks().protocol(blocked);
        let checks = checks.only(|task| task.engine() == engine);
        checks.run_all(&settings).remove(0)
    };
    let engines = [Engine::Safety, Engine::Liveness, Engine::Simulation];
    thread::scope(|scope| {
        let threads = engines.map(|engine| scope.spawn(move || check(engine)));
        threads.map(|thread| thread.join().expect("a result"))
    })
}

#[test]
fn endless_step_ends_at_the_time_limit_in_every_engine() {
    for run in with_endless_step(Some(Duration::from_secs(1))) {
        assert!(
            is_all_undecided(&run) && run.stopped == Some(Stop::Time),
            "{run:?}"
        );
    }
}

/// A time limit could end a search on a busy machine before it reaches the step.
#[test]
fn endless_step_is_named_after_an_interrupt() {
    let runs = with_endless_step(None);
    assert!(runs.iter().all(is_all_undecided), "{runs:?}");
    let findings = runs.iter().flat_map(|run| &run.findings);
    let mut reasons = findings.filter_map(|finding| finding.reason());
    assert!(
        reasons.any(|reason| reason.contains("has not returned")),
        "{runs:?}"
    );
}

/// A condition that has the value `otherwise` until the count reaches `count`, and then panics.
fn panics_at(count: u64, otherwise: bool) -> impl Fn(&State<Model>) -> bool + Copy {
    move |state| {
        assert!(highest_count(state) < count, "out of range");
        otherwise
    }
}

#[test]
fn panic_in_a_safety_property_is_a_violation_with_steps() {
    for count in [0, 2] {
        let (yes, no) = (panics_at(count, true), panics_at(count, false));
        let kinds: [&dyn Fn(Model) -> Model; 5] = [
            &|model| model.always("it", yes),
            &|model| {
                model.always_because("it", move |state| {
                    yes(state).then_some(()).ok_or_else(String::new)
                })
            },
            &|model| model.whenever("it", no, |_| true),
            &|model| model.whenever("it", |_| true, yes),
            &|model| model.sometimes("it", no),
        ];
        for kind in kinds {
            let make = || checks().safety(kind(counters(1)));
            expect_violation(make, "it", "out of range");
            assert_eq!(
                expect(&run(make()), "it", Violated).length,
                Some(count as usize)
            );
        }
    }
}

#[test]
fn panic_in_a_liveness_property_is_a_violation_with_steps() {
    for count in [0, 2] {
        let yes = panics_at(count, true);
        let kinds: [&dyn Fn(Model) -> Model; 5] = [
            &|model| model.eventually("it", yes),
            &|model| model.always_eventually("it", yes),
            &|model| model.eventually_always("it", yes),
            &|model| model.leads_to("it", yes, |_| true),
            &|model| model.leads_to("it", |_| true, yes),
        ];
        for kind in kinds {
            let make = || checks().liveness(kind(counters(1)));
            expect_violation(make, "it", "out of range");
            assert_eq!(
                expect(&run(make()), "it", Violated).length,
                Some(count as usize)
            );
        }
    }
}

#[test]
fn panic_in_a_step_is_a_violation_in_every_engine() {
    let make = || {
        checks().protocol(|| {
            let model = model(1, |_, _, input, _| assert!(input.is_none(), "out of range"));
            sound(model.client([0]))
        })
    };
    expect_violation(make, NO_FAILURE, "out of range");
    assert!(!run(make()).iter().any(Run::passed));
}

#[test]
fn panic_in_a_client_or_a_bound_leaves_a_result_in_every_engine() {
    let client = || sound(counters(1).client_fn(|_, _| panic!("out of range")));
    let bound = || sound(counters(1).bound("count", 2, panics_at(2, true)));
    for threads in [1, 3] {
        let settings = Settings {
            threads,
            ..settings()
        };
        for checks in [checks().protocol(client), searches(bound)] {
            let runs = checks.run_all(&settings);
            expect_because(&runs, "safe", Undecided, "out of range");
            expect_because(&runs, "runs", Undecided, "out of range");
            assert!(!runs.iter().any(Run::passed), "{runs:?}");
        }
    }
}

#[test]
fn two_safety_properties_with_one_name_are_undecided() {
    let model = counters(1)
        .always("it", |_| true)
        .sometimes("it", |_| false);
    expect_because(&run(checks().safety(model)), "it", Undecided, "same name");
    let model = counters(1).always(NO_FAILURE, |_| true);
    expect_because(
        &run(checks().safety(model)),
        NO_FAILURE,
        Undecided,
        "same name",
    );
}

#[test]
fn two_liveness_properties_with_one_name_are_undecided() {
    let model = counters(1)
        .eventually("it", |_| true)
        .always_eventually("it", |_| false);
    expect_because(&run(checks().liveness(model)), "it", Undecided, "same name");
}

#[test]
fn simulation_that_the_time_limit_cuts_short_is_undecided() {
    let simulation = || checks().simulation("toy", |_| SimulatedModel::new(counters(1)));
    assert!(passed(&run(simulation())));
    let runs = simulation().run_all(&Settings {
        runs: u64::MAX,
        timeout: Some(Duration::from_millis(200)),
        ..settings()
    });
    assert!(
        is_all_undecided(&runs[0]) && runs[0].stopped == Some(Stop::Time),
        "{runs:?}"
    );
    let runs = simulation().run_all(&Settings {
        runs: 0,
        ..settings()
    });
    assert!(is_all_undecided(&runs[0]), "{runs:?}");
}

#[test]
fn interrupt_between_tasks_leaves_the_later_ones_undecided() {
    let interrupt = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&interrupt);
    let begins = move |title: &str| flag.store(title.contains("liveness"), Ordering::Relaxed);
    let runs = checks().protocol(|| sound(counters(1))).run_all(&Settings {
        interrupt,
        begins: Some(Arc::new(begins)),
        ..settings()
    });
    assert!(runs.len() == 3 && runs[0].passed(), "{runs:?}");
    for run in &runs[1..] {
        assert!(
            is_all_undecided(run) && run.stopped == Some(Stop::Interrupted),
            "{run:?}"
        );
    }
    expect(&runs, "runs", Undecided);
}

#[test]
fn goal_must_be_reached_in_both_engines_and_must_last_in_the_search() {
    let check = |goal| {
        let counting = move || {
            let model = model(1, |toy, _, input, fx| {
                toy.count += u8::from(input.is_some());
                if toy.count < 5 {
                    fx.arm(Timer::Tick, TICKS);
                }
            });
            let model = model.fair(Pattern::timers(), Fairness::Weak);
            model.eventually_always("settles", move |state| highest_count(state) == goal)
        };
        let checks = checks().liveness(counting());
        run(checks.simulation("toy", move |_| SimulatedModel::new(counting())))
    };
    expect(&check(5), "settles", Holds);
    assert!(!check(6).iter().any(Run::passed));
    // A simulated run ends as soon as it sees the goal, so only the search is sure to notice that the goal is left.
    expect(&check(4), "settles", Violated);
}
