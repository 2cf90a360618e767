//! The summary of a trace, as shown in search results.

use std::cmp::Reverse;

use quorate_analysis::Faults;
use quorate_assembly::judge::{self, decide};
use quorate_assembly::{Base, Cause, Sealing};
use quorate_trace::Completeness;
use quorate_trace::wire::Span;
use quorate_trace_store::{Decision, ServiceSummary, Summary};

use crate::held::Part;
use crate::observe::Trace;

/// Of a whole trace. One without any time begins when it was received.
pub(crate) fn of(
    trace: &Trace<'_>,
    sealing: &Sealing<Part>,
    completeness: &Completeness,
    found: &Faults,
    decision: &Decision,
    received_ns: u64,
) -> Summary {
    Summary {
        revision: sealing.revision,
        decision: decision.clone(),
        ..Summary::of_indexed(
            sealing.trace(),
            &trace.spans,
            &trace.index,
            completeness.clone(),
            found,
            received_ns,
        )
    }
}

/// Of a large trace: what was known `before`, and what there is to say of its `new` spans.
pub(crate) fn amended(before: &Summary, new: Summary) -> Summary {
    let has_root = !before.root_name.is_empty() || !before.root_service.is_empty();
    let root = if has_root { before } else { &new };
    let end = |summary: &Summary| summary.start_ns.saturating_add(summary.duration_ns);
    let start_ns = before.start_ns.min(new.start_ns);
    let worst = |summary: &Summary| summary.faults.iter().map(|fault| fault.severity).max();
    let found_before = before.root_cause.is_some() && worst(before) >= worst(&new);
    let mut faults = before.faults.clone();
    for fault in &new.faults {
        if !faults.contains(fault) {
            faults.push(fault.clone());
        }
    }
    faults.sort_by_key(|fault| Reverse(fault.severity));
    faults.truncate(Summary::FAULTS_MAX);
    Summary {
        root_service: root.root_service.clone(),
        root_name: root.root_name.clone(),
        start_ns,
        duration_ns: end(before).max(end(&new)) - start_ns,
        spans: before.spans.saturating_add(new.spans),
        errors: before.errors.saturating_add(new.errors),
        services: together(&before.services, &new.services),
        faults,
        root_cause: if found_before {
            before.root_cause.clone()
        } else {
            new.root_cause
        },
        ..new
    }
}

fn together(before: &[ServiceSummary], new: &[ServiceSummary]) -> Vec<ServiceSummary> {
    let mut services = before.to_vec();
    for more in new {
        let known = services.iter_mut().find(|one| one.service == more.service);
        let Some(known) = known else {
            services.push(more.clone());
            continue;
        };
        known.spans = known.spans.saturating_add(more.spans);
        known.errors = known.errors.saturating_add(more.errors);
        for operation in &more.operations {
            if !known.operations.contains(operation) {
                known.operations.push(operation.clone());
            }
        }
        known.operations.truncate(Summary::OPERATIONS_MAX);
    }
    services.truncate(Summary::SERVICES_MAX);
    services
}

/// The verdict on a trace that is kept, of which the `stored` spans are there besides those that are sealed.
/// If sampling dropped others before, the trace is not whole.
pub(crate) fn completeness(sealing: &Sealing<Part>, stored: &[Span<'_>]) -> Completeness {
    let known = sealing.base.as_ref().map_or(0, |base| base.spans.len());
    if known <= stored.len() {
        return sealing.completeness.clone();
    }
    let there = Base {
        revision: sealing.revision,
        spans: stored
            .iter()
            .map(|span| (span.key(), span.parent))
            .collect(),
    };
    match decide(sealing.spans(), Some(&there), Cause::Deadline, false) {
        judge::Decision::Seal { completeness, .. } => completeness,
        judge::Decision::Wait | judge::Decision::Known => sealing.completeness.clone(),
    }
}
