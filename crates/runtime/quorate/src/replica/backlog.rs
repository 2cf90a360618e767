//! The queue in which commands wait, in the order of their arrival, while the leader applies them more slowly than they come.
//!
//! A command stays in the log when its caller gives up, so callers with timeouts could pile up minutes of work there. A leader
//! that is behind therefore keeps only about a second of work in its log. Other commands wait here, and leave when their
//! callers give up. All commands use this one queue, so the tick of a timer cannot overtake the renewal of a lease.
//!
//! A queued command is also [pending](crate::protocol::Pending), so `max_waiting` and `max_waiting_bytes` bound the queue.
//!
//! A follower forwards its commands at once, because the leader can order only the commands that it knows. The exception is a
//! follower that is far behind while its callers give up: the leader does not slow down for it, so it delays them itself.

use super::SubmitError;
use super::engine::{Engine, EngineHandle};
use super::outputs::Shared;
use crate::spans::Fallible;
use crate::{NodeId, StateMachine};
use parking_lot::Mutex;
use quorate_raft::{Command, Request};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// The work in the log of a leader that is behind, at the pace of the latest commands. It must outlast a commit.
pub(super) const LOG_TIME: Duration = Duration::from_secs(1);

/// The log takes this many commands more, because a commit needs several turns, and each turn can apply a long command.
const COMMIT_TURNS: u128 = 4;

/// A follower repeats a forwarded command while its caller waits. A command counts as abandoned after this many repetitions
/// are missing, because its withdrawal may be lost.
pub(super) const MISSED_REPETITIONS: u32 = 3;

/// So many other commands must have entered the log too, because one long command can keep a member from sending or receiving.
const MISSED_COMMANDS: u64 = 8;

/// The queue of one replica.
pub(super) struct Backlog<S: StateMachine> {
    /// False while commands can skip `queue`, which is then empty. It changes under that lock.
    is_behind: AtomicBool,
    queue: Mutex<Queue<S>>,
    /// The entries of a store's log that have not reached the store yet.
    in_transit: AtomicU64,
    /// The machine, and the time between two repetitions of a forwarded command.
    engine: OnceLock<(Weak<dyn Engine<S>>, Duration)>,
}

struct Queue<S: StateMachine> {
    /// The requests by the number of their arrival.
    order: BTreeMap<u64, Request>,
    commands: HashMap<Request, Queued<S>>,
    arrived: u64,
    admitted: u64,
    /// The time for one command in the latest batch; zero unless that batch has run out of time.
    pace: Duration,
    /// The most commands that the log may have for the state machine.
    window: u64,
    /// The commands that may enter the log before the next batch ends.
    room: u64,
    /// Whether a store's limits on bytes are reached.
    is_closed: bool,
    /// The commands that were applied while the replica was behind.
    applied: u64,
    /// The commands that were not applied yet at the end of the latest batch.
    left: u64,
    /// A follower forwards new commands once `applied` has reached this number.
    forwarding_turn: u64,
}

struct Queued<S: StateMachine> {
    arrival: u64,
    command: Command<S>,
    /// The member of the latest caller.
    from: NodeId,
    /// The time and [`Queue::admitted`] when that caller last asked.
    asked: (Instant, u64),
    wait: Fallible,
}

impl<S: StateMachine> Backlog<S> {
    pub(super) fn new() -> Self {
        let queue = Queue {
            order: BTreeMap::new(),
            commands: HashMap::new(),
            arrived: 0,
            admitted: 0,
            pace: Duration::ZERO,
            window: u64::MAX,
            room: u64::MAX,
            is_closed: false,
            applied: 0,
            left: 0,
            forwarding_turn: 0,
        };
        Backlog {
            is_behind: AtomicBool::new(false),
            queue: Mutex::new(queue),
            in_transit: AtomicU64::new(0),
            engine: OnceLock::new(),
        }
    }

    pub(super) fn connect(&self, engine: &EngineHandle<S>, repetition: Duration) {
        (self.engine).get_or_init(|| (Arc::downgrade(engine), repetition));
    }
}

impl<S: StateMachine> Shared<S> {
    /// Whether commands may have to wait for the log.
    #[inline]
    pub(super) fn is_behind(&self) -> bool {
        self.backlog.is_behind.load(Relaxed)
    }

    /// Whether commands have been slow for long enough that the log takes only some at a time.
    pub(super) fn has_window(&self) -> bool {
        self.backlog.queue.lock().window < u64::MAX
    }

    /// Notes that a caller at this follower has given up a command that may be in the log. If that log has much more work than
    /// a leader would put there, further commands wait until the excess is applied.
    pub(super) fn note_abandoned(&self) {
        let queue = &mut *self.backlog.queue.lock();
        let excess = queue.left.saturating_sub(queue.window.saturating_mul(2));
        queue.forwarding_turn = queue.applied + excess;
    }

    /// The number of applied commands at which a caller that arrives now may forward its own. Callers that give up later do not
    /// delay it further.
    pub(super) fn forwarding_turn(&self) -> u64 {
        self.backlog.queue.lock().forwarding_turn
    }

    /// Whether the command of a caller with this `turn` may go to the leader's queue.
    pub(super) fn may_forward(&self, turn: u64) -> bool {
        let queue = self.backlog.queue.lock();
        queue.applied >= turn.min(queue.forwarding_turn) || self.leader() == Some(self.id)
    }

    /// Queues the pending `command` of a caller at the member `from`, or returns it if it need not wait. A repetition keeps the
    /// place of the first attempt, and is not queued again unless it `is_new`.
    #[cold]
    pub(super) fn enqueue(
        &self,
        command: Command<S>,
        from: NodeId,
        is_new: bool,
        wait: &dyn Fn() -> Fallible,
    ) -> Option<Command<S>> {
        let (queue, request) = (&mut *self.backlog.queue.lock(), command.request());
        let asked = (Instant::now(), queue.admitted);
        if let Some(earlier) = queue.commands.get_mut(&request) {
            (earlier.from, earlier.asked) = (from, asked);
            return None;
        }
        // The machine of a member that does not lead refuses the command.
        if !is_new || self.leader() != Some(self.id) {
            return Some(command);
        }
        // `admit` leaves no room while a command waits.
        if queue.room > 0 && !queue.is_closed {
            queue.room -= 1;
            return Some(command);
        }
        // A full queue must not keep out reads, new sessions and hand-overs.
        if let Err(rejected) = self.waiting.check_reserve() {
            self.waiting.answer(&request, Err(rejected.into()));
            return None;
        }
        queue.arrived += 1;
        queue.order.insert(queue.arrived, request);
        let queued = Queued {
            arrival: queue.arrived,
            command,
            from,
            asked,
            wait: wait(),
        };
        queue.commands.insert(request, queued);
        None
    }

    /// Removes a command whose caller at the member `from` has given up. Returns false if it is not queued, or if another
    /// caller has repeated it.
    pub(super) fn withdraw(&self, request: Request, from: NodeId) -> bool {
        let mut queue = self.backlog.queue.lock();
        let queued = queue.commands.get(&request).filter(|it| it.from == from);
        let Some(arrival) = queued.map(|it| it.arrival) else {
            return false;
        };
        if from == self.id && self.waiting.is_awaited(&request) {
            return false;
        }
        queue.order.remove(&arrival);
        queue.commands.remove(&request);
        self.waiting.forget(&request);
        true
    }

    /// Answers all queued commands with `error`. They have had no effect.
    pub(super) fn refuse_queued(&self, error: SubmitError) {
        let mut queue = self.backlog.queue.lock();
        for request in std::mem::take(&mut queue.order).into_values() {
            self.waiting.answer(&request, Err(error));
        }
        queue.commands = HashMap::new();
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
        let submitted = self.waiting.len().saturating_sub(queue.order.len()) as u64;
        let left = left + self.backlog.in_transit.load(Relaxed).min(submitted);
        (queue.applied, queue.left) = (queue.applied + applied, left);
        let pace = overrun / u32::try_from(applied.max(1)).unwrap_or(u32::MAX);
        // One slow batch limits nothing, because the process may only have been paused.
        let lasting_pace = std::mem::replace(&mut queue.pace, pace).min(pace);
        let most = LOG_TIME.as_nanos().checked_div(lasting_pace.as_nanos());
        let most = most
            .and_then(|it| u64::try_from(it + COMMIT_TURNS).ok())
            .unwrap_or(u64::MAX);
        // With nothing left, no further batch might come that would make room.
        queue.window = match pace.is_zero() && (left == 0 || queue.order.is_empty()) {
            true => u64::MAX,
            // Quick commands double the window with each commit.
            false => queue.window.saturating_add(applied).min(most),
        };
        if queue.window == u64::MAX {
            queue.forwarding_turn = 0;
        }
        queue.room = queue.window.saturating_sub(left);
        self.admit(queue);
    }

    /// While `is_closed`, no command enters the log.
    pub(super) fn set_closed(&self, is_closed: bool) {
        let queue = &mut *self.backlog.queue.lock();
        queue.is_closed = is_closed;
        self.admit(queue);
    }

    /// Submits the commands for which the log has room. The lock keeps their order.
    fn admit(&self, queue: &mut Queue<S>) {
        while queue.room > 0
            && !queue.is_closed
            && let Some((engine, repetition)) = self.backlog.engine.get()
            && let Some(engine) = engine.upgrade()
            && let Some((_, request)) = queue.order.pop_first()
            && let Some(mut queued) = queue.commands.remove(&request)
        {
            if queued.from != self.id
                && queued.asked.0.elapsed() > *repetition * MISSED_REPETITIONS
                && queue.admitted - queued.asked.1 >= MISSED_COMMANDS
            {
                self.waiting.forget(&request);
                continue;
            }
            (queue.room, queue.admitted) = (queue.room - 1, queue.admitted + 1);
            queued.wait.failure = None;
            if let Err(error) = self.submit(&*engine, queued.command) {
                self.waiting.answer(&request, Err(error));
            }
        }
        let is_behind = queue.is_closed || queue.window < u64::MAX || !queue.pace.is_zero();
        self.backlog.is_behind.store(is_behind, Relaxed);
    }
}
