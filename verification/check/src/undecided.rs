//! Undecided properties: why their search stopped, and how to get a verdict.

use crate::matrix::counted;
use crate::table::bounds;
use crate::{Engine, Run};
use quorate_model::{Stop, Verdict};

const TUTORIAL: &str = concat!(
    env!("CARGO_PKG_REPOSITORY"),
    "/blob/HEAD/docs/library/tutorial.md#when-a-search-does-not-end"
);

/// The undecided properties of each run, with why it stopped, how far it got, and advice; empty if there are none.
pub fn undecided(runs: &[Run]) -> String {
    let mut text = String::new();
    for run in runs {
        let open = run.findings.iter();
        let open = open.filter(|finding| finding.verdict == Verdict::Undecided);
        let open: Vec<&str> = open.map(|finding| finding.property.as_str()).collect();
        if !open.is_empty() {
            let (protocol, part, open) = (&run.protocol, &run.part, open.join("; "));
            text += &format!("undecided: {open} ({protocol}, configuration `{part}`)\n");
            text += &format!("  {}\n", end(run));
        }
    }
    let mut limits = runs.iter().filter_map(|run| run.stopped);
    if limits.any(|stop| matches!(stop, Stop::Time | Stop::Memory | Stop::States)) {
        text += &advice();
    }
    text
}

fn end(run: &Run) -> String {
    let engine = run.engine.text();
    let size = run.count(run.engine.unit()).unwrap_or(0);
    let unit = match run.engine {
        Engine::Safety | Engine::Liveness => "states",
        Engine::Simulation | Engine::SeededBugs => run.engine.unit(),
    };
    let came = format!("after {} and {:.0} s", counted(size, unit), run.seconds);
    match run.stopped {
        Some(Stop::Violation) => {
            format!("{engine} ended at the first violation, {came}: fix that first")
        }
        Some(Stop::Interrupted) => format!("{engine} was interrupted {came}"),
        Some(stop) => {
            let within = bounds(&run.within);
            format!("{engine}: {} {came}, within {within}", stop.text())
        }
        None => format!("{engine} ended {came}"),
    }
}

fn advice() -> String {
    let release = match cfg!(debug_assertions) {
        true => " A build with --release searches some ten times as fast.",
        false => "",
    };
    format!(
        "\
Raise the limit (--timeout, --max-memory; in a test `check_in_test_within`), or make the model smaller: fewer messages in flight,
clients and crashes, a `bound` on every counter, `forget` for old answers, and timers armed only while they are needed, since they
fire at any moment.{release} More: {TUTORIAL}\n"
    )
}
