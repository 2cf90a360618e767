//! A cluster of an earlier release is upgraded one node at a time, under load.
//!
//! ```text
//! QUORATE_RELEASED=$(tests/released/build 5c9c51ac) cargo test --test processes -- --ignored collector_cluster::upgrade
//! ```
//!
//! The test runs in real time, because it reads from `/proc` which release a process runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::http;
use quorate_tests::released;
use quorate_tests::spans::TraceNumber;
use quorate_tests::wait::until;

use super::{all_have, said, spans};

/// Traces without a root stay open.
const SECTIONS: &str = "[assembly]\nquiet = \"300ms\"\ndeadline = \"1h\"\n";

const OPEN: std::ops::Range<TraceNumber> = 1_000_000..1_000_040;
const TRACES_PER_REQUEST: u64 = 4;
const PAUSE: Duration = Duration::from_millis(50);

/// A client that sends whole traces to the nodes in turn, and repeats each request until it is acknowledged.
struct Load {
    /// The traces below this number are acknowledged. The client ends when this is dropped.
    next: Arc<AtomicU64>,
}

impl Load {
    fn start(cluster: &CollectorCluster) -> Load {
        let nodes = cluster.nodes.iter();
        let urls = Vec::from_iter(nodes.map(|node| format!("http://{}/v1/traces", node.http)));
        let next = Arc::new(AtomicU64::new(1));
        let weak = Arc::downgrade(&next);
        std::thread::spawn(move || {
            for url in urls.iter().cycle() {
                let Some(next) = weak.upgrade() else { return };
                let first = next.load(Ordering::SeqCst);
                let request = spans(first.into()..(first + TRACES_PER_REQUEST).into(), 1);
                let post = http::agent()
                    .post(url)
                    .content_type("application/x-protobuf");
                if post.send(&request[..]).is_ok() {
                    next.fetch_add(TRACES_PER_REQUEST, Ordering::SeqCst);
                }
                std::thread::sleep(PAUSE);
            }
        });
        Load { next }
    }

    /// Waits until further requests are acknowledged, and returns the numbers of all acknowledged traces.
    async fn more(&self) -> std::ops::Range<TraceNumber> {
        let next = || self.next.load(Ordering::SeqCst);
        let wanted = next() + 10 * TRACES_PER_REQUEST;
        until("more traces are acknowledged", || next() >= wanted).await;
        1..next().into()
    }
}

async fn upgrade(is_leader_first: bool) {
    println!("upgrading from version {}", released::version());
    let mut cluster = CollectorCluster::create(3, SECTIONS, "");
    for node in &mut cluster.nodes {
        node.launch_under(&released::instead());
    }
    cluster.settled().await;
    let status = cluster.status(0).unwrap();
    cluster.send(0, &spans(OPEN, 2)).await;
    let load = Load::start(&cluster);
    let before = load.more().await;

    let mut order = [0, 1, 2];
    order.sort_by_key(|node| (status["leader"] == cluster.id(*node)) != is_leader_first);
    for node in order {
        assert!(released::is_run_by(cluster.nodes[node].id()));
        cluster.stop(node).await;
        load.more().await;
        cluster.launch(node);
        cluster.nodes[node].ready().await;
        load.more().await;
        // Nodes of both releases answer from the stores of both.
        all_have(&cluster, before.clone(), 1, 1).await;
    }
    let acknowledged = load.more().await;
    drop(load);
    cluster.send(0, &spans(OPEN, 1)).await;
    until("the copies are compared, without a warning", || {
        let status = cluster.command(0, &["status"]);
        status.status.success() && said(&status).contains("256 of 256 slots were compared")
    })
    .await;
    cluster.settled().await;
    cluster.lose_disk(order[0]);
    all_have(&cluster, acknowledged, 1, 1).await;
    all_have(&cluster, OPEN, 1, 2).await;
}

#[tokio::test]
#[ignore = "needs the program of an earlier release"]
async fn collectors_are_upgraded_under_load() {
    upgrade(true).await;
    upgrade(false).await;
}
