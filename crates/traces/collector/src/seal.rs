//! Sealing: the path of a trace from assembly, judged and analysed, into the store.
//!
//! A sealer takes the traces that are due, looks up their stored revisions, and gets their verdicts from assembly. The
//! traces to be sealed are analysed, sampled, offered to the exports and then written to the store, many in one sync.
//! Only then does assembly release them, and with them their log records. If a step fails, they return to assembly; the
//! store ignores a revision that it already has, so a retry is harmless.
//!
//! In a cluster the revisions go into the lane's ledger instead, and from there to the exports and the holders' stores.
//!
//! Only one sealer works on a trace, and it owns a token instead of a lock that could expire.
//!
//! A late span costs nothing extra at intake, because the store is consulted only when a trace is judged. The judgement covers
//! stored and new spans, but the revision holds only the new ones. Stored spans are analysed again only if they can change the
//! result, for example when a parent arrives late.
//!
//! Eviction seals a trace early, and later spans amend it, so no eviction loses a span. A revision has at most
//! `assembly.trace_memory` of spans, because the memory for sealing grows with them. The others wait in assembly.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use quorate_analysis::faults_of;
use quorate_assembly::{Cause, Due, Judgement, Millis, Sealing};
use quorate_cluster::{Closed, Phase, slot_of};
use quorate_trace::probability::Adjustment;
use quorate_trace::wire::encode_adjusted;
use quorate_trace::{SpanKey, TraceId, Verdict};
use quorate_trace_store::{Fragment, Known, Preparer, StoreError};

use crate::earlier::{Amendment, Earlier, needs_spans};
use crate::export::ExportError;
use crate::held::{Part, copied_out};
use crate::lane::{Lane, SpanLog};
use crate::metrics::count;
use crate::observe::{self, Trace};
use crate::pipeline::{Pipeline, millis};
use crate::sample::sample;
use crate::summary;
use crate::telemetry::{Recording, unix_nanos};

/// Traces that share one sync of the store.
const ROUND_TRACES: usize = 768;

/// The new and earlier spans that are in memory for one write to the store, unless a single trace has more.
const PORTION_BYTES: u64 = 8 << 20;

/// Traces up to this size count as equally small.
const SMALL_BYTES: u64 = 64 << 10;

/// How long a sealer rests when nothing is due.
const REST: Duration = Duration::from_millis(50);

/// How long it rests when the store took nothing.
const FAILURE_REST: Duration = Duration::from_millis(500);

/// Seals until `stop`; for a thread of its own, since the store blocks.
pub(crate) fn run(pipeline: &Arc<Pipeline>, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        if let Err(wait) = pipeline.pace.claim(pipeline.now())
            && has_ample_memory(pipeline)
        {
            std::thread::sleep(wait.min(REST));
            continue;
        }
        match round(pipeline) {
            Ok(0) => {
                pipeline.idle.sleep_while(|| {
                    pipeline.assembly.bytes() == 0 && !stop.load(Ordering::Relaxed)
                });
                // The time without traces must not count as a backlog.
                pipeline.note_caught_up();
                std::thread::sleep(REST);
            }
            Ok(_) => {}
            Err(error) => {
                pipeline.metrics.store_failures.inc();
                tracing::error!(%error, "traces cannot be sealed; they stay in the log and in memory");
                std::thread::sleep(FAILURE_REST);
            }
        }
    }
}

/// Whether due traces may keep their memory until the next regular round.
fn has_ample_memory(pipeline: &Pipeline) -> bool {
    let used = pipeline.requests.bytes().max(pipeline.assembly.bytes());
    used < pipeline.config.assembly.memory.as_u64() / 2
}

/// Why revisions were not stored.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// Seals what is due in all lanes; returns how many traces were looked at.
pub fn round(pipeline: &Arc<Pipeline>) -> Result<usize, SealError> {
    let lanes = pipeline.assembly.all();
    let begun = pipeline.now();
    if requests_waste_memory(pipeline) {
        give_up_requests(pipeline, &lanes, begun, 0);
    }
    let (memory, all_bytes) = (pipeline.memory_for_spans(), pipeline.assembly.bytes());
    let (mut looked_at, mut is_behind) = (0, false);
    for lane in &lanes {
        let now = match lane.phase() {
            Some(Phase::Serving) => pipeline.now(),
            // Spans of its traces may still be in a closed ledger, so no timer expires and traces are only evicted.
            Some(Phase::Draining) => Millis(0),
            _ => continue,
        };
        // Each lane has a part of the memory in proportion to its size, so all evict when the whole is short.
        let others = all_bytes.saturating_sub(lane.assembly.bytes());
        let of_others = u128::from(memory) * u128::from(others) / u128::from(all_bytes.max(1));
        let own = if lanes.len() > 1 {
            memory - of_others as u64
        } else {
            memory
        };
        let due = lane.assembly.take_due_within(now, ROUND_TRACES, own);
        if due.len() == ROUND_TRACES {
            is_behind = true;
            pipeline.pace.hurry();
        }
        let has_further_parts = |due: &Due<Part>| {
            due.cause() == Cause::Evicted && lane.assembly.is_outgrown(&due.trace())
        };
        if due.iter().any(has_further_parts) {
            pipeline.pace.hurry();
        }
        match seal(pipeline, lane, with_earlier_revisions(pipeline, lane, due)) {
            Ok(traces) => looked_at += traces,
            // The ledger's successors seal these traces.
            Err(SealError::Closed(_)) => {}
            Err(error) => return Err(error),
        }
    }
    if !is_behind {
        pipeline.note_caught_up();
        // Only now are the traces of old requests known to wait for spans, and not for a sealer.
        let stay_ms = 2 * millis(pipeline.config.assembly.quiet);
        give_up_requests(pipeline, &lanes, begun, stay_ms);
    }
    Ok(looked_at)
}

/// In a cluster, brings the earlier revisions of due traces into this node's store. A trace waits for as long as no
/// node that might have them answers: it must not get a second verdict for the same revision.
fn with_earlier_revisions(pipeline: &Pipeline, lane: &Lane, due: Vec<Due<Part>>) -> Vec<Due<Part>> {
    let Some(cluster) = pipeline.cluster.get().filter(|_| !due.is_empty()) else {
        return due;
    };
    let table = cluster.table();
    let ledgers = table.view().open().map(|(_, ledger)| ledger);
    let owned = ledgers.filter(|ledger| ledger.owner == cluster.id());
    let slots = owned.map(|ledger| ledger.slots.len()).sum();
    pipeline.sampling_clock.advance(slots);
    let traces: Vec<TraceId> = due.iter().map(Due::trace).collect();
    let unavailable = pipeline.runtime.block_on(cluster.pull(&traces));
    let (waiting, ready) = due
        .into_iter()
        .partition::<Vec<_>, _>(|due| unavailable.contains(slot_of(due.trace())));
    for due in waiting {
        lane.assembly.put_back(pipeline.now(), due);
    }
    ready
}

/// Judges due traces, and stores those that get a verdict; returns how many were looked at.
fn seal(pipeline: &Arc<Pipeline>, lane: &Lane, due: Vec<Due<Part>>) -> Result<usize, SealError> {
    if due.is_empty() {
        return Ok(0);
    }
    let mut recording = pipeline.tracer.begin("seal", SpanKind::Internal);
    let looked_at = due.len();
    let mut result = Ok(looked_at);
    let mut to_seal = Vec::with_capacity(looked_at);
    let begun = unix_nanos();
    let mut ids = Vec::new();
    for due in due {
        ids.clear();
        ids.extend(due.spans().iter().map(|span| (span.span, span.parent)));
        let known = pipeline.store.known(due.trace(), &ids).and_then(|known| {
            let with_size = |known| Ok((known, pipeline.store.size_bytes(due.trace())?));
            known.map(with_size).transpose()
        });
        match known {
            Ok(known) => to_seal.extend(judge(pipeline, lane, due, known)),
            Err(error) => {
                lane.assembly.put_back(pipeline.now(), due);
                result = Err(error.into());
            }
        }
    }
    if let Some(recording) = &mut recording {
        recording.step("judge", begun);
        recording.attribute("traces.ripe", looked_at as u64);
        recording.attribute("traces.sealed", to_seal.len() as u64);
    }
    for portion in portions(to_seal) {
        let stored = store(pipeline, lane, &portion, recording.as_mut());
        for ToSeal { sealing, .. } in portion {
            match &stored {
                Ok(()) => lane.assembly.sealed(sealing),
                Err(_) => lane.assembly.failed(pipeline.now(), sealing),
            }
        }
        result = stored.and(result);
    }
    if let Some(recording) = recording {
        pipeline.take_in(recording.end());
    }
    result
}

/// Groups traces into portions that are stored together: the smallest first, so that a large one holds up no other, and
/// each portion small enough to be in memory a few times over.
fn portions(mut all: Vec<ToSeal>) -> Vec<Vec<ToSeal>> {
    // Small traces in the order of their arrival: neighbours in memory are read together. Amendments come after
    // them, because a cluster compresses them apart from first revisions.
    all.sort_by_cached_key(|one| {
        (
            one.bytes / SMALL_BYTES,
            one.sealing.revision > 1,
            one.sealing.began(),
        )
    });
    let mut portions: Vec<Vec<ToSeal>> = Vec::new();
    let mut bytes = PORTION_BYTES;
    for to_seal in all {
        let earlier_bytes = to_seal.amendment.as_ref().map_or(0, Amendment::read_bytes);
        bytes += to_seal.bytes + earlier_bytes;
        match portions.last_mut() {
            Some(portion) if bytes <= PORTION_BYTES => portion.push(to_seal),
            _ => {
                bytes = to_seal.bytes + earlier_bytes;
                portions.push(vec![to_seal]);
            }
        }
    }
    portions
}

/// Asks for the verdict. A stored trace is `known` together with the bytes of its spans.
fn judge(
    pipeline: &Pipeline,
    lane: &Lane,
    due: Due<Part>,
    known: Option<(Known, usize)>,
) -> Option<ToSeal> {
    let assembly = &lane.assembly;
    let stored_bytes = known.as_ref().map(|(_, bytes)| *bytes);
    let (judgement, large) = match known.map(|(known, _)| known) {
        None => (assembly.judge(due, None), None),
        Some(Known::Whole(base)) => {
            let stored = quorate_assembly::Base {
                revision: base.revision,
                spans: base.ids,
            };
            (assembly.judge(due, Some(stored)), None)
        }
        Some(Known::Large(outline)) => {
            let outline = *outline;
            let before = outline.summary;
            let outline = quorate_assembly::Outline {
                revision: before.revision,
                completeness: before.completeness.clone(),
                stored: outline.stored,
                there: outline.there,
                named: outline.named,
            };
            (assembly.judge_late(due, &outline), Some((before, outline)))
        }
    };
    match judgement {
        Judgement::Seal(sealing) => Some(ToSeal {
            bytes: sealing
                .spans()
                .iter()
                .map(|span| u64::from(span.bytes))
                .sum(),
            amendment: stored_bytes.map(|stored_bytes| {
                let large = large.filter(|(before, outline)| {
                    !needs_spans(pipeline, &sealing, before, outline, stored_bytes)
                });
                Amendment {
                    stored_bytes,
                    sufficient: large.map(|(before, _)| Box::new(before)),
                }
            }),
            sealing,
        }),
        Judgement::Waits => None,
        Judgement::Nothing { duplicates } => {
            pipeline.metrics.spans_duplicate.inc_by(duplicates as u64);
            None
        }
    }
}

/// Whether memory is short, and requests take much more of it than their open spans.
fn requests_waste_memory(pipeline: &Pipeline) -> bool {
    let limit = pipeline.config.assembly.memory.as_u64();
    let (spans, requests) = (pipeline.assembly.bytes(), pipeline.requests.bytes());
    requests > limit / 4 * 3 && requests / 5 * 4 > spans
}

/// Copies spans that are still open out of the requests that had been in memory for `stay_ms` at the time `at`.
fn give_up_requests(pipeline: &Pipeline, lanes: &[Arc<Lane>], at: Millis, stay_ms: u64) {
    let old = pipeline.requests.take_old(at, stay_ms);
    let traces: HashSet<TraceId> = old.iter().flat_map(|held| held.traces()).collect();
    for trace in traces {
        lanes.iter().for_each(|lane| copy_out(lane, trace));
    }
    for held in old {
        // A trace that is being sealed keeps its spans where they are.
        if Arc::strong_count(&held) > 1 {
            pipeline.requests.remember(pipeline.now(), &held);
        }
    }
}

fn copy_out(lane: &Lane, trace: TraceId) {
    // Such a trace is being sealed in parts, and a copy of all of them might not fit into memory.
    if lane.assembly.is_outgrown(&trace) {
        return;
    }
    let open = lane.assembly.open(&trace);
    let Some(open) = open.filter(|open| open.phase != quorate_assembly::Phase::Sealing) else {
        return;
    };
    let parts = open.spans.into_iter().map(|span| span.payload);
    let parts: Vec<Part> = parts.filter(Part::is_in_request).collect();
    let Some(copy) = copied_out(&parts) else {
        return;
    };
    lane.compactor.register(&copy);
    let copies: HashMap<SpanKey, Part> = copy
        .arrivals()
        .into_iter()
        .map(|arrival| (arrival.span, arrival.payload))
        .collect();
    lane.assembly
        .exchange(&trace, |span| copies.get(&span.span).cloned());
}

/// A revision to be stored.
struct ToSeal {
    sealing: Sealing<Part>,
    /// `None` for the first revision.
    amendment: Option<Amendment>,
    /// The memory of the new spans.
    bytes: u64,
}

/// Brings revisions to the exports and to the store.
fn store(
    pipeline: &Pipeline,
    lane: &Lane,
    sealings: &[ToSeal],
    recording: Option<&mut Recording>,
) -> Result<(), SealError> {
    let begun = unix_nanos();
    let earlier = sealings.iter().map(|one| match &one.amendment {
        Some(amendment) => Earlier::read(pipeline, &one.sealing, amendment),
        None => Ok(None),
    });
    let earlier: Vec<Option<Box<Earlier>>> = earlier.collect::<Result<_, _>>()?;
    let spans = sealings.iter().map(|one| one.sealing.spans().len()).sum();
    let bytes: u64 = sealings.iter().map(|one| one.bytes).sum();
    let mut preparer = Preparer::with_capacity(sealings.len(), spans, bytes as usize);
    let mut traces = Vec::with_capacity(sealings.len());
    for (to_seal, earlier) in sealings.iter().zip(&earlier) {
        let new = to_seal.sealing.spans();
        new.iter().for_each(|open| open.payload.prefetch());
        let stored = earlier.iter().flat_map(|earlier| earlier.spans());
        let spans = new.iter().map(|open| open.payload.span()).chain(stored);
        let trace = Trace::new(spans.collect(), new.len());
        observe::learn(pipeline, &trace);
        let sealing = &to_seal.sealing;
        add_fragment(pipeline, sealing, earlier.as_deref(), &trace, &mut preparer)?;
        traces.push(trace);
    }
    let mut prepared = preparer.finish();
    let fragments = Arc::clone(prepared.fragments());
    let analysed = unix_nanos();
    match &lane.log {
        SpanLog::Local(_) => {
            prepared.compress_new_traces()?;
            let offered = pipeline.exports.offer(&fragments)?;
            pipeline.store.put_prepared(&prepared)?;
            offered.stored();
        }
        SpanLog::Ledger(writer) => pipeline.runtime.block_on(writer.seal_prepared(prepared))?,
    }
    if let Some(recording) = recording {
        recording.step_until("analyse", begun, analysed);
        recording.step("store", analysed);
    }
    for ((fragment, to_seal), trace) in fragments.iter().zip(sealings).zip(traces) {
        observe::count(pipeline, &trace);
        tell(pipeline, fragment, to_seal);
    }
    Ok(())
}

/// Adds the fragment to store for a revision: the new spans, and the summary of the whole trace.
fn add_fragment(
    pipeline: &Pipeline,
    sealing: &Sealing<Part>,
    earlier: Option<&Earlier>,
    trace: &Trace<'_>,
    preparer: &mut Preparer,
) -> Result<(), StoreError> {
    let (new, stored) = trace.new_and_earlier();
    let found = faults_of(&trace.spans, &pipeline.patterns, &pipeline.history.read());
    let decided = earlier.map(|earlier| &earlier.summary.decision);
    let (decision, adjustment) = sample(pipeline, decided, new, stored)?;
    let age_ns = pipeline.now().since(sealing.began()) * 1_000_000;
    let received_ns = unix_nanos().saturating_sub(age_ns);
    let summary = summary::of(trace, sealing, earlier, &found, &decision, received_ns);
    let mut fragment = Fragment {
        trace_id: sealing.trace(),
        revision: sealing.revision,
        completeness: summary.completeness.clone(),
        summary,
        ids: sealing
            .spans()
            .iter()
            .map(|open| (open.span, open.parent))
            .collect(),
        spans: Bytes::new(),
        decision,
    };
    if !fragment.decision.is_kept() {
        preparer.add(fragment);
    } else if sealing.revision == 1 && adjustment == Adjustment::Unchanged {
        preparer.add_with_spans(fragment, new, &trace.index);
    } else {
        fragment.spans = encode_adjusted(new, adjustment);
        preparer.add(fragment);
    }
    Ok(())
}

/// Counts what was sealed.
fn tell(pipeline: &Pipeline, fragment: &Fragment, to_seal: &ToSeal) {
    let metrics = &pipeline.metrics;
    let sealing = &to_seal.sealing;
    let verdict = match fragment.completeness.verdict {
        Verdict::Complete => "complete",
        Verdict::Incomplete => "incomplete",
        Verdict::Evicted => "evicted",
    };
    count(&metrics.traces_sealed, verdict, 1);
    metrics.spans_duplicate.inc_by(sealing.duplicates() as u64);
    metrics.spans_stored.inc_by(fragment.ids.len() as u64);
    if fragment.revision > 1 {
        metrics.traces_amended.inc();
        metrics.spans_late.inc_by(fragment.ids.len() as u64);
    } else if fragment.decision.is_kept() {
        count(&metrics.traces_sampled, "kept", 1);
    } else {
        count(&metrics.traces_sampled, "dropped", 1);
    }
    for fault in &fragment.summary.faults {
        count(&metrics.faults, fault.severity.name(), 1);
    }
    metrics
        .seal_seconds
        .observe(pipeline.now().since(sealing.began()) as f64 / 1000.0);
}
