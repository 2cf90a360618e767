//! A data directory stays in proportion to what its member needs, whichever service is used and whichever is not.

use bytes::Bytes;
use quorate_feed::{Client, ClientOptions, From};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, until};
use std::fs;
use std::path::Path;

const MIB: u64 = 1 << 20;

/// Bytes of messages, all of them in every member's log.
const PUBLISHED: u64 = 288 * MIB;
/// What a log may keep: it has files of 64 MiB, of which it deletes several at once.
const KEPT_MAX: u64 = 224 * MIB;

/// Bytes of values, all of them of one key.
const WRITTEN: u64 = 288 * MIB;
/// What a member may have in memory after that: the latest changes, and entries that are on their way.
const MEMORY_MIB_MAX: u64 = 220;

fn log_bytes(data: &Path) -> u64 {
    let files = fs::read_dir(data.join("segments")).unwrap();
    // A file may be deleted just now.
    let sizes = files.filter_map(|file| file.ok()?.metadata().ok());
    sizes.map(|file| file.len()).sum()
}

fn restart(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.kill(id);
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
}

fn run(cluster: &Cluster, words: &str) -> String {
    let mut command = Cluster::quorate();
    command
        .args(words.split(' '))
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[simulated]
async fn records_that_nobody_needs_do_not_stay() {
    let mut cluster = Cluster::start(Setup::default());
    // A few old records of every service, which hold back all that comes after them.
    cluster.retrying_client().put("a", "1").await.unwrap();
    run(&cluster, "paxos propose day anna");
    run(&cluster, "txn deposit 1/alice 100");
    run(&cluster, "txn transfer --from 1/alice --to 2/bob 10");
    restart(&mut cluster);
    let options = ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    };
    let feed = Client::new(cluster.endpoints(), options).unwrap();
    let bodies = vec![Bytes::from(vec![b'x'; 64 << 10]); 7];
    for _ in 0..PUBLISHED.div_ceil(7 * (64 << 10)) {
        feed.publish("anna", bodies.iter().cloned()).await.unwrap();
    }
    for id in cluster.ids() {
        let data = cluster.data(id);
        until("the log is short again", || log_bytes(&data) <= KEPT_MAX).await;
    }
    feed.publish("anna", ["the last one"]).await.unwrap();

    restart(&mut cluster);
    let item = cluster.retrying_client().get("a").await.unwrap().unwrap();
    assert_eq!(item.value, "1");
    assert!(run(&cluster, "paxos read day").contains("anna"));
    assert!(run(&cluster, "txn get 1/alice").contains("90"));
    assert!(run(&cluster, "txn get 2/bob").contains("10"));
    let mut follow = feed.follow(From::Kept).await.unwrap();
    while follow.next().await.unwrap().body != "the last one" {}
    feed.publish("anna", ["one more"]).await.unwrap();
    assert_eq!(follow.next().await.unwrap().body, "one more");
    cluster.finish().await;
}

/// Each put replaces the value before it. The test runs in real time, because it measures real memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_is_set_again_and_again_takes_little_memory_and_disk() {
    if !quorate_skip::has_file("/proc/self/status", "the memory of members") {
        return;
    }
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    for _ in 0..WRITTEN / MIB {
        client.put("a", vec![b'x'; 1 << 20]).await.unwrap();
    }
    for id in cluster.ids() {
        let data = cluster.data(id);
        until("memory and log are small", || {
            let memory = cluster.memory_mib(id).unwrap();
            memory <= MEMORY_MIB_MAX && log_bytes(&data) <= KEPT_MAX
        })
        .await;
    }
    restart(&mut cluster);
    let item = client.get("a").await.unwrap().unwrap();
    assert_eq!(item.value.len(), 1 << 20);
    cluster.finish().await;
}
