//! Transactions on one member: two-phase commit, the local participant, and the callers.

use crate::callers::{Admission, Callers, Outcome, RunError, TransactionStatus};
use crate::members::Members;
use crate::outputs::Outputs;
use crate::participant::{self, Instructions, Machine, Member, Participant};
use crate::reasons::Reasons;
use crate::{Share, TransactionId, Work};
use parking_lot::Mutex;
use quorate::driver::{Handle, TrySubmitError};
use quorate::task;
use quorate::{GroupError, GroupId, Node, NodeId, View, views};
use quorate_commit::{self as commit, Command, Config, Mode, RequestId};
use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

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
    /// Held from the moment in which a request counts as open until the machine has it.
    handing: Arc<Mutex<()>>,
    handle: Handle<Member>,
    settled: watch::Sender<u64>,
    participant: watch::Receiver<()>,
}

/// The configuration of a member's [machine](Member), as needed for a replay of its event log. `founders` is empty for
/// a member that joined later.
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

/// The interval at which a member that stops looks whether its open transactions have ended.
const FINISH_POLL: std::time::Duration = std::time::Duration::from_millis(5);

impl Transactions {
    /// Starts this member's part, with `participant` for the work that is for this member. Must be called within a
    /// tokio runtime, and before [`Node::connect`].
    ///
    /// # Errors
    ///
    /// If the group's records cannot be read.
    pub fn start(
        node: &Node,
        groups: Groups,
        participant: impl Participant,
    ) -> Result<Self, StartError> {
        let founders = match node.has_joined() {
            true => Vec::new(),
            false => node.founders(),
        };
        let config = member_config(node.id(), founders.iter().copied());
        let members = Arc::new(Members::new(node.id(), View::new(0, founders)));
        let reasons = Reasons::new(node.transport().clone(), groups.reasons, members.clone());
        let reasons = Arc::new(reasons);
        node.transport().register(groups.reasons, reasons.clone());
        let (instructions, instructed) = Instructions::new();
        let callers = Arc::new(Callers::default());
        let (entered, has_entered) = watch::channel(0);
        let settled = watch::Sender::new(0);
        let outputs = Outputs {
            members: members.clone(),
            callers: callers.clone(),
            instructions,
            reasons: reasons.clone(),
            entered,
            settled: settled.clone(),
        };
        let recovered = |durable: &views::Durable<Machine>| {
            outputs.callers.recover(&durable.part);
            if let Some(view) = durable.view.clone() {
                outputs.members.follow(view);
            }
            move |output| outputs.take(output)
        };
        let handle = node.spawn_recovered::<Member, _>(groups.commit, config, recovered)?;
        let finishing = (members.clone(), callers.clone());
        node.finish_first(groups.commit, move || {
            let (members, callers) = finishing.clone();
            Box::pin(async move {
                // New transactions go to other members. An open one would keep its keys locked until this member returns.
                members.hand_over();
                while callers.open() > 0 {
                    tokio::time::sleep(FINISH_POLL).await;
                }
            })
        });
        let handing = Arc::default();
        task::spawn(end_lost(
            handle.clone(),
            callers.clone(),
            Arc::clone(&handing),
            has_entered.clone(),
        ));
        let participant = participant::run(
            participant,
            instructed,
            handle.clone(),
            reasons,
            has_entered,
        )?;
        Ok(Transactions(Arc::new(Inner {
            node: node.clone(),
            members,
            callers,
            handing,
            handle,
            settled,
            participant,
        })))
    }

    /// The members that take part in transactions.
    pub(crate) fn members(&self) -> &Members {
        &self.0.members
    }

    /// Whether this member coordinates nothing: callers have to ask another one.
    pub(crate) fn is_away(&self) -> bool {
        self.0.members.is_away()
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
    /// takes effect twice.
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
        if id.coordinator != self.0.node.id() {
            return Err(RunError::NotMine);
        }
        if self.0.members.is_away() && self.transaction_status(id) == TransactionStatus::NotKnown {
            return Err(RunError::Away);
        }
        let outcome = {
            let _handing = self.0.handing.lock();
            match self.0.callers.admit(id)? {
                Admission::Ended(outcome) => return Ok(outcome),
                Admission::Waiting(outcome) => outcome,
                Admission::New(outcome) => {
                    self.begin(id, shares, mode);
                    outcome
                }
            }
        };
        // An error means that the node has stopped.
        outcome.await.unwrap_or(Err(RunError::Unknown))
    }

    fn begin(&self, id: TransactionId, shares: Vec<Share>, mode: Mode) {
        let work = shares.into_iter().map(|Share { member, operations }| {
            let work = Work { id, operations };
            (self.0.members.name(member), work.encode())
        });
        let begin = Command::Begin {
            request: id.request(),
            mode,
            work: work.collect(),
        };
        match self.0.handle.try_submit(views::Command::Part(begin)) {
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
            true => self.0.callers.transaction_status(id),
            false => TransactionStatus::NotKnown,
        }
    }

    /// How many transactions of callers here have no outcome yet.
    pub fn open(&self) -> usize {
        self.0.callers.open()
    }

    /// Prepares the removal of this member: for ten seconds it begins no transaction. Returns the number of
    /// transactions that it coordinates and that are not finished at all participants; repeat until that is zero.
    ///
    /// Returns `None` if the group has stopped.
    pub async fn hand_over(&self) -> Option<u64> {
        self.0.members.hand_over();
        let open = self.0.handle.look(|member| {
            let machine = member.machine();
            machine.map_or(0, |machine| machine.coordinator().open().len() as u64)
        });
        open.await.ok()
    }

    /// How many messages this member has sent to others because of transactions.
    pub fn messages_sent(&self) -> u64 {
        self.0.handle.stats().sent
    }

    /// The node that it runs on.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// Returns once the member's part has stopped: with its node, or because of a fault, such as a participant that
    /// cannot go on.
    pub async fn stopped(&self) {
        let mut participant = self.0.participant.clone();
        tokio::select! {
            () = self.0.handle.stopped() => {}
            // Nothing is ever sent: it ends with the thread.
            _ = participant.changed() => {}
        }
    }

    /// Returns once the participant has ended, which it does when the node was shut down: its files are closed then.
    pub async fn participant_ended(&self) {
        let mut participant = self.0.participant.clone();
        let _ = participant.changed().await;
    }
}

impl quorate::MembersListener for Transactions {
    fn delays_restores(&self) -> bool {
        false
    }

    fn enter(&self, view: View) {
        let handle = self.0.handle.clone();
        task::spawn(async move {
            // An error means that the member has stopped.
            let _ = handle.submit(views::Command::Enter(view)).await;
        });
    }

    fn settled(&self) -> watch::Receiver<u64> {
        self.0.settled.subscribe()
    }
}

/// Ends transactions of callers that were lost with a change of the members: a machine that has stopped for it takes none, and forgets those
/// that it had not decided to commit. `entered` changes whenever the member has followed a change.
///
/// The machine is looked at once it has stepped everything that it was handed before. So what it does not know then, it will never commit.
async fn end_lost(
    handle: Handle<Member>,
    callers: Arc<Callers>,
    handing: Arc<Mutex<()>>,
    mut entered: watch::Receiver<u64>,
) {
    while entered.changed().await.is_ok() {
        let waiting = {
            let _handing = handing.lock();
            callers.waiting()
        };
        let Ok(known) = handle.look(requests).await else {
            return; // the group has stopped
        };
        let lost = waiting.into_iter();
        callers.lost(lost.filter(|request| !known.contains(request)));
    }
}

/// The requests that the machine knows.
fn requests(member: &Member) -> HashSet<RequestId> {
    let coordinator = member.machine().map(|machine| machine.coordinator());
    let open = coordinator
        .into_iter()
        .flat_map(|one| one.open().map(|(_, open)| open.request));
    let ended = coordinator
        .into_iter()
        .flat_map(|one| one.ended().values().copied());
    open.chain(ended).collect()
}
