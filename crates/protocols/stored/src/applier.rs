//! The machine between a consensus protocol and a store.

use crate::cut::Cut;
use crate::{Answer, Measured, Notes, Ordered, Update};
use quorate_replicated::{
    Command, Consensus, Contents, Index, Outcome, Output, Request, SessionId,
};
use std::collections::VecDeque;

/// The approximate memory of an entry without its command.
const ENTRY_BYTES: u64 = 128;

/// The limits of an [`Applier`]. Entries count with 128 bytes and their commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Limits {
    /// The log keeps between one and two times this length.
    pub log_bytes: u64,
    /// The member is [congested](Applier::is_congested) while its log is this long. A leader's log grows so far while a
    /// follower fetches an image.
    pub log_bytes_max: u64,
    /// The member is congested, and accepts no entries, while this many bytes wait for its store.
    pub backlog_bytes: u64,
    /// The number of commands in a batch.
    pub batch_commands: usize,
    /// The number of answers that are kept for retries.
    pub answers: usize,
    /// The total length of those answers.
    pub answer_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            log_bytes: 64 << 20,
            log_bytes_max: 1 << 30,
            backlog_bytes: 64 << 20,
            batch_commands: 1024,
            answers: 64 << 10,
            answer_bytes: 16 << 20,
        }
    }
}

/// A committed command that is not a retry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Committed<C> {
    /// The index in the log.
    pub index: Index,
    /// The caller's session.
    pub session: SessionId,
    /// The application's command.
    pub command: C,
}

/// The commands of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Batch<C> {
    /// The commands, in the order of the log. There are none if only the store's index advances.
    pub commands: Vec<Committed<C>>,
    /// The store's index after all of them.
    pub through: Index,
}

/// The next task of a store. The applier returns it again until it is reported as done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Work<C> {
    /// Apply the batch, or its first commands, together with their [update](Applier::update). Then call
    /// [`Applier::applied`].
    Apply(Batch<C>),
    /// Make everything durable, and then call [`Applier::synced`].
    Sync,
}

/// Decides for one member what its store applies, when its log is cut, and which messages it may accept.
///
/// The store does one thing at a time: a [`Work`], or an import.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applier<C: Measured, R> {
    limits: Limits,
    /// `None` for a store that has neither the initial state nor an image.
    notes: Option<Notes<R>>,
    /// The store reaches this index after a crash.
    durable: Index,
    /// The queue lacks the commands up to this index: a marker has replaced them, or a discarded store had applied them.
    installed: Index,
    /// The latest marker that a leader has sent, and that this member lacks.
    offered: Option<Index>,
    /// The commands after the store's index.
    queue: VecDeque<Committed<C>>,
    backlog_bytes: u64,
    /// See [`Applier::advance`].
    gap: (Index, Index),
    cut: Cut<C>,
}

fn entry_bytes(command: &impl Measured) -> u64 {
    ENTRY_BYTES + command.size_bytes() as u64
}

impl<C: Measured, R: Measured> Applier<C, R> {
    /// An applier for a store whose `notes` are durable. A store without notes needs an image first.
    pub fn new(limits: Limits, notes: Option<Notes<R>>) -> Self {
        Applier {
            limits,
            durable: notes.as_ref().map(Notes::applied).unwrap_or_default(),
            notes,
            installed: Index(0),
            offered: None,
            queue: VecDeque::new(),
            backlog_bytes: 0,
            gap: (Index(0), Index(0)),
            cut: Cut::new(),
        }
    }

    /// The store's notes. A read may run once they reach the index that the protocol has answered.
    pub fn notes(&self) -> Option<&Notes<R>> {
        self.notes.as_ref()
    }

    /// The index up to which the store is durable.
    pub fn durable(&self) -> Index {
        self.durable
    }

    /// The length of the committed entries that wait for the store.
    pub fn backlog_bytes(&self) -> u64 {
        self.backlog_bytes
    }

    /// The index of the last command that waits for the store.
    pub fn backlog_end(&self) -> Option<Index> {
        self.queue.back().map(|last| last.index)
    }

    /// The number of commands up to `index` that wait for the store.
    pub fn backlog_through(&self, index: Index) -> usize {
        self.queue.partition_point(|it| it.index <= index)
    }

    /// The length of the committed entries after the saved marker.
    pub fn log_bytes(&self) -> u64 {
        self.cut.log_bytes()
    }

    /// Whether this member should refuse new commands for now.
    pub fn is_congested(&self) -> bool {
        self.backlog_bytes >= self.limits.backlog_bytes
            || self.log_bytes() >= self.limits.log_bytes_max
    }

    fn has_reached(&self, index: Index) -> bool {
        self.notes.iter().any(|notes| notes.applied() >= index)
    }

    /// The index of `output`, if the store's notes prove that the store has applied another entry there. The log has then
    /// lost committed entries, and the member must stop: it would skip the commands that have taken their place.
    pub fn contradiction(&self, output: &Output<Ordered<C>>) -> Option<Index> {
        let (index, session) = match output {
            Output::Applied {
                index,
                session,
                outcome: Outcome::Applied(_),
                ..
            } => (*index, Some(*session)),
            Output::Applied { index, .. } => (*index, None),
            // A session is named after the entry that has opened it.
            Output::Opened { session, .. } => (Index(session.0), None),
            _ => return None,
        };
        let notes = self.notes.as_ref()?;
        notes.contradict(index, session).then_some(index)
    }

    /// Takes note of an output of the protocol.
    pub fn observe(&mut self, output: &Output<Ordered<C>>) {
        match output {
            Output::Applied {
                index,
                session,
                command,
                outcome,
                ..
            } => {
                self.cut.grow(entry_bytes(command));
                if matches!(outcome, Outcome::Applied(_)) && !self.has_reached(*index) {
                    self.backlog_bytes += entry_bytes(command);
                    self.queue.push_back(Committed {
                        index: *index,
                        session: *session,
                        command: command.clone(),
                    });
                }
            }
            Output::Opened { .. } => self.cut.grow(ENTRY_BYTES),
            Output::Copied { at, state } => {
                self.advance(state.0.state.last(), at.index);
                self.cut.copied(*at, state.clone());
            }
            Output::Saved { number, .. } => self.cut.saved(*number),
            Output::Refused {
                request: Request::Snapshot,
                ..
            } => self.cut.abandon(),
            Output::Installed { at, .. } => {
                self.installed = self.installed.max(at.index);
                self.cut = Cut::new();
            }
            _ => {}
        }
    }

    /// Lets the store's index advance to `commit` once it has reached `last`, the last command up to there. Markers and
    /// images are compared by index, and the entries in between open sessions, repeat commands or change the members.
    ///
    /// The command at `last` may not have been observed yet: [`Output::Copied`] overtakes outputs that wait for a sync.
    pub fn advance(&mut self, last: Index, commit: Index) {
        self.gap = self.gap.max((last, commit));
    }

    /// Whether `machine` may be stepped with a peer's `message`. To the protocol, a refused message is a lost one.
    pub fn admits<M: Consensus<Ordered<C>>>(&mut self, machine: &M, message: &M::Message) -> bool {
        self.offered.take_if(|offered| *offered <= machine.commit());
        // A restore copies a marker without an image, and a store may be lost alone. Until such a member has the data, it
        // must not vote or acknowledge.
        if (machine.snapshot()).is_some_and(|marker| !self.has_reached(marker.at.index)) {
            return false;
        }
        match M::contents(message) {
            Contents::Snapshot(at) if at > machine.commit() && at > self.durable => {
                self.offered = self.offered.max(Some(at));
                false
            }
            Contents::Entries => {
                self.notes.is_some() && self.backlog_bytes < self.limits.backlog_bytes
            }
            _ => true,
        }
    }

    /// The lowest index of an image that this member should fetch, if it needs one.
    pub fn needed_image(&self) -> Option<Index> {
        let needed = self.installed.max(self.offered.unwrap_or_default());
        (!self.has_reached(needed)).then_some(needed)
    }

    /// Whether the store should import an image that reaches at least `index`. An import never takes the store back.
    pub fn accepts_image(&self, index: Index) -> bool {
        self.needed_image().is_some_and(|needed| index >= needed)
    }

    /// Stops asking for the image of an offered marker. A leader repeats its offer if it still has no entries instead.
    pub fn forget_offer(&mut self) {
        self.offered = None;
    }

    /// Whether [`Applier::work`] returns a task.
    pub fn has_work(&self) -> bool {
        self.needs_sync() || self.next_index().is_some()
    }

    fn needs_sync(&self) -> bool {
        let mut markers = self.cut.waiting().into_iter().chain(self.offered);
        markers.any(|marker| self.durable < marker && self.has_reached(marker))
    }

    /// The lowest index that the next batch would reach.
    fn next_index(&self) -> Option<Index> {
        let (last, commit) = self.gap;
        let gap = (self.has_reached(last) && !self.has_reached(commit)).then_some(commit);
        let next = self.queue.front().map(|first| first.index).or(gap);
        // The queue lacks the commands that the installed marker has replaced.
        next.filter(|_| self.has_reached(self.installed))
    }

    /// The store's next task.
    pub fn work(&self) -> Option<Work<C>> {
        if self.needs_sync() {
            return Some(Work::Sync);
        }
        let next = self.next_index()?;
        let commands = self.queue.iter().take(self.limits.batch_commands.max(1));
        let commands: Vec<_> = commands.cloned().collect();
        let through = commands.last().map_or(next, |last| last.index);
        Some(Work::Apply(Batch { commands, through }))
    }

    /// The notes to store with the first commands of `batch`, which had these `responses`. `None` if there is nothing to
    /// store, because no command of the batch was applied.
    pub fn update(&self, batch: &Batch<C>, responses: Vec<R>) -> Option<Update<R>> {
        let answers = batch.commands.iter().zip(responses);
        let answers: Vec<_> = answers
            .map(|(command, response)| Answer::new(command.session, command.index, response))
            .collect();
        let applied = match answers.len() == batch.commands.len() {
            true => batch.through,
            false => answers.last()?.index,
        };
        Some(self.notes.as_ref()?.update(&self.limits, applied, answers))
    }

    /// The store has committed a transaction with `update`. It need not be durable.
    pub fn applied(&mut self, update: Update<R>) {
        if let Some(notes) = &mut self.notes {
            notes.commit(update);
        }
        self.skip_applied();
    }

    /// Everything that the store has applied is durable.
    pub fn synced(&mut self) {
        self.durable = self.notes.as_ref().map(Notes::applied).unwrap_or_default();
    }

    /// The store has durably imported an image with these notes.
    pub fn imported(&mut self, notes: Notes<R>) {
        self.notes = Some(notes);
        self.synced();
        self.skip_applied();
    }

    fn skip_applied(&mut self) {
        while let Some(first) = self.queue.front()
            && self.has_reached(first.index)
        {
            self.backlog_bytes -= entry_bytes(&first.command);
            self.queue.pop_front();
        }
    }

    /// Gives the store's contents up, because they are damaged or wrong. The member then needs an image that reaches both
    /// the store's index and `at_least`. Call it between two tasks of the store.
    pub fn discard(&mut self, at_least: Index) {
        let applied = self.notes.take().map(|notes| notes.applied());
        self.installed = (self.installed.max(at_least)).max(applied.unwrap_or_default());
        self.durable = Index(0);
    }

    /// Asks for the log to be cut now, as far as possible. The request ends when the protocol refuses it.
    pub fn hurry_cut(&mut self) {
        self.cut.hurry();
    }

    /// Whether [`Applier::commands`] returns any.
    pub fn has_commands(&self) -> bool {
        self.cut.is_due(&self.limits, self.durable)
    }

    /// The commands that cut the log. Submit them to the protocol in this order.
    pub fn commands(&mut self) -> Vec<Command<Ordered<C>>> {
        self.cut.commands(&self.limits, self.durable)
    }
}
