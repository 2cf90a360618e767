//! The checker that `cargo xtask mutants --generated` builds with all generated mutants.
//!
//! The program has the usual commands, so `QUORATE_MUTANT=NUMBER mutation-checker check raft` shows the counterexample to a mutant.
//! The measurement uses two more, which print fields that are separated by tabs:
//!
//! ```text
//! mutation-checker tasks PROTOCOL                the title of each task of the default check, one in a line
//! mutation-checker task PROTOCOL INDEX SECONDS   runs one of them on one thread, with a limit on CPU time
//!     passed | violated | unreached | undecided <tab> CPU seconds <tab> the property or the reason
//!     NUMBER <tab> true | false                  for each executed mutant: whether its result differed
//! ```

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use quorate_check::{Checks, Entry, Run, Settings, passed};
use quorate_model::{Scope, Verdict};
use std::cell::Cell;
use std::process::{self, ExitCode};
use std::thread;
use std::time::Duration;

// States are small allocations, so a search takes longer with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Several tasks run at a time, and none of the unchanged protocols needs a tenth of this.
const MEMORY_MAX_BYTES: u64 = 4 << 30;

static PROTOCOLS: &[&Entry] = &[
    #[cfg(feature = "raft")]
    &quorate_verify_raft::ENTRY,
    #[cfg(feature = "paxos")]
    &quorate_verify_paxos::ENTRY,
    #[cfg(feature = "commit")]
    &quorate_verify_commit::ENTRY,
    #[cfg(feature = "broadcast")]
    &quorate_verify_broadcast::ENTRY,
    #[cfg(feature = "multi-paxos")]
    &quorate_verify_multi_paxos::ENTRY,
    #[cfg(feature = "zab")]
    &quorate_verify_zab::ENTRY,
];

fn main() -> ExitCode {
    let mutant = match quorate_mutation_switch::chosen() {
        Ok(mutant) => mutant,
        Err(invalid) => {
            eprintln!("{invalid}");
            return ExitCode::from(2);
        }
    };
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    let done = match arguments[..] {
        ["tasks", protocol] => list(protocol),
        ["task", protocol, index, seconds] => run(protocol, index, seconds),
        _ => return ordinary_command(mutant),
    };
    if done.is_none() {
        eprintln!("this build has no such protocol or task: {arguments:?}");
        return ExitCode::from(2);
    }
    ExitCode::SUCCESS
}

fn ordinary_command(mutant: Option<usize>) -> ExitCode {
    let status = quorate_commands::command_line(|scope| {
        Vec::from_iter(PROTOCOLS.iter().map(|one| one.checks(scope, |_| true)))
    });
    // A pass would otherwise look like a survivor.
    let is_executed = |mutant| quorate_mutation_switch::executed().any(|(one, _)| one == mutant);
    if let Some(mutant) = mutant.filter(|mutant| !is_executed(*mutant)) {
        eprintln!("mutant {mutant} was never executed, or this build has no such mutant");
        return ExitCode::from(2);
    }
    status
}

fn default_checks(protocol: &str) -> Option<Checks> {
    let entry = PROTOCOLS.iter().find(|entry| entry.name == protocol)?;
    Some(entry.checks(Scope::Quick, |_| true))
}

fn list(protocol: &str) -> Option<()> {
    for task in default_checks(protocol)?.tasks() {
        println!("{protocol}, {}: {}", task.engine().text(), task.part());
    }
    Some(())
}

fn run(protocol: &str, index: &str, seconds: &str) -> Option<()> {
    let index: usize = index.parse().ok()?;
    let cpu_max = Duration::from_secs(seconds.parse().ok()?);
    thread::spawn(move || enforce_limits(cpu_max));
    let next = Cell::new(0);
    let checks = default_checks(protocol)?.only(|_| next.replace(next.get() + 1) == index);
    checks.tasks().first()?;
    let runs = checks.run_all(&Settings {
        threads: 1,
        ..Settings::default()
    });
    let (outcome, reason) = outcome(&runs);
    // The lock keeps `enforce_limits` from printing a second result.
    let _stdout = std::io::stdout().lock();
    report(outcome, reason);
    for (mutant, differed) in quorate_mutation_switch::executed() {
        println!("{mutant}\t{differed}");
    }
    process::exit(0)
}

/// The strongest finding of the runs, with its property.
fn outcome(runs: &[Run]) -> (&'static str, &str) {
    if passed(runs) {
        return ("passed", "");
    }
    let failures = [
        (Verdict::Violated, "violated"),
        (Verdict::NotFound, "unreached"),
        (Verdict::Survived, "unreached"),
        (Verdict::Undecided, "undecided"),
    ];
    let first = failures.into_iter().find_map(|(verdict, outcome)| {
        let mut findings = runs.iter().flat_map(|run| &run.findings);
        let finding = findings.find(|finding| finding.verdict == verdict)?;
        Some((outcome, finding.property.as_str()))
    });
    first.unwrap_or(("undecided", "the check has no finding"))
}

/// Ends the process at a limit. The checker's own limits are not enough, because a mutant can loop within one step.
fn enforce_limits(cpu_max: Duration) {
    let reason = loop {
        thread::sleep(Duration::from_millis(100));
        if cpu_time() > cpu_max {
            break "the limit on CPU time";
        }
        if quorate_process::memory::resident_bytes() > Some(MEMORY_MAX_BYTES) {
            break "the limit on memory";
        }
    };
    let _stdout = std::io::stdout().lock();
    report("undecided", reason);
    process::exit(0)
}

fn report(outcome: &str, reason: &str) {
    let reason = reason.replace(['\t', '\n'], " ");
    println!("{outcome}\t{}\t{reason}", cpu_time().as_secs_f64());
}

fn cpu_time() -> Duration {
    quorate_process::processes::cpu_time(process::id()).unwrap_or_else(|error| {
        eprintln!("cannot read the CPU time: {error}");
        process::exit(2)
    })
}
