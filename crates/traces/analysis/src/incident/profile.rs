//! The measurements of one side of a comparison, taken from each trace as it is added.

use std::collections::BTreeMap;

use quorate_trace::wire::{Span, SpanKind};
use quorate_trace::{SpanId, TraceId};

use super::names::{Names, OperationId, ServiceId};
use super::{Example, Traffic};
use crate::baseline::quantile;
use crate::blame::Blame;
use crate::conventions;
use crate::failures::Failures;
use crate::self_time::{Spent, callee, wrapped_call};
use crate::{Graph, Timeline, TraceFaults, times};

/// An operation, and if it is a call, the operation that served it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step {
    pub(super) operation: OperationId,
    pub(super) callee: Option<OperationId>,
}

/// A span, with the number of its trace on its side. All lists of a profile are sorted by that number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) trace: u32,
    pub(super) span: SpanId,
}

#[derive(Debug)]
pub(super) struct Trace {
    pub(super) id: TraceId,
    start_ns: u64,
    pub(super) duration_ns: u64,
    has_failed: bool,
}

/// An error at its origin.
#[derive(Debug)]
pub(super) struct Error {
    pub(super) place: Place,
    pub(super) reached_top: bool,
    /// Whether the request has failed, because of this error or of another one.
    pub(super) has_top_failed: bool,
    /// Whether the span did not fail itself, but was still running when a caller gave up.
    pub(super) is_timeout: bool,
    pub(super) reason: Option<String>,
}

/// A span that succeeded, with its children.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) place: Place,
    /// The step and the duration of each child, in the order of their start.
    pub(super) children: Vec<(Step, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Profile {
    pub(super) traces: Vec<Trace>,
    /// Numbers of traces with a span of a service or an operation.
    pub(super) services: BTreeMap<ServiceId, u32>,
    pub(super) operations: BTreeMap<OperationId, u32>,
    /// Self times in nanoseconds. That of a call is the time outside the callee's span.
    pub(super) self_times: BTreeMap<Step, Vec<(Place, u64)>>,
    /// Nanoseconds from the end of a producer to the start of its consumer, which is the step's callee.
    pub(super) queue_times: BTreeMap<Step, Vec<(Place, u64)>>,
    pub(super) errors: BTreeMap<Step, Vec<Error>>,
    /// Runs are taken only from traces without missing parents, whose shape can be trusted.
    pub(super) runs: BTreeMap<OperationId, Vec<Run>>,
    pub(super) roots: BTreeMap<OperationId, Vec<Place>>,
}

/// The trace that is being added.
struct Current<'a, 't, 's> {
    number: u32,
    graph: &'a Graph<'t, 's>,
    timeline: &'a Timeline,
    operations: Vec<Option<OperationId>>,
}

impl Current<'_, '_, '_> {
    fn place(&self, at: u32) -> Place {
        Place {
            trace: self.number,
            span: self.graph.span(at).span_id,
        }
    }

    fn step(&self, at: u32) -> Option<Step> {
        Some(Step {
            operation: self.operations[at as usize]?,
            callee: callee(self.graph, at).and_then(|callee| self.operations[callee as usize]),
        })
    }
}

impl Profile {
    pub(super) fn add(&mut self, names: &mut Names, spans: &[Span<'_>]) {
        let Some(first) = spans.first() else { return };
        let graph = Graph::new(spans);
        let timeline = Timeline::new(&graph);
        let mut operations = vec![None; spans.len()];
        for at in graph.topological_order() {
            operations[*at as usize] = names.of(graph.span(*at));
        }
        let trace = Current {
            number: self.traces.len() as u32,
            graph: &graph,
            timeline: &timeline,
            operations,
        };
        let failures = Failures::thorough(&graph);
        let has_failed = (0..spans.len() as u32).any(|at| failures.has_failed(at));
        self.traces.push(Trace {
            id: first.trace_id,
            start_ns: times::extent(spans).map_or(0, |(start, _)| start),
            duration_ns: timeline.extent(),
            has_failed,
        });
        self.count_names(names, &trace);
        self.add_times(&trace);
        // A top with a missing parent is usual where the first caller is not instrumented.
        if graph.tops().len() == 1 {
            self.add_runs(&trace, &failures);
        }
        if has_failed {
            self.add_errors(&trace, failures);
        }
    }

    fn count_names(&mut self, names: &Names, trace: &Current<'_, '_, '_>) {
        fn count<K: Ord>(counts: &mut BTreeMap<K, u32>, keys: impl Iterator<Item = K>) {
            let mut keys: Vec<K> = keys.collect();
            keys.sort_unstable();
            keys.dedup();
            keys.into_iter()
                .for_each(|key| *counts.entry(key).or_default() += 1);
        }
        let operations = || trace.operations.iter().flatten().copied();
        count(&mut self.operations, operations());
        count(
            &mut self.services,
            operations().map(|id| names.service_of(id)),
        );
    }

    fn add_times(&mut self, trace: &Current<'_, '_, '_>) {
        let graph = trace.graph;
        for top in graph.tops() {
            self.add_time(trace, std::slice::from_ref(top));
        }
        for parent in graph.topological_order() {
            let children = graph.children(*parent);
            for place in 0..children.len() {
                self.add_time(trace, &children[place..]);
                self.add_queue_time(trace, *parent, children[place]);
            }
        }
    }

    /// Adds the self time of the first of these siblings.
    fn add_time(&mut self, trace: &Current<'_, '_, '_>, siblings: &[u32]) -> Option<()> {
        let (graph, at) = (trace.graph, siblings[0]);
        let (step, duration) = (trace.step(at)?, times::measured(graph.span(at))?);
        let time = match callee(graph, at) {
            // The difference of two durations does not depend on clock skew.
            Some(callee) => duration.saturating_sub(times::measured(graph.span(callee))?),
            None if wrapped_call(graph, siblings).is_some() => 0,
            None if graph.children(at).is_empty() => duration,
            None => Spent::of(graph, trace.timeline, at).by_itself,
        };
        let times = self.self_times.entry(step).or_default();
        times.push((trace.place(at), time));
        Some(())
    }

    fn add_queue_time(&mut self, trace: &Current<'_, '_, '_>, parent: u32, at: u32) -> Option<()> {
        let (producer, consumer) = (trace.graph.span(parent), trace.graph.span(at));
        let is_message = producer.kind == SpanKind::Producer && consumer.kind == SpanKind::Consumer;
        if !is_message || producer.end == 0 || consumer.start == 0 {
            return None;
        }
        let step = Step {
            operation: trace.operations[parent as usize]?,
            callee: Some(trace.operations[at as usize]?),
        };
        let adjusted = &trace.timeline.adjusted;
        let time = (adjusted[at as usize].0).saturating_sub(adjusted[parent as usize].1);
        let times = self.queue_times.entry(step).or_default();
        times.push((trace.place(at), time));
        Some(())
    }

    /// Failed spans are left out: they end early because of their error, which is a finding of its own.
    fn add_runs(&mut self, trace: &Current<'_, '_, '_>, failures: &Failures) {
        let graph = trace.graph;
        for at in graph.topological_order().iter().copied() {
            let Some(operation) = trace.operations[at as usize] else {
                continue;
            };
            if graph.parent(at).is_none() {
                self.roots
                    .entry(operation)
                    .or_default()
                    .push(trace.place(at));
            }
            if failures.carries_error(at) {
                continue;
            }
            let child = |at: &u32| Some((trace.step(*at)?, times::duration(graph.span(*at))));
            self.runs.entry(operation).or_default().push(Run {
                place: trace.place(at),
                children: graph.children(at).iter().filter_map(child).collect(),
            });
        }
    }

    fn add_errors(&mut self, trace: &Current<'_, '_, '_>, failures: Failures) {
        let graph = trace.graph;
        let reaches_top = failures.reaching_top(graph);
        let has_top_failed = graph.tops().iter().any(|top| failures.has_failed(*top));
        let found = TraceFaults {
            graph,
            timeline: trace.timeline,
            critical_path: &[],
            faults: &[],
        };
        let mut blame = Blame::new(&found);
        blame.failures = failures.into();
        // Each chain of propagation is followed once, from its outermost failure.
        let mut is_followed = vec![false; graph.spans().len()];
        for at in graph.topological_order().iter().copied() {
            let is_outermost = !is_followed[at as usize] && blame.failures().has_failed(at);
            if let Some(source) = blame.failures().source(at) {
                is_followed[source as usize] = is_followed[at as usize] || is_outermost;
            }
            if !is_outermost {
                continue;
            }
            let origin = blame.origin_of_error(at);
            let Some(step) = trace.step(origin) else {
                continue;
            };
            let is_timeout = !blame.failures().has_failed(origin);
            self.errors.entry(step).or_default().push(Error {
                place: trace.place(origin),
                reached_top: reaches_top[at as usize],
                has_top_failed,
                is_timeout,
                reason: conventions::failure(graph.span(if is_timeout { at } else { origin })),
            });
        }
    }

    pub(super) fn example(&self, place: Place) -> Example {
        Example {
            trace_id: self.traces[place.trace as usize].id,
            span_id: place.span,
        }
    }

    /// The share of a trace's duration that a time makes up; 1 at most.
    pub(super) fn share_of_trace(&self, place: Place, time_ns: u64) -> f64 {
        let duration_ns = self.traces[place.trace as usize].duration_ns;
        (time_ns as f64 / duration_ns.max(1) as f64).min(1.0)
    }

    pub(super) fn traffic(&self) -> Traffic {
        let mut durations: Vec<u64> = self.traces.iter().map(|trace| trace.duration_ns).collect();
        let starts = || {
            self.traces
                .iter()
                .map(|trace| trace.start_ns)
                .filter(|start| *start > 0)
        };
        Traffic {
            traces: self.traces.len() as u32,
            failed_traces: self.traces.iter().filter(|trace| trace.has_failed).count() as u32,
            p50_ns: quantile(&mut durations, 0.5).unwrap_or(0),
            p99_ns: quantile(&mut durations, 0.99).unwrap_or(0),
            first_ns: starts().min().unwrap_or(0),
            last_ns: starts().max().unwrap_or(0),
        }
    }
}
