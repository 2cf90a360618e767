//! Fault detection in a trace.
//!
//! Most traces are healthy, so that case must be cheap: one pass over the spans, without a graph and without
//! allocation, looks for anything suspicious. Only if it finds something is the graph used, to see which errors
//! were only propagated, which reached the top, and which calls were retried.

use std::cell::OnceCell;
use std::cmp::Reverse;

use quorate_trace::SpanId;
use quorate_trace::wire::Span;
use serde::{Serialize, Serializer};

use crate::failures::{Failures, reports_error};
use crate::graph_report::named;
use crate::report::{Nanos, Severity, quoted};
use crate::{Graph, History, Patterns, conventions, latency, storms, times};

/// Maximum number of faults reported per trace; the worst are kept.
pub const FAULTS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FaultKind {
    /// A span's status is an error, or it has no status and the attribute `error = true`.
    Error,
    /// A span took longer than the configuration allows.
    Latency,
    /// A span took much longer than its operation usually does.
    UnusualLatency,
    /// A failing call was retried many times.
    RetryStorm,
    /// A custom pattern with this name matched.
    Custom(String),
}

impl FaultKind {
    /// The name used in JSON.
    pub fn name(&self) -> &str {
        match self {
            FaultKind::Error => "error",
            FaultKind::Latency => "latency",
            FaultKind::UnusualLatency => "unusual-latency",
            FaultKind::RetryStorm => "retry-storm",
            FaultKind::Custom(name) => name,
        }
    }
}

impl Serialize for FaultKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// The measurements behind a fault.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Evidence {
    /// A span reports an error.
    Error {
        /// Whether the error was propagated: a span below it failed too, and it waited for that span.
        passed_on: bool,
        /// Whether the error propagated to the top of the trace.
        reached_top: bool,
    },
    /// A span exceeded a latency limit.
    Latency {
        /// The span's duration in nanoseconds.
        duration_ns: u64,
        /// The configured limit in nanoseconds.
        max_ns: u64,
    },
    /// A span was unusually slow for its operation.
    UnusualLatency {
        /// The span's duration in nanoseconds.
        duration_ns: u64,
        /// The 99th percentile of the operation.
        p99_ns: u64,
    },
    /// A span retried a failing call many times.
    RetryStorm {
        /// Position of the first call that failed, or of the span that has counted its own retries.
        #[serde(skip)]
        first: u32,
        /// Number of calls.
        calls: u32,
        /// Number of failed calls.
        failed: u32,
        /// Nanoseconds from the start of the first call to the start of the last, or the duration of a span that has counted.
        within_ns: u64,
    },
    /// A custom pattern matched.
    Custom {
        /// Position of the pattern.
        #[serde(skip)]
        pattern: u32,
        /// Number of matching spans that this fault covers: 1 unless the pattern's `min_count` is above 1.
        spans: u32,
    },
}

/// Something that went wrong in a trace.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Fault {
    pub kind: FaultKind,
    /// The fault's severity.
    pub severity: Severity,
    /// Position of the span.
    #[serde(skip)]
    pub span: u32,
    pub span_id: SpanId,
    /// The span's service.
    pub service: String,
    /// The span's name.
    pub operation: String,
    /// A human-readable description in one sentence.
    pub message: String,
    /// The measurements behind the fault.
    pub evidence: Evidence,
}

/// The faults of a trace, the worst first; [`FAULTS_MAX`] at most.
pub fn detect(graph: &Graph<'_, '_>, patterns: &Patterns, history: &History) -> Vec<Fault> {
    Suspicions::scan(graph.spans(), patterns, history).examine(graph, patterns, &OnceCell::new())
}

/// Findings of one pass over the spans, made without their structure.
#[derive(Default)]
pub(crate) struct Suspicions {
    found: Vec<Suspicion>,
    errors: usize,
    is_storm_possible: bool,
}

#[derive(Clone, Copy)]
struct Suspicion {
    severity: Severity,
    span: u32,
    evidence: Evidence,
}

impl Suspicions {
    pub(crate) fn scan(spans: &[Span<'_>], patterns: &Patterns, history: &History) -> Self {
        let mut suspicions = Suspicions::default();
        for (at, span) in spans.iter().enumerate() {
            suspicions.look_at(at as u32, span, patterns, history);
        }
        suspicions.is_storm_possible |=
            storms::is_possible(&patterns.retry_storm, suspicions.errors);
        suspicions
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty() && !self.is_storm_possible
    }

    fn look_at(&mut self, at: u32, span: &Span<'_>, patterns: &Patterns, history: &History) {
        let duration_ns = times::duration(span);
        let mut add = |severity, evidence| {
            self.found.push(Suspicion {
                severity,
                span: at,
                evidence,
            });
        };
        if let Some(limit) = patterns.latency.iter().find(|limit| limit.is_for(span))
            && duration_ns > limit.max.nanos
        {
            let max_ns = limit.max.nanos;
            add(
                limit.severity,
                Evidence::Latency {
                    duration_ns,
                    max_ns,
                },
            );
        }
        if patterns.history.enabled
            && let Some(unusual) = history.judge(span, &patterns.history)
        {
            let p99_ns = unusual.p99;
            add(
                patterns.history.severity,
                Evidence::UnusualLatency {
                    duration_ns,
                    p99_ns,
                },
            );
        }
        for (pattern, custom) in (0..).zip(&patterns.custom) {
            if custom.when.matches(span) {
                add(custom.severity, Evidence::Custom { pattern, spans: 1 });
            }
        }
        if reports_error(span) {
            if patterns.errors.enabled {
                add(
                    patterns.errors.severity,
                    Evidence::Error {
                        passed_on: false,
                        reached_top: false,
                    },
                );
            }
            self.errors += 1;
        }
        self.is_storm_possible |= storms::counted_calls(&patterns.retry_storm, span).is_some();
    }

    /// Turns the findings into faults. Fills in `failures` if it needs them.
    pub(crate) fn examine(
        mut self,
        graph: &Graph<'_, '_>,
        patterns: &Patterns,
        failures: &OnceCell<Failures>,
    ) -> Vec<Fault> {
        if self.is_empty() {
            return Vec::new();
        }
        self.found.retain(|found| graph.contains(found.span));
        self.examine_latencies(graph);
        self.count_custom(patterns);
        if self.errors > 0 || self.is_storm_possible {
            let failures = failures.get_or_init(|| Failures::new(graph));
            self.examine_errors(graph, failures, patterns);
            if self.is_storm_possible {
                self.find_storms(graph, failures, patterns);
            }
        }
        self.found
            .sort_by_key(|found| order(graph, found.severity, &found.evidence, found.span));
        let worst = self.found.iter().take(FAULTS_MAX);
        worst
            .map(|found| describe(graph, patterns, found))
            .collect()
    }

    fn examine_latencies(&mut self, graph: &Graph<'_, '_>) {
        let is_slow = |found: &Suspicion| matches!(found.evidence, Evidence::UnusualLatency { .. });
        let all = self.found.iter().map(|found| (found.span, found.evidence));
        if self.found.iter().any(is_slow) && !latency::delay_a_request(graph, all) {
            let slow = self.found.iter_mut().filter(|found| is_slow(found));
            slow.for_each(|found| found.severity = Severity::Info);
        }
    }

    fn examine_errors(&mut self, graph: &Graph<'_, '_>, failures: &Failures, patterns: &Patterns) {
        let reaches_top = failures.reaching_top(graph);
        for found in &mut self.found {
            if let Evidence::Error {
                passed_on,
                reached_top,
            } = &mut found.evidence
            {
                *passed_on = failures.reported_below(graph, found.span);
                *reached_top = reaches_top[found.span as usize];
                found.severity = match (*passed_on, *reached_top) {
                    (true, _) => Severity::Info,
                    (_, true) => patterns.errors.severity,
                    _ => patterns.errors.handled,
                };
            }
        }
    }

    /// A pattern that needs several spans makes one fault of them, at the first.
    fn count_custom(&mut self, patterns: &Patterns) {
        let mut counts = vec![(0, false); patterns.custom.len()];
        for found in &self.found {
            if let Evidence::Custom { pattern, .. } = found.evidence {
                counts[pattern as usize].0 += 1;
            }
        }
        self.found.retain_mut(|found| {
            let Evidence::Custom { pattern, spans } = &mut found.evidence else {
                return true;
            };
            let wanted = patterns.custom[*pattern as usize].when.min_count;
            let (count, is_told) = &mut counts[*pattern as usize];
            match wanted {
                None | Some(0 | 1) => true,
                Some(wanted) => {
                    *spans = *count;
                    *count >= wanted && !std::mem::replace(is_told, true)
                }
            }
        });
    }

    fn find_storms(&mut self, graph: &Graph<'_, '_>, failures: &Failures, patterns: &Patterns) {
        let rule = &patterns.retry_storm;
        let storms = storms::find(graph, failures, rule).into_iter();
        self.found.extend(storms.map(|(span, evidence)| Suspicion {
            severity: rule.severity,
            span,
            evidence,
        }));
    }
}

/// The sort key of a fault: the worst come first.
pub(crate) fn order(
    graph: &Graph<'_, '_>,
    severity: Severity,
    evidence: &Evidence,
    span: u32,
) -> impl Ord + use<> {
    let longest = Reverse(times::duration(graph.span(span)));
    (Reverse(severity), rank(evidence), longest, span)
}

/// Of faults that are equally bad, what explains more comes first.
fn rank(evidence: &Evidence) -> u8 {
    match evidence {
        Evidence::Error {
            passed_on: false, ..
        } => 0,
        Evidence::RetryStorm { .. } => 1,
        Evidence::UnusualLatency { .. } => 2,
        Evidence::Latency { .. } => 3,
        Evidence::Custom { .. } => 4,
        Evidence::Error { .. } => 5,
    }
}

fn describe(graph: &Graph<'_, '_>, patterns: &Patterns, found: &Suspicion) -> Fault {
    let span = graph.span(found.span);
    let (kind, message) = match found.evidence {
        Evidence::Error { passed_on, .. } => (FaultKind::Error, error_message(span, passed_on)),
        Evidence::Latency {
            duration_ns,
            max_ns,
        } => (
            FaultKind::Latency,
            format!(
                "{} took {}; the limit is {}.",
                named(span),
                Nanos(duration_ns),
                Nanos(max_ns)
            ),
        ),
        Evidence::UnusualLatency { p99_ns, .. } => {
            (FaultKind::UnusualLatency, latency::message(span, p99_ns))
        }
        Evidence::RetryStorm { first, calls, .. } if first == found.span => (
            FaultKind::RetryStorm,
            format!("{} counts {} retries.", named(span), calls - 1),
        ),
        Evidence::RetryStorm {
            first,
            calls,
            failed,
            within_ns,
        } => (
            FaultKind::RetryStorm,
            format!(
                "{} made the call `{}` {calls} times within {}; {failed} of them failed.",
                named(span),
                quoted(graph.span(first).name),
                Nanos(within_ns)
            ),
        ),
        Evidence::Custom { pattern, spans } => {
            let name = &patterns.custom[pattern as usize].name;
            let others = match spans {
                0 | 1 => String::new(),
                spans => format!(" and {} more spans", spans - 1),
            };
            let message = format!("{}{others}: {}.", named(span), quoted(name));
            (FaultKind::Custom(name.clone()), message)
        }
    };
    Fault {
        kind,
        severity: found.severity,
        span: found.span,
        span_id: span.span_id,
        service: quoted(span.service).into_owned(),
        operation: quoted(span.name).into_owned(),
        message,
        evidence: found.evidence,
    }
}

pub(crate) fn error_message(span: &Span<'_>, passed_on: bool) -> String {
    let name = named(span);
    match (conventions::failure(span), passed_on) {
        (Some(what), _) => format!("{name} failed: {}.", what.trim_end_matches('.')),
        (None, true) => format!("{name} failed, as did what it called."),
        (None, false) => format!("{name} failed and does not say why."),
    }
}
