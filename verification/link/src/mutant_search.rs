//! The program that `cargo xtask mutants --link` runs: `hunt-link PROTOCOL RUNS`.
//!
//! It prints the first step that the rules refuse, or nothing. Any other failure of a run, such as a panic, does not
//! count, because it is not the rules that have found it.
//!
//! It uses the simulated runs, the search with two nodes and the search in large steps. These miss some bugs within the
//! proved part, because none of their runs reaches a step that the rules forbid:
//!
//! | protocol | examples |
//! |---|---|
//! | Raft | Logs are compared by length only. An append's preceding term is not compared (3 % of the runs reach that, but none of the first 100). An acknowledgement from an earlier term is counted. A vote is forgotten within its term. A truncated configuration stays in effect. |
//! | ZAB | A repeated TRUNC is applied again. |
//! | Multi-Paxos | A ballot is reused after a restart. A vote overwrites the promise on disk. An acceptor answers a candidate that is behind its snapshot. |
//! | Paxos | A ballot is used before it is durable. |
//! | two-phase commit | A participant acknowledges a commit before it is durable. A vote that was lost in a crash is reported as aborted without a refusal. |

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use quorate_check::link::{AXIOMS_HOLD, FOLLOWS_RULES};
use quorate_check::{Checks, Engine, Settings};
use quorate_model::{Scope, Verdict};
use quorate_simulator::Plan;
use std::process::ExitCode;

/// The duration of faults in a run, as in `check`.
const VIRTUAL_SECONDS: u64 = 20;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let wanted = match &arguments[..] {
        [name, runs] => Some(quorate_link::add(Checks::new(name), Scope::Quick))
            .filter(Checks::has_rules)
            .zip(runs.parse().ok()),
        _ => None,
    };
    let Some((checks, runs)) = wanted else {
        eprintln!("usage: hunt-link PROTOCOL RUNS");
        return ExitCode::from(2);
    };
    if let Some(found) = simulate(&checks, runs).or_else(|| search(checks)) {
        println!("{found}");
    }
    ExitCode::SUCCESS
}

fn simulate(checks: &Checks, runs: u64) -> Option<String> {
    let simulation = checks.tasks().iter().find_map(|task| task.simulation())?;
    (0..runs).find_map(|seed| {
        let failure = (simulation.run)(&Plan::new(seed, VIRTUAL_SECONDS)).failure?;
        let (property, reason) = (failure.violation.property, failure.violation.reason);
        (property == FOLLOWS_RULES || property == AXIOMS_HOLD)
            .then(|| format!("seed {seed}: {reason}"))
    })
}

fn search(checks: Checks) -> Option<String> {
    let searches = checks.only(|task| task.engine() == Engine::Safety);
    searches
        .run_all(&Settings::default())
        .iter()
        .find_map(|run| {
            let finding = run.finding(FOLLOWS_RULES)?;
            let reason = finding.reason()?;
            (finding.verdict == Verdict::Violated).then(|| format!("{}: {reason}", run.part))
        })
}
