//! The `quorate` command.
//!
//! This file parses the command line, sends the log to standard error and turns the outcome into an exit
//! status. Each command is a file of [`commands`]; what a command prints on standard output is its result,
//! fit for a pipe.

#![cfg_attr(
    not(test),
    deny(
        clippy::print_stderr,
        reason = "it panics on a full volume; use `note!`"
    )
)]

/// Writes a line to standard error, and ignores a failure.
macro_rules! note {
    ($($text:tt)*) => {
        quorate_process::log::line(format_args!($($text)*))
    };
}

mod arguments;
mod commands;
mod features;
mod grammar;
#[cfg(all(test, feature = "checker", feature = "collector", feature = "tools"))]
mod manual;
mod spans;

use std::process::ExitCode;

use quorate_process::log;
use quorate_tool_support::Outcome;
use tracing_subscriber::EnvFilter;

// Decoding small messages costs less CPU with it than with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Variable that overrides `-v` with a full `tracing` filter.
const LOG_VARIABLE: &str = "QUORATE_LOG";

fn main() -> ExitCode {
    quorate_coordination::program::init();
    if let Some(commit) = quorate_origin::COMMIT {
        quorate_process::metrics::set_commit(commit);
    }
    let mut cli = grammar::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let (export, spans) = spans::export(&mut cli.command);
    start_log(cli.verbose, spans);
    let outcome = cli.command.run(cli.verbose > 0).unwrap_or_else(|failure| {
        tracing::debug!(?failure);
        let outcome = failure.outcome();
        if outcome != Outcome::Unread {
            log::last_line(format_args!("quorate: {failure}"));
        }
        outcome
    });
    drop(export);
    log::flush();
    outcome.into()
}

fn start_log(verbose: u8, spans: Option<log::SpanLayer>) {
    let level = match verbose {
        0 => "warn",
        1 => "info",
        2 => "debug",
        _ => "trace",
    };
    let filter = EnvFilter::try_from_env(LOG_VARIABLE).unwrap_or_else(|_| EnvFilter::new(level));
    log::init_tracing(filter, spans).expect("the process has no subscriber yet");
}
