//! Root causes of an incident, from stored traces: the traces of two time ranges are sampled and compared.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_analysis::incident::{Comparison, Incident, InvalidWindow, Side, Windows};
use quorate_trace::TraceId;
use quorate_trace::wire::Span;
use quorate_trace_store::{Decision, Query, Summary};

use crate::engine::Search;
use crate::error::Error;
use crate::load::load_spans;
use crate::parameters::{Parameters, now_ns, time_ns};
use crate::source::{Limits, Source};

/// The default number of traces that are compared on each side.
const TRACES: usize = 2_000;
/// Maximum number of spans on each side.
const SPANS_MAX: usize = 500_000;
/// The memory of a span on one side and of one on the other.
const SPAN_PAIR_BYTES: usize = 200;
/// The time for reading each side.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A range with too many traces is divided into this many intervals, and the newest traces of each are taken.
const INTERVALS: usize = 20;

/// The parameters of `/api/quorate/incident`.
pub(crate) struct Request {
    windows: Windows,
    service: Option<String>,
    traces: usize,
}

impl Request {
    pub(crate) fn parse(parameters: &Parameters, limits: &Limits) -> Result<Self, Error> {
        let time = |name| parameters.read(name, time_ns);
        let incident = (time("start")?, time("end")?.unwrap_or_else(now_ns));
        let normal = (time("normalStart")?, time("normalEnd")?);
        let windows = Windows::new(incident, normal).map_err(|error| Error::Parameter {
            name: match error {
                InvalidWindow::Incident => "start",
                _ => "normalStart",
            },
            reason: error.to_string(),
        })?;
        // A search asks for one more, to see whether there are more.
        let most = limits.traces_read.clamp(1, Query::LIMIT_MAX - 1);
        Ok(Request {
            windows,
            service: parameters.get("service").map(str::to_owned),
            traces: parameters.limit(TRACES)?.min(most),
        })
    }

    pub(crate) fn answer(&self, source: &dyn Source, limits: &Limits) -> Result<Incident, Error> {
        let mut comparison = Comparison::default();
        let mut is_biased = false;
        for (side, name) in [(Side::Incident, "incident"), (Side::Normal, "normal")] {
            let deadline = Instant::now() + TIMEOUT;
            let sample = self.sample(source, side, deadline)?;
            is_biased |= sample.is_biased;
            let read = read(source, limits, &sample.traces, deadline, |spans| {
                comparison.add(side, spans)
            })?;
            for reason in read.shortcomings(&sample, name) {
                comparison.mark_incomplete(reason);
            }
        }
        let mut incident = comparison.finish();
        if is_biased {
            let warning = "Tail sampling chose the stored traces, so their rates may differ from those of all requests.";
            incident.warnings.push(warning.to_owned());
        }
        Ok(incident)
    }

    /// All traces of a side, or if they are too many, some from each part of its time.
    fn sample(&self, source: &dyn Source, side: Side, deadline: Instant) -> Result<Sample, Error> {
        let mut sample = Sample::default();
        let ranges = self.windows.ranges(side);
        let quota = self.traces.div_ceil(ranges.len().max(1));
        for range in ranges {
            let newest = self.search(source, &range, quota + 1, &mut sample)?;
            if newest.len() <= quota {
                sample.traces.extend(newest);
                continue;
            }
            sample.is_sampled = true;
            let count = INTERVALS.min(quota);
            let mut chosen = HashSet::new();
            for interval in intervals(&range, count) {
                if Instant::now() < deadline {
                    chosen.extend(self.search(source, &interval, quota / count, &mut sample)?);
                }
            }
            // Quiet intervals leave part of the quota unused.
            for id in newest {
                if chosen.len() < quota {
                    chosen.insert(id);
                }
            }
            sample.traces.extend(chosen);
        }
        // Identifiers are random, so a limit that ends the reading early leaves a sample of the whole time.
        sample
            .traces
            .sort_unstable_by_key(|id| u128::from_le_bytes(*id.bytes()));
        sample.traces.dedup();
        Ok(sample)
    }

    fn search(
        &self,
        source: &dyn Source,
        range: &Range<u64>,
        limit: usize,
        sample: &mut Sample,
    ) -> Result<Vec<TraceId>, Error> {
        let mut search = Search::from(&Query {
            service: self.service.clone(),
            start_ns: Some(range.start),
            end_ns: Some(range.end - 1),
            limit,
            ..Query::default()
        });
        // Open traces lack spans, which would look like a change of shape.
        search.only_sealed = true;
        let limits = Limits {
            traces: limit,
            ..Limits::default()
        };
        let found = search.run(source, &limits)?;
        let summaries = found.value.iter().map(|hit| &hit.summary);
        let is_chosen = |summary: &Summary| !matches!(&summary.decision, Decision::Kept { policy } if policy.is_empty());
        sample.is_biased |= summaries.clone().any(is_chosen);
        sample.gaps.extend(found.report.warnings);
        Ok(summaries.map(|summary| summary.trace_id).collect())
    }
}

/// The non-empty parts of a range that is divided evenly.
fn intervals(range: &Range<u64>, count: usize) -> impl Iterator<Item = Range<u64>> {
    let length = u128::from(range.end - range.start);
    let bound = move |at: usize| range.start + (length * at as u128 / count as u128) as u64;
    let all = (0..count).map(move |at| bound(at)..bound(at + 1));
    all.filter(|interval| !interval.is_empty())
}

/// The traces that are chosen for one side.
#[derive(Default)]
struct Sample {
    traces: Vec<TraceId>,
    /// Whether the time range has more traces.
    is_sampled: bool,
    /// The reasons why a search did not cover its whole range, such as a node that did not answer.
    gaps: BTreeSet<String>,
    /// Whether a sampling policy decided on any of the traces.
    is_biased: bool,
}

/// The outcome of reading a sample.
#[derive(Default)]
struct Read {
    traces: usize,
    /// The traces that could not be read whole, and the reason for the first.
    unreadable: usize,
    reason: Option<String>,
    /// The limit that ended the reading.
    limit: Option<String>,
}

fn read(
    source: &dyn Source,
    limits: &Limits,
    traces: &[TraceId],
    deadline: Instant,
    mut each: impl FnMut(&[Span<'_>]),
) -> Result<Read, Error> {
    let mut read = Read::default();
    let mut spans = 0;
    let memory = source.query_memory();
    // The other half is for the trace that is being read.
    let spans_max = SPANS_MAX.min(memory.large_bytes() / 2 / SPAN_PAIR_BYTES);
    for id in traces {
        memory.claim(spans * SPAN_PAIR_BYTES, limits.wait)?;
        if spans >= spans_max {
            read.limit = Some(format!("{spans_max} spans"));
            break;
        }
        if Instant::now() >= deadline {
            read.limit = Some(format!("{} s", TIMEOUT.as_secs()));
            break;
        }
        let problem = match load_spans(source, limits, *id) {
            Ok(loaded) => {
                let all = loaded.spans();
                let is_whole = |summary: &Summary| all.len() >= summary.spans as usize;
                match loaded.partial() {
                    // A trace with only some of its spans would look like a change of shape.
                    Some(reason) if !loaded.summary.as_ref().is_some_and(is_whole) => {
                        reason.trim_end_matches('.').to_owned()
                    }
                    _ => {
                        each(&all);
                        spans += all.len();
                        read.traces += 1;
                        continue;
                    }
                }
            }
            // Sampling or retention has removed the spans.
            Err(Error::NotFound) => continue,
            Err(error @ Error::NoMemory) => return Err(error),
            Err(error) => error.to_string(),
        };
        read.unreadable += 1;
        read.reason.get_or_insert(problem);
    }
    Ok(read)
}

impl Read {
    fn shortcomings(&self, sample: &Sample, side: &str) -> Vec<String> {
        let Read {
            traces, unreadable, ..
        } = self;
        let chosen = sample.traces.len();
        let sentences = [
            sample.is_sampled.then(|| {
                format!("The {side} traces were sampled: {chosen} were taken from across their time range, which has more.")
            }),
            (!sample.gaps.is_empty()).then(|| {
                let gaps = Vec::from_iter(sample.gaps.iter().map(String::as_str)).join(" ");
                format!("The search for {side} traces did not cover all stored traces. {gaps}")
            }),
            self.limit.as_ref().map(|limit| {
                format!("Reading stopped at the limit of {limit}, after {traces} of {chosen} {side} traces.")
            }),
            self.reason.as_ref().map(|reason| {
                format!("{unreadable} of {chosen} {side} traces could not be read: {reason}.")
            }),
        ];
        sentences.into_iter().flatten().collect()
    }
}
