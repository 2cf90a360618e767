//! Many idle groups: they send nothing, still survive every fault, and their leaders are spread over the members.

use crate::Sum;
use quorate::replica::{Reads, RoleName};
use quorate::testing::Cluster;
use quorate::{GroupId, NodeId, Replica, Tuning};
use quorate_test_macros::simulated;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const GROUPS: u64 = 9;
const IDS: [NodeId; 3] = crate::NODES;

type Groups = Cluster<Vec<Replica<Sum>>>;

async fn cluster(reads: Reads, is_balanced: bool) -> Groups {
    let cluster = Cluster::start(3, move |node, _| {
        if is_balanced {
            node.balance_leaders();
        }
        let start =
            |id| Replica::start_with(node, GroupId(id), Tuning::default(), reads, Sum::ZERO);
        Ok((1..=GROUPS).map(start).collect::<Result<Vec<_>, _>>()?)
    });
    let cluster = cluster.await.unwrap();
    write(&cluster, IDS[0], 1).await;
    cluster
}

async fn resting_cluster() -> Groups {
    let cluster = cluster(Reads::Confirmed, false).await;
    rest(&cluster).await;
    cluster
}

async fn write(cluster: &Groups, member: NodeId, amount: u64) {
    for replica in &cluster[member] {
        replica.ready(Duration::from_secs(120)).await.unwrap();
        replica.apply(amount).await.unwrap();
    }
}

fn sent(cluster: &Groups) -> u64 {
    let links = cluster
        .running()
        .flat_map(|(id, _)| cluster.node(id).transport().stats());
    links.map(|(_, link)| link.sent).sum()
}

/// Waits until all groups have leaders and the nodes send nothing but their own heartbeats: ten a second on each link.
async fn rest(cluster: &Groups) {
    let members = cluster.running().count() as u64;
    let is_quiet = async || {
        let (before, began) = (sent(cluster), Instant::now());
        sleep(Duration::from_secs(1)).await;
        let messages = sent(cluster) - before;
        let heartbeats = members * (members - 1) * (began.elapsed().as_millis() as u64 / 100 + 1);
        let mut replicas = cluster.running().flat_map(|(_, replicas)| replicas);
        messages <= heartbeats && replicas.all(|it| it.status().leader.is_some())
    };
    cluster
        .wait_until("all groups rest", is_quiet)
        .await
        .unwrap();
}

fn leads(cluster: &Groups, member: NodeId) -> Vec<usize> {
    let replicas = cluster[member].iter().enumerate();
    let leading = replicas.filter(|(_, it)| it.status().role == RoleName::Leader);
    leading.map(|(slot, _)| slot).collect()
}

/// The member that leads the first group, and the two others.
fn sides(cluster: &Groups) -> [NodeId; 3] {
    sides_of(cluster, IDS)
}

fn sides_of<const N: usize>(cluster: &Groups, mut ids: [NodeId; N]) -> [NodeId; N] {
    ids.sort_by_key(|id| !leads(cluster, *id).contains(&0));
    ids
}

/// Waits without sending a request, which might wake a group.
async fn all_are_led_by(cluster: &Groups, members: &[NodeId]) {
    let are_led = async || {
        let is_led = |slot| members.iter().any(|id| leads(cluster, *id).contains(&slot));
        (0..GROUPS as usize).all(is_led)
    };
    cluster
        .wait_until("all groups have leaders", are_led)
        .await
        .unwrap();
}

/// Waits until `member` has applied `sum` everywhere, again without a request.
async fn has_applied(cluster: &Groups, member: NodeId, sum: u64) {
    for replica in &cluster[member] {
        let has_applied = async || replica.state().await.unwrap().0.total == sum;
        cluster
            .wait_until("the member catches up", has_applied)
            .await
            .unwrap();
    }
}

#[simulated(flavor = "current_thread")]
async fn idle_groups_send_nothing_and_wake_for_requests() {
    let cluster = resting_cluster().await;
    write(&cluster, IDS[1], 2).await;
    has_applied(&cluster, IDS[2], 3).await;
    rest(&cluster).await;
    for replica in &cluster[IDS[2]] {
        assert_eq!(replica.query(()).await, Ok(3));
    }
    rest(&cluster).await;
}

#[simulated(flavor = "current_thread")]
async fn a_dead_leader_is_replaced_and_catches_up_after_its_restart() {
    let mut cluster = resting_cluster().await;
    let [dead, others @ ..] = sides(&cluster);
    cluster.crash(dead).await.unwrap();
    all_are_led_by(&cluster, &others).await;
    write(&cluster, others[0], 2).await;
    rest(&cluster).await;
    cluster.restart(dead).await.unwrap();
    has_applied(&cluster, dead, 3).await;
    rest(&cluster).await;
}

#[simulated(flavor = "current_thread")]
async fn a_member_that_restarts_at_once_is_replaced_as_leader_and_resumes_as_follower() {
    let mut cluster = resting_cluster().await;
    let [restarted, ..] = sides(&cluster);
    cluster.restart(restarted).await.unwrap();
    all_are_led_by(&cluster, &IDS).await;
    has_applied(&cluster, restarted, 1).await;
    rest(&cluster).await;
}

#[simulated(flavor = "current_thread")]
async fn a_cut_off_leader_steps_down_answers_no_stale_read_and_catches_up() {
    let cluster = resting_cluster().await;
    let [cut_off, others @ ..] = sides(&cluster);
    cluster.isolate(cut_off);
    // The other groups of this member get no request, and must step down by themselves.
    let stale = cluster[cut_off][0].as_leader().read(());
    let (stale, ()) = tokio::join!(stale, all_are_led_by(&cluster, &others));
    assert!(stale.is_err());
    let has_stepped_down = async || leads(&cluster, cut_off).is_empty();
    cluster
        .wait_until("it steps down", has_stepped_down)
        .await
        .unwrap();
    write(&cluster, others[0], 2).await;
    cluster.heal_all();
    has_applied(&cluster, cut_off, 3).await;
    rest(&cluster).await;
}

#[simulated(flavor = "current_thread")]
async fn a_leader_that_only_sends_or_only_receives_is_replaced() {
    let cluster = resting_cluster().await;
    for is_deaf in [true, false] {
        let [leader, others @ ..] = sides(&cluster);
        for other in others {
            match is_deaf {
                true => cluster.cut_one_way(other, leader),
                false => cluster.cut_one_way(leader, other),
            }
        }
        all_are_led_by(&cluster, &others).await;
        cluster.heal_all();
        rest(&cluster).await;
    }
}

#[simulated(flavor = "current_thread")]
async fn a_leader_that_stops_on_a_running_node_is_replaced() {
    let cluster = resting_cluster().await;
    let [leader, others @ ..] = sides(&cluster);
    cluster.node(leader).remove_group(GroupId(1)).await.unwrap();
    let is_replaced = async || others.iter().any(|id| leads(&cluster, *id).contains(&0));
    cluster
        .wait_until("another member leads", is_replaced)
        .await
        .unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_resting_leader_hands_over_to_a_member_that_is_alive() {
    let mut cluster = resting_cluster().await;
    // Without better knowledge, Raft would choose the lower id.
    let [leader, lower, higher] = sides(&cluster);
    cluster.crash(lower).await.unwrap();
    all_are_led_by(&cluster, &[leader, higher]).await;
    rest(&cluster).await;
    let [leader, ..] = sides_of(&cluster, [leader, higher]);
    assert_eq!(cluster[leader][0].as_leader().hand_over(None).await, Ok(()));
}

#[simulated(flavor = "current_thread")]
async fn groups_with_leases_keep_their_heartbeats() {
    let cluster = cluster(Reads::Leased, false).await;
    // Groups that rest send about 500 messages before they do, and then their nodes send 60 a second.
    let enough = sent(&cluster) + 4500;
    let keeps_sending = async || sent(&cluster) >= enough;
    cluster
        .wait_until("heartbeats continue", keeps_sending)
        .await
        .unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_member_that_returns_gets_its_share_of_the_leaders_back() {
    let mut cluster = cluster(Reads::Confirmed, true).await;
    cluster.crash(IDS[1]).await.unwrap();
    all_are_led_by(&cluster, &[IDS[0], IDS[2]]).await;
    cluster.restart(IDS[1]).await.unwrap();
    let shares = [[0, 3, 6], [1, 4, 7], [2, 5, 8]];
    let is_even = async || IDS.map(|id| leads(&cluster, id)) == shares;
    cluster
        .wait_until("each member leads a third", is_even)
        .await
        .unwrap();
}
