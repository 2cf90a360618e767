//! `simulate`: protocols in virtual time, under seeded random faults.
//!
//! Progress goes to standard error; the result goes to standard output, as text or as JSON. A failure is reported with
//! its seed, the fewest faults that still show it, the end of its log, and the command that runs it again. If the run has
//! a model, the fewest steps that show the failure follow.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use clap::{Args, Command};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_check::{Checks, IDLE, REQUESTS, Shard, Task, file_stem};
use quorate_model::{Counterexample, Trace, Watchdog};
use quorate_simulator::{
    Campaign, DETERMINISTIC, Keep, Limits, Minimal, Plan, RunReport, Runner, Time, campaign,
    minimise,
};
use serde_json::{Value, json};

use crate::interrupt::on_interrupt;
use crate::invocation::{program, quoted, without_options};
use crate::output::stdout;
use crate::protocols::{Protocols, ScopeName};
use crate::{Failure, Outcome};

/// Seeds, if the command line does not say how many.
const RUNS: u64 = 100;
/// Seeds of a protocol whose clients make few requests in a run: faults seldom meet them, and a run is short.
const RUNS_OF_FEW_REQUESTS: u64 = 2_000;
const FEW_REQUESTS: u64 = 20;
/// Runs that making a failure small may take.
const MINIMISE_RUNS: usize = 400;

/// Options of `simulate`.
#[derive(Debug, Args)]
#[command(after_help = help())]
pub struct SimulateArgs {
    /// The protocol; by default all, except mutants and known-bad designs.
    protocol: Option<String>,

    /// The scope to take the simulations from.
    #[arg(long, value_enum, default_value_t)]
    scope: ScopeName,

    /// Only the simulations whose description contains this.
    #[arg(long, value_name = "NAME")]
    configuration: Option<String>,

    /// The first seed: it decides everything that happens in a run.
    #[arg(long, default_value_t = 0)]
    seed: u64,

    /// Number of seeds: 100 by default, or 2000 for a protocol whose clients make few requests in a run (but not with --shard).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,

    /// Run only part I of N of the seeds, as in 2/4.
    #[arg(long, value_name = "I/N", conflicts_with_all = ["only", "until", "log"])]
    shard: Option<Shard>,

    /// How long faults are injected in each run, in virtual seconds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,

    /// Begin no run after this many seconds on the wall clock; the result says how many seeds were run.
    #[arg(long, value_name = "SECONDS", value_parser = crate::whole_seconds)]
    timeout: Option<u64>,

    /// Threads, each with a run of its own; as many as there are cores by default.
    #[arg(long)]
    threads: Option<NonZeroUsize>,

    /// Go on after a failure.
    #[arg(long)]
    keep_going: bool,

    /// One run with only these of its faults, by their numbers; "none" for none.
    #[arg(long, value_name = "N,N,...", value_parser = numbers)]
    only: Option<Numbers>,

    /// One run whose faults end at this moment, in virtual microseconds.
    #[arg(long, value_name = "MICROSECONDS")]
    until: Option<u64>,

    /// How many lines of the log of a failing run are shown.
    #[arg(long, value_name = "LINES", default_value_t = 40)]
    events: usize,

    /// One run, with its whole log on standard output.
    #[arg(long)]
    log: bool,

    /// Write the sequence diagram of a shortened failure, and its file for `check --replay` and the explorer, to this directory.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["only", "until", "log"])]
    diagrams: Option<PathBuf>,

    /// Print the result as JSON.
    #[arg(long)]
    json: bool,

    /// List the protocols; simulate nothing.
    #[arg(long)]
    list: bool,
}

/// Numbers of faults.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Numbers(Vec<usize>);

fn numbers(text: &str) -> Result<Numbers, String> {
    if text == "none" {
        return Ok(Numbers(Vec::new()));
    }
    let parsed = text.split(',').map(|number| number.trim().parse());
    let parsed: Result<Vec<usize>, _> = parsed.collect();
    parsed.map(Numbers).map_err(|error| error.to_string())
}

fn help() -> String {
    format!(
        "\
Examples:
  {program} simulate
  {program} simulate --runs 10000 --timeout 600
  {program} simulate --seed 17 --runs 1
  {program} simulate --list

Exit status: 0 if everything held in every run; 1 if not; 130 after an interrupt.",
        program = program()
    )
}

/// A simulation that the command line can name.
struct Simulated<'a> {
    name: &'a str,
    protocol: &'a Checks,
    about: &'a str,
    run: &'a Runner,
    task: &'a dyn Task,
    /// Whether it is left out unless it is named: it must fail, or its protocol is optional.
    is_optional: bool,
    /// The beginning of a command that runs it again.
    again: String,
}

impl SimulateArgs {
    /// Runs the simulations.
    pub(crate) fn run(self, protocols: Protocols<'_>) -> Result<Outcome, Failure> {
        let all = protocols(self.scope.into());
        let all = self.simulations(&all);
        if all.is_empty() {
            let message = "there is no simulation in this scope; add one with `Checks::protocol` or `Checks::simulation`";
            return match self.list {
                true => print(&format!("{message}\n")).map(|()| Outcome::Holds),
                false => Err(Failure::Usage(message.to_owned())),
            };
        }
        if self.list {
            return print(&list(&all)).map(|()| Outcome::Holds);
        }
        let chosen = self.chosen(all)?;
        if self.only.is_some() || self.until.is_some() || self.log {
            let [simulated] = &chosen[..] else {
                let message = "--only, --until and --log apply to a single run: name its protocol, and its \
                               --configuration if there are several";
                return Err(Failure::Usage(message.to_owned()));
            };
            return self.one(simulated);
        }
        let interrupt = on_interrupt()?;
        let mut results = Vec::new();
        for one in &chosen {
            results.push(self.many(one, &interrupt));
            if interrupt.load(Ordering::Relaxed) {
                break;
            }
        }
        let is_interrupted = interrupt.load(Ordering::Relaxed);
        let text = if self.json {
            let all: Vec<Value> = results.iter().map(|found| self.to_json(found)).collect();
            format!("{:#}\n", Value::Array(all))
        } else {
            results.iter().map(|found| self.to_text(found)).collect()
        };
        print(&text)?;
        if let Some(directory) = &self.diagrams {
            let attempt = format!("writing a counterexample to {}", directory.display());
            write_files(&results, directory).map_err(Failure::local(attempt))?;
        }
        if is_interrupted {
            eprintln!("interrupted: this is what is known so far");
            return Ok(Outcome::Interrupted);
        }
        let failed = results
            .iter()
            .any(|found| !found.campaign.failures.is_empty());
        Ok(if failed {
            Outcome::Refuted
        } else {
            Outcome::Holds
        })
    }

    /// Every simulation of these protocols.
    fn simulations<'a>(&self, protocols: &'a [Checks]) -> Vec<Simulated<'a>> {
        let each = protocols.iter().flat_map(|protocol| {
            protocol.tasks().iter().filter_map(|task| {
                let simulation = task.simulation()?;
                Some(Simulated {
                    name: simulation.name.unwrap_or(protocol.name()),
                    protocol,
                    about: task.part(),
                    run: simulation.run,
                    task: &**task,
                    is_optional: simulation.is_mutant || protocol.is_optional(),
                    again: String::new(),
                })
            })
        });
        let mut all: Vec<_> = each.collect();
        let names: Vec<_> = all.iter().map(|one| one.name).collect();
        let options = Self::augment_args(Command::new("simulate"));
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        let again = without_options(words, &options);
        for one in &mut all {
            one.again.clone_from(&again);
            if self.protocol.is_none() {
                one.again += &format!(" {}", quoted(one.name));
            }
            if names.iter().filter(|name| **name == one.name).count() > 1 {
                one.again += &format!(" --configuration {}", quoted(one.about));
            }
            if self.scope != ScopeName::default() {
                one.again += &format!(" --scope {}", self.scope.text());
            }
        }
        all
    }

    /// The simulations that the options name; without a name all that must not fail.
    fn chosen<'a>(&self, all: Vec<Simulated<'a>>) -> Result<Vec<Simulated<'a>>, Failure> {
        let mut known: Vec<_> = all.iter().map(|one| one.name).collect();
        known.dedup();
        let known = known.join(", ");
        let part = self.configuration.as_deref().unwrap_or_default();
        let is_meant = |one: &Simulated<'a>| match &self.protocol {
            Some(name) if one.name == one.protocol.name() => one.protocol.is_called(name),
            Some(name) => one.name == name,
            None => !one.is_optional,
        };
        let chosen = all.into_iter().filter(is_meant);
        let chosen: Vec<_> = chosen.filter(|one| one.about.contains(part)).collect();
        if chosen.is_empty() {
            let message = format!("no simulation matches these options; known: {known}");
            return Err(Failure::Usage(message));
        }
        Ok(chosen)
    }

    fn plan(&self) -> Plan {
        Plan {
            only: self.only.clone().map(|Numbers(numbers)| numbers),
            until: self.until.map(Time),
            keep: if self.log {
                Keep::All
            } else {
                Keep::Last(self.events)
            },
            ..Plan::new(self.seed, self.seconds)
        }
    }

    /// One run, as it is told to be.
    fn one(&self, simulated: &Simulated<'_>) -> Result<Outcome, Failure> {
        let plan = self.plan();
        let report = (simulated.run)(&plan);
        let failed = report.failure.is_some();
        let text = if self.json {
            format!("{:#}\n", run_json(simulated, &plan, &report))
        } else {
            run_text(simulated, &plan, &report)
        };
        print(&text)?;
        Ok(if failed {
            Outcome::Refuted
        } else {
            Outcome::Holds
        })
    }

    /// Runs seed after seed, until `stop` is set.
    fn many<'a>(&self, simulated: &'a Simulated<'a>, stop: &Arc<AtomicBool>) -> Found<'a> {
        let seeds = |runs| self.shard.unwrap_or_default().seeds(self.seed, runs);
        let (seed, mut runs) = seeds(self.runs.unwrap_or(RUNS));
        let bar = if io::stderr().is_terminal() {
            let style = ProgressStyle::with_template("{prefix}: {pos} of {len} runs, {elapsed}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(runs).with_style(style)
        } else {
            ProgressBar::hidden()
        };
        bar.set_prefix(simulated.name.to_owned());
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let limits = Limits {
            seed,
            runs,
            seconds: self.seconds,
            wall: self.timeout.map(Duration::from_secs),
            threads: self.threads.map_or(cores, NonZeroUsize::get),
            go_on: self.keep_going,
            stop,
        };
        let campaign = |limits| watched(simulated, limits, stop, &|_| bar.inc(1));
        let mut found = campaign(limits);
        // All shards must agree on the number of seeds, so it cannot depend on the results of one.
        let is_open = self.runs.is_none() && self.shard.is_none();
        if is_open && found.failures.is_empty() && found.runs == runs && has_few_requests(&found) {
            runs = RUNS_OF_FEW_REQUESTS;
            bar.set_length(runs);
            bar.set_position(0);
            found = campaign(Limits { runs, ..limits });
        }
        bar.finish_and_clear();
        let first = found.failures.first();
        let first = first.filter(|_| !stop.load(Ordering::Relaxed));
        let first = first.and_then(|report| {
            let property = &report.failure.as_ref()?.violation.property;
            (property != DETERMINISTIC).then(|| (Plan::new(report.seed, self.seconds), property))
        });
        let first = first.as_ref();
        // A reduction takes steps that no run has taken, so it can meet an endless loop.
        let _reducing = first.map(|(plan, property)| {
            let again = command(simulated, plan);
            let text = format!("FAILED: {property}\n  again: {again} --log\nThe shortening of this run has not ended.");
            exit_if_stuck(limits, stop, text)
        });
        let small =
            first.and_then(|(plan, _)| minimise(simulated.run, plan, MINIMISE_RUNS, self.events));
        let short = first.and_then(|(plan, property)| simulated.task.shorten(plan, property));
        Found {
            simulated,
            planned: runs,
            campaign: found,
            short,
            small,
        }
    }

    /// The value of `--timeout`, if that is the reason why some seeds were not run.
    fn reached_timeout(&self, found: &Found<'_>) -> Option<u64> {
        let campaign = &found.campaign;
        let needs_all = self.keep_going || campaign.failures.is_empty();
        let is_incomplete = needs_all && campaign.runs < found.planned;
        self.timeout
            .filter(|seconds| is_incomplete && campaign.wall.as_secs() >= *seconds)
    }

    fn to_text(&self, found: &Found<'_>) -> String {
        let Found {
            simulated,
            planned,
            campaign,
            small,
            short,
        } = found;
        let mut text = format!("{}: {}\n\n", simulated.name, simulated.about);
        for (name, value) in rows(campaign) {
            text += &format!("  {name:<28} {value}\n");
        }
        text += &idle(campaign, self.seconds);
        if campaign.runs > 0 && campaign.steps == 0 {
            text += "\nNo machine has taken a step, so these runs show nothing. Add a client, or arm a timer in `start`.\n";
        }
        text += "\n";
        if campaign.failures.is_empty() && campaign.runs < *planned {
            text += &format!(
                "ended early: {} of {planned} seeds were run\n",
                campaign.runs
            );
        }
        if let Some(seconds) = self.reached_timeout(found) {
            let left = planned - campaign.runs;
            text += &format!(
                "timed out: --timeout {seconds} left {left} of {planned} seeds untested\n"
            );
        }
        for goal in found.unreached() {
            text += &format!("never reached: {goal}\n");
        }
        for report in &campaign.failures {
            let plan = Plan::new(report.seed, self.seconds);
            text += &format!("FAILED: {}\n", report.outcome());
            text += &format!("  again: {}\n", command(simulated, &plan));
        }
        if let Some(small) = small {
            text += &format!("\nThe first failure, minimised in {} runs:\n\n", small.runs);
            text += &run_text(simulated, &small.plan, &small.report);
        }
        if let Some((_, trace)) = short {
            text += &format!("\nThe steps that it needs:\n\n{trace}");
        }
        text
    }

    fn to_json(&self, found: &Found<'_>) -> Value {
        let Found {
            simulated,
            planned,
            campaign,
            small,
            short,
        } = found;
        let failures = campaign.failures.iter();
        let failures = failures
            .map(|report| run_json(simulated, &Plan::new(report.seed, self.seconds), report));
        json!({
            "protocol": simulated.name,
            "runs": campaign.runs,
            "planned_runs": planned,
            "timed_out": self.reached_timeout(found).is_some(),
            "never_reached": found.unreached(),
            "virtual_seconds": campaign.lasted.as_seconds(),
            "wall_seconds": campaign.wall.as_secs_f64(),
            "steps": campaign.steps,
            "messages": campaign.counts.messages,
            "crashes": campaign.counts.crashes,
            "faults": campaign.counts.faults.iter().map(|(kind, count)| (kind.name(), count)).collect::<std::collections::BTreeMap<_, _>>(),
            "coverage": campaign.coverage,
            "longest_recovery_seconds": campaign.counts.settled.as_seconds(),
            "failures": failures.collect::<Vec<_>>(),
            "counterexample": short.as_ref().map(|(file, _)| file.to_string()),
            "minimal": small.as_ref().map(|small| run_json(simulated, &small.plan, &small.report)),
        })
    }
}

/// What many runs of a protocol came to.
struct Found<'a> {
    simulated: &'a Simulated<'a>,
    /// The number of seeds that were to be run.
    planned: u64,
    campaign: Campaign,
    small: Option<Minimal>,
    short: Option<(Counterexample, Trace)>,
}

impl Found<'_> {
    /// The examples and premises that no run has reached. None are listed after a failure, which ends its run early.
    fn unreached(&self) -> Vec<String> {
        match self.campaign.failures.is_empty() {
            true => self.simulated.task.unreached(),
            false => Vec::new(),
        }
    }
}

/// Runs a campaign, and ends the process if a run does not return after the time limit or an interrupt.
fn watched(
    simulated: &Simulated<'_>,
    limits: Limits<'_>,
    interrupt: &Arc<AtomicBool>,
    progress: &(dyn Fn(u64) + Sync),
) -> Campaign {
    let name = simulated.name;
    let text = format!(
        "undecided: a run of {name} has not ended; `check` names a step that does not return"
    );
    let _running = exit_if_stuck(limits, interrupt, text);
    campaign(simulated.run, limits, progress)
}

/// Prints `text` and ends the process, unless the result is dropped soon after the time limit or an interrupt.
fn exit_if_stuck(
    limits: Limits<'_>,
    interrupt: &Arc<AtomicBool>,
    text: String,
) -> mpsc::Sender<()> {
    let watchdog = Watchdog {
        // A run that began before the limit is completed, which takes longer the more virtual time it has.
        timeout: (limits.wall).map(|wall| wall + Duration::from_secs(limits.seconds)),
        rss_max_bytes: None,
        interrupt: Some(Arc::clone(interrupt)),
        activity_max: Duration::MAX,
        activities: Arc::default(),
    };
    let (running, ended) = mpsc::channel::<()>();
    let interrupt = Arc::clone(interrupt);
    std::thread::spawn(move || {
        if watchdog.run(Box::new(move || ended.recv())).is_err() {
            eprintln!("{text}");
            std::process::exit(match interrupt.load(Ordering::Relaxed) {
                true => Outcome::Interrupted,
                false => Outcome::Refuted,
            } as i32);
        }
    });
    running
}

/// Writes the diagram and the file of each shortened failure. The names go to standard error, because the output may be JSON.
fn write_files(results: &[Found<'_>], directory: &Path) -> io::Result<()> {
    for found in results {
        let Some((file, trace)) = &found.short else {
            continue;
        };
        let stem = file_stem(&[found.simulated.name, &file.configuration, &file.violates]);
        std::fs::create_dir_all(directory)?;
        for (kind, extension, text) in [
            ("diagram", "svg", trace.to_svg()),
            ("counterexample", "txt", file.to_string()),
        ] {
            let path = directory.join(format!("{stem}.{extension}"));
            std::fs::write(&path, text)?;
            eprintln!("{kind}: {}", path.display());
        }
    }
    Ok(())
}

fn list(all: &[Simulated<'_>]) -> String {
    let lines = all
        .iter()
        .map(|one| format!("{:<18} {}\n", one.name, one.about));
    lines.collect()
}

fn print(text: &str) -> Result<(), Failure> {
    let written = stdout().write_all(text.as_bytes());
    written.map_err(Failure::local("printing the result"))
}

fn has_few_requests(campaign: &Campaign) -> bool {
    let requests = campaign.coverage.get(REQUESTS);
    requests.is_some_and(|requests| *requests <= FEW_REQUESTS * campaign.runs)
}

/// A warning if clients had nothing to do for most of the time that faults went on.
fn idle(campaign: &Campaign, seconds: u64) -> String {
    let idle = campaign.coverage.get(IDLE).copied().unwrap_or(0);
    let percent = 100 * idle / (campaign.runs * seconds).max(1);
    match percent {
        0..=66 => String::new(),
        _ => format!(
            "\nClients had no request to make for {percent} % of the time, so most faults met idle nodes. Give them longer scripts,\n\
             or let a client that waits for an answer repeat its request.\n"
        ),
    }
}

/// The table of a campaign.
fn rows(campaign: &Campaign) -> Vec<(String, String)> {
    let counts = &campaign.counts;
    let wall = campaign.wall.as_secs_f64();
    let hours = campaign.lasted.as_seconds() / 3600.0;
    let mut rows = vec![
        ("runs".to_owned(), campaign.runs.to_string()),
        (
            "virtual hours".to_owned(),
            format!("{hours:.1} in {wall:.1} s"),
        ),
        (
            "virtual hours a minute".to_owned(),
            format!("{:.1}", campaign.speed() / 60.0),
        ),
        ("steps".to_owned(), campaign.steps.to_string()),
        ("messages".to_owned(), counts.messages.to_string()),
        (
            "longest recovery".to_owned(),
            format!("{:?}", counts.settled),
        ),
    ];
    let runs = campaign.runs.max(1) as f64;
    let mut of = |name: &str, count: u64| {
        rows.push((
            name.to_owned(),
            format!("{count} ({:.1} a run)", count as f64 / runs),
        ));
    };
    of("faults", counts.total_faults());
    for (kind, count) in &counts.faults {
        of(&format!("  {}", kind.name()), *count);
    }
    of(
        "messages lost",
        counts.lost + counts.cut + counts.undelivered,
    );
    of("messages repeated", counts.duplicated + counts.replayed);
    of("crashes", counts.crashes);
    of("unsynced steps lost", counts.lost_writes);
    for (name, count) in &campaign.coverage {
        of(name, *count);
    }
    rows
}

fn run_text(simulated: &Simulated<'_>, plan: &Plan, report: &RunReport) -> String {
    let mut text = String::new();
    for line in &report.log {
        let _ = writeln!(text, "{line}");
    }
    let _ = writeln!(text, "\nfaults:");
    for fault in &report.faults {
        let _ = writeln!(text, "  {fault}");
    }
    let _ = writeln!(text, "\n{}", report.outcome());
    if let Some(digest) = report.digest {
        let _ = writeln!(text, "digest of the log: {digest:016x}");
    }
    let _ = writeln!(text, "again: {}", command(simulated, plan));
    text
}

fn run_json(simulated: &Simulated<'_>, plan: &Plan, report: &RunReport) -> Value {
    let failure = report.failure.as_ref().map(|failure| {
        json!({
            "property": failure.violation.property,
            "reason": failure.violation.reason,
            "step": failure.step,
            "at_seconds": failure.at.as_seconds(),
        })
    });
    json!({
        "seed": report.seed,
        "nodes": report.nodes,
        "steps": report.steps,
        "virtual_seconds": report.lasted.as_seconds(),
        "failure": failure,
        "faults": report.faults.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "log": report.log,
        "digest": report.digest.map(|digest| format!("{digest:016x}")),
        "command": command(simulated, plan),
    })
}

/// The command that runs this very plan.
fn command(simulated: &Simulated<'_>, plan: &Plan) -> String {
    let Plan {
        seed,
        seconds,
        only,
        until,
        ..
    } = plan;
    let mut text = format!("{} --seed {seed} --seconds {seconds}", simulated.again);
    match only.as_deref() {
        Some([]) => text += " --only none",
        Some(numbers) => {
            let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            let _ = write!(text, " --only {}", numbers.join(","));
        }
        None => {}
    }
    if let Some(until) = until {
        let _ = write!(text, " --until {}", until.0);
    }
    if only.is_none() && until.is_none() {
        text += " --runs 1";
    }
    text
}
