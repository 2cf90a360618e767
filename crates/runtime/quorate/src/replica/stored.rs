//! The replica of a [`Store`]: a [`Replica`] that only orders commands, and the tasks around its applier.
//!
//! The pure machines of `quorate-stored` decide when to apply, cut the log, accept a snapshot, begin with a backup and reject a
//! command. The rules of `hold` and `compared`, and the rule for a store that has stalled, are only tested.
//!
//! | module | job |
//! |---|---|
//! | `progress` | the applier, shared by the driver, the store's thread and the tasks |
//! | `worker` | the store's thread |
//! | `start`, `tasks` | the beginning and the end of a member's replica |
//! | `copy`, `requests` | commands and reads |
//! | `cut` | submits the commands that cut the log |
//! | `serve`, `export`, `fetch` | the two ends of an image's transfer |
//! | `catch_up`, `hold` | gets a member an image, while the others keep their logs |
//! | `origin` | compares the data of the first members |
//! | `ahead` | stops a store that has commands which the log lacks |
//! | `compared` | compares the members' stores, and repairs one that differs |
//! | `rejection`, `salvage` | the ways out after a command that fails everywhere, and after a lost majority |
//! | `versions` | migrates the store to a later version |
//! | `replay` | names a command that ends the process |
//! | `observer`, `observed` | an observer with a store, and the member's side of it |
//!
//! # Members that cannot make progress
//!
//! A member with a broken store still answers heartbeats, so the protocol would wait for it, or keep it as the leader. In these
//! cases the member therefore ends its lease and drops all messages of the protocol. To the others it is down.
//!
//! | cause | until |
//! |---|---|
//! | An attempt to fetch an image has failed at every source, for example because of a full disk. | three election timeouts have passed |
//! | A batch or a sync has run for `stall_timeout`. | the call returns |
//! | Reads have delayed an import for `stall_timeout`. | the reads end |
//! | The store is damaged or differs, and the log has been cut. | an image is imported |
//!
//! A resting group has no messages to drop, so the node's heartbeats name such groups, and their leaders stay awake. A member
//! also notifies its leader when its store lags by more than half a second. It then gets the leadership only on request, or if
//! a leader stops and has no other successor.

mod ahead;
mod catch_up;
mod check;
mod compared;
mod copy;
mod cut;
mod export;
mod fetch;
mod hold;
mod image;
mod messages;
mod notes;
mod observed;
mod observer;
mod options;
mod origin;
mod progress;
mod readers;
mod rejection;
mod replay;
mod requests;
mod salvage;
mod serve;
mod start;
mod store;
mod tasks;
mod versions;
mod worker;

pub use check::{CheckStoreError, check_store};
pub use notes::renumber_notes;
pub use observer::StoredObserver;
pub use options::StoreOptions;
pub use salvage::{Salvage, Salvaged};
pub use start::StoreStartError;
pub use store::{Batch, Checksum, Damaged, Encoded, Migration, NoteChange, Store, StoreError};

use super::AsLeader;
use crate::node::{Finding, Severity};
use crate::replica::{
    ChangeError, Comparison, LeadershipEvents, MembersChange, NotReady, Status, SubmitError, Term,
};
use crate::testing::{Group, StateHandle};
use crate::{Index, Node, NodeId, Replica, RequestError};
use copy::LocalCopy;
use serve::ObserverQuestion;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// The state machine that the consensus protocol of a [`StoredReplica`] runs. It only orders the commands.
pub type Ordered = quorate_stored::Ordered<Encoded>;

/// The interval at which [`StoredReplica::ready`] checks whether an image has arrived.
const READY_POLL: Duration = Duration::from_millis(20);

/// One member's replica of a [`Store`]. Cheap to clone; the clones are one replica.
///
/// It runs until its [`Node`] is shut down, which also syncs and drops the store. Dropping the replica does not stop it.
pub struct StoredReplica<S: Store>(Arc<Inner<S>>);

impl<S: Store> Clone for StoredReplica<S> {
    fn clone(&self) -> Self {
        StoredReplica(self.0.clone())
    }
}

struct Inner<S: Store> {
    log: Replica<Ordered>,
    copy: LocalCopy<S>,
    has_checksum: bool,
    /// Passes the questions of observers to the task that serves images.
    observers: mpsc::Sender<ObserverQuestion>,
    /// Whether [`StoredReplica::ready`] has succeeded since the start.
    caught_up: AtomicBool,
    /// The index of the store's last command at the start, until the log is known to reach it; then 0.
    unchecked_command: AtomicU64,
}

/// The progress of a member's store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreStatus {
    /// The store reflects all commands up to this index.
    pub applied: Index,
    /// The store has been synced up to this index. Later commands are durable in the log.
    pub durable: Index,
    /// The length of the committed commands that wait for the store.
    pub backlog_bytes: u64,
    /// The length of the committed entries that the log keeps, in memory and on disk.
    pub log_bytes: u64,
    /// The lowest index of the image that this member is waiting for, if any.
    pub needed_image: Option<Index>,
    /// The bytes of images that this member has received since its start.
    pub fetched_bytes: u64,
    /// The images that this member has imported since its start.
    pub imported_images: u64,
    /// The error that has stopped the replica.
    pub fault: Option<String>,
    /// The command during which that error or the damage was found, or that waits for its rejection. See [`StoreOptions::reject`].
    pub failed_command: Option<Index>,
    /// The reason why the store is being replaced by an image: it is damaged, or differs from the others.
    pub damage: Option<String>,
    /// The error of the latest [checksum](Store::checksum). The store is not compared meanwhile.
    pub checksum_error: Option<String>,
}

impl<S: Store> StoredReplica<S> {
    /// The replica that orders the commands. Use it to [follow](Replica::follow_members_of) the members of another replica,
    /// and for others to follow this one.
    pub fn log(&self) -> &Replica<Ordered> {
        &self.0.log
    }

    /// The calls that only the leader accepts, such as changing the members.
    pub fn as_leader(&self) -> AsLeader<'_, Ordered> {
        self.0.log.as_leader()
    }

    /// The node that this replica runs on.
    pub fn node(&self) -> &Node {
        self.0.log.node()
    }

    /// This member.
    pub fn id(&self) -> NodeId {
        self.0.log.id()
    }

    /// This member's role, term and leader, and the index of its store.
    pub fn status(&self) -> Status {
        Status {
            applied: self.0.copy.progress.applied().unwrap_or_default(),
            ..self.0.log.status()
        }
    }

    /// The progress of this member's store, for metrics and health checks.
    pub fn store_status(&self) -> StoreStatus {
        self.0.copy.progress.status()
    }

    /// The error with which the store has stopped this replica. Downcast it to the database's own type.
    pub fn store_error(&self) -> Option<Arc<dyn Error + Send + Sync>> {
        self.0.copy.progress.inspect(|state| state.error.clone())
    }

    /// The results of comparing the members' stores; `None` if the store offers no [checksum](Store::checksum).
    pub fn comparison(&self) -> Option<Comparison> {
        self.0.has_checksum.then(|| self.0.log.comparison())
    }

    /// Has this member's store replaced by an image from another member. Call it when a read finds damage. The replica
    /// does the same by itself when a method of the store returns [`Damaged`].
    pub fn report_damage(&self, damage: &Damaged) {
        if self.0.copy.progress.needed_image().is_none() {
            self.0.copy.progress.discard(Index(0), damage.to_string());
        }
    }

    /// Like [`Replica::findings`], including those about the store.
    pub fn findings(&self) -> Vec<Finding> {
        let unready =
            |why: NotReady| Finding::new("store_unready", Severity::Unready, why.to_string());
        let store = self.check_store().err().map(unready);
        let uncompared = self.store_status().checksum_error.map(|error| {
            let message = format!(
                "the store of member {} has no checksum: {error}",
                self.id().0
            );
            Finding::new("store_uncompared", Severity::Degraded, message)
        });
        (store
            .into_iter()
            .chain(uncompared)
            .chain(self.0.log.findings()))
        .collect()
    }

    /// Like [`Replica::stall`], and also if the store is stuck.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<Finding> {
        let stuck = || self.findings().into_iter().next();
        let is_stuck = self.0.copy.progress.is_stalled();
        self.0.log.stall().or_else(|| is_stuck.then(stuck)?)
    }

    /// Waits until this member can serve: as for [`Replica::ready`], and its store has applied what was committed then.
    /// A member that needs an image is ready once it has imported one.
    ///
    /// # Errors
    ///
    /// The reason why the member is not ready after `max_wait`; at once if it never will be. Once the member has been
    /// ready, a `max_wait` of zero checks whether it still is.
    pub async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        let (began, Inner { log, copy, .. }) = (Instant::now(), &*self.0);
        let progress = &copy.progress;
        let left = || max_wait.saturating_sub(began.elapsed());
        match log.ready(max_wait).await {
            Ok(()) => {}
            Err(why @ (NotReady::NotFounded(_) | NotReady::Refused(_))) => return Err(why),
            Err(why) => return self.check_store().and(Err(why)),
        }
        while let Err(why) = self.check_store() {
            if left().is_zero() || progress.is_stopping() {
                return Err(why);
            }
            sleep(READY_POLL).await;
        }
        if !self.0.caught_up.load(Ordering::Relaxed) {
            match timeout(left().max(READY_POLL), self.check_log()).await {
                Ok(Ok(())) => {}
                Ok(Err(RequestError::NotReady(why))) => return Err(why),
                _ => return self.check_store().and(Err(log.what_is_missing())),
            }
            let last = self.last_command().await?;
            let reached = timeout(left(), progress.reach(last)).await;
            reached.unwrap_or_else(|_| Err(copy.behind(last)))?;
            copy.is_past_start.store(true, Ordering::Release);
            self.0.caught_up.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The index of the last command that this member knows to be committed.
    async fn last_command(&self) -> Result<Index, NotReady> {
        let last = (self.0.log.0.engine).look(|machine| machine.replicated.state.last());
        last.await.map_err(|_| self.0.copy.progress.why_stopped())
    }

    /// Waits until the store has applied that command.
    async fn drain(&self) -> Result<(), NotReady> {
        self.0.copy.progress.reach(self.last_command().await?).await
    }

    /// See [`Replica::leadership_events`].
    pub fn leadership_events(&self) -> LeadershipEvents {
        self.0.log.leadership_events()
    }

    /// See [`Replica::while_leader`]. The job starts once the store has applied all commands of earlier terms.
    pub fn while_leader<F, J>(&self, job: F) -> impl Future<Output = ()> + use<S, F, J>
    where
        F: FnMut(Term) -> J,
        J: Future<Output = ()>,
    {
        let replica = self.clone();
        async move {
            let caught_up = || async {
                replica.log().check_term()?;
                replica.log().barrier().await?;
                replica.check_log().await.map_err(|_| SubmitError::Busy)?;
                replica.drain().await.map_err(|_| SubmitError::Stopped)
            };
            let (events, base) = (replica.leadership_events(), replica.node().job_base());
            events.run_while_leader(base, caught_up, job).await;
        }
    }

    /// Checks that the store is readable and correct, and applies commands.
    fn check_store(&self) -> Result<(), NotReady> {
        self.0.copy.check_working()?;
        self.check_majority()
    }

    /// Checks that the store is not known to differ from the majority. A repeated repair waits for a while.
    fn check_majority(&self) -> Result<(), NotReady> {
        if !self.0.log.is_in_minority() {
            return Ok(());
        }
        self.0.copy.check_readable()?;
        Err(NotReady::StoreBehind {
            member: self.id(),
            needed: self.0.copy.progress.applied().unwrap_or_default(),
            why: "it differs from the majority, and will be replaced".to_owned(),
        })
    }

    /// Returns once the replica has stopped, and has dropped the store and its readers: with its node, or because of a
    /// [fault](StoreStatus::fault).
    pub async fn stopped(&self) {
        self.0.log.stopped().await;
        self.0.copy.closed().await;
    }
}

impl<S: Store> Group for StoredReplica<S> {
    fn status(&self) -> Status {
        StoredReplica::status(self)
    }

    fn voters(&self) -> Vec<NodeId> {
        self.0.log.voters()
    }

    async fn change_members(&self, change: &MembersChange) -> Result<Vec<NodeId>, ChangeError> {
        self.as_leader().change_members(change).await
    }

    async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        StoredReplica::ready(self, max_wait).await
    }

    fn state_handle(&self) -> Option<StateHandle> {
        None
    }
}
