//! Checks causal broadcast, two-phase commit, Paxos and Raft. `tour` does so in seconds, and `check unsaved-vote` shows
//! the counterexample to a bug.
//!
//! The other commands are those of `quorate-checker`, which has all built-in protocols and takes longer to build. That program also
//! has the mutants and the proofs, and compares Paxos and Raft with their proved rules.

mod tour;
mod unsaved_vote;

use quorate_check::{Checks, Entry};
use quorate_model::Scope;
use quorate_verify_broadcast as broadcast;
use quorate_verify_commit as commit;
use quorate_verify_paxos as paxos;
use quorate_verify_raft as raft;
use std::io::Write;
use std::process::ExitCode;

// States are small allocations that threads share, so a search takes longer with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == "prove")
    {
        eprintln!(
            "the proofs are in another program: cargo run --release -p quorate-checker -- prove"
        );
        return ExitCode::from(2);
    }
    let status = quorate_commands::command_line_with(protocols, "tour", tour::ABOUT, tour::run);
    if std::env::args_os().len() == 1 && status == ExitCode::SUCCESS {
        // The reader may have closed the output.
        let _ = writeln!(
            std::io::stdout(),
            "\nTo see a counterexample, check Raft without a saved vote (or explore it in a browser):\n  \
             cargo run --release -p four-protocols -- check {}",
            unsaved_vote::NAME
        );
    }
    status
}

/// The shortest checks come first.
fn protocols(scope: Scope) -> Vec<Checks> {
    let checks = |protocol: &Entry| protocol.checks(scope, |_| true);
    vec![
        checks(&broadcast::ENTRY)
            .playground(broadcast::playground)
            .small(broadcast::small),
        checks(&commit::ENTRY)
            .playground(commit::playground)
            .small(commit::small),
        checks(&paxos::ENTRY)
            .playground(paxos::playground)
            .small(paxos::small),
        checks(&raft::ENTRY)
            .playground(raft::playground)
            .small(raft::small),
        unsaved_vote::checks(),
    ]
}
