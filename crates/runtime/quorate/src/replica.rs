//! A replicated state machine: you define what a command does, and Quorate replicates it.
//!
//! ```text
//! apply ──► waiting requests ──► consensus    ──► record log
//!   ▲              │               │   ▲
//!   └── answer ────┘◄── outputs ───┘   └──► peers
//!                          │
//!                          └──► changes, for those who subscribed
//! ```
//!
//! Every member starts a [`Replica`] on its [`Node`], with the same group and the same initial state. One of them
//! leads, and all take requests: a follower forwards them to the leader over the members' own connections. A command
//! that is [applied](Replica::apply) is on the disks of a majority before the call returns, and a
//! [query](Replica::query) reflects every command that was answered before it began, on whichever member.
//!
//! ```
//! use quorate::{Bytes, GroupId, Index, Node, NodeId, NodeOptions, Replica, StateMachine, Tuning};
//! use std::time::Duration;
//!
//! /// The longest text that anybody has written.
//! #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
//! struct Longest(Bytes);
//!
//! impl StateMachine for Longest {
//!     type Command = Bytes;
//!     type Query = ();
//!     type Response = Bytes;
//!
//!     fn apply(&mut self, _index: Index, text: &Bytes) -> Bytes {
//!         if text.len() > self.0.len() {
//!             self.0 = text.clone();
//!         }
//!         self.0.clone()
//!     }
//!     fn query(&self, (): &()) -> Bytes {
//!         self.0.clone()
//!     }
//!     fn size_bytes(text: &Bytes) -> usize {
//!         text.len()
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! // A cluster of one; list three members, on three machines, to survive the loss of one.
//! let alone = [(NodeId(1), "127.0.0.1:0")];
//! let node = Node::open(NodeOptions::new("example", NodeId(1), alone, data.path())).await?;
//! let tuning = Tuning { election_ticks: 11..=12, ..Tuning::default() };
//! let replica = Replica::start(&node, GroupId(1), tuning, Longest::default())?;
//! node.connect();
//! replica.ready(Duration::from_secs(60)).await?;
//!
//! replica.apply("a long text".into()).await?;
//! assert_eq!(replica.apply("short".into()).await?, "a long text");
//! assert_eq!(replica.query(()).await?, "a long text");
//! node.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Replica::start`] uses Raft. [`Replica::start_on`] runs the same state machine on another consensus protocol.
//!
//! # Exactly once
//!
//! A command whose leader fails is given to the next one, and is still applied only once: the replicated state
//! remembers the latest command of each *session*, and its answer. [`Replica::apply`] has sessions of its own.
//!
//! A service whose clients find the leader themselves opens a [session](Replica::open_session) for each of them, and
//! saves the hop through another member. [`Replica::try_write`] and [`Replica::read`] are answered by the leader alone, the
//! others refuse with [`SubmitError::NotLeader`] and name it. A write whose answer is lost ([`SubmitError::Unknown`]:
//! the leader changed, the node stopped) is written again with the *same* session and sequence, to whichever member
//! leads, until it is answered. A session has one write outstanding at a time; open as many as there are concurrent
//! writers. The least recently used one expires when there are too many: a retry then ends as [`Outcome::Expired`].
//!
//! # What is bounded
//!
//! The requests that wait, in number and in bytes of their commands (beyond it: [`SubmitError::Busy`]); the changes
//! that a subscriber may be behind (beyond it: [`Lagged`]); and what the driver, the transport and the record log bound
//! themselves. Bytes are as [`StateMachine::size_bytes`] reports them. That function is optional: without it, a command
//! that owns memory is measured by encoding it.
//!
//! The log, if the state machine says how it is [saved](StateMachine::snapshots): a snapshot of the state takes the place of
//! the commands before it, on disk and in memory, whenever the log would take longer to apply than the state to load, and has at
//! least 8 MiB. Without that the state is rebuilt from the whole log at every start, and the log only grows.
//!
//! ```
//! use quorate::{Bytes, BytesMut, Index, Malformed, SnapshotFormat, StateMachine, Wire};
//!
//! #[derive(Clone, Debug, PartialEq, Eq, Hash)]
//! struct Sum(u64);
//!
//! impl Wire for Sum {
//!     fn encode(&self, out: &mut BytesMut) {
//!         self.0.encode(out);
//!     }
//!     fn decode(bytes: Bytes) -> Result<Self, Malformed> {
//!         u64::decode(bytes).map(Sum)
//!     }
//! }
//!
//! impl StateMachine for Sum {
//!     type Command = u64;
//!     type Query = ();
//!     type Response = u64;
//!     fn apply(&mut self, _: Index, number: &u64) -> u64 {
//!         self.0 += number;
//!         self.0
//!     }
//!     fn query(&self, (): &()) -> u64 {
//!         self.0
//!     }
//!     fn snapshots() -> Option<SnapshotFormat<Self>> {
//!         Some(SnapshotFormat::by_wire())
//!     }
//! }
//! ```

mod anywhere;
mod balance;
mod batches;
mod compared;
mod data_loss;
mod engine;
mod error;
mod first_election;
mod follow;
mod follow_replica;
mod group_set;
mod hand_over;
mod health;
mod leadership;
mod members;
mod observer;
mod options;
mod origin;
mod outputs;
mod position;
mod promises;
mod ready;
mod relay;
mod rest;
mod roster;
mod salvage;
mod sessions;
mod snapshots;
mod start;
pub(crate) mod stored;

#[doc(hidden)]
pub use batches::ChangeBatches;
pub use error::{
    ConsensusError, HandOverError, Lagged, RequestError, StartError, SubmitError, Unsupported,
    WriteError,
};
pub use follow::MembersListener;
pub use group_set::{GroupSet, GroupSetError, GroupStartError, NewGroup};
pub use leadership::{LeadershipEvent, LeadershipEvents};
pub use members::{ChangeError, MembersChange};
pub use observer::{
    NotObservable, Observer, ObserverAccess, ObserverError, ObserverOptions, ObserverStartError,
    ObserverStatus,
};
pub use options::{Reads, Tuning};
pub use outputs::{Change, Changes, Status};
pub use ready::NotReady;
pub(crate) use rest::Idle;
pub use salvage::SalvageError;

use crate::checksums::{Checksums, Comparison};
use crate::{BytesMut, Index, Node, NodeId, Outcome, SessionId, StateMachine, Wire};
use anywhere::Query;
use engine::EngineHandle;
use members::Known;
use outputs::{Answer, Shared};
use parking_lot::Mutex;
use quorate_raft::Command;
use relay::Relay;
use roster::RosterUpdates;
use sessions::Sessions;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// An upper bound on the size of a message without its one command.
const MESSAGE_OVERHEAD_BYTES: usize = 1024;

/// The length of a command: as its state machine says, or as it is, if the state machine does not know what is outside of the
/// value itself.
fn length<C: Wire, S: StateMachine<Command = C>>(command: &C) -> usize {
    let bytes = S::size_bytes(command);
    let is_whole = !std::mem::needs_drop::<C>();
    if is_whole || bytes != size_of_val(command) {
        return bytes;
    }
    let mut encoded = BytesMut::new();
    command.encode(&mut encoded);
    encoded.len()
}

/// The state that all replicas of a node share.
#[derive(Default)]
pub(crate) struct Replicas {
    plans: origin::Plans,
    resting: Arc<rest::Resting>,
    balance: balance::Balance,
}

/// One member's replica of a state machine. Cheap to clone; the clones are one replica.
///
/// It runs until its [`Node`] is shut down; dropping it does not stop it.
pub struct Replica<S: StateMachine>(Arc<Inner<S>>);

impl<S: StateMachine> Clone for Replica<S> {
    fn clone(&self) -> Self {
        Replica(self.0.clone())
    }
}

struct Inner<S: StateMachine> {
    node: Node,
    shared: Arc<Shared<S>>,
    engine: EngineHandle<S>,
    relay: Relay<S>,
    sessions: Sessions,
    /// Queries that this member's state will answer.
    queries: mpsc::Sender<Query<S>>,
    /// Whether [`Replica::ready`] has succeeded since the start.
    caught_up: AtomicBool,
    position: Arc<position::Distance>,
    test_entry: Mutex<Option<health::TestEntry>>,
    checksums: Checksums,
    election_timeout: Duration,
    max_sessions: usize,
    /// The warning that sessions are about to expire.
    many_sessions: Once,
    /// See [`Replica::share_members_with`].
    followers: Mutex<Vec<watch::Receiver<u64>>>,
    /// The members of each replica that [follows](Replica::follow_members_of) this one, once the roster reflects them.
    following_replicas: Mutex<Vec<watch::Receiver<Known>>>,
    roster: Arc<RosterUpdates>,
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Opens a session for [`Replica::try_write`]. Only the leader accepts this call.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. A session whose opening ended as unknown stays unused and expires in time.
    pub async fn open_session(&self) -> Result<SessionId, SubmitError> {
        let nonce = self.0.shared.number();
        match self.submit(Command::Open { nonce }, 0).await? {
            Answer::Opened(session) => {
                self.warn_of_many_sessions().await;
                Ok(session)
            }
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Counting waits for room in the driver's inbox, so a request that may be refused as busy must not count first.
    async fn warn_of_many_sessions(&self) {
        let (warning, most) = (&self.0.many_sessions, self.0.max_sessions);
        if !warning.is_completed() && self.sessions().await.is_ok_and(|open| open > most * 9 / 10) {
            warning.call_once(|| {
                tracing::warn!(
                    "nine tenths of {most} sessions are open, and beyond them the least recently used expire: raise \
                     max_sessions if so many clients write at the same time"
                );
            });
        }
    }

    /// Applies `command` once, and returns when a majority has it on disk and this member has applied it. Only the leader
    /// takes it; [`Replica::apply`] may be called on any member.
    ///
    /// `sequence` is greater than that of the session's earlier commands, and the same when the same
    /// command is tried again.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    pub async fn try_write(
        &self,
        session: SessionId,
        sequence: u64,
        command: S::Command,
    ) -> Result<Outcome<S::Response>, WriteError> {
        Ok(self.begin_write(session, sequence, command)?.await?)
    }

    /// [`Replica::try_write`] in two steps: submits the command at once, and returns a small future for its outcome.
    ///
    /// # Errors
    ///
    /// See [`WriteError`].
    #[doc(hidden)]
    pub fn begin_write(
        &self,
        session: SessionId,
        sequence: u64,
        command: S::Command,
    ) -> Result<impl Future<Output = Result<Outcome<S::Response>, SubmitError>> + use<S>, WriteError>
    {
        let (bytes, most) = (length::<_, S>(&command), self.command_bytes_max());
        if bytes > most {
            return Err(WriteError::TooLong { bytes, most });
        }
        let command = Command::Write {
            session,
            sequence,
            command,
        };
        let answer = self.0.relay.request(command, bytes)?;
        Ok(async move {
            match answer.await.unwrap_or(Err(SubmitError::Unknown))? {
                Answer::Written(outcome) => Ok(outcome),
                _ => Err(SubmitError::Unknown),
            }
        })
    }

    /// Answers `query` from a state that reflects every write that was answered before this call. Only the leader
    /// answers; [`Replica::query`] may be called on any member.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`].
    pub async fn read(&self, query: S::Query) -> Result<S::Response, SubmitError> {
        Ok(self.read_at(query).await?.0)
    }

    /// As [`Replica::read`], with the index of the last command that the answer reflects: it reflects all up to there,
    /// and none after it.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`].
    pub async fn read_at(&self, query: S::Query) -> Result<(S::Response, Index), SubmitError> {
        let id = self.0.shared.number();
        match self.submit(Command::Read { id, query }, 0).await? {
            Answer::Read(response, applied) => Ok((response, applied)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// A copy of this member's state, and the index of the last command that it reflects. After a [`Replica::read`] here
    /// it reflects at least what the read did. Cheap if cloning the state is: the replica waits meanwhile.
    ///
    /// # Errors
    ///
    /// If the replica has stopped.
    pub async fn state(&self) -> Result<(S, Index), SubmitError> {
        let copied = self
            .0
            .engine
            .look(|machine| (machine.replicated.state.clone(), machine.commit));
        copied.await.map_err(|_| SubmitError::Stopped)
    }

    /// The last entry of this member's log, durable or not. Later writes come after it, unless this member has not
    /// learnt yet that a leader replaces the end of its log.
    ///
    /// # Errors
    ///
    /// If the replica has stopped.
    pub async fn last_entry(&self) -> Result<Index, SubmitError> {
        let last = self.0.engine.look(|machine| machine.last_index).await;
        last.map_err(|_| SubmitError::Stopped)
    }

    /// The last entry that this member has applied, whether it has a command or not.
    ///
    /// # Errors
    ///
    /// If the replica has stopped.
    pub async fn last_applied(&self) -> Result<Index, SubmitError> {
        let last = self.0.engine.look(|machine| machine.commit).await;
        last.map_err(|_| SubmitError::Stopped)
    }

    /// How many sessions are open, of [`Tuning::max_sessions`]; beyond it the least recently used expire.
    ///
    /// # Errors
    ///
    /// If the replica has stopped.
    pub async fn sessions(&self) -> Result<usize, SubmitError> {
        let open = self
            .0
            .engine
            .look(|machine| machine.replicated.sessions())
            .await;
        open.map_err(|_| SubmitError::Stopped)
    }

    /// The longest command that members can tell each other of.
    fn command_bytes_max(&self) -> usize {
        self.node().transport().limits().message_bytes - MESSAGE_OVERHEAD_BYTES
    }

    async fn submit(&self, command: Command<S>, bytes: usize) -> Result<Answer<S>, SubmitError> {
        match self.0.relay.request(command, bytes)?.await {
            Ok(answer) => answer,
            // Leadership was lost, the same request came again and waits in this one's place, or the node
            // has stopped.
            Err(_) => Err(SubmitError::Unknown),
        }
    }
}

impl<S: StateMachine> Replica<S> {
    /// The [name](crate::Consensus::NAME) of the protocol that this replica runs on.
    pub fn consensus(&self) -> &'static str {
        self.0.engine.name()
    }

    /// This member's current role, term and leader.
    pub fn status(&self) -> Status {
        self.0.shared.status()
    }

    /// Returns once this member knows a leader, itself or another; at once if it does already. False if
    /// the replica has stopped.
    pub async fn knows_leader(&self) -> bool {
        self.0.shared.knows_leader().await
    }

    /// Whether this member has applied all that its leader had at some time since the start. Unlike [`Replica::ready`],
    /// this neither waits nor writes to the log. With a leader of release 0.3 or earlier, it is true at once.
    pub fn has_caught_up(&self) -> bool {
        self.0.position.has_caught_up()
    }

    /// The results of comparing [checksums](StateMachine::write_checksum) of the members' states, which the members do
    /// every five seconds, or less often if the state is large. States differ if [`StateMachine::apply`] is not
    /// deterministic, or if a member has run on an older copy of its data directory.
    pub fn comparison(&self) -> Comparison {
        self.0.checksums.comparison()
    }

    /// Whether this member is in the [minority](Comparison::minority). Cheap enough to call before every query.
    pub fn is_in_minority(&self) -> bool {
        self.0.checksums.is_in_minority()
    }

    /// The longest time after which a member that has heard of no leader stands for election.
    pub fn election_timeout(&self) -> Duration {
        self.0.election_timeout
    }

    /// The changes that this member applies from now on, in the order of the log.
    ///
    /// After a restart a member applies its log from its last snapshot on, and reports those changes here: a subscriber
    /// at that time sees old changes again, with their old indices. A member that is far behind installs a snapshot
    /// from its leader; the stream then has [`Lagged`] in place of the changes.
    pub fn subscribe(&self) -> Changes<S> {
        self.0.shared.subscribe()
    }

    /// Like [`Replica::subscribe`], for a subscriber that takes all waiting changes at once and costs no allocation for
    /// each.
    #[doc(hidden)]
    pub fn subscribe_in_batches(&self) -> ChangeBatches<S> {
        self.0.shared.batches.subscribe()
    }

    /// The node that this replica runs on.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// This member.
    pub fn id(&self) -> NodeId {
        self.0.node.id()
    }

    /// Returns once the replica has stopped: with its node, or because of a fault, such as a state
    /// machine that panicked. Requests that wait then end as [`SubmitError::Unknown`], and subscriptions
    /// end.
    pub async fn stopped(&self) {
        self.0.engine.stopped().await;
    }
}

/// Checks at compile time that a replica can be shared between the tasks of a service.
const _: fn() = || {
    fn shared<T: Send + Sync>() {}
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Nothing;
    impl StateMachine for Nothing {
        type Command = ();
        type Query = ();
        type Response = ();
        fn apply(&mut self, _: crate::Index, (): &()) {}
        fn query(&self, (): &()) {}
    }
    shared::<Replica<Nothing>>();
};
