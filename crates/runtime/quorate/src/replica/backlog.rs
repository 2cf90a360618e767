//! The queue in which commands wait while the leader applies them more slowly than they come.
//!
//! The pure [`Admission`] makes the decisions. This file gives it the time, and submits or answers the commands. A queued command is also
//! [pending](crate::protocol::Pending), so `max_waiting` and `max_waiting_bytes` bound the queue.

use super::SubmitError;
use super::engine::{Engine, EngineHandle};
use super::outputs::{self, Shared};
use crate::pending::{Entered, Full, Rejected};
use crate::spans::Fallible;
use crate::{NodeId, StateMachine};
use parking_lot::Mutex;
use quorate_admission::{Admission, Next, Verdict};
use quorate_raft::{Command, Request};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The reason of [`Verdict::Refuse`].
pub(super) const OVERLOADED: Full =
    Full::Other("the leader is overloaded, and callers give up before their commands are applied");

/// Each command has the span of its wait.
type Queue<S> = Admission<Request, (Command<S>, Fallible)>;

/// The queue of one replica.
pub(super) struct Backlog<S: StateMachine> {
    /// A copy of [`Admission::is_behind`]. It changes under the lock of `queue`.
    is_behind: AtomicBool,
    queue: Mutex<Queue<S>>,
    began: Instant,
    /// Notified when the wait of a timer may have ended.
    changed: Notify,
    /// The entries of a store's log that have not reached the store yet.
    in_transit: AtomicU64,
    /// The machine, and the time between two repetitions of a forwarded command.
    engine: OnceLock<(Weak<dyn Engine<S>>, Duration)>,
}

impl<S: StateMachine> Backlog<S> {
    pub(super) fn new(me: NodeId) -> Self {
        Backlog {
            is_behind: AtomicBool::new(false),
            queue: Mutex::new(Admission::new(me)),
            began: Instant::now(),
            changed: Notify::new(),
            in_transit: AtomicU64::new(0),
            engine: OnceLock::new(),
        }
    }

    pub(super) fn connect(&self, engine: &EngineHandle<S>, repetition: Duration) {
        (self.engine).get_or_init(|| (Arc::downgrade(engine), repetition));
    }

    /// Read it under the lock of `queue`, so that the rule never sees the time go back.
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// See [`Admission::reserve`].
    pub(super) fn reserve(&self, number: u64, validity: Duration) {
        if self.queue.lock().reserve(number, validity, self.now()) {
            self.changed.notify_waiters();
        }
    }

    /// See [`Admission::note_pausing_timeout`].
    pub(super) fn note_pausing_timeout(&self, waited: Duration) {
        self.queue.lock().note_pausing_timeout(waited, self.now());
    }

    /// See [`Admission::may_pause`].
    pub(super) fn may_pause(&self, waited: Duration) -> bool {
        self.queue.lock().may_pause(waited, self.now())
    }

    /// Waits until a timer that is due now may submit its command; see [`Admission::held_until`].
    pub(super) async fn hold_timer(&self, limit: Duration) {
        let mut hold = self.queue.lock().hold(self.now());
        loop {
            let changed = self.changed.notified();
            let until = self.queue.lock().held_until(&mut hold, limit, self.now());
            let Some(until) = until else {
                return;
            };
            let _ = timeout(until.saturating_sub(self.now()), changed).await;
        }
    }
}

impl<S: StateMachine> Shared<S> {
    /// Whether commands may have to wait for the log.
    #[inline]
    pub(super) fn is_behind(&self) -> bool {
        self.backlog.is_behind.load(Relaxed)
    }

    /// Registers `request` as pending. Commands cannot keep out the other requests: reads, new sessions and hand-overs. Nor
    /// can they keep out a command that `uses_reserve`.
    #[inline]
    pub(super) fn enter(
        &self,
        request: Request,
        bytes: usize,
        reminder: Option<Waker>,
        is_urgent: bool,
        uses_reserve: bool,
    ) -> Result<Entered<outputs::Verdict<S>>, Rejected> {
        let is_command = matches!(request, Request::Write { .. });
        let entered = (self.waiting).enter_with(
            request,
            bytes,
            reminder,
            is_urgent,
            uses_reserve || !is_command,
        );
        if entered.is_err() && is_command {
            self.note_rejection();
        }
        entered
    }

    /// Makes timers wait for the retry of a command that has found the queue full.
    #[cold]
    fn note_rejection(&self) {
        if self.is_behind() && self.waiting.is_full() {
            self.backlog.queue.lock().note_refusal(self.backlog.now());
        }
    }

    /// See [`Admission::note_abandoned`].
    pub(super) fn note_abandoned(&self) {
        self.backlog.queue.lock().note_abandoned();
    }

    /// See [`Admission::forwarding_turn`].
    pub(super) fn forwarding_turn(&self) -> u64 {
        self.backlog.queue.lock().forwarding_turn()
    }

    /// Whether the command of a caller with this `turn` may go to the leader's queue.
    pub(super) fn may_forward(&self, turn: u64) -> bool {
        self.backlog.queue.lock().may_forward(turn) || self.leader() == Some(self.id)
    }

    /// Queues or refuses the pending `command` of a caller at the member `from`, or returns it if it need not wait. A repetition
    /// keeps the place of the first attempt, and is not queued again unless it `is_new`.
    #[cold]
    pub(super) fn enqueue(
        &self,
        command: Command<S>,
        from: NodeId,
        is_new: bool,
        is_essential: bool,
        wait: &dyn Fn() -> Fallible,
    ) -> Option<Command<S>> {
        let (queue, request) = (&mut *self.backlog.queue.lock(), command.request());
        let now = self.backlog.now();
        if queue.repeat(request, from, now) {
            return None;
        }
        // The machine of a member that does not lead refuses the command.
        if !is_new || self.leader() != Some(self.id) {
            return Some(command);
        }
        match queue.offer(is_essential, now) {
            Verdict::Enter => return Some(command),
            Verdict::Refuse => self.waiting.answer(&request, Err(self.decline(OVERLOADED))),
            Verdict::Wait => queue.push(request, (command, wait()), from, now),
        }
        None
    }

    /// Records the reason of a [`SubmitError::Declined`].
    #[cold]
    pub(super) fn decline(&self, why: Full) -> SubmitError {
        self.waiting.refuse(why);
        SubmitError::Declined
    }

    /// Removes a command whose caller at the member `from` has given up. Returns false if it is not queued, or if another
    /// caller has repeated it.
    pub(super) fn withdraw(&self, request: Request, from: NodeId) -> bool {
        let mut queue = self.backlog.queue.lock();
        if queue.queued() == 0
            || (from == self.id && self.waiting.is_awaited(&request))
            || queue.withdraw(request, from, self.backlog.now()).is_none()
        {
            return false;
        }
        self.waiting.forget(&request);
        self.backlog.changed.notify_waiters();
        true
    }

    /// Answers all queued commands with `error`. They have had no effect.
    pub(super) fn refuse_queued(&self, error: SubmitError) {
        let mut queue = self.backlog.queue.lock();
        for request in queue.clear() {
            self.waiting.answer(&request, Err(error));
        }
        self.backlog.changed.notify_waiters();
    }

    /// Notes that the state machine or the store has `applied` a batch of commands, and has others `left`. `overrun` is the
    /// duration of the batch if it has run out of time.
    #[inline]
    pub(super) fn note_batch(&self, applied: u64, left: u64, overrun: Option<Duration>) {
        if overrun.is_some() || self.is_behind() {
            self.resize_window(applied, left, overrun.unwrap_or_default());
        }
    }

    /// Notes the end of the log of a store. Entries that wait for their commit count against the window too, or a stall of
    /// commits would look as if the store had caught up.
    pub(super) fn note_log(&self, last: u64, is_store_idle: &dyn Fn() -> bool) {
        let in_transit = last.saturating_sub(self.applied().0);
        self.backlog.in_transit.store(in_transit, Relaxed);
        // A retry does not reach the store, so no batch would end and give its room back.
        if self.is_behind() && is_store_idle() {
            self.resize_window(0, 0, Duration::ZERO);
        }
    }

    fn resize_window(&self, applied: u64, left: u64, overrun: Duration) {
        let queue = &mut *self.backlog.queue.lock();
        // Entries without a command stay in transit until the next command, but are not pending.
        let submitted = self.waiting.len().saturating_sub(queue.queued()) as u64;
        let left = left + self.backlog.in_transit.load(Relaxed).min(submitted);
        queue.note_batch(applied, left, overrun, self.backlog.now());
        self.admit(queue);
    }

    /// While `is_closed`, no command enters the log.
    pub(super) fn set_closed(&self, is_closed: bool) {
        let queue = &mut *self.backlog.queue.lock();
        queue.set_closed(is_closed);
        self.admit(queue);
    }

    /// Submits the commands for which the log has room. The lock keeps their order.
    fn admit(&self, queue: &mut Queue<S>) {
        while queue.queued() > 0
            && let Some((engine, repetition)) = self.backlog.engine.get()
            && let Some(engine) = engine.upgrade()
            && let Some((request, next)) = queue.pop(self.backlog.now(), *repetition)
        {
            let Next::Enter((command, mut wait)) = next else {
                self.waiting.forget(&request);
                continue;
            };
            wait.failure = None;
            if let Err(error) = self.submit(&*engine, command) {
                self.waiting.answer(&request, Err(error));
            }
        }
        self.backlog.is_behind.store(queue.is_behind(), Relaxed);
        self.backlog.changed.notify_waiters();
    }
}
