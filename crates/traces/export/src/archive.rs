//! Writes traces to Parquet files, in a local directory or on an object store.
//!
//! DuckDB and Spark read them without any Quorate software:
//!
//! ```sql
//! SELECT service, name, count(*), quantile_cont(duration_ns, 0.99) / 1e6 AS p99_ms
//! FROM read_parquet('archive/*/*/*.parquet', hive_partitioning = true)
//! WHERE date = '2026-11-21' AND attributes['http.route'] = '/cart'
//! GROUP BY ALL;
//! ```
//!
//! # Files
//!
//! ```text
//! date=2026-11-21/hour=13/0000000017-0000000042-4bf92f3577b34da6a3ce929d0e0e4736.parquet
//! ```
//!
//! Partitions are by the hour (UTC) in which the spans of a file were *sealed*, all of them; begin and end
//! of a span are columns. A file ends when it is long or old enough, with the hour, or before it takes up
//! the whole queue. It appears when it is whole: stores put files atomically, and the local one writes
//! under another name first. The rest of the name is the range of batches of the queue and the first
//! trace.
//!
//! Several writers can share an archive, which can also be partitioned by service: see [`Layout`]. Their file names
//! begin with a random id of the writer.
//!
//! # Columns
//!
//! One row for each span; [`SCHEMA`] has the types as Parquet writes them.
//!
//! | column | type | |
//! |---|---|---|
//! | `trace_id`, `span_id` | text | lowercase hexadecimal digits |
//! | `parent_span_id` | text or null | null for a root |
//! | `trace_state` | text | as received |
//! | `flags` | 32-bit integer | W3C trace flags, and OTLP's bits above them |
//! | `service` | text | `service.name` of the resource, or `unknown_service` |
//! | `name` | text | the operation |
//! | `kind` | text | `unspecified`, `internal`, `server`, `client`, `producer`, `consumer` |
//! | `start`, `end` | timestamp (ns, UTC) | by the clock of the span's host |
//! | `duration_ns` | 64-bit integer | zero if it ends before it begins |
//! | `status` | text | `unset`, `ok`, `error` |
//! | `status_message` | text | |
//! | `attributes`, `resource_attributes` | map of text to text | arrays and maps in JSON, bytes in hexadecimal digits; of equal keys the last |
//! | `scope_name`, `scope_version` | text | the instrumentation |
//! | `events` | list of (`time`, `name`, `attributes`) | |
//! | `links` | list of (`trace_id`, `span_id`, `trace_state`, `attributes`) | |
//! | `verdict` | text | `complete`, `incomplete`, `evicted`: of the revision that brought the span |
//! | `revision` | 64-bit integer | the revision of its trace that brought the span |
//! | `sealed_at` | timestamp (ns, UTC) | when that was sealed, by the collector's clock |
//!
//! # Guarantees
//!
//! As with [forwarding](crate::forward), a trace that is durable in the queue waits there until it is archived, and an
//! offer to a full queue is refused. A trace offered once is archived once, through crashes at any moment and failures
//! of the store: a file that may have been put before a crash is made again with the same rows and put under the same
//! name. If referenced traces have expired since, the earlier file stays. Credentials that may only write cannot see that
//! file, so the shorter one is put beside it, with the number of its spans in the name, and their rows are duplicates.
//! An offer that is made twice is archived twice; its rows have the same `trace_id`, `span_id` and `revision`. A
//! trace that a full queue refuses may be [referred](Archive::refer) to: its spans are read from the `Source`.

mod columns;
mod environment;
mod file;
mod layout;
mod place;
mod record;
mod rows;
mod schema;
mod upload;
mod writer;

use quorate_process::backoff::Backoff;
use quorate_process::task::{self, Tasks};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_trace::Verdict;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::queue::Queue;
use crate::reference::{Nothing, Reference, Source};
use crate::split;
use layout::{Naming, hour_partition};
use record::{Entry, millis, referred};
use rows::Sealing;
use writer::{Counters, Writer};

pub use crate::queue::{Durable, OfferError, QueueError};
pub use layout::Layout;
pub use schema::SCHEMA;

/// Parts of a trace that are longer are several records of the queue.
const PART_BYTES: usize = 1 << 20;

/// The interval at which [`Archive::flush`] checks the queue.
const FLUSH_POLL: Duration = Duration::from_millis(50);

/// The longest that writing a marker may take.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits of files, of the queue and of the retry backoff.
#[derive(Clone, Debug)]
pub struct Config {
    /// A file is finished at about this size. 128 MiB by default.
    pub file_bytes: u64,
    /// A file is finished at this age. 5 minutes by default.
    pub file_age: Duration,
    /// How many bytes of traces may wait to be archived, those of the unfinished file included: it
    /// should be many times `file_bytes`, since files are compressed. 4 GiB by default.
    pub queue_bytes: u64,
    /// The pause after a first failure of the store; it doubles with each further one. 200 ms by default.
    pub first_pause: Duration,
    /// The longest pause. 30 s by default.
    pub longest_pause: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            file_bytes: 128 << 20,
            file_age: Duration::from_secs(300),
            queue_bytes: 4 << 30,
            first_pause: Duration::from_millis(200),
            longest_pause: Duration::from_secs(30),
        }
    }
}

/// A trace, or the spans that one revision added to it.
#[derive(Clone, Debug)]
pub struct Sealed {
    /// An OTLP `TracesData`.
    pub spans: Bytes,
    /// The trace's completeness at this revision.
    pub verdict: Verdict,
    /// The revision number.
    pub revision: u64,
    /// The time at which this revision was sealed.
    pub sealed_at: SystemTime,
}

impl Sealed {
    fn sealing(&self) -> Sealing {
        Sealing {
            verdict: self.verdict,
            revision: self.revision,
            sealed_at_ms: millis(self.sealed_at),
        }
    }
}

/// Why an archive could not be opened, or an hour could not be marked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The configured URL cannot be used.
    #[error("cannot archive to {url:?}: {problem}")]
    Place {
        /// The configured URL.
        url: String,
        /// The reason why the URL cannot be used.
        problem: String,
    },
    /// The queue cannot be opened.
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// The directory for the unfinished file cannot be created, or the writer thread cannot be started.
    #[error("cannot write Parquet files: {0}")]
    Local(#[from] std::io::Error),
    /// The object store did not take a marker.
    #[error("{location} cannot be written: {problem}")]
    Marker {
        /// The marker's path in the store.
        location: String,
        /// The store's error.
        problem: String,
    },
}

/// Statistics of an archive: its backlog, and counters since it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Bytes of traces that are in no finished file.
    pub queued_bytes: u64,
    /// Traces that did not fit into the queue and wait in the `Source`, queued as references.
    pub stored_traces: u64,
    /// Referenced traces that were no longer in the `Source` when their turn came.
    pub expired_traces: u64,
    /// Files written to the destination.
    pub files: u64,
    /// Spans in the written files.
    pub spans: u64,
    /// Bytes of the written files.
    pub bytes: u64,
    /// Failures of the store or the local disk; all are tried again.
    pub failures: u64,
    /// The error of the latest attempt, if it failed.
    pub problem: Option<String>,
}

/// Writes traces to Parquet files. See the [module](self).
///
/// When it is dropped or [closed](Archive::close), the unfinished file is discarded; it is rebuilt from the queue after
/// the next start. Its runtime has to outlive it.
#[derive(Debug)]
pub struct Archive {
    queue: Arc<Queue>,
    counters: Arc<Counters>,
    store: Arc<dyn ObjectStore>,
    prefix: object_store::path::Path,
    flush_to: Arc<AtomicU64>,
    stop: watch::Sender<bool>,
    writer: Option<JoinHandle<()>>,
    tasks: Tasks,
}

impl Archive {
    /// Opens the queue in `dir`, which is created if it is missing, and starts writing to `url`: `file:///path` or
    /// `s3://bucket/prefix`. This call blocks while it reads the existing queue.
    ///
    /// # S3
    ///
    /// Environment variables configure the client. It uses the first of these sources of credentials that is set:
    ///
    /// 1. `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, with `AWS_SESSION_TOKEN` for temporary keys.
    /// 2. `AWS_WEB_IDENTITY_TOKEN_FILE` and `AWS_ROLE_ARN`, optionally with `AWS_ROLE_SESSION_NAME` and
    ///    `AWS_ENDPOINT_URL_STS`.
    /// 3. `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` (ECS).
    /// 4. `AWS_CONTAINER_CREDENTIALS_FULL_URI` and `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE` (EKS Pod Identity).
    /// 5. The role of the EC2 instance, unless `AWS_EC2_METADATA_DISABLED` is `true`.
    ///
    /// | variable | meaning |
    /// |---|---|
    /// | `AWS_REGION`, `AWS_DEFAULT_REGION` | the bucket's region; `us-east-1` by default |
    /// | `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, `AWS_ENDPOINT` | the URL of an S3-compatible service |
    /// | `AWS_ALLOW_HTTP` | `true` allows an endpoint without TLS |
    /// | `AWS_VIRTUAL_HOSTED_STYLE_REQUEST` | `true` if the bucket is part of the host name |
    /// | `AWS_TIMEOUT`, `AWS_CONNECT_TIMEOUT` | time limits for a request (`10min` by default) and for connecting |
    /// | `AWS_SERVER_SIDE_ENCRYPTION` | `AES256`, `aws:kms`, `aws:kms:dsse` or `sse-c` |
    /// | `AWS_SSE_KMS_KEY_ID`, `AWS_SSE_BUCKET_KEY_ENABLED`, `AWS_SSE_CUSTOMER_KEY_BASE64` | the key for that encryption |
    /// | `AWS_PROXY_URL`, `AWS_PROXY_EXCLUDES` | an HTTP proxy, and the hosts that bypass it |
    /// | `SSL_CERT_FILE`, `SSL_CERT_DIR` | on Linux, the CA certificates to trust instead of the system's |
    ///
    /// The other keys of [`object_store::aws::AmazonS3ConfigKey`] work too. Any other `AWS_…` variable, such as
    /// `AWS_CA_BUNDLE`, is ignored with a warning. The files in `~/.aws` are never read.
    ///
    /// # Errors
    ///
    /// If the URL cannot be used, or the queue cannot be read. An unreachable object store is only detected later.
    ///
    /// For S3, also if a variable lacks another one that it needs, or if `AWS_PROFILE`, `AWS_DEFAULT_PROFILE`,
    /// `AWS_SHARED_CREDENTIALS_FILE` or `AWS_CONFIG_FILE` is set without keys.
    pub fn open(
        dir: &Path,
        url: &str,
        config: Config,
        runtime: &Handle,
    ) -> Result<Self, ArchiveError> {
        Archive::open_with(dir, url, config, Arc::new(Nothing), runtime)
    }

    /// As [`Archive::open`], for traces that are in `source` as well: see [`Archive::refer`].
    ///
    /// # Errors
    ///
    /// As [`Archive::open`].
    pub fn open_with(
        dir: &Path,
        url: &str,
        config: Config,
        source: Arc<dyn Source>,
        runtime: &Handle,
    ) -> Result<Self, ArchiveError> {
        Archive::open_as(Layout::Single, dir, url, config, source, runtime)
    }

    /// As [`Archive::open_with`], with another arrangement of the files.
    ///
    /// # Errors
    ///
    /// As [`Archive::open`].
    pub fn open_as(
        layout: Layout,
        dir: &Path,
        url: &str,
        config: Config,
        source: Arc<dyn Source>,
        runtime: &Handle,
    ) -> Result<Self, ArchiveError> {
        let (store, prefix) = place::open(url)?;
        Archive::begin(layout, dir, store, prefix, config, source, runtime)
    }

    /// Validates a URL as [`Archive::open`] does, without opening anything.
    ///
    /// # Errors
    ///
    /// If the URL cannot be used.
    pub fn check(url: &str) -> Result<(), ArchiveError> {
        place::check(url)
    }

    /// As [`Archive::open`], on any object store.
    ///
    /// # Errors
    ///
    /// If the queue cannot be read.
    pub fn open_on(
        dir: &Path,
        store: Arc<dyn ObjectStore>,
        prefix: object_store::path::Path,
        config: Config,
        runtime: &Handle,
    ) -> Result<Self, ArchiveError> {
        let source = Arc::new(Nothing);
        Archive::begin(Layout::Single, dir, store, prefix, config, source, runtime)
    }

    fn begin(
        layout: Layout,
        dir: &Path,
        store: Arc<dyn ObjectStore>,
        prefix: object_store::path::Path,
        config: Config,
        source: Arc<dyn Source>,
        runtime: &Handle,
    ) -> Result<Self, ArchiveError> {
        let spool = dir.join("open");
        quorate_process::disk::create_private_dir(&spool)?;
        let naming = Naming::open(dir, layout)?;
        let mut cuts = BTreeSet::new();
        let queue = dir.join("queue");
        let queue = Queue::open(&queue, config.queue_bytes, referred, |_, record| {
            if let Some(Entry::Cut(batch)) = Entry::decode(record.clone()) {
                cuts.insert(batch);
            }
        })?;
        // The queue is locked now, so these files are left over from an earlier run.
        for left in std::fs::read_dir(&spool)? {
            std::fs::remove_file(left?.path())?;
        }
        let (queue, flush_to) = (Arc::new(queue), Arc::default());
        let counters = Arc::new(Counters::default());
        let (stop, stopped) = watch::channel(false);
        let writer = Writer {
            queue: Arc::clone(&queue),
            counters: Arc::clone(&counters),
            store: Arc::clone(&store),
            prefix: prefix.clone(),
            naming,
            flush_to: Arc::clone(&flush_to),
            source,
            spool,
            backoff: Backoff {
                first: config.first_pause,
                longest: config.longest_pause,
            },
            config,
            stopped,
            runtime: runtime.clone(),
            cuts,
        };
        let tasks = Tasks::default();
        Ok(Archive {
            queue,
            counters,
            store,
            prefix,
            flush_to,
            stop,
            writer: Some(tasks.spawn_thread("archive", Box::new(move || writer.run()))?),
            tasks,
        })
    }

    /// The owner of the lasting task, which reports its panic.
    #[doc(hidden)]
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Enqueues traces, all or none. Does not wait for the disk: only when [`Durable::wait`] returns are they safe.
    ///
    /// # Errors
    ///
    /// If there is no room for them, or the archive was closed.
    pub fn offer(&self, traces: &[Sealed]) -> Result<Durable, OfferError> {
        let records = traces.iter().flat_map(|trace| {
            let sealing = trace.sealing();
            let parts = split::parts(&trace.spans, PART_BYTES).into_iter();
            parts.map(move |part| Entry::trace(sealing, &part))
        });
        self.queue.offer(records.collect())
    }

    /// Enqueues references to traces; these fit even when the queue is full. The spans are read from the source when
    /// their turn comes; `Sealed::spans` is ignored.
    ///
    /// # Errors
    ///
    /// If the archive was closed.
    pub fn refer(&self, traces: &[(Sealed, Reference)]) -> Result<Durable, OfferError> {
        let record =
            |(trace, reference): &(Sealed, Reference)| Entry::reference(trace.sealing(), reference);
        self.queue
            .offer_beyond_limit(traces.iter().map(record).collect())
    }

    /// A handle to wait until all earlier offers are durable.
    #[doc(hidden)]
    pub fn synced(&self) -> Result<Durable, OfferError> {
        self.queue.synced()
    }

    /// Finishes the open file early, and returns when all traces that were offered before this call are in the object
    /// store. This takes for as long as the store fails.
    pub async fn flush(&self) {
        let last = self.queue.last_batch();
        self.flush_to.fetch_max(last, Ordering::Relaxed);
        self.queue.wake();
        while !self.queue.has_settled(last) {
            tokio::time::sleep(FLUSH_POLL).await;
        }
    }

    /// Writes a small object called `name` into the partition of the hour that contains `time`. Query engines skip names
    /// that begin with an underscore.
    ///
    /// # Errors
    ///
    /// If the store does not take the object within 30 seconds.
    pub async fn mark(
        &self,
        time: SystemTime,
        name: &str,
        content: Bytes,
    ) -> Result<(), ArchiveError> {
        let name = format!("{}/{name}", hour_partition(millis(time)));
        let name = object_store::path::Path::from(name);
        let location = self.prefix.parts().chain(name.parts()).collect();
        let put = self.store.put(&location, content.into());
        let problem = match tokio::time::timeout(MARKER_TIMEOUT, put).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {MARKER_TIMEOUT:?}"),
        };
        let location = location.to_string();
        Err(ArchiveError::Marker { location, problem })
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

    /// Stops writing, also in the middle of a file. Traces not yet in a finished file are archived after the next
    /// start.
    pub async fn close(self) {
        // The thread may be compressing.
        let closed = task::spawn_blocking(move || drop(self)).await;
        if let Err(error) = closed {
            tracing::error!(%error, "the archive");
        }
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        if let Some(writer) = self.writer.take() {
            // An error is a panic, which was reported where it happened.
            let _ = writer.join();
        }
        self.queue.close();
    }
}
