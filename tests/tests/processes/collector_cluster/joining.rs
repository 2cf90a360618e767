//! Founding and joining a collector cluster, and the nodes that are refused.

use std::fs;

use quorate_certificates::Authority;
use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::simulated;
use quorate_tests::spans::hex;
use quorate_tests::wait::until;
use tempfile::TempDir;

use super::{all_have, first_traces, sealed_with, spans};

/// Starts a node that must exit with an error that contains `reason`.
pub(super) async fn is_refused(collector: &mut Collector, reason: &str) {
    collector.launch();
    let ended = collector.ended().await;
    let log = collector.log_text().unwrap();
    assert!(ended.code.is_some_and(|code| code != 0), "{log}");
    assert!(log.contains(reason), "{log}");
}

#[simulated(or_real_time)]
async fn a_single_collector_becomes_the_first_node_with_its_sealed_and_open_traces() {
    let sections = "[assembly]\nquiet = \"300ms\"\ndeadline = \"10m\"\n";
    let mut cluster = CollectorCluster::create(3, sections, "");
    let as_node = fs::read_to_string(cluster.nodes[0].dir().join("collector.toml")).unwrap();
    let alone = as_node.split("[cluster]").next().unwrap().to_owned();
    cluster.configure(0, |_| alone.clone());
    cluster.nodes[0].run().await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    cluster.send(0, &spans(100..140, 2)).await;
    sealed_with(&cluster.nodes[0], 1, 1).await;
    cluster.nodes[0].kill();

    cluster.configure(0, |_| as_node);
    cluster.launch(0);
    let explains = || {
        let answer = cluster.nodes[0].get("/readyz");
        answer.is_ok_and(|(status, text)| status == 503 && text.contains("2 copies need 2 nodes"))
    };
    cluster.nodes[0]
        .eventually("the node asks for another", || async {
            explains().then_some(())
        })
        .await;
    assert_eq!(cluster.nodes[0].send(&spans(200..201, 1)).unwrap(), 503);
    (1..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    let is_there = |trace| {
        cluster.nodes[1]
            .json(&format!("/api/quorate/traces/{}", hex(trace)))
            .is_some()
    };
    until("the open traces have their owners", || {
        (100..140).all(is_there)
    })
    .await;
    cluster.send(2, &spans(100..140, 1)).await;
    all_have(&cluster, 100..140, 1, 2).await;
    cluster.stop(0).await;
    all_have(&cluster, first_traces(), 1, 1).await;

    cluster.configure(0, |_| alone);
    is_refused(&mut cluster.nodes[0], "belongs to a node of a cluster").await;
}

#[simulated]
async fn the_first_node_joins_again_after_losing_its_disk() {
    let mut cluster = CollectorCluster::start(3, 2).await;
    cluster.send(0, &spans(first_traces(), 1)).await;
    let name = cluster.status(0).unwrap()["cluster"].clone();
    cluster.nodes[0].kill();
    fs::remove_dir_all(cluster.nodes[0].data().join("store")).unwrap();
    is_refused(&mut cluster.nodes[0], "`store` of node 1 was deleted").await;
    cluster.lose_disk(0);
    cluster.launch(0);
    cluster.settled().await;
    assert_eq!(cluster.status(0).unwrap()["cluster"], name);
    assert_eq!(cluster.id(0), 4);
    cluster.lose_disk(1);
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated(or_real_time)]
async fn other_copies_and_a_seed_of_another_cluster_are_only_warned_of() {
    let mut cluster = CollectorCluster::create(2, SHORT_WINDOWS, "copies = 1\n");
    cluster.configure(1, |text| text.replace("copies = 1", "copies = 2"));
    (0..2).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    let says = |node: &Collector, text| node.log_text().unwrap().contains(text);
    let warns = || says(&cluster.nodes[1], "keeps 1 copies, not 2");
    until("the node warns of its setting", warns).await;

    let mut other = CollectorCluster::start(1, 1).await;
    other.stop(0).await;
    let join = format!("join = [{:?}]", cluster.peers[0]);
    other.configure(0, |text| text.replace("join = []", &join));
    other.launch(0);
    let warns = || says(&other.nodes[0], "belongs to the cluster collector-");
    until("the node warns of its seed", warns).await;
    other.settled().await;
    cluster.settled().await;
}

#[simulated(or_real_time)]
async fn only_a_node_with_a_certificate_of_the_cluster_joins() {
    let dir = TempDir::new().unwrap();
    let [ours, theirs] = ["ours", "theirs"].map(|name| Authority::new(dir.path(), name));
    let section = |issuer: &Authority, file: &str, name: &str| {
        let (ca, issued) = (ours.cert(), issuer.issue(file, &[name]));
        format!(
            "[tls.peers]\nca = {ca:?}\ncert = {:?}\nkey = {:?}\n",
            issued.cert, issued.key
        )
    };
    let mut cluster = CollectorCluster::create(5, SHORT_WINDOWS, "");
    for node in 0..2 {
        cluster.configure(node, |text| {
            text + &section(&ours, &format!("node{node}"), "127.0.0.1")
        });
        cluster.launch(node);
    }
    cluster.settled().await;
    is_refused(&mut cluster.nodes[2], "TLS").await;
    cluster.configure(3, |text| text + &section(&theirs, "foreign", "127.0.0.1"));
    is_refused(&mut cluster.nodes[3], "certificate").await;
    cluster.configure(4, |text| {
        text + &section(&ours, "misnamed", "elsewhere.example")
    });
    is_refused(&mut cluster.nodes[4], "is not a certificate for 127.0.0.1").await;
    cluster.settled().await;
    cluster.send(1, &spans(first_traces(), 1)).await;
    all_have(&cluster, first_traces(), 1, 1).await;
}

#[simulated(or_real_time)]
async fn contradictory_settings_are_explained() {
    let peer = "[cluster]\npeer = \"127.0.0.1:7401\"\n";
    for (sections, reason) in [
        (
            "[cluster]\njoin = [\"127.0.0.1:7401\"]\n".to_owned(),
            "needs --peer",
        ),
        (
            "[cluster]\npeer = \"0.0.0.0:7401\"\n".to_owned(),
            "--peer-listen",
        ),
        ("[cluster]\npeer = \"somewhere\"\n".to_owned(), "host:port"),
        (format!("{peer}copies = 4\n"), "must be 1 to 3"),
        (
            format!("{peer}[intake]\nacknowledge = \"received\"\n"),
            "not possible in a cluster",
        ),
    ] {
        is_refused(&mut Collector::create(&sections), reason).await;
    }
}
