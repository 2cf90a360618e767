//! Anti-entropy: comparing digests of stored traces with another region, and sending the spans that it lacks.
//!
//! Each node follows its own store with a cursor, so every revision is compared once and idle regions exchange nothing.
//! A node compares all traces that it holds, not only those that it has sealed. This repairs what a full outbox has
//! skipped, what was in the outbox of a lost disk, and what was stored before the peer was configured.
//!
//! A node sends an id and a digest, 24 bytes, for each trace. For traces that differ it sends a hash of each span, and then the
//! missing spans. Digests of whole hours would be smaller, but sampling and retention would keep them different for ever. The
//! cursor starts again when a peer's identity changes.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Limits, Span};
use quorate_trace_store::{StoreError, TraceStore};
use tokio::time::sleep;

use super::call::{Difference, Probe, Request, SPAN_BYTES_MAX, digest, fingerprint};
use super::nodes::blocking;
use super::peer::Peer;
use super::version::{Origin, Version};
use super::{MESSAGE_BYTES, Region, messages_of};
use crate::cluster::concatenate;
use crate::pipeline::Pipeline;

/// The interval at which the store and the outbox are looked at.
const POLL: Duration = Duration::from_millis(250);

/// The pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// Traces are read for a repair until they have this size together.
const REPAIR_BYTES: usize = 4 << 20;

/// Compares with the peer at `index` for as long as the collector runs.
pub(super) async fn run(pipeline: &Arc<Pipeline>, region: &Region, index: usize) {
    let peer = &region.peers[index];
    let (name, mut has_warned) = (&peer.settings.name, false);
    let mut round = region.cursors.get(name).round;
    while let Err(problem) = region.call(pipeline, peer, Request::Hello).await {
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                region = name,
                problem,
                "cannot reach another region yet; trying again until it works"
            );
        }
        sleep(FAILURE_PAUSE).await;
    }
    loop {
        let end = pipeline.store.position();
        if region.cursors.get(name).position >= end {
            sleep(POLL).await;
            continue;
        }
        // Spans enter the outbox before the store, and the peer needs time to seal them.
        let last = region.outbox.backlog().last;
        while region.outbox.backlog().replicas[index].acknowledged < last {
            sleep(POLL).await;
        }
        let delivered = Instant::now();
        while delivered.elapsed() < region.settings.compare_after
            && region.cursors.get(name).round == round
        {
            sleep(POLL).await;
        }
        let cursor = region.cursors.get(name);
        round = cursor.round;
        let comparison = Comparison {
            pipeline,
            region,
            peer,
        };
        comparison.all(cursor.position..end, round).await;
    }
}

struct Comparison<'c> {
    pipeline: &'c Arc<Pipeline>,
    region: &'c Region,
    peer: &'c Peer,
}

impl Comparison<'_> {
    /// Compares the traces that were stored in a range of positions, unless the cursor is rewound meanwhile.
    async fn all(&self, mut range: Range<u64>, round: u64) {
        let (name, mut has_warned) = (&self.peer.settings.name, false);
        while !range.is_empty() {
            match self.page(range.clone()).await {
                Ok(next) if self.region.cursors.advance(name, round, next) => range.start = next,
                Ok(_) => return,
                Err(problem) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(
                            region = name,
                            problem,
                            "cannot compare traces with another region; trying again"
                        );
                    }
                    sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// Compares the first traces of a range, and returns the position of the rest.
    async fn page(&self, range: Range<u64>) -> Result<u64, String> {
        let store = Arc::clone(&self.pipeline.store);
        let (probes, next) = blocking(move || digests(&*store, range)).await?;
        let traces: Vec<[u8; 16]> = probes.iter().map(|probe| probe.trace).collect();
        let differences = traces.into_iter().zip(self.ask(probes).await?);
        let differing =
            differences.filter_map(|(trace, difference)| difference.and(TraceId::new(trace)));
        let mut differing: Vec<TraceId> = differing.collect();
        while !differing.is_empty() {
            let store = Arc::clone(&self.pipeline.store);
            let traces;
            (traces, differing) = blocking(move || read_some(&*store, differing)).await?;
            self.repair(&traces).await?;
        }
        Ok(next)
    }

    async fn ask(&self, probes: Vec<Probe>) -> Result<Vec<Difference>, String> {
        let asked = probes.len();
        if asked == 0 {
            return Ok(Vec::new());
        }
        let differences = self
            .region
            .call(self.pipeline, self.peer, Request::Compare(probes))
            .await?;
        match differences.len() == asked {
            true => Ok(differences),
            false => Err("the answer to a comparison is incomplete".to_owned()),
        }
    }

    /// Sends the spans of these traces that the peer lacks.
    async fn repair(&self, traces: &[(TraceId, Batch)]) -> Result<(), String> {
        let probes = traces.iter().map(|(trace, batch)| {
            let spans: Vec<u64> = batch.spans().map(|span| fingerprint(span.key())).collect();
            Probe {
                trace: *trace.bytes(),
                digest: digest(spans.iter().copied()),
                spans,
            }
        });
        let differences = self.ask(probes.collect()).await?;
        let (mut messages, mut spans): (Vec<Bytes>, u64) = (Vec::new(), 0);
        for ((_, batch), difference) in traces.iter().zip(differences) {
            let lacking: HashSet<u64> = difference.into_iter().flatten().collect();
            let lacking: Vec<Span<'_>> = batch
                .spans()
                .filter(|it| lacking.contains(&fingerprint(it.key())))
                .collect();
            let mut version = Version::default();
            version.add(&self.region.name, batch.spans());
            messages.extend(messages_of(
                &lacking,
                &Origin::new(&self.region.name, version),
                SPAN_BYTES_MAX,
            ));
            spans += lacking.len() as u64;
        }
        for message in concatenate(messages, MESSAGE_BYTES) {
            self.region
                .call(self.pipeline, self.peer, Request::Repair(message))
                .await?;
        }
        self.peer.repaired_spans.fetch_add(spans, Ordering::Relaxed);
        Ok(())
    }
}

/// A damaged trace stays damaged, and must not hold up the others.
fn unless_damaged<T>(
    trace: TraceId,
    read: Result<Option<T>, StoreError>,
) -> Result<Option<T>, StoreError> {
    match read {
        Err(error @ StoreError::Damaged { .. }) => {
            tracing::error!(%trace, %error, "a trace cannot be compared with other regions");
            Ok(None)
        }
        read => read,
    }
}

/// The digests of the first kept traces in a range, and the position of the rest; blocks.
fn digests(store: &dyn TraceStore, range: Range<u64>) -> Result<(Vec<Probe>, u64), StoreError> {
    let changes = store.changes(range.clone(), &|_| true)?;
    let (mut probes, mut seen) = (Vec::new(), HashSet::new());
    for (trace, _) in changes
        .traces
        .into_iter()
        .filter(|(trace, _)| seen.insert(*trace))
    {
        let base = unless_damaged(trace, store.base(trace))?;
        probes.extend(
            base.filter(|base| base.decision.is_kept())
                .map(|base| Probe {
                    trace: *trace.bytes(),
                    digest: digest(base.ids.iter().map(|(key, _)| fingerprint(*key))),
                    spans: Vec::new(),
                }),
        );
    }
    Ok((probes, changes.next.unwrap_or(range.end)))
}

/// Traces that were read, and the ids of those that were not.
type Read = (Vec<(TraceId, Batch)>, Vec<TraceId>);

/// Reads at least one of `traces`; blocks.
fn read_some(store: &dyn TraceStore, mut traces: Vec<TraceId>) -> Result<Read, StoreError> {
    let (mut read, mut bytes, mut done) = (Vec::new(), 0, 0);
    while bytes < REPAIR_BYTES
        && let Some(trace) = traces.get(done).copied()
    {
        done += 1;
        let stored = unless_damaged(trace, store.get(trace))?;
        if let Some(batch) = stored.and_then(|it| Batch::scan(it.spans, &Limits::NONE).ok()) {
            bytes += batch.body().len();
            read.push((trace, batch));
        }
    }
    Ok((read, traces.split_off(done)))
}

/// How the stored traces differ from another region's; blocks. Spans that sampling has dropped here count as present,
/// because they would not be taken again.
pub(super) fn differences(
    store: &dyn TraceStore,
    probes: &[Probe],
) -> Result<Vec<Difference>, StoreError> {
    let difference = |probe: &Probe| {
        let Some(trace) = TraceId::new(probe.trace) else {
            return Ok(None);
        };
        let base = unless_damaged(trace, store.base(trace))?;
        let own: HashSet<u64> = base
            .iter()
            .flat_map(|it| &it.ids)
            .map(|(key, _)| fingerprint(*key))
            .collect();
        let lacking = probe
            .spans
            .iter()
            .copied()
            .filter(|span| !own.contains(span));
        Ok((digest(own.iter().copied()) != probe.digest).then(|| lacking.collect()))
    };
    probes.iter().map(difference).collect()
}
