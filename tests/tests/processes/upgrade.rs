//! A cluster of release 0.1 is upgraded member by member, under load.
//!
//! `QUORATE_RELEASED=PATH cargo test --test processes -- --ignored upgrade::`, with the binary of commit 7abb9e4.

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::history::Recording;
use quorate_tests::linearizability::check;
use quorate_tests::load::{Load, all_there};
use quorate_tests::wait::eventually;
use rustix::process::Signal;
use std::future::ready;

/// Runs the released binary in place of its first argument.
const RELEASED: [&str; 3] = ["sh", "-c", r#"exec "$QUORATE_RELEASED" "$@""#];

async fn upgrade(leader_first: bool) {
    std::env::var_os("QUORATE_RELEASED").expect("QUORATE_RELEASED names the released binary");
    let mut cluster = Cluster::create(Setup::default());
    for id in cluster.ids() {
        cluster.start_member_under(id, &RELEASED);
    }
    let client = cluster.retrying_client();
    let load = Load::start(&client, "load", 4);
    let recording = Recording::start(vec![client.clone(); 3], 3);
    load.more(200).await;
    let (mut order, leader) = (cluster.ids(), cluster.leader().await.id);
    order.sort_by_key(|id| (*id == leader) != leader_first);
    for id in order {
        cluster.signal(id, Signal::TERM);
        cluster.ended(id).await;
        load.more(100).await;
        cluster.start_member(id);
        cluster.caught_up(id, cluster.applied().await).await;
        recording.more(100).await;
        let mut status = Cluster::quorate();
        status.args([
            "cluster",
            "status",
            "--endpoints",
            &cluster.endpoints().join(","),
        ]);
        eventually("the status is healthy", || {
            ready(status.output().unwrap().status.success().then_some(()))
        })
        .await;
    }
    for id in cluster.ids() {
        cluster.says(id, "the cluster is founded").await;
    }
    load.more(100).await;
    check(&recording.stop().await).unwrap_or_else(|wrong| panic!("{wrong}"));
    all_there(&client, &load.stop().await).await;
    cluster.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binary of release 0.1"]
async fn a_released_cluster_is_upgraded_under_load() {
    upgrade(true).await;
    upgrade(false).await;
}
