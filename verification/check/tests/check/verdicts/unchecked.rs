//! A check does not pass if a part of the model was not checked.

use crate::verdicts::toy::{Config, Input, TICKS, Timer, Toy};
use crate::verdicts::toy::{Message, Model, checks, counters, counts, expect, expect_because};
use crate::verdicts::toy::{expect_violation, highest_count, model, run, settings};
use quorate_check::{Entry, Settings, SimulatedModel, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{Holds, Refuted, Survived, Undecided, Violated};
use quorate_model::{Fairness, KnownBadDesign, NO_FAILURE, NO_SYMMETRY, Pattern, Search, State};
use quorate_model::{Scope, boxed, liveness_checks};
use std::sync::atomic::{AtomicU8, Ordering};

fn never(_: &State<Model>) -> bool {
    false
}

fn always(_: &State<Model>) -> bool {
    true
}

#[test]
fn liveness_property_given_only_to_the_safety_check_is_undecided() {
    let runs = run(checks().safety(counters(1).leads_to("served", always, never)));
    expect_because(&runs, "served", Undecided, "Checks::liveness");
}

#[test]
fn invariant_given_only_to_the_liveness_check_is_undecided() {
    let model = counters(1).eventually("runs", always).always("safe", never);
    let runs = run(checks().liveness(model));
    expect_because(&runs, "safe", Undecided, "Checks::safety");
}

#[test]
fn the_deep_scope_takes_a_smaller_configuration_for_a_property_without_a_task() {
    fn small() -> Model {
        counters(1).eventually("runs", always).always("safe", never)
    }
    let entry = Entry {
        name: "toys",
        promise: "",
        tour: "",
        configurations: |scope| match scope {
            Scope::Deep => boxed(vec![counters(2)]),
            _ => boxed(vec![counters(1), small()]),
        },
        liveness: |_| liveness_checks(vec![small()]),
        simulations: &[],
        refinement: None,
    };
    let runs = run(entry.checks(Scope::Deep, |_| true));
    assert_eq!(runs.len(), 3);
    expect(&runs, "safe", Violated);
}

#[test]
fn checks_without_a_task_or_a_property_do_not_pass() {
    assert!(!passed(&run(checks())));
    assert!(!passed(&run(checks().liveness(counters(1)))));
    assert!(passed(&run(checks().safety(counters(1)))));
}

/// Nodes whose phase is different every fourth time that they start, or that they take a request.
fn nondeterministic(at_start: bool) -> Model {
    let calls = AtomicU8::new(0);
    let model = model(1, move |toy, _, input, _| {
        if input.is_none() == at_start {
            toy.phase = u8::from(calls.fetch_add(1, Ordering::Relaxed) % 4 == 3);
        }
    });
    model.client([0]).eventually("runs", always)
}

#[test]
fn step_with_two_results_is_a_violation_that_shows_both() {
    let make = || checks().safety(nondeterministic(false));
    for part in ["not deterministic", "phase: 0", "phase: 1"] {
        expect_violation(make, NO_FAILURE, part);
    }
    let make = || checks().liveness(nondeterministic(false));
    expect_violation(make, NO_FAILURE, "not deterministic");
}

#[test]
fn start_with_two_results_is_a_violation() {
    let make = || checks().safety(nondeterministic(true));
    expect_violation(make, NO_FAILURE, "not deterministic");
    let make = || checks().liveness(nondeterministic(true));
    expect_violation(make, NO_FAILURE, "not deterministic");
}

const PERMUTATIONS: [[u8; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

#[test]
fn symmetry_does_not_hide_any_permutation_from_a_lopsided_property() {
    for bad in PERMUTATIONS {
        let model = counters(3).always("safe", move |state| counts(state) != bad);
        expect(&run(checks().safety(model.symmetric())), "safe", Violated);
    }
}

#[test]
fn symmetry_does_not_hide_any_permutation_of_a_state_beyond_the_bounds() {
    for bad in PERMUTATIONS {
        let model = counters(3).at_most("count", 1, highest_count);
        let model = model.always("safe", move |state| counts(state) != bad);
        expect(&run(checks().safety(model.symmetric())), "safe", Violated);
    }
}

#[test]
fn lopsided_bound_turns_symmetry_off() {
    for bounded in 0..2 {
        let model = counters(2)
            .at_most("count", 1, move |state| counts(state)[bounded].into())
            .always("safe", |state| highest_count(state) < 3);
        let runs = run(checks().safety(model.symmetric()));
        expect(&runs, "safe", Violated);
        assert!(runs[0].assumed[0].starts_with(NO_SYMMETRY), "{runs:?}");
    }
}

#[test]
fn model_without_a_client_is_undecided() {
    let idle = || {
        let model = model(2, |_, _, _, _| ());
        model.always("safe", always).eventually("runs", always)
    };
    let runs = run(checks().safety(idle()).liveness(idle()));
    expect_because(&runs, "safe", Undecided, "does it have a client?");
    expect_because(&runs, "runs", Undecided, "does it have a client?");
}

#[test]
fn bounds_that_exclude_the_initial_state_leave_everything_undecided() {
    let excluded = || {
        let model = counters(1).bound("nothing", 1, never);
        model.always("safe", always).eventually("runs", always)
    };
    let runs = run(checks().safety(excluded()).liveness(excluded()));
    expect_because(&runs, "safe", Undecided, "initial state");
    expect_because(&runs, "runs", Undecided, "initial state");
}

#[test]
fn violation_in_the_initial_state_is_not_outweighed_by_later_tasks() {
    let make = || {
        let broken = counters(1).always_because("safe", |_| Err("at once".to_owned()));
        checks().safety(broken).safety(counters(2))
    };
    expect_violation(make, "safe", "at once");
}

#[test]
fn misspelt_pattern_leaves_liveness_undecided() {
    let check = |kind: &str| {
        let model = model(2, |toy, config, input, fx| match input {
            None => fx.send(config.peers[0], Message::Ask),
            Some(_) => toy.count = 1,
        });
        let model = model.eventually("arrives", |state| highest_count(state) == 1);
        let lossy = model.with_liveness(|liveness| liveness.lossy(Pattern::deliveries_of(kind)));
        run(checks().liveness(lossy))
    };
    expect(&check("Ask"), "arrives", Violated);
    expect_because(&check("Aks"), "arrives", Undecided, "misspelt");
}

#[test]
fn known_bad_design_must_break_a_property_that_exists() {
    let check = |breaks| {
        let protocol = counters(1)
            .always("true", always)
            .always("small", |state| highest_count(state) < 9);
        run(checks().safety(KnownBadDesign { protocol, breaks }))
    };
    expect(&check("small"), "small", Survived);
    expect_because(&check("smal"), "smal", Undecided, "no such property");
    let protocol = counters(1).always("false", never);
    let runs = run(checks().safety(KnownBadDesign {
        protocol,
        breaks: "false",
    }));
    expect(&runs, "false", Refuted);
}

#[test]
fn liveness_is_checked_whatever_the_search_order_threads_and_symmetry() {
    // Each node has its own timer class, which a quotient by symmetry would merge.
    let model = |unfair| {
        let model = model(2, |toy, _, input, fx| {
            toy.phase ^= u8::from(input.is_some());
            fx.arm(
                crate::verdicts::toy::Timer::Tick,
                crate::verdicts::toy::TICKS,
            );
        });
        model
            .symmetric()
            .fair(Pattern::timers().at(NodeId(unfair)), Fairness::None)
            .always_eventually("ticks", |state| {
                state.machines().take(1).any(|toy| toy.phase == 1)
            })
    };
    let settings = Settings {
        threads: 3,
        search: Search::Dfs,
        ..settings()
    };
    expect(
        &checks().liveness(model(1)).run_all(&settings),
        "ticks",
        Violated,
    );
    expect(
        &checks().liveness(model(2)).run_all(&settings),
        "ticks",
        Holds,
    );
}

#[test]
fn refuted_design_does_not_check_a_property_of_the_same_name() {
    let sound = || counters(1).eventually("runs", always).always("safe", never);
    let design = KnownBadDesign {
        protocol: counters(1).always("safe", |state| highest_count(state) == 0),
        breaks: "safe",
    };
    let runs = run(checks().liveness(sound()).safety(design));
    expect_because(&runs[2..], "safe", Undecided, "Checks::safety");

    let design = counters(1).eventually("served", never);
    let design = design.with_liveness(|liveness| liveness.must_fail(1000));
    let runs = run(checks()
        .safety(counters(1).eventually("served", never))
        .liveness(design));
    expect_because(&runs[2..], "served", Undecided, "Checks::liveness");
}

#[test]
fn simulation_waits_to_see_whether_a_goal_lasts() {
    let simulate = |goal: u64| {
        let ticking = move || {
            let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
                toy.count = (toy.count + u8::from(input.is_some())) % 6;
                fx.arm(Timer::Tick, TICKS);
            };
            model(1, step).eventually_always("low", move |state| highest_count(state) <= goal)
        };
        run(checks().simulation("toy", move |_| SimulatedModel::new(ticking())))
    };
    assert!(passed(&simulate(5)));
    expect_because(
        &simulate(1),
        "progress resumes after the last fault",
        Violated,
        "low",
    );
}

#[test]
fn losses_only_while_the_receiver_is_busy_are_no_counterexample() {
    // The receiver writes for ever. The model holds messages back during each write, which a real node does not.
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Receive { .. }) => toy.count = 1,
        _ if config.me == NodeId(1) => {
            fx.send(config.peers[0], Message::Ask);
            fx.arm(Timer::Retry, TICKS);
        }
        _ => {
            fx.persist(0);
            fx.output(0);
            fx.arm(Timer::Tick, TICKS);
        }
    };
    let model = model(2, step).promises(1).forget(Vec::clear);
    let model = model.eventually("arrives", |state| highest_count(state) == 1);
    let model = model.with_liveness(|liveness| liveness.lossy(Pattern::deliveries()));
    expect(&run(checks().liveness(model)), "arrives", Holds);
}

#[test]
fn a_second_call_adds_a_premise() {
    let model = counters(1);
    let system = quorate_model::System::new(std::sync::Arc::new(counters(1)));
    let start = &stateright::Model::init_states(&system)[0];
    let property = |first, second| {
        let never = quorate_model::Property::always("never", |_, _| false);
        never.given(move |_, _| first).given(move |_, _| second)
    };
    assert!(property(false, true).is_true(start, &model));
    assert!(!property(true, true).is_true(start, &model));
}
