//! Which syncs a request waits for. The tests hold the syncs of some members, so none of them measures the time of a sync.

mod held;

use crate::{GROUP, Sum};
use quorate::protocol::raft::Raft;
use quorate::replica::{ConsensusError, Outcome, Reads, SessionId};
use quorate::testing::Cluster;
use quorate::{Bytes, GroupId, Index, Node, NodeId, Replica, RequestError, Tuning};
use quorate_multi_paxos::MultiPaxos;
use quorate_process::task;
use quorate_zab::Zab;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

type Protocol = fn(&Node, GroupId, Tuning, Reads, Sum) -> Result<Replica<Sum>, ConsensusError>;

const RAFT: Protocol = Replica::start_on::<Raft<Sum>>;
const MULTI_PAXOS: Protocol = Replica::start_on::<MultiPaxos<Sum>>;
const ZAB: Protocol = Replica::start_on::<Zab<Sum>>;

/// Three members whose disks a test controls.
struct Members {
    cluster: Cluster<Replica<Sum>>,
    leader: NodeId,
    followers: [NodeId; 2],
}

/// A write that is in the log of the member that was asked.
struct Write {
    index: Index,
    answer: JoinHandle<Result<Outcome<u64>, RequestError>>,
}

impl Write {
    /// Waits for the answer, which is the total after this write.
    async fn total(self) -> u64 {
        match self.answer.await.unwrap() {
            Ok(Outcome::Applied(total)) => total,
            other => panic!("the write at index {} has failed: {other:?}", self.index),
        }
    }
}

impl Members {
    async fn start(protocol: Protocol, tuning: Tuning) -> Self {
        let cluster = Cluster::start(3, move |node, _| {
            let tuning = tuning.clone();
            Ok(protocol(node, GROUP, tuning, Reads::Confirmed, Sum::ZERO)?)
        });
        let cluster = cluster.await.unwrap();
        for id in cluster.ids() {
            cluster.ready(id).await.unwrap();
        }
        let leader = cluster.leader().await.unwrap();
        let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
        Members {
            cluster,
            leader,
            followers: followers.try_into().unwrap(),
        }
    }

    /// Opens a session, and waits until all disks have that entry.
    async fn session(&self, at: NodeId) -> SessionId {
        let session = self.cluster[at].new_session().await.unwrap();
        for (_, replica) in self.cluster.running() {
            let has_entry = async || replica.status().applied >= Index(session.0);
            let opened = self.cluster.wait_until("the session is open", has_entry);
            opened.await.unwrap();
        }
        session
    }

    fn hold_syncs(&self, ids: &[NodeId]) {
        for id in ids {
            self.cluster.slow_disk(*id, Duration::MAX);
        }
    }

    fn release_syncs(&self, ids: &[NodeId]) {
        for id in ids {
            self.cluster.slow_disk(*id, Duration::ZERO);
        }
    }

    /// Asks the member `at` to add `amount`, and returns once that member has handed the entry to its log.
    async fn write(&self, at: NodeId, session: SessionId, amount: u64) -> Write {
        let (replica, asked) = (&self.cluster[at], self.cluster[at].clone());
        let index = replica.last_entry().await.unwrap().next();
        let answer = task::spawn(async move { asked.apply_in(session, 1, amount).await });
        let is_appended = async || replica.last_entry().await.unwrap() >= index;
        let appended = self
            .cluster
            .wait_until("the entry is appended", is_appended);
        appended.await.unwrap();
        // The log gets the records at the end of a turn, and this look is in a later one.
        assert_eq!(replica.last_entry().await.unwrap(), index);
        Write { index, answer }
    }

    /// Waits until the member has synced all that its log was given.
    async fn flush(&self, id: NodeId) {
        let (done, synced) = oneshot::channel();
        let done = Box::new(move || done.send(()).unwrap());
        let (log, record) = (self.cluster.node(id).log(), Bytes::from_static(b"barrier"));
        log.append(GroupId(GROUP.0 + 1), vec![record], done)
            .unwrap();
        synced.await.unwrap();
    }
}
