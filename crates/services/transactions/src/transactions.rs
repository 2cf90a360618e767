//! Transactions on one member: two-phase commit, the local participant, and the callers.

use crate::callers::{Admission, Callers, Outcome, RunError, TransactionStatus};
use crate::contradictions::Contradictions;
use crate::findings::{Findings, ResolveError};
use crate::members::Members;
use crate::names::{ClusterId, Names};
use crate::outputs::Outputs;
use crate::participant::{self, Instruction, Instructions, Listing, Machine, Participant, Running};
use crate::reasons::Reasons;
use crate::spans;
use crate::{Options, Share, TransactionId, WORK_BYTES_MAX, Work};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::node::GroupError;
use quorate::protocol::driver::{Handle, TrySubmitError};
use quorate::protocol::{View, views};
use quorate::spans::Followed;
use quorate::task;
use quorate::{GroupId, Node, NodeId};
use quorate_commit::external::{self, External};
use quorate_commit::{self as commit, Command, Config, Decision, Mode, RequestId, TxnId};
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The groups that transactions use on a node; the same on all members.
#[derive(Clone, Copy, Debug)]
pub struct Groups {
    /// The group for two-phase commit.
    pub commit: GroupId,
    /// The group in which members send the reasons for their no votes.
    pub reasons: GroupId,
}

/// An error while starting transactions on a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The commit group could not be started.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The participant's thread could not be started.
    #[error("starting the participant's thread: {0}")]
    Thread(#[from] io::Error),
}

/// A handle to transactions on one member, which coordinates those of its callers and takes part in those of all
/// members. Cheap to clone; the clones share all state.
///
/// It runs until its [`Node`] is shut down; dropping it does not stop it. Its members are the founders of the cluster, or those of a replica
/// that [shares its members](quorate::Replica::share_members_with) with it.
#[derive(Clone)]
pub struct Transactions(Arc<Inner>);

struct Inner {
    node: Node,
    members: Arc<Members>,
    callers: Arc<Callers>,
    reasons: Arc<Reasons>,
    /// Held from the moment in which a request counts as open until the machine has it.
    handing: Arc<Mutex<()>>,
    /// `None` if the member has lost its records, so that only an operator instructs the participant.
    handle: Option<Handle<Running>>,
    /// This reference is weak, because the participant's thread ends when the instructions are dropped.
    instructions: Weak<Instructions>,
    findings: Arc<Findings>,
    settled: watch::Sender<u64>,
    participant: watch::Receiver<()>,
    traced: Arc<Followed<spans::Transaction>>,
}

/// The configuration of a member's [machine](crate::Member), as needed for a replay of its event log. `founders` is empty for
/// a member that joined later. Logs of 0.9 and earlier releases need [`replay`](crate::replay()).
pub fn member_config(
    id: NodeId,
    founders: impl IntoIterator<Item = NodeId>,
) -> views::Config<Machine> {
    let within = move |view: &View| config(view.name(id), view.names()).after_changes(view.number);
    views::Config {
        learn: commit::take_over,
        ..views::Config::new(id, founders, within)
    }
}

/// The configuration of the [machine](Machine) on member `id` of `members`, with ticks of ten milliseconds.
pub fn config(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Config {
    Config::new(id, members)
}

/// The configuration of the machine that `node` runs.
fn running_config(
    node: &Node,
    founders: &[NodeId],
    options: &Options,
    outlives_member: bool,
) -> views::Config<External<Bytes>> {
    let (id, tick, options) = (node.id(), node.options().tick, options.clone());
    let plain = member_config(id, founders.iter().copied()).within;
    let within = move |view: &View| {
        let mut config = external::Config::new(plain(view));
        options.apply(tick, &mut config.commit);
        config.outlives_member = outlives_member;
        config
    };
    views::Config {
        learn: external::take_over,
        ..views::Config::new(id, founders.iter().copied(), within)
    }
}

/// The interval at which a member that stops looks whether its open transactions have ended.
const FINISH_POLL: Duration = Duration::from_millis(5);

/// The interval at which a member that has started looks whether its earlier aborts are confirmed.
const CONFIRM_POLL: Duration = Duration::from_millis(20);

/// The limit to which that interval grows, because the confirmation may wait for a member that is down.
const CONFIRM_POLL_MAX: Duration = Duration::from_millis(500);

impl Transactions {
    /// Starts this member's part, with `participant` for the work that is for this member. Must be called within a
    /// tokio runtime, and before [`Node::connect`].
    ///
    /// A member that has [lost](Node::has_lost) its records of transactions, as in a restore, takes no part in them. If the
    /// participant [outlives its member](Participant::outlives_member), it starts nevertheless: the member reports the finding
    /// `transactions_lost`, and all transactions in doubt are [unresolved](Transactions::unresolved).
    ///
    /// # Errors
    ///
    /// If the group's records cannot be read, or are lost together with the participant's store.
    pub fn start(
        node: &Node,
        groups: Groups,
        participant: impl Participant,
    ) -> Result<Self, StartError> {
        Self::start_with(node, groups, participant, &Options::default())
    }

    /// [`Transactions::start`] with other time limits.
    ///
    /// # Errors
    ///
    /// See [`Transactions::start`].
    pub fn start_with(
        node: &Node,
        groups: Groups,
        participant: impl Participant,
        options: &Options,
    ) -> Result<Self, StartError> {
        let founders = match node.has_joined() {
            true => Vec::new(),
            false => node.founders(),
        };
        let outlives_member = participant.outlives_member();
        let config = running_config(node, &founders, options, outlives_member);
        let members = Arc::new(Members::new(node.id(), View::new(0, founders)));
        let reasons = Reasons::new(
            node.transport().clone(),
            groups.reasons,
            members.clone(),
            outlives_member,
        );
        let reasons = Arc::new(reasons);
        node.transport().register(groups.reasons, reasons.clone());
        let transport = node.transport().clone();
        let cluster_id: ClusterId = Box::new(move || transport.cluster_id());
        let names = Names::new(outlives_member.then_some(cluster_id));
        let unreadable =
            |error: io::Error| quorate::protocol::driver::StartError::Replay(error.into());
        let contradictions = Contradictions::load(node, groups.commit).map_err(unreadable);
        let contradictions = contradictions.map_err(GroupError::Driver)?;
        let findings = Arc::new(Findings::new(node.id(), names, contradictions));
        let (instructions, instructed) = Instructions::new();
        let instructions = Arc::new(instructions);
        let callers = Arc::new(Callers::default());
        let (entered, has_entered) = watch::channel(0);
        let settled = watch::Sender::new(0);
        let outputs = Outputs {
            members: members.clone(),
            callers: callers.clone(),
            instructions: instructions.clone(),
            reasons: reasons.clone(),
            findings: findings.clone(),
            entered,
            settled: settled.clone(),
        };
        let mut voted = BTreeSet::new();
        let recovered = |durable: &views::Durable<External<Bytes>>| {
            voted.extend(durable.part.votes.keys());
            outputs.callers.recover(&durable.part);
            outputs
                .callers
                .doubt_earlier_ids(!outlives_member && durable.part.epoch > 0);
            if let Some(view) = durable.view.clone() {
                outputs.members.follow(view);
            }
            move |output| outputs.take(output)
        };
        let (handing, traced) = (Arc::default(), Arc::default());
        let handle = match node.spawn_recovered::<Running, _>(groups.commit, config, recovered) {
            Ok(handle) => {
                handle.observe_steps(spans::observer(Arc::clone(&traced), members.clone()));
                finish_before_shutdown(node, groups.commit, &members, &callers);
                node.tasks().spawn(
                    "lost transactions",
                    end_lost(
                        handle.clone(),
                        callers.clone(),
                        Arc::clone(&handing),
                        has_entered.clone(),
                    ),
                );
                Some(handle)
            }
            // A restored member finds out whether the group is lost only by starting it.
            Err(_) if outlives_member && node.has_lost(groups.commit) => {
                findings.set_lost();
                keep_until_shutdown(node, groups.commit, instructions.clone());
                None
            }
            Err(error) => return Err(error.into()),
        };
        let listed = findings.clone();
        node.add_findings(Box::new(move || listed.list()));
        let participant = participant::run(
            participant,
            instructed,
            handle.clone(),
            reasons.clone(),
            findings.clone(),
            Listing::new(voted, options.list_interval),
            has_entered,
            node.tasks(),
        )?;
        Ok(Transactions(Arc::new(Inner {
            node: node.clone(),
            members,
            callers,
            reasons,
            handing,
            handle,
            instructions: Arc::downgrade(&instructions),
            findings,
            settled,
            participant,
            traced,
        })))
    }

    /// The members that take part in transactions.
    pub(crate) fn members(&self) -> &Members {
        &self.0.members
    }

    /// Whether this member begins no transaction, so that callers have to ask another one. With a stalled or lost disk it could not
    /// record a decision, and the participants would keep their keys locked.
    pub(crate) fn is_away(&self) -> bool {
        let node = &self.0.node;
        let lacks_disk = node.disk_stall().is_some() || node.log().has_lost_directory();
        self.0.handle.is_none() || self.0.members.is_away() || lacks_disk
    }

    /// A new id for a transaction that this member will coordinate.
    pub fn new_id(&self) -> TransactionId {
        TransactionId {
            coordinator: self.0.node.id(),
            since: self.0.callers.mark(),
            nonce: rand::random(),
        }
    }

    /// Runs a transaction to its outcome. Another call with the same id refers to the same transaction, which never
    /// takes effect twice. Waits until the cluster is founded; in a second cluster, the outcome is [unknown](RunError::Unknown).
    ///
    /// # Errors
    ///
    /// See [`RunError`]. If this future is dropped, the transaction goes on.
    pub async fn run(
        &self,
        id: TransactionId,
        shares: Vec<Share>,
        mode: Mode,
    ) -> Result<Outcome, RunError> {
        let encode = |Share { member, operations }| (member, Work { id, operations }.encode());
        let work = shares.into_iter().map(encode).collect();
        self.run_encoded(id, work, mode).await
    }

    /// Like [`Transactions::run`], for work in your own encoding: each member's [`Participant::prepare`] gets exactly the bytes
    /// that `work` has for it.
    ///
    /// # Errors
    ///
    /// See [`RunError`]. More than [`WORK_BYTES_MAX`] bytes in all are [`RunError::Invalid`], and so are two entries for one
    /// member: put all of a member's work into one.
    pub async fn run_opaque(
        &self,
        id: TransactionId,
        work: Vec<(NodeId, Bytes)>,
        mode: Mode,
    ) -> Result<Outcome, RunError> {
        if work.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > WORK_BYTES_MAX {
            return Err(RunError::Invalid);
        }
        self.run_encoded(id, work, mode).await
    }

    async fn run_encoded(
        &self,
        id: TransactionId,
        work: Vec<(NodeId, Bytes)>,
        mut mode: Mode,
    ) -> Result<Outcome, RunError> {
        if id.coordinator != self.0.node.id() {
            return Err(RunError::NotMine);
        }
        let Some(handle) = &self.0.handle else {
            // The transaction may have run before the records were lost, and its id does not show that.
            return Err(RunError::Forgotten);
        };
        self.await_earlier_aborts(id).await?;
        if self.is_away() && self.0.callers.transaction_status(id) == TransactionStatus::NotKnown {
            return Err(RunError::Away);
        }
        // A transaction at this member alone needs no peer. The id may have run on a missing volume, or in the other cluster.
        if !self.0.node.transport().wait_to_serve().await {
            return Err(RunError::Unknown);
        }
        // In the non-blocking mode, no participant presumes a commit.
        if mode == Mode::Blocking && self.0.reasons.may_ignore_abort(&work).await {
            mode = Mode::NonBlocking;
        }
        let spans = spans::follow(&self.0.traced, id.request(), mode, self.0.node.id());
        let involved = work.iter().map(|(member, _)| *member);
        let involved = Vec::from_iter(involved.chain([id.coordinator]));
        let end = |outcome| {
            // The sync of a vote or of the decision may have been the first to show the loss. A participant reports it before
            // that vote.
            let is_lost = |member: &NodeId| self.0.node.is_directory_lost_at(*member);
            let outcome = match outcome {
                Ok(Outcome::Committed) if involved.iter().any(is_lost) => Err(RunError::Unknown),
                outcome => outcome,
            };
            if let Some(spans) = &spans {
                spans.update(|it| it.end(&outcome));
            }
            outcome
        };
        let outcome = {
            let _handing = self.0.handing.lock();
            match self.0.callers.admit(id) {
                Err(error) => return end(Err(error)),
                Ok(Admission::Ended(outcome)) => return end(Ok(outcome)),
                Ok(Admission::Waiting(outcome)) => outcome,
                Ok(Admission::New(outcome)) => {
                    self.begin(handle, id, work, mode);
                    outcome
                }
            }
        };
        // An error means that the node has stopped.
        end(outcome.await.unwrap_or(Err(RunError::Unknown)))
    }

    /// Waits while an attempt with `id` from before this member's start could still commit.
    pub(crate) async fn await_earlier_aborts(&self, id: TransactionId) -> Result<(), RunError> {
        while self.0.callers.is_doubtful(id) {
            if self.is_away() {
                return Err(RunError::Unknown);
            }
            sleep(CONFIRM_POLL).await;
        }
        Ok(())
    }

    fn begin(
        &self,
        handle: &Handle<Running>,
        id: TransactionId,
        mut work: Vec<(NodeId, Bytes)>,
        mode: Mode,
    ) {
        for (member, _) in &mut work {
            *member = self.0.members.name(*member);
        }
        let begin = Command::Begin {
            request: id.request(),
            mode,
            work,
        };
        match handle.try_submit(views::Command::Part(external::Command::Commit(begin))) {
            Ok(()) => {}
            Err(TrySubmitError::Full) => self.0.callers.refused(id.request(), RunError::Busy),
            // Waiting callers are notified when the driver's end is dropped.
            Err(TrySubmitError::Closed(_)) => {
                self.0.callers.refused(id.request(), RunError::Unknown);
            }
        }
    }

    /// The status of a transaction that this member coordinates.
    pub fn transaction_status(&self, id: TransactionId) -> TransactionStatus {
        match id.coordinator == self.0.node.id() {
            true if self.0.handle.is_none() => TransactionStatus::Forgotten,
            true => match self.0.callers.transaction_status(id) {
                TransactionStatus::NotKnown if !self.0.node.transport().may_serve() => {
                    TransactionStatus::Open
                }
                status => status,
            },
            false => TransactionStatus::NotKnown,
        }
    }

    /// How many transactions of callers here have no outcome yet.
    pub fn open(&self) -> usize {
        self.0.callers.open()
    }

    /// The transactions that this member's store has prepared, and whose decision no reachable member knows. The finding
    /// `transaction_unresolved` of [`Node::findings`] names them too.
    ///
    /// This can happen only to a store that [outlives its member](Participant::outlives_member), after a member was lost, while
    /// a coordinator is down, or if another cluster has left the transaction. The member keeps asking about those of its own
    /// cluster, unless it has lost its records.
    pub fn unresolved(&self) -> Vec<TxnId> {
        self.0.findings.unresolved()
    }

    /// Decides an [unresolved](Transactions::unresolved) transaction: this member's participant commits or aborts it.
    ///
    /// The decision cannot be checked, and a wrong one breaks atomicity. So first start all members that are down, replace those
    /// that report `transactions_lost` if you can, and look at the other stores. Commit if one of them has committed, or if the
    /// transaction's caller received the outcome `Committed`. Otherwise abort. Other members may adopt the decision. Give the
    /// same decision to each member that still reports the transaction.
    ///
    /// The call returns before the participant is instructed. Repeat it if the transaction stays unresolved, as it does if the
    /// members change at that moment, or if the store cannot be reached.
    ///
    /// # Errors
    ///
    /// See [`ResolveError`].
    pub async fn resolve(&self, txn: TxnId, decision: Decision) -> Result<(), ResolveError> {
        let managed = self.0.findings.find_unresolved(txn);
        if managed.is_none() && !self.0.findings.is_unmanaged(txn) {
            return Err(ResolveError::NotUnresolved);
        }
        tracing::warn!(%txn, ?decision, "the program resolves a transaction");
        if let (Some(txn), Some(handle)) = (managed, &self.0.handle) {
            let resolve = views::Command::Part(external::Command::Resolve { txn, decision });
            let submitted = handle.submit(resolve).await;
            return submitted.map_err(|_| ResolveError::Stopped);
        }
        let instructions = self.0.instructions.upgrade().ok_or(ResolveError::Stopped)?;
        instructions.give(Instruction::Resolve(txn, decision));
        Ok(())
    }

    /// The transactions whose decision this member's store has [contradicted](crate::Done::contradicted), and which nobody has
    /// cleared yet.
    pub fn contradicted(&self) -> Vec<TxnId> {
        self.0.findings.contradictions.transactions()
    }

    /// Removes this member's finding about a [contradicted](Transactions::contradicted) transaction for good, as `quorate txn
    /// clear` does. Repair the data first. Returns `false` if there is no such finding.
    ///
    /// # Errors
    ///
    /// If the finding's file cannot be deleted. The finding then stays.
    pub async fn clear_contradiction(&self, txn: TxnId) -> io::Result<bool> {
        crate::contradictions::clear(&self.0.node, txn).await
    }

    /// Prepares the removal of this member: for ten seconds it begins no transaction. Returns the number of
    /// transactions that it coordinates and that are not finished at all participants; repeat until that is zero.
    ///
    /// Returns `None` if the group has stopped.
    pub async fn hand_over(&self) -> Option<u64> {
        self.0.members.hand_over();
        let Some(handle) = &self.0.handle else {
            return Some(0);
        };
        let open = handle.look(|member| {
            let machine = member.machine().map(External::commit);
            machine.map_or(0, |machine| machine.coordinator().open().len() as u64)
        });
        open.await.ok()
    }

    /// How many messages this member has sent to others because of transactions.
    pub fn messages_sent(&self) -> u64 {
        self.0
            .handle
            .as_ref()
            .map_or(0, |handle| handle.stats().sent)
    }

    /// The node that it runs on.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// Returns once the member's part has stopped: with its node, or because of a fault, such as a participant that
    /// cannot go on.
    pub async fn stopped(&self) {
        let Some(handle) = &self.0.handle else {
            return self.participant_ended().await;
        };
        tokio::select! {
            () = handle.stopped() => {}
            () = self.participant_ended() => {}
        }
    }

    /// Returns once the participant has ended, which it does when the node was shut down: its files are closed then.
    pub async fn participant_ended(&self) {
        let mut participant = self.0.participant.clone();
        // Nothing is ever sent: the channel closes with the thread.
        let _ = participant.changed().await;
    }
}

impl quorate::replica::MembersListener for Transactions {
    fn require_name(&self, name: NodeId) {
        self.0.members.require_name(name);
    }

    fn delays_restores(&self) -> bool {
        false
    }

    fn enter(&self, view: View) {
        let Some(handle) = self.0.handle.clone() else {
            // This member cannot see whether the others have entered, and its replacement must not wait for that.
            self.0.settled.send_replace(view.number);
            return;
        };
        task::spawn_for_request(async move {
            // An error means that the member has stopped.
            let _ = handle.submit(views::Command::Enter(view)).await;
        });
    }

    fn settled(&self) -> watch::Receiver<u64> {
        self.0.settled.subscribe()
    }
}

/// Lets the open transactions of this member finish before its node stops.
fn finish_before_shutdown(
    node: &Node,
    group: GroupId,
    members: &Arc<Members>,
    callers: &Arc<Callers>,
) {
    let finishing = (members.clone(), callers.clone());
    node.finish_first(group, move || {
        let (members, callers) = finishing.clone();
        Box::pin(async move {
            // New transactions go to other members. An open one would keep its keys locked until this member returns.
            members.hand_over();
            while callers.open() > 0 {
                sleep(FINISH_POLL).await;
            }
        })
    });
}

/// Drops `instructions` when the node stops, which ends the participant's thread.
fn keep_until_shutdown(node: &Node, group: GroupId, instructions: Arc<Instructions>) {
    let kept = Mutex::new(Some(instructions));
    node.finish_first(group, move || {
        kept.lock().take();
        Box::pin(async {})
    });
}

/// Ends the transactions of callers that were lost with a restart or a change of the members: a machine that has stopped for
/// a change takes none, and forgets those that it had not decided to commit. `entered` changes after each change.
///
/// The machine is looked at once it has stepped everything that it was handed before. So a request that it does not know
/// then never commits, if its earlier aborts are confirmed.
async fn end_lost(
    handle: Handle<Running>,
    callers: Arc<Callers>,
    handing: Arc<Mutex<()>>,
    mut entered: watch::Receiver<u64>,
) {
    let (mut waiting, mut pause) = (Vec::new(), CONFIRM_POLL);
    loop {
        let mut unknown: Vec<RequestId> = waiting.clone();
        let lost = handle.look(move |member| {
            let coordinator = member.machine()?.commit().coordinator();
            unknown.retain(|request| !coordinator.has_request(*request));
            Some((coordinator.has_confirmed_earlier_aborts(), unknown))
        });
        match lost.await {
            Ok(Some((true, lost))) => {
                callers.lost(lost);
                callers.doubt_earlier_ids(false);
            }
            Ok(Some((false, _))) => {
                sleep(pause).await;
                pause = CONFIRM_POLL_MAX.min(pause + pause / 8);
                continue;
            }
            // This node is not a member, so it does not learn the outcomes.
            Ok(None) => {}
            Err(_) => return, // the group has stopped
        }
        if entered.changed().await.is_err() {
            return;
        }
        let _handing = handing.lock();
        (waiting, pause) = (callers.waiting(), CONFIRM_POLL);
    }
}
