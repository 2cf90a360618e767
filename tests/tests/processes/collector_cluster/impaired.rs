//! Nodes that answer the leader, but are slow or cannot reach each other.

use std::time::Duration;

use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::simulated;
use quorate_tests::wait::until;
use rustix::process::Signal;
use serde_json::Value;

use super::{all_have, first_traces, metric, node_with, said, spans};

/// The leader and the two followers.
fn by_role(cluster: &CollectorCluster) -> [usize; 3] {
    let id = cluster.status(0).unwrap()["leader"].as_u64().unwrap();
    let leader = (0..3).find(|node| cluster.id(*node) == id).unwrap();
    [0, 1, 2].map(|step| (leader + step) % 3)
}

/// Whether a node holds no ledger for this reason, and the others serve all slots.
fn is_left_out(status: &Value, id: u64, reason: &str) -> bool {
    let node = node_with(status, id);
    node["impairment"] == reason && node["heldSlots"] == 0 && status["notReady"].is_null()
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_a_follower_with_a_slow_disk_is_left_out_until_it_recovers() {
    slow_disk_is_left_out(false).await;
}

#[simulated]
async fn a_leader_with_a_slow_disk_steps_down_and_is_left_out() {
    slow_disk_is_left_out(true).await;
}

async fn slow_disk_is_left_out(is_leader: bool) {
    let cluster = CollectorCluster::start(3, 2).await;
    let [leader, follower, fast] = by_role(&cluster);
    let slow = if is_leader { leader } else { follower };
    let id = cluster.id(slow);
    let host = cluster.nodes[slow].host();
    host.slow_disk(Duration::from_secs(5));
    let seen = || cluster.status(fast).unwrap_or_default();
    until("the node is left out", || {
        let status = seen();
        let has_other_leader = status["leader"].as_u64().is_some_and(|leader| leader != id);
        is_left_out(&status, id, "slow_disk") && has_other_leader
    })
    .await;
    cluster.send(fast, &spans(first_traces(), 1)).await;
    assert_eq!(node_with(&seen(), id)["acceptedSpans"], 0);
    let name = "quorate_cluster_nodes_impaired{reason=\"slow_disk\"}";
    assert!(metric(&cluster, fast, name) >= Some(1));
    assert!(said(&cluster.command(fast, &["status"])).contains("ms for a sync"));
    host.slow_disk(Duration::ZERO);
    cluster.settled().await;
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated]
async fn one_end_of_a_broken_link_between_followers_is_left_out() {
    let cluster = CollectorCluster::start(3, 2).await;
    let [leader, one, other] = by_role(&cluster);
    let id = cluster.id(one).max(cluster.id(other));
    cluster.break_link(one, other);
    let is_avoided = || {
        let status = cluster.status(leader).unwrap_or_default();
        is_left_out(&status, id, "broken_link")
    };
    until("the node with the higher id is left out", is_avoided).await;
    cluster.send(leader, &spans(first_traces(), 1)).await;
    let name = "quorate_cluster_nodes_impaired{reason=\"broken_link\"}";
    until("the metric shows it", || {
        metric(&cluster, leader, name) == Some(1)
    })
    .await;
}

#[simulated]
async fn a_link_that_drops_large_packets_counts_as_broken() {
    let cluster = CollectorCluster::start(3, 2).await;
    let [leader, from, to] = by_role(&cluster);
    let (id, hosts) = (
        cluster.id(to),
        [from, to].map(|it| cluster.nodes[it].host()),
    );
    hosts[0].drop_packets_above(hosts[1], Some(1400));
    let is_avoided = || {
        is_left_out(
            &cluster.status(leader).unwrap_or_default(),
            id,
            "broken_link",
        )
    };
    until(
        "the node is left out although no spans are sent",
        is_avoided,
    )
    .await;
    for first in [1, 101, 201] {
        assert_eq!(
            cluster.nodes[from]
                .send(&spans(first..first + 100, 1))
                .unwrap(),
            200
        );
        let status = cluster.command(leader, &["status"]);
        assert_eq!(status.status.code(), Some(3), "{}", said(&status));
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    hosts[0].drop_packets_above(hosts[1], None);
    cluster.settled().await;
}

#[simulated]
async fn spans_that_wait_make_a_node_unready_for_intake_but_not_for_queries() {
    let cluster = CollectorCluster::start(2, 2).await;
    let code = |path| cluster.nodes[0].get(path).unwrap().0;
    // The probes are answered, and no other node can take this one's place.
    cluster.nodes[1].host().slow_disk(Duration::MAX);
    assert_eq!(
        cluster.nodes[0].send(&spans(first_traces(), 1)).unwrap(),
        503
    );
    assert_eq!([code("/readyz"), code("/readyz/queries")], [503, 200]);
    assert_eq!(cluster.command(0, &["status"]).status.code(), Some(3));
    cluster.nodes[1].host().slow_disk(Duration::ZERO);
    cluster.nodes[0].ready().await;
}

#[simulated]
async fn a_node_that_cannot_write_is_left_out_and_its_copies_are_made_again() {
    let cluster = CollectorCluster::start(3, 2).await;
    let [leader, broken, _] = by_role(&cluster);
    let (id, data) = (cluster.id(broken), cluster.nodes[broken].data());
    std::fs::rename(&data, data.with_extension("gone")).unwrap();
    until("the others have its slots and copies", || {
        let status = cluster.status(leader).unwrap_or_default();
        let node = node_with(&status, id);
        node["heldSlots"] == 0 && node["health"] == "lost" && status["slotsUnderReplicated"] == 0
    })
    .await;
    let status = cluster.command(leader, &["status"]);
    assert_eq!(status.status.code(), Some(3));
    let (text, warnings) = (said(&status), ["cannot write", "is damaged"]);
    let is_named = |warning: &&str| text.contains(&format!("node {id} {warning}"));
    assert!(warnings.iter().any(is_named), "{text}");
}

#[simulated(or_real_time)]
async fn status_gives_up_on_a_paused_node() {
    let cluster = CollectorCluster::start(1, 1).await;
    cluster.nodes[0].signal(Signal::STOP);
    let status = cluster.command(0, &["status"]);
    assert_eq!(status.status.code(), Some(3));
    assert!(
        said(&status).contains("ask another node"),
        "{}",
        said(&status)
    );
}
