//! A step whose records are separate writes, as those of an adapter are, in every engine.

use crate::verdicts::toy::{self, Config, Input, Model, Toy, checks};
use quorate_check::SimulatedModel;
use quorate_machine::{Effects, Event};
use quorate_model::actors::ActorNetwork;
use quorate_model::{Bounds, Counterexample, Effect, Options, Repairs, Replay, RunModel};
use quorate_model::{Trace, TraceStep, Tuning, Verdict, What, check_covered, replay};

const ONCE: &str = "a node votes once";

/// A node that answers a request between its second and third write, unless its disk has the third.
fn voter() -> Model {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Command(vote)) if toy.phase < 3 => {
            fx.persist_separately(1);
            fx.persist_separately(2);
            fx.output(vote);
            fx.persist_separately(3);
            toy.phase = 3;
        }
        _ => {}
    };
    toy::model(1, step).client([7, 8]).bounds(Bounds {
        unsynced: 1,
        ..Bounds::default()
    })
}

fn votes_once() -> Model {
    voter().always(ONCE, |state| state.clients().outputs().count() < 2)
}

fn options() -> Options {
    Options {
        threads: 1,
        ..Options::default()
    }
}

fn syncs(trace: &Trace) -> usize {
    let steps = trace.steps.iter();
    steps.filter(|step| step.what == What::Sync).count()
}

#[test]
fn a_crash_follows_each_write_of_a_step_within_one_unsynced_step() {
    let crashes = |model: Model| {
        let names = ["none", "first", "second", "third"];
        (0..).zip(names).fold(model, |model, (disk, name)| {
            model.sometimes(name, move |state| {
                let mut nodes = state.nodes();
                nodes.any(|node| node.up().is_none() && *node.durable() == disk)
            })
        })
    };
    let mut actors = Tuning::default();
    actors.use_actors(ActorNetwork::Unordered);
    for tuning in [Tuning::default(), actors] {
        let covered = check_covered(crashes(voter()), options(), &tuning).unwrap();
        assert!(covered.report.passed(), "{:?}", covered.report);
    }
}

#[test]
fn an_answer_between_two_writes_is_found_and_replayed() {
    toy::expect_violation(|| checks().safety(votes_once()), ONCE, "");
    let runs = toy::run(checks().safety(votes_once()));
    let finding = toy::expect(&runs, ONCE, Verdict::Violated);
    // Two requests with their syncs, a crash and a restart.
    assert_eq!(finding.listed_steps(), Some(4));
}

#[test]
fn an_answer_between_two_writes_is_found_if_records_can_be_damaged() {
    let model = votes_once().damaging_records(1, Repairs::Optionally);
    let report = quorate_model::check(model, options()).unwrap();
    assert_eq!(report.property(ONCE).unwrap().verdict, Verdict::Violated);
}

/// A node that counts its requests with three writes each, and then outputs the count.
fn counter() -> Model {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if input.is_some() {
            for _ in 0..3 {
                toy.phase += 1;
                fx.persist_separately(toy.phase);
            }
            fx.output(toy.phase / 3);
        }
    };
    let model = toy::model(1, step).client([0; 3]).bounds(Bounds {
        crashes: 0,
        unsynced: 1,
        ..Bounds::default()
    });
    model.always("few", |state| state.clients().outputs().count() < 3)
}

#[test]
fn a_counterexample_with_one_sync_for_each_step_still_fails() {
    let steps = "client 0 asks n1: 0\nn1 disk has synced\n".repeat(3);
    let file = format!("configuration: toy\nviolates: few\n{steps}");
    let file: Counterexample = file.parse().unwrap();
    let Ok(Replay::Violated(trace)) = replay(counter(), &file) else {
        panic!("{:?}", replay(counter(), &file));
    };
    assert_eq!(syncs(&trace), 9);
    assert_eq!(syncs(&RunModel::new(counter()).replay(&file).unwrap()), 9);
}

#[test]
fn a_simulated_failure_with_separate_writes_is_shortened() {
    let checks = checks().simulation("toy", |_| SimulatedModel::new(counter()));
    toy::expect_because(
        &toy::run(checks),
        "few",
        Verdict::Violated,
        "whose run has 3 steps",
    );
}

#[test]
fn a_run_that_syncs_a_part_of_a_step_is_shortened() {
    let step = |what, effects| TraceStep {
        at: None,
        node: "n1".to_owned(),
        what,
        effects,
        notices: Vec::new(),
        now: None,
        application: None,
    };
    let request = |label: &str| {
        let (client, label) = (0, label.to_owned());
        step(What::Request { client, label }, Vec::new())
    };
    let sync = step(What::Sync, vec![Effect::Durable(String::new()); 2]);
    let crash = step(What::Crash { lost: Vec::new() }, Vec::new());
    let restart = step(What::Recover, Vec::new());
    let steps = [
        request("7"),
        sync.clone(),
        crash,
        restart,
        request("8"),
        sync,
    ];
    let trace = RunModel::new(votes_once()).shorten(ONCE, &steps);
    assert_eq!(syncs(&trace.unwrap()), 4);
}
