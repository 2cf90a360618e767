//! Stores that have less than the table believes, and zones.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::process::move_data;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans::{attribute, request, span};
use quorate_tests::wait::until;
use serde_json::Value;

use super::{all_have, first_traces, has_warning, metric, node_with, said, spans};

const OFTEN: &str = "compare_interval = \"1s\"\n";

/// Checks that a search at `node` finds all traces, without a warning.
fn assert_all_found(cluster: &CollectorCluster, node: usize) {
    let found = cluster.nodes[node].json("/api/quorate/search?limit=1000");
    let found = found.unwrap();
    let count = found["traces"].as_array().unwrap().len();
    assert_eq!(count, first_traces().count(), "{found}");
}

pub(super) async fn all_compared(cluster: &CollectorCluster) {
    let is_compared = |status: &Value| {
        let ages = status["slotComparedSecs"].as_array().unwrap();
        status["settled"] == true && ages.iter().filter(|age| age.is_u64()).count() == 256
    };
    cluster.until("all slots are compared", is_compared).await;
}

/// Restarts a node with these keys in the section `[store]`.
fn restart_with(cluster: &mut CollectorCluster, node: usize, keys: &str) {
    cluster.nodes[node].kill();
    cluster.configure(node, |text| {
        let rest = text.split("[store]").next().unwrap();
        format!("{rest}[store]\n{keys}\n")
    });
    cluster.launch(node);
}

/// Makes a node delete all its traces, with a short retention.
async fn delete_early(cluster: &mut CollectorCluster, node: usize) {
    // Stores whose ages differ by up to 3 s may count as equal.
    tokio::time::sleep(Duration::from_secs(5)).await;
    restart_with(cluster, node, "max_age = \"1s\"");
    let has_deleted = || metric(cluster, node, "quorate_store_traces") == Some(0);
    until("the node has deleted its traces", has_deleted).await;
}

#[simulated]
async fn traces_that_one_node_deletes_early_are_read_elsewhere_and_copied_again() {
    let mut cluster = CollectorCluster::with(3, SHORT_WINDOWS, OFTEN).await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.all_sealed().await;
    let (short, other) = (cluster.id(1), cluster.id(2));
    delete_early(&mut cluster, 1).await;
    let is_reported = |status: &Value| {
        let nodes = status["nodes"].as_array().unwrap();
        node_with(status, short)["shortSlots"].as_u64() > Some(0)
            && nodes.iter().all(|node| node["health"] == "up")
            && status["moves"] == Value::Array(Vec::new())
            && status["slotsUnderReplicated"] != 0
    };
    cluster.until("the copies do not count", is_reported).await;
    (0..3).for_each(|node| assert_all_found(&cluster, node));
    let status = cluster.command(0, &["status"]);
    assert_eq!(status.status.code(), Some(3));
    assert!(said(&status).contains("other settings than node 1: store.max_age"));

    let refused = said(&cluster.command(0, &["copies", "1"]));
    assert!(refused.contains("ones that lack traces"), "{refused}");

    // The table lists a second copy of this node's traces, but that one is gone.
    cluster.nodes[2].kill();
    let is_missed = |status: &Value| status["slotsUnavailable"] != 0;
    cluster.until("the whole copy is missed", is_missed).await;
    let refused = cluster.command(0, &["remove", &other.to_string()]);
    assert!(said(&refused).contains("only copy"), "{}", said(&refused));
    cluster.launch(2);

    restart_with(&mut cluster, 1, "");
    all_compared(&cluster).await;
    assert!(metric(&cluster, 1, "quorate_cluster_repaired_traces_total") > Some(0));
    assert!(said(&cluster.command(0, &["status"])).contains("256 of 256 slots were compared"));
    cluster.lose_disk(2);
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated]
async fn a_new_owner_gets_earlier_revisions_from_a_holder_that_still_has_them() {
    // The backfill pauses for long after its first 4 MiB, so the new owner has to pull each later trace.
    let mut cluster = CollectorCluster::create(3, SHORT_WINDOWS, "repair_rate = \"1 KiB\"\n");
    (0..2).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    for trace in 100..116 {
        let mut large = span(trace, 1, 0);
        large
            .attributes
            .push(attribute("filler", &"x".repeat(1 << 20)));
        cluster.send(0, &request("shop", vec![large])).await;
    }
    cluster.all_sealed().await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.all_sealed().await;
    delete_early(&mut cluster, 1).await;
    cluster.launch(2);
    let is_owner = |status: &Value| {
        node_with(status, 3)["ownedSlots"].as_u64() > Some(0)
            && node_with(status, 2)["shortSlots"].as_u64() > Some(0)
    };
    cluster.until("the new node owns slots", is_owner).await;
    cluster.send(0, &spans(first_traces(), 2)).await;
    all_have(&cluster, first_traces(), 2, 2).await;
}

#[simulated(or_real_time)]
async fn a_node_that_samples_differently_is_reported() {
    let mut cluster = CollectorCluster::start(2, 1).await;
    cluster.stop(1).await;
    let policy = "[[sampling.policy]]\nname = \"few\"\ntype = \"probabilistic\"\nsampling_percentage = 1.0\n";
    cluster.configure(1, |text| text + policy);
    cluster.launch(1);
    let warns = || has_warning(&cluster, 0, "other settings than node 1: sampling");
    until("the status names the setting", warns).await;
    assert_eq!(cluster.command(0, &["status"]).status.code(), Some(3));
}

#[simulated]
async fn a_comparison_restores_traces_that_a_store_has_lost_unnoticed() {
    let mut cluster = CollectorCluster::with(3, SHORT_WINDOWS, OFTEN).await;
    let store = cluster.nodes[1].data().join("store");
    let earlier = store.with_extension("earlier");
    cluster.stop(1).await;
    let mut copy = programs::command("cp");
    assert!(
        copy.arg("-a")
            .args([&store, &earlier])
            .status()
            .unwrap()
            .success()
    );
    cluster.launch(1);
    cluster.settled().await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.all_sealed().await;
    cluster.stop(1).await;
    fs::remove_dir_all(&store).unwrap();
    move_data(&earlier, &store);
    cluster.launch(1);
    cluster.nodes[1].ready().await;
    all_have(&cluster, first_traces(), 1, 1).await;
    // The command is refused until the store has caught up, after which the only copy of some traces is in that store.
    let is_lowered = || cluster.command(0, &["copies", "1"]).status.success();
    until("the number of copies is lowered", is_lowered).await;
    cluster.settled().await;
    assert!(metric(&cluster, 1, "quorate_store_traces") > Some(0));
    assert_all_found(&cluster, 0);
}

#[simulated]
async fn a_clock_that_jumps_ahead_deletes_nothing() {
    let cluster = CollectorCluster::with(3, SHORT_WINDOWS, "").await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.all_sealed().await;
    // The first jump would end the store's partition, and the second would delete it.
    for days in [8, 16] {
        cluster.nodes[1].host().jump_wall_clock(8 * 24 * 3_600_000);
        let secs = days * 24 * 3600;
        let warns = || {
            (secs - 5..=secs + 5).any(|secs| has_warning(&cluster, 0, &format!("{secs} s ahead")))
        };
        until("the status reports the clock", warns).await;
        // Retention runs once a second.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    }
    assert_eq!(metric(&cluster, 1, "quorate_traces_expired_total"), Some(0));
    assert_all_found(&cluster, 0);
}

pub(super) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = |path: PathBuf| {
        if path.is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(files).collect()
}

#[simulated]
async fn traces_that_expire_while_a_node_is_stopped_stay_gone() {
    let sections = format!("{SHORT_WINDOWS}[store]\nmax_age = \"1h\"\n");
    let mut cluster = CollectorCluster::with(2, &sections, "").await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.all_sealed().await;
    // Spans that are still in the logs would be stored after the stop.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    for node in 0..2 {
        cluster.nodes[node].kill();
        cluster.nodes[node].host().jump_wall_clock(70 * 60_000);
    }
    (0..2).for_each(|node| cluster.launch(node));
    until("a search is complete", || {
        let found = cluster.nodes[0]
            .json("/api/quorate/search")
            .unwrap_or_default();
        assert!(found["traces"][0].is_null(), "{found}");
        found["complete"] == true
    })
    .await;
    cluster.settled().await;
}

#[simulated]
async fn the_loss_of_a_zone_loses_no_span_and_refuses_none_after_the_hand_over() {
    let mut cluster = CollectorCluster::create(5, SHORT_WINDOWS, "");
    // Without zones, the first two nodes would share slots.
    for (node, zone) in ["a", "a", "b", "b", "c"].into_iter().enumerate() {
        cluster.configure(node, |text| format!("{text}zone = {zone:?}\n"));
        cluster.launch(node);
        if node == 1 {
            let warns = || {
                has_warning(
                    &cluster,
                    0,
                    "256 slots have traces with several copies in one zone",
                )
            };
            until("the status says that one zone has all copies", warns).await;
            cluster.send(0, &spans(first_traces(), 1)).await;
        }
        if node == 2 {
            let says = || said(&cluster.command(0, &["status"])).contains("the loss of zone a");
            until("the status says that one zone has the majority", says).await;
        }
    }
    cluster.settled().await;
    assert!(!has_warning(&cluster, 0, "zone"));
    let status = said(&cluster.command(0, &["status"]));
    assert!(status.contains("zone a has the node ids 1, 2"), "{status}");
    assert!(!status.contains("the loss of"), "{status}");
    cluster.send(0, &spans(100..140, 1)).await;
    (0..2).for_each(|node| cluster.lose_disk(node));
    let is_handed_over = |status: &Value| {
        let is_out = |id| node_with(status, id)["heldSlots"] == 0;
        status["notReady"].is_null() && is_out(1) && is_out(2)
    };
    cluster
        .until("the others have all slots", is_handed_over)
        .await;
    for trace in 200..240 {
        let node = &cluster.nodes[2 + trace as usize % 3];
        assert_eq!(node.send(&spans(trace..trace + 1, 1)).unwrap(), 200);
    }
    for traces in [first_traces(), 100..140, 200..240] {
        all_have(&cluster, traces, 1, 1).await;
    }
}
