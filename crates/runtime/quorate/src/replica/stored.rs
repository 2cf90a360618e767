//! The replica of a [`Store`]: a [`Replica`] that only orders commands, and the tasks around its applier.
//!
//! [`quorate_stored::Applier`], which is model-checked, decides when to apply, cut the log and accept a snapshot. The rules of
//! `origin` and `hold`, and the rule for a store that has stalled, are outside the model and are only tested.
//!
//! | module | job |
//! |---|---|
//! | `progress` | the applier, shared by the driver, the store's thread and the tasks |
//! | `worker` | the store's thread |
//! | `cut` | submits the commands that cut the log |
//! | `serve`, `fetch` | the two ends of an image's transfer |
//! | `origin` | compares the data of the first members |
//! | `ahead` | stops a store that has commands which the log lacks |
//! | `hold` | keeps the log for a member that fetches an image |
//! | `requests` | commands and reads |

mod ahead;
mod check;
mod cut;
mod fetch;
mod hold;
mod image;
mod messages;
mod notes;
mod options;
mod origin;
mod progress;
mod readers;
mod requests;
mod serve;
mod start;
mod store;
mod worker;

pub use check::{CheckStoreError, check_store};
pub use options::StoreOptions;
pub use start::StoreStartError;
pub use store::{Batch, Encoded, NoteChange, Store, StoreError};

use crate::testing::Group;
use crate::{
    ChangeError, Index, LeadershipEvents, MembersChange, Node, NodeId, NotReady, Replica,
    RequestError, Status, SubmitError, Term,
};
use progress::Progress;
use readers::Readers;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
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
    progress: Arc<Progress>,
    readers: Arc<Readers<S>>,
    max_wait: Duration,
    stall_timeout: Duration,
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
}

impl<S: Store> StoredReplica<S> {
    /// The replica that orders the commands. Use it to [change the members](Replica::change_members), to
    /// [hand over](Replica::hand_over) the leadership, and for other replicas to [follow](Replica::follow_members_of).
    pub fn log(&self) -> &Replica<Ordered> {
        &self.0.log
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
            applied: self.0.progress.applied().unwrap_or_default(),
            ..self.0.log.status()
        }
    }

    /// The progress of this member's store, for metrics and health checks.
    pub fn store_status(&self) -> StoreStatus {
        self.0.progress.status()
    }

    /// Waits until this member can serve: as for [`Replica::ready`], and its store has applied what was committed then.
    /// A member that needs an image is ready once it has imported one.
    ///
    /// # Errors
    ///
    /// The reason why the member is not ready after `max_wait`; at once if it never will be. Once the member has been
    /// ready, a `max_wait` of zero checks whether it still is.
    pub async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        let (began, Inner { log, progress, .. }) = (Instant::now(), &*self.0);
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
            reached.unwrap_or_else(|_| Err(self.behind(last)))?;
            self.0.caught_up.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The index of the last command that this member knows to be committed.
    async fn last_command(&self) -> Result<Index, NotReady> {
        let last = (self.0.log.0.engine).look(|machine| machine.replicated.state.last());
        last.await.map_err(|_| self.0.progress.why_stopped())
    }

    /// Waits until the store has applied that command.
    async fn drain(&self) -> Result<(), NotReady> {
        self.0.progress.reach(self.last_command().await?).await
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
                replica.log().barrier().await?;
                replica.check_log().await.map_err(|_| SubmitError::Busy)?;
                replica.drain().await.map_err(|_| SubmitError::Stopped)
            };
            let events = replica.leadership_events();
            events.run_while_leader(caught_up, job).await;
        }
    }

    /// Checks that the store is readable, and is not stuck.
    fn check_store(&self) -> Result<(), NotReady> {
        self.check_readable()?;
        let progress = &self.0.progress;
        match progress.is_stalled() {
            true => Err(self.behind(progress.applied().unwrap_or_default().next())),
            false => Ok(()),
        }
    }

    /// Checks that the store runs, and does not wait for an image.
    fn check_readable(&self) -> Result<(), NotReady> {
        let progress = &self.0.progress;
        if progress.is_stopping() {
            return Err(progress.why_stopped());
        }
        let needed = progress.needed_image();
        needed.map_or(Ok(()), |needed| Err(self.behind(needed)))
    }

    fn behind(&self, needed: Index) -> NotReady {
        NotReady::StoreBehind {
            member: self.id(),
            needed,
            why: self.0.progress.activity(),
        }
    }

    /// Returns once the replica has stopped, and has dropped the store and its readers: with its node, or because of a
    /// [fault](StoreStatus::fault).
    pub async fn stopped(&self) {
        self.0.log.stopped().await;
        self.0.progress.closed().await;
        self.0.readers.exclude().await;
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
        self.0.log.change_members(change).await
    }
}
