//! `quorate history check`: checks recorded histories of any store against consistency levels.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;
use std::{fs, io};

use clap::builder::{PathBufValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quorate_history::{
    CheckError, Format, History, Level, Limits, Note, Parsed, Value, Verdict, Violation,
    check_within,
};
use quorate_tool_support::{Failure, Outcome, parse_seconds, print};
use serde_json::json;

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

The exit status is 1 if a level is violated or undecided. It is 2 if a file is not a history, is
damaged, or lacks what a requested level needs, such as times for linearizability. It is 4 if a file cannot
be read or written.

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

type Checked = (Level, Result<Verdict, CheckError>);

impl HistoryCommand {
    /// Checks every file, even if an earlier one cannot be read.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let HistoryCommand::Check(mut arguments) = self;
        let (mut outcome, mut failure) = (Outcome::Holds, None);
        for file in std::mem::take(&mut arguments.files) {
            match arguments.check_file(&file) {
                Ok(true) => {}
                Ok(false) => outcome = Outcome::Refuted,
                Err(error) if error.outcome() == Outcome::Unread => return Err(error),
                Err(error) => {
                    if let Some(earlier) = failure.replace(error) {
                        eprintln!("quorate: {earlier}");
                    }
                }
            }
        }
        if let Some(path) = &arguments.diagram {
            eprintln!(
                "quorate: {} was not written, because no violation was found",
                path.display()
            );
        }
        failure.map_or(Ok(outcome), Err)
    }
}

fn unusable(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{}: {why}", file.display()))
}

impl CheckArgs {
    /// Prints the verdicts for one file, and returns whether all levels hold.
    fn check_file(&mut self, file: &Path) -> Result<bool, Failure> {
        let Parsed {
            mut history, notes, ..
        } = self.read(file)?;
        let gap = notes.iter().find(|note| note.is_gap() && !self.allow_gaps);
        let mut notes: Vec<String> = notes.iter().map(Note::to_string).collect();
        if let Some(initial) = &self.initial {
            history.initial = initial.clone();
        }
        if self.ignore_nil_reads {
            notes.push(format!(
                "ignored reads of nil: {}",
                history.remove_nil_reads()
            ));
        }
        if !history.has_successful_step() {
            return Err(unusable(
                file,
                "nothing can be checked, because no step is known to have succeeded",
            ));
        }
        let mut limits = Limits::default();
        limits.time = self.timeout;
        limits.memory_bytes = (self.max_memory as usize).saturating_mul(1 << 20);
        let is_named = |name: &str| self.level.iter().any(|it| it == name);
        let is_default = self.level.is_empty();
        let requests_all = is_named(ALL);
        let is_all = requests_all || (is_default && !history.is_timed());
        let is_required = |level: Level| {
            is_named(level.name()) || (!is_all && is_default && level == Level::Linearizable)
        };

        let mut results: Vec<Checked> = Vec::new();
        for &level in Level::ALL.iter().filter(|&&it| is_all || is_required(it)) {
            match check_within(&history, level, &limits) {
                Err(error)
                    if is_required(level)
                        || matches!(error, CheckError::EndsBeforeStart { .. }) =>
                {
                    return Err(unusable(file, format!("cannot check {level}: {error}")));
                }
                result => results.push((level, result)),
            }
        }
        let verdicts = || {
            results
                .iter()
                .filter_map(|(_, result)| result.as_ref().ok())
        };
        // The violation of the weakest level is the most specific one.
        let violation = verdicts().rev().find_map(Verdict::violation);
        if self.json {
            for result in &results {
                print(&to_json(file, &history, &notes, result).to_string())?;
            }
        } else {
            print(&to_text(file, &history, &notes, &results))?;
            if let Some(violation) = violation {
                print(&format!("\n{violation}\n"))?;
                if self.initial.is_none()
                    && !self.ignore_nil_reads
                    && violation.vanishes_as_in_knossos(&history, &limits)
                {
                    print(KNOSSOS_NOTE)?;
                }
            }
        }
        if let Some(violation) = violation
            && let Some(path) = self.diagram.take()
        {
            write_diagram(&path, violation)?;
        }
        if !verdicts().all(Verdict::holds) {
            return Ok(false);
        }
        if let Some(gap) = gap {
            return Err(unusable(
                file,
                format!("events are missing; {gap}. Use --allow-gaps to accept this"),
            ));
        }
        // By default, a history without any times is not expected to show linearizability.
        for (level, result) in &results {
            if let Err(error) = result
                && (requests_all || *level != Level::Linearizable)
            {
                return Err(unusable(file, format!("cannot check {level}: {error}")));
            }
        }
        Ok(true)
    }

    fn read(&self, file: &Path) -> Result<Parsed, Failure> {
        let text = match file == Path::new("-") {
            true => io::read_to_string(io::stdin()),
            false => fs::read_to_string(file),
        };
        let text = text.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => unusable(
                file,
                "the file is not UTF-8 text; compressed and binary histories are not supported",
            ),
            _ => Failure::local(format!("reading {}", file.display()))(error),
        })?;
        Parsed::new(&text, self.input_format).map_err(|error| {
            match (self.input_format, Format::detect(&text)) {
                (None, Some(format)) => unusable(
                    file,
                    format!("{error} (read as {format}; --input-format chooses another format)"),
                ),
                _ => unusable(file, error),
            }
        })
    }
}

const KNOSSOS_NOTE: &str = "Note: the history is linearizable under the assumptions of Knossos's examples: --initial 0 --ignore-nil-reads";

fn write_diagram(path: &Path, violation: &Violation) -> Result<(), Failure> {
    let text = match has_extension(path, "svg") {
        true => violation.to_svg(),
        false => violation.to_html(),
    };
    fs::write(path, text).map_err(Failure::local(format!("writing {}", path.display())))
}

/// Returns the verdict in a word, and the reason if there is no decision.
fn summary(result: &Result<Verdict, CheckError>) -> (&'static str, Option<String>) {
    match result {
        Ok(Verdict::Holds) => ("holds", None),
        Ok(Verdict::Violated(_)) => ("violated", None),
        Ok(Verdict::Undecided(limit)) => ("undecided", Some(limit.to_string())),
        Ok(other) => ("undecided", Some(other.to_string())),
        Err(error) => ("skipped", Some(error.to_string())),
    }
}

fn to_text(file: &Path, history: &History, notes: &[String], results: &[Checked]) -> String {
    let count = history.operations.len();
    let plural = if count == 1 { "" } else { "s" };
    let mut text = format!("{}: {count} operation{plural}", file.display());
    if history.initial != Value::Nil {
        text += &format!("; keys begin at {}", history.initial);
    }
    let width = results
        .iter()
        .map(|(level, _)| level.name().len())
        .max()
        .unwrap_or(0);
    for (level, result) in results {
        let (word, reason) = summary(result);
        text += &format!("\n  {level:width$}  {word}");
        text.extend(reason.map(|reason| format!(": {reason}")));
    }
    text.extend(notes.iter().map(|note| format!("\n  note: {note}")));
    text
}

fn to_json(
    file: &Path,
    history: &History,
    notes: &[String],
    (level, result): &Checked,
) -> serde_json::Value {
    let (verdict, reason) = summary(result);
    let violation = result.as_ref().ok().and_then(Verdict::violation).map(|violation| {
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
        "notes": notes,
        "level": level.name(),
        "verdict": verdict,
        "reason": reason,
        "violation": violation,
    })
}
