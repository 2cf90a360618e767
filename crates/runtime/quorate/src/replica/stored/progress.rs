//! The applier of one replica, shared by the driver, the store's thread and the tasks.

use super::hold::Holds;
use super::origin::WAITING;
use super::rejection::Rejection;
use super::worker::BATCH_TIME;
use super::{Checksum, Encoded, Ordered, StoreError, StoreStatus};
use crate::replica::NotReady;
use crate::replica::outputs::Shared;
use crate::{Bytes, Index};
use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_process::task::Tasks;
use quorate_replicated::versions::FIRST;
use quorate_stored::origin::Origin;
use quorate_stored::{Batch, Limits, Notes, Work};
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

pub(super) type Applier = quorate_stored::Applier<Encoded, Bytes>;

/// A complete image that waits for the store's thread.
pub(super) struct Import {
    pub(super) dir: PathBuf,
    /// The image reaches at least this index.
    pub(super) index: Index,
    /// Dropped when the thread no longer needs the files.
    pub(super) done: oneshot::Sender<()>,
}

pub(super) type BegunChecksum = oneshot::Sender<Result<Checksum, StoreError>>;

/// A version whose migration is to be tried, and the receiver of the reason for a failure.
pub(super) type Trial = (u16, oneshot::Sender<Result<(), String>>);

/// The next task of the store's thread.
pub(super) enum Task {
    Work(Work<Encoded>),
    Import(Import),
    /// Write the first notes, with this origin.
    Begin(u64),
    /// [Discard](quorate_stored::Applier::discard) the store, for this reason.
    Discard(Index, String),
    /// Begin a checksum of the present state.
    Checksum(BegunChecksum),
    /// Try the one command that the operator wants to reject.
    Attempt(Batch<Encoded>),
    /// Skip that command.
    Reject(Batch<Encoded>),
    /// Migrate the store without effect.
    TryMigration(Trial),
    Stop,
}

/// Shortens `batch` to its first `length` commands, of which there must be at least one.
pub(super) fn shorten(batch: &mut Batch<Encoded>, length: usize) {
    if length < batch.commands.len() {
        batch.commands.truncate(length);
        batch.through = batch.commands[length - 1].index;
    }
}

pub(super) struct State {
    pub(super) applier: Applier,
    pub(super) origin: Origin,
    /// The version in the store's notes. A store that is discarded keeps it.
    pub(super) version: u16,
    /// A task from outside the applier.
    pub(super) request: Option<Task>,
    /// The arguments of a [`Task::Discard`] that is due.
    pub(super) discard: Option<(Index, String)>,
    /// The reason why the store was discarded, until an image has replaced it.
    pub(super) damage: Option<String>,
    /// A request for the checksum of the state after all commands up to this index.
    pub(super) checksum_at: Option<(Index, BegunChecksum)>,
    /// A [`Task::TryMigration`] that is due.
    pub(super) trial: Option<Trial>,
    /// The error of the latest checksum.
    pub(super) checksum_error: Option<String>,
    /// The end of the log at the start, once it is known.
    pub(super) replay_end: Option<Index>,
    pub(super) rejection: Rejection,
    /// Whether all messages of the protocol are dropped, because this member cannot get or import an image.
    pub(super) is_silent: bool,
    pub(super) holds: Holds,
    /// The beginning of the present batch or sync. An import is not timed, because it takes longer with every gigabyte.
    busy_since: Option<Instant>,
    stall_timeout: Duration,
    /// See [`Progress::lag`].
    goal: Option<(Index, Instant)>,
    /// The state of this member's attempt to get its data, for error messages.
    pub(super) transfer: String,
    pub(super) fetched_bytes: u64,
    pub(super) imported_images: u64,
    pub(super) exported_images: u64,
    is_stopping: bool,
    fault: Option<String>,
    /// The store's own error, if that is the fault.
    pub(super) error: Option<Arc<dyn Error + Send + Sync>>,
    pub(super) failed_command: Option<Index>,
    /// The length and the end of the batch that the store's thread is applying.
    batch: Option<(usize, Index)>,
    /// The replica whose [queue](crate::replica::backlog) follows the store's progress. An observer has none.
    pub(super) log: Option<Arc<Shared<Ordered>>>,
    /// Whether that queue was closed, because the applier is congested.
    is_closed: bool,
}

impl State {
    /// Whether the protocol may receive any message.
    pub(super) fn takes_part(&self) -> bool {
        !self.is_silent
            && !self.is_stopping
            && self.origin.proposal().is_none()
            && self.stall().is_none()
    }

    pub(super) fn applied(&self) -> Option<Index> {
        self.applier.notes().map(Notes::applied)
    }

    /// Whether the store cannot continue without other members.
    fn needs_peers(&self) -> bool {
        self.applier.needed_image().is_some() || self.rejection.undecided().is_some()
    }

    /// The next task of the store's thread.
    fn task(&mut self) -> Option<Task> {
        if self.is_stopping {
            return Some(Task::Stop);
        }
        if let Some((index, why)) = self.discard.take() {
            return Some(Task::Discard(index, why));
        }
        if let Some(task) = self.request.take() {
            return Some(task);
        }
        if let Some(trial) = self.trial.take() {
            return Some(Task::TryMigration(trial));
        }
        let mut work = self.applier.work();
        if let Some(task) = self.checksum_before(&mut work) {
            return Some(task);
        }
        match work? {
            Work::Apply(batch) => self.rejection.task(batch),
            work => Some(Task::Work(work)),
        }
    }

    /// Returns the requested checksum if it is due. Otherwise keeps `work` from passing its index.
    fn checksum_before(&mut self, work: &mut Option<Work<Encoded>>) -> Option<Task> {
        let (index, sender) = self.checksum_at.take()?;
        let notes = self.applier.notes()?;
        if notes.last_command().unwrap_or(notes.applied()) > index {
            return None;
        }
        let mut is_due = notes.applied() >= index;
        if let Some(Work::Apply(batch)) = work
            && !batch.commands.is_empty()
        {
            match batch.commands.partition_point(|it| it.index <= index) {
                0 => is_due = true,
                length => shorten(batch, length),
            }
        }
        if is_due {
            return Some(Task::Checksum(sender));
        }
        self.checksum_at = Some((index, sender));
        None
    }

    /// Reports the end of a batch to the replica's queue. A sync between two batches changes nothing.
    fn end_task(&mut self) {
        let (began, batch) = (self.busy_since.take(), self.batch.take());
        let Some(log) = &self.log else {
            return;
        };
        let waiting = self.applier.backlog_through(Index(u64::MAX));
        if batch.is_some() || waiting == 0 || self.applier.needed_image().is_some() {
            let (length, end) = batch.unwrap_or_default();
            let left = self.applier.backlog_through(end);
            // A short batch with a slow commit proves nothing, because the next one can share its commit among more commands.
            let was_full = (1..length).contains(&left)
                || (length >= Limits::default().batch_commands && left == 0 && waiting > 0);
            let duration = began.map(|began| began.elapsed());
            let overrun = duration.filter(|it| was_full && *it >= BATCH_TIME);
            let applied = length.saturating_sub(left) as u64;
            log.note_batch(applied, waiting as u64, overrun);
        }
    }

    fn update_congestion(&mut self) {
        if let Some(log) = &self.log
            && self.is_closed != self.applier.is_congested()
        {
            self.is_closed = !self.is_closed;
            log.set_closed(self.is_closed);
        }
    }

    /// See [`Progress::stop`].
    pub(super) fn stop(&mut self, fault: Option<String>) {
        self.is_stopping = true;
        self.fault = self.fault.take().or(fault);
    }

    /// The duration of the present batch or sync, if it has exceeded the timeout.
    fn stall(&self) -> Option<Duration> {
        let busy = self.busy_since.map(|since| since.elapsed());
        busy.filter(|busy| *busy >= self.stall_timeout)
    }
}

pub(super) struct Progress {
    state: Mutex<State>,
    has_task: Condvar,
    /// Notified when the applier has commands for the protocol.
    pub(super) has_commands: Notify,
    /// Notified when the store needs an image, or the decision on a rejection.
    pub(super) needs_peers: Notify,
    /// Notified when the member begins to act as if it were down, other than by a stall.
    pub(super) goes_down: Notify,
    /// The index that the published reader reflects. The store's thread drops the sender last.
    applied: watch::Receiver<Option<Index>>,
    /// A copy of `applied`, for the requests that wait. See [`relay`].
    relayed: watch::Receiver<Option<Index>>,
}

/// Copies `source` in a task, so that the store's thread wakes the runtime once for each batch.
///
/// If that thread woke the requests itself, the first could be answered before the second is woken, so their responses would
/// not share a system call.
fn relay(
    mut source: watch::Receiver<Option<Index>>,
    tasks: &Tasks,
) -> watch::Receiver<Option<Index>> {
    let (sender, copy) = watch::channel(*source.borrow_and_update());
    tasks.spawn("store progress", async move {
        while source.changed().await.is_ok() {
            let applied = *source.borrow_and_update();
            sender.send_replace(applied);
        }
    });
    copy
}

impl Progress {
    pub(super) fn new(
        applier: Applier,
        origin: Origin,
        stall_timeout: Duration,
        tasks: &Tasks,
    ) -> (Self, watch::Sender<Option<Index>>) {
        let (sender, applied) = watch::channel(applier.notes().map(Notes::applied));
        let state = State {
            applier,
            origin,
            version: FIRST,
            request: None,
            discard: None,
            damage: None,
            checksum_at: None,
            trial: None,
            checksum_error: None,
            replay_end: None,
            rejection: Rejection::default(),
            is_silent: false,
            holds: Holds::default(),
            busy_since: None,
            goal: None,
            stall_timeout,
            transfer: origin.proposal().map_or("", |_| WAITING).to_owned(),
            fetched_bytes: 0,
            imported_images: 0,
            exported_images: 0,
            is_stopping: false,
            fault: None,
            error: None,
            failed_command: None,
            batch: None,
            log: None,
            is_closed: false,
        };
        let progress = Progress {
            state: Mutex::new(state),
            has_task: Condvar::new(),
            has_commands: Notify::new(),
            needs_peers: Notify::new(),
            goes_down: Notify::new(),
            relayed: relay(applied.clone(), tasks),
            applied,
        };
        (progress, sender)
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Applier) -> T) -> T {
        look(&self.state.lock().applier)
    }

    pub(super) fn inspect<T>(&self, inspect: impl FnOnce(&State) -> T) -> T {
        inspect(&self.state.lock())
    }

    /// Calls `notify` unless this is the store of an observer.
    pub(super) fn with_log(&self, notify: impl FnOnce(&Shared<Ordered>)) {
        if let Some(log) = &self.state.lock().log {
            notify(log);
        }
    }

    /// Changes the state, and wakes the thread and the tasks that have work afterwards.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        self.wake(state);
        result
    }

    fn wake(&self, mut state: MutexGuard<'_, State>) {
        state.update_congestion();
        if state.applier.has_commands() {
            self.has_commands.notify_one();
        }
        if state.needs_peers() {
            self.needs_peers.notify_one();
        }
        if state.is_silent || state.damage.is_some() {
            self.goes_down.notify_one();
        }
        let has_task = state.is_stopping
            || state.request.is_some()
            || state.discard.is_some()
            || state.checksum_at.is_some()
            || state.trial.is_some()
            || state.applier.has_work();
        drop(state);
        if has_task {
            self.has_task.notify_one();
        }
    }

    /// Blocks until the store's thread has a task.
    pub(super) fn next_task(&self) -> Task {
        let mut state = self.state.lock();
        state.end_task();
        loop {
            if let Some(task) = state.task() {
                let is_timed = !matches!(task, Task::Import(_) | Task::Begin(_) | Task::Stop);
                state.busy_since = is_timed.then(Instant::now);
                if let Task::Work(Work::Apply(batch)) = &task {
                    state.batch = Some((batch.commands.len(), batch.through));
                }
                return task;
            }
            if state.rejection.undecided().is_some() {
                self.needs_peers.notify_one();
            }
            self.has_task.wait(&mut state);
        }
    }

    /// Ends the store's thread after its present task. Only the first `fault` is kept.
    pub(super) fn stop(&self, fault: Option<String>) {
        self.change(|state| state.stop(fault));
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state.lock().is_stopping
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.state.lock().stall().is_some()
    }

    /// Whether the store is stuck, or waits for the decision on a rejection.
    pub(super) fn is_blocked(&self) -> bool {
        self.inspect(|state| state.stall().is_some() || state.rejection.undecided().is_some())
    }

    /// Whether the other members must not count on this one, although its replica runs.
    pub(super) fn is_down(&self) -> bool {
        self.inspect(|state| state.is_silent || state.damage.is_some() || state.stall().is_some())
    }

    pub(super) fn needs_peers(&self) -> bool {
        self.inspect(State::needs_peers)
    }

    /// Has the store replaced by an image that reaches `at_least`.
    pub(super) fn discard(&self, at_least: Index, why: String) {
        self.change(|state| {
            let earlier = state.discard.take().map(|(index, _)| index);
            state.discard = Some((at_least.max(earlier.unwrap_or_default()), why));
        });
    }

    /// The earliest time from now after which the store can count as stuck.
    pub(super) fn time_to_stall(&self) -> Duration {
        let state = self.state.lock();
        let busy = state.busy_since.map(|since| since.elapsed());
        state.stall_timeout.saturating_sub(busy.unwrap_or_default())
    }

    /// For how long the store has been trying to reach a command that an earlier call has found waiting. `None` if no
    /// command waits, and the maximum if the store needs an image.
    pub(super) fn lag(&self) -> Option<Duration> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        if state.applier.needed_image().is_some() {
            return Some(Duration::MAX);
        }
        let applied = state.applier.notes().map(Notes::applied);
        let unreached = state.goal.filter(|(goal, _)| applied < Some(*goal));
        state.goal = unreached.or_else(|| Some((state.applier.backlog_end()?, now)));
        state.goal.map(|(_, since)| now - since)
    }

    pub(super) fn why_stopped(&self) -> NotReady {
        let fault = self.state.lock().fault.clone();
        fault.map_or(NotReady::Stopped, NotReady::StoreFailed)
    }

    /// Returns once the store's thread has dropped the store.
    pub(super) async fn closed(&self) {
        // The predicate never holds, so this ends with an error when the sender is dropped.
        let _ = self.applied.clone().wait_for(|_| false).await;
    }

    /// The index that a read reflects at least; `None` before the first image.
    pub(super) fn applied(&self) -> Option<Index> {
        *self.applied.borrow()
    }

    /// Waits until a read reflects `index`.
    pub(super) async fn reach(&self, index: Index) -> Result<(), NotReady> {
        if self.applied() >= Some(index) {
            return Ok(());
        }
        let mut applied = self.relayed.clone();
        let reached = applied.wait_for(|applied| *applied >= Some(index)).await;
        reached.map(drop).map_err(|_| self.why_stopped())
    }

    pub(super) fn version(&self) -> u16 {
        self.state.lock().version
    }

    pub(super) fn origin(&self) -> Origin {
        self.state.lock().origin
    }

    pub(super) fn needed_image(&self) -> Option<Index> {
        self.look(Applier::needed_image)
    }

    /// Describes how the store is catching up.
    pub(super) fn activity(&self) -> String {
        let state = self.state.lock();
        if let Some(stall) = state.stall() {
            return format!("one batch or sync has not ended after {stall:.0?}");
        }
        let need = match &state.damage {
            Some(why) => format!("{why}. It needs an image"),
            None => "it needs an image".to_owned(),
        };
        match state.applier.needed_image() {
            Some(_) if state.origin.proposal().is_some() => state.transfer.clone(),
            Some(_) if state.transfer.is_empty() => need,
            Some(_) => format!("{need}, and {}", state.transfer),
            None if state.rejection.undecided().is_some() => state.transfer.clone(),
            None => {
                let bytes = state.applier.backlog_bytes();
                format!("it has {bytes} bytes of commands to apply")
            }
        }
    }

    pub(super) fn status(&self) -> StoreStatus {
        let applied = self.applied().unwrap_or_default();
        let state = self.state.lock();
        StoreStatus {
            applied,
            durable: state.applier.durable(),
            backlog_bytes: state.applier.backlog_bytes(),
            log_bytes: state.applier.log_bytes(),
            needed_image: state.applier.needed_image(),
            fetched_bytes: state.fetched_bytes,
            imported_images: state.imported_images,
            fault: state.fault.clone(),
            failed_command: state.failed_command.or(state.rejection.undecided()),
            damage: state.damage.clone(),
            checksum_error: state.checksum_error.clone(),
        }
    }
}
