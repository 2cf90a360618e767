//! The handle that all services share. It runs commands and reads on the replica, and translates errors into etcd's.

use crate::api::watch::Input;
use crate::config::Config;
use crate::disk::{Disk, Proto, Reader, Shared};
use crate::identity::member_id;
use parking_lot::Mutex;
use quorate::stored::StoredReplica;
use quorate::{NodeId, NotReady, RequestError, transport};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Command, Outcome, Refusal, Summary, Sweep};
use quorate_etcd_core::{Error, Revision, View, pb};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

pub(crate) type Reply<T> = Result<T, Status>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    Serving,
    /// The member has known no leader for three election timeouts.
    Leaderless,
    Stopping,
}

/// The numbers for `/metrics` that no other part keeps.
#[derive(Clone, Default)]
pub(crate) struct Counters {
    /// By the gRPC service and method.
    pub(crate) calls: BTreeMap<&'static str, u64>,
    pub(crate) failed_commands: u64,
    pub(crate) leader_changes: u64,
    pub(crate) watchers: usize,
}

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) replica: StoredReplica<Disk>,
    pub(crate) config: Arc<Config>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) watches: mpsc::UnboundedSender<Input>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) counters: Arc<Mutex<Counters>>,
    pub(crate) leader_channel: Arc<Mutex<Option<(NodeId, Channel)>>>,
}

pub(crate) fn peer_channel(config: &Config, address: &str) -> Reply<Channel> {
    let channel = transport::channel_to_peer(address, config.peer_tls.as_ref());
    channel.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Makes an error with etcd's prefix. Clients recognise the errors by their code and text.
pub(crate) fn etcd_error(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

/// The error after which a write may or may not take effect.
pub(crate) fn timed_out() -> Status {
    etcd_error(Code::Unavailable, "request timed out")
}

fn no_leader() -> Status {
    etcd_error(Code::Unavailable, "no leader")
}

fn stopped() -> Status {
    etcd_error(Code::Unavailable, "server stopped")
}

pub(crate) fn status_of(error: Error) -> Status {
    let code = match error {
        Error::Refused(Refusal::Compacted | Refusal::FutureRevision) => Code::OutOfRange,
        Error::Refused(Refusal::LeaseNotFound) => Code::NotFound,
        Error::Refused(Refusal::LeaseExists) => Code::FailedPrecondition,
        Error::Refused(_) | Error::Invalid(_) | Error::KeyTooLong(_) => Code::InvalidArgument,
        Error::Unsupported(_) => Code::Unimplemented,
        _ => {
            tracing::error!(%error, "a read of the store has failed");
            Code::Internal
        }
    };
    Status::new(code, error.to_string())
}

/// etcd's clients try another member only after `Unavailable`, and end a watch for good after other codes.
fn unavailable(error: RequestError) -> Status {
    tracing::debug!(%error, "a request has failed");
    match error {
        RequestError::TooLong { .. } => etcd_error(Code::InvalidArgument, "request is too large"),
        RequestError::Stopped => stopped(),
        RequestError::NotReady(NotReady::NoLeader { .. }) => no_leader(),
        _ => timed_out(),
    }
}

/// Whether the client prefers an error to waiting while there is no leader.
pub(crate) fn requires_leader<T>(request: &Request<T>) -> bool {
    (request.metadata().get("hasleader")).is_some_and(|value| value == "true")
}

impl Server {
    /// Begins every call. `method` is the service and the method, as in `KV/Range`.
    pub(crate) fn admit<T>(&self, method: &'static str, request: Request<T>) -> Reply<T> {
        *self.counters.lock().calls.entry(method).or_default() += 1;
        match requires_leader(&request) && self.replica.log().status().leader.is_none() {
            true => Err(no_leader()),
            false => Ok(request.into_inner()),
        }
    }

    /// Waits until an open stream must end, and returns its error.
    pub(crate) async fn interruption(&self, requires_leader: bool) -> Status {
        let ends =
            |it: &Phase| *it == Phase::Stopping || requires_leader && *it == Phase::Leaderless;
        match self.phase.subscribe().wait_for(ends).await.as_deref() {
            Ok(Phase::Leaderless) => no_leader(),
            _ => stopped(),
        }
    }

    pub(crate) fn summary(&self) -> Summary {
        *self.shared.summary.lock()
    }

    pub(crate) fn id(&self) -> u64 {
        member_id(self.replica.id())
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.replica.log().status().leader == Some(self.replica.id())
    }

    /// Prepares to pass a call on to the leader's peer port. Returns `None` if this member is the leader.
    pub(crate) fn forward<T: Clone>(
        &self,
        request: &Request<T>,
    ) -> Reply<Option<(Channel, Request<T>)>> {
        const FORWARDED: &str = "quorate-forwarded";
        let leader = self.replica.log().status().leader.ok_or_else(no_leader)?;
        if leader == self.replica.id() {
            return Ok(None);
        }
        if request.metadata().contains_key(FORWARDED) {
            return Err(etcd_error(Code::Unavailable, "leader changed"));
        }
        let mut last = self.leader_channel.lock();
        let channel = match &*last {
            Some((id, channel)) if *id == leader => channel.clone(),
            _ => {
                let member = self.replica.node().members().remove(&leader);
                peer_channel(&self.config, &member.ok_or_else(no_leader)?.peer)?
            }
        };
        *last = Some((leader, channel.clone()));
        let mut forwarded = Request::new(request.get_ref().clone());
        (forwarded.metadata_mut()).insert(FORWARDED, MetadataValue::from_static("true"));
        Ok(Some((channel, forwarded)))
    }

    pub(crate) fn header(&self, revision: Revision) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: self.replica.node().cluster_id().unwrap_or_default(),
            member_id: self.id(),
            revision,
            raft_term: self.replica.log().status().term.0,
        })
    }

    pub(crate) fn latest_header(&self) -> Option<pb::ResponseHeader> {
        self.header(self.summary().revision)
    }

    /// Completes a header of the core, which has only the revision.
    pub(crate) fn complete(&self, header: &mut Option<pb::ResponseHeader>) {
        *header = header.and_then(|header| self.header(header.revision));
    }

    /// Whether the history has reached the quota, or the disk is nearly full.
    pub(crate) fn is_full(&self) -> bool {
        self.summary().size_bytes >= self.config.quota_bytes as u64
            || self.replica.node().check_space().is_err()
    }

    pub(crate) fn check_room(&self) -> Reply<()> {
        let text = "mvcc: database space exceeded";
        match self.is_full() {
            true => Err(etcd_error(Code::ResourceExhausted, text)),
            false => Ok(()),
        }
    }

    /// Applies a command on all members. A refusal is returned as an error.
    pub(crate) async fn apply(&self, command: Kind) -> Reply<Outcome> {
        let kind = Some(command);
        let applied = self.replica.apply(Proto(Command { kind })).await;
        let applied = applied.inspect_err(|_| self.counters.lock().failed_commands += 1);
        let Proto(outcome) = applied.map_err(unavailable)?;
        match outcome.refusal() {
            Refusal::None => Ok(outcome),
            refusal => Err(status_of(refusal.into())),
        }
    }

    /// Reads this member's state. A linearizable read first asks the leader how recent that state must be.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        read: impl FnOnce(&View<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Reply<T> {
        let read = |reader: &Reader| read(&View::open(reader)?);
        let result = match is_linearizable {
            true => self.replica.query(read).await,
            false => self.replica.query_local(read).await,
        };
        result.map_err(unavailable)?.map_err(status_of)
    }

    /// The length of the store's files, and at least that of the history, part of which may still be in the journal.
    pub(crate) async fn database_bytes(&self) -> Reply<u64> {
        let files = self.replica.query_local(Reader::file_bytes).await;
        // etcdctl divides by this number.
        Ok(files
            .map_err(unavailable)?
            .max(self.summary().size_bytes)
            .max(1))
    }

    pub(crate) async fn defragment(&self) -> Reply<()> {
        // The tree keeps whatever the latest reader can see. A command without an effect replaces that reader.
        for step in [Reader::defragment, Reader::flush] {
            self.apply(Kind::Sweep(Sweep::default())).await?;
            let result = self.replica.query_local(step).await;
            result.map_err(unavailable)?.map_err(status_of)?;
        }
        Ok(())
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
