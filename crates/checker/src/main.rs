//! The program `quorate-checker`.

use clap::Parser;
use quorate_checker::{Command, Outcome};
use std::process::ExitCode;

// States are small allocations that threads share: with glibc's allocator a search takes longer.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Checks distributed protocols: every state, every fair behaviour, and runs under faults.
#[derive(Debug, Parser)]
#[command(name = "quorate-checker", version = quorate_origin::VERSION)]
struct Cli {
    /// Also print the tables of a check.
    #[arg(short, long, global = true)]
    verbose: bool,

    #[command(subcommand)]
    command: Command,
}

fn main() -> ExitCode {
    let Cli { verbose, command } = Cli::parse();
    let result = command.verbose(verbose).run();
    let outcome = result.unwrap_or_else(|failure| {
        let outcome = failure.outcome();
        if outcome != Outcome::Unread {
            eprintln!("quorate-checker: {failure}");
        }
        outcome
    });
    outcome.into()
}
