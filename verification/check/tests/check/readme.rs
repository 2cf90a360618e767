//! The machine on the first screen of the README, and the counterexample that the checker finds for it.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use quorate_check::{Checks, Engine, Evidence, Run, Settings, Table, passed};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario};

/// A node that gives its only vote to the first candidate that asks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Voter {
    vote: Option<char>,
}

impl Machine for Voter {
    type Config = ();
    type Command = char;
    type Message = ();
    type Timer = ();
    type Record = char;
    type Durable = Option<char>;
    type Output = char;

    fn apply(disk: &mut Option<char>, vote: &char) {
        *disk = Some(*vote);
    }

    fn start(_: &(), disk: &Option<char>, _: &mut Effects<Self>) -> Self {
        Voter { vote: *disk }
    }

    fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let (Event::Command(candidate), None) = (event, self.vote) {
            self.vote = Some(candidate);
            fx.persist(candidate);
            fx.output_before_sync(candidate); // The bug: `fx.output` would wait for the disk.
        }
    }

    fn backed(_: NodeId, _: &(), _: &Option<char>) -> bool {
        true
    }
}

fn two_candidates(crashes: u8) -> Scenario<Voter> {
    Scenario::<Voter>::new("two candidates", 1, |_me, _nodes| ())
        .bounds(Bounds {
            crashes,
            ..Bounds::default()
        })
        .client(['A'])
        .client(['B'])
        .always("a node votes once", |state| {
            state.clients().outputs().count() <= 1
        })
}

fn check(crashes: u8) -> Vec<Run> {
    let settings = Settings {
        threads: 1,
        runs: 3,
        ..Settings::for_tests()
    };
    let checks = Checks::new("voter").protocol(move || two_candidates(crashes));
    checks.run(&settings).unwrap()
}

/// The content of the README's first code block in `language`.
fn readme_block(language: &str) -> String {
    let readme = std::fs::read_to_string("../../README.md").unwrap();
    let (_, rest) = readme.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

#[test]
fn readme_quotes_this_machine() {
    let source = include_str!("readme.rs");
    // The README leaves some items out, so each paragraph is compared on its own.
    let block = readme_block("rust");
    let parts = block.split("    // ...\n").map(str::trim_end);
    for part in parts {
        assert!(source.contains(part), "not in this file:\n{part}");
    }
}

#[test]
fn readme_shows_the_counterexample_that_the_checker_prints() {
    let runs = check(1);
    let safety = runs.iter().filter(|run| run.engine == Engine::Safety);
    let mut findings = safety.flat_map(|run| &run.findings);
    let finding = findings.find(|finding| finding.property == "a node votes once");
    let Some(Evidence::Trace(trace)) = &finding.unwrap().evidence else {
        panic!("no counterexample:\n{}", Table(&runs));
    };
    assert!(!passed(&runs));
    let (shown, printed) = (readme_block("text"), Table(&runs).to_string());
    assert!(shown.contains(trace.to_string().trim_end()), "{printed}");
    assert!(printed.contains(&shown), "{printed}");
}

#[test]
fn the_bug_needs_a_crash() {
    let runs = check(0);
    assert!(passed(&runs), "{}", Table(&runs));
}
