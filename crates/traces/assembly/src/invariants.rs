//! Invariants of assembly, defined on the disk's contents and independent of the implementation.

use quorate_trace::{SpanId, SpanKey, TraceId, Verdict};

use crate::Phase;
use crate::machine::{Assembler, Durable, Fragment, Offered};

/// Whether this span is on disk, in the log or in the store. Must hold from the moment the span is acknowledged.
pub fn is_durable(span: &Offered, disk: &Durable) -> bool {
    disk.log.contains(span) || is_stored(span, disk)
}

/// Whether the store has this span.
pub fn is_stored(span: &Offered, disk: &Durable) -> bool {
    occurrences(span, disk) > 0
}

/// Number of times this span occurs in the store.
pub fn occurrences(span: &Offered, disk: &Durable) -> usize {
    let stored = disk.store.get(&span.trace).into_iter().flatten();
    let stored = stored.flat_map(|fragment| &fragment.spans);
    stored.filter(|(key, _)| *key == span.span).count()
}

/// Accepted spans are never lost: the running node holds this span in an open trace, or the store has
/// it. The log alone is not enough, since it is not read before the next start.
pub fn is_kept(span: &Offered, node: &Assembler, disk: &Durable) -> bool {
    node.holds(span) || is_stored(span, disk)
}

/// Sealed exactly once per revision: revisions count up from one, each has at least one span, and no span is in
/// two of them.
pub fn sealed_once(disk: &Durable) -> bool {
    disk.store.values().all(|fragments| {
        let mut spans: Vec<SpanKey> = Vec::new();
        for (at, fragment) in (1..).zip(fragments) {
            if fragment.revision != at || fragment.spans.is_empty() {
                return false;
            }
            for (span, _) in &fragment.spans {
                if spans.contains(span) {
                    return false;
                }
                spans.push(*span);
            }
        }
        true
    })
}

/// Verdicts are correct: each revision's verdict counts the spans stored up to that revision, names the missing
/// parents, and is "complete" only if there is a root and no parent is missing.
pub fn judged_rightly(disk: &Durable) -> bool {
    let mut traces = disk.store.values();
    traces.all(|fragments| (1..=fragments.len()).all(|last| right(&fragments[..last])))
}

fn right(fragments: &[Fragment]) -> bool {
    let Some(last) = fragments.last() else {
        return true;
    };
    let spans: Vec<_> = fragments.iter().flat_map(|f| &f.spans).collect();
    let there = |id: &SpanId| spans.iter().any(|(span, _)| span.id == *id);
    let absent = |id: &SpanId| !there(id) && spans.iter().any(|(_, parent)| *parent == Some(*id));
    let rooted = spans.iter().any(|(_, parent)| parent.is_none());
    let orphaned = spans.iter().any(|(_, parent)| match parent {
        Some(parent) => !there(parent),
        None => false,
    });
    let said = &last.completeness;
    said.missing.iter().all(absent)
        && said.missing.is_empty() != orphaned
        && said.spans as usize == spans.len()
        && (said.roots > 0) == rooted
        && (said.verdict != Verdict::Complete || rooted && !orphaned)
}

/// The revisions of a trace.
pub fn revisions<'a>(trace: &TraceId, disk: &'a Durable) -> &'a [Fragment] {
    disk.store.get(trace).map_or(&[], Vec::as_slice)
}

/// Checks a single step by comparing the states before and after it. A complete trace must have been quiet,
/// which the disk does not record.
///
/// # Errors
///
/// A description of the violation.
pub fn step(before: &Assembler, after: &Assembler) -> Result<(), &'static str> {
    for trace in after.traces() {
        let begins_sealing = before.phase(&trace) != Some(Phase::Sealing)
            && after.phase(&trace) == Some(Phase::Sealing);
        if begins_sealing && after.spans(&trace) > before.spans(&trace) {
            return Err("an arriving span seals its trace");
        }
        let complete = after.verdict(&trace) == Some(Verdict::Complete);
        if complete && before.was_quiet(&trace) == Some(false) {
            return Err("a trace that was not quiet is called complete");
        }
    }
    Ok(())
}
