//! Replicas that follow the members of another replica on the same nodes.

use crate::Sum;
use quorate::node::Network;
use quorate::replica::{ChangeError, MembersChange, RoleName};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The limit of each wait, in virtual time.
const DEADLINE: Duration = Duration::from_secs(30);

/// On each node, the first replica decides the members and the others follow it.
struct Cluster {
    dir: DataDir,
    peers: BTreeMap<NodeId, String>,
    nodes: BTreeMap<u32, Vec<Replica<Sum>>>,
}

async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let found = timeout(DEADLINE, async {
        loop {
            match attempt().await {
                Some(found) => return found,
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    });
    found.await.expect(what)
}

impl Cluster {
    async fn found(members: u32) -> Self {
        let mut cluster = Cluster {
            dir: DataDir::new().unwrap(),
            peers: BTreeMap::new(),
            nodes: BTreeMap::new(),
        };
        (1..=members).for_each(|id| cluster.choose_address(id));
        for id in 1..=members {
            cluster.start(id, false, 3).await;
        }
        for replica in &cluster.nodes[&1] {
            replica.ready(DEADLINE).await.unwrap();
            replica.apply(7).await.unwrap();
        }
        cluster
    }

    fn choose_address(&mut self, id: u32) {
        let address = quorate_process::ports::reserve().unwrap().to_string();
        self.peers.insert(NodeId(id), address);
    }

    async fn start(&mut self, id: u32, joins: bool, groups: u64) {
        if joins {
            self.choose_address(id);
        }
        let data = self.dir.path().join(id.to_string());
        let options = NodeOptions::new("test", NodeId(id), self.peers.clone(), data);
        let mut network = Network::new();
        network.joins = joins;
        let node = Node::open_in(options, network).await.unwrap();
        let start = |group| Replica::start(&node, GroupId(group), Tuning::default(), Sum::ZERO);
        let replicas: Vec<_> = (1..=groups).map(|group| start(group).unwrap()).collect();
        for follower in &replicas[1..] {
            follower.follow_members_of(&replicas[0]);
        }
        node.connect();
        self.nodes.insert(id, replicas);
    }

    async fn stop(&mut self, id: u32) {
        let node = self.nodes.remove(&id).unwrap()[0].node().clone();
        node.shutdown().await.unwrap();
    }

    fn leader(&self, group: usize) -> Option<&Replica<Sum>> {
        let replicas = self.nodes.values().filter_map(|node| node.get(group));
        let leaders = replicas.filter(|replica| replica.status().role == RoleName::Leader);
        leaders.max_by_key(|leader| leader.status().term)
    }

    async fn plan(&self, add: &[u32], remove: &[u32]) -> MembersChange {
        let joiner = async |id: u32| {
            eventually("the node asks to join", async || {
                let mut joiners = self
                    .nodes
                    .values()
                    .flat_map(|node| node[0].node().joiners());
                joiners.find(|joiner| joiner.member == NodeId(id))
            })
            .await
        };
        let mut change = MembersChange::default();
        for id in add {
            change.add.push(joiner(*id).await);
        }
        change.remove.extend(remove.iter().copied().map(NodeId));
        change
    }

    async fn change(&self, add: &[u32], remove: &[u32]) {
        let change = self.plan(add, remove).await;
        eventually("the members change", async || {
            self.leader(0)?
                .as_leader()
                .change_members(&change)
                .await
                .ok()
        })
        .await;
    }

    /// Asserts that every group consists of exactly the running nodes, and has its data.
    async fn assert_members(&self) {
        let expected: Vec<_> = self.nodes.keys().copied().map(NodeId).collect();
        for replica in self.nodes.values().flatten() {
            let sum = eventually("a query is answered", async || replica.query(()).await.ok());
            assert_eq!(sum.await, 7);
            eventually("the group and the roster have changed", async || {
                let roster = replica.node().members().into_keys();
                (replica.voters() == expected && roster.eq(expected.clone())).then_some(())
            })
            .await;
        }
    }
}

#[simulated(flavor = "current_thread")]
async fn a_learner_that_is_down_does_not_count_against_the_majority_with_room() {
    let mut cluster = Cluster::found(3).await;
    let leader = cluster.leader(0).unwrap().clone();
    let short = &cluster.nodes[&(leader.id().0 % 3 + 1)][0];
    short.node().limit_memory(1);
    sleep(Duration::from_secs(3)).await;
    assert!(short.node().check_memory().is_err());
    cluster.start(4, true, 3).await;
    let change = cluster.plan(&[4], &[]).await;
    cluster.stop(4).await;
    tokio::select! {
        ended = leader.as_leader().change_members(&change) => panic!("{ended:?}"),
        () = sleep(Duration::from_secs(2)) => {}
    }
    assert_eq!(leader.node().members().len(), 4);
    assert_eq!(leader.check_room(), Ok(()));
    assert_eq!(leader.node().check_leaderless_room(), Ok(()));
}

/// Both votes are needed to remove one of two members, so the member must stay connected until all groups have done so.
#[simulated(flavor = "current_thread", or_real_time)]
async fn the_leader_of_a_following_group_is_removed_from_two_members() {
    let mut cluster = Cluster::found(2).await;
    let removed = eventually("a leader", async || Some(cluster.leader(1)?.id().0)).await;
    cluster.change(&[], &[removed]).await;
    cluster.stop(removed).await;
    cluster.assert_members().await;

    let follower = &cluster.nodes[&(3 - removed)][1];
    let direct = follower
        .as_leader()
        .change_members(&MembersChange::default())
        .await;
    assert_eq!(direct, Err(ChangeError::Follows));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn all_members_are_replaced_in_one_change() {
    let mut cluster = Cluster::found(3).await;
    for id in 4..=6 {
        cluster.start(id, true, 3).await;
    }
    cluster.change(&[4, 5, 6], &[1, 2, 3]).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.assert_members().await;
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_new_member_that_the_followers_cannot_add_can_be_removed_and_its_number_reused() {
    let mut cluster = Cluster::found(3).await;
    // This node runs only the first group, so the change never ends.
    cluster.start(4, true, 1).await;
    let add = cluster.plan(&[4], &[]).await;
    eventually("the first group has added the node", async || {
        let leader = cluster.leader(0)?;
        let added = timeout(
            Duration::from_secs(1),
            leader.as_leader().change_members(&add),
        )
        .await;
        assert!(!matches!(added, Ok(Ok(_))), "the followers were skipped");
        leader.voters().contains(&NodeId(4)).then_some(())
    })
    .await;
    cluster.stop(4).await;
    cluster.change(&[], &[4]).await;
    cluster.assert_members().await;

    std::fs::remove_dir_all(cluster.dir.path().join("4")).unwrap();
    cluster.start(4, true, 3).await;
    cluster.change(&[4], &[]).await;
    cluster.assert_members().await;
}

#[simulated(flavor = "current_thread")]
async fn a_change_that_was_given_up_fails_unless_another_call_has_completed_it() {
    for is_completed in [false, true] {
        let mut cluster = Cluster::found(1).await;
        let leader = cluster.nodes[&1][0].clone();
        cluster.start(2, true, 3).await;
        let joiner = eventually("a request to join", async || leader.node().joiners().pop()).await;
        let options = cluster.nodes[&2][0].node().options().clone();
        cluster.stop(2).await;
        let mut change = MembersChange::default();
        change.add.push(joiner);
        // The first caller proposes the change, and then gets no CPU time until long after the leader has given it up.
        let mut first = Box::pin(leader.as_leader().change_members(&change));
        assert!(timeout(DEADLINE / 6, &mut first).await.is_err());
        sleep(3 * DEADLINE).await;
        if !is_completed {
            assert_eq!(first.await, Err(ChangeError::GivenUp));
            continue;
        }
        let mut network = Network::new();
        network.joins = true;
        let node = Node::open_in(options, network).await.unwrap();
        let start = |group| Replica::start(&node, GroupId(group), Tuning::default(), Sum::ZERO);
        let replicas = [1, 2, 3].map(|group| start(group).unwrap());
        (replicas[1..].iter()).for_each(|it| it.follow_members_of(&replicas[0]));
        node.connect();
        let voters = leader.as_leader().change_members(&change).await.unwrap();
        assert_eq!(first.await, Ok(voters));
    }
}
