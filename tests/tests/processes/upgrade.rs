//! A cluster of an earlier release is upgraded member by member, under load, as the manual describes.
//!
//! ```text
//! QUORATE_RELEASED=$(tests/released/build 5c9c51ac) cargo test --test processes -- --ignored upgrade::members_on
//! ```
//!
//! The tests run in real time, because they read from `/proc` which release a process runs.

use quorate_coordination::{Hold, Session};
use quorate_kv::Client;
use quorate_tests::cluster::{Cluster, Setup, UNREPLICATED_TRANSACTIONS};
use quorate_tests::history::Recording;
use quorate_tests::linearizability::check;
use quorate_tests::load::{Load, all_there};
use quorate_tests::namespaces::Namespaces;
use quorate_tests::released;
use quorate_tests::wait::until;
use rustix::process::Signal;
use std::time::Duration;

/// Longer than any election, so only a fault of the upgrade can end the session.
const SESSION_TTL: Duration = Duration::from_secs(120);

async fn lock(client: &Client) -> (Session, Hold) {
    let session = Session::open(client, SESSION_TTL).await.unwrap();
    let hold = session.lock("lock").await.unwrap();
    (session, hold)
}

async fn wait_for_all_members(cluster: &Cluster) {
    until("`cluster status --all` succeeds", || {
        let mut status = Cluster::quorate();
        status.args(["cluster", "status", "--all", "--endpoints"]);
        status.arg(cluster.endpoints().join(","));
        status.output().unwrap().status.success()
    })
    .await;
}

/// Starts the stopped member `id` of an open cluster without the upgrade step, and then takes the step.
async fn forget_plain_text_at_first(cluster: &mut Cluster, id: u32, load: &Load) {
    cluster.start_member(id);
    assert_eq!(cluster.ended(id).await.code, Some(2));
    assert!(cluster.log(id).contains("put plain_text = true at the top"));
    load.more(100).await;

    // The new release has not touched the directory, and the earlier one accepts the key.
    cluster.write_config(id, |config| {
        config.replace(UNREPLICATED_TRANSACTIONS, "plain_text = true\n")
    });
    cluster.start_member_under(id, &released::instead());
    wait_for_all_members(cluster).await;
    cluster.signal(id, Signal::TERM);
    assert_eq!(cluster.ended(id).await.code, Some(0));
}

/// In a `network`, the members have addresses beyond loopback, and no TLS.
async fn upgrade(
    consensus: Option<&'static str>,
    is_leader_first: bool,
    network: Option<Namespaces>,
) {
    println!("upgrading from version {}", released::version());
    let setup = Setup {
        consensus,
        ..Setup::default()
    };
    let is_open = network.is_some();
    let mut cluster = match network {
        Some(network) => Cluster::create_in(setup, network),
        None => Cluster::create(setup),
    };
    for id in cluster.ids() {
        cluster.write_config(id, |config| config.replace(UNREPLICATED_TRANSACTIONS, ""));
        cluster.start_member_under(id, &released::instead());
    }
    let client = cluster.retrying_client();
    let load = Load::start(&client, "load", 4);
    let recording = Recording::start(vec![client.clone(); 3], 3);
    load.more(200).await;
    let (_session, hold) = lock(&client).await;

    let (mut order, leader) = (cluster.ids(), cluster.leader().await.id);
    order.sort_by_key(|id| (*id == leader) != is_leader_first);
    for id in order {
        assert!(released::is_run_by(cluster.pid(id).unwrap()));
        cluster.signal(id, Signal::TERM);
        assert_eq!(cluster.ended(id).await.code, Some(0));
        if is_open {
            forget_plain_text_at_first(&mut cluster, id, &load).await;
        }
        // At the second member, these writes need a majority of both releases.
        load.more(100).await;
        cluster.start_member(id);
        wait_for_all_members(&cluster).await;
        recording.more(100).await;
    }

    // Each member must recover from a log that both releases have written.
    cluster.ids().into_iter().for_each(|id| cluster.kill(id));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    wait_for_all_members(&cluster).await;
    load.more(100).await;

    let fenced = hold.store().put("fenced", "value").await;
    fenced.expect("the lock is still held");
    let token = hold.token();
    hold.release().await.unwrap();
    assert!(lock(&client).await.1.token() > token);
    check(&recording.stop().await).unwrap_or_else(|wrong| panic!("{wrong}"));
    all_there(&client, &load.stop().await).await;
    cluster.finish().await;
}

async fn upgrade_in_both_orders(consensus: Option<&'static str>) {
    upgrade(consensus, true, None).await;
    upgrade(consensus, false, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release"]
async fn an_open_cluster_is_upgraded_under_load_and_survives_a_forgotten_step() {
    if let Some(network) = Namespaces::create("the upgrade of an open cluster") {
        upgrade(None, true, Some(network)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release"]
async fn members_on_raft_are_upgraded_under_load() {
    upgrade_in_both_orders(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release"]
async fn members_on_multi_paxos_are_upgraded_under_load() {
    upgrade_in_both_orders(Some("multi-paxos")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release"]
async fn members_on_zab_are_upgraded_under_load() {
    upgrade_in_both_orders(Some("zab")).await;
}
