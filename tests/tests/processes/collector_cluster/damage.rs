//! Damaged files: the cluster repairs them without an operator, and a collector that runs alone says what is missing.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::process::{flush_disks, move_data};
use quorate_tests::simulated;
use quorate_tests::spans::{TraceNumber, attribute, hex, request, span};
use quorate_tests::wait::until;
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::sleep;

use super::{has_warning, metric, node_with, said, sealed_with, spans};

/// Traces without a root stay open. A partition ends after 64 KiB, so that its spans reach their final files.
const SECTIONS: &str =
    "[assembly]\nquiet = \"300ms\"\ndeadline = \"1h\"\n[store]\nmax_size = \"1 MiB\"\n";
const OFTEN: &str = "compare_interval = \"2s\"\n";

/// Finds the traces by an attribute, so that their spans must be read.
const SEARCH: &str = "/api/quorate/search?limit=1000&q=%7B%20span.noise%20%3D~%20%22.*%22%20%7D";

const BATCH: TraceNumber = 20;
const STORED: usize = 120;
const OPEN: Range<TraceNumber> = 1000..1020;

/// A request whose spans do not compress.
fn noisy(batch: TraceNumber) -> Vec<u8> {
    let root = |trace| {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let noise = (0..96).map(|at| format!("{:016x}", hasher.hash_one((trace, at))));
        let mut root = span(trace, 1, 0);
        root.attributes
            .push(attribute("noise", &String::from_iter(noise)));
        root
    };
    request(
        "shop",
        (1..=BATCH).map(|at| root(batch * BATCH + at)).collect(),
    )
}

async fn fill(collector: &Collector) {
    for batch in 0..STORED as TraceNumber / BATCH {
        until("spans are accepted", || {
            matches!(collector.send(&noisy(batch)), Ok(200))
        })
        .await;
        collector.sealed(&hex((batch + 1) * BATCH)).await;
    }
    // The store ends its partition within a second.
    sleep(Duration::from_secs(2)).await;
}

async fn filled_cluster() -> CollectorCluster {
    let cluster = CollectorCluster::with(3, SECTIONS, OFTEN).await;
    fill(&cluster.nodes[0]).await;
    cluster
}

/// The number of traces that a search finds, and whether the answer claims to be complete.
fn found(collector: &Collector) -> Option<(usize, bool)> {
    let answer = collector.json(SEARCH)?;
    Some((
        answer["traces"].as_array()?.len(),
        answer["complete"] == true,
    ))
}

fn has_finding(status: &Value, kind: &str) -> bool {
    let mut findings = status["findings"].as_array().into_iter().flatten();
    findings.any(|finding| finding["kind"] == kind)
}

/// The written bytes of a file. Some are allocated ahead, with zeros.
fn written(path: &Path) -> usize {
    let mut bytes = Vec::new();
    let file = File::open(path).unwrap();
    file.take(1 << 20).read_to_end(&mut bytes).unwrap();
    let mut pieces = bytes.chunks(4096);
    let piece = pieces.rposition(|piece| piece != &[0; 4096][..piece.len()]);
    bytes.truncate(piece.map_or(0, |at| (at + 1) * 4096));
    bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1)
}

/// The files below `dir` that are not empty, by their kind: their path without the numbers that only count.
fn kinds_of_files(dir: &Path) -> Vec<(String, PathBuf)> {
    let mut files = super::copies::files_in(dir);
    files.retain(|path| written(path) > 0 && !path.starts_with(dir.join("set-aside")));
    files.sort();
    let kind = |path: &Path| {
        let name = path.strip_prefix(dir).unwrap().to_str().unwrap();
        // The first three keyspaces have the others' names, the heads and the names of services.
        let names = [("/0/", "/meta/"), ("/1/", "/heads/"), ("/2/", "/names/")];
        let name = names
            .iter()
            .fold(name.to_owned(), |name, (id, to)| name.replacen(id, to, 1));
        name.replace(|it: char| it.is_ascii_digit(), "")
    };
    files.into_iter().map(|it| (kind(&it), it)).collect()
}

/// Flips one bit in the longest file of a kind, at so many per cent of its length.
fn flip(dir: &Path, kind: &str, percent: usize) {
    flush_disks();
    let files = kinds_of_files(dir).into_iter().filter(|(it, _)| it == kind);
    let path = files.map(|(_, path)| path).max_by_key(|it| written(it));
    let path = path.unwrap_or_else(|| panic!("there is no file {kind}"));
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let (mut byte, at) = ([0], (written(&path) * percent / 100) as u64);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
    eprintln!("a bit has flipped at byte {at} of {}", path.display());
}

const VALUES: &str = "store/keyspaces//blobs/";
const RAFT_LOG: &str = "member/segments/.raftlog";

/// Whether a node has given up its Raft node's folder.
fn has_set_member_aside(node: &Collector) -> bool {
    let folders = fs::read_dir(node.data().join("set-aside")).into_iter();
    let mut names = folders.flatten().map(|it| it.unwrap().file_name());
    names.any(|name| name.to_string_lossy().starts_with("member"))
}

/// Waits until every node has read its whole store and has nothing left to repair.
async fn repaired(cluster: &CollectorCluster) {
    super::copies::all_compared(cluster).await;
    // The first verification follows the first comparison.
    sleep(Duration::from_secs(3)).await;
    cluster.settled().await;
}

/// Checks that every trace is found without any one node. Answers are then partial only if both copies had unknown losses.
async fn assert_two_copies(cluster: &mut CollectorCluster, nodes: Range<usize>, may_warn: bool) {
    for node in nodes {
        cluster.nodes[node].kill();
        let other = &cluster.nodes[(node + 1) % 3];
        let has_all = || found(other).is_some_and(|it| it.0 == STORED && (it.1 || may_warn));
        until("the other nodes have every trace", has_all).await;
        cluster.launch(node);
        cluster.settled().await;
    }
}

/// Flips a bit in a file of this kind on each of the first `nodes`, while all nodes are down.
async fn flip_and_repair(cluster: &mut CollectorCluster, kind: &str, nodes: usize) {
    flush_disks();
    (0..3).for_each(|node| cluster.nodes[node].kill());
    for (node, percent) in [20, 60].into_iter().enumerate().take(nodes) {
        flip(&cluster.nodes[node].data(), kind, percent);
    }
    (0..3).for_each(|node| cluster.launch(node));
    repaired(cluster).await;
}

async fn assert_open_traces_survived(cluster: &CollectorCluster) {
    cluster.send(2, &spans(OPEN, 1)).await;
    for trace in OPEN {
        sealed_with(&cluster.nodes[2], trace, 2).await;
    }
}

#[simulated]
async fn bits_in_the_stores_of_two_nodes_and_the_logs_of_one_are_repaired() {
    let mut cluster = filled_cluster().await;
    cluster.send(0, &spans(OPEN, 2)).await;
    flush_disks();
    (0..3).for_each(|node| cluster.nodes[node].kill());
    let [first, second] = [0, 1].map(|node| cluster.nodes[node].data());
    for kind in [
        VALUES,
        "cluster.json",
        "log/log-id",
        "member/identity",
        RAFT_LOG,
    ] {
        flip(&first, kind, 20);
    }
    for kind in [
        "store/version",
        "store/node",
        "epochs.json",
        "member/identity",
        RAFT_LOG,
    ] {
        flip(&second, kind, 60);
    }
    (0..3).for_each(|node| cluster.launch(node));
    repaired(&cluster).await;
    assert!(metric(&cluster, 0, "quorate_cluster_repaired_traces_total") > Some(0));
    assert!(has_finding(&cluster.status(0).unwrap(), "set_aside"));
    assert!(has_finding(&cluster.status(2).unwrap(), "damage_repaired"));
    assert!(!cluster.nodes.iter().any(has_set_member_aside));
    assert!(cluster.command(0, &["status"]).status.success());
    assert_open_traces_survived(&cluster).await;
    assert_two_copies(&mut cluster, 2..3, false).await;
}

#[simulated]
async fn a_raft_log_waits_for_its_repair_and_is_restored_only_if_it_cannot_be_opened() {
    // A zone's name is in entries of Raft. Other parts of the file belong to the ledgers, or are no longer needed.
    let zone = "the-only-zone";
    let mut cluster = CollectorCluster::with(3, SECTIONS, &format!("zone = {zone:?}\n")).await;
    flush_disks();
    (0..3).for_each(|node| cluster.nodes[node].kill());
    crate::damage::flip(&cluster.nodes[0].data().join("member"), zone);
    cluster.launch(0);
    let waits = |node: &Collector| matches!(node.get("/readyz"), Ok((503, text)) if text.contains("repairing the Raft log"));
    until("the node says that it waits", || waits(&cluster.nodes[0])).await;
    sleep(Duration::from_secs(10)).await;
    assert!(waits(&cluster.nodes[0]));
    assert_eq!(cluster.nodes[0].get("/healthz").unwrap().0, 200);
    (1..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    assert!(!has_set_member_aside(&cluster.nodes[0]));

    cluster.nodes[1].kill();
    for kind in ["member/identity", "member/copies/identity"] {
        flip(&cluster.nodes[1].data(), kind, 60);
    }
    cluster.launch(1);
    cluster.settled().await;
    assert!(has_set_member_aside(&cluster.nodes[1]));
}

#[simulated]
async fn an_outbox_that_is_damaged_while_its_node_runs_does_not_block_later_spans() {
    // Two copies need a second node, so the spans wait. After a restart they are only on the disk.
    let mut cluster = CollectorCluster::create(2, SECTIONS, "mode = \"ap\"\n");
    cluster.nodes[0].run().await;
    cluster.send(0, &noisy(0)).await;
    cluster.nodes[0].kill();
    cluster.nodes[0].run().await;
    flip(&cluster.nodes[0].data(), "outbox/segments/.raftlog", 50);
    let log = || cluster.nodes[0].log_text().unwrap();
    let is_given_up = || log().contains("waited in `outbox` are not delivered");
    until("the outbox is set aside", is_given_up).await;
    cluster.launch(1);
    cluster.send(0, &spans(OPEN, 1)).await;
    sealed_with(&cluster.nodes[1], OPEN.start, 1).await;
}

#[simulated]
#[ignore = "takes minutes"]
async fn a_bit_in_every_kind_of_file_of_one_node_is_repaired() {
    every_kind_of_file(1).await;
}

#[simulated]
#[ignore = "takes minutes"]
async fn a_bit_in_every_kind_of_file_of_two_nodes_is_repaired() {
    every_kind_of_file(2).await;
}

async fn every_kind_of_file(nodes: usize) {
    let mut cluster = filled_cluster().await;
    if nodes == 1 {
        cluster.send(0, &spans(OPEN, 2)).await;
    }
    // A stop writes the files of statistics.
    for node in 0..nodes {
        cluster.stop(node).await;
        cluster.launch(node);
        cluster.settled().await;
    }
    let kinds = |cluster: &CollectorCluster, node: usize| {
        let files = kinds_of_files(&cluster.nodes[node].data()).into_iter();
        std::collections::BTreeSet::from_iter(files.map(|(kind, _)| kind))
    };
    let mut all = Vec::from_iter(kinds(&cluster, 0));
    assert!(all.len() >= 20, "{all:?}");
    // A rebuild replaces all files of a store, and the new ones of these kinds appear only later.
    all.sort_by_key(|kind| (!kind.contains("blobs"), !kind.contains("tables")));
    for kind in all {
        let nodes = (0..nodes).take_while(|node| kinds(&cluster, *node).contains(&kind));
        let nodes = nodes.count();
        if nodes == 0 {
            eprintln!("a rebuild has left no file {kind}");
            continue;
        }
        flip_and_repair(&mut cluster, &kind, nodes).await;
        let has_all = || found(&cluster.nodes[2]).is_some_and(|it| it.0 == STORED);
        until(
            &format!("all traces are found after a bit in {kind}"),
            has_all,
        )
        .await;
    }
    if nodes == 1 {
        assert_open_traces_survived(&cluster).await;
    }
    assert_two_copies(&mut cluster, 0..3, nodes > 1).await;
}

#[simulated]
async fn a_new_disk_gets_all_intact_traces_of_a_damaged_store() {
    let mut cluster = filled_cluster().await;
    let lost_id = cluster.id(2);
    (1..3).for_each(|node| cluster.nodes[node].kill());
    // The traces of one damaged part may all have their other copy on node 0.
    for percent in [20, 50, 80] {
        flip(&cluster.nodes[1].data(), VALUES, percent);
    }
    cluster.lose_disk(2);
    cluster.launch(1);
    let is_found = || metric(&cluster, 1, "quorate_store_damaged_traces") > Some(0);
    until("the damage is found without a query", is_found).await;
    cluster.launch(2);
    let waits = || has_warning(&cluster, 0, "give these traces up with --force");
    until("the status asks about the lost disk", waits).await;
    let is_copied = |status: &Value| {
        node_with(status, 4)["health"] == "up" && status["moves"] == Value::Array(Vec::new())
    };
    cluster
        .until("the new node has copied its slots", is_copied)
        .await;
    let removal = cluster.command(0, &["remove", &lost_id.to_string(), "--force"]);
    assert!(removal.status.success(), "{}", said(&removal));
    cluster.settled().await;
    let (count, is_complete) = found(&cluster.nodes[0]).unwrap();
    assert!(
        (STORED - 60..STORED).contains(&count) && !is_complete,
        "{count}"
    );
    assert!(has_finding(&cluster.status(0).unwrap(), "lost_traces"));

    // The new node knows what is missing without its source.
    cluster.nodes[1].kill();
    let is_same = || found(&cluster.nodes[0]) == Some((count, false));
    until("the copy has the same traces", is_same).await;
}

#[simulated]
async fn a_single_collector_answers_with_the_intact_traces() {
    let mut collector = Collector::with(SECTIONS).await;
    fill(&collector).await;
    collector.signal(Signal::TERM);
    collector.ended().await;
    flip(&collector.data(), VALUES, 10);
    collector.run().await;
    let name = "quorate_store_damaged_traces 20";
    let is_reported = || collector.get("/metrics").unwrap().1.contains(name);
    until("the damage is found without a query", is_reported).await;
    collector.says("stored data is damaged").await;
    assert_eq!(found(&collector), Some((STORED - 20, false)));
    let findings = collector.json("/api/quorate/findings").unwrap();
    assert_eq!(findings[0]["kind"], "lost_traces");
    let status = |trace| collector.get(&format!("/api/quorate/traces/{}", hex(trace)));
    let refused = (1..=STORED as TraceNumber)
        .step_by(20)
        .map(|it| status(it).unwrap().0);
    assert_eq!(Vec::from_iter(refused.filter(|it| *it != 200)), [503]);

    collector.kill();
    flip(&collector.data(), "store/version", 0);
    super::joining::is_refused(&mut collector, "create the file").await;
    fs::write(collector.data().join("store/rebuild"), "").unwrap();
    collector.run().await;
    assert_eq!(found(&collector), Some((STORED - 20, false)));
}

#[simulated]
async fn a_node_on_a_snapshot_of_its_volume_does_not_count_until_it_has_caught_up() {
    let mut cluster = CollectorCluster::with(3, SECTIONS, "").await;
    let data = cluster.nodes[1].data();
    let snapshot = data.with_extension("snapshot");
    cluster.nodes[1].host().copy_files(&data, &snapshot, false);
    fill(&cluster.nodes[0]).await;
    // The others would refuse the snapshot if the node had raised its start number since.
    cluster.nodes[1].kill();
    crate::lost_writes::keep_identity(&data.join("member"), &snapshot.join("member"));
    cluster.lose_disk(1);
    move_data(&snapshot, &data);
    cluster.launch(1);
    until("the node has caught up", || {
        let answer = found(&cluster.nodes[0]);
        assert!(
            answer.is_none_or(|it| it.0 == STORED || !it.1),
            "{answer:?}"
        );
        matches!(cluster.nodes[1].get("/readyz/caught-up"), Ok((200, _)))
    })
    .await;
    cluster.nodes[2].kill();
    let has_all = || found(&cluster.nodes[0]) == Some((STORED, true));
    until("the restored node stands in", has_all).await;
}

#[simulated]
async fn a_snapshot_that_lacks_a_change_of_the_cluster_is_refused_unless_the_operator_accepts_it() {
    let mut cluster = CollectorCluster::with(3, SECTIONS, "").await;
    let data = cluster.nodes[1].data();
    let snapshot = data.with_extension("snapshot");
    cluster.nodes[1].host().copy_files(&data, &snapshot, false);
    let is_changed = || cluster.command(0, &["copies", "3"]).status.success();
    until("the number of copies is changed", is_changed).await;
    sleep(crate::reverts::NOTICED_AFTER).await;
    cluster.lose_disk(1);
    move_data(&snapshot, &data);
    super::joining::is_refused(&mut cluster.nodes[1], "is an older copy").await;
    fs::write(data.join("member/accept-older-copy"), "").unwrap();
    cluster.launch(1);
    cluster.nodes[1].ready().await;
}

#[simulated]
async fn a_node_that_has_just_started_does_not_remove_the_only_intact_copy() {
    let mut cluster = filled_cluster().await;
    let down = cluster.id(2).to_string();
    for node in 0..3 {
        cluster.stop(node).await;
    }
    flip(&cluster.nodes[1].data(), "store/version", 0);
    // Only the answer to a probe shows that this store is damaged. Large packets are slower than those of Raft.
    let [asked, damaged] = [0, 1].map(|node| cluster.nodes[node].host());
    asked.limit_rate(damaged, Some(50_000));
    cluster.launch(1);
    sleep(Duration::from_secs(5)).await;
    cluster.launch(0);
    until("the removal is refused", || {
        let output = cluster.command(0, &["remove", &down]);
        assert!(!output.status.success(), "{}", said(&output));
        said(&output).contains("has the only copy")
    })
    .await;
}
