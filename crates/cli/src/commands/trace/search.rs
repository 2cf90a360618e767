//! `quorate trace search`: lists the traces that match filters.

use std::fmt::Write;

use clap::{Args, ValueEnum};
use form_urlencoded::Serializer;
use quorate_analysis::Graph;
use quorate_query::engine::{EngineError, Matcher};
use quorate_tool_support::{Failure, Outcome};
use quorate_trace::Verdict;
use quorate_trace::wire::Span;
use quorate_trace_client::report::Summary;

use super::print::{At, Format, Took, plain, print, push_json};
use super::source::{Files, Place};

/// Options of `quorate trace search`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct SearchArgs {
    #[command(flatten)]
    place: Place,

    /// Only traces with a span of this service.
    #[arg(long)]
    service: Option<String>,

    /// Only traces with a span of this name.
    #[arg(long)]
    operation: Option<String>,

    /// Only traces with a span that has this attribute, or whose resource has it. May repeat.
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = parse_tag)]
    tags: Vec<(String, String)>,

    /// Only traces that match this TraceQL query. --service, --operation and --tag then apply to the spans that it
    /// selects.
    #[arg(long = "query", value_name = "TRACEQL", value_parser = parse_traceql)]
    traceql: Option<String>,

    /// The minimum duration, such as 250ms or 1.5s.
    #[arg(long, value_name = "DURATION", value_parser = quorate_process::duration::parse_nanos)]
    min_duration: Option<u64>,

    /// The maximum duration.
    #[arg(long, value_name = "DURATION", value_parser = quorate_process::duration::parse_nanos)]
    max_duration: Option<u64>,

    /// The earliest start time, inclusive, in RFC 3339.
    #[arg(long, value_name = "TIME")]
    start: Option<jiff::Timestamp>,

    /// The latest start time, inclusive, in RFC 3339.
    #[arg(long, value_name = "TIME")]
    end: Option<jiff::Timestamp>,

    /// Only traces with this verdict on their completeness.
    #[arg(long, value_enum)]
    verdict: Option<VerdictName>,

    /// Only traces with a failed span.
    #[arg(long)]
    errors: bool,

    /// The maximum number of traces; the latest come first.
    #[arg(long, value_name = "COUNT", default_value_t = 20,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,

    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

const HELP: &str = "\
The exit status is 1 if nothing was found.

Examples:
  quorate trace search --service checkout --errors
  quorate trace search --tag http.route=/cart --min-duration 250ms --verdict incomplete
  quorate trace search --query '{ kind = server } >> { status = error }'
  quorate trace search --file traces.json --operation 'GET /cart'";

/// A verdict as a command-line value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum VerdictName {
    Complete,
    Incomplete,
    Evicted,
    /// No verdict yet: spans are still arriving or expected.
    Open,
}

impl VerdictName {
    fn verdict(self) -> Option<Verdict> {
        match self {
            VerdictName::Complete => Some(Verdict::Complete),
            VerdictName::Incomplete => Some(Verdict::Incomplete),
            VerdictName::Evicted => Some(Verdict::Evicted),
            VerdictName::Open => None,
        }
    }
}

fn parse_tag(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("not of the form key=value".into()),
    }
}

fn parse_traceql(text: &str) -> Result<String, EngineError> {
    Matcher::new(text).map(|_| text.to_owned())
}

impl SearchArgs {
    /// Prints a line for every trace that matches.
    pub(super) async fn run(self) -> Result<Outcome, Failure> {
        let summaries = if self.place.files.is_empty() {
            let collector = self.place.collector().await?;
            let found = collector
                .search(&self.query())
                .await
                .map_err(super::source::failure)?;
            for warning in &found.warnings {
                // Some reasons begin with these words themselves.
                match warning.strip_prefix("The answer is partial") {
                    Some(rest) => note!("quorate: the answer is partial{}", plain(rest)),
                    None => note!("quorate: the answer is partial. {}", plain(warning)),
                }
            }
            found.traces
        } else {
            self.in_files()?
        };
        let mut out = String::new();
        match self.format {
            Format::Text if summaries.is_empty() => note!("quorate: no trace matches"),
            Format::Text => table(&mut out, &summaries),
            Format::Json => {
                for summary in &summaries {
                    push_json(&mut out, summary)?;
                }
            }
        }
        print(out)?;
        if summaries.len() == self.limit as usize {
            note!(
                "quorate: the limit of {} is reached, so older traces may match too; see --limit and --end",
                self.limit
            );
        }
        Ok(match summaries.is_empty() {
            true => Outcome::Refuted,
            false => Outcome::Holds,
        })
    }

    /// As parameters of the collector's search.
    pub(super) fn query(&self) -> String {
        let mut query = Serializer::new(String::new());
        query.append_pair("limit", &self.limit.to_string());
        let mut add = |name: &str, value: Option<String>| {
            if let Some(value) = value {
                query.append_pair(name, &value);
            }
        };
        let nanos = |nanos: u64| format!("{nanos}ns");
        add("q", self.traceql.clone());
        add("service", self.service.clone());
        add("operation", self.operation.clone());
        for (key, value) in &self.tags {
            add("tag", Some(format!("{key}={value}")));
        }
        add("minDuration", self.min_duration.map(nanos));
        add("maxDuration", self.max_duration.map(nanos));
        add("start", self.start.map(|time| time.to_string()));
        add("end", self.end.map(|time| time.to_string()));
        let name = |name: VerdictName| name.to_possible_value();
        let verdict = self.verdict.and_then(name);
        add("verdict", verdict.map(|value| value.get_name().to_owned()));
        add("errors", self.errors.then(|| "true".to_owned()));
        query.finish()
    }

    pub(super) fn in_files(&self) -> Result<Vec<Summary>, Failure> {
        let files = Files::read(&self.place)?;
        let traces = files.traces();
        let matcher = Matcher::new(self.traceql.as_deref().unwrap_or_default());
        let matcher = matcher
            .map_err(|error| Failure::usage(error.to_string()))?
            .with_span(
                self.service.as_deref(),
                self.operation.as_deref(),
                &self.tags,
            );
        let summary = |spans: &Vec<Span<'_>>| Summary::of(spans, &Graph::new(spans));
        let mut found: Vec<Summary> = traces
            .values()
            .filter(|spans| matcher.matches(spans))
            .map(summary)
            .filter(|summary| self.matches_summary(summary))
            .collect();
        found.sort_by_key(|summary| std::cmp::Reverse(summary.start()));
        found.truncate(self.limit as usize);
        Ok(found)
    }

    fn matches_summary(&self, summary: &Summary) -> bool {
        let after = |time: jiff::Timestamp| i128::from(summary.start()) >= time.as_nanosecond();
        let before = |time: jiff::Timestamp| i128::from(summary.start()) <= time.as_nanosecond();
        let verdict = summary.completeness.verdict;
        self.min_duration
            .is_none_or(|least| summary.duration_ns >= least)
            && self
                .max_duration
                .is_none_or(|most| summary.duration_ns <= most)
            && self.start.is_none_or(after)
            && self.end.is_none_or(before)
            && self.verdict.is_none_or(|name| verdict == name.verdict())
            && (!self.errors || summary.errors > 0)
    }
}

fn table(out: &mut String, summaries: &[Summary]) {
    let _ = writeln!(
        out,
        "{:32}  {:24}  {:>8}  {:>6}  {:>6}  {:12}  ROOT",
        "TRACE", "BEGIN", "TOOK", "SPANS", "ERRORS", "VERDICT"
    );
    for summary in summaries {
        let (at, took) = (At(summary.start()), Took(summary.duration_ns));
        let Summary {
            trace_id,
            spans,
            errors,
            ..
        } = summary;
        let verdict = summary.verdict();
        let _ = write!(
            out,
            "{trace_id}  {at:24}  {took:>8}  {spans:>6}  {errors:>6}  {verdict:12}  "
        );
        let _ = match summary.root_name.as_str() {
            "" if !summary.root_service.is_empty() => {
                write!(out, "no name ({})", plain(&summary.root_service))
            }
            "" if summary.completeness.verdict.is_none() => write!(out, "no root yet"),
            "" => write!(out, "no root"),
            name => write!(out, "{} ({})", plain(name), plain(&summary.root_service)),
        };
        if summary.completeness.missing_count > 0 {
            let _ = write!(out, ", {} missing", summary.completeness.missing_count);
        }
        let _ = match &summary.top_span {
            Some(top) => writeln!(
                out,
                ", topmost {} ({})",
                plain(&top.name),
                plain(&top.service)
            ),
            None => writeln!(out),
        };
    }
}
