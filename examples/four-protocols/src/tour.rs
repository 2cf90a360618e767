//! The command `tour`: small checks of the four protocols and a counterexample, on one screen.
//!
//! The engines and the verdict are those of `check`. The table names only the main properties, but the tour fails unless every
//! property of every search has its expected verdict.

#[cfg(test)]
mod mutants;
mod protocols;
mod report;
#[cfg(test)]
mod tests;

use crate::unsaved_vote;
use protocols::Protocol;
use quorate_check::{
    Checks, Evidence, Run, Settings, Summary, Table, conclusion, passed, undecided_reasons,
};
use quorate_commands::{Failure, Outcome, ProgressDisplay};
use quorate_model::Trace;
use std::io::{self, Write};
use std::sync::Arc;

/// The command's line in `--help`.
pub(crate) const ABOUT: &str =
    "Check each protocol within small bounds, and show a counterexample; takes seconds";

/// The searches of one protocol: safety and liveness, in each of the two models.
const SEARCHES: usize = 4;

/// Runs the tour. If `verbose` is true, the tables of `check` follow its own.
pub(crate) fn run(verbose: bool) -> Result<Outcome, Failure> {
    let (protocols, bug) = (&protocols::ALL, unsaved_vote::checks());
    tour(protocols, bug, verbose, &mut io::stdout())
}

fn tour(
    protocols: &[Protocol],
    bug: Checks,
    verbose: bool,
    out: &mut dyn Write,
) -> Result<Outcome, Failure> {
    let progress = Arc::new(ProgressDisplay::new(SEARCHES * protocols.len()));
    let settings = settings(&progress);
    print(out, &report::header())?;
    let mut runs = Vec::new();
    for protocol in protocols {
        let own = protocol.own.checks(protocol.name).run_all(&settings);
        let actors = protocol.actors.checks(protocol.name).in_actor_model();
        let actors = actors.run_all(&settings);
        let both = [&own[..], &actors[..]].concat();
        if !passed(&both) {
            drop((settings, progress));
            return print_failures(out, &both);
        }
        let (rows, mut printed) = (report::rows(protocol, &own, &actors)?, Ok(()));
        progress.above(|| printed = print(out, &rows));
        printed?;
        runs.extend(both);
    }
    // The line of progress disappears with its last owner.
    drop((settings, progress));
    if verbose {
        print(out, &format!("\n{}", Table(&runs)))?;
    }
    print(out, &report::verdict(&runs))?;

    // With one thread, the counterexample is the same in every run.
    let runs = bug.run_all(&Settings {
        threads: 1,
        ..Settings::default()
    });
    match counterexample(&runs) {
        Some(trace) if passed(&runs) => print(out, &report::counterexample(trace))?,
        _ => return print_failures(out, &runs),
    }
    print(out, report::NEXT)?;
    Ok(Outcome::Holds)
}

/// The default settings, which report to `progress`.
fn settings(progress: &Arc<ProgressDisplay>) -> Settings {
    let (begun, shown) = (Arc::clone(progress), Arc::clone(progress));
    Settings {
        // The name of the configuration follows a colon. With it, the line would be wider than the table.
        begins: Some(Arc::new(move |task: &str| {
            begun.begin(task.split_once(':').map_or(task, |(search, _)| search));
        })),
        progress: Some(Arc::new(move |progress| shown.show(progress))),
        ..Settings::default()
    }
}

fn counterexample(runs: &[Run]) -> Option<&Trace> {
    match &runs.first()?.finding(unsaved_vote::ONE_LEADER)?.evidence {
        Some(Evidence::Trace(trace)) => Some(trace),
        _ => None,
    }
}

/// Prints the runs as `check` does, with every counterexample in full, but without advice on options that the tour lacks.
fn print_failures(out: &mut dyn Write, runs: &[Run]) -> Result<Outcome, Failure> {
    let (summary, undecided, conclusion) =
        (Summary(runs), undecided_reasons(runs), conclusion(runs));
    print(out, &format!("\n{summary}\n{undecided}{conclusion}\n"))?;
    Ok(Outcome::Refuted)
}

fn print(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    let written = out.write_all(text.as_bytes());
    written.map_err(Failure::local("printing the result"))
}
