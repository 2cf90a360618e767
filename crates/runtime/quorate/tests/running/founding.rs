//! Which data directories belong to a cluster: three nodes on loopback.

use crate::Sum;
use quorate::node::{FoundingError, MembershipStatus};
use quorate::replica::Outcome;
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use tokio::time::timeout;

struct Member {
    node: Node,
    sum: Replica<Sum>,
}

struct Cluster {
    temp: DataDir,
    peers: BTreeMap<NodeId, String>,
    members: BTreeMap<u32, Member>,
}

impl Cluster {
    fn new() -> Self {
        Cluster {
            temp: DataDir::new().unwrap(),
            peers: crate::peers(),
            members: BTreeMap::new(),
        }
    }

    async fn start(&mut self, id: u32, without: &[u32]) -> &Node {
        let data = self.temp.path().join(id.to_string());
        let options = NodeOptions::new("test", NodeId(id), self.peers.clone(), data);
        let node = Node::open(options).await.unwrap();
        let tuning = Tuning {
            election_ticks: 20..=60,
            heartbeat_ticks: 5,
            ..Tuning::default()
        };
        let sum = Replica::start(&node, GroupId(1), tuning, Sum::ZERO).unwrap();
        node.found_without(without.iter().map(|id| NodeId(*id)));
        node.connect();
        self.members.insert(id, Member { node, sum });
        &self.members[&id].node
    }

    async fn stop(&mut self, id: u32) {
        let member = self.members.remove(&id).unwrap();
        member.node.shutdown().await.unwrap();
    }

    /// Stops a member and removes its data directory.
    async fn lose(&mut self, id: u32) {
        self.stop(id).await;
        fs::remove_dir_all(self.temp.path().join(id.to_string())).unwrap();
    }

    fn node(&self, id: u32) -> &Node {
        &self.members[&id].node
    }

    /// Asks whoever leads.
    async fn add(&self, number: u64) -> u64 {
        let asked = async {
            for member in self.members.values().cycle() {
                member.sum.knows_leader().await;
                if let Ok(session) = member.sum.as_leader().open_session().await
                    && let Ok(Outcome::Applied(total)) =
                        member.sum.as_leader().write(session, 1, number).await
                {
                    return total;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            unreachable!("members are asked again and again")
        };
        soon(asked).await
    }
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(20), future)
        .await
        .expect("soon")
}

#[simulated(flavor = "current_thread")]
async fn a_cluster_is_founded_once_all_members_are_there() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[]).await;
    let mut status = cluster.start(3, &[]).await.membership_status();
    let only_two_is_missing = |status: &MembershipStatus| match status {
        MembershipStatus::Waiting(missing) => {
            matches!(&missing[..], [one] if one.member == NodeId(2))
        }
        _ => false,
    };
    soon(status.wait_for(only_two_is_missing)).await.unwrap();
    let second = cluster.start(2, &[]).await;
    assert_eq!(soon(second.founded()).await, Ok(()));
    assert_eq!(cluster.add(5).await, 5);
    for id in 1..=3 {
        assert_eq!(soon(cluster.node(id).founded()).await, Ok(()));
        cluster.stop(id).await;
    }
}

#[simulated(flavor = "current_thread")]
async fn a_restarted_second_cluster_refuses_all_requests_while_the_earlier_one_calls() {
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        cluster.start(id, &[]).await;
    }
    for id in 1..=3 {
        soon(cluster.node(id).founded()).await.unwrap();
    }
    let warns = |node: &Node| (node.findings().iter()).any(|it| it.kind == "lists_only_itself");
    assert!(!warns(cluster.node(1)));
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let others = cluster.peers.split_off(&NodeId(2));
    assert!(warns(cluster.start(1, &[]).await));
    cluster.lose(1).await;
    cluster.start(1, &[]).await;
    cluster.stop(1).await;
    let mut status = cluster.start(1, &[]).await.membership_status();
    assert_eq!(cluster.add(5).await, 5);
    let (started, mut jobs) = tokio::sync::mpsc::unbounded_channel();
    quorate::task::spawn_in_test(cluster.members[&1].sum.while_leader(move |_| {
        let (running, cancelled) = tokio::sync::oneshot::channel::<()>();
        started.send(cancelled).unwrap();
        async move {
            let _running = running;
            std::future::pending::<()>().await;
        }
    }));
    let cancelled = soon(jobs.recv()).await.unwrap();

    cluster.peers.extend(others);
    cluster.start(2, &[]).await;
    let is_called = status.wait_for(|it| matches!(it, MembershipStatus::Waiting(_)));
    soon(is_called).await.unwrap();
    soon(cancelled).await.unwrap_err();
    let sum = &cluster.members[&1].sum;
    assert!(sum.as_leader().open_session().await.is_err());
    assert!(sum.query(()).await.is_err());
    let refusal = sum.query_local(()).await.unwrap_err().to_string();
    assert!(refusal.contains("accept-older-copy"), "{refusal}");
    cluster.stop(1).await;
    cluster.stop(2).await;
}

#[simulated(flavor = "current_thread")]
async fn a_node_without_its_directory_takes_no_part_until_it_is_readmitted() {
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        cluster.start(id, &[]).await;
    }
    cluster.add(5).await;
    cluster.lose(2).await;
    let refused = soon(cluster.start(2, &[]).await.founded()).await;
    let Err(FoundingError::NoMemory { incarnation, .. }) = refused else {
        panic!("{refused:?}");
    };
    cluster.stop(2).await;
    assert_eq!(cluster.add(1).await, 6);

    for id in [1, 3] {
        cluster.node(id).exclude(NodeId(2)).await.unwrap();
    }
    let refused = soon(cluster.start(2, &[]).await.founded()).await;
    assert!(refused.is_err(), "it is not readmitted yet");
    cluster.stop(2).await;
    // Member 3 learns of it from member 2.
    let first = cluster.node(1);
    first.readmit(NodeId(2), incarnation).await.unwrap();
    let second = cluster.start(2, &[]).await;
    assert_eq!(soon(second.founded()).await, Ok(()));
    // Its directory has nothing of what the lost one had, so the others must not need it.
    assert_eq!(cluster.add(1).await, 7);
    for id in 1..=3 {
        cluster.stop(id).await;
    }
}

#[simulated(flavor = "current_thread")]
async fn a_node_whose_directory_lacks_its_latest_records_is_refused() {
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        cluster.start(id, &[]).await;
    }
    cluster.add(5).await;
    let (data, copy) = (
        cluster.temp.path().join("2"),
        cluster.temp.path().join("copy"),
    );
    quorate_lockstep::Host::TEST.copy_files(&data, &copy, false);
    cluster.add(1).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    cluster.lose(2).await;
    fs::rename(copy, data).unwrap();
    let mut status = cluster.start(2, &[]).await.membership_status();
    let is_refused = |it: &MembershipStatus| {
        matches!(
            it,
            MembershipStatus::Refused(FoundingError::Outdated { .. })
        )
    };
    soon(status.wait_for(is_refused)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
}

/// One member is told to do without the third; the other one accepts it.
#[simulated(flavor = "current_thread")]
async fn a_member_that_the_cluster_was_founded_without_has_no_memory() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[3]).await;
    cluster.start(2, &[]).await;
    assert_eq!(cluster.add(5).await, 5);
    let refused = soon(cluster.start(3, &[]).await.founded()).await;
    let recorded = match refused {
        Err(FoundingError::NoMemory { recorded, .. }) => recorded,
        other => panic!("{other:?}"),
    };
    assert_eq!(recorded, None);
    for id in 1..=3 {
        cluster.stop(id).await;
    }
}

#[simulated(flavor = "current_thread")]
async fn a_copy_of_a_running_node_is_refused_and_the_node_continues() {
    let (mut cluster, mut copy) = (Cluster::new(), Cluster::new());
    for id in 1..=3 {
        cluster.start(id, &[]).await;
    }
    cluster.add(5).await;
    // The copy lacks no start.
    tokio::time::sleep(Duration::from_secs(16)).await;
    let [from, to] = [&cluster, &copy].map(|it| it.temp.path().join("2"));
    quorate_lockstep::Host::TEST.copy_files(&from, &to, false);
    let mut status = copy.start(2, &[]).await.membership_status();
    let is_refused = |it: &MembershipStatus| {
        matches!(
            it,
            MembershipStatus::Refused(FoundingError::Duplicate { .. })
        )
    };
    soon(status.wait_for(is_refused)).await.unwrap();
    cluster.stop(1).await;
    assert_eq!(cluster.add(1).await, 6);
    copy.stop(2).await;
    for id in 2..=3 {
        cluster.stop(id).await;
    }
}
