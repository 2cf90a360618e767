//! Sends each queued trace until it is settled: accepted, or set aside.

use quorate_process::backoff::Backoff;
use quorate_process::task::{self, SpawnBoxed};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::answer::{Failure, Kind, Taken};
use super::client::Client;
use super::pace::Pace;
use super::part::{Part, halves, joined, length};
use super::refused::Refused;
use super::{Config, Figures, referred};
use crate::queue::{Queue, Record};
use crate::reference::Source;

/// The reason why blocking work has no result.
const RUNTIME_STOPS: &str = "the runtime is shutting down";

/// How often an internal error of the backend is believed to pass.
const INTERNAL_ATTEMPTS: u32 = 5;

/// Between attempts to read the queue or the store, or to write a file.
const DISK_PAUSE: Duration = Duration::from_secs(1);

/// The most times that the timeout is doubled for a request that cannot be split and times out.
const MORE_TIME: u32 = 3;

/// The forwarder's statistics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    sent_traces: AtomicU64,
    sent_bytes: AtomicU64,
    requests: AtomicU64,
    retries: AtomicU64,
    refused_traces: AtomicU64,
    rejected_spans: AtomicU64,
    expired_traces: AtomicU64,
    problem: Mutex<Option<String>>,
}

impl Counters {
    pub(crate) fn figures(&self, queue: &Queue) -> Figures {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Figures {
            queued_bytes: queue.waiting_bytes(),
            stored_traces: queue.waiting_references(),
            sent_traces: read(&self.sent_traces),
            sent_bytes: read(&self.sent_bytes),
            requests: read(&self.requests),
            retries: read(&self.retries),
            refused_traces: read(&self.refused_traces),
            rejected_spans: read(&self.rejected_spans),
            expired_traces: read(&self.expired_traces),
            problem: self.problem.lock().clone(),
        }
    }
}

/// The outcome of a request.
enum Sent {
    Taken(Taken),
    /// For what it is; with the reason.
    Refused(String),
    /// The backend may take less of it at once.
    TooMuch,
    /// The sender is stopped.
    Stopped,
}

pub(crate) struct Sender {
    pub(crate) queue: Arc<Queue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) client: Client,
    pub(crate) refused: Refused,
    pub(crate) source: Arc<dyn Source>,
    pub(crate) pace: Pace,
    pub(crate) backoff: Backoff,
    pub(crate) config: Config,
    pub(crate) stopped: watch::Receiver<bool>,
}

impl Sender {
    /// Until it is stopped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut under_way = JoinSet::new();
        let mut stopped = self.stopped.clone();
        loop {
            while under_way.len() < self.config.requests.max(1)
                && let Some(records) = self.queue.take(self.pace.bytes())
            {
                under_way.spawn_boxed(Arc::clone(&self).deliver(records));
            }
            if self.queue.must_load() {
                self.load().await;
            } else {
                tokio::select! {
                    Some(ended) = under_way.join_next() => {
                        // The records of a request that has panicked would never be sent again.
                        task::resume_panic(ended);
                    }
                    () = self.queue.news() => {}
                    _ = stopped.wait_for(|stopped| *stopped) => break,
                }
            }
            if self.is_stopped() {
                break;
            }
        }
        while let Some(ended) = under_way.join_next().await {
            task::resume_panic(ended);
        }
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Rests, unless it is stopped before.
    async fn rest(&self, pause: Duration) {
        let mut stopped = self.stopped.clone();
        let stop = stopped.wait_for(|stopped| *stopped);
        // The time is over, or it is stopped: the caller looks.
        let _ = tokio::time::timeout(pause, stop).await;
    }

    async fn load(&self) {
        let queue = Arc::clone(&self.queue);
        let problem = match task::spawn_blocking(move || queue.load()).finish().await {
            Some(Ok(())) => return,
            Some(Err(error)) => error.to_string(),
            None => RUNTIME_STOPS.to_owned(),
        };
        self.note(format!("the queue cannot be read: {problem}"));
        self.rest(DISK_PAUSE).await;
    }

    /// Sends records, together at first, until each is settled or the sender is stopped.
    async fn deliver(self: Arc<Self>, records: Vec<Record>) {
        let mut parts = Vec::with_capacity(records.len());
        for record in records {
            match self.read(record).await {
                Some(read) => parts.extend(read),
                None => return,
            }
        }
        // Each with how often it was too much and could not be divided. The last is sent next.
        let mut pieces = vec![(parts, 0)];
        while let Some((parts, late)) = pieces.pop() {
            // The backend may take less at once than when they were taken from the queue.
            let is_long = length(&parts) / 3 > self.pace.bytes() / 2;
            let sent = match is_long && late == 0 {
                true => Sent::TooMuch,
                false => self.send(&parts, late).await,
            };
            match sent {
                Sent::Taken(taken) => self.taken(&parts, taken),
                Sent::Refused(reason) if parts.len() == 1 => {
                    self.set_aside(&parts, &reason).await;
                }
                Sent::Refused(_) => {
                    let mut parts = parts;
                    let second = parts.split_off(parts.len() / 2);
                    pieces.extend([(second, 0), (parts, 0)]);
                }
                Sent::TooMuch => match halves(parts) {
                    Ok([first, second]) => pieces.extend([(second, 0), (first, 0)]),
                    Err(parts) => pieces.push((parts, late + 1)),
                },
                Sent::Stopped => return,
            }
        }
    }

    /// The spans of a record, from the store if it only refers to them. Nothing if the sender is stopped.
    async fn read(&self, record: Record) -> Option<Vec<Part>> {
        let Some(reference) = referred(&record.bytes) else {
            return Some(vec![Part::of(record)]);
        };
        while !self.is_stopped() {
            let source = Arc::clone(&self.source);
            let read = move || source.spans(reference.trace, reference.revision);
            let problem = match task::spawn_blocking(read).finish().await {
                Some(Ok(Some(bytes))) => {
                    let whole = Part {
                        bytes,
                        batch: Some(record.batch),
                    };
                    return Some(whole.divided(self.config.request_bytes));
                }
                Some(Ok(None)) => {
                    let expired = &self.counters.expired_traces;
                    expired.fetch_add(1, Ordering::Relaxed);
                    self.queue.settle([record.batch]);
                    return Some(Vec::new());
                }
                Some(Err(error)) => error.to_string(),
                None => RUNTIME_STOPS.to_owned(),
            };
            self.note(format!("the store cannot be read: {problem}"));
            self.rest(DISK_PAUSE).await;
        }
        None
    }

    /// Sends parts in one request, as often as it takes. They were `late` so often before.
    async fn send(&self, parts: &[Part], mut late: u32) -> Sent {
        if parts.is_empty() {
            return Sent::Taken(Taken::default());
        }
        let (message, bytes) = (joined(parts), length(parts));
        let (mut failures, mut internal) = (late, 0);
        while !self.is_stopped() {
            let turn = self.pace.turn().await;
            if self.is_stopped() {
                break;
            }
            let timeout = self.config.timeout * (1 << late.min(MORE_TIME));
            let begun = Instant::now();
            let answer = self.client.send(message.clone(), timeout).await;
            self.counters.requests.fetch_add(1, Ordering::Relaxed);
            let Failure { kind, reason } = match answer {
                Ok(taken) => {
                    turn.answered(bytes, begun.elapsed());
                    self.recovered();
                    return Sent::Taken(taken);
                }
                Err(failure) => failure,
            };
            failures += 1;
            internal += u32::from(kind == Kind::Internal);
            let pause = match kind {
                Kind::Refused => return Sent::Refused(reason),
                Kind::Internal if internal >= INTERNAL_ATTEMPTS => return Sent::Refused(reason),
                Kind::Internal => self.backoff.pause(failures),
                Kind::Later(delay) | Kind::Less(delay) => self.backoff.pause(failures).max(delay),
                Kind::Misconfigured => self.config.longest_pause,
            };
            let is_too_much = matches!(kind, Kind::Less(_));
            if is_too_much {
                turn.was_too_much(bytes);
            } else {
                drop(turn);
            }
            self.counters.retries.fetch_add(1, Ordering::Relaxed);
            self.note(reason);
            self.rest(pause).await;
            if is_too_much && self.pace.can_be_less(bytes) {
                return Sent::TooMuch;
            }
            late += u32::from(is_too_much);
        }
        Sent::Stopped
    }

    fn taken(&self, parts: &[Part], taken: Taken) {
        let counters = &self.counters;
        counters
            .sent_traces
            .fetch_add(batches(parts).count() as u64, Ordering::Relaxed);
        counters
            .sent_bytes
            .fetch_add(length(parts) as u64, Ordering::Relaxed);
        counters
            .rejected_spans
            .fetch_add(taken.rejected_spans, Ordering::Relaxed);
        if taken.rejected_spans > 0 {
            let (spans, reason) = (taken.rejected_spans, taken.message);
            tracing::warn!(spans, reason, "the OTLP backend rejected spans");
        }
        self.queue.settle(batches(parts));
    }

    /// Keeps what will not be sent for somebody to look at. It leaves the queue only when it is there.
    async fn set_aside(self: &Arc<Self>, parts: &[Part], reason: &str) {
        let message = joined(parts);
        while !self.is_stopped() {
            let (sender, message) = (Arc::clone(self), message.clone());
            let put = move || sender.refused.put(&message);
            let kept = task::spawn_blocking(put).finish().await;
            match kept.unwrap_or_else(|| Err(std::io::Error::other(RUNTIME_STOPS))) {
                Ok(file) => {
                    tracing::warn!(reason, file = %file.display(), "the OTLP backend refused a trace");
                    let problem = format!("the backend has refused the latest trace: {reason}");
                    *self.counters.problem.lock() = Some(problem);
                    let refused = &self.counters.refused_traces;
                    refused.fetch_add(parts.len() as u64, Ordering::Relaxed);
                    self.queue.settle(batches(parts));
                    return;
                }
                Err(error) => self.note(format!("a refused trace cannot be kept: {error}")),
            }
            self.rest(DISK_PAUSE).await;
        }
    }

    /// Records a problem; logs a repeated one only once.
    fn note(&self, reason: String) {
        let mut problem = self.counters.problem.lock();
        if problem.as_ref() != Some(&reason) {
            let endpoint = self.config.public_endpoint();
            tracing::warn!(
                endpoint,
                reason,
                "traces are not forwarded; they wait in the queue"
            );
            *problem = Some(reason);
        }
    }

    fn recovered(&self) {
        if self.counters.problem.lock().take().is_some() {
            tracing::info!(
                endpoint = self.config.public_endpoint(),
                "traces are forwarded again"
            );
        }
    }
}

/// The batches of the records that end with these parts.
fn batches(parts: &[Part]) -> impl Iterator<Item = u64> {
    parts.iter().filter_map(|part| part.batch)
}
