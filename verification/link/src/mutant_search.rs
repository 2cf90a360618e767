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
//! | Raft | Logs are compared by length only. An acknowledgement from an earlier term is counted. A vote is forgotten within its term. A truncated configuration stays in effect. |
//! | ZAB | A repeated TRUNC is applied again. |
//! | Multi-Paxos | A ballot is reused after a restart. A vote overwrites the promise on disk. An acceptor answers a candidate that is behind its snapshot. |
//! | Paxos | A ballot is used before it is durable. |
//! | two-phase commit | A participant acknowledges a commit before it is durable. A vote that was lost in a crash is reported as aborted without a refusal. |

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use quorate_link::{Bounds, Ending, LINKED, Linked, PROPERTY};
use quorate_simulator::Plan;
use std::process::ExitCode;

/// The duration of faults in a run, as in `check`.
const VIRTUAL_SECONDS: u64 = 20;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let wanted = match &arguments[..] {
        [name, runs] => LINKED
            .iter()
            .find(|one| one.protocol == name)
            .zip(runs.parse().ok()),
        _ => None,
    };
    let Some((linked, runs)) = wanted else {
        eprintln!("usage: hunt-link PROTOCOL RUNS");
        return ExitCode::from(2);
    };
    let mut searches = [linked.bounds[0]].into_iter().chain(linked.large_steps);
    let searched = || searches.find_map(|bounds| search(linked, bounds));
    if let Some(found) = simulate(linked, runs).or_else(searched) {
        println!("{found}");
    }
    ExitCode::SUCCESS
}

fn simulate(linked: &Linked, runs: u64) -> Option<String> {
    (0..runs).find_map(|seed| {
        let failure = (linked.simulate)(&Plan::new(seed, VIRTUAL_SECONDS)).failure?;
        let (property, reason) = (failure.violation.property, failure.violation.reason);
        (property == PROPERTY).then(|| format!("seed {seed}: {reason}"))
    })
}

fn search(linked: &Linked, bounds: Bounds) -> Option<String> {
    let search = linked.search;
    let searched = std::panic::catch_unwind(|| search(&bounds, &|| false));
    match searched.ok()?.ending {
        Ending::Departure { reason, .. } => Some(format!("search: {reason}")),
        _ => None,
    }
}
