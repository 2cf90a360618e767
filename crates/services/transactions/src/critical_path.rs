//! The critical path of a transaction: the chain of messages and syncs that led to its outcome.
//!
//! The event logs of all members say what happened, and the machine says which step waited for which. So no host's
//! clock is needed. The path leads from the reported outcome back to the sync that it waited for, the step that
//! promised it, the message that caused the step, the sync that this waited for, and so on, until a caller's command.
//! Of several votes the last one causes the decision, so the path follows that vote.
//!
//! A member's messages to itself and its exchanges with its resource are on the path, but do not count as messages. A
//! promise that waits only because earlier records of other steps are not durable yet is counted separately: the
//! protocol does not require that wait, but the order of a member's records does.

use crate::replay::History;
use quorate::Wire;
use quorate::protocol::driver::{Divergence, DrivenMachine, Moment, Replayer};
use quorate::protocol::machine::{
    EffectQueue, Effects, Environment, Event, Machine, NodeId, Promise, Ticks,
};
use quorate::protocol::views::{self as views, Views};
use quorate_commit::{
    Command, Commit, Message, Mode, Outcome, Output, RequestId, Timer, TxnId, Work,
};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

/// A recorded transaction.
#[derive(Clone, Debug, Serialize)]
pub struct TransactionPath {
    /// The coordinator's identifier of the transaction, such as `n1.2.35`: member, incarnation, number.
    pub transaction: String,
    /// The caller's request identifier.
    pub request: u64,
    /// Whether the transaction is decided by consensus.
    pub non_blocking: bool,
    /// The outcome reported to the caller; `None` if the recording ends earlier, or the coordinator crashed.
    pub committed: Option<bool>,
    /// The path from the caller's command to the report of the outcome.
    pub told: Option<Path>,
    /// The longest path to a resource's instruction to commit, if the transaction committed.
    pub carried_out: Option<Path>,
    /// The number of the transaction's messages between members, on a critical path or not.
    pub messages: u64,
}

/// A causal chain: each hop is caused by the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Path {
    /// The hops, earliest first.
    pub hops: Vec<Hop>,
}

/// One element of a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Hop {
    /// A member handled an input, or gave an output to its application.
    Step {
        /// The member.
        member: u32,
        /// A description of the step.
        what: String,
    },
    /// A message arrived.
    Message {
        /// The sender.
        from: u32,
        /// The receiver.
        to: u32,
        /// A description of the message.
        what: String,
    },
    /// A wait for records to become durable.
    Sync {
        /// The member that synced.
        member: u32,
        /// Whether the preceding step wrote any of the records. If not, it waited only for those of other steps.
        own: bool,
    },
    /// A timer fired.
    Timer {
        /// The member whose timer fired.
        member: u32,
        /// A description of the timer.
        what: String,
    },
}

impl Path {
    /// The number of messages between members on the path.
    pub fn messages(&self) -> usize {
        let is_message = |hop: &&Hop| matches!(hop, Hop::Message { .. });
        self.hops.iter().filter(is_message).count()
    }

    /// The number of syncs on the path in which a step waited for its own records.
    pub fn syncs(&self) -> usize {
        let is_sync = |hop: &&Hop| matches!(hop, Hop::Sync { own: true, .. });
        self.hops.iter().filter(is_sync).count()
    }

    /// The number of syncs on the path in which a step waited only for the records of other steps.
    pub fn waits(&self) -> usize {
        let is_wait = |hop: &&Hop| matches!(hop, Hop::Sync { own: false, .. });
        self.hops.iter().filter(is_wait).count()
    }

    /// Whether the path contains a timeout, caused by a loss or a delay.
    pub fn has_timers(&self) -> bool {
        let is_timer = |hop: &Hop| matches!(hop, Hop::Timer { .. });
        self.hops.iter().any(is_timer)
    }
}

/// A member's configuration at the time of the recording, and its event logs from its first start on.
pub type MemberLogs<'a, W> = (&'a views::Config<Commit<W>>, &'a [PathBuf]);

/// The transactions that `members` have recorded, ordered by identifier.
///
/// If the logs have aborts or restarts of a release up to 0.9, they are read with the [default configuration](crate::member_config).
///
/// # Errors
///
/// If a log cannot be read, or its replay diverges.
pub fn transactions<'a, W: Work + Wire>(
    members: impl IntoIterator<Item = MemberLogs<'a, W>>,
) -> Result<Vec<TransactionPath>, Divergence> {
    let members = Vec::from_iter(members);
    let recorded = match read(&members) {
        Err(differs @ Divergence::Effects { .. }) => {
            read_with_earlier(&members).unwrap_or(Err(differs))
        }
        result => result,
    };
    recorded.map(Recorded::finish)
}

fn read<W: Work + Wire>(members: &[MemberLogs<'_, W>]) -> Result<Recorded, Divergence> {
    let mut recorded = Recorded::default();
    for &(config, logs) in members {
        let mut reader = Reader::new(config.id, &mut recorded);
        let mut replayer = Replayer::<Views<Commit<W>>>::new(config, logs);
        while let Some(moment) = replayer.advance()? {
            reader.read(moment);
        }
    }
    Ok(recorded)
}

/// Reads logs of which some are from a release up to 0.9. Returns `None` if no log seems to be.
fn read_with_earlier<W: Work + Wire>(
    members: &[MemberLogs<'_, W>],
) -> Option<Result<Recorded, Divergence>> {
    let (mut recorded, mut has_earlier) = (Recorded::default(), false);
    for &(config, logs) in members {
        let history = History::<W>::new(config.id, config.founders.iter().copied(), logs);
        let ends = history.best_attempt().ends;
        has_earlier |= ends.iter().any(|end| *end > 0);
        let mut reader = Reader::new(config.id, &mut recorded);
        let attempt = history.attempt(ends, &mut |moment| reader.read(moment));
        if let Err(divergence) = attempt.result {
            return has_earlier.then_some(Err(divergence));
        }
    }
    has_earlier.then_some(Ok(recorded))
}

/// A step: the index of its member, and its index among that member's steps.
type At = (usize, usize);

/// When something left a step: at once, or after a sync.
#[derive(Clone, Copy, Debug)]
struct Release {
    step: At,
    synced: bool,
}

/// What identifies a message: sender, receiver, and a hash of the content.
type Key = (NodeId, NodeId, u64);

#[derive(Debug)]
enum Cause {
    /// A caller, or the start of the process.
    Environment,
    Message(Key, String),
    /// An output of the member to its own resource.
    Resource(Release),
    /// A timer, with the step that armed it.
    Timer(At, String),
}

#[derive(Debug)]
struct Step {
    what: String,
    cause: Cause,
    /// Whether it wrote records.
    writes: bool,
}

/// What is said to whom about a transaction.
#[derive(Debug)]
struct Told {
    release: Release,
    what: String,
}

#[derive(Debug)]
struct Transaction {
    request: RequestId,
    mode: Mode,
    finished: Option<(Told, bool)>,
    commits: Vec<Told>,
    messages: u64,
}

#[derive(Debug, Default)]
struct Recorded {
    members: Vec<NodeId>,
    steps: Vec<Vec<Step>>,
    /// Of equal messages the first receipt is taken for that of the first one.
    sends: HashMap<Key, VecDeque<Release>>,
    transactions: BTreeMap<TxnId, Transaction>,
    /// Messages about transactions; a participant's log may be read before the coordinator's.
    messages: HashMap<TxnId, u64>,
    commits: Vec<(TxnId, Told)>,
}

/// What has yet to leave a member, as the steps that asked for it.
#[derive(Debug, Default)]
struct Due {
    /// So many of the latest step's, at once.
    immediate: usize,
    promised: VecDeque<usize>,
}

/// Reads the log of one member.
struct Reader<'a, M: Machine> {
    recorded: &'a mut Recorded,
    slot: usize,
    id: NodeId,
    queue: EffectQueue<Views<M>>,
    /// For others, and for the member itself.
    due: [Due; 2],
    /// Whether what leaves has waited for a sync.
    synced: bool,
    /// Records that are known to be durable, over all starts of the member.
    durable: u64,
    /// What the resource was told last of a transaction.
    prepare: HashMap<TxnId, Release>,
    decide: HashMap<TxnId, Release>,
    armed: HashMap<views::Timer<Timer>, usize>,
    /// Of those that are begun and have no identity yet.
    modes: HashMap<RequestId, Mode>,
}

impl<'a, W: Work + Wire, M> Reader<'a, M>
where
    M: DrivenMachine<Command = Command<W>, Message = Message<W>, Timer = Timer, Output = Output<W>>,
{
    fn new(id: NodeId, recorded: &'a mut Recorded) -> Self {
        let slot = recorded.members.len();
        recorded.members.push(id);
        recorded.steps.push(Vec::new());
        Reader {
            recorded,
            slot,
            id,
            queue: EffectQueue::new(id),
            due: Default::default(),
            synced: false,
            durable: 0,
            prepare: HashMap::new(),
            decide: HashMap::new(),
            armed: HashMap::new(),
            modes: HashMap::new(),
        }
    }

    fn read(&mut self, moment: Moment<Views<M>>) {
        match moment {
            Moment::Started { found, .. } => self.start(found),
            Moment::Stepped { event, effects } => self.step(event, effects),
            Moment::Durable { records } => {
                // The replayer has seen to it that these are written.
                let synced = records - self.durable;
                self.durable = records;
                self.synced = true;
                self.leave(|queue, reader| queue.synced(synced, reader));
                self.synced = false;
            }
        }
    }

    /// What was not released before will not be.
    fn start(&mut self, found: u64) {
        self.queue = EffectQueue::new(self.id);
        self.due = Default::default();
        self.durable = found;
        self.prepare.clear();
        self.decide.clear();
        self.armed.clear();
        self.modes.clear();
    }

    fn step(&mut self, event: Option<Event<Views<M>>>, mut fx: Effects<Views<M>>) {
        let (what, cause) = match event {
            None => ("starts".to_owned(), Cause::Environment),
            Some(Event::Command(views::Command::Part(command))) => self.commanded(command),
            Some(Event::Receive {
                from,
                message: views::Message::Part { message, .. },
            }) => {
                let key = (from, self.id, hash(&message));
                (String::new(), Cause::Message(key, said(&message)))
            }
            // The members change.
            Some(Event::Command(_) | Event::Receive { .. }) => (String::new(), Cause::Environment),
            Some(Event::Timeout(timer)) => {
                let cause = match self.armed.remove(&timer) {
                    Some(step) => Cause::Timer((self.slot, step), format!("{timer:?}")),
                    None => Cause::Environment,
                };
                (String::new(), cause)
            }
        };
        self.recorded.steps[self.slot].push(Step {
            what,
            cause,
            writes: !fx.records().is_empty(),
        });
        self.leave(|queue, reader| queue.carry_out(&mut fx, reader));
    }

    /// The latest step.
    fn latest(&self) -> usize {
        self.recorded.steps[self.slot].len().saturating_sub(1)
    }

    fn leave(&mut self, act: impl FnOnce(&mut EffectQueue<Views<M>>, &mut Self)) {
        let mut queue = std::mem::replace(&mut self.queue, EffectQueue::new(self.id));
        act(&mut queue, self);
        while let Some(Event::Receive { message, .. }) = queue.next_own() {
            let release = self.left(true);
            if let views::Message::Part { message, .. } = message {
                self.sent(self.id, &message, release);
            }
        }
        self.queue = queue;
    }

    /// When the next thing left, to the member itself or to others.
    fn left(&mut self, own: bool) -> Release {
        let latest = self.latest();
        let due = &mut self.due[usize::from(own)];
        let (step, synced) = match due.immediate.checked_sub(1) {
            Some(rest) => {
                due.immediate = rest;
                (latest, false)
            }
            None => (due.promised.pop_front().unwrap_or(latest), self.synced),
        };
        Release {
            step: (self.slot, step),
            synced,
        }
    }

    /// What the application says, and why.
    fn commanded(&mut self, command: Command<W>) -> (String, Cause) {
        let because = |release: Option<&Release>| match release {
            Some(release) => Cause::Resource(*release),
            // Said again after a restart.
            None => Cause::Environment,
        };
        match command {
            Command::Begin { request, mode, .. } => {
                self.modes.insert(request, mode);
                ("a caller begins it".to_owned(), Cause::Environment)
            }
            Command::Ask { .. } => ("a caller asks".to_owned(), Cause::Environment),
            Command::Prepared { txn, vote } => {
                let what = format!("the resource has prepared: {vote:?}");
                (what, because(self.prepare.get(&txn)))
            }
            Command::Done { txn } => {
                let what = "the resource has carried it out".to_owned();
                (what, because(self.decide.get(&txn)))
            }
        }
    }

    fn sent(&mut self, to: NodeId, message: &Message<W>, release: Release) {
        let key = (self.id, to, hash(message));
        self.recorded
            .sends
            .entry(key)
            .or_default()
            .push_back(release);
        if to != self.id && !matches!(message, Message::Release { .. }) {
            *self.recorded.messages.entry(message.txn()).or_default() += 1;
        }
    }

    fn told(&mut self, output: &Output<W>, release: Release) {
        match output {
            Output::Begun { request, txn } => {
                let begun = Transaction {
                    request: *request,
                    mode: self.modes.remove(request).unwrap_or(Mode::Blocking),
                    finished: None,
                    commits: Vec::new(),
                    messages: 0,
                };
                // Repeated when a request is.
                self.recorded.transactions.entry(*txn).or_insert(begun);
            }
            Output::Rejected { request, .. } => {
                self.modes.remove(request);
            }
            Output::Finished { txn, outcome, .. } => {
                let (what, committed) = match outcome {
                    Outcome::Committed => ("the caller is told: committed", true),
                    Outcome::Aborted(_) => ("the caller is told: aborted", false),
                    Outcome::Unknown => return,
                };
                let told = Told {
                    release,
                    what: what.to_owned(),
                };
                if let Some(transaction) = self.recorded.transactions.get_mut(txn) {
                    transaction.finished.get_or_insert((told, committed));
                }
            }
            Output::Prepare { txn, .. } => {
                self.prepare.insert(*txn, release);
            }
            Output::Commit { txn } => {
                let what = "the resource is told to commit".to_owned();
                if self.decide.insert(*txn, release).is_none() {
                    let told = Told { release, what };
                    self.recorded.commits.push((*txn, told));
                }
            }
            Output::Abort { txn } => {
                self.decide.insert(*txn, release);
            }
        }
    }
}

impl<W: Work + Wire, M> Environment<Views<M>> for Reader<'_, M>
where
    M: DrivenMachine<Command = Command<W>, Message = Message<W>, Timer = Timer, Output = Output<W>>,
{
    fn effects(&mut self, effects: &Effects<Views<M>>) {
        let (id, latest) = (self.id, self.latest());
        let place = |promise: &Promise<_>| {
            usize::from(matches!(promise, Promise::Send { to, .. } if *to == id))
        };
        for promise in effects.immediate() {
            self.due[place(promise)].immediate += 1;
        }
        for promise in effects.promises() {
            self.due[place(promise)].promised.push_back(latest);
        }
    }

    fn arm(&mut self, timer: views::Timer<Timer>, _: Ticks) {
        self.armed.insert(timer, self.latest());
    }

    fn disarm(&mut self, timer: views::Timer<Timer>) {
        self.armed.remove(&timer);
    }

    fn write(&mut self, _: impl ExactSizeIterator<Item = views::Record<M>>) {}

    fn send(&mut self, to: NodeId, message: views::Message<M>) {
        let release = self.left(false);
        if let views::Message::Part { message, .. } = message {
            self.sent(to, &message, release);
        }
    }

    fn output(&mut self, output: views::Output<M>) {
        let release = self.left(false);
        if let views::Output::Part(output) = output {
            self.told(&output, release);
        }
    }
}

impl Recorded {
    fn finish(mut self) -> Vec<TransactionPath> {
        for (txn, told) in std::mem::take(&mut self.commits) {
            if let Some(transaction) = self.transactions.get_mut(&txn) {
                transaction.commits.push(told);
            }
        }
        for (txn, messages) in &self.messages {
            if let Some(transaction) = self.transactions.get_mut(txn) {
                transaction.messages = *messages;
            }
        }
        let sources = self.sources();
        let path = |told: &Told| self.path(told, &sources);
        let all = self.transactions.iter().map(|(txn, transaction)| {
            let paths = transaction.commits.iter().map(path);
            let length = |path: &Path| (path.messages() + path.syncs(), path.waits());
            TransactionPath {
                transaction: txn.to_string(),
                request: transaction.request.0,
                non_blocking: transaction.mode == Mode::NonBlocking,
                committed: transaction
                    .finished
                    .as_ref()
                    .map(|(_, committed)| *committed),
                told: transaction.finished.as_ref().map(|(told, _)| path(told)),
                carried_out: paths.max_by_key(length),
                messages: transaction.messages,
            }
        });
        all.collect()
    }

    /// Of each step that received a message, when that was sent. Nothing if the sender's log has it not.
    fn sources(&mut self) -> HashMap<At, Release> {
        let mut sends = std::mem::take(&mut self.sends);
        let mut sources = HashMap::new();
        for (slot, steps) in self.steps.iter().enumerate() {
            for (number, step) in steps.iter().enumerate() {
                let Cause::Message(key, _) = &step.cause else {
                    continue;
                };
                if let Some(release) = sends.get_mut(key).and_then(VecDeque::pop_front) {
                    sources.insert((slot, number), release);
                }
            }
        }
        sources
    }

    /// From what was told back to what nothing recorded has caused.
    fn path(&self, told: &Told, sources: &HashMap<At, Release>) -> Path {
        let mut hops = vec![Hop::Step {
            member: self.member(told.release.step),
            what: told.what.clone(),
        }];
        let mut next = Some(told.release);
        // No chain of causes is longer than all steps, unless logs are not of one run.
        let steps: usize = self.steps.iter().map(Vec::len).sum();
        for _ in 0..=steps {
            let Some(Release { step: at, synced }) = next else {
                break;
            };
            let member = self.member(at);
            let step = &self.steps[at.0][at.1];
            if synced {
                let own = step.writes;
                hops.push(Hop::Sync { member, own });
            }
            if !step.what.is_empty() {
                hops.push(Hop::Step {
                    member,
                    what: step.what.clone(),
                });
            }
            next = match &step.cause {
                Cause::Environment => None,
                Cause::Resource(release) => Some(*release),
                Cause::Timer(armed, what) => {
                    let what = what.clone();
                    hops.push(Hop::Timer { member, what });
                    Some(Release {
                        step: *armed,
                        synced: false,
                    })
                }
                Cause::Message(key, what) => {
                    if key.0 != key.1 {
                        hops.push(Hop::Message {
                            from: key.0.0,
                            to: key.1.0,
                            what: what.clone(),
                        });
                    }
                    sources.get(&at).copied()
                }
            };
        }
        hops.reverse();
        Path { hops }
    }

    fn member(&self, at: At) -> u32 {
        self.members[at.0].0
    }
}

fn hash<W: Work>(message: &Message<W>) -> u64 {
    let mut hasher = DefaultHasher::new();
    message.hash(&mut hasher);
    hasher.finish()
}

/// A message in a word or two.
fn said<W: Work>(message: &Message<W>) -> String {
    match message {
        Message::Prepare { .. } => "Prepare".to_owned(),
        Message::Voted { vote, .. } => format!("Voted {vote:?}"),
        Message::Decided { decision, .. } => format!("Decided {decision:?}"),
        Message::Acknowledged { .. } => "Acknowledged".to_owned(),
        Message::Forget { .. } => "Forget".to_owned(),
        Message::Inquire { .. } => "Inquire".to_owned(),
        Message::Answered { decision, .. } => format!("Answered {decision:?}"),
        Message::Release { .. } => "Release".to_owned(),
        Message::Consensus(message) => {
            let whole = format!("{message:?}");
            let name = whole.split([' ', '(']).next().unwrap_or_default();
            format!("Paxos {name}")
        }
    }
}

#[cfg(test)]
mod tests;
