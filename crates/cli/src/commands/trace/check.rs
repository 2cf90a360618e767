//! `quorate trace check`: checks whether traces are complete and consistent.

use std::fmt::Write;

use clap::Args;
use quorate_tool_support::{Failure, Outcome};
use quorate_trace::Verdict;
use quorate_trace_client::report::{Completeness, Missing, Problem, Report, Skew};
use serde::Serialize;

use super::get::headline;
use super::print::{Format, counted, plain, print, push_json};
use super::source::{PatternArgs, Selection};

/// Options of `quorate trace check`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    selection: Selection,

    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

const HELP: &str = "\
Checks the structure (one root, no missing parent, no cycle, no id used twice) and the times (a child
begins after its parent; clocks of hosts agree). The exit status is 1 if a trace is not found, is not
complete, or has a problem that is not merely informational.

Examples:
  quorate trace check 4bf92f3577b34da6a3ce929d0e0e4736
  quorate trace check --file traces.json --file more.pb
  quorate trace check --file traces.json --format json";

/// The verdict for programs.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Verified<'r> {
    trace_id: quorate_trace::TraceId,
    holds: bool,
    completeness: &'r Completeness,
    problems: &'r [Problem],
    missing: &'r [Missing],
    skew: &'r [Skew],
}

impl CheckArgs {
    /// Checks the traces.
    pub(super) async fn run(self) -> Result<Outcome, Failure> {
        let (mut checked, mut wrong) = (0_u64, 0_u64);
        let patterns = PatternArgs::default();
        let found = self.selection.examine(&patterns, |_, report| {
            let holds = holds(report);
            checked += 1;
            wrong += u64::from(!holds);
            let mut out = String::new();
            match self.format {
                Format::Text => {
                    headline(&mut out, report);
                    describe_problems(&mut out, report);
                    out.push('\n');
                }
                Format::Json => push_json(&mut out, &verified(report, holds))?,
            }
            print(out)
        });
        let found = found.await?;
        if self.format == Format::Text {
            let missing = (self.selection.ids.len() as u64).saturating_sub(checked);
            let result = match (wrong, missing) {
                (0, 0) => "all hold".to_owned(),
                (_, 0) => format!("{wrong} with problems"),
                (0, _) => format!("{missing} not found"),
                _ => format!("{wrong} with problems, {missing} not found"),
            };
            let traces = counted(checked + missing, "trace");
            print(format!("{traces}: {result}\n"))?;
        }
        Ok(if wrong > 0 { Outcome::Refuted } else { found })
    }
}

/// Whether the trace is complete and nothing of it is wrong.
fn holds(report: &Report) -> bool {
    let is_complete = report.summary.completeness.verdict == Some(Verdict::Complete);
    is_complete
        && report
            .problems
            .iter()
            .all(|problem| problem.severity == "info")
}

fn verified(report: &Report, holds: bool) -> Verified<'_> {
    Verified {
        trace_id: report.summary.trace_id,
        holds,
        completeness: &report.summary.completeness,
        problems: &report.problems,
        missing: &report.missing,
        skew: &report.skew,
    }
}

/// Writes the problems of structure and timing, one per line.
pub(super) fn describe_problems(out: &mut String, report: &Report) {
    if !report.problems.is_empty() {
        let _ = writeln!(out, "\nProblems");
    }
    for problem in &report.problems {
        let (severity, message) = (plain(&problem.severity), plain(&problem.message));
        let _ = match problem.span_id {
            Some(span) => writeln!(out, "  {severity:<8}  {span}  {message}"),
            None => writeln!(out, "  {severity:<8}  {:16}  {message}", ""),
        };
    }
}
