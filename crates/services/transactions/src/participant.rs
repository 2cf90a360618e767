//! The participant in transactions: a store of any kind, on a thread of its own.

mod listing;

pub(crate) use listing::Listing;

use crate::findings::Findings;
use crate::names::Names;
use crate::reasons::Reasons;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::protocol::driver::{Handle, TrySubmitError};
use quorate::protocol::views::{self, Views};
use quorate::task::{self, SpawnBoxed};
use quorate_commit::external::{self, External};
use quorate_commit::{Command, Commit, Decision, TxnId, Vote};
use std::collections::{BTreeMap, HashSet};
use std::error::Error;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// Two-phase commit over work that is opaque to it.
pub type Machine = Commit<Bytes>;

/// The state machine of one member, with support for membership changes.
pub type Member = Views<Machine>;

/// The machine that a member runs. It has the messages and records of [`Member`], and takes the same steps unless the
/// participant [outlives its member](Participant::outlives_member).
pub(crate) type Running = Views<External<Bytes>>;

/// Questions that may wait for a participant. One that finds no room is answered with no.
const QUESTIONS_MAX: usize = 16 << 10;

/// Transactions whose decision may wait for a participant: more than a member takes part in at a time, and than prepare
/// requests wait. An abort without a vote is output only once, so none may be lost for lack of room.
const DECISIONS_MAX: usize = 128 << 10;

/// Why a question is answered with no that finds no room.
const OVERLOADED: &str = "too many transactions wait for its store";

/// The reason for a no vote on an id that the store already has from a release without [names](crate::names).
const ID_IN_USE: &str = "its store has an unresolved transaction with the same id";

/// The number of instructions that a participant is given before it is notified that it may write to its disk.
const INSTRUCTIONS_AT_ONCE: usize = 256;

/// A fatal error of a participant.
pub type ParticipantError = Box<dyn Error + Send + Sync>;

/// A store that takes part in transactions. Its functions are called one after another, on a thread that it has for
/// itself: they may block.
///
/// # What must be durable when
///
/// | after calling | the store must, despite any later crash, |
/// |---|---|
/// | [`Voter::yes`] | be able to commit, and to abort; keep others from what it has locked; and name the transaction in [`in_doubt`](Participant::in_doubt) after a restart |
/// | [`Voter::no`] | nothing: as if it had not been asked |
/// | [`Done::say`], [`Done::contradicted`] | never need the decision again |
///
/// A store that writes to the node's own record log ([`quorate::Node::log`]) may vote yes as soon as it has
/// *appended* what it prepared: the log makes nothing durable before what was appended earlier, so the vote's own
/// record, and the vote, come after it. One sync is enough for both.
///
/// # Idempotence
///
/// After a yes vote, `commit` or `abort` is called at least once, and again until the store calls `Done::say`, also
/// after a restart. While the vote is pending, `abort` is called once, and once more if the vote turns out to be yes: a
/// store that cannot apply it must retry by itself, fail, or be [listed again](crate::Options::list_interval). For a transaction that is no longer prepared, the
/// store does nothing and reports done, unless it knows that the transaction has ended [otherwise](Done::contradicted). `prepare` is called once; it can be called again only after a no vote, an abort or a restart, if the
/// network duplicates the prepare request. It is never called for a transaction that the store has listed as in doubt, unless an abort came between.
///
/// # A store that outlives its member
///
/// A new member may take over the store of one that was lost. It asks the other members about the transactions in doubt,
/// and never guesses: a transaction whose decision no member knows stays prepared, and is
/// [unresolved](crate::Transactions::unresolved). So does a transaction of another cluster: the ids that such a store gets have a
/// tag of the cluster in their epoch. Keep all three fields of an id, or its text.
///
/// A database on another machine can finish a prepare after the connection has failed, or after its member has crashed. For such a
/// store, vote no after any error, and set [`Options::list_interval`](crate::Options::list_interval).
pub trait Participant: Send + 'static {
    /// Whether the store can survive the loss of its member's data directory, as a database on another machine does.
    ///
    /// With `false` the member needs no operator: it aborts a prepared transaction of which it has no record, and commits one
    /// whose coordinator was removed if all remaining participants have voted yes. So a coordinator whose own store
    /// outlives it runs all transactions with such a member in the [non-blocking](crate::Mode::NonBlocking) mode.
    fn outlives_member(&self) -> bool {
        true
    }

    /// The prepared transactions whose outcome the store does not know. Only the default of
    /// [`try_in_doubt`](Participant::try_in_doubt) calls this method.
    fn in_doubt(&mut self) -> Vec<TxnId>;

    /// [`in_doubt`](Participant::in_doubt) for a store that may be unreachable. Called at the start, before any instruction,
    /// and then at the [`list_interval`](crate::Options::list_interval).
    ///
    /// # Errors
    ///
    /// If the list cannot be read. The member reports the finding `participant_unready` until a call succeeds. Meanwhile it
    /// repeats the call every second, and votes no.
    fn try_in_doubt(&mut self) -> Result<Vec<TxnId>, ParticipantError> {
        Ok(self.in_doubt())
    }

    /// Checks that `work` can be committed, locks the data that must not change until then, and votes: now or later, on
    /// any thread. `work` is the caller's input for this member: an encoded [`Work`](crate::Work), or the bytes that were
    /// given to [`run_opaque`](crate::Transactions::run_opaque).
    ///
    /// A store should not wait for the locks of another transaction: the two might deadlock.
    fn prepare(&mut self, txn: TxnId, work: Bytes, vote: Voter);

    /// Applies the prepared changes, and releases their locks.
    fn commit(&mut self, txn: TxnId, done: Done);

    /// Discards the prepared changes, and releases their locks.
    fn abort(&mut self, txn: TxnId, done: Done);

    /// Flushes buffered writes: called when no instruction is waiting, or after a full batch of them. Returns the delay
    /// after which to call it again if no instruction arrives.
    ///
    /// # Errors
    ///
    /// If the store cannot continue: it gets no further calls, and
    /// [`Transactions::stopped`](crate::Transactions::stopped) returns.
    fn idle(&mut self) -> Result<Option<Duration>, ParticipantError> {
        Ok(None)
    }
}

/// The way back to the machine.
#[derive(Clone)]
struct Answers {
    /// `None` if the member has lost its records, and runs no machine.
    handle: Option<Handle<Running>>,
    findings: Arc<Findings>,
    names: Arc<Names>,
    runtime: tokio::runtime::Handle,
    /// The transactions that the participant was asked to prepare, and has neither refused nor carried out.
    stages: Arc<Mutex<BTreeMap<TxnId, Stage>>>,
}

/// The progress of a transaction at the participant.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The vote is pending.
    Asked,
    /// The vote was yes.
    Promised,
    /// The vote was yes, and an abort has followed.
    Aborting,
}

impl Answers {
    fn vote(&self, txn: TxnId, vote: Vote) {
        let mut stages = self.stages.lock();
        if vote == Vote::Yes {
            stages.insert(txn, Stage::Promised);
        } else if stages.get(&txn) == Some(&Stage::Asked) {
            stages.remove(&txn);
        }
        drop(stages);
        self.submit(Command::Prepared { txn, vote });
    }

    fn note_abort(&self, txn: TxnId) {
        if let Some(stage @ Stage::Promised) = self.stages.lock().get_mut(&txn) {
            *stage = Stage::Aborting;
        }
    }

    fn done(&self, txn: TxnId) {
        let mut stages = self.stages.lock();
        if stages.get(&txn) != Some(&Stage::Asked) {
            stages.remove(&txn);
        }
        drop(stages);
        self.submit(Command::Done { txn });
    }

    /// Votes again whenever the members have changed: while they do, the machine hears nothing.
    async fn repeat_votes(self, mut entered: watch::Receiver<u64>) {
        while entered.changed().await.is_ok() {
            let mut promised = self.stages.lock().clone();
            promised.retain(|_, stage| *stage != Stage::Asked);
            for txn in promised.into_keys() {
                let vote = Vote::Yes;
                self.submit(Command::Prepared { txn, vote });
            }
        }
    }

    /// Hands over without waiting, whatever thread this is.
    fn submit(&self, command: Command<Bytes>) {
        let Some(handle) = &self.handle else { return };
        let command = views::Command::Part(external::Command::Commit(command));
        if let Err(TrySubmitError::Full) = handle.try_submit(command.clone()) {
            let handle = handle.clone();
            // An error means that the node has stopped: it asks again at its next start.
            self.runtime
                .spawn_boxed(async move { handle.submit(command).await });
        }
    }
}

/// The handle for voting on a prepare request. Dropping it without a vote is a no vote.
#[must_use]
pub struct Voter {
    txn: TxnId,
    answers: Answers,
    reasons: Arc<Reasons>,
    is_open: bool,
}

impl Voter {
    fn new(txn: TxnId, answers: &Answers, reasons: &Arc<Reasons>) -> Self {
        Voter {
            txn,
            answers: answers.clone(),
            reasons: reasons.clone(),
            is_open: true,
        }
    }

    /// Votes yes: the participant can commit, whatever happens. See [`Participant`].
    pub fn yes(mut self) {
        self.vote(Vote::Yes);
    }

    /// Votes no, with a reason for the transaction's caller.
    pub fn no(mut self, reason: &str) {
        self.reasons.tell(self.txn, reason);
        self.vote(Vote::No);
    }

    fn vote(&mut self, vote: Vote) {
        self.is_open = false;
        self.answers.vote(self.txn, vote);
    }
}

impl Drop for Voter {
    fn drop(&mut self) {
        if self.is_open {
            self.vote(Vote::No);
        }
    }
}

/// The handle for acknowledging a decision. If it is dropped unused, the decision is delivered again; but see
/// [`Participant`] about an abort while the vote is pending.
#[must_use]
pub struct Done {
    txn: TxnId,
    /// Whether `txn` is the store's name of a transaction that an operator has decided without the machine.
    is_unmanaged: bool,
    /// The store's name of the transaction.
    name: TxnId,
    decision: Decision,
    answers: Answers,
}

impl Done {
    /// Acknowledges that the decision has been applied durably.
    pub fn say(self) {
        match self.is_unmanaged {
            true => self.answers.findings.remove_unmanaged(self.txn),
            false => self.answers.done(self.txn),
        }
    }

    /// Reports that the decision cannot be applied, because the transaction has already ended the other way in the store. A
    /// database can lose a prepared transaction in a failover, or an administrator can end it. The transaction is then not atomic,
    /// and no protocol can repair that.
    ///
    /// The member reports the finding `transaction_contradicted` with the transaction and `reason`, also after a restart, until an
    /// operator [clears](crate::Transactions::clear_contradiction) it. This call blocks until the finding is on disk, and then
    /// acknowledges the decision. If the write fails, it does not, so that the decision is delivered again.
    pub fn contradicted(self, reason: &str) {
        let (txn, contradictions) = (self.name, &self.answers.findings.contradictions);
        match contradictions.record(txn, self.decision, reason) {
            Ok(()) => self.say(),
            Err(error) => {
                tracing::error!(%txn, %error, "cannot save the finding about a transaction")
            }
        }
    }
}

/// An instruction from the machine to its resource.
pub(crate) enum Instruction {
    Prepare {
        txn: TxnId,
        work: Bytes,
    },
    Commit(TxnId),
    Abort(TxnId),
    /// An operator's decision on a transaction that the machine does not handle, by the store's name of it.
    Resolve(TxnId, Decision),
}

/// Instructions that were given and not yet taken.
#[derive(Default)]
struct Waiting {
    questions: usize,
    /// Transactions whose decision is the last that waits of them: telling it again would say nothing.
    decided: HashSet<TxnId>,
}

impl Waiting {
    /// Notes an instruction that is given; `false` if it is not to be.
    fn admit(&mut self, instruction: &Instruction) -> bool {
        match instruction {
            Instruction::Prepare { txn, .. } => {
                let has_room = self.questions < QUESTIONS_MAX;
                if has_room {
                    self.questions += 1;
                    self.decided.remove(txn);
                }
                has_room
            }
            Instruction::Commit(txn) | Instruction::Abort(txn) => {
                let repeats = self.decided.contains(txn);
                let has_room = self.decided.len() < DECISIONS_MAX;
                if !repeats && !has_room {
                    tracing::error!("the participant is too slow: a decision is dropped");
                }
                has_room && self.decided.insert(*txn)
            }
            Instruction::Resolve(..) => true,
        }
    }

    fn taken(&mut self, instruction: &Instruction) {
        match instruction {
            Instruction::Prepare { .. } => self.questions -= 1,
            Instruction::Commit(txn) | Instruction::Abort(txn) => {
                self.decided.remove(txn);
            }
            Instruction::Resolve(..) => {}
        }
    }
}

/// The machine's end: instructions go in without waiting.
pub(crate) struct Instructions {
    sender: Sender<Instruction>,
    waiting: Arc<Mutex<Waiting>>,
    refuse: Arc<OnceLock<Refuse>>,
}

/// Votes no for a participant.
type Refuse = Box<dyn Fn(TxnId) + Send + Sync>;

/// The participant's end.
pub(crate) struct Instructed {
    receiver: Receiver<Instruction>,
    waiting: Arc<Mutex<Waiting>>,
    /// Known once the machine runs, and nothing waits before.
    refuse: Arc<OnceLock<Refuse>>,
}

impl Instructions {
    pub(crate) fn new() -> (Self, Instructed) {
        let (sender, receiver) = channel();
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let refuse = Arc::new(OnceLock::new());
        let instructed = Instructed {
            receiver,
            waiting: waiting.clone(),
            refuse: refuse.clone(),
        };
        let instructions = Instructions {
            sender,
            waiting,
            refuse,
        };
        (instructions, instructed)
    }

    pub(crate) fn give(&self, instruction: Instruction) {
        let admitted = self.waiting.lock().admit(&instruction);
        if admitted {
            if self.sender.send(instruction).is_err() {
                tracing::error!("the participant has stopped: an instruction is dropped");
            }
        } else if let Instruction::Prepare { txn, .. } = instruction
            && let Some(refuse) = self.refuse.get()
        {
            refuse(txn);
        }
    }
}

impl Instructed {
    /// The next one, at the latest after `max_wait`.
    fn next(&self, max_wait: Option<Duration>) -> Result<Instruction, RecvTimeoutError> {
        let next = match max_wait {
            None => self
                .receiver
                .recv()
                .map_err(|_| RecvTimeoutError::Disconnected),
            Some(max_wait) => self.receiver.recv_timeout(max_wait),
        };
        next.inspect(|instruction| self.waiting.lock().taken(instruction))
    }

    /// The next one, if there is one.
    fn try_next(&self) -> Option<Instruction> {
        let next = self.receiver.try_recv().ok();
        next.inspect(|instruction| self.waiting.lock().taken(instruction))
    }
}

/// Runs `participant` on a thread until the machine has stopped. The returned channel closes when the participant is dropped.
#[expect(
    clippy::too_many_arguments,
    reason = "each is a separate part of a member"
)]
pub(crate) fn run(
    participant: impl Participant,
    instructions: Instructed,
    handle: Option<Handle<Running>>,
    reasons: Arc<Reasons>,
    findings: Arc<Findings>,
    mut listing: Listing,
    entered: watch::Receiver<u64>,
    tasks: &task::Tasks,
) -> std::io::Result<watch::Receiver<()>> {
    let (running, ended) = watch::channel(());
    let answers = Answers {
        handle,
        names: findings.names().clone(),
        findings,
        runtime: tokio::runtime::Handle::current(),
        stages: Arc::default(),
    };
    tasks.spawn("repeated votes", answers.clone().repeat_votes(entered));
    instructions.refuse.get_or_init(|| {
        let (answers, reasons) = (answers.clone(), reasons.clone());
        Box::new(move |txn| Voter::new(txn, &answers, &reasons).no(OVERLOADED))
    });
    let work = Box::new(move || {
        let mut participant = participant;
        let mut list = || participant.try_in_doubt();
        if listing
            .run(&mut list, &instructions, &answers, &reasons)
            .is_some()
            && let Err(error) = serve(&mut participant, listing, &instructions, &answers, &reasons)
        {
            tracing::error!(error, "the participant has stopped after an error");
        }
    });
    tasks.spawn_thread_holding("participant", work, Box::new(running))?;
    Ok(ended)
}

fn serve(
    participant: &mut impl Participant,
    mut listing: Listing,
    instructions: &Instructed,
    answers: &Answers,
    reasons: &Arc<Reasons>,
) -> Result<(), ParticipantError> {
    let carry_out = |participant: &mut _, instruction| {
        carry_out(participant, instruction, answers, reasons);
    };
    let mut rest = participant.idle()?;
    loop {
        match instructions.next(rest.into_iter().chain(listing.due_in()).min()) {
            Ok(instruction) => carry_out(participant, instruction),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        for _ in 1..INSTRUCTIONS_AT_ONCE {
            // With a slow store, a batch could delay the listing for minutes.
            if listing.is_due() {
                break;
            }
            match instructions.try_next() {
                Some(instruction) => carry_out(participant, instruction),
                None => break,
            }
        }
        if listing.is_due() {
            let mut list = || participant.try_in_doubt();
            let Some(aborted) = listing.run(&mut list, instructions, answers, reasons) else {
                return Ok(());
            };
            for txn in aborted {
                carry_out(participant, Instruction::Abort(txn));
            }
        }
        rest = participant.idle()?;
    }
}

fn carry_out(
    participant: &mut impl Participant,
    instruction: Instruction,
    answers: &Answers,
    reasons: &Arc<Reasons>,
) {
    let Answers {
        names,
        findings,
        stages,
        ..
    } = answers;
    let (txn, decision, is_unmanaged) = match instruction {
        Instruction::Prepare { txn, work } => {
            let vote = Voter::new(txn, answers, reasons);
            // After a restart, the record of a yes vote would make the other transaction look like this one.
            if findings.is_unmanaged(txn) {
                return vote.no(ID_IN_USE);
            }
            // A copy of the request can overtake the vote that is repeated after a restart. If the store prepared the work
            // again after the commit, it would apply it twice.
            let mut stages = stages.lock();
            if stages.get(&txn) == Some(&Stage::Promised) {
                drop(stages);
                return vote.yes();
            }
            stages.insert(txn, Stage::Asked);
            drop(stages);
            return participant.prepare(names.assign(txn), work, vote);
        }
        Instruction::Commit(txn) => (txn, Decision::Commit, false),
        Instruction::Abort(txn) => {
            answers.note_abort(txn);
            (txn, Decision::Abort, false)
        }
        Instruction::Resolve(name, decision) => (name, decision, true),
    };
    let name = if is_unmanaged { txn } else { names.name(txn) };
    let done = Done {
        txn,
        is_unmanaged,
        name,
        decision,
        answers: answers.clone(),
    };
    match decision {
        // The machine means the transaction that was refused because of this name, not the one that the store has.
        _ if !is_unmanaged && findings.is_unmanaged(name) => done.say(),
        Decision::Commit => participant.commit(name, done),
        Decision::Abort => participant.abort(name, done),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::contradictions::Contradictions;
    use crate::members::Members;
    use quorate::protocol::View;
    use quorate::{GroupId, Node, NodeId, NodeOptions};

    fn txn(number: u64) -> TxnId {
        TxnId {
            coordinator: NodeId(1),
            epoch: 1,
            number,
        }
    }

    fn ask(number: u64) -> Instruction {
        let work = Bytes::new();
        let txn = txn(number);
        Instruction::Prepare { txn, work }
    }

    fn taken(instructed: &Instructed) -> Vec<(char, u64)> {
        let all = std::iter::from_fn(|| instructed.try_next());
        let all = all.map(|instruction| match instruction {
            Instruction::Prepare { txn, .. } => ('p', txn.number),
            Instruction::Commit(txn) => ('c', txn.number),
            Instruction::Abort(txn) => ('a', txn.number),
            Instruction::Resolve(txn, _) => ('r', txn.number),
        });
        all.collect()
    }

    /// A participant that does nothing for a while: what waits has a limit, and no abort is lost.
    #[test]
    fn questions_find_no_room_and_decisions_do() {
        let (instructions, instructed) = Instructions::new();
        let (refused, refusals) = channel();
        let refuse: Refuse = Box::new(move |txn| refused.send(txn).expect("it is open"));
        assert!(instructed.refuse.set(refuse).is_ok());
        let max = QUESTIONS_MAX as u64;
        for number in 1..=max + 2 {
            instructions.give(ask(number));
        }
        for _ in 0..3 {
            for number in 1..=max {
                instructions.give(Instruction::Abort(txn(number)));
            }
        }
        assert_eq!(
            refusals.try_iter().collect::<Vec<_>>(),
            [txn(max + 1), txn(max + 2)]
        );
        let questions = (1..=max).map(|number| ('p', number));
        let aborts = (1..=max).map(|number| ('a', number));
        assert_eq!(
            taken(&instructed),
            questions.chain(aborts).collect::<Vec<_>>()
        );
        instructions.give(ask(1));
        instructions.give(Instruction::Commit(txn(1)));
        assert_eq!(taken(&instructed), [('p', 1), ('c', 1)], "there is room");
    }

    /// A store that has prepared one transaction, and counts the requests for more.
    struct Counting(usize);

    impl Participant for Counting {
        fn in_doubt(&mut self) -> Vec<TxnId> {
            vec![txn(1)]
        }

        fn prepare(&mut self, _: TxnId, _: Bytes, vote: Voter) {
            self.0 += 1;
            vote.yes();
        }

        fn commit(&mut self, _: TxnId, _: Done) {}

        fn abort(&mut self, _: TxnId, _: Done) {}
    }

    /// The surroundings of a participant, without a machine.
    pub(crate) struct Detached(Answers, Arc<Reasons>);

    impl Detached {
        pub(crate) fn new(node: &Node, group: GroupId) -> Self {
            let me = node.id();
            let contradictions = Contradictions::load(node, group).unwrap();
            let findings = Arc::new(Findings::new(me, Names::new(None), contradictions));
            let members = Arc::new(Members::new(me, View::new(0, [me])));
            let reasons = Reasons::new(node.transport().clone(), group, members, true);
            let answers = Answers {
                handle: None,
                names: findings.names().clone(),
                findings,
                runtime: tokio::runtime::Handle::current(),
                stages: Arc::default(),
            };
            Detached(answers, Arc::new(reasons))
        }

        pub(crate) fn voter(&self, txn: TxnId) -> Voter {
            Voter::new(txn, &self.0, &self.1)
        }

        pub(crate) fn abort(&self, participant: &mut impl Participant, txn: TxnId) {
            carry_out(participant, Instruction::Abort(txn), &self.0, &self.1);
        }

        /// The reason of the no vote on `txn`.
        pub(crate) fn refusal(&self, txn: TxnId) -> Option<String> {
            self.1.take(txn, txn.coordinator)
        }
    }

    #[tokio::test]
    async fn a_prepared_transaction_is_not_prepared_again() {
        let (temp, me, group) = (tempfile::tempdir().unwrap(), NodeId(1), GroupId(1));
        let options = NodeOptions::new("bank", me, [(me, "127.0.0.1:0")], temp.path());
        let node = Node::open(options).await.unwrap();
        let Detached(answers, reasons) = Detached::new(&node, group);
        let mut store = Counting(0);
        for txn in store.in_doubt() {
            answers.vote(txn, Vote::Yes);
        }
        for (number, requests) in [(1, 0), (2, 1)] {
            carry_out(&mut store, ask(number), &answers, &reasons);
            assert_eq!(store.0, requests);
        }
        node.shutdown().await.unwrap();
    }

    #[test]
    fn a_decision_is_told_again_after_a_second_question() {
        let (instructions, instructed) = Instructions::new();
        let abort = || Instruction::Abort(txn(1));
        for instruction in [ask(1), abort(), abort(), ask(1), abort()] {
            instructions.give(instruction);
        }
        let order = [('p', 1), ('a', 1), ('p', 1), ('a', 1)];
        assert_eq!(taken(&instructed), order);
        instructions.give(abort());
        assert_eq!(taken(&instructed), [('a', 1)]);
    }
}
