//! Which spans failed, and how errors propagated between them.
//!
//! The status alone does not say that. Proxies and OpenTracing libraries report a failure in attributes, and
//! spans that a programmer added by hand rarely have a status at all. Therefore:
//!
//! - A span failed if its status is an error, or if it has no status and the attribute `error = true`.
//! - A span without a status also failed if its parent did, and it has a failure code or an exception.
//! - An error passes through a span that records no outcome, if the failed call was the last one it made.
//!
//! The *source* of a failure is the child from which it came. [`sources`] weighs the evidence for each.

use std::collections::BTreeMap;

use quorate_trace::wire::{Span, SpanKind, StatusCode};

use crate::causality::is_detached;
use crate::conventions::{self, Key, Known, RpcStatus};
use crate::graph::NONE;
use crate::interruptions::HTTP_CLIENT_CLOSED;
use crate::{Graph, self_time, sources, times};

/// Whether a span reports an error: by its status, or without one by the attribute `error`.
pub fn reports_error(span: &Span<'_>) -> bool {
    match span.status {
        StatusCode::Error => true,
        StatusCode::Ok => false,
        StatusCode::Unset => conventions::has_error_flag(span),
    }
}

/// The result codes in a span's attributes.
struct Codes<'s> {
    http: Option<i64>,
    rpc: Option<RpcStatus<'s>>,
    has_error_type: bool,
}

impl<'s> Codes<'s> {
    fn of(span: &Span<'s>) -> Self {
        let known = Known::of(span);
        Codes {
            http: known.number(Key::HttpStatus),
            rpc: known.rpc_status(),
            has_error_type: known.text_or_number(Key::ErrorType).is_some(),
        }
    }

    fn is_failure(&self) -> bool {
        self.has_error_type
            || self.http.is_some_and(|code| code >= 500)
            || self.rpc.as_ref().is_some_and(RpcStatus::is_server_error)
    }

    fn is_success(&self) -> bool {
        // gRPC reports its failures in responses with the HTTP status 200.
        match &self.rpc {
            Some(status) => *status == RpcStatus::OK,
            None => self.http.is_some_and(|code| (100..400).contains(&code)),
        }
    }
}

/// Whether the caller received a complete response that rejects its request, so that it did not time out.
pub(crate) fn was_rejected(span: &Span<'_>) -> bool {
    let Codes { http, rpc, .. } = Codes::of(span);
    http.is_some_and(|code| (400..HTTP_CLIENT_CLOSED).contains(&code) && code != 408)
        || rpc.as_ref().is_some_and(RpcStatus::is_rejection)
}

/// The failed spans of a trace, and the source of each failure.
pub(crate) struct Failures {
    failed: Vec<bool>,
    /// Per span: the child from which it received an error. Spans that only pass an error on have one too.
    source: Vec<u32>,
    /// The spans whose error has several candidates for its source, each with those candidates.
    doubts: BTreeMap<u32, Vec<u32>>,
}

impl Failures {
    /// Reads the result codes only of the tops and of the children of failed spans.
    pub(crate) fn new(graph: &Graph<'_, '_>) -> Self {
        Self::find(graph, false)
    }

    /// Reads the result codes of all spans, and so also finds failures that no span above them reports.
    pub(crate) fn thorough(graph: &Graph<'_, '_>) -> Self {
        Self::find(graph, true)
    }

    fn find(graph: &Graph<'_, '_>, is_thorough: bool) -> Self {
        let mut failures = Failures {
            failed: vec![false; graph.spans().len()],
            source: vec![NONE; graph.spans().len()],
            doubts: BTreeMap::new(),
        };
        for at in graph.topological_order() {
            let (span, parent) = (graph.span(*at), graph.parent(*at));
            let is_below_failure = parent.is_some_and(|parent| failures.has_failed(parent));
            let has_signs = || {
                let codes = Codes::of(span);
                let has_exception = || conventions::exception(span).is_some();
                codes.is_failure() || is_below_failure && !codes.is_success() && has_exception()
            };
            let is_suspect = is_thorough || is_below_failure || parent.is_none();
            failures.failed[*at as usize] = reports_error(span)
                || is_suspect && span.status == StatusCode::Unset && has_signs();
        }
        for at in graph.topological_order().iter().rev() {
            failures.source[*at as usize] = failures.find_source(graph, *at).unwrap_or(NONE);
        }
        failures
    }

    pub(crate) fn has_failed(&self, at: u32) -> bool {
        self.failed[at as usize]
    }

    /// The child from which the span received an error.
    pub(crate) fn source(&self, at: u32) -> Option<u32> {
        let source = self.source[at as usize];
        (source != NONE).then_some(source)
    }

    /// The candidates for the source of the span's error, if there are several. The span itself may be one.
    pub(crate) fn rivals(&self, at: u32) -> &[u32] {
        self.doubts.get(&at).map_or(&[], Vec::as_slice)
    }

    /// Whether the span failed, or may have passed on the error of a child without recording it.
    pub(crate) fn carries_error(&self, at: u32) -> bool {
        self.has_failed(at) || self.source(at).is_some()
    }

    /// Whether the span's error came from a span below it that reports an error itself.
    pub(crate) fn reported_below(&self, graph: &Graph<'_, '_>, at: u32) -> bool {
        let mut sources = std::iter::successors(self.source(at), |at| self.source(*at));
        sources.any(|source| reports_error(graph.span(source)))
    }

    /// Per span: whether its error may have propagated to the top of its tree.
    pub(crate) fn reaching_top(&self, graph: &Graph<'_, '_>) -> Vec<bool> {
        let mut reaches = vec![false; graph.spans().len()];
        for at in graph.topological_order().iter().copied() {
            reaches[at as usize] = match graph.parent(at) {
                None => self.has_failed(at),
                Some(parent) => {
                    reaches[parent as usize]
                        && (self.source(parent) == Some(at) || self.rivals(parent).contains(&at))
                }
            };
        }
        reaches
    }

    fn find_source(&mut self, graph: &Graph<'_, '_>, at: u32) -> Option<u32> {
        let span = graph.span(at);
        let children = graph.children(at).iter().copied();
        let failed: Vec<u32> = children
            .filter(|child| self.carries_error(*child) && could_fail(span, graph.span(*child)))
            .collect();
        let may_pass_on = || span.status == StatusCode::Unset && !Codes::of(span).is_success();
        if failed.is_empty() || !(self.has_failed(at) || may_pass_on()) {
            return None;
        }
        if failed.len() == 1 && self_time::callee(graph, at) == Some(failed[0]) {
            return Some(failed[0]);
        }
        let candidates = sources::candidates(graph, self, at, &failed);
        let source = candidates.first().copied().filter(|first| *first != at);
        if candidates.len() > 1 {
            self.doubts.insert(at, candidates);
        }
        source
    }
}

/// Whether the failure of a child could make its parent fail. A message cannot, nor can background work that the
/// parent started shortly before it ended.
fn could_fail(parent: &Span<'_>, child: &Span<'_>) -> bool {
    if parent.kind == SpanKind::Producer || is_detached(child) {
        return false;
    }
    // The times of different services are not compared, because they are not corrected for clock skew here.
    let is_background = parent.service == child.service
        && child.kind != SpanKind::Server
        && times::measured(parent).is_some()
        && child.end > parent.end.saturating_add(times::slack(parent, child))
        && child.start > parent.start + times::duration(parent) / 2;
    !is_background
}
