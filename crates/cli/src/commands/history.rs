//! `quorate history check`: checks recorded histories of any store against consistency levels.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use clap::builder::{PathBufValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quorate_history::plan::{self, Finding, Plan, Request, Status};
use quorate_history::{
    EmptyReads, Format, Keys, Level, Order, Parsed, ReadOptions, Value, Violation,
};
use quorate_process::signals::Signals;
use quorate_tool_support::{Failure, Outcome, Runtime, parse_seconds, print, runtime};
use serde_json::json;
use tokio::sync::oneshot;

/// The subcommands of `quorate history`.
#[derive(Debug, Subcommand)]
pub(crate) enum HistoryCommand {
    /// Check whether histories satisfy a level, and show the operations that violate it.
    Check(CheckArgs),
}

/// Options of `quorate history check`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CheckArgs {
    /// The histories, each of which is checked alone; `-` is standard input.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// The levels to check. The default is linearizable for a history with times, and all for any other.
    #[arg(long, value_delimiter = ',', value_parser = level_names())]
    level: Vec<String>,

    /// The format of the files. By default it is recognised by their content.
    #[arg(long, value_name = "FORMAT", value_parser = format_parser())]
    input_format: Option<Format>,

    /// The order of Jepsen's events. By default each order is checked that contradicts the others.
    #[arg(long, value_parser = choice_parser(plan::ORDERS))]
    order: Option<Order>,

    /// Where Jepsen's events have their key: nowhere, in the field `key`, or first in each value.
    #[arg(long, value_name = "PLACE", value_parser = choice_parser(plan::KEYS))]
    keys: Option<Keys>,

    /// Whether "" and [] mean an absent key in a Jepsen history without appends.
    #[arg(long, value_name = "MEANING", value_parser = choice_parser(plan::EMPTY_READS))]
    empty_reads: Option<EmptyReads>,

    /// The value of every key before its first write, as JSON. By default keys are absent, unless the file shows otherwise.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true, value_parser = Value::from_str)]
    initial: Option<Value>,

    /// Ignore the reads that returned nil, as Knossos does. By default such a read found the key absent.
    #[arg(long)]
    ignore_nil_reads: bool,

    /// Accept a Jepsen history from which invocations or completions are missing.
    #[arg(long)]
    allow_gaps: bool,

    /// Give up a check after this many seconds; it is then undecided.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = parse_seconds)]
    timeout: Duration,

    /// Give up a check once its search uses this many MiB; it is then undecided.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    max_memory: u32,

    /// Write the first violation to this file, as an image (.svg) or a web page (.html).
    #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(diagram_path))]
    diagram: Option<PathBuf>,

    /// Print one JSON object for each file and level.
    #[arg(long)]
    json: bool,
}

const HELP: &str = "\
A history has reads, writes, appends and compare-and-sets, alone or in transactions. In Quorate's JSON format,
each operation is an object such as
  {\"session\": \"anna\", \"start\": 0, \"end\": 10, \"steps\": [[\"write\", \"x\", 1]]}

If a file can be read in several ways, each reading is checked.

The exit status is 1 if a level is violated or undecided. It is 2 if a file is not a history, is
damaged, has readings with different verdicts, or lacks what a requested level needs, such as times for
linearizability. It is 4 if a file cannot be read or written, and 130 after a signal.

Examples:
  quorate history check store/latest/history.edn
  quorate history check history.json --level causal --diagram violation.html
  quorate history check history.json --level all";

const ALL: &str = "all";

fn level_names() -> PossibleValuesParser {
    PossibleValuesParser::new(Level::ALL.iter().map(|level| level.name()).chain([ALL]))
}

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(Format::ALL.iter().map(|format| format.name()))
        .try_map(|name| name.parse::<Format>())
}

fn choice_parser<T>(choices: &'static [(&'static str, T)]) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    PossibleValuesParser::new(choices.iter().map(|it| it.0)).try_map(move |name| {
        let choice = choices.iter().find(|it| it.0 == name);
        choice.map(|it| it.1).ok_or("unknown value")
    })
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension()
        .is_some_and(|it| it.eq_ignore_ascii_case(extension))
}

fn diagram_path(path: PathBuf) -> Result<PathBuf, &'static str> {
    match ["svg", "html", "htm"]
        .iter()
        .any(|it| has_extension(&path, it))
    {
        true => Ok(path),
        false => Err("the name must end in .svg or .html"),
    }
}

impl HistoryCommand {
    /// Reports on every file, even if an earlier one cannot be read or a signal arrives.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let HistoryCommand::Check(mut arguments) = self;
        let mut worker = Worker::new()?;
        let (mut outcome, mut failure) = (Outcome::Holds, None);
        for file in std::mem::take(&mut arguments.files) {
            match arguments.check_file(&file, &mut worker) {
                Ok(true) => {}
                Ok(false) => outcome = Outcome::Refuted,
                Err(error) if error.outcome() == Outcome::Unread => return Err(error),
                Err(error) => {
                    if let Some(earlier) = failure.replace(error) {
                        note!("quorate: {earlier}");
                    }
                }
            }
        }
        if let Some(path) = &arguments.diagram {
            note!(
                "quorate: {} was not written, because no violation was found",
                path.display()
            );
        }
        if worker.is_interrupted {
            outcome = Outcome::Interrupted;
        }
        failure.map_or(Ok(outcome), Err)
    }
}

/// Runs jobs on another thread, so that the command can still write its results after a signal or a panic.
struct Worker {
    signals: Signals,
    runtime: Runtime,
    is_interrupted: bool,
}

impl Worker {
    fn new() -> Result<Self, Failure> {
        let runtime = runtime()?;
        let signals = runtime.block_on(async { Signals::terminating() });
        Ok(Worker {
            signals: signals.map_err(Failure::local("waiting for signals"))?,
            runtime,
            is_interrupted: false,
        })
    }

    /// Returns `None` if the job did not finish. After a signal, no further job starts.
    fn run<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, Failure> {
        if self.is_interrupted {
            return Ok(None);
        }
        let (sender, receiver) = oneshot::channel();
        let thread = thread::Builder::new().spawn(move || _ = sender.send(job()));
        thread.map_err(Failure::local("starting a thread"))?;
        Ok(self.runtime.block_on(async {
            tokio::select! {
                result = receiver => result.ok(),
                _ = self.signals.next() => {
                    self.is_interrupted = true;
                    None
                }
            }
        }))
    }

    /// Returns the reason why a check has no result.
    fn ending(&self) -> &'static str {
        match self.is_interrupted {
            true => "the check was interrupted by a signal",
            false => "the check ended with an internal error",
        }
    }
}

fn unusable(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{}: {why}", file.display()))
}

impl CheckArgs {
    fn request(&self) -> Request {
        let mut request = Request {
            levels: self.level.iter().filter_map(|it| it.parse().ok()).collect(),
            all: self.level.iter().any(|it| it == ALL),
            allow_gaps: self.allow_gaps,
            ..Request::default()
        };
        request.limits.time = self.timeout;
        request.limits.memory_bytes = (self.max_memory as usize).saturating_mul(1 << 20);
        request.options.format = self.input_format;
        request.options.order = self.order;
        request.options.keys = self.keys;
        request.options.empty_reads = self.empty_reads;
        request.options.initial = self.initial.clone();
        request.options.ignore_nil_reads = self.ignore_nil_reads;
        request
    }

    /// Prints the verdicts for one file, and returns whether all levels hold.
    fn check_file(&mut self, file: &Path, worker: &mut Worker) -> Result<bool, Failure> {
        let request = self.request();
        let (path, options) = (file.to_owned(), request.options.clone());
        let Some(readings) = worker.run(move || read(&path, &options))? else {
            let (file, reason) = (file.display().to_string(), worker.ending());
            print(&match self.json {
                true => {
                    json!({"file": file, "level": null, "verdict": "undecided", "reason": reason})
                        .to_string()
                }
                false => format!("{file}: undecided: {reason}"),
            })?;
            return Ok(false);
        };
        let plan = Arc::new(Plan::new(readings?, request));
        let shared = Arc::clone(&plan);
        worker.run(move || shared.run())?;

        let findings = plan.findings(worker.ending());
        let violation = plan::weakest_violation(&findings);
        if self.json {
            for finding in &findings {
                print(&to_json(file, &plan, finding).to_string())?;
            }
        } else {
            print(&to_text(file, &plan, &findings))?;
            if let Some(violation) = violation {
                print(&format!("\n{violation}\n"))?;
            }
        }
        if let Some(violation) = violation
            && let Some(path) = self.diagram.take()
        {
            write_diagram(&path, violation)?;
        }
        match plan.status(&findings) {
            Status::Holds => Ok(true),
            Status::Fails => Ok(false),
            Status::Unusable(why) => Err(unusable(file, why)),
        }
    }
}

fn read(file: &Path, options: &ReadOptions) -> Result<Vec<Parsed>, Failure> {
    let mut bytes = Vec::new();
    let read = match file == Path::new("-") {
        true => io::stdin().read_to_end(&mut bytes),
        false => fs::File::open(file).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    read.map_err(Failure::local(format!("reading {}", file.display())))?;
    let text = quorate_process::text::decode(&bytes).map_err(|error| {
        let advice = "compressed and binary histories are not supported";
        unusable(file, format!("{error}; {advice}"))
    })?;
    drop(bytes);
    Parsed::readings(&text, options).map_err(|error| {
        match (options.format, Format::detect(&text)) {
            (None, Some(format)) => unusable(
                file,
                format!("{error} (read as {format}; --input-format chooses another format)"),
            ),
            _ => unusable(file, error),
        }
    })
}

fn write_diagram(path: &Path, violation: &Violation) -> Result<(), Failure> {
    let text = match has_extension(path, "svg") {
        true => violation.to_svg(),
        false => violation.to_html(),
    };
    quorate_tool_support::write_file(path, text)
}

fn to_text(file: &Path, plan: &Plan, findings: &[(Level, Finding<'_>)]) -> String {
    let history = &plan.first_reading().history;
    let count = history.operations.len();
    let plural = if count == 1 { "" } else { "s" };
    let mut text = format!("{}: {count} operation{plural}", file.display());
    if history.initial != Value::Nil {
        text += &format!("; keys begin at {}", history.initial);
    }
    let width = findings
        .iter()
        .map(|(level, _)| level.name().len())
        .max()
        .unwrap_or(0);
    for (level, finding) in findings {
        let (word, reason) = finding.summary();
        text += &format!("\n  {level:width$}  {word}");
        text.extend(reason.map(|reason| format!(": {reason}")));
    }
    text.extend(
        plan.readings()
            .iter()
            .map(|it| format!("\n  read as: {it}")),
    );
    text.extend(plan.notes().iter().map(|note| format!("\n  note: {note}")));
    text
}

fn to_json(file: &Path, plan: &Plan, (level, finding): &(Level, Finding<'_>)) -> serde_json::Value {
    let history = &plan.first_reading().history;
    let (verdict, reason) = finding.summary();
    let violation = finding.violation().map(|violation| {
        let operations = &violation.history().operations;
        json!({
            "history": serde_json::from_str::<serde_json::Value>(&violation.history().to_json()).ok(),
            "indices": violation.origins(),
            "lines": operations.iter().map(|it| it.line).collect::<Vec<_>>(),
            "recorded": violation.recorded().iter().map(ToString::to_string).collect::<Vec<_>>(),
            "minimal": violation.is_minimal(),
            "reasons": violation.reasons(),
        })
    });
    json!({
        "file": file.display().to_string(),
        "operations": history.operations.len(),
        "initial": serde_json::from_str::<serde_json::Value>(&history.initial.to_string()).ok(),
        "readings": plan.readings(),
        "notes": plan.notes(),
        "level": level.name(),
        "verdict": verdict,
        "reason": reason,
        "violation": violation,
    })
}
