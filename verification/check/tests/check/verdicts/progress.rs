//! The verdict of a simulation names the liveness properties that its runs have tested, and the faults that they lacked.

use super::toy::{
    self, Config, Input, Message, Model, Toy, checks, counters, highest_count, model,
};
use quorate_check::{Run, Settings, SimulatedModel, Table, assumptions, covered, passed};
use quorate_machine::{Effects, Event};
use quorate_simulator::Time;
use quorate_simulator::fault::Kind;

fn run(make: impl Fn() -> SimulatedModel<Model> + Send + Sync + 'static) -> Vec<Run> {
    let settings = Settings {
        runs: 20,
        ..toy::settings()
    };
    let runs = checks()
        .simulation("toy", move |_| make())
        .run_all(&settings);
    assert!(passed(&runs), "{}", Table(&runs));
    runs
}

#[test]
fn progress_is_claimed_only_if_a_liveness_property_was_tested() {
    let runs = run(|| SimulatedModel::new(counters(1)));
    assert!(!Table(&runs).to_string().contains("progress once healed"));
    assert!(assumptions(&runs).contains("progress is not checked"));

    let runs = run(|| {
        SimulatedModel::new(
            counters(1).eventually("a node runs", |state| state.machines().count() > 0),
        )
    });
    assert!(Table(&runs).to_string().contains("progress once healed"));
    assert!(!assumptions(&runs).contains("progress is not checked"));
    let text = covered(&runs);
    assert!(
        text.contains("progress after the last fault: `a node runs`"),
        "{text}"
    );
}

#[test]
fn a_leads_to_property_counts_only_in_runs_with_its_cause() {
    let runs = run(|| {
        SimulatedModel::new(counters(2).leads_to(
            "three",
            |state| highest_count(state) == 3,
            |_| true,
        ))
    });
    let tested = runs[0].count("reached: progress: three");
    assert!(
        tested.is_some_and(|runs| (1..20).contains(&runs)),
        "{tested:?}"
    );
}

#[test]
fn the_faults_that_no_run_had_are_assumptions() {
    let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(_)) = input {
            fx.send(config.peers[0], Message::Ask);
        }
    };
    let nodes = move || model(2, step).client([0; 200]).forget(Vec::clear);
    let all = assumptions(&run(move || SimulatedModel::new(nodes())));
    assert!(all.contains("faults left out: lost-disk"), "{all}");
    assert!(!all.contains("no node crashes"), "{all}");

    let lossless = assumptions(&run(move || {
        SimulatedModel::new(nodes().ordered_without_losses())
    }));
    assert!(lossless.contains("no node crashes"), "{lossless}");
    assert!(
        lossless.contains("left out: loss, duplication, replay, partition"),
        "{lossless}"
    );

    let timed = assumptions(&run(move || {
        SimulatedModel::new(nodes()).without_faults([Kind::Jump])
    }));
    assert!(
        timed.contains("faults left out: jump, lost-disk"),
        "{timed}"
    );
}

#[test]
fn a_goal_that_was_reached_only_before_the_faults_ended_shows_no_progress() {
    let runs = run(|| {
        let model = counters(1).eventually("one", |state| highest_count(state) == 1);
        SimulatedModel::new(model).without_faults(Kind::ALL)
    });
    assert!(assumptions(&runs).contains("progress is not checked"));
}

#[test]
fn a_short_timeout_does_not_include_the_pauses_of_the_clients() {
    let runs = run(|| {
        let model = counters(1).eventually_always("up", |state| state.machines().count() > 0);
        let model = SimulatedModel::new(model).think(Time::seconds(10));
        model.liveness_timeout(Time::millis(100))
    });
    assert_eq!(runs[0].count("reached: progress: up"), Some(20));
}

#[test]
fn a_node_outside_the_core_counts_as_a_crash() {
    let runs = run(|| {
        SimulatedModel::new(counters(2))
            .without_faults(Kind::ALL)
            .core(1)
    });
    assert!(!assumptions(&runs).contains("no node crashes"));
}

#[test]
fn a_goal_that_a_lost_request_reaches_is_noticed() {
    let make = |_: &mut _| {
        let model = model(2, |_, _, _, _| {}).client([0; 40]);
        let model = model.eventually("asked", |state| state.clients().seen().len() == 40);
        let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Loss);
        SimulatedModel::new(model).without_faults(others)
    };
    for seed in 0..200 {
        let report = quorate_simulator::run(&quorate_simulator::Plan::new(seed, 5), make);
        assert_eq!(report.failure, None, "{}", report.outcome());
    }
}
