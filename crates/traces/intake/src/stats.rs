//! Counters of requests, spans and connections.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::Transport;
use crate::problem::Problem;
use crate::recent::{Failing, Recent};
use crate::signal::Signal;

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The sink accepted the request; individual spans may have been refused.
    Accepted,
    /// The request was malformed, too large, too slow, or not for this server.
    Invalid,
    /// The request was refused because queues or memory were full.
    Busy,
    /// The request was refused because the sink has failed or the server is shutting down.
    Unavailable,
}

impl Outcome {
    pub const ALL: [Outcome; 4] = [
        Outcome::Accepted,
        Outcome::Invalid,
        Outcome::Busy,
        Outcome::Unavailable,
    ];

    /// The name used in metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            Outcome::Accepted => "accepted",
            Outcome::Invalid => "invalid",
            Outcome::Busy => "busy",
            Outcome::Unavailable => "unavailable",
        }
    }
}

#[derive(Debug, Default)]
struct PerTransport {
    requests: [AtomicU64; Outcome::ALL.len()],
    spans: AtomicU64,
    refused_spans: AtomicU64,
    received_bytes: AtomicU64,
    message_bytes: AtomicU64,
}

/// Counters of one or several servers, read while they run.
#[derive(Debug, Default)]
pub struct Stats {
    transports: [PerTransport; Transport::ALL.len()],
    pub(crate) dropped: [AtomicU64; Signal::ALL.len()],
    pub(crate) relayed: [[AtomicU64; Outcome::ALL.len()]; Signal::ALL.len()],
    pub(crate) connections: AtomicU64,
    pub(crate) open_connections: AtomicU64,
    recent_spans: Mutex<Recent>,
    recent_relayed: [Mutex<Recent>; Signal::ALL.len()],
}

/// The counters of one transport at a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Requests by outcome, in the order of [`Outcome::ALL`].
    pub requests: [u64; Outcome::ALL.len()],
    /// Spans that were accepted.
    pub spans: u64,
    /// Spans refused individually in accepted requests, even if no span of the request was left.
    pub refused_spans: u64,
    /// Bytes of accepted requests' messages as they were sent.
    pub received_bytes: u64,
    /// Bytes of accepted requests' messages after decompression and, for JSON, conversion to protobuf.
    pub message_bytes: u64,
}

impl Stats {
    /// The counters of a transport now.
    pub fn of(&self, transport: Transport) -> Snapshot {
        let counters = &self.transports[transport as usize];
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Snapshot {
            requests: counters.requests.each_ref().map(read),
            spans: read(&counters.spans),
            refused_spans: read(&counters.refused_spans),
            received_bytes: read(&counters.received_bytes),
            message_bytes: read(&counters.message_bytes),
        }
    }

    /// Requests that carried no traces and were dropped, by what they carried: metrics, logs, profiles.
    pub fn dropped(&self) -> [(&'static str, u64); 3] {
        Signal::ALL.map(|signal| {
            let requests = self.dropped[signal as usize].load(Ordering::Relaxed);
            (signal.name(), requests)
        })
    }

    /// Requests for a [`Destination`](crate::Destination) that ended with an outcome.
    pub fn relayed(&self, signal: Signal, outcome: Outcome) -> u64 {
        self.relayed[signal as usize][outcome as usize].load(Ordering::Relaxed)
    }

    /// Connections that were accepted.
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Connections that are open.
    pub fn open_connections(&self) -> u64 {
        self.open_connections.load(Ordering::Relaxed)
    }

    /// Whether many of the latest requests for the destination of `signal` have failed, for any reason. With `None`, whether many
    /// requests with spans were refused in a way that clients do not retry.
    pub fn failing(&self, signal: Option<Signal>) -> Option<Failing> {
        self.recent(signal).failing(Instant::now())
    }

    fn recent(&self, signal: Option<Signal>) -> MutexGuard<'_, Recent> {
        let recent = signal.map_or(&self.recent_spans, |it| &self.recent_relayed[it as usize]);
        recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the end of a request for [`Stats::failing`].
    pub(crate) fn ended(&self, signal: Option<Signal>, problem: Option<&Problem>) {
        // Clients send these spans again, and the sink reports why it refuses them.
        let is_retried = |it: &Problem| it.retry_after().is_some() || *it == Problem::Broken;
        if signal.is_some() || !problem.is_some_and(is_retried) {
            let name = signal.map_or("spans", Signal::name);
            self.recent(signal).add(name, problem, Instant::now());
        }
    }

    pub(crate) fn count(&self, transport: Transport, outcome: Outcome) {
        let counters = &self.transports[transport as usize];
        counters.requests[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn accepted(&self, transport: Transport, accepted: &crate::request::Accepted) {
        self.count(transport, Outcome::Accepted);
        let counters = &self.transports[transport as usize];
        let add = |counter: &AtomicU64, value| counter.fetch_add(value, Ordering::Relaxed);
        add(&counters.spans, accepted.spans as u64);
        add(&counters.refused_spans, u64::from(accepted.refused.total()));
        add(&counters.received_bytes, accepted.received_bytes as u64);
        add(&counters.message_bytes, accepted.message_bytes as u64);
    }
}
