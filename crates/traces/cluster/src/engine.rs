//! Steps the ledger machine, and carries out its effects.
//!
//! The machine is stepped under one lock, by whichever thread has an event: a request, a peer's call, or the log's
//! writer. Nothing blocks under the lock. Effects that take time become [tasks](Task).

use crate::commits::Commits;
use crate::journal::{Journal, Location};
use crate::recording::Recording;
use crate::writer::{Closed, Writer};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::protocol::machine::{Environment, Host, Ticks};
use quorate::protocol::storage::{ReadError, RecordLog};
use quorate::protocol::{Effects, Event};
use quorate_ledger::{
    Command, Config, Excerpt, Kind, LedgerId, Ledgers, Message, Output, Position, Record, Report,
    Timer,
};
use quorate_trace_store::Prepared;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

/// The length of a tick of the machine's timers.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Work that the machine asks for.
///
/// The queues are not bounded themselves. Entries of spans hold a reservation of their owner's memory until they are
/// committed, and a ledger has only a few entries of revisions in flight.
pub(crate) enum Task {
    /// Send these messages to a peer, in order.
    Deliver(NodeId, UnboundedReceiver<(Message, Bytes)>),
    /// Store the committed revisions of a ledger, in order, until the ledger is closed.
    Store {
        ledger: LedgerId,
        entries: UnboundedReceiver<(Position, Revisions)>,
        /// Ends when the ledger is closed.
        open: watch::Receiver<()>,
    },
    /// Follow a new ledger of this node.
    Opened(Arc<Writer>),
    Read(Arc<Writer>, Excerpt),
    Report(Report),
    /// Call [`Engine::sync`] at these deadlines.
    Sync(watch::Receiver<Option<tokio::time::Instant>>),
}

/// What comes with an entry.
#[derive(Default)]
pub(crate) struct Attachment {
    pub(crate) bytes: Bytes,
    /// Runs when the entry is committed, and is dropped if the ledger is closed first.
    pub(crate) committed: Option<Box<dyn FnOnce() + Send>>,
    /// Kept until all holders have stored the entry.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    pub(crate) own: Option<OwnRevisions>,
}

/// The revisions of an entry on its owner, which need not decode them.
pub(crate) struct OwnRevisions {
    pub(crate) prepared: Prepared,
    /// Notified when the owner's store has them.
    pub(crate) stored: oneshot::Sender<()>,
}

/// An entry of revisions that waits for the store.
pub(crate) enum Revisions {
    Own(OwnRevisions),
    Received(Bytes),
}

/// The ledger machine of a node.
pub(crate) struct Engine {
    log: RecordLog,
    /// `None` once the node has stopped.
    state: Mutex<Option<State>>,
}

struct State {
    config: Config,
    host: Host<Ledgers>,
    fx: Effects<Ledgers>,
    shell: Shell,
    /// Fences of the ledgers before this one are dropped, as the network might drop them, apart from those in the set.
    withheld: (LedgerId, BTreeSet<LedgerId>),
}

/// The machine's environment.
struct Shell {
    engine: Weak<Engine>,
    journal: Journal,
    commits: Commits,
    recording: Option<Recording>,
    tasks: UnboundedSender<Task>,
    timers: BTreeMap<Timer, Instant>,
    outboxes: BTreeMap<NodeId, UnboundedSender<(Message, Bytes)>>,
    /// What comes with the entry of the present step.
    attachment: Attachment,
    /// The position that the present step has given to an entry.
    appended: Option<Position>,
    owned: BTreeMap<LedgerId, Owned>,
    held: BTreeMap<LedgerId, Held>,
}

/// The callers that wait for a ledger of this node.
struct Owned {
    writer: Arc<Writer>,
    uncommitted: VecDeque<(Position, Box<dyn FnOnce() + Send>)>,
    unstored: VecDeque<(Position, OwnedSemaphorePermit)>,
    /// The positions of the entries of spans that are not settled.
    unsettled: VecDeque<Position>,
    /// The number of entries of spans that are settled.
    settled: u64,
}

/// The revisions of a ledger on their way into the store.
struct Held {
    uncommitted: BTreeMap<Position, Revisions>,
    committed: UnboundedSender<(Position, Revisions)>,
    _open: watch::Sender<()>,
}

impl Engine {
    /// Recovers the ledgers in `log`; blocks.
    pub(crate) fn open(
        id: NodeId,
        log: RecordLog,
        recording: Option<Recording>,
    ) -> Result<(Arc<Engine>, UnboundedReceiver<Task>), ReadError> {
        let (journal, durable) = Journal::open(log.clone())?;
        let (tasks, queue) = unbounded_channel();
        let (commits, deadlines) = Commits::new(id);
        let engine = Arc::new_cyclic(|engine| {
            let mut shell = Shell {
                engine: engine.clone(),
                journal,
                commits,
                recording,
                tasks,
                timers: BTreeMap::new(),
                outboxes: BTreeMap::new(),
                attachment: Attachment::default(),
                appended: None,
                owned: BTreeMap::new(),
                held: BTreeMap::new(),
            };
            shell.spawn(Task::Sync(deadlines));
            let config = Config::new(id);
            let host = Host::start(id, &config, &durable, &mut shell);
            shell.record(|recording| recording.recovered(&durable));
            let state = State {
                host,
                fx: Effects::new(),
                config,
                shell,
                withheld: Default::default(),
            };
            Engine {
                log,
                state: Mutex::new(Some(state)),
            }
        });
        Ok((engine, queue))
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> Option<T> {
        self.state.lock().as_mut().map(act)
    }

    pub(crate) fn command(&self, command: Command) {
        self.with(|state| {
            if let Command::Observe(view) = &command {
                state.shell.commits.observe(view);
            }
            state.step(Event::Command(command));
        });
    }

    /// Steps the messages of a peer. `entries` has the bytes of each entry among them.
    pub(crate) fn receive(&self, from: NodeId, messages: Vec<Message>, entries: Vec<Bytes>) {
        let mut entries = entries.into_iter();
        self.with(|state| {
            for message in messages {
                if matches!(message, Message::Append { .. }) {
                    state.shell.attachment.bytes = entries.next().unwrap_or_default();
                }
                state.step(Event::Receive { from, message });
            }
        });
    }

    /// Appends an entry to a ledger of this node. Returns the number of entries of spans in the ledger.
    pub(crate) fn append(
        &self,
        ledger: LedgerId,
        kind: Kind,
        attachment: Attachment,
    ) -> Result<u64, Closed> {
        let appended = self.with(|state| {
            state.shell.attachment = attachment;
            state.step(Event::Command(Command::Append { ledger, kind }));
            let position = state.shell.appended.take()?;
            let owned = state.shell.owned.get_mut(&ledger)?;
            if kind == Kind::Spans {
                owned.unsettled.push_back(position);
            }
            Some(owned.settled + owned.unsettled.len() as u64)
        });
        appended.flatten().ok_or(Closed)
    }

    /// Reports that the first `count` entries of spans are no longer needed.
    pub(crate) fn settle(&self, ledger: LedgerId, count: u64) {
        self.with(|state| {
            let owned = state.shell.owned.get_mut(&ledger)?;
            while owned.settled < count && owned.unsettled.pop_front().is_some() {
                owned.settled += 1;
            }
            let before_unsettled = owned.unsettled.front().map(|first| first.previous());
            let up_to = before_unsettled.or(state.host.machine.last(ledger))?;
            state.step(Event::Command(Command::Settle { ledger, up_to }));
            Some(())
        });
    }

    /// Fires the timers that are due.
    pub(crate) fn tick(&self) {
        let now = Instant::now();
        self.with(|state| {
            while let Some((&timer, _)) = state.shell.timers.iter().find(|(_, due)| **due <= now) {
                state.shell.timers.remove(&timer);
                state.step(Event::Timeout(timer));
            }
        });
    }

    /// Releases the entries after the last spans of each ledger, and syncs the records that wait for a later write.
    pub(crate) fn upkeep(&self) {
        let owned = self.with(|state| Vec::from_iter(state.shell.owned.keys().copied()));
        for ledger in owned.unwrap_or_default() {
            self.settle(ledger, 0);
        }
        // On a quiet node, a record after the last release would keep its file, with all released spans in it.
        self.with(|state| state.shell.journal.release_unneeded());
        self.sync();
    }

    /// Has the log sync all written records.
    pub(crate) fn sync(&self) {
        self.with(|state| state.shell.sync());
    }

    /// The handle of a ledger that this node writes.
    pub(crate) fn writer(&self, ledger: LedgerId) -> Option<Arc<Writer>> {
        self.with(|state| Some(Arc::clone(&state.shell.owned.get(&ledger)?.writer)))?
    }

    /// The place of an entry that is not released.
    pub(crate) fn locate(&self, ledger: LedgerId, position: Position) -> Option<Location> {
        self.with(|state| state.shell.journal.locate(ledger, position))?
    }

    /// Leaves the fences of ledgers before `before` unanswered, unless the ledgers are among `answered`.
    pub(crate) fn withhold_fences(&self, before: LedgerId, answered: BTreeSet<LedgerId>) {
        self.with(|state| {
            for ledger in answered.difference(&state.withheld.1) {
                tracing::error!(
                    ?ledger,
                    "all holders have lost entries of a ledger; its open traces may lack spans"
                );
            }
            state.withheld = (before, answered);
        });
    }

    pub(crate) fn log(&self) -> &RecordLog {
        &self.log
    }

    /// Steps no more events. All who wait for a ledger learn that it is closed.
    pub(crate) fn stop(&self) {
        let state = self.state.lock().take();
        for owned in state.iter().flat_map(|state| state.shell.owned.values()) {
            owned.writer.close();
        }
    }

    fn synced(&self) {
        self.with(|state| {
            state.shell.record(Recording::synced);
            state.host.synced(1, &mut state.shell);
            state.step_own_messages();
        });
    }
}

impl State {
    fn step(&mut self, event: Event<Ledgers>) {
        self.step_one(event);
        self.shell.attachment = Attachment::default();
        self.step_own_messages();
    }

    fn step_own_messages(&mut self) {
        while let Some(event) = self.host.next_own() {
            self.step_one(event);
        }
    }

    fn step_one(&mut self, event: Event<Ledgers>) {
        let fenced = match event {
            Event::Receive {
                message: Message::Fence { source, .. },
                ..
            } => Some(source),
            _ => None,
        };
        let (before, answered) = &self.withheld;
        if fenced.is_some_and(|source| source < *before && !answered.contains(&source)) {
            return;
        }
        self.shell.record(|recording| recording.event(&event));
        self.host
            .step(&self.config, event, &mut self.fx, &mut self.shell);
        if fenced.is_some() {
            // The answer waits for all earlier records.
            self.shell.sync();
        }
    }
}

impl Shell {
    fn record(&mut self, note: impl FnOnce(&mut Recording)) {
        if let Some(recording) = &mut self.recording {
            note(recording);
        }
    }

    fn sync(&mut self) {
        self.commits.clear();
        self.journal.hurry();
    }

    fn spawn(&self, task: Task) {
        // An error means that the node is stopping.
        let _ = self.tasks.send(task);
    }

    fn held(&mut self, ledger: LedgerId) -> &mut Held {
        self.held.entry(ledger).or_insert_with(|| {
            let (committed, entries) = unbounded_channel();
            let (_open, open) = watch::channel(());
            let _ = self.tasks.send(Task::Store {
                ledger,
                entries,
                open,
            });
            Held {
                uncommitted: BTreeMap::new(),
                committed,
                _open,
            }
        })
    }

    fn owner_output(&mut self, output: Output) -> Option<()> {
        match output {
            Output::Entered(ledger, phase) => self.owned.get(&ledger)?.writer.enter(phase),
            Output::Appended { ledger, position } => {
                self.appended = Some(position);
                let owned = self.owned.get_mut(&ledger)?;
                let committed = self.attachment.committed.take();
                owned.uncommitted.extend(committed.map(|it| (position, it)));
                let permit = self.attachment.permit.take();
                owned.unstored.extend(permit.map(|it| (position, it)));
            }
            Output::Committed { ledger, up_to } => {
                let waiting = &mut self.owned.get_mut(&ledger)?.uncommitted;
                while let Some((_, done)) = waiting.pop_front_if(|(at, _)| *at <= up_to) {
                    done();
                }
            }
            Output::StoredEverywhere { ledger, up_to } => {
                let unstored = &mut self.owned.get_mut(&ledger)?.unstored;
                unstored.retain(|(position, _)| *position > up_to);
            }
            Output::Read { ledger, excerpt } => {
                let writer = Arc::clone(&self.owned.get(&ledger)?.writer);
                self.spawn(Task::Read(writer, excerpt));
            }
            _ => {}
        }
        Some(())
    }
}

impl Environment<Ledgers> for Shell {
    fn effects(&mut self, effects: &Effects<Ledgers>) {
        self.record(|recording| recording.effects(effects));
    }

    fn arm(&mut self, timer: Timer, ticks: Ticks) {
        self.timers
            .insert(timer, Instant::now() + TICK * *ticks.start());
    }

    fn disarm(&mut self, timer: Timer) {
        self.timers.remove(&timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = Record>) {
        for record in records {
            if let Record::Entry {
                ledger,
                position,
                kind,
            } = record
                && kind.has_revisions()
            {
                let received = Revisions::Received(self.attachment.bytes.clone());
                let revisions = self.attachment.own.take().map_or(received, Revisions::Own);
                self.held(ledger).uncommitted.insert(position, revisions);
            }
            let engine = self.engine.clone();
            let done = Box::new(move || engine.upgrade().iter().for_each(|it| it.synced()));
            if let Err(error) = self.journal.write(record, &self.attachment.bytes, done) {
                // The log has stopped, so nothing is acknowledged any more.
                tracing::error!(%error, "cannot append to the log");
            }
            let bytes = self.attachment.bytes.len();
            if let Record::Entry { kind, .. } = record
                && !self.commits.delay(kind, bytes, tokio::time::Instant::now())
            {
                self.sync();
            }
        }
    }

    fn send(&mut self, to: NodeId, message: Message) {
        let bytes = match message {
            Message::Append { .. } => self.attachment.bytes.clone(),
            _ => Bytes::new(),
        };
        let outbox = self.outboxes.entry(to).or_insert_with(|| {
            let (outbox, messages) = unbounded_channel();
            let _ = self.tasks.send(Task::Deliver(to, messages));
            outbox
        });
        // An error means that the node is stopping.
        let _ = outbox.send((message, bytes));
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Opened(ledger) => {
                let owned = Owned {
                    writer: Arc::new(Writer::new(ledger, self.engine.clone())),
                    uncommitted: VecDeque::new(),
                    unstored: VecDeque::new(),
                    unsettled: VecDeque::new(),
                    settled: 0,
                };
                self.spawn(Task::Opened(Arc::clone(&owned.writer)));
                self.owned.insert(ledger, owned);
            }
            Output::Closed(ledger) => {
                self.held.remove(&ledger);
                if let Some(owned) = self.owned.remove(&ledger) {
                    owned.writer.close();
                }
            }
            Output::Store { ledger, position } => {
                let held = self.held(ledger);
                if let Some(revisions) = held.uncommitted.remove(&position) {
                    let _ = held.committed.send((position, revisions));
                }
            }
            Output::Released { ledger, up_to } => self.journal.release(ledger, up_to),
            Output::Forgotten(ledger) => self.journal.release(ledger, Position(u64::MAX)),
            Output::Report(report) => self.spawn(Task::Report(report)),
            other => drop(self.owner_output(other)),
        }
    }
}
