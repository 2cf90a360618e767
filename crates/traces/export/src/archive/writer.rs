//! Writes queued traces to files and uploads them.
//!
//! # Exactly once
//!
//! A file is uploaded before its batches are released from the queue; after a crash between the two they are read
//! again. They must then yield the same file, not an overlapping one. So the end of each file is recorded in the queue
//! before the upload. On replay, batches are cut at the same places, and the same file gets the same name.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::ObjectStore;
use object_store::path::Path;
use parking_lot::Mutex;
use parquet::errors::ParquetError;
use quorate_process::backoff::Backoff;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::file::{Finished, OpenFile};
use super::layout::Naming;
use super::record::Entry;
use super::rows::Sealing;
use super::upload::upload;
use super::{Config, Figures};
use crate::queue::{OfferError, Queue, Record};
use crate::reference::{Reference, Source};

/// How much is taken from the queue at once.
const TAKE_BYTES: usize = 1 << 20;

/// Between attempts when the local disk fails.
const DISK_PAUSE: Duration = Duration::from_secs(1);

/// The archive's statistics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    files: AtomicU64,
    spans: AtomicU64,
    bytes: AtomicU64,
    failures: AtomicU64,
    expired_traces: AtomicU64,
    problem: Mutex<Option<String>>,
}

impl Counters {
    pub(crate) fn figures(&self, queue: &Queue) -> Figures {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Figures {
            queued_bytes: queue.waiting_bytes(),
            stored_traces: queue.waiting_references(),
            expired_traces: read(&self.expired_traces),
            files: read(&self.files),
            spans: read(&self.spans),
            bytes: read(&self.bytes),
            failures: read(&self.failures),
            problem: self.problem.lock().clone(),
        }
    }
}

pub(crate) struct Writer {
    pub(crate) queue: Arc<Queue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) store: Arc<dyn ObjectStore>,
    /// Within the store.
    pub(crate) prefix: Path,
    pub(crate) naming: Naming,
    /// The batch up to which files are finished at once, whatever their age.
    pub(crate) flush_to: Arc<AtomicU64>,
    /// Where the traces are that had no room in the queue.
    pub(crate) source: Arc<dyn Source>,
    /// For the file that is open.
    pub(crate) spool: PathBuf,
    pub(crate) config: Config,
    pub(crate) backoff: Backoff,
    pub(crate) stopped: watch::Receiver<bool>,
    pub(crate) runtime: Handle,
    /// Where files ended that may not be in their places.
    pub(crate) cuts: BTreeSet<u64>,
}

/// Why a file could not be made; its batches are read from the queue again.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("a Parquet file cannot be written: {0}")]
    Local(#[from] ParquetError),
    #[error("a Parquet file cannot be written or read: {0}")]
    Io(#[from] std::io::Error),
    #[error("a finished Parquet file cannot be read back, and is written again: {0}")]
    Spool(std::io::Error),
    #[error("the queue cannot be written: {0}")]
    Queue(#[from] OfferError),
    #[error("{0}")]
    Store(#[from] object_store::Error),
    #[error("the store of traces cannot be read: {0}")]
    Source(Box<dyn std::error::Error + Send + Sync>),
    #[error("stopped")]
    Stopped,
}

impl Writer {
    /// Until it is stopped; for a thread of its own, since compression takes its time.
    pub(crate) fn run(mut self) {
        let mut open = None;
        while !self.is_stopped() {
            let step = match self.queue.take(TAKE_BYTES) {
                Some(records) => self.write(&mut open, records),
                None if self.queue.must_load() => {
                    if let Err(error) = self.queue.load() {
                        self.failed(format!("the queue cannot be read: {error}"));
                        self.rest(DISK_PAUSE);
                    }
                    Ok(())
                }
                None => {
                    self.wait(&open);
                    Ok(())
                }
            };
            let step = step.and_then(|()| self.cut_if_old(&mut open));
            match step {
                Ok(()) | Err(Failure::Stopped) => {}
                Err(error) => {
                    self.failed(error.to_string());
                    open = None;
                    self.queue.rewind();
                    self.rest(DISK_PAUSE);
                }
            }
        }
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Waits for an offer, for the open file to become old, or for the end.
    fn wait(&mut self, open: &Option<OpenFile>) {
        let age = open.as_ref().map(|file| file.opened.elapsed());
        let left = age.map(|age| self.config.file_age.saturating_sub(age));
        let mut stopped = self.stopped.clone();
        self.runtime.block_on(async {
            let old = async {
                match left {
                    Some(left) => tokio::time::sleep(left).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.queue.news() => {}
                () = old => {}
                _ = stopped.wait_for(|stopped| *stopped) => {}
            }
        });
    }

    fn rest(&self, pause: Duration) {
        let mut stopped = self.stopped.clone();
        self.runtime.block_on(async {
            let stop = stopped.wait_for(|stopped| *stopped);
            // The time is over, or it is stopped: the caller looks.
            let _ = tokio::time::timeout(pause, stop).await;
        });
    }

    fn write(&mut self, open: &mut Option<OpenFile>, records: Vec<Record>) -> Result<(), Failure> {
        for Record { batch, bytes } in records {
            match Entry::decode(bytes) {
                Some(Entry::Trace(sealing, message)) => {
                    self.file(open, batch, sealing)?
                        .push(batch, sealing, message)?;
                }
                Some(Entry::Reference(sealing, reference)) => {
                    let spans = self.read(reference)?;
                    let file = self.file(open, batch, sealing)?;
                    match spans {
                        Some(message) => file.push(batch, sealing, message)?,
                        None => file.push_empty(batch, reference.trace),
                    }
                }
                // Known since the queue was opened, or made since.
                Some(Entry::Cut(_)) => self.queue.settle([batch]),
                None => {
                    tracing::error!(batch, "a record in the queue of the archive cannot be read");
                    self.queue.settle([batch]);
                }
            }
        }
        Ok(())
    }

    /// The file that this batch goes to.
    fn file<'f>(
        &mut self,
        open: &'f mut Option<OpenFile>,
        batch: u64,
        sealing: Sealing,
    ) -> Result<&'f mut OpenFile, Failure> {
        if let Some(file) = open
            && self.ends(file, batch, sealing.sealed_at_ms)
        {
            self.cut(open)?;
        }
        Ok(match open {
            Some(file) => file,
            None => {
                let naming = self.naming.clone();
                open.insert(OpenFile::new(&self.spool, naming, sealing.sealed_at_ms))
            }
        })
    }

    /// The spans that had no room in the queue.
    fn read(&self, reference: Reference) -> Result<Option<Bytes>, Failure> {
        let spans = self.source.spans(reference.trace, reference.revision);
        let spans = spans.map_err(Failure::Source)?;
        if spans.is_none() {
            let expired = &self.counters.expired_traces;
            expired.fetch_add(1, Ordering::Relaxed);
        }
        Ok(spans)
    }

    /// Whether the file ends before this batch. Batches are not divided.
    fn ends(&self, file: &OpenFile, batch: u64, sealed_at_ms: u64) -> bool {
        let last = file.last_batch();
        if batch == last {
            return false;
        }
        // A file that is made again ends where it ended before.
        if let Some(cut) = self.cuts.range(last..).next() {
            return *cut == last;
        }
        // A file may not wait in the queue for more than the queue can hold.
        let fills_queue = file.queue_bytes >= self.config.queue_bytes / 2;
        fills_queue || !file.is_hour_of(sealed_at_ms) || file.is_full(self.config.file_bytes)
    }

    fn cut_if_old(&mut self, open: &mut Option<OpenFile>) -> Result<(), Failure> {
        let Some(file) = open else { return Ok(()) };
        let flush_to = self.flush_to.load(Ordering::Relaxed);
        let is_awaited = file.first_batch() <= flush_to && self.queue.has_taken(flush_to);
        let is_old = is_awaited || file.opened.elapsed() >= self.config.file_age;
        let last = file.last_batch();
        // More of the last batch may come: then it is cut when that has.
        let is_whole = !self.queue.has_more_of(last);
        match self.cuts.range(last..).next() {
            Some(cut) if *cut == last && is_whole => self.cut(open),
            None if is_old && is_whole => self.cut(open),
            _ => Ok(()),
        }
    }

    /// Ends the open file, and puts it in its place.
    fn cut(&mut self, open: &mut Option<OpenFile>) -> Result<(), Failure> {
        let Some(file) = open.take() else {
            return Ok(());
        };
        let last = file.last_batch();
        if !self.cuts.contains(&last) {
            self.queue
                .offer_beyond_limit(vec![Entry::cut(last)])?
                .wait()?;
            self.cuts.insert(last);
        }
        let (parts, batches) = file.finish()?;
        for part in &parts {
            self.put(part)?;
            fs::remove_file(&part.spool)?;
        }
        self.queue.settle(batches);
        self.cuts.remove(&last);
        Ok(())
    }

    /// Puts a file as often as it takes.
    fn put(&self, finished: &Finished) -> Result<(), Failure> {
        // `Path::from` would encode the percent signs of a service's partition once more.
        let name = Path::parse(&finished.path).map_err(object_store::Error::from)?;
        let location: Path = self.prefix.parts().chain(name.parts()).collect();
        let mut failures = 0;
        while !self.is_stopped() {
            let (store, stopped) = (&*self.store, self.stopped.clone());
            let put = upload(store, &location, finished, failures, stopped);
            match self.runtime.block_on(put) {
                Ok(stored_at) => {
                    self.done(finished, &stored_at);
                    return Ok(());
                }
                Err(Failure::Stopped) => break,
                Err(damage @ Failure::Spool(_)) => return Err(damage),
                Err(error) => {
                    failures += 1;
                    self.failed(format!("{location} cannot be uploaded: {error}"));
                    self.rest(self.backoff.pause(failures));
                }
            }
        }
        Err(Failure::Stopped)
    }

    fn done(&self, finished: &Finished, location: &Path) {
        let counters = &self.counters;
        counters.files.fetch_add(1, Ordering::Relaxed);
        counters.spans.fetch_add(finished.spans, Ordering::Relaxed);
        counters.bytes.fetch_add(finished.bytes, Ordering::Relaxed);
        let (spans, bytes) = (finished.spans, finished.bytes);
        tracing::info!(%location, spans, bytes, "archived");
        *counters.problem.lock() = None;
    }

    /// Counts a failure; logs a repeated one only once.
    fn failed(&self, reason: String) {
        self.counters.failures.fetch_add(1, Ordering::Relaxed);
        let mut problem = self.counters.problem.lock();
        if problem.as_ref() != Some(&reason) {
            tracing::warn!(reason, "traces are not archived; they wait in the queue");
            *problem = Some(reason);
        }
    }
}
