//! W3C Trace Context, and the decision to sample.
//!
//! Even a span that is not sampled costs about a microsecond. So the sampler is asked before the first span of a request is made.

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{Link, SpanId, SpanKind, TraceContextExt, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    IdGenerator, RandomIdGenerator, Sampler, SamplingDecision, SamplingResult, ShouldSample,
};
use quorate_process::spans::{Propagator, TraceContext};
use std::cell::Cell;
use std::collections::HashMap;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// In the context of a request that the sampler has already chosen.
struct Sampled;

thread_local! {
    /// The id for the new trace that the sampler has just chosen. Other processes may decide by that id.
    static CHOSEN: Cell<Option<TraceId>> = const { Cell::new(None) };
}

/// Random ids, except for a trace that has been chosen by its id.
#[derive(Debug)]
pub(crate) struct Ids;

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        (CHOSEN.take()).unwrap_or_else(|| RandomIdGenerator::default().new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        RandomIdGenerator::default().new_span_id()
    }
}

pub(crate) struct OpenTelemetry {
    pub(crate) sampler: Sampler,
}

/// A malformed context gives an empty one.
fn parse(context: Option<&TraceContext>) -> Context {
    let Some(context) = context else {
        return Context::new();
    };
    let headers = context
        .headers()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers: HashMap<_, _> = headers.collect();
    TraceContextPropagator::new().extract_with_context(&Context::new(), &headers)
}

impl Propagator for OpenTelemetry {
    fn context_of(&self, span: &Span) -> Option<TraceContext> {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
        let value = |name| headers.get(name).map_or(&[][..], String::as_bytes);
        TraceContext::new(value("traceparent"), value("tracestate"))
    }

    fn is_sampled(&self, parent: Option<&TraceContext>) -> bool {
        let parent = parse(parent);
        let trace = match parent.has_active_span() {
            true => parent.span().span_context().trace_id(),
            false => RandomIdGenerator::default().new_trace_id(),
        };
        let result =
            (self.sampler).should_sample(Some(&parent), trace, "", &SpanKind::Server, &[], &[]);
        let is_sampled = result.decision == SamplingDecision::RecordAndSample;
        CHOSEN.set((is_sampled && !parent.has_active_span()).then_some(trace));
        is_sampled
    }

    fn set_parent(&self, span: &Span, parent: Option<&TraceContext>) {
        // An error means that the subscriber has no layer for OpenTelemetry.
        let _ = span.set_parent(parse(parent).with_value(Sampled));
        // This gives the span its ids, while it is still on the thread that knows the chosen one.
        span.context();
    }

    fn rename(&self, span: &Span, name: &str) {
        span.context().span().update_name(name.to_owned());
    }
}

/// A sampler that does not decide a second time, which would square the share of the samples, and that keeps elections.
#[derive(Clone, Debug)]
pub(crate) struct UnlessDecided {
    pub(crate) sampler: Sampler,
    pub(crate) keeps_elections: bool,
}

impl ShouldSample for UnlessDecided {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        // The program may have a span of its own with this name.
        let is_ours = |it: &KeyValue| it.key.as_str() == "quorate.candidate";
        let is_election = name == "election" && attributes.iter().any(is_ours);
        let sampler = match parent.and_then(Context::get::<Sampled>) {
            Some(Sampled) => &Sampler::AlwaysOn,
            None if is_election && self.keeps_elections => &Sampler::AlwaysOn,
            None => &self.sampler,
        };
        sampler.should_sample(parent, trace, name, kind, attributes, links)
    }
}
