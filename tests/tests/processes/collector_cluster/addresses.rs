//! An address is not an identity: nodes move, take each other's addresses, and start in any order.

use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::process::{free_addresses, move_data};
use quorate_tests::simulated;
use quorate_tests::wait::until;
use serde_json::Value;

use super::joining::is_refused;
use super::{all_have, first_traces, has_warning, node_with, said, spans};

/// Gives a node another peer address and other seeds.
fn place(cluster: &CollectorCluster, node: usize, peer: &str, join: &[String]) {
    cluster.configure(node, |text| {
        let line = |line: &str| match line.split_once(" = ") {
            Some(("peer", _)) => format!("peer = {peer:?}\n"),
            Some(("join", _)) => format!("join = {join:?}\n"),
            _ => format!("{line}\n"),
        };
        text.lines().map(line).collect()
    });
}

async fn says_why_not_ready(cluster: &CollectorCluster, node: usize, reason: &str) {
    let explains = || {
        let answer = cluster.nodes[node].get("/readyz");
        answer.is_ok_and(|(status, text)| status == 503 && text.contains(reason))
    };
    until(&format!("/readyz says {reason:?}"), explains).await;
    assert_eq!(cluster.nodes[node].get("/healthz").unwrap().0, 200);
}

fn ids(cluster: &CollectorCluster) -> Vec<u64> {
    (0..3).map(|node| cluster.id(node)).collect()
}

#[simulated(or_real_time)]
async fn members_stay_when_they_exchange_their_addresses_or_all_get_new_ones() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    let (before, peers) = (ids(&cluster), cluster.peers.clone());
    let (lower, higher) = if before[1] < before[2] {
        (1, 2)
    } else {
        (2, 1)
    };
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    place(&cluster, higher, &peers[lower], &peers);
    cluster.launch(higher);
    let is_mistaken = |status: &Value| {
        let problem = &node_with(status, before[lower])["problem"];
        status["notReady"].is_null() && problem.to_string().contains("answers at its address")
    };
    cluster.until("the two others work", is_mistaken).await;
    place(&cluster, lower, &peers[higher], &peers);
    cluster.launch(lower);
    cluster.settled().await;

    let [[a, b], [c, _]] = free_addresses();
    let moved = [a, b, c];
    (0..3).for_each(|node| cluster.nodes[node].kill());
    for (node, peer) in moved.iter().enumerate() {
        place(&cluster, node, peer, &moved);
        cluster.launch(node);
    }
    cluster.settled().await;
    assert_eq!(ids(&cluster), before);
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated(or_real_time)]
async fn the_last_node_to_start_learns_the_new_addresses_of_all_others() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    let [[a, b], [c, _]] = free_addresses();
    let moved = [a, b, c];
    for (node, peer) in moved.iter().enumerate() {
        cluster.nodes[node].kill();
        // No seed leads to the founder, which is the node that opens the Raft connections to all others.
        place(&cluster, node, peer, &moved[1..]);
    }
    (1..3).for_each(|node| cluster.launch(node));
    let is_ready = |status: &Value| status["notReady"].is_null();
    cluster.until("two nodes work", is_ready).await;
    cluster.launch(0);
    cluster.settled().await;
}

#[simulated]
async fn a_joining_node_follows_members_that_move_before_they_have_added_it() {
    let mut cluster = CollectorCluster::create(4, SHORT_WINDOWS, "");
    (0..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    let [[a, b], [c, _]] = free_addresses();
    let moved = [a, b, c];
    let seeds = [&cluster.peers[..3], &moved].concat();
    place(&cluster, 3, &cluster.peers[3], &seeds);
    cluster.launch(3);
    let identity = cluster.nodes[3].data().join("member/identity");
    while !identity.exists() {
        tokio::time::sleep(std::time::Duration::from_micros(100)).await;
    }
    (0..3).for_each(|node| cluster.nodes[node].kill());
    for (node, peer) in moved.iter().enumerate() {
        place(&cluster, node, peer, &moved);
        cluster.launch(node);
    }
    cluster.settled().await;
}

#[simulated]
async fn a_node_that_moves_on_a_full_disk_is_reached_once_it_has_space() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    let last = (0..3).max_by_key(|node| cluster.id(*node)).unwrap();
    cluster.stop(last).await;
    let ([[moved, _]], host) = (free_addresses(), cluster.nodes[last].host());
    place(&cluster, last, &moved, &cluster.peers);
    host.limit_disk(Some(0));
    cluster.launch(last);
    tokio::time::sleep(std::time::Duration::from_secs(8)).await;
    host.limit_disk(None);
    cluster.settled().await;
}

#[simulated]
async fn the_founder_moves_and_leaves_while_the_others_run_since_they_joined() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.nodes[0].kill();
    let [[moved, _]] = free_addresses();
    place(&cluster, 0, &moved, &[]);
    cluster.launch(0);
    cluster.settled().await;
    cluster.remove(0).await;
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated]
async fn a_new_cluster_at_the_address_of_a_stopped_node_stays_apart() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    let name = cluster.status(1).unwrap()["cluster"].clone();
    // At the founder's address, a node without a name might be the founder with another directory.
    cluster.nodes[0].kill();
    let mut unnamed = CollectorCluster::create(1, SHORT_WINDOWS, "copies = 1\n");
    place(&unnamed, 0, &cluster.peers[0], &[]);
    unnamed.launch(0);
    let has_decided = || !unnamed.nodes[0].runs() || unnamed.status(0).is_some();
    until(
        "the node is refused, or has seen no probe in time",
        has_decided,
    )
    .await;
    match unnamed.status(0) {
        Some(status) => assert_ne!(status["cluster"], name),
        None => {
            let log = unnamed.nodes[0].log_text().unwrap();
            assert!(log.contains("To found a new cluster, name it"), "{log}");
        }
    }
    drop(unnamed);
    cluster.launch(0);
    cluster.settled().await;

    for (node, keys) in [(2, "copies = 1\n"), (0, "name = \"other\"\ncopies = 1\n")] {
        cluster.nodes[node].kill();
        let mut other = CollectorCluster::create(1, SHORT_WINDOWS, keys);
        place(&other, 0, &cluster.peers[node], &[]);
        other.launch(0);
        other.settled().await;
        assert_ne!(other.status(0).unwrap()["cluster"], name);
        drop(other);
        cluster.launch(node);
        cluster.settled().await;
    }
}

#[simulated(or_real_time)]
async fn nodes_with_the_same_seeds_found_one_cluster_and_never_a_second() {
    let mut cluster = CollectorCluster::create(3, SHORT_WINDOWS, "name = \"shop\"\n");
    let peers = cluster.peers.clone();
    place(&cluster, 0, &peers[0], &peers);
    (0..2).for_each(|node| cluster.launch(node));
    says_why_not_ready(&cluster, 0, &peers[2]).await;
    cluster.launch(2);
    cluster.settled().await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    let name = cluster.status(0).unwrap()["cluster"].clone();
    assert!(name.as_str().unwrap().starts_with("shop-"), "{name}");

    let founder = (0..3).find(|node| cluster.id(*node) == 1).unwrap();
    (0..3).for_each(|node| cluster.nodes[node].kill());
    cluster.lose_disk(founder);
    cluster.launch(founder);
    says_why_not_ready(&cluster, founder, "cannot join the cluster").await;
    (1..3).for_each(|step| cluster.launch((founder + step) % 3));
    cluster.settled().await;
    assert_eq!(cluster.status(founder).unwrap()["cluster"], name);
    all_have(&cluster, first_traces(), 1, 1).await;

    cluster.nodes[0].kill();
    cluster.configure(0, |text| text.replace("\"shop\"", "\"bank\""));
    is_refused(&mut cluster.nodes[0], "not to bank").await;
}

#[simulated(or_real_time)]
async fn a_founder_with_a_mistyped_name_founds_nothing() {
    let mut cluster = CollectorCluster::create(2, SHORT_WINDOWS, "name = \"shop\"\n");
    let peers = cluster.peers.clone();
    place(&cluster, 0, &peers[0], &peers);
    let founder = usize::from(peers[1] < peers[0]);
    cluster.configure(founder, |text| text.replace("\"shop\"", "\"shpo\""));
    (0..2).for_each(|node| cluster.launch(node));
    says_why_not_ready(&cluster, founder, "this one has --cluster shpo").await;
    says_why_not_ready(&cluster, 1 - founder, "that new node has --cluster shpo").await;
}

#[simulated(or_real_time)]
async fn a_sole_seed_that_has_founded_a_second_cluster_gives_it_up() {
    let mut cluster = CollectorCluster::create(3, SHORT_WINDOWS, "");
    let peers = cluster.peers.clone();
    for (node, peer) in peers.iter().enumerate() {
        place(&cluster, node, peer, &peers[..1]);
        cluster.launch(node);
    }
    cluster.settled().await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    (0..3).for_each(|node| cluster.nodes[node].kill());
    cluster.lose_disk(0);
    cluster.launch(0);
    says_why_not_ready(&cluster, 0, "2 copies need 2 nodes").await;
    (1..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    assert_eq!(cluster.id(0), 4);
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated]
async fn a_second_cluster_that_has_taken_spans_serves_nobody_until_it_is_accepted() {
    let mut cluster = CollectorCluster::start(2, 1).await;
    cluster.nodes[1].kill();
    cluster.lose_disk(0);
    cluster.nodes[0].run().await;
    let request = spans(first_traces(), 1);
    cluster.send(0, &request).await;
    cluster.launch(1);
    let reason = "has founded a second cluster";
    says_why_not_ready(&cluster, 0, reason).await;
    cluster.nodes[1].kill();
    assert_eq!(cluster.nodes[0].send(&request).unwrap(), 503);
    assert_eq!(cluster.nodes[0].get("/api/quorate/search").unwrap().0, 503);
    cluster.nodes[0].kill();
    cluster.launch(0);
    says_why_not_ready(&cluster, 0, reason).await;

    cluster.launch(1);
    let accept_file = cluster.nodes[0].data().join("member/accept-older-copy");
    std::fs::write(accept_file, "").unwrap();
    cluster.send(0, &request).await;
    let is_probed = || has_warning(&cluster, 0, "expects one of its nodes");
    until("the earlier cluster calls again", is_probed).await;
    assert_eq!(cluster.nodes[0].get("/readyz").unwrap().0, 200);
}

#[simulated(or_real_time)]
async fn a_second_cluster_with_the_same_name_among_the_seeds_is_a_warning() {
    let mut one = CollectorCluster::start(1, 1).await;
    let other = CollectorCluster::start(1, 1).await;
    one.nodes[0].kill();
    place(&one, 0, &one.peers[0], &other.peers);
    one.launch(0);
    let warns = || has_warning(&one, 0, "which has the same name");
    until("the status names the other cluster", warns).await;
    drop(other);
    until("the warning has ended", || !warns()).await;
}

#[simulated(or_real_time)]
async fn a_node_learns_that_its_peer_address_is_wrong() {
    let mut cluster = CollectorCluster::create(2, SHORT_WINDOWS, "copies = 1\n");
    cluster.launch(0);
    cluster.settled().await;
    let [[wrong, _]] = free_addresses();
    place(&cluster, 1, &wrong, &cluster.peers[..1]);
    cluster.configure(1, |text| format!("{text}listen = {:?}\n", cluster.peers[1]));
    cluster.launch(1);
    says_why_not_ready(&cluster, 1, &format!("at its --peer address {wrong}")).await;
    let nodes = cluster.status(0).unwrap()["nodes"].clone();
    assert_eq!(nodes.as_array().unwrap().len(), 1, "{nodes}");
}

#[simulated]
async fn a_node_with_an_outbox_is_replaced_only_by_force_and_its_directory_is_refused() {
    let mut cluster = CollectorCluster::with(3, SHORT_WINDOWS, "mode = \"ap\"\n").await;
    let (old, data) = (cluster.id(2).to_string(), cluster.nodes[2].data());
    let kept = data.with_extension("old");
    cluster.nodes[2].kill();
    move_data(&data, &kept);
    cluster.launch(2);
    let warns = || has_warning(&cluster, 0, "its outbox may have the only copy");
    until("the status says why the old id stays", warns).await;
    let removed = cluster.command(0, &["remove", &old, "--force"]);
    assert!(removed.status.success(), "{}", said(&removed));
    cluster.settled().await;

    cluster.lose_disk(2);
    move_data(&kept, &data);
    is_refused(&mut cluster.nodes[2], "may have the only copy").await;
}
