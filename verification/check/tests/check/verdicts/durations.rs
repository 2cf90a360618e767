//! A search that assumes an order of timers is justified only by simulated runs that outlast those timers.

use super::toy::{self, Config, Input, Model, Timer, Toy};
use super::toy::{checks, counters, expect, expect_because, highest_count, model};
use quorate_check::{Checks, Run, Settings, SimulatedModel, Table, assumptions, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{NotFound, Undecided, Violated};
use quorate_model::{KnownBadDesign, Pattern, State};
use quorate_simulator::Time;
use quorate_simulator::fault::Kind;

const GRANTOR: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(2);
const ONE_HOLDER: &str = "one holder";
const HOLDS: &str = "every invariant after every step";
const MINUTE: u32 = 6_000;

/// The grantor's second timer, which has nothing to do with the lease and lasts a minute.
#[derive(Clone, Copy, PartialEq)]
enum Chore {
    None,
    Once,
    Periodic,
}

/// The holder has a lease of `term` ticks from its start, and the grantor takes it over after `wait` ticks.
fn untimed(term: u32, wait: u32, chore: Chore) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match (
        config.me, input,
    ) {
        (HOLDER, None) => {
            toy.phase = 1;
            fx.arm(Timer::Tick, term..=term);
        }
        (HOLDER, Some(Event::Timeout(_))) => toy.phase = 0,
        (_, None) => {
            fx.arm(Timer::Retry, wait..=wait);
            if chore != Chore::None {
                fx.arm(Timer::Tick, MINUTE..=MINUTE);
            }
        }
        (_, Some(Event::Timeout(Timer::Retry))) => toy.phase = 1,
        (_, Some(Event::Timeout(Timer::Tick))) if chore == Chore::Periodic => {
            fx.arm(Timer::Tick, MINUTE..=MINUTE);
        }
        _ => {}
    };
    let model = model(2, step).never_crashing([GRANTOR, HOLDER]);
    model.drifting(5).forget(Vec::clear)
}

fn holders(state: &State<Model>) -> usize {
    state.machines().filter(|toy| toy.phase == 1).count()
}

fn exclusive(model: Model) -> Model {
    model.always(ONE_HOLDER, |state| holders(state) < 2)
}

fn ordered(model: Model) -> Model {
    let awaited = Pattern::timers_of("Tick").at(HOLDER);
    exclusive(model).timer_waits_for(Pattern::timers_of("Retry"), awaited)
}

fn lease(term: u32, wait: u32) -> Model {
    ordered(untimed(term, wait, Chore::None))
}

fn simulated(model: Model) -> SimulatedModel<Model> {
    SimulatedModel::new(model).without_faults([Kind::Pause])
}

fn both(make: impl Fn() -> Model + Send + Sync + 'static) -> Checks {
    (checks().safety(make())).simulation("toy", move |_| simulated(make()))
}

fn alone(make: impl Fn() -> Model + Send + Sync + 'static) -> Checks {
    checks().simulation("toy", move |_| simulated(make()))
}

fn run(checks: Checks) -> Vec<Run> {
    checks.run_all(&Settings {
        runs: 6,
        ..toy::settings()
    })
}

#[track_caller]
fn expect_pass(checks: Checks) -> String {
    let runs = run(checks);
    assert!(passed(&runs), "{}", Table(&runs));
    assumptions(&runs)
}

#[test]
fn an_unrelated_long_timer_leaves_a_correct_lease_decided() {
    for chore in [Chore::Once, Chore::Periodic] {
        expect_pass(both(move || ordered(untimed(100, 120, chore))));
    }
    let periodic = || exclusive(untimed(100, 120, Chore::Periodic));
    expect_pass(alone(periodic));
    expect_pass(both(move || {
        periodic().timer_waits_for(Pattern::timers().at(GRANTOR), Pattern::timers())
    }));
    expect_pass(alone(|| {
        exclusive(untimed(100, 120, Chore::Once)).omit("timer Tick")
    }));
}

#[test]
fn long_timers_need_no_simulation_if_the_search_tries_every_order() {
    expect_pass(both(|| {
        let model = untimed(MINUTE, MINUTE, Chore::None).always("any", |_| true);
        let model = model.client([0]);
        model.sometimes("both timers fire", |state| holders(state) == 0)
    }));
}

#[test]
fn a_lease_that_outlasts_the_runs_is_undecided() {
    let reason = "timer Tick lasts 30 s";
    let busy = |model: Model| model.client([0; 3]);
    expect_because(
        &run(both(move || busy(lease(3_000, 2_500)))),
        HOLDS,
        Undecided,
        reason,
    );
    let drifting = move || busy(exclusive(untimed(3_000, 2_500, Chore::None)));
    expect_because(&run(alone(drifting)), HOLDS, Undecided, reason);

    // Only the search states the order, and the simulation excludes jumps in another way.
    let checks = checks().safety(lease(3_000, 2_500)).simulation("toy", |_| {
        let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match (
            config.me, input,
        ) {
            (HOLDER, None) => fx.arm(Timer::Tick, 3_000..=3_000),
            (_, None) => fx.arm(Timer::Retry, 2_500..=2_500),
            _ => {}
        };
        SimulatedModel::new(model(2, step).client([0])).without_faults([Kind::Jump])
    });
    expect_because(&run(checks), HOLDS, Undecided, reason);

    // The advice works: the same ratio shows the mistake.
    expect(
        &run(both(|| lease(300, 250)).only(is_simulation)),
        ONE_HOLDER,
        Violated,
    );
}

fn is_simulation(task: &dyn quorate_check::Task) -> bool {
    task.simulation().is_some()
}

#[test]
fn requests_must_outlast_the_timers() {
    let with_think = |think| {
        checks().simulation("toy", move |_| {
            simulated(lease(100, 120).client([0; 20])).think(think)
        })
    };
    let runs = run(with_think(Time::millis(20)));
    expect_because(&runs, HOLDS, Undecided, "the last request");
    expect_pass(with_think(Time::seconds(2)));
}

#[test]
fn a_request_that_waits_for_a_paused_node_is_not_a_late_request() {
    let checks = checks().simulation("toy", |_| {
        SimulatedModel::new(untimed(80, 90, Chore::None).client([0; 20]))
    });
    let runs = checks.run_all(&Settings {
        runs: 100,
        ..toy::settings()
    });
    expect_because(&runs, HOLDS, Undecided, "the last request");
}

#[test]
fn the_short_script_of_a_search_does_not_test_its_order() {
    let short = || {
        let model = || {
            let model = untimed(10, 12, Chore::None).client([0; 3]);
            model.timer_waits_for(Pattern::timers().at(GRANTOR), Pattern::timers())
        };
        checks().protocol(model).protocol(model)
    };
    expect_because(&run(short()), HOLDS, Undecided, "at most 3 requests");
    let load = |_: &mut _| simulated(lease(10, 12).client([0; 200]));
    expect_pass(short().simulation("load", load));
}

#[test]
fn an_unrelated_load_does_not_excuse_a_long_lease() {
    let load = |_: &mut _| simulated(counters(1).client([0; 200]));
    let checks = checks().protocol(|| lease(3_000, 2_500));
    let runs = run(checks.simulation("load", load));
    expect_because(&runs, HOLDS, Undecided, "a run has 20 s of faults");
}

#[test]
fn a_waiting_timer_must_fire() {
    // The holder's heartbeats postpone the takeover, and no fault interrupts them.
    let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match (
        config.me, input,
    ) {
        (HOLDER, _) => {
            fx.send(GRANTOR, toy::Message::Ask);
            fx.arm(Timer::Tick, 100..=100);
        }
        (_, Some(Event::Timeout(_))) => {}
        _ => fx.arm(Timer::Retry, 300..=300),
    };
    let checks = checks().simulation("toy", move |_| {
        SimulatedModel::new(ordered(model(2, step))).without_faults(Kind::ALL)
    });
    expect_because(&run(checks), HOLDS, Undecided, "none of the Retry timers");
}

#[test]
fn a_search_that_assumes_an_order_does_not_vouch_for_an_example() {
    let make = |is_reached| lease(100, 120).sometimes("goal", move |_| is_reached);
    let runs = run(alone(move || make(false)).safety(make(true)));
    expect_because(&runs, "goal", Undecided, "no simulated run");
}

#[test]
fn a_design_that_must_fail_does_not_vouch_for_a_premise() {
    let bad = counters(1).always("goal", |state| highest_count(state) < 2);
    let checks = checks().safety(KnownBadDesign {
        protocol: bad,
        breaks: "goal",
    });
    let checks = checks.simulation("other", |_| {
        SimulatedModel::new(counters(1).whenever("goal", |_| false, |_| true))
    });
    expect(&run(checks)[1..], "goal", Undecided);
}

#[test]
fn the_verdict_names_what_the_runs_have_left_out() {
    let text = expect_pass(both(|| ordered(untimed(100, 120, Chore::Periodic))));
    for note in ["a run has 20 s of faults", "too short for the timers Tick"] {
        assert!(text.contains(note), "{text}");
    }
    assert!(!text.contains("no simulation tests"), "{text}");

    for checks in [checks(), alone(|| counters(1))] {
        let text = expect_pass(checks.safety(lease(100, 120)));
        assert!(text.contains("no simulation tests the order"), "{text}");
    }

    let make = |requests: usize| {
        let model = counters(1).client(vec![0; requests]);
        model.sometimes("goal", |state| highest_count(state) == 4)
    };
    expect(&run(alone(move || make(0))), "goal", NotFound);
    let text = expect_pass(alone(move || make(0)).safety(make(1)).only(is_simulation));
    assert!(text.contains("no run has tested `goal`"), "{text}");
}
