//! From a symptom down to its origin, within one trace.
//!
//! Both ways down go from a span to one of its children, so each span is looked at once for each of
//! them, however many symptoms there are.

use std::cell::{Cell, OnceCell};
use std::ops::ControlFlow::{self, Break, Continue};

use quorate_trace::wire::SpanKind;

use crate::failures::{Failures, was_rejected};
use crate::faults::{Evidence, Fault};
use crate::graph::NONE;
use crate::graph_report::named;
use crate::interruptions::{claims_interruption, were_interrupted_together};
use crate::report::{Nanos, counted, quoted};
use crate::root_cause::TraceFaults;
use crate::self_time::{Spent, callee, wrapped_call};
use crate::times;

/// A child in which less of a span's time was spent does not explain it.
const EXPLAINING_SHARE: f64 = 0.3;
/// Calls to one service explain a span together only if the longest takes this share of it.
const LONG_CALL_SHARE: f64 = 0.1;
/// A callee that took this much of a failed call was what the caller gave up on.
const GAVE_UP_SHARE: f64 = 0.9;
/// Calls that are worth a sentence when they took the time together.
const MANY_CALLS: usize = 4;

/// Where the faults of one trace come from.
pub(crate) struct Blame<'a, 't, 's> {
    trace: &'a TraceFaults<'a, 't, 's>,
    /// Found on first use, unless the caller has set them.
    pub(crate) failures: OnceCell<Failures>,
    depth: Vec<u32>,
    /// Per span: nanoseconds of the critical path in which it was busy itself.
    time_on_path: Vec<u64>,
    path: u64,
    /// Per span: its worst fault.
    fault_at: Vec<u32>,
    /// Per span: whether it has a latency fault.
    is_slow: Vec<bool>,
    /// Per span: the origin of its error, as far as it was asked for.
    error_origin: Vec<Cell<u32>>,
    /// Per span: the origin of its duration, as far as it was asked for.
    latency_origin: Vec<Cell<u32>>,
}

impl<'a, 't, 's> Blame<'a, 't, 's> {
    pub(crate) fn new(trace: &'a TraceFaults<'a, 't, 's>) -> Self {
        let spans = trace.graph.spans().len();
        let mut blame = Blame {
            trace,
            failures: OnceCell::new(),
            is_slow: vec![false; spans],
            depth: vec![0; spans],
            time_on_path: vec![0; spans],
            path: 0,
            fault_at: vec![NONE; spans],
            error_origin: vec![Cell::new(NONE); spans],
            latency_origin: vec![Cell::new(NONE); spans],
        };
        for at in trace.graph.topological_order() {
            if let Some(parent) = trace.graph.parent(*at) {
                blame.depth[*at as usize] = blame.depth[parent as usize] + 1;
            }
        }
        for segment in trace.critical_path {
            blame.time_on_path[segment.span as usize] += segment.duration();
            blame.path += segment.duration();
        }
        for (at, fault) in (0..).zip(trace.faults) {
            let known = &mut blame.fault_at[fault.span as usize];
            *known = (*known).min(at);
            blame.is_slow[fault.span as usize] |= is_latency(fault);
        }
        blame
    }

    pub(crate) fn failures(&self) -> &Failures {
        (self.failures).get_or_init(|| Failures::new(self.trace.graph))
    }

    /// The span that a fault comes from.
    pub(crate) fn origin(&self, fault: &Fault) -> u32 {
        match fault.evidence {
            Evidence::Error { .. } => self.origin_of_error(fault.span),
            Evidence::Latency { .. } | Evidence::UnusualLatency { .. } => {
                self.origin_of_latency(self.unwrapped(fault.span))
            }
            Evidence::RetryStorm { first, .. } => match self.failures().carries_error(first) {
                true => self.origin_of_error(first),
                // The span has counted its retries, and the last one has succeeded.
                false => first,
            },
            Evidence::Custom { .. } => fault.span,
        }
    }

    /// The longest call that a span wraps, or else the span itself.
    fn unwrapped(&self, at: u32) -> u32 {
        let graph = self.trace.graph;
        let siblings = graph
            .parent(at)
            .map_or(&[][..], |parent| graph.children(parent));
        let place = siblings.iter().position(|sibling| *sibling == at);
        place
            .and_then(|place| wrapped_call(graph, &siblings[place..]))
            .unwrap_or(at)
    }

    /// The span that the error of a span comes from. After a timeout, that span need not have failed.
    pub(crate) fn origin_of_error(&self, from: u32) -> u32 {
        descend(&self.error_origin, from, |at| {
            match self.failures().source(at) {
                Some(child) if self.ran_out_of_time(at, child) => Break(self.origin_of_latency(at)),
                Some(child) => Continue(child),
                None => Break(self.awaited_in_vain(at).unwrap_or(at)),
            }
        })
    }

    /// Whether a child failed only because it was running when the span's deadline passed, after other work had used up
    /// the time.
    fn ran_out_of_time(&self, at: u32, child: u32) -> bool {
        let (span, child) = (self.trace.graph.span(at), self.trace.graph.span(child));
        let is_short =
            (times::duration(child) as f64) < EXPLAINING_SHARE * times::duration(span) as f64;
        is_short && span.kind != SpanKind::Client && were_interrupted_together(span, child)
    }

    /// The span that a caller was waiting for when it gave up, if its callee was still busy.
    fn awaited_in_vain(&self, at: u32) -> Option<u32> {
        let (graph, span) = (self.trace.graph, self.trace.graph.span(at));
        let spent = self.spent(at);
        let (child, time) = spent.longest?;
        // A proxy may record only a server span for a call that it forwards.
        let is_call = span.kind == SpanKind::Client || graph.span(child).service != span.service;
        let is_most = time as f64 >= GAVE_UP_SHARE * spent.duration as f64;
        let gave_up = is_most && (is_call && !was_rejected(span) || claims_interruption(span));
        gave_up.then(|| self.origin_of_latency(child))
    }

    fn origin_of_latency(&self, from: u32) -> u32 {
        let step = |at| self.child_with_the_time(at).map_or(Break(at), Continue);
        descend(&self.latency_origin, from, step)
    }

    /// The child that explains a span's duration: the longest of several that were all too slow, or the longest of
    /// a few calls to one service, or the longest of all. Many short calls are the fault of the span that makes them.
    fn child_with_the_time(&self, at: u32) -> Option<u32> {
        let spent = self.spent(at);
        let explains = |time: u64| {
            time >= spent.by_itself && time as f64 >= EXPLAINING_SHARE * spent.duration as f64
        };
        let (longest, time) = spent.longest?;
        let slow = || (spent.awaited.iter()).filter(|(child, _)| self.is_slow[*child as usize]);
        let of_slow = slow().fold(0, |sum: u64, (_, time)| sum.saturating_add(*time));
        let longest_slow = slow().rev().max_by_key(|(_, time)| *time);
        match longest_slow {
            Some((child, _)) if explains(of_slow) => Some(*child),
            _ if explains(time) => Some(longest),
            _ => {
                let is_long = time as f64 >= LONG_CALL_SHARE * spent.duration as f64;
                (is_long && explains(self.time_with_callee_of(&spent, longest))).then_some(longest)
            }
        }
    }

    /// The time of all awaited calls to the service that `call` goes to; zero if that is no call to a service.
    fn time_with_callee_of(&self, spent: &Spent, call: u32) -> u64 {
        let graph = self.trace.graph;
        let service = |call| callee(graph, call).map(|callee| graph.span(callee).service);
        let Some(wanted) = service(call) else {
            return 0;
        };
        let calls = (spent.awaited.iter()).filter(|(other, _)| service(*other) == Some(wanted));
        calls.fold(0, |sum, (_, time)| sum.saturating_add(*time))
    }

    fn spent(&self, at: u32) -> Spent {
        Spent::of(self.trace.graph, self.trace.timeline, at)
    }

    /// If a call spent most of its time between the caller's span and the callee's, the callee.
    fn delayed_callee(&self, at: u32) -> Option<u32> {
        let graph = self.trace.graph;
        let callee = callee(graph, at)?;
        let served = times::measured(graph.span(callee))?;
        (served < times::duration(graph.span(at)) / 2).then_some(callee)
    }

    /// If a span is a call that was delayed between two services, the span to name as the cause, and the reason.
    ///
    /// The callee is named, because its queue and its connection are what all its callers share. If the caller's calls
    /// to other services were delayed too, the caller is named.
    pub(crate) fn delayed_link(&self, at: u32) -> Option<(u32, String)> {
        let graph = self.trace.graph;
        let callee = self.delayed_callee(at)?;
        let (call, served) = (graph.span(at), graph.span(callee));
        let delay = Nanos(times::duration(call) - times::duration(served));
        let (from, to) = (quoted(call.service), quoted(served.service));
        let slow = self.trace.faults.iter().filter(|fault| is_latency(fault));
        let mut others = slow
            .filter(|fault| graph.span(fault.span).service == call.service)
            .filter_map(|fault| self.delayed_callee(fault.span))
            .map(|callee| graph.span(callee).service);
        Some(match others.find(|other| *other != served.service) {
            Some(other) => {
                let other = quoted(other);
                let reason = format!(
                    "The calls from {from} to both {to} ({delay}) and {other} were delayed outside the callees' spans, \
                     so {from} or its network is slow."
                );
                (at, reason)
            }
            None => {
                let reason = format!(
                    "The call from {from} to {to} lost {delay} on the network or in a queue; {} itself took {}.",
                    named(served),
                    Nanos(times::duration(served))
                );
                (callee, reason)
            }
        })
    }

    pub(crate) fn depth(&self, at: u32) -> u32 {
        self.depth[at as usize]
    }

    /// Nanoseconds of the critical path in which the span was busy itself.
    pub(crate) fn time_on_path(&self, at: u32) -> u64 {
        self.time_on_path[at as usize]
    }

    /// A span's time on the critical path, as a fraction of the whole path.
    pub(crate) fn share_of_path(&self, at: u32) -> f64 {
        match self.path {
            0 => 0.0,
            path => self.time_on_path(at) as f64 / path as f64,
        }
    }

    /// The worst fault of a span that has one.
    pub(crate) fn fault_at(&self, at: u32) -> Option<u32> {
        let fault = self.fault_at[at as usize];
        (fault != NONE).then_some(fault)
    }

    /// The nearest span with a fault, upwards from this one.
    pub(crate) fn faulty_above(&self, at: u32) -> Option<u32> {
        let mut above = self.trace.graph.and_above(at);
        above.find(|span| self.fault_at(*span).is_some())
    }

    /// The spans from one down to another that is below it.
    pub(crate) fn down(&self, top: u32, bottom: u32) -> Vec<u32> {
        let depth = self.depth(top);
        let above = self.trace.graph.and_above(bottom);
        let mut way: Vec<u32> = above.take_while(|at| self.depth(*at) >= depth).collect();
        way.reverse();
        way
    }

    /// Where much time went into calls none of which is long, a sentence about them.
    pub(crate) fn about_callees(&self, at: u32) -> Option<String> {
        let spent = self.spent(at);
        let (_, longest) = spent.longest?;
        let by_others = spent.duration - spent.by_itself;
        let small = |part: u64| (part as f64) < EXPLAINING_SHARE * spent.duration as f64;
        let matters = !(self.path > 0 && (by_others as f64) < EXPLAINING_SHARE * self.path as f64);
        let is_many = spent.awaited.len() >= MANY_CALLS && small(spent.by_itself) && small(longest);
        (is_many && matters).then(|| {
            format!(
                "It waited {} for {}, of which none took longer than {}.",
                Nanos(by_others),
                counted(spent.awaited.len(), "call"),
                Nanos(longest)
            )
        })
    }
}

/// Takes steps down to an origin, and records it in `origins` for every span on the way.
fn descend(origins: &[Cell<u32>], from: u32, step: impl Fn(u32) -> ControlFlow<u32, u32>) -> u32 {
    let (mut way, mut at) = (Vec::new(), from);
    while origins[at as usize].get() == NONE {
        way.push(at);
        match step(at) {
            Continue(child) => at = child,
            Break(origin) => origins[at as usize].set(origin),
        }
    }
    let origin = origins[at as usize].get();
    way.iter().for_each(|at| origins[*at as usize].set(origin));
    origin
}

pub(crate) fn is_latency(fault: &Fault) -> bool {
    matches!(
        fault.evidence,
        Evidence::Latency { .. } | Evidence::UnusualLatency { .. }
    )
}
