//! The summary of a trace, from its spans.

use std::cmp::Reverse;

use quorate_analysis::{Faults, Parent, SpanIndex, reports_error, times};
use quorate_trace::wire::Span;
use quorate_trace::{Completeness, TraceId};

use crate::{Decision, FaultSummary, ServiceSummary, Summary};

impl Summary {
    /// The summary of a trace with no sealed revision yet. A trace without timestamps starts at `received_ns`.
    pub fn of_open(
        trace_id: TraceId,
        spans: &[Span<'_>],
        completeness: Completeness,
        found: &Faults,
        received_ns: u64,
    ) -> Summary {
        let index = SpanIndex::new(spans);
        Summary::of_indexed(trace_id, spans, &index, completeness, found, received_ns)
    }

    /// Like [`Summary::of_open`], for a caller that already has the index of the spans.
    #[doc(hidden)]
    pub fn of_indexed(
        trace_id: TraceId,
        spans: &[Span<'_>],
        index: &SpanIndex,
        completeness: Completeness,
        found: &Faults,
        received_ns: u64,
    ) -> Summary {
        let distinct = || (0..).zip(spans).filter(|(at, _)| index.contains(*at));
        let (start_ns, duration_ns) = times::extent(spans).unwrap_or((received_ns, 0));
        let roots = distinct().filter(|(at, _)| index.parent(spans, *at) == Parent::Root);
        let root = roots
            .map(|(_, root)| root)
            .min_by_key(|root| times::begin(root));
        let orphans = distinct().filter(|(at, _)| index.parent(spans, *at) == Parent::Missing);
        let orphans = orphans.map(|(_, span)| span);
        let rank = |span: &&Span<'_>| (times::begin(span), Reverse(span.end), span.span_id);
        let top = root.is_none().then(|| orphans.min_by_key(rank)).flatten();
        let distinct = || distinct().map(|(_, span)| span);
        let faults = found.faults.iter().take(Summary::FAULTS_MAX);
        let (services, errors) = services(top, distinct());
        Summary {
            trace_id,
            revision: 0,
            root_service: root.map_or("", |root| root.service).to_owned(),
            root_name: root.map_or("", |root| root.name).to_owned(),
            start_ns,
            duration_ns,
            spans: distinct().count() as u32,
            errors,
            services,
            completeness,
            faults: faults
                .map(|fault| FaultSummary {
                    kind: fault.kind.name().to_owned(),
                    severity: fault.severity,
                    service: fault.service.clone(),
                    operation: fault.operation.clone(),
                    message: fault.message.clone(),
                })
                .collect(),
            root_cause: found.root_cause.as_ref().map(|cause| cause.sentence()),
            decision: Decision::Kept {
                policy: String::new(),
            },
        }
    }

    /// Whether the trace has no sealed revision yet. Its verdict is then the one it would get if its deadline were now.
    pub fn is_open(&self) -> bool {
        self.revision == 0
    }
}

/// Services in the order of their first span, each with its distinct operations. The service and the operation of `top` come first.
/// The number is that of all errors, including those of services beyond the limit.
fn services<'s>(
    top: Option<&Span<'_>>,
    spans: impl Iterator<Item = &'s Span<'s>>,
) -> (Vec<ServiceSummary>, u32) {
    let mut services = Vec::from_iter(top.map(|top| ServiceSummary {
        service: top.service.to_owned(),
        spans: 0,
        errors: 0,
        operations: vec![(top.name.to_owned(), top.kind)],
    }));
    let mut errors = 0;
    for span in spans {
        let is_error = reports_error(span);
        errors += u32::from(is_error);
        let at = match services
            .iter()
            .position(|known| known.service == span.service)
        {
            Some(at) => at,
            None if services.len() < Summary::SERVICES_MAX => {
                services.push(ServiceSummary {
                    service: span.service.to_owned(),
                    spans: 0,
                    errors: 0,
                    operations: Vec::new(),
                });
                services.len() - 1
            }
            None => continue,
        };
        let service = &mut services[at];
        service.spans += 1;
        service.errors += u32::from(is_error);
        let operations = &mut service.operations;
        if operations.len() < Summary::OPERATIONS_MAX
            && !operations
                .iter()
                .any(|(name, kind)| *kind == span.kind && name == span.name)
        {
            operations.push((span.name.to_owned(), span.kind));
        }
    }
    (services, errors)
}
