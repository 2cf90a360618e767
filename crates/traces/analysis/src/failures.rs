//! Which spans failed, and how errors propagated between them.
//!
//! The status alone does not say that. Proxies and OpenTracing libraries report a failure in attributes, and
//! spans that a programmer added by hand rarely have a status at all. Therefore:
//!
//! - A span failed if its status is an error, or if it has no status and the attribute `error = true`.
//! - A span without a status also failed if its parent did, and it has a failure code or an exception.
//! - An error passes through a span that records no outcome, if the failed call was the last one it made.
//!
//! The *source* of a failure is the child that failed last. A child is not considered if a retry of it succeeded,
//! or if the parent did not wait for it. A cancelled child is considered only if no other child failed.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use quorate_trace::wire::{Span, SpanKind, StatusCode, Value};

use crate::causality::is_detached;
use crate::graph::NONE;
use crate::report::quoted;
use crate::{Graph, times};

/// Failed children of one span that are checked for retries. The limit keeps the analysis linear.
const CANDIDATES_MAX: usize = 8;

const GRPC_CANCELLED: i64 = 1;
const GRPC_DEADLINE_EXCEEDED: i64 = 4;
/// The codes that OpenTelemetry's conventions treat as an error of a gRPC server.
const GRPC_SERVER_ERRORS: [i64; 6] = [2, 4, 12, 13, 14, 15];
/// The code that nginx and others record when the client closed the connection.
const HTTP_CLIENT_CLOSED: i64 = 499;

/// The protobuf encoding of the attribute key `error`. Every sealed span is checked for this attribute, and a
/// search in the span's bytes is several times faster than decoding its attributes.
static ERROR_KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\x0a\x05error"));

/// Whether a span reports an error: by its status, or without one by the attribute `error`.
pub(crate) fn reports_error(span: &Span<'_>) -> bool {
    match span.status {
        StatusCode::Error => true,
        StatusCode::Ok => false,
        StatusCode::Unset => {
            ERROR_KEY.find(span.bytes()).is_some()
                && span.attribute("error").is_some_and(|value| is_true(&value))
        }
    }
}

fn is_true(value: &Value<'_>) -> bool {
    matches!(value, Value::Bool(true) | Value::String("true" | "True"))
}

/// The result codes in a span's attributes.
#[derive(Default)]
struct Codes {
    http: Option<i64>,
    grpc: Option<i64>,
    has_error_type: bool,
}

impl Codes {
    fn of(span: &Span<'_>) -> Self {
        // Envoy and Zipkin record numbers as text.
        let number = |value| match value {
            Value::Int(number) => Some(number),
            Value::String(text) => text.parse().ok(),
            _ => None,
        };
        let mut codes = Codes::default();
        for (key, value) in span.attributes().unread() {
            match key {
                b"http.response.status_code" | b"http.status_code" => {
                    codes.http = number(value.read());
                }
                b"rpc.grpc.status_code" | b"grpc.status_code" => codes.grpc = number(value.read()),
                b"error.type" => codes.has_error_type = true,
                _ => {}
            }
        }
        codes
    }

    fn is_failure(&self) -> bool {
        self.has_error_type
            || self.http.is_some_and(|code| code >= 500)
            || (self.grpc).is_some_and(|code| GRPC_SERVER_ERRORS.contains(&code))
    }

    fn is_success(&self) -> bool {
        // gRPC reports its failures in responses with the HTTP status 200.
        match self.grpc {
            Some(code) => code == 0,
            None => self.http.is_some_and(|code| (100..400).contains(&code)),
        }
    }
}

/// Whether the caller received a complete response that rejects its request, so that it did not time out.
pub(crate) fn was_rejected(span: &Span<'_>) -> bool {
    let code = Codes::of(span).http;
    code.is_some_and(|code| (400..HTTP_CLIENT_CLOSED).contains(&code) && code != 408)
}

/// Whether the span failed because its caller no longer needed the result.
pub(crate) fn was_cancelled(span: &Span<'_>) -> bool {
    let codes = Codes::of(span);
    codes.grpc == Some(GRPC_CANCELLED)
        || codes.http == Some(HTTP_CLIENT_CLOSED)
        || mentions(span, &["canceled", "cancelled", "cancellation"])
}

/// Whether the span was cancelled or ran out of time.
pub(crate) fn was_interrupted(span: &Span<'_>) -> bool {
    was_cancelled(span)
        || Codes::of(span).grpc == Some(GRPC_DEADLINE_EXCEEDED)
        || mentions(span, &["deadline"])
}

fn mentions(span: &Span<'_>, words: &[&str]) -> bool {
    what_failed(span).is_some_and(|reason| {
        let reason = reason.to_ascii_lowercase();
        words.iter().any(|word| reason.contains(word))
    })
}

/// The reason that a failed span gives: its status, an exception, or a code.
pub(crate) fn what_failed(span: &Span<'_>) -> Option<String> {
    let status = span.status_message();
    if !status.is_empty() {
        return Some(quoted(status).into_owned());
    }
    if let Some(event) = span.events().find(|event| event.name == "exception") {
        let text = |wanted: &str| {
            let mut attributes = event.attributes.clone();
            let found = attributes.find(|(key, _)| *key == wanted);
            found.and_then(|(_, value)| value.as_str())
        };
        match (text("exception.type"), text("exception.message")) {
            (Some(kind), Some(message)) => {
                return Some(format!("{}: {}", quoted(kind), quoted(message)));
            }
            (Some(one), None) | (None, Some(one)) => return Some(quoted(one).into_owned()),
            (None, None) => {}
        }
    }
    const REASONS: [(&str, &str); 8] = [
        ("error.message", ""),
        ("grpc.error_message", ""),
        ("error.type", ""),
        ("rpc.grpc.status_code", "gRPC status "),
        ("grpc.status_code", "gRPC status "),
        ("http.response.status_code", "HTTP status "),
        ("http.status_code", "HTTP status "),
        ("db.response.status_code", "database status "),
    ];
    REASONS.iter().find_map(|(key, prefix)| {
        let value: Value<'_> = span.attribute(key)?;
        let text = value.to_text().filter(|text| !text.is_empty())?;
        Some(format!("{prefix}{}", quoted(&text)))
    })
}

/// The failed spans of a trace, and the source of each failure.
pub(crate) struct Failures {
    failed: Vec<bool>,
    /// Per span: the child from which it received an error. Spans that only pass an error on have one too.
    source: Vec<u32>,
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
        };
        for at in graph.topological_order() {
            let (span, parent) = (graph.span(*at), graph.parent(*at));
            let is_below_failure = parent.is_some_and(|parent| failures.has_failed(parent));
            let has_signs = || {
                let codes = Codes::of(span);
                let has_exception = || span.events().any(|event| event.name == "exception");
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

    /// Whether the span failed, or may have passed on the error of a child without recording it.
    pub(crate) fn carries_error(&self, at: u32) -> bool {
        self.has_failed(at) || self.source(at).is_some()
    }

    /// Whether the span's error came from a span below it that reports an error itself.
    pub(crate) fn reported_below(&self, graph: &Graph<'_, '_>, at: u32) -> bool {
        let mut sources = std::iter::successors(self.source(at), |at| self.source(*at));
        sources.any(|source| reports_error(graph.span(source)))
    }

    /// Per span: whether its error propagated to the top of its tree.
    pub(crate) fn reaching_top(&self, graph: &Graph<'_, '_>) -> Vec<bool> {
        let mut reaches = vec![false; graph.spans().len()];
        for at in graph.topological_order().iter().copied() {
            reaches[at as usize] = match graph.parent(at) {
                None => self.has_failed(at),
                Some(parent) => {
                    reaches[parent as usize]
                        && (self.source(parent) == Some(at)
                            || self.has_failed(at) && !was_cancelled(graph.span(at)))
                }
            };
        }
        reaches
    }

    fn find_source(&self, graph: &Graph<'_, '_>, at: u32) -> Option<u32> {
        let span = graph.span(at);
        let children = graph.children(at).iter().copied();
        let mut candidates: Vec<u32> = children
            .filter(|child| self.carries_error(*child) && could_fail(span, graph.span(*child)))
            .collect();
        let may_pass_on = || span.status == StatusCode::Unset && !Codes::of(span).is_success();
        if candidates.is_empty() || !(self.has_failed(at) || may_pass_on()) {
            return None;
        }
        if candidates.len() > 1 {
            candidates.sort_by_cached_key(|child| {
                let span = graph.span(*child);
                (!was_cancelled(span), span.end, *child)
            });
        }
        let mut best = candidates.into_iter().rev().take(CANDIDATES_MAX);
        best.find(|child| {
            let end = times::end(graph.span(*child));
            let siblings = graph.children(at).iter().copied();
            let mut successes = siblings.filter(|sibling| {
                !self.carries_error(*sibling) && !times::starts_before(graph.span(*sibling), end)
            });
            // A recorded failure may be followed by other work, such as a rollback. An assumed one may not.
            match self.has_failed(at) && self.has_failed(*child) {
                true => !successes.any(|later| is_retry(graph.span(*child), graph.span(later))),
                false => !successes.any(|later| {
                    graph.span(later).kind == SpanKind::Client || !graph.children(later).is_empty()
                }),
            }
        })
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

fn is_retry(failed: &Span<'_>, later: &Span<'_>) -> bool {
    // HTTP clients name their spans after the method only.
    const TARGETS: [&str; 4] = ["url.full", "http.url", "db.query.text", "db.statement"];
    let is_same = |key: &&str| {
        let target = |span: &Span<'_>| Some(span.attribute(key)?.as_str()?.to_owned());
        target(failed) == target(later)
    };
    (failed.name, failed.kind, failed.service) == (later.name, later.kind, later.service)
        && TARGETS.iter().all(is_same)
}
