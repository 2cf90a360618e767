//! Copies of the nodes' directories that are started beside the running cluster.

use super::has_warning;
use super::joining::is_refused;
use crate::reverts::NOTICED_AFTER;
use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::simulated;
use std::fs;
use tokio::time::sleep;

/// A running cluster, and stopped copies of its nodes whose files have only the new addresses.
async fn original_and_copy() -> [CollectorCluster; 2] {
    let original = CollectorCluster::with(3, "", "").await;
    sleep(2 * NOTICED_AFTER).await;
    let copy = CollectorCluster::create(3, "", "");
    for (from, to) in original.nodes.iter().zip(&copy.nodes) {
        from.host().copy_files(&from.data(), &to.data(), false);
    }
    [original, copy]
}

async fn assert_unharmed(original: &CollectorCluster) {
    sleep(NOTICED_AFTER).await;
    assert_eq!(original.running(), [0, 1, 2]);
    original.settled().await;
}

#[simulated]
async fn a_recovery_is_rehearsed_beside_the_running_original() {
    let [original, mut copy] = original_and_copy().await;
    for node in 0..3 {
        let file = copy.nodes[node].data().join("member/accept-older-copy");
        fs::write(file, "rehearsal\n").unwrap();
        copy.launch(node);
        sleep(NOTICED_AFTER / 4).await;
    }
    copy.settled().await;
    // The node restores its damaged folder from the other copies.
    copy.stop(1).await;
    fs::remove_file(copy.nodes[1].data().join("member/log-id")).unwrap();
    fs::remove_dir_all(copy.nodes[1].data().join("member/copies")).unwrap();
    copy.nodes[1].run().await;
    copy.nodes[1].says("is restored").await;
    assert_unharmed(&original).await;
}

/// The copies list the originals as their seeds, and the original of node 0 is down.
#[simulated]
async fn a_copy_with_any_text_and_the_seeds_of_the_original_disturbs_no_node() {
    let [mut original, mut copy] = original_and_copy().await;
    original.stop(0).await;
    let seeds = format!("join = {:?}", original.peers);
    copy.configure(0, |config| config.replace("join = []", &seeds));
    fs::write(
        copy.nodes[0].data().join("member/accept-older-copy"),
        "drill",
    )
    .unwrap();
    copy.launch(0);
    sleep(NOTICED_AFTER).await;
    original.launch(0);
    assert_unharmed(&original).await;
}

#[simulated]
async fn a_volume_from_before_a_recovery_is_not_ready_at_yet_another_address() {
    let [mut original, mut recovered] = original_and_copy().await;
    let mut reverted = CollectorCluster::create(1, "", "");
    let (from, to) = (&original.nodes[0], &reverted.nodes[0]);
    from.host().copy_files(&from.data(), &to.data(), false);
    for node in 0..3 {
        original.nodes[node].kill();
    }
    for node in 0..3 {
        let file = recovered.nodes[node]
            .data()
            .join("member/accept-older-copy");
        fs::write(file, "").unwrap();
        recovered.launch(node);
    }
    recovered.settled().await;
    recovered.nodes[0].kill();
    let seeds = format!("join = {:?}", recovered.peers);
    reverted.configure(0, |config| config.replace("join = []", &seeds));
    reverted.launch(0);
    sleep(2 * NOTICED_AFTER).await;
    assert!(has_warning(&reverted, 0, "from before that recovery"));
    assert_eq!(reverted.nodes[0].get("/readyz").unwrap().0, 503);
    assert_eq!(recovered.running(), [1, 2]);
}

#[simulated]
async fn a_copy_of_a_running_node_exits_even_if_it_is_damaged() {
    let [original, mut copy] = original_and_copy().await;
    is_refused(&mut copy.nodes[0], "runs already").await;
    let file = copy.nodes[2].data().join("member/accept-older-copy");
    fs::write(file, "drill").unwrap();
    for (node, reason) in [(1, "is a damaged copy"), (2, "may mark a rehearsal")] {
        fs::remove_file(copy.nodes[node].data().join("member/log-id")).unwrap();
        fs::remove_dir_all(copy.nodes[node].data().join("member/copies")).unwrap();
        is_refused(&mut copy.nodes[node], reason).await;
    }
    assert_unharmed(&original).await;
}
