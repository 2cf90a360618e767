//! The handle that all services share. It runs commands and reads on the replica.
//!
//! Its other methods and its tasks are in the modules below. None of them depends on `api`.

mod alarms;
pub(crate) mod callers;
mod findings;
pub(crate) mod probes;
pub(crate) mod renewals;
pub(crate) mod space;
pub(crate) mod watches;

use crate::config::Config;
use crate::deadline;
use crate::disk::{Disk, Reader, Shared, State};
use crate::dispatcher::Input;
use crate::errors::{
    Reply, etcd_error, no_leader, not_for_learners, status_of, stopped, timed_out, unavailable,
};
use crate::ids::member_id;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::role::Role;
use bytes::Bytes;
use quorate::replica::Terms;
use quorate::spans::{TIMED_OUT, end_as, wait_span};
use quorate::stored::StoredReplica;
use quorate::{NodeId, RequestError};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Accounts, Caller, Command, Outcome, Refusal, Summary, Sweep};
use quorate_etcd_core::{Error, Revision, Table, View, Visitor, pb};
use renewals::Renewal;
use std::io;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tonic::{Code, Status};

/// The reads that run at a time, and those of them that may be scans. So short reads never wait behind lists.
pub(crate) const READS_MAX: u32 = 32;
const SCANS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    Serving,
    /// The member has known no leader for three election timeouts.
    Leaderless,
    /// The member's disk or store is stalled, or the member lags behind its leader.
    Stalled,
    Stopping,
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Server(Arc<Parts>);

pub(crate) struct Parts {
    pub(crate) role: Role,
    pub(crate) node_id: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) watches: mpsc::UnboundedSender<Input>,
    pub(crate) renewals: mpsc::Sender<Renewal>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) metrics: Metrics,
    pub(crate) peers: Peers,
    /// Notified when this learner is to become a voter.
    pub(crate) promotion: Notify,
    /// Whether an operator has ended the alarm `NOSPACE`, and no put was refused since.
    pub(crate) is_disarmed: AtomicBool,
    /// Whether the alarm `NOSPACE` outlasts its cause, until it is disarmed or a put is accepted.
    pub(crate) is_alarm_kept: AtomicBool,
    scans: Semaphore,
    /// Held during a defragmentation, so that two do not need their space at once.
    defragmenting: tokio::sync::Mutex<()>,
}

impl Deref for Server {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// The receiving ends of a server's queues.
pub(crate) struct Queues {
    pub(crate) watches: mpsc::UnboundedReceiver<Input>,
    pub(crate) renewals: mpsc::Receiver<Renewal>,
}

/// A table whose reads fail once their caller has gone.
struct Abandonable<'a>(&'a Reader, &'a AtomicBool);

impl Abandonable<'_> {
    fn check(&self) -> Result<(), Error> {
        match self.1.load(Ordering::Relaxed) {
            true => Err(Error::Io(io::ErrorKind::Interrupted.into())),
            false => Ok(()),
        }
    }
}

impl Table for Abandonable<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.check().and_then(|()| self.0.get(key))
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<(), Error> {
        (self.0).scan(first, end, &mut |key, value| {
            self.check().and_then(|()| visit(key, value))
        })
    }

    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<(), Error> {
        (self.0).scan_present(first, end, &mut |key, value| {
            self.check().and_then(|()| visit(key, value))
        })
    }
}

/// The state that a read shares with its caller.
#[derive(Default)]
struct Progress {
    has_begun: AtomicBool,
    is_abandoned: AtomicBool,
}

struct AbandonOnDrop(Arc<Progress>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }
}

impl Server {
    pub(crate) fn new(
        role: Role,
        node_id: NodeId,
        config: Arc<Config>,
        shared: Arc<Shared>,
    ) -> (Self, Queues) {
        let (watches, watch_inputs) = mpsc::unbounded_channel();
        let (renewals, waiting_renewals) = mpsc::channel(renewals::WAITING_MAX);
        let parts = Parts {
            role,
            node_id,
            config,
            shared,
            watches,
            renewals,
            phase: watch::Sender::new(Phase::Starting),
            metrics: Metrics::default(),
            peers: Peers::default(),
            promotion: Notify::new(),
            is_disarmed: AtomicBool::new(false),
            is_alarm_kept: AtomicBool::new(false),
            scans: Semaphore::new(SCANS_MAX),
            defragmenting: Default::default(),
        };
        let queues = Queues {
            watches: watch_inputs,
            renewals: waiting_renewals,
        };
        (Server(Arc::new(parts)), queues)
    }

    pub(crate) fn replica(&self) -> Reply<&StoredReplica<Disk>> {
        self.role.voter().ok_or_else(not_for_learners)
    }

    /// Waits until an open stream must end, and returns its error. etcd's clients pass `no leader` on to the application, and
    /// resume a stream at another member after the other errors.
    pub(crate) async fn interruption(&self, requires_leader: bool) -> Status {
        let ends = |phase: &Phase| match phase {
            Phase::Starting | Phase::Serving => false,
            Phase::Leaderless => requires_leader,
            Phase::Stalled | Phase::Stopping => true,
        };
        match self.phase.subscribe().wait_for(ends).await.as_deref() {
            Ok(Phase::Leaderless | Phase::Stalled) if requires_leader => no_leader(),
            Ok(Phase::Stalled) => timed_out(),
            _ => stopped(),
        }
    }

    /// Waits until the member begins to stop.
    pub(crate) async fn stopping(&self) {
        let mut phase = self.phase.subscribe();
        // `self` has the sender, so there is no error.
        let _ = phase.wait_for(|it| *it == Phase::Stopping).await;
    }

    pub(crate) fn state(&self) -> State {
        self.shared.state.lock().clone()
    }

    pub(crate) fn summary(&self) -> Summary {
        self.shared.state.lock().summary
    }

    pub(crate) fn id(&self) -> u64 {
        member_id(self.node_id)
    }

    /// The leader and the term. A learner has them from the voters' answers.
    pub(crate) fn leadership(&self) -> (Option<u64>, u64) {
        match self.role.voter().map(|replica| replica.log().status()) {
            Some(status) => (status.leader.map(member_id), status.term.0),
            None => self.peers.leadership(),
        }
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.leadership().0
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.id())
    }

    pub(crate) fn header(&self, revision: Revision) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: self.peers.cluster_id(self.role.voter()),
            member_id: self.id(),
            revision,
            raft_term: self.leadership().1,
        })
    }

    pub(crate) fn latest_header(&self) -> Option<pb::ResponseHeader> {
        self.header(self.summary().revision)
    }

    /// The response of a call that has only a header.
    pub(crate) fn done(&self) -> tonic::Response<pb::Done> {
        let header = self.latest_header();
        tonic::Response::new(pb::Done { header })
    }

    /// Completes a header of the core, which has only the revision.
    pub(crate) fn complete(&self, header: &mut Option<pb::ResponseHeader>) {
        *header = header.and_then(|header| self.header(header.revision));
    }

    pub(crate) fn check_length(&self, request_bytes: usize) -> Reply<()> {
        match request_bytes > self.config.request_bytes_max {
            true => Err(etcd_error(Code::InvalidArgument, "request is too large")),
            false => Ok(()),
        }
    }

    /// Applies a command of the server itself on all members. A refusal is returned as an error.
    pub(crate) async fn apply(&self, command: Kind) -> Reply<Outcome> {
        self.submit(None, Terms::Essential, command).await
    }

    /// Like [`Server::apply`], with the rights of `caller`.
    pub(crate) async fn apply_for(&self, caller: &Caller, command: Kind) -> Reply<Outcome> {
        self.store_for(caller, false, command).await
    }

    /// Like [`Server::apply_for`]. If the command `needs_room`, that is checked now, and for a long one after each wait.
    pub(crate) async fn store_for(
        &self,
        caller: &Caller,
        needs_room: bool,
        command: Kind,
    ) -> Reply<Outcome> {
        let has_room = || self.check_room().is_ok();
        let terms = match needs_room {
            true => self.check_room().map(|()| Terms::Storing(&has_room))?,
            false => Terms::Ordinary,
        };
        // The log checks this too, but strangers must not be able to fill it.
        self.require(caller, |access| access.identified()).await?;
        self.submit(Some(caller.clone()), terms, command).await
    }

    pub(crate) async fn submit(
        &self,
        caller: Option<Caller>,
        terms: Terms<'_>,
        command: Kind,
    ) -> Reply<Outcome> {
        // Commands for leases wait longer than those of clients, so that they reach the front of the leader's queue.
        let has_deadline = !matches!(command, Kind::Renew(_) | Kind::Expire(_));
        let kind = Some(command);
        let _pending = self.metrics.begin_command();
        let applied = self.role.apply(terms, Command { kind, caller });
        let applied = match has_deadline {
            true => deadline::wait(&self.config, applied).await,
            false => Ok(applied.await),
        };
        let busy = || etcd_error(Code::ResourceExhausted, "too many requests");
        let refusal = |error: RequestError| match (error, terms) {
            (RequestError::Busy, Terms::Storing(_)) => self.check_room().err().unwrap_or_else(busy),
            (RequestError::Busy, Terms::Ordinary) => busy(),
            (error, _) => unavailable(error),
        };
        let outcome = applied
            .and_then(|it| it.map_err(refusal))
            .inspect_err(|_| {
                self.metrics.failed_commands.fetch_add(1, Ordering::Relaxed);
            })?;
        match outcome.refusal() {
            Refusal::None => Ok(outcome),
            refusal => Err(status_of(refusal)),
        }
    }

    /// Reads this member's state. A linearizable read first asks the leader how recent that state must be.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        read: impl FnOnce(&View<'_>, &Accounts) -> Result<T, Error> + Send + 'static,
    ) -> Reply<T> {
        let (shared, progress) = (self.shared.clone(), Arc::<Progress>::default());
        let caller = AbandonOnDrop(progress.clone());
        let mut reading = pin!(self.role.read(is_linearizable, move |_| {
            progress.has_begun.store(true, Ordering::Relaxed);
            let (reader, state) = shared.latest.lock().clone()?;
            let table = Abandonable(&reader, &progress.is_abandoned);
            Some(read(
                &View::with_summary(&table, state.summary),
                &state.accounts,
            ))
        }));
        let result = match deadline::wait(&self.config, &mut reading).await {
            Err(_) if caller.0.has_begun.load(Ordering::Relaxed) => reading.await,
            result => result?,
        };
        let result = result.map_err(unavailable)?.ok_or_else(stopped)?;
        result.map_err(|error| self.failed_read(error))
    }

    /// Like [`Server::read`], for a read of many keys if `is_scan` is set.
    pub(crate) async fn read_many<T: Send + 'static>(
        &self,
        is_scan: bool,
        is_linearizable: bool,
        read: impl FnOnce(&View<'_>, &Accounts) -> Result<T, Error> + Send + 'static,
    ) -> Reply<T> {
        if !is_scan {
            return self.read(is_linearizable, read).await;
        }
        let (_turn, is_linearizable) = match self.scans.try_acquire() {
            Ok(turn) => (turn, is_linearizable),
            // The scans that queue share one round trip to the leader, instead of each taking a turn for it.
            Err(_) => {
                if is_linearizable {
                    self.catch_up().await?;
                }
                let span = wait_span!("wait for turn");
                let turn = deadline::wait(&self.config, self.scans.acquire()).await;
                let turn = end_as(span, turn, |_| TIMED_OUT)?;
                (turn.map_err(|_| stopped())?, false)
            }
        };
        self.read(is_linearizable, read).await
    }

    /// Waits until this member has applied every command that was answered before.
    pub(crate) async fn catch_up(&self) -> Reply<()> {
        let read = deadline::wait(&self.config, self.role.read(true, |_| ()));
        read.await?.map_err(unavailable)
    }

    /// Translates the error of a read, and begins the repair of any damage.
    pub(crate) fn failed_read(&self, error: Error) -> Status {
        if error.is_damage() {
            self.shared.note_damage(&error);
            if self.can_be_repaired() {
                return timed_out();
            }
        } else if matches!(error, Error::Io(_)) {
            tracing::error!(%error, "a read of the store has failed");
        }
        status_of(error)
    }

    /// The length of the store's files, and at least that of the history, part of which may still be in the journal.
    pub(crate) fn database_bytes(&self) -> u64 {
        let files = self
            .shared
            .latest
            .lock()
            .as_ref()
            .map_or(0, |(reader, _)| reader.file_bytes());
        // etcdctl divides by this number.
        files.max(self.summary().size_bytes).max(1)
    }

    /// Deletes the history before `revision`, which has been compacted. Other commands run between the slices.
    pub(crate) async fn sweep(&self, revision: Revision) -> Reply<()> {
        while self.summary().swept < revision {
            let sweep = Sweep {
                revision,
                changes_max: 500,
                bytes_max: 4 << 20,
            };
            self.apply(Kind::Sweep(sweep)).await?;
        }
        Ok(())
    }
}
