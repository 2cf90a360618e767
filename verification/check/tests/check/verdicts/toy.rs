//! One machine for all tests, whose steps are given as a closure, and helpers to check it.

use quorate_check::{Checks, Finding, Run, Settings, Table, passed, write_counterexamples};
use quorate_machine::{Effects, Event, Machine, NodeId, Ticks};
use quorate_model::{Bounds, Counterexample, Replay, Scenario, State, Verdict};
use std::fs;
use std::sync::Arc;

pub(crate) const TICKS: Ticks = 50..=100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Toy {
    pub(crate) phase: u8,
    pub(crate) count: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Message {
    Ask,
    Answer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Timer {
    Retry,
    Tick,
}

/// The input of a step; `None` when the node starts.
pub(crate) type Input = Option<Event<Toy>>;

type Step = dyn Fn(&mut Toy, &Config, Input, &mut Effects<Toy>) + Send + Sync;

pub(crate) struct Config {
    pub(crate) me: NodeId,
    pub(crate) peers: Vec<NodeId>,
    step: Arc<Step>,
}

impl Machine for Toy {
    type Config = Config;
    type Command = u8;
    type Message = Message;
    type Timer = Timer;
    /// The phase in which the node restarts.
    type Record = u8;
    type Durable = u8;
    type Output = u8;

    fn apply(durable: &mut u8, record: &u8) {
        *durable = *record;
    }

    fn start(config: &Config, durable: &u8, fx: &mut Effects<Self>) -> Self {
        let mut toy = Toy {
            phase: *durable,
            count: 0,
        };
        (config.step)(&mut toy, config, None, fx);
        toy
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        (config.step)(self, config, Some(event), fx);
    }

    fn backed(_: NodeId, _: &Message, _: &u8) -> bool {
        true
    }
}

pub(crate) type Model = Scenario<Toy>;

/// Nodes that take this step, without crashes, clients or properties.
pub(crate) fn model(
    nodes: u32,
    step: impl Fn(&mut Toy, &Config, Input, &mut Effects<Toy>) + Send + Sync + 'static,
) -> Model {
    let step: Arc<Step> = Arc::new(step);
    let config = |me, all: &[NodeId]| Config {
        me,
        peers: all.iter().copied().filter(|node| *node != me).collect(),
        step: Arc::clone(&step),
    };
    Scenario::new("toy", nodes, config).bounds(Bounds {
        crashes: 0,
        ..Bounds::default()
    })
}

/// Nodes that count their requests, and a client that makes three.
pub(crate) fn counters(nodes: u32) -> Model {
    let step = |toy: &mut Toy, _: &Config, input: Input, _: &mut Effects<Toy>| {
        toy.count += u8::from(input.is_some());
    };
    model(nodes, step).client([0, 0, 0]).forget(Vec::clear)
}

pub(crate) fn counts(state: &State<Model>) -> Vec<u8> {
    state.machines().map(|toy| toy.count).collect()
}

pub(crate) fn highest_count(state: &State<Model>) -> u64 {
    counts(state).into_iter().max().unwrap_or(0).into()
}

pub(crate) fn settings() -> Settings {
    Settings {
        threads: 1,
        runs: 2,
        ..Settings::default()
    }
}

pub(crate) fn checks() -> Checks {
    Checks::new("toys")
}

pub(crate) fn run(checks: Checks) -> Vec<Run> {
    checks.run_all(&settings())
}

/// The first finding for `property`, after asserting that it has this verdict and that the check as a whole agrees.
#[track_caller]
pub(crate) fn expect<'a>(runs: &'a [Run], property: &str, verdict: Verdict) -> &'a Finding {
    let finding = runs.iter().find_map(|run| run.finding(property));
    let finding = finding.unwrap_or_else(|| panic!("no `{property}` in\n{}", Table(runs)));
    assert_eq!(finding.verdict, verdict, "{finding:?}\n{}", Table(runs));
    assert_eq!(
        passed(runs),
        verdict.is_as_it_should_be(),
        "{}",
        Table(runs)
    );
    finding
}

/// [`expect`], with a reason that contains `part`.
#[track_caller]
pub(crate) fn expect_because(runs: &[Run], property: &str, verdict: Verdict, part: &str) {
    let reason = expect(runs, property, verdict).reason().unwrap_or_default();
    assert!(reason.contains(part), "no `{part}` in `{reason}`");
}

/// The counterexamples as they are read back from their files.
pub(crate) fn counterexamples(runs: &[Run]) -> Vec<Counterexample> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let files = write_counterexamples(runs, directory.path()).expect("the files are written");
    let texts = files.iter().map(fs::read_to_string);
    let texts = texts.map(|text| text.expect("the file is read"));
    Vec::from_iter(texts.map(|text| text.parse().expect("a counterexample")))
}

#[track_caller]
pub(crate) fn replay(checks: Checks, counterexample: &Counterexample) -> Replay {
    match quorate_check::replay(checks, counterexample) {
        Some(Ok(replay)) => replay,
        other => panic!("{other:?} for\n{counterexample}"),
    }
}

/// Asserts that `property` is violated for this reason, and that every file of the check replays.
#[track_caller]
pub(crate) fn expect_violation(make: impl Fn() -> Checks, property: &str, reason: &str) {
    let runs = run(make());
    expect_because(&runs, property, Verdict::Violated, reason);
    let files = counterexamples(&runs);
    assert!(files.iter().any(|file| file.violates == property));
    for file in &files {
        assert!(!replay(make(), file).passed(), "{file}");
    }
}
