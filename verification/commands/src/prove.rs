//! `prove`: proves the rules of protocols for any number of nodes, with z3.

mod report;
#[cfg(test)]
mod tests;

use self::report::Proved;
use crate::check::write_file;
use crate::explore::ShowArgs;
use crate::interrupt::on_interrupt;
use crate::invocation::program;
use crate::output::stdout;
use crate::protocols::{chosen, names};
use crate::{Failure, Outcome};
use clap::Args;
use quorate_check::Checks;
use quorate_model::Scope;
use quorate_proof::{Proof, Rules, Solver, prove};
use std::fs;
use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Options of `prove`.
#[derive(Debug, Args)]
#[command(after_help = help())]
pub struct ProveArgs {
    /// The protocol; all that have rules by default.
    protocol: Option<String>,

    /// Print every property, invariant, action and guard with its verdict; as -v does.
    #[arg(long)]
    tables: bool,

    /// The program z3.
    #[arg(long, value_name = "PROGRAM", default_value = "z3")]
    solver: PathBuf,

    /// The work that z3 may spend on one attempt at an obligation, in its own units.
    #[arg(long, value_name = "UNITS", default_value_t = Solver::default().rlimit, value_parser = clap::value_parser!(u32).range(1..))]
    rlimit: u32,

    /// Give up one attempt at an obligation after this many seconds; it is then undecided.
    #[arg(long, value_name = "SECONDS", default_value_t = Solver::default().timeout.as_secs(), value_parser = crate::whole_seconds)]
    timeout: u64,

    /// The length of the runs in which every action and premise must be reached. In one round every node may take every
    /// action once.
    #[arg(long, value_name = "NUMBER", default_value_t = Solver::default().rounds)]
    rounds: NonZeroUsize,

    /// Solver processes at a time; as many as there are cores by default.
    #[arg(long)]
    threads: Option<NonZeroUsize>,

    /// Also write the results to this file, as a JSON array.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,

    /// Also write the results to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,

    #[command(flatten)]
    show: ShowArgs,
}

fn help() -> String {
    format!(
        "\
This proves a protocol's rules, not its code. It needs the program z3.

Examples:
  {program} prove
  {program} prove --tables --junit proofs.xml

Exit status: 0 if everything is proved; 1 if something fails or is undecided; 4 if z3 cannot be run; 130 after SIGINT \
or SIGTERM.",
        program = program()
    )
}

impl ProveArgs {
    /// Makes the command print its tables if `verbose` is true.
    #[must_use]
    pub fn verbose(mut self, verbose: bool) -> Self {
        self.tables |= verbose;
        self
    }

    /// Proves the [rules](Checks::rules) of the protocols.
    ///
    /// # Errors
    ///
    /// If no protocol has rules, rules are invalid, z3 cannot be run, or a result cannot be written.
    pub fn try_run<T: Into<Vec<Checks>>>(
        self,
        protocols: impl Fn(Scope) -> T,
    ) -> Result<Outcome, Failure> {
        self.run(&|| protocols(Scope::Quick).into())
    }

    fn run(self, protocols: &dyn Fn() -> Vec<Checks>) -> Result<Outcome, Failure> {
        // No ending may leave the green report of an earlier run behind. Errors show when the results are written.
        for file in self.files().filter(|file| is_regular(file)) {
            let _ = fs::write(file, "");
        }
        let all = self.wanted(protocols())?;
        let planned = |(protocol, rules, unlinked): &(String, Rules, String)| Proved {
            protocol: protocol.clone(),
            unlinked: unlinked.clone(),
            proof: Proof::planned(rules),
            duration: Duration::ZERO,
        };
        let mut results = Vec::from_iter(all.iter().map(planned));
        // A pipe or a terminal would get both versions.
        let is_new = |file: &Path| file != Path::new("-") && !file.exists();
        if self.files().all(|file| is_regular(file) || is_new(file)) {
            self.write(&results, "")?;
        }
        let solver = self.solver()?;
        let version = match solver.version() {
            Err(_) if solver.interrupt.load(Ordering::Relaxed) => return Ok(Outcome::Interrupted),
            version => version.map_err(|error| Failure::Fault(error.to_string()))?,
        };
        for ((protocol, rules, _), result) in all.iter().zip(&mut results) {
            let begun = Instant::now();
            let proof = prove(rules, &solver);
            result.proof = proof.map_err(|error| Failure::Fault(format!("{protocol}: {error}")))?;
            result.duration = begun.elapsed();
        }
        let written = self.write(&results, &version);
        let text = report::text(&results, &version, self.tables);
        let printed = stdout().write_all(text.as_bytes());
        written.and(printed.map_err(Failure::local("printing the result")))?;
        let outcome = match results.iter().all(|one| one.proof.passed()) {
            _ if solver.interrupt.load(Ordering::Relaxed) => Outcome::Interrupted,
            true => Outcome::Holds,
            false => Outcome::Refuted,
        };
        let proofs = results
            .iter()
            .map(|one| (one.protocol.as_str(), &one.proof));
        self.show.show(proofs, &solver.interrupt).map(|()| outcome)
    }

    /// The selected protocols with their rules, and the notes on rules that have no link.
    fn wanted(&self, mut all: Vec<Checks>) -> Result<Vec<(String, Rules, String)>, Failure> {
        let name = self.protocol.as_deref();
        let is_known = name.is_some_and(|name| all.iter().any(|one| one.is_called(name)));
        all.retain(Checks::has_rules);
        if all.is_empty() {
            let text = "no protocol has rules to prove; add them with `Checks::rules`";
            return Err(Failure::Usage(text.to_owned()));
        }
        let known = names(&all);
        let chosen = match chosen(all, name) {
            Ok(chosen) if !chosen.is_empty() => chosen,
            Err(failure) if !is_known => return Err(failure),
            _ => {
                let selected = name.unwrap_or("the default selection");
                let text = format!("{selected} has no rules to prove; these have: {known}");
                return Err(Failure::Usage(text));
            }
        };
        let sets = chosen.iter().flat_map(Checks::rule_sets);
        Ok(sets
            .map(|(name, make, note)| (name, make(), note))
            .collect())
    }

    fn solver(&self) -> Result<Solver, Failure> {
        let mut solver = Solver::default();
        solver.program.clone_from(&self.solver);
        solver.rlimit = self.rlimit;
        solver.rounds = self.rounds;
        solver.timeout = Duration::from_secs(self.timeout);
        solver.threads = self.threads.unwrap_or(solver.threads);
        solver.interrupt = on_interrupt()?;
        Ok(solver)
    }

    fn files(&self) -> impl Iterator<Item = &Path> {
        self.json.iter().chain(&self.junit).map(PathBuf::as_path)
    }

    fn write(&self, results: &[Proved], version: &str) -> Result<(), Failure> {
        let write = |file: &Option<PathBuf>, text: String| match file {
            Some(file) => write_file(file, &text)
                .map_err(Failure::local(format!("writing {}", file.display()))),
            None => Ok(()),
        };
        let json = write(&self.json, report::json(results, version));
        json.and(write(&self.junit, report::junit(results)))
    }
}

fn is_regular(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|kind| kind.is_file())
}
