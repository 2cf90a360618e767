//! A simulation that alone tests the durations of a protocol needs runs that outlast its timers.

use super::toy::{self, Config, Input, Model, Timer, Toy};
use super::toy::{checks, counters, expect, expect_because, highest_count, model};
use quorate_check::{Checks, Run, Settings, SimulatedModel, Table, assumptions, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{NotFound, Undecided, Violated};
use quorate_model::{KnownBadDesign, State};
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

fn lease(term: u32, wait: u32) -> Model {
    exclusive(untimed(term, wait, Chore::None))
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
    expect_pass(alone(|| exclusive(untimed(100, 120, Chore::Periodic))));
    expect_pass(alone(|| {
        exclusive(untimed(100, 120, Chore::Once)).omit("timer Tick")
    }));
}

#[test]
fn long_timers_need_no_simulation_if_a_search_has_the_invariants() {
    expect_pass(both(|| {
        let model = untimed(MINUTE, MINUTE, Chore::None).always("any", |_| true);
        let model = model.client([0]);
        model.sometimes("both timers fire", |state| holders(state) == 0)
    }));
}

#[test]
fn a_lease_that_outlasts_the_runs_is_undecided() {
    let runs = run(alone(|| lease(3_000, 2_500).client([0; 3])));
    expect_because(&runs, HOLDS, Undecided, "timer Tick lasts 30 s");

    // The advice works: the same ratio shows the mistake.
    expect(&run(alone(|| lease(300, 250))), ONE_HOLDER, Violated);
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
fn a_search_vouches_for_no_example_if_only_the_simulation_has_the_invariant() {
    let runs = run(alone(|| lease(100, 120).sometimes("goal", |_| false))
        .safety(counters(1).sometimes("goal", |_| true)));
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
    let text = expect_pass(alone(|| exclusive(untimed(100, 120, Chore::Periodic))));
    for note in ["a run has 20 s of faults", "too short for the timers Tick"] {
        assert!(text.contains(note), "{text}");
    }

    let make = |requests: usize| {
        let model = counters(1).client(vec![0; requests]);
        model.sometimes("goal", |state| highest_count(state) == 4)
    };
    expect(&run(alone(move || make(0))), "goal", NotFound);
    let text = expect_pass(alone(move || make(0)).safety(make(1)).only(is_simulation));
    assert!(text.contains("no run has tested `goal`"), "{text}");
}
