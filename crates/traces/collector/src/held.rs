//! Spans in memory, between the log and the store.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_assembly::Arrival;
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Span};

use crate::positions::Ticket;
use crate::requests::{Requests, Share};

/// Memory of an open span besides its bytes: its entry in the batch, in assembly, and its share of the headers. Rounded
/// up.
const SPAN_OVERHEAD: usize = 192;

/// The spans of a request, or copies of some of them, and the parts of the log that they came from.
#[derive(Debug)]
pub(crate) struct Held {
    batch: Batch,
    tickets: Mutex<Vec<Arc<Ticket>>>,
    /// Whether the spans were copied here.
    copied_out: bool,
    share: Share,
}

/// The memory that assembly will count for the spans of a request, or a little more.
pub(crate) fn memory_of(batch: &Batch) -> u64 {
    (batch.body().len() + batch.len() * SPAN_OVERHEAD) as u64
}

impl Held {
    /// All spans of a request.
    pub(crate) fn new(batch: Batch, ticket: Ticket, requests: &Arc<Requests>) -> Arc<Self> {
        Arc::new(Held {
            share: requests.share(memory_of(&batch)),
            batch,
            tickets: Mutex::new(vec![Arc::new(ticket)]),
            copied_out: false,
        })
    }

    /// Memory that it takes.
    pub(crate) fn bytes(&self) -> u64 {
        self.share.bytes()
    }

    /// Its spans as an OTLP message.
    pub(crate) fn body(&self) -> &Bytes {
        self.batch.body()
    }

    pub(crate) fn tickets(&self) -> Vec<Arc<Ticket>> {
        self.tickets.lock().clone()
    }

    /// Replaces its tickets by that of a batch with all of its spans.
    pub(crate) fn set_ticket(&self, ticket: Ticket) {
        *self.tickets.lock() = vec![Arc::new(ticket)];
    }

    /// The offset of the oldest batch that it keeps in the log.
    pub(crate) fn log_offset(&self) -> u64 {
        let tickets = self.tickets.lock();
        tickets
            .iter()
            .map(|ticket| ticket.offset)
            .min()
            .unwrap_or(0)
    }

    /// The trace of each span.
    pub(crate) fn traces(&self) -> impl Iterator<Item = TraceId> {
        self.batch.trace_ids()
    }

    /// Its spans, as assembly takes them.
    pub(crate) fn arrivals(self: &Arc<Self>) -> Vec<Arrival<Part>> {
        let arrival = |index| {
            let (trace, span, parent) = self.batch.identity(index);
            Arrival {
                trace,
                span,
                parent,
                bytes: (self.batch.span_bytes(index) + SPAN_OVERHEAD) as u32,
                payload: Part {
                    held: Arc::clone(self),
                    index: index as u32,
                },
            }
        };
        (0..self.batch.len()).map(arrival).collect()
    }
}

/// One span of a [`Held`].
#[derive(Clone, Debug)]
pub(crate) struct Part {
    held: Arc<Held>,
    index: u32,
}

impl Part {
    pub(crate) fn span(&self) -> Span<'_> {
        self.held.batch.span(self.index as usize)
    }

    pub(crate) fn prefetch(&self) {
        self.held.batch.prefetch(self.index as usize);
    }

    /// Whether it is still where it was received.
    pub(crate) fn is_in_request(&self) -> bool {
        !self.held.copied_out
    }
}

/// Copies spans of one trace out of the requests that they came in, so that a trace that waits for long does not
/// keep those requests in memory. The log keeps them all the same.
pub(crate) fn copied_out(parts: &[Part]) -> Option<Arc<Held>> {
    let requests = parts.first()?.held.share.requests();
    let spans: Vec<Span<'_>> = parts.iter().map(|part| part.span()).collect();
    let batch = Batch::gather(&spans);
    let mut tickets: Vec<_> = parts.iter().flat_map(|part| part.held.tickets()).collect();
    tickets.sort_unstable_by_key(Arc::as_ptr);
    tickets.dedup_by_key(|ticket| Arc::as_ptr(ticket));
    tickets.shrink_to_fit();
    Some(Arc::new(Held {
        share: requests.share(memory_of(&batch)),
        batch,
        tickets: Mutex::new(tickets),
        copied_out: true,
    }))
}
