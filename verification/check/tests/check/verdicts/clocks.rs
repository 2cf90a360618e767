//! A protocol that relies on durations: the order of timers in a search, and the drift of clocks in a simulation.

use super::toy::{self, Config, Input, Message, Model, Timer, Toy};
use super::toy::{checks, counterexamples, expect, expect_because, model, replay, run};
use quorate_check::{Run, Settings, SimulatedModel, Table, assumptions, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::State;
use quorate_model::Verdict::{Holds, Violated};
use quorate_simulator::fault::{Fault, Kind};
use quorate_simulator::{self as simulator, Plan, scrambled_seed};
use std::collections::BTreeSet;

const GRANTOR: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(2);
const ONE_HOLDER: &str = "one holder";
const HINT: &str = "`drifting`";

/// The holder has a lease of 100 ticks from its start, and the grantor takes it over after `wait` ticks.
fn lease(wait: u32) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        let is_holder = config.me == HOLDER;
        toy.phase = u8::from(input.is_none() == is_holder);
        match input {
            None if is_holder => fx.arm(Timer::Tick, 100..=100),
            None => fx.arm(Timer::Retry, wait..=wait),
            Some(_) => {}
        }
    };
    let model = model(2, step).never_crashing([GRANTOR, HOLDER]);
    model.always(ONE_HOLDER, |state| holders(state) < 2)
}

fn holders(state: &State<Model>) -> usize {
    state.machines().filter(|toy| toy.phase == 1).count()
}

fn reason(runs: &[Run], property: &str) -> String {
    let finding = expect(runs, property, Violated);
    finding.reason().unwrap_or_default().to_owned()
}

#[test]
fn a_counterexample_says_that_it_needs_a_timer_to_overtake_another() {
    let text = reason(&run(checks().safety(lease(110))), ONE_HOLDER);
    let overtakes = "timer Retry of n1 (110 ticks) overtakes timer Tick of n2 (100 ticks)";
    assert!(text.contains(overtakes) && text.contains(HINT), "{text}");

    // Here the grantor's timer is due first, so the bug is real.
    assert_eq!(reason(&run(checks().safety(lease(90))), ONE_HOLDER), "");

    // This property fails in either order.
    let is_free = |state: &State<Model>| state.machines().next().is_some_and(|toy| toy.phase == 0);
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None => fx.arm(Timer::Tick, 200 / config.me.0..=200 / config.me.0),
        Some(_) => toy.phase = 1,
    };
    let runs = run(checks().safety(model(2, step).always("free", is_free)));
    assert_eq!(expect(&runs, "free", Violated).length, Some(1));
    assert_eq!(reason(&runs, "free"), "");
}

/// The holder asks for a lease of 100 ticks, and the grantor takes it over `wait` ticks after the request. The holder works
/// for a command, in a timer of zero ticks. Each outputs its id.
fn requested_lease(wait: u32) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match (
        config.me, input,
    ) {
        (HOLDER, None) => {
            toy.phase = 1;
            fx.arm(Timer::Tick, 100..=100);
            fx.send(GRANTOR, Message::Ask);
        }
        (HOLDER, Some(Event::Timeout(Timer::Tick))) => toy.phase = 0,
        (HOLDER, Some(Event::Command(_))) => fx.arm(Timer::Retry, 0..=0),
        (HOLDER, Some(Event::Timeout(Timer::Retry))) if toy.phase == 1 => fx.output(2),
        (GRANTOR, Some(Event::Receive { .. })) => fx.arm(Timer::Retry, wait..=wait),
        (GRANTOR, Some(Event::Timeout(_))) => fx.output(1),
        _ => {}
    };
    model(2, step).client([0]).always(ONE_HOLDER, |state| {
        state
            .clients()
            .outputs()
            .is_sorted_by(|one, next| one >= next)
    })
}

#[test]
fn a_search_decides_a_lease_by_its_durations() {
    let searched = |wait, drift| checks().safety(requested_lease(wait).drifting(drift));
    let text = reason(&run(searched(122, 10)), ONE_HOLDER);
    assert!(
        text.contains("the drift of the clocks, or a pause"),
        "{text}"
    );
    let runs = run(searched(123, 10));
    expect(&runs, ONE_HOLDER, Holds);
    let assumed = assumptions(&runs);
    assert!(
        assumed.contains("drift by at most 10 %") && !assumed.contains("ignore"),
        "{assumed}"
    );
    expect(&run(searched(123, 11)), ONE_HOLDER, Violated);
    expect(&run(searched(1, 0)), ONE_HOLDER, Violated);

    let file = &counterexamples(&run(searched(122, 10)))[0];
    assert!(!replay(searched(122, 10), file).passed());
    assert!(replay(searched(123, 10), file).passed());
}

#[test]
fn a_search_lets_a_node_pause_beyond_its_lease() {
    let model = requested_lease(200)
        .drifting(0)
        .always("believes", |state| {
            holders(state) == 0 || state.clients().outputs().all(|node| *node != 1)
        });
    expect(&run(checks().safety(model)), "believes", Violated);
}

#[test]
fn an_omitted_timer_does_not_hold_back_a_longer_one() {
    let model = model(1, |toy, _, input, fx| match input {
        None => {
            fx.arm(Timer::Tick, 10..=10);
            fx.arm(Timer::Retry, 100..=100);
        }
        Some(Event::Timeout(Timer::Tick)) => toy.count = 2,
        Some(_) => toy.phase = 1,
    });
    let model = model
        .at_most("count", 1, toy::highest_count)
        .omit("timer Tick");
    let model = model
        .drifting(0)
        .always("idle", |state| holders(state) == 0);
    expect(&run(checks().safety(model)), "idle", Violated);
}

#[test]
fn the_timers_of_a_node_fire_in_their_order_in_a_liveness_search() {
    // There is a moment between the two timers only if the shorter one fires first.
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None => {
            fx.arm(Timer::Retry, 101..=101);
            fx.arm(Timer::Tick, 100..=100);
        }
        Some(Event::Timeout(Timer::Tick)) => toy.phase = 1,
        Some(_) => toy.count = 1,
    };
    let is_gap =
        |state: &State<Model>| state.machines().all(|toy| (toy.phase, toy.count) == (1, 0));
    let make = || model(1, step).eventually("gap", is_gap);
    expect_because(&run(checks().liveness(make())), "gap", Violated, HINT);
    let runs = run(checks().liveness(make().drifting(50)));
    expect(&runs, "gap", Holds);
    assert!(!runs[0].cuts_off_runs());
}

fn simulate(make: impl Fn() -> SimulatedModel<Model> + Send + Sync + 'static) -> Vec<Run> {
    let settings = Settings {
        runs: 60,
        ..toy::settings()
    };
    let checks = checks().simulation("toy", move |_| make().without_faults([Kind::Pause]));
    checks.run_all(&settings)
}

#[test]
fn a_lease_passes_with_exactly_the_margin_that_its_drift_needs() {
    // With 5 % of drift, 100 slow ticks take as long as 110.5 fast ones.
    let drifting = |wait| simulate(move || SimulatedModel::new(lease(wait).drifting(5)));
    expect(&drifting(110), ONE_HOLDER, Violated);
    let runs = drifting(111);
    assert!(passed(&runs), "{}", Table(&runs));
    let assumed = "clocks drift by at most 5 % and never jump (`drifting`)";
    assert!(
        assumptions(&runs).contains(assumed),
        "{}",
        assumptions(&runs)
    );

    let wider = simulate(|| SimulatedModel::new(lease(111).drifting(5)).drifting(6));
    expect(&wider, ONE_HOLDER, Violated);
    let exact = simulate(|| SimulatedModel::new(lease(101)).drifting(0));
    assert!(passed(&exact), "{}", Table(&exact));
}

#[test]
fn stated_drift_reaches_both_limits_in_ordinary_and_scrambled_runs() {
    for first in [0, scrambled_seed(0)] {
        let mut lengths = BTreeSet::new();
        for seed in first..first + 20 {
            let model = SimulatedModel::new(lease(200).drifting(20));
            for injected in simulator::run(&Plan::new(seed, 5), |_| model).faults {
                assert_ne!(injected.fault.kind(), Kind::Jump);
                if let Fault::Drift(_, length) = injected.fault {
                    lengths.insert(length);
                }
            }
        }
        assert_eq!((lengths.first(), lengths.last()), (Some(&834), Some(&1250)));
    }
}

#[test]
fn a_simulation_names_the_drift_that_it_has_without_a_statement() {
    let runs = simulate(|| SimulatedModel::new(lease(500)).without_faults([Kind::Jump]));
    let text = assumptions(&runs);
    assert!(
        text.contains("clocks run at half to twice their speed (`drifting`)"),
        "{text}"
    );
    assert!(
        text.contains("an outage lasts up to 6 s, and all faults end"),
        "{text}"
    );
}

#[test]
#[should_panic(expected = "the drift must be below 100 percent")]
fn a_clock_that_stands_still_is_refused() {
    let _ = lease(110).drifting(100);
}
