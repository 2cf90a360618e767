//! Decides whether a trace that the backend has refused is at fault, or the backend is.
//!
//! No status proves it: proxies answer 400 to every request on a wrong port, and backends answer 500 to one odd span. So a part
//! that is refused alone becomes a *suspect*. It waits in memory, apart from the other traces, and is sent again by itself.
//!
//! - A refusal is a *strike* if the backend has accepted another request since the suspect's previous attempt.
//! - When any suspect is accepted after all, the backend is unreliable, and all strikes are cancelled.
//! - A suspect with [`STRIKES`] strikes is set aside.
//! - If the status blames the content, as many refusals suffice, of which [`CLEAR_STRIKES`] are *clear*: they follow a request that
//!   the backend accepted at its first attempt. So a quiet collector needs few further traces.
//!
//! While the backend accepts nothing, the suspects take turns to probe it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_process::backoff::Backoff;
use tokio::sync::{Semaphore, watch};

use super::answer::{Failure, Kind, Taken};
use super::part::Part;
use super::sender::{FirstFailure, MORE_TIME, Sender};

/// With the default pauses, so many strikes take more than half a minute, or about a second if the status blames the content.
const STRIKES: u32 = 8;

/// The clear strikes after which a status that blames the content is believed.
const CLEAR_STRIKES: u32 = 3;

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

/// A part that the backend has refused in a request of its own.
pub(super) struct Suspect {
    part: Part,
    /// The kind of the latest failure.
    kind: Kind,
    /// [`Suspects::accepted`] at the latest failure.
    accepted: u64,
    /// [`State::accepted_at_once`] before the latest attempt.
    accepted_at_once: u64,
    first_failure: FirstFailure,
}

/// The evidence against one suspect since the backend last accepted any suspect.
#[derive(Default)]
struct Evidence {
    refusals: u32,
    strikes: u32,
    clear_strikes: u32,
}

impl Evidence {
    /// Counts a refusal, and returns whether the suspect is to be set aside.
    fn add(&mut self, kind: Kind, is_strike: bool, is_clear: bool) -> bool {
        self.refusals = self.refusals.saturating_add(1);
        self.strikes += u32::from(is_strike);
        self.clear_strikes += u32::from(is_clear && kind.blames_content());
        self.strikes >= STRIKES || (self.refusals >= STRIKES && self.clear_strikes >= CLEAR_STRIKES)
    }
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
    /// Requests that were accepted at their first attempt.
    accepted_at_once: u64,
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

    pub(super) fn note_accepted_at_once(&self) {
        self.state.lock().accepted_at_once += 1;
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

    pub(super) fn admit(&self, part: Part, kind: Kind, first_failure: FirstFailure) -> Suspect {
        let mut state = self.state.lock();
        state.suspects += 1;
        state.memory_bytes += memory_bytes(&part);
        let accepted = self.accepted();
        Suspect {
            part,
            kind,
            accepted,
            accepted_at_once: state.accepted_at_once,
            first_failure,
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
        let (mut trials, mut evidence) = (0_u32, Evidence::default());
        loop {
            let steps = match suspect.kind.blames_content() {
                true => trials / STRIKES,
                false => trials,
            };
            self.rest(self.backoff.pause(steps.saturating_add(1))).await;
            let is_trial = self.wait_for_turn(suspect.accepted).await;
            let at_once = state.lock().accepted_at_once;
            let is_clear = std::mem::replace(&mut suspect.accepted_at_once, at_once) != at_once;
            let Failure { kind, reason } = match self.send_apart(suspect).await? {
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
                evidence = Evidence::default();
            }
            trials = trials.saturating_add(is_trial.into());
            if kind.is_refusal() && evidence.add(kind, is_trial, is_clear) {
                self.set_aside(&suspect.part, &reason).await;
                return Some(());
            }
            self.count_retry();
            if !is_trial {
                self.note(reason);
            }
            self.rest_as_asked(kind).await;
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

    /// Makes one request that has no effect on the pace. `None` if the sender is stopped.
    async fn send_apart(&self, suspect: &mut Suspect) -> Option<Result<Taken, Failure>> {
        let _turn = self.suspects.turns.acquire().await.ok()?;
        self.wait_as_asked().await?;
        let is_slow = matches!(suspect.kind, Kind::Less(_));
        let late = if is_slow { MORE_TIME } else { 0 };
        let message = suspect.part.bytes.clone();
        Some(
            self.request(message, late, &mut suspect.first_failure)
                .await,
        )
    }
}
