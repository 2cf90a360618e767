//! Checks causal broadcast, two-phase commit, Paxos and Raft.
//!
//! The commands are those of `quorate-checker`, which has all built-in protocols and takes longer to build. That program also
//! has the mutants and the proofs, and compares Paxos and Raft with their proved rules.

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
    // The shortest checks come first.
    let protocols = [
        &quorate_verify_broadcast::ENTRY,
        &quorate_verify_commit::ENTRY,
        &quorate_verify_paxos::ENTRY,
        &quorate_verify_raft::ENTRY,
    ];
    quorate_commands::command_line(|scope| {
        protocols.map(|protocol| protocol.checks(scope, |_| true))
    })
}
