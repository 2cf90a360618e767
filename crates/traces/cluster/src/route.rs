//! Routing: a request is split by ledger, and each part goes to its owner.
//!
//! The receiving node stores nothing. It keeps the request until every part is committed, and sends a part again when
//! its ledger is replaced. A part may thus arrive twice; assembly deduplicates its spans.

use crate::call::Request;
use crate::stalls::STALL;
use crate::{Cluster, Origin, Shared, slot_of};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate::NodeId;
use quorate_ledger::{LedgerId, Slot, Slots};
use quorate_trace::wire::{Batch, Limits, Span, encode};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a request may wait for its owners. OpenTelemetry SDKs give up after ten seconds.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(8);

/// The pause before parts are sent again, unless the table changes sooner. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Why spans were not acknowledged. The client should send them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// An owner has no memory left for them.
    #[error("the owner of some spans is overloaded")]
    Busy,
    /// Some spans have no owner, or their owner cannot write all copies.
    #[error("some spans cannot be written with all their copies")]
    Unavailable,
}

impl Cluster {
    /// Returns when all spans of `batch` are on the disks of all their holders.
    ///
    /// # Errors
    ///
    /// If that was not possible within eight seconds. Some of the spans may have been accepted.
    pub async fn accept(&self, batch: Batch) -> Result<(), Refusal> {
        let slots: Vec<Slot> = batch.trace_ids().map(slot_of).collect();
        let waiting = Mutex::new(Waiting {
            pending: slots.iter().copied().collect(),
            busy: Slots::default(),
            is_late: false,
        });
        let mut routed = pin!(self.0.route(&batch, &slots, &waiting));
        for time in [STALL, ACCEPT_TIMEOUT - STALL] {
            if timeout(time, &mut routed).await.is_ok() {
                return Ok(());
            }
            let mut waiting = waiting.lock();
            waiting.is_late = true;
            self.0
                .stalls
                .note(&self.table(), waiting.pending - waiting.busy);
        }
        let Waiting { pending, busy, .. } = *waiting.lock();
        Err(match (pending & busy).is_empty() {
            true => Refusal::Unavailable,
            false => Refusal::Busy,
        })
    }
}

/// The progress of a request.
struct Waiting {
    /// The slots whose spans are not committed yet.
    pending: Slots,
    /// The slots whose owners were overloaded at the latest attempt.
    busy: Slots,
    is_late: bool,
}

/// The spans of a request that belong to one ledger.
enum Part {
    /// This node owns the ledger, and need not parse the spans again.
    Own(Batch),
    For(NodeId, Bytes),
}

impl Shared {
    /// Sends parts until all are committed. `slots` has the slot of each span.
    async fn route(&self, batch: &Batch, slots: &[Slot], waiting: &Mutex<Waiting>) {
        let mut tables = self.table.subscribe();
        let mut pause = PAUSE_MIN;
        loop {
            let table = tables.borrow_and_update().clone();
            let pending = waiting.lock().pending;
            let sends = table.view().open().filter_map(|(id, ledger)| {
                let taken = ledger.slots & pending;
                let part = if ledger.owner == self.id {
                    let spans = spans_in(batch, slots, taken);
                    Part::Own((!spans.is_empty()).then(|| Batch::gather(&spans))?)
                } else {
                    Part::For(ledger.owner, select(batch, slots, taken)?)
                };
                Some(async move {
                    let result = self.send_part(id, part).await;
                    let mut waiting = waiting.lock();
                    waiting.busy = waiting.busy - taken;
                    match result {
                        Ok(()) => waiting.pending = waiting.pending - taken,
                        Err(Refusal::Busy) => waiting.busy = waiting.busy | taken,
                        Err(Refusal::Unavailable) => {}
                    }
                    if result.is_ok() && !waiting.is_late {
                        self.stalls.clear(id);
                    }
                })
            });
            join_all(sends).await;
            if waiting.lock().pending.is_empty() {
                return;
            }
            tokio::select! {
                _ = tables.changed() => pause = PAUSE_MIN,
                () = sleep(pause) => pause = (pause * 2).min(PAUSE_MAX),
            }
        }
    }

    async fn send_part(&self, ledger: LedgerId, part: Part) -> Result<(), Refusal> {
        let (owner, part) = match part {
            Part::Own(batch) => return self.accept_batch(ledger, batch).await,
            Part::For(owner, part) => (owner, part),
        };
        let request = Request::Spans(ledger);
        let mut tables = self.table.subscribe();
        tokio::select! {
            reply = self.peers.call(owner, &request, vec![part]) => {
                reply.map_or(Err(Refusal::Unavailable), |(accepted, _)| accepted)
            }
            // An owner that is cut off never answers.
            _ = tables.wait_for(|table| table.view().has_closed(ledger)) => Err(Refusal::Unavailable),
        }
    }

    /// Takes spans for a ledger of this node.
    pub(crate) async fn accept_part(&self, ledger: LedgerId, part: Bytes) -> Result<(), Refusal> {
        // The receiving node has applied the configured limits.
        let batch = Batch::scan(part, &Limits::NONE).map_err(|_| Refusal::Unavailable)?;
        self.accept_batch(ledger, batch).await
    }

    async fn accept_batch(&self, ledger: LedgerId, batch: Batch) -> Result<(), Refusal> {
        let writer = self.engine.writer(ledger).ok_or(Refusal::Unavailable)?;
        self.collector.accept(&writer, batch, Origin::Client).await
    }
}

/// The spans of `batch` in `wanted` slots as a message; `None` if there are none. `slots` has the slot of each span.
pub(crate) fn select(batch: &Batch, slots: &[Slot], wanted: Slots) -> Option<Bytes> {
    let spans = spans_in(batch, slots, wanted);
    match spans.len() {
        0 => None,
        all if all == batch.len() && batch.refused().total() == 0 => Some(batch.body().clone()),
        _ => Some(encode(&spans)),
    }
}

fn spans_in<'b>(batch: &'b Batch, slots: &[Slot], wanted: Slots) -> Vec<Span<'b>> {
    let indices = || (0..slots.len()).filter(|at| wanted.contains(slots[*at]));
    let mut spans = Vec::with_capacity(indices().count());
    spans.extend(indices().map(|at| batch.span(at)));
    spans
}
