//! The times of a trace, corrected to one clock.
//!
//! The spans keep the times that their hosts reported; a [`Timeline`] has the corrected times and the offsets
//! applied. Remaining inconsistencies are problems: a span that ends before it starts, a child that starts
//! before its parent, an awaited child that ends after its parent. A span that lacks its start or its end has
//! no duration, and is placed at the time that it does have.

use quorate_trace::wire::{Span, SpanKind};
use serde::Serialize;

use crate::causality::is_detached;
use crate::clock::Clocks;
use crate::graph_report::named;
use crate::report::{Listed, Nanos, Problem, ProblemKind, Severity, counted, quoted};
use crate::{Graph, times};

/// Maximum number of skewed clocks listed; further clocks are still corrected.
pub const SKEW_MAX: usize = 200;

/// How a service's clock differs from that of the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSkew {
    pub service: String,
    /// The host or instance, if the service's resource names one.
    pub instance: Option<String>,
    /// Nanoseconds to add to its times; negative if its clock is ahead.
    pub offset_ns: i64,
    /// Maximum error of the offset, in nanoseconds.
    pub uncertainty_ns: u64,
    /// Number of calls that agree on the offset.
    pub samples: u32,
}

/// The times of a trace's spans by the clock of its root, and the timing problems.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Clocks that are certainly skewed, largest correction first; clocks that may be right are not listed.
    pub skew: Vec<ServiceSkew>,
    /// Corrected start and end of every span, in the order of the trace.
    pub adjusted: Vec<(u64, u64)>,
    /// Clock skew, and times that are missing or inconsistent.
    pub problems: Vec<Problem>,
}

impl Timeline {
    /// Estimates the clock skew in a trace and corrects its times.
    pub fn new(graph: &Graph<'_, '_>) -> Self {
        let clocks = Clocks::new(graph);
        let adjusted = graph.spans().iter().zip(&clocks.of_span);
        let adjusted = adjusted.map(|(span, clock)| {
            let offset = clocks.corrections[*clock as usize].offset;
            let (begin, end) = (times::begin(span), times::end(span));
            (shifted(begin, offset), shifted(end, offset))
        });
        let mut timeline = Timeline {
            adjusted: adjusted.collect(),
            ..Timeline::default()
        };
        timeline.list_skew(&clocks);
        timeline.check(graph);
        timeline
    }

    /// Nanoseconds from the first start to the last end, in corrected time.
    pub fn extent(&self) -> u64 {
        let timed = || self.adjusted.iter().filter(|(start, _)| *start > 0);
        let first = timed().map(|(start, _)| *start).min().unwrap_or(0);
        let last = timed().map(|(start, end)| *end.max(start)).max();
        last.unwrap_or(0).saturating_sub(first)
    }

    fn list_skew(&mut self, clocks: &Clocks<'_>) {
        let mut wrong: Vec<usize> = (0..clocks.clocks.len())
            .filter(|at| clocks.corrections[*at].offset != 0)
            .collect();
        if wrong.is_empty() {
            return;
        }
        wrong.sort_by_key(|at| std::cmp::Reverse(clocks.corrections[*at].offset.unsigned_abs()));
        wrong.truncate(SKEW_MAX);
        let reference = clocks.clocks[clocks.reference as usize].service;
        for at in wrong {
            let (clock, correction) = (clocks.clocks[at], clocks.corrections[at]);
            self.skew.push(ServiceSkew {
                service: clock.service.to_owned(),
                instance: clock.instance.map(str::to_owned),
                offset_ns: correction.offset,
                uncertainty_ns: correction.uncertainty,
                samples: correction.samples,
            });
            let direction = if correction.offset < 0 {
                "ahead of"
            } else {
                "behind"
            };
            self.problems.push(Problem {
                kind: ProblemKind::ClockSkew,
                severity: Severity::Warning,
                span_id: None,
                message: format!(
                    "The clock of {} is {} {direction} that of {} (± {}, from {}).",
                    quoted(clock.service),
                    Nanos(correction.offset.unsigned_abs()),
                    quoted(reference),
                    Nanos(correction.uncertainty),
                    counted(correction.samples as usize, "call"),
                ),
            });
        }
    }

    fn check(&mut self, graph: &Graph<'_, '_>) {
        let mut problems = std::mem::take(&mut self.problems);
        self.check_each(graph, &mut problems);
        let mut early = Vec::new();
        let mut late = Vec::new();
        for at in graph.topological_order() {
            if let Some(parent) = graph.parent(*at) {
                let (own, of_parent) =
                    (self.adjusted[*at as usize], self.adjusted[parent as usize]);
                if !is_timed(graph.span(*at)) || !is_timed(graph.span(parent)) {
                    continue;
                }
                let tolerance = times::tolerance(graph.span(parent), graph.span(*at));
                if own.0.saturating_add(tolerance) < of_parent.0 {
                    early.push((*at, parent, of_parent.0 - own.0));
                }
                if own.1 > of_parent.1.saturating_add(tolerance)
                    && is_waited_for(graph.span(parent), graph.span(*at))
                {
                    late.push((*at, parent, own.1 - of_parent.1));
                }
            }
        }
        let mut listed = Listed::new(&mut problems, ProblemKind::StartsBeforeParent);
        for (at, parent, by) in early {
            let (span, parent) = (graph.span(at), graph.span(parent));
            listed.add(Severity::Warning, span.span_id, || {
                let (span, parent) = (named(span), named(parent));
                format!("{span} begins {} before its parent {parent}.", Nanos(by))
            });
        }
        drop(listed);
        let mut listed = Listed::new(&mut problems, ProblemKind::OutlivesParent);
        for (at, parent, by) in late {
            let (span, parent) = (graph.span(at), graph.span(parent));
            listed.add(Severity::Info, span.span_id, || {
                let (span, parent) = (named(span), named(parent));
                let by = Nanos(by);
                format!("{span} ends {by} after {parent}, which did not wait for it.")
            });
        }
        drop(listed);
        self.problems = problems;
    }

    fn check_each(&self, graph: &Graph<'_, '_>, problems: &mut Vec<Problem>) {
        let counted = (0..)
            .zip(graph.spans())
            .filter(|(at, _)| graph.contains(*at));
        let spans = counted.map(|(_, span)| span);
        let mut listed = Listed::new(problems, ProblemKind::NoTime);
        for span in spans.clone().filter(|span| span.start == 0) {
            listed.add(Severity::Warning, span.span_id, || {
                let known = match span.end {
                    0 => "",
                    _ => "; it is shown at its end",
                };
                format!("{} does not say when it began{known}.", named(span))
            });
        }
        drop(listed);
        let mut listed = Listed::new(problems, ProblemKind::EndBeforeStart);
        for span in spans.filter(|span| span.end < span.start) {
            listed.add(Severity::Warning, span.span_id, || match span.end {
                0 => format!(
                    "{} does not say when it ended; it is shown at its start.",
                    named(span)
                ),
                end => {
                    let by = Nanos(span.start - end);
                    format!("{} ends {by} before it begins.", named(span))
                }
            });
        }
    }
}

fn is_timed(span: &Span<'_>) -> bool {
    span.start > 0 && span.end > 0
}

/// Times that a clock lacks stay unknown.
fn shifted(time: u64, offset: i64) -> u64 {
    if time == 0 {
        return 0;
    }
    time.saturating_add_signed(offset)
}

/// Whether the parent must have waited for the child: messages and work within a process may go on.
fn is_waited_for(parent: &Span<'_>, child: &Span<'_>) -> bool {
    matches!(child.kind, SpanKind::Server | SpanKind::Client)
        && parent.kind != SpanKind::Producer
        && !is_detached(child)
}
