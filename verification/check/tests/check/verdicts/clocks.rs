//! A protocol that relies on durations: the order of timers in a search, and the drift of clocks in a simulation.

use super::toy::{self, Config, Input, Message, Model, Timer, Toy};
use super::toy::{checks, counterexamples, expect, expect_because, model, replay, run};
use quorate_check::{Run, Settings, SimulatedModel, Summary, Table, assumptions, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{Holds, Undecided, Violated};
use quorate_model::{Pattern, State};
use quorate_simulator::fault::{Fault, Kind};
use quorate_simulator::{self as simulator, Plan, scrambled_seed};
use std::collections::BTreeSet;

const GRANTOR: NodeId = NodeId(1);
const HOLDER: NodeId = NodeId(2);
const ONE_HOLDER: &str = "one holder";
const HINT: &str = "`timer_waits_for`";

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

fn ordered(model: Model) -> Model {
    model.timer_waits_for(Pattern::timers_of("Retry"), Pattern::timers_of("Tick"))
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

#[test]
fn a_timer_that_waits_makes_the_lease_pass_in_every_search() {
    let by_node = || lease(110).timer_waits_for(Pattern::timers().at(GRANTOR), Pattern::timers());
    let runs = run(checks().safety(by_node()));
    expect(&runs, ONE_HOLDER, Holds);
    assert!(assumptions(&runs).contains("timers at n1 wait for timers"));

    let own = || checks().safety(ordered(lease(110)));
    for runs in [own(), own().in_actor_model()].map(run) {
        expect(&runs, ONE_HOLDER, Holds);
        assert!(assumptions(&runs).contains("Retry timers wait for Tick timers"));
    }
    let file = &counterexamples(&run(checks().safety(lease(110))))[0];
    assert!(replay(own(), file).passed());
}

#[test]
fn a_timer_that_waits_is_an_assumption_of_a_liveness_search() {
    // There is a moment between the end of the lease and the takeover only if the timers fire in order.
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None if config.me == HOLDER => fx.arm(Timer::Tick, 100..=100),
        None => fx.arm(Timer::Retry, 110..=110),
        Some(_) => toy.phase = 1,
    };
    let is_gap = |state: &State<Model>| state.machines().map(|toy| toy.phase).eq([0, 1]);
    let make = || model(2, step).eventually("gap", is_gap);
    expect_because(&run(checks().liveness(make())), "gap", Violated, HINT);
    let runs = run(checks().liveness(ordered(make())));
    expect(&runs, "gap", Holds);
    assert!(!runs[0].cuts_off_runs());
    assert!(assumptions(&runs).contains("Retry timers wait for Tick timers"));
}

#[test]
fn a_timer_that_waits_for_ever_leaves_the_properties_undecided() {
    let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None if config.me == GRANTOR => fx.arm(Timer::Retry, 110..=110),
        None | Some(Event::Timeout(Timer::Tick)) => {
            fx.send(GRANTOR, Message::Ask);
            fx.arm(Timer::Tick, 100..=100);
        }
        Some(_) => {}
    };
    let runs = run(checks().safety(ordered(model(2, step)).always("any", |_| true)));
    expect_because(&runs, "any", Undecided, "holds back every `timer Retry`");
}

#[test]
fn a_misspelt_timer_leaves_the_properties_undecided() {
    for (timers, others, wrong) in [("Rerty", "Tick", "Rerty"), ("Retry", "Tock", "Tock")] {
        let make = || {
            let model = model(1, |toy, _, input, fx| match input {
                None => [Timer::Retry, Timer::Tick]
                    .into_iter()
                    .for_each(|timer| fx.arm(timer, 1..=1)),
                Some(_) => toy.phase = 1,
            });
            model.timer_waits_for(Pattern::timers_of(timers), Pattern::timers_of(others))
        };
        let reason = format!("names `timer {wrong}`, which no run arms");
        let runs = run(checks().safety(make().always("any", |_| true)));
        expect_because(&runs, "any", Undecided, &reason);
        let runs = run(checks().liveness(make().eventually("fires", |state| holders(state) == 1)));
        expect_because(&runs, "fires", Undecided, &reason);
    }
    let omitting = ordered(lease(110)).omit("timer Other");
    let omitting =
        omitting.timer_waits_for(Pattern::timers_of("Retry"), Pattern::timers_of("Other"));
    expect(&run(checks().safety(omitting)), ONE_HOLDER, Holds);
}

#[test]
fn a_lasso_names_the_timer_that_waits() {
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        _ if config.me == HOLDER => fx.arm(Timer::Tick, 100..=100),
        None => fx.arm(Timer::Retry, 110..=110),
        Some(_) => toy.phase = 1,
    };
    let model = ordered(model(2, step)).eventually("takeover", |state| holders(state) == 1);
    let runs = run(checks().liveness(model));
    expect(&runs, "takeover", Violated);
    let text = Summary(&runs).to_string();
    let line = "timer Retry of n1 waits for Tick timers (`timer_waits_for`)";
    assert!(text.contains(line), "{text}");
}

#[test]
#[should_panic(expected = "`timer_waits_for` takes patterns of timers, not `syncs`")]
fn a_timer_waits_only_for_timers() {
    let _ = lease(110).timer_waits_for(Pattern::timers(), Pattern::syncs());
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
