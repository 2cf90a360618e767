//! Sends each queued trace until it is settled: accepted, or set aside.

use quorate_process::backoff::Backoff;
use quorate_process::task::{self, SpawnBoxed};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::answer::{Failure, Kind, Taken};
use super::client::Client;
use super::pace::Pace;
use super::part::{Part, halves, joined, length};
use super::refused::Refused;
use super::suspects::{Suspect, Suspects};
use super::{Config, Figures, referred};
use crate::queue::{Queue, Record};
use crate::reference::Source;

/// The reason why blocking work has no result.
const RUNTIME_STOPS: &str = "the runtime is shutting down";

/// A request that the backend postpones so often is treated like a refused one, because one of its traces may be the reason.
const ATTEMPTS: u32 = 8;

/// Replaces `ATTEMPTS` for a single trace or a piece of a failed request, while the backend accepts other requests.
const ATTEMPTS_AMONG_SUCCESSES: u32 = 2;

/// Between looks at a write to the queue.
const SYNC_POLL: Duration = Duration::from_millis(5);

/// Between attempts to read the queue or the store, or to write a file.
const DISK_PAUSE: Duration = Duration::from_secs(1);

/// The most times that the timeout is doubled for a request that cannot be split and times out.
pub(super) const MORE_TIME: u32 = 3;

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
    /// The request's content may be the reason.
    Refused(Failure),
    /// The backend may take less of it at once.
    TooMuch,
    /// The sender is stopped.
    Stopped,
}

/// The first failure of the traces that were taken from the queue together.
#[derive(Clone, Copy, Default)]
pub(super) struct FirstFailure {
    /// [`Suspects::accepted`] at that time, or `None` if they have not failed.
    accepted: Option<u64>,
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
    pub(super) suspects: Suspects,
    /// The backend has asked for no requests before this time.
    pub(crate) not_before: Mutex<Instant>,
}

impl Sender {
    /// Until it is stopped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut under_way, mut examined) = (JoinSet::new(), JoinSet::new());
        let (suspend, mut suspects) = mpsc::channel(1);
        let mut stopped = self.stopped.clone();
        loop {
            while under_way.len() < self.config.requests.max(1)
                && let Some(records) = self.queue.take(self.pace.bytes())
            {
                under_way.spawn_boxed(Arc::clone(&self).deliver(records, suspend.clone()));
            }
            if self.queue.must_load() {
                self.load().await;
            } else {
                tokio::select! {
                    Some(ended) = under_way.join_next() => {
                        // The records of a request that has panicked would never be sent again.
                        task::resume_panic(ended);
                    }
                    Some(suspect) = suspects.recv() => {
                        examined.spawn_boxed(Arc::clone(&self).examine(suspect));
                    }
                    Some(ended) = examined.join_next() => {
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
        drop(suspects);
        for mut tasks in [under_way, examined] {
            while let Some(ended) = tasks.join_next().await {
                task::resume_panic(ended);
            }
        }
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Rests, unless it is stopped before.
    pub(super) async fn rest(&self, pause: Duration) {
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

    /// Sends records, together at first, until each is settled or a suspect, or the sender is stopped.
    async fn deliver(self: Arc<Self>, records: Vec<Record>, suspend: mpsc::Sender<Suspect>) {
        let mut parts = Vec::with_capacity(records.len());
        for record in records {
            match self.read(record).await {
                Some(read) => parts.extend(read),
                None => return,
            }
        }
        // Each with how often it was too much and could not be divided. The last is sent next.
        let mut pieces = vec![(parts, 0)];
        let (accepted, mut was_refused) = (self.suspects.accepted(), false);
        let mut first_failure = FirstFailure::default();
        while let Some((parts, late)) = pieces.pop() {
            // The backend may take less at once than when they were taken from the queue.
            let is_long = length(&parts) / 3 > self.pace.bytes() / 2;
            let sent = match is_long && late == 0 {
                true => Sent::TooMuch,
                false => {
                    let is_doubted = was_refused || parts.len() == 1;
                    self.send(
                        &parts,
                        late,
                        is_doubted.then_some(accepted),
                        &mut first_failure,
                    )
                    .await
                }
            };
            match sent {
                Sent::Taken(taken) => {
                    if first_failure.accepted.is_none() && !parts.is_empty() {
                        self.suspects.note_accepted_at_once();
                    }
                    self.taken(&parts, taken);
                }
                Sent::Refused(failure) => {
                    was_refused = true;
                    let divided = match &parts[..] {
                        [part] if !self.may_be_too_long(failure.kind, part) => Err(parts),
                        _ => halves(parts),
                    };
                    match divided {
                        Ok([first, second]) => pieces.extend([(second, 0), (first, 0)]),
                        Err(mut alone) => {
                            self.suspend(alone.remove(0), failure, first_failure, &suspend)
                                .await;
                        }
                    }
                    if let Some(pause) = self.suspects.note_refusal() {
                        self.rest(pause).await;
                    }
                }
                Sent::TooMuch => match halves(parts) {
                    Ok([first, second]) => pieces.extend([(second, 0), (first, 0)]),
                    Err(parts) => pieces.push((parts, late + 1)),
                },
                Sent::Stopped => return,
            }
        }
    }

    /// Whether smaller pieces of a part may be accepted after such a failure.
    pub(super) fn may_be_too_long(&self, kind: Kind, part: &Part) -> bool {
        matches!(kind, Kind::TooLong | Kind::Exhausted | Kind::Less(_))
            && self.pace.can_be_less(part.bytes.len())
    }

    /// Takes a part that was refused alone out of the way of the others.
    async fn suspend(
        &self,
        part: Part,
        failure: Failure,
        first_failure: FirstFailure,
        suspend: &mpsc::Sender<Suspect>,
    ) {
        self.count_retry();
        self.note(failure.reason);
        if self.suspects.has_room() || !self.requeue(&part).await {
            // After an error the sender has stopped, and the part stays in the queue.
            let suspect = self.suspects.admit(part, failure.kind, first_failure);
            let _ = suspend.send(suspect).await;
        }
    }

    /// Moves a part to the end of the queue. Returns `false` if it has stayed in its place.
    pub(super) async fn requeue(&self, part: &Part) -> bool {
        let Ok(durable) = self.queue.offer_beyond_limit(vec![part.bytes.clone()]) else {
            return false;
        };
        while !self.is_stopped() {
            let is_durable = durable.wait_for(Duration::ZERO);
            match is_durable {
                Ok(true) => {
                    self.settle(part);
                    return true;
                }
                Ok(false) => self.rest(SYNC_POLL).await,
                Err(_) => break,
            }
        }
        false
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
                    let whole = Part::of(Record { bytes, ..record });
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

    /// Sends parts in one request, again after failures that should pass. They were `late` so often before.
    ///
    /// With `doubted_since`, the attempts end early if the backend has accepted more than that number of requests.
    async fn send(
        &self,
        parts: &[Part],
        mut late: u32,
        doubted_since: Option<u64>,
        first_failure: &mut FirstFailure,
    ) -> Sent {
        if parts.is_empty() {
            return Sent::Taken(Taken::default());
        }
        let (message, bytes) = (joined(parts), length(parts));
        let mut failures = late;
        loop {
            let turn = self.pace.turn().await;
            if self.wait_as_asked().await.is_none() {
                return Sent::Stopped;
            }
            let begun = Instant::now();
            let failure = match self.request(message.clone(), late, first_failure).await {
                Ok(taken) => {
                    turn.answered(bytes, begun.elapsed());
                    return Sent::Taken(taken);
                }
                Err(failure) => failure,
            };
            failures = failures.saturating_add(1);
            let is_too_much = matches!(failure.kind, Kind::Less(_));
            if is_too_much {
                turn.was_too_much(bytes);
            } else {
                drop(turn);
            }
            let must_split = is_too_much && late == 0 && self.pace.can_be_less(bytes);
            let attempts = match doubted_since {
                Some(accepted) if self.suspects.accepted() > accepted => ATTEMPTS_AMONG_SUCCESSES,
                _ => ATTEMPTS,
            };
            let pause = match failure.kind {
                Kind::Misconfigured => self.config.longest_pause,
                Kind::Unreachable => self.backoff.pause(failures),
                Kind::Later(_) | Kind::Less(_) if must_split || failures < attempts => {
                    self.backoff.pause(failures).max(failure.kind.delay())
                }
                _ => {
                    self.rest_as_asked(failure.kind).await;
                    return Sent::Refused(failure);
                }
            };
            self.count_retry();
            self.note(failure.reason);
            self.rest(pause).await;
            if must_split {
                return Sent::TooMuch;
            }
            late = late.saturating_add(is_too_much.into());
        }
    }

    /// Waits for as long as the backend has asked in one response.
    pub(super) async fn rest_as_asked(&self, kind: Kind) {
        if !kind.delay().is_zero() {
            self.rest(kind.delay()).await;
        }
    }

    /// Waits for as long as the backend has postponed all requests. `None` if the sender is stopped.
    pub(super) async fn wait_as_asked(&self) -> Option<()> {
        while !self.is_stopped() {
            let not_before = *self.not_before.lock();
            let pause = not_before.saturating_duration_since(Instant::now());
            if pause.is_zero() {
                return Some(());
            }
            self.rest(pause).await;
        }
        None
    }

    /// Makes one request, with more time for a message that was `late` before.
    ///
    /// A delay in the response applies to all requests, unless the backend has accepted another one since these traces first failed.
    /// Then the traces may be the reason, and only the caller waits. An overloaded backend will postpone the next new request too.
    pub(super) async fn request(
        &self,
        message: Bytes,
        late: u32,
        first_failure: &mut FirstFailure,
    ) -> Result<Taken, Failure> {
        let timeout = self.config.timeout * (1 << late.min(MORE_TIME));
        let answer = self.client.send(message, timeout).await;
        self.counters.requests.fetch_add(1, Ordering::Relaxed);
        if let Err(failure) = &answer {
            let accepted = self.suspects.accepted();
            if *first_failure.accepted.get_or_insert(accepted) == accepted {
                let mut not_before = self.not_before.lock();
                *not_before = (Instant::now() + failure.kind.delay()).max(*not_before);
            }
        }
        answer
    }

    pub(super) fn count_retry(&self) {
        self.counters.retries.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn taken(&self, parts: &[Part], taken: Taken) {
        if parts.is_empty() {
            return;
        }
        self.suspects.note_accepted();
        self.recovered();
        let counters = &self.counters;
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
        let batches = self.settled_batches(parts);
        let traces = batches.len() as u64;
        counters.sent_traces.fetch_add(traces, Ordering::Relaxed);
        self.queue.settle(batches);
    }

    /// Marks parts as done, and returns the batches of the records that end with them.
    fn settled_batches(&self, parts: &[Part]) -> Vec<u64> {
        self.suspects.note_settled(length(parts));
        parts.iter().filter_map(Part::settle).collect()
    }

    fn settle(&self, part: &Part) {
        self.queue
            .settle(self.settled_batches(std::slice::from_ref(part)));
    }

    /// Writes a part to the directory of refused traces. The part leaves the queue only when it is there.
    pub(super) async fn set_aside(self: &Arc<Self>, part: &Part, reason: &str) {
        while !self.is_stopped() {
            let (sender, message) = (Arc::clone(self), part.bytes.clone());
            let put = move || sender.refused.put(&message);
            let kept = task::spawn_blocking(put).finish().await;
            match kept.unwrap_or_else(|| Err(std::io::Error::other(RUNTIME_STOPS))) {
                Ok(file) => {
                    tracing::warn!(reason, file = %file.display(), "the OTLP backend refused a trace");
                    let problem = format!("the backend has refused the latest trace: {reason}");
                    *self.counters.problem.lock() = Some(problem);
                    let refused = &self.counters.refused_traces;
                    refused.fetch_add(1, Ordering::Relaxed);
                    self.settle(part);
                    return;
                }
                Err(error) => self.note(format!("a refused trace cannot be kept: {error}")),
            }
            self.rest(DISK_PAUSE).await;
        }
    }

    /// Records a problem; logs a repeated one only once.
    pub(super) fn note(&self, reason: String) {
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
