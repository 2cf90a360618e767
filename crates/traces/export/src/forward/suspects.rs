//! Decides whether a trace that the backend has refused is at fault, or the backend is.
//!
//! No status proves it: proxies answer 400 to every request on a wrong port, and backends answer 500 to one odd span. So a part
//! that is refused alone becomes a *suspect*. It waits in memory, apart from the other traces, and is sent again by itself.
//!
//! - A refusal is a *strike* if the backend has accepted another request since the suspect's previous attempt.
//! - When any suspect is accepted after all, the backend is unreliable, and all strikes are cancelled.
//! - A suspect with [`STRIKES`] strikes is set aside.
//!
//! While the backend accepts nothing, the suspects take turns to probe it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_process::backoff::Backoff;
use tokio::sync::{Semaphore, watch};

use super::answer::{Failure, Kind, Taken};
use super::part::Part;
use super::sender::{MORE_TIME, Sender};

/// With the default pauses, so many strikes take more than half a minute, or about a second if the status blames the content.
const STRIKES: u32 = 8;

/// The memory for all suspects. Further ones return to the end of the queue.
const MEMORY_BYTES: usize = 16 << 20;

/// A suspect counts as at least this long, which limits their number.
const LEAST_BYTES: usize = 16 << 10;

/// The queue cannot release anything behind a suspect. A suspect returns to the queue's end when it holds back so much, and has
/// waited for [`STAY_PAUSES`] of the longest pauses.
const HELD_BACK_BYTES: u64 = 1 << 20;
const STAY_PAUSES: u32 = 4;

/// Pauses double after so many refusals in a row. Fewer are normal while a request is halved to find one trace.
const REFUSALS_PER_STEP: u32 = 16;

/// An OTLP message with one empty `ResourceSpans`. Some servers refuse a request without a body.
const NO_SPANS: &[u8] = &[0x0a, 0];

/// A part that the backend has refused in a request of its own.
pub(super) struct Suspect {
    part: Part,
    /// The kind of the latest failure.
    kind: Kind,
    /// [`Suspects::accepted`] at the latest failure.
    accepted: u64,
}

/// The evidence about the backend that all suspects share.
pub(super) struct Suspects {
    state: Mutex<State>,
    /// The number of accepted requests with spans.
    accepted: watch::Sender<u64>,
    /// Held during the pause before a probe.
    probing: tokio::sync::Mutex<()>,
    /// Suspects have their own limit on requests, so that one which hangs takes no turn from other traces.
    turns: Semaphore,
    backoff: Backoff,
}

#[derive(Default)]
struct State {
    suspects: u32,
    memory_bytes: usize,
    /// Suspects that were accepted after all.
    acquitted: u64,
    /// Bytes that have left their place in the queue.
    settled_bytes: u64,
    /// Refusals of requests from the queue since the latest acceptance.
    refusals: u32,
    /// Probes since the latest acceptance.
    probes: u32,
}

impl Suspects {
    pub(super) fn new(requests: usize, backoff: Backoff) -> Self {
        Suspects {
            state: Mutex::default(),
            accepted: watch::Sender::new(0),
            probing: tokio::sync::Mutex::new(()),
            turns: Semaphore::new(requests.clamp(1, Semaphore::MAX_PERMITS)),
            backoff,
        }
    }

    /// The number of requests with spans that the backend has accepted.
    pub(super) fn accepted(&self) -> u64 {
        *self.accepted.borrow()
    }

    pub(super) fn note_accepted(&self) {
        let mut state = self.state.lock();
        (state.refusals, state.probes) = (0, 0);
        self.accepted.send_modify(|accepted| *accepted += 1);
    }

    pub(super) fn note_settled(&self, bytes: usize) {
        self.state.lock().settled_bytes += bytes as u64;
    }

    /// Counts a refusal of a request from the queue, and returns the pause before the next one.
    pub(super) fn note_refusal(&self) -> Option<Duration> {
        let mut state = self.state.lock();
        state.refusals = state.refusals.saturating_add(1);
        let steps = state.refusals / REFUSALS_PER_STEP;
        (steps > 0).then(|| self.backoff.pause(steps))
    }

    /// Whether another suspect fits into memory.
    pub(super) fn has_room(&self) -> bool {
        self.state.lock().memory_bytes < MEMORY_BYTES
    }

    pub(super) fn admit(&self, part: Part, kind: Kind) -> Suspect {
        let mut state = self.state.lock();
        state.suspects += 1;
        state.memory_bytes += memory_bytes(&part);
        let accepted = self.accepted();
        Suspect {
            part,
            kind,
            accepted,
        }
    }

    fn dismiss(&self, suspect: &Suspect) {
        let mut state = self.state.lock();
        state.suspects -= 1;
        state.memory_bytes -= memory_bytes(&suspect.part);
    }

    /// Up to [`REFUSALS_PER_STEP`] suspects probe within one pause, so that bad ones do not delay a good one for long.
    fn next_probe_pause(&self) -> Duration {
        let mut state = self.state.lock();
        let probes = state.suspects.clamp(1, REFUSALS_PER_STEP);
        let pause = self.backoff.pause(1 + state.probes / probes) / probes;
        state.probes = state.probes.saturating_add(1);
        pause
    }
}

fn memory_bytes(part: &Part) -> usize {
    part.bytes.len().max(LEAST_BYTES)
}

impl Sender {
    /// Sends a suspect until it is accepted, set aside or back in the queue, or until the sender is stopped.
    pub(super) async fn examine(self: Arc<Self>, mut suspect: Suspect) {
        self.retry(&mut suspect).await;
        self.suspects.dismiss(&suspect);
    }

    async fn retry(self: &Arc<Self>, suspect: &mut Suspect) -> Option<()> {
        let state = &self.suspects.state;
        let (since, settled_bytes) = (Instant::now(), state.lock().settled_bytes);
        let mut acquitted = state.lock().acquitted;
        // A trial is an attempt at a time when the backend accepts other requests.
        let (mut attempts, mut trials, mut strikes) = (0_u64, 0_u32, 0);
        loop {
            let steps = match suspect.kind.blames_content() {
                true => trials / STRIKES,
                false => trials,
            };
            self.rest(self.backoff.pause(steps.saturating_add(1))).await;
            attempts += 1;
            // Leaving out every third check keeps the attempts out of step with a backend that fails every other request.
            let may_check = suspect.kind.blames_content() && !attempts.is_multiple_of(3);
            let is_trial = self.wait_for_turn(suspect.accepted).await
                || (may_check && self.accepts_no_spans().await);
            let is_slow = matches!(suspect.kind, Kind::Less(_));
            let late = if is_slow { MORE_TIME } else { 0 };
            let Failure { kind, reason } = match self.send_apart(&suspect.part.bytes, late).await? {
                Ok(taken) => {
                    state.lock().acquitted += 1;
                    self.taken(std::slice::from_ref(&suspect.part), taken);
                    return Some(());
                }
                Err(failure) => failure,
            };
            (suspect.kind, suspect.accepted) = (kind, self.suspects.accepted());
            let now_acquitted = state.lock().acquitted;
            if std::mem::replace(&mut acquitted, now_acquitted) != now_acquitted {
                strikes = 0;
            }
            trials = trials.saturating_add(is_trial.into());
            strikes += u32::from(is_trial && kind.is_refusal());
            if strikes == STRIKES {
                self.set_aside(&suspect.part, &reason).await;
                return Some(());
            }
            self.count_retry();
            if !is_trial {
                self.note(reason);
            }
            let holds_back = since.elapsed() / STAY_PAUSES > self.config.longest_pause
                && state.lock().settled_bytes - settled_bytes > HELD_BACK_BYTES;
            // Only parts from the queue are split.
            let must_split =
                self.may_be_too_long(kind, &suspect.part) && suspect.part.can_be_halved();
            if (holds_back || must_split) && self.requeue(&suspect.part).await {
                return Some(());
            }
        }
    }

    /// Returns `true` once the backend has accepted more than `accepted` requests, or `false` when it is the caller's turn to probe.
    async fn wait_for_turn(&self, accepted: u64) -> bool {
        let mut count = self.suspects.accepted.subscribe();
        let probe = async {
            let _turn = self.suspects.probing.lock().await;
            self.rest(self.suspects.next_probe_pause()).await;
        };
        tokio::select! {
            biased;
            _ = count.wait_for(|count| *count > accepted) => true,
            () = probe => false,
        }
    }

    /// Whether the backend accepts a request that differs from a suspect's only in its content. This is weak evidence, because
    /// backends answer such a request without their storage. It counts only against a status that blames the content.
    async fn accepts_no_spans(&self) -> bool {
        let answer = self.send_apart(&Bytes::from_static(NO_SPANS), 0).await;
        let is_accepted = matches!(answer, Some(Ok(_)));
        if is_accepted {
            self.suspects.state.lock().probes = 0;
        }
        is_accepted
    }

    /// Makes one request that has no effect on the pace. `None` if the sender is stopped.
    async fn send_apart(&self, message: &Bytes, late: u32) -> Option<Result<Taken, Failure>> {
        let _turn = self.suspects.turns.acquire().await.ok()?;
        self.wait_as_asked().await?;
        Some(self.request(message.clone(), late).await)
    }
}
