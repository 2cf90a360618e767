//! Sends traces to another OTLP backend, from a durable queue.
//!
//! [`Forwarder::offer`] writes traces to a queue in a directory of its own, and [`Durable::wait`] returns when they are
//! safe there. From then on they are sent until the backend has accepted them, over gRPC or HTTP, several traces in one
//! request.
//!
//! # Guarantees
//!
//! - **At least once.** A trace that is durable in the queue is sent until it is acknowledged, whatever happens to this
//!   process or to the backend. A trace that was sent but not yet recorded as done when a process ended is sent again;
//!   spans have identifiers, so a backend can detect duplicates.
//! - **Bounded.** Beyond [`Config::queue_bytes`] an offer is [`OfferError::Full`] and nothing of it is taken. A caller
//!   that also stores the traces can have them sent from there: [`Forwarder::refer`] takes a few bytes for each. Memory
//!   holds some megabytes of the queue; the rest is read back from the disk when its turn comes.
//! - **No more than the backend can take.** After a time-out request size and concurrency are halved; they grow again
//!   when responses are fast. A single span that times out gets more time.
//! - **Only its own content makes a trace be given up.** A request that is refused is cut in halves until a trace is alone. That
//!   trace is retried apart from the others. If the backend keeps refusing it while it accepts other requests, the trace is *set
//!   aside*: counted, and written to the directory `refused`, as an OTLP message in a file, with the oldest files removed beyond
//!   [`Config::refused_bytes`].
//!
//! # Handling of responses
//!
//! | gRPC | HTTP | then |
//! |---|---|---|
//! | OK | 2xx | taken; spans that a partial success rejects are counted and not sent again |
//! | UNAVAILABLE, ABORTED, DATA_LOSS, RESOURCE_EXHAUSTED with RetryInfo | 429, 502, 503, and others with Retry-After | tried again, not before the time that the backend names, up to an hour |
//! | CANCELLED, DEADLINE_EXCEEDED | 408, 504 | likewise, in smaller requests |
//! | no answer in time, or the connection ends before it | likewise | tried again, in smaller requests |
//! | no connection | likewise | tried again |
//! | UNAUTHENTICATED, NOT_FOUND, UNIMPLEMENTED | 401, 404, 405, 407, 415, 501, 3xx | tried again, after the longest pause |
//! | INVALID_ARGUMENT | 400, 422 | refused; fewer accepted requests are needed as evidence against the trace |
//! | OUT_OF_RANGE | 413 | likewise, after a long trace has been split |
//! | RESOURCE_EXHAUSTED without RetryInfo | | refused, after a long trace has been split |
//! | all others | all others | refused |
//!
//! The OTLP specification ("Failures") drops the data in the last five rows. But a backend's state or configuration can cause each
//! of these statuses, so the forwarder asks for evidence first.

mod answer;
mod client;
mod connections;
mod pace;
mod part;
mod refused;
mod relay;
mod sender;
mod suspects;

use quorate_process::backoff::Backoff;
use quorate_process::task::Tasks;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use client::Client;
use pace::Pace;
use refused::Refused;
use sender::{Counters, Sender};
use suspects::Suspects;

use crate::queue::Queue;
use crate::reference::{Nothing, Reference, Source};
use crate::split;

/// The first byte of a reference in the queue. No OTLP message begins so: protobuf has no field 0.
const REFERENCE: u8 = 0;

pub use crate::queue::{Durable, OfferError, QueueError};
pub use relay::Relay;

/// The protocol used to reach a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// OTLP over gRPC.
    #[default]
    Grpc,
    /// OTLP over HTTP, in protobuf.
    Http,
}

/// The destination and the limits of forwarding.
#[derive(Clone, Debug)]
pub struct Config {
    /// `http://host:4317` for gRPC, `http://host:4318/v1/traces` for HTTP; the HTTP path defaults to `/v1/traces`.
    /// With `https://`, the backend needs a certificate from one of the system's CAs, or from those in `SSL_CERT_FILE`.
    pub endpoint: String,
    /// gRPC or HTTP.
    pub protocol: Protocol,
    /// Whether requests are compressed.
    pub gzip: bool,
    /// Headers sent with each request, such as `authorization`.
    pub headers: Vec<(String, String)>,
    /// Maximum bytes of queued traces. Disk use is a few files higher, since a file is deleted only when all its traces
    /// were sent. 2 GiB by default.
    pub queue_bytes: u64,
    /// A request is no longer than this, unless a single span is. 1 MiB by default; less while the backend is too
    /// slow for it.
    pub request_bytes: usize,
    /// Maximum number of requests in flight. 4 by default; fewer while the backend is too slow for it. Retries of
    /// refused traces have as many again.
    pub requests: usize,
    /// Timeout of a request. 10 s by default; extended when a request with a single span times out.
    pub timeout: Duration,
    /// The pause after a first failure; it doubles with each further one. 200 ms by default.
    pub first_pause: Duration,
    /// The longest pause between retries, unless the backend asks for a longer one. 30 s by default.
    pub longest_pause: Duration,
    /// How many bytes of refused traces are kept for inspection. 64 MiB by default.
    pub refused_bytes: u64,
}

impl Config {
    /// The endpoint for messages, without the parts that may hold a token.
    fn public_endpoint(&self) -> String {
        quorate_process::secrets::public_url(&self.endpoint)
    }

    /// Sends to `endpoint`, with the defaults.
    pub fn new(endpoint: impl Into<String>, protocol: Protocol) -> Self {
        Config {
            endpoint: endpoint.into(),
            protocol,
            gzip: false,
            headers: Vec::new(),
            queue_bytes: 2 << 30,
            request_bytes: 1 << 20,
            requests: 4,
            timeout: Duration::from_secs(10),
            first_pause: Duration::from_millis(200),
            longest_pause: Duration::from_secs(30),
            refused_bytes: 64 << 20,
        }
    }

    /// Validates the configuration as [`Forwarder::open`] does, without opening anything.
    ///
    /// # Errors
    ///
    /// If the endpoint or a header cannot be used.
    pub fn check(&self) -> Result<(), ForwardError> {
        Client::new(self).map(drop)
    }
}

/// Why a forwarder could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForwardError {
    /// The configuration's endpoint cannot be used.
    #[error("the endpoint {endpoint:?} cannot be forwarded to: {problem}")]
    Endpoint {
        /// The scheme, host and port of the configured endpoint.
        endpoint: String,
        /// The reason why the endpoint cannot be used.
        problem: String,
    },
    /// A header of the configuration cannot be sent.
    #[error("the header {name:?} cannot be sent: {problem}")]
    Header {
        /// The header's name, up to its first `:`, `=` or space. The rest and the value are omitted because they may be secret.
        name: String,
        /// The reason why the header cannot be sent.
        problem: &'static str,
    },
    /// The queue cannot be opened.
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// The directory for refused traces cannot be created or read.
    #[error("the directory of traces that the backend refused: {0}")]
    Refused(std::io::Error),
}

/// Statistics of a forwarder: its backlog, and counters since it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Bytes of traces that are queued or in flight.
    pub queued_bytes: u64,
    /// Traces that did not fit into the queue and wait in the `Source`, queued as references.
    pub stored_traces: u64,
    /// Traces that the backend accepted; each part of a split trace counts as one.
    pub sent_traces: u64,
    /// Bytes of the accepted traces, before compression.
    pub sent_bytes: u64,
    /// Requests that were answered in any way, or failed.
    pub requests: u64,
    /// Requests that failed and were scheduled for a retry.
    pub retries: u64,
    /// Traces that were refused and set aside.
    pub refused_traces: u64,
    /// Spans that the backend rejected in partial-success responses.
    pub rejected_spans: u64,
    /// Referenced traces that were no longer in the `Source` when their turn came.
    pub expired_traces: u64,
    /// The error of the latest request, if it failed.
    pub problem: Option<String>,
}

/// Sends traces to another OTLP backend. See the [module](self).
///
/// When it is dropped, sending stops at once; [`Forwarder::close`] lets requests in flight finish first.
#[derive(Debug)]
pub struct Forwarder {
    queue: Arc<Queue>,
    counters: Arc<Counters>,
    request_bytes: usize,
    timeout: Duration,
    stop: watch::Sender<bool>,
    tasks: Tasks,
}

impl Forwarder {
    /// Opens the queue in `dir`, which is made if it is missing, and begins to send on `runtime`. Reads
    /// what was left in the queue, so it blocks.
    ///
    /// # Errors
    ///
    /// If the configuration cannot be used, or the queue cannot be read.
    pub fn open(dir: &Path, config: Config, runtime: &Handle) -> Result<Self, ForwardError> {
        Forwarder::open_with(dir, config, Arc::new(Nothing), runtime)
    }

    /// As [`Forwarder::open`], for traces that are in `source` as well: see [`Forwarder::refer`].
    ///
    /// # Errors
    ///
    /// As [`Forwarder::open`].
    pub fn open_with(
        dir: &Path,
        config: Config,
        source: Arc<dyn Source>,
        runtime: &Handle,
    ) -> Result<Self, ForwardError> {
        let client = Client::new(&config)?;
        let refused = Refused::open(dir.join("refused"), config.refused_bytes);
        let refused = refused.map_err(ForwardError::Refused)?;
        let queue = Arc::new(Queue::open(
            &dir.join("queue"),
            config.queue_bytes,
            |record| referred(record).map(|reference| reference.bytes as usize),
            |_, _| (),
        )?);
        let counters = Arc::new(Counters::default());
        let (stop, stopped) = watch::channel(false);
        let (request_bytes, timeout) = (config.request_bytes, config.timeout);
        let backoff = Backoff {
            first: config.first_pause,
            longest: config.longest_pause,
        };
        let sender = Sender {
            queue: Arc::clone(&queue),
            counters: Arc::clone(&counters),
            client,
            refused,
            source,
            pace: Pace::new(&config),
            suspects: Suspects::new(config.requests, backoff),
            not_before: Mutex::new(Instant::now()),
            backoff,
            config,
            stopped,
        };
        let (tasks, _entered) = (Tasks::default(), runtime.enter());
        tasks.spawn("forwarding", Arc::new(sender).run());
        Ok(Forwarder {
            queue,
            counters,
            request_bytes,
            timeout,
            stop,
            tasks,
        })
    }

    /// The owner of the lasting task, which reports its panic.
    #[doc(hidden)]
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Enqueues traces, each an OTLP `TracesData`, all or none. Does not wait for the disk: only when [`Durable::wait`]
    /// returns are they safe.
    ///
    /// # Errors
    ///
    /// If there is no room for them, or the forwarder has stopped.
    pub fn offer(&self, traces: &[Bytes]) -> Result<Durable, OfferError> {
        let parts = traces
            .iter()
            .flat_map(|trace| split::parts(trace, self.request_bytes));
        self.queue.offer(parts.collect())
    }

    /// Enqueues references to traces; these fit even when the queue is full. The spans are read from the source when
    /// their turn comes.
    ///
    /// # Errors
    ///
    /// If the forwarder has stopped.
    pub fn refer(&self, traces: &[Reference]) -> Result<Durable, OfferError> {
        let record = |reference: &Reference| [&[REFERENCE][..], &reference.encode()].concat();
        let records = traces.iter().map(|reference| record(reference).into());
        self.queue.offer_beyond_limit(records.collect())
    }

    /// A handle to wait until all earlier offers are durable.
    #[doc(hidden)]
    pub fn synced(&self) -> Result<Durable, OfferError> {
        self.queue.synced()
    }

    /// Whether a read has found that waiting traces are damaged. The export cannot get past them.
    #[doc(hidden)]
    pub fn is_damaged(&self) -> bool {
        self.queue.is_damaged()
    }

    /// Deletes the queue's files of exported traces, however small they are. It takes two calls until a trace is gone.
    #[doc(hidden)]
    pub fn delete_exported(&self) {
        self.queue.delete_settled();
    }

    /// Current statistics, for metrics.
    pub fn figures(&self) -> Figures {
        self.counters.figures(&self.queue)
    }

    /// Stops sending, waits for the requests in flight (for `Config::timeout` at most), and closes the queue.
    /// Unacknowledged traces are sent after a restart.
    pub async fn close(self) {
        self.stop.send_replace(true);
        // Requests that take longer are cancelled, and sent again after the next start.
        let _ = tokio::time::timeout(self.timeout, self.tasks.finished()).await;
        self.queue.close();
    }
}

/// Decodes a record of the queue, if it is a reference.
fn referred(record: &Bytes) -> Option<Reference> {
    let is_reference = record.first() == Some(&REFERENCE);
    is_reference.then(|| Reference::decode(record.slice(1..)))?
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        // The task ends some time later, and the queue with it: too late for whoever opens it again.
        self.queue.close();
    }
}
