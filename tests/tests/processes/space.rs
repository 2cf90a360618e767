//! A write is accepted if the leader and a majority have room, whichever member receives it.

use crate::fitness::{NOTICE_TIME, led_by, set_short};
use crate::levels::define;
use crate::limits::run;
use quorate_kv::ErrorKind;
use quorate_kv::spaces::{Kind, Settings};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::until;
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::sleep;

const AP_PUT: &str = "kv put cart/a 1 --level eventual";

const LEADERLESS_WRITES: [&str; 3] = [AP_PUT, "paxos propose day anna", "broadcast send hello"];

/// Runs a command that knows only the member `id`.
fn run_at(cluster: &Cluster, id: u32, line: &str) -> (i32, String) {
    let endpoints = [cluster.client_address(id).to_owned()];
    run(&endpoints, &format!("{line} --timeout 2"))
}

fn assert_succeeds(cluster: &Cluster, id: u32, line: &str) {
    let (code, said) = run_at(cluster, id, line);
    assert_eq!(code, 0, "{line} at member {id}: {said}");
}

fn assert_refused(cluster: &Cluster, id: u32, line: &str) {
    let (code, said) = run_at(cluster, id, line);
    let is_refused = code == 3 && said.contains("is nearly full");
    assert!(is_refused, "{line} at member {id}: {said}");
}

async fn with_ap_space() -> Cluster {
    let cluster = led_by(1).await;
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    cluster
}

#[simulated]
async fn a_fast_writer_does_not_fill_the_majority_after_a_hand_over() {
    let mut cluster = Cluster::create(Setup::default());
    // On these volumes, 4 MiB must stay free.
    for id in [1, 3] {
        cluster.host(id).limit_disk(Some(32 << 20));
    }
    (1..=3).for_each(|id| cluster.start_member(id));
    let hands_over = || run_at(&cluster, 1, "cluster hand-over --to 1").0 == 0;
    until("member 1 leads", hands_over).await;
    sleep(NOTICE_TIME).await;
    cluster.host(1).limit_disk(Some(3 << 20));
    cluster.host(3).limit_disk(Some(12 << 20));
    sleep(NOTICE_TIME).await;
    assert_eq!(cluster.leader().await.id, 2);

    let (client, mut keys) = (cluster.retrying_client(), 0);
    let refusal = loop {
        match client.put(format!("k/{keys}"), vec![1; 128 << 10]).await {
            Ok(_) => keys += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refusal.kind(), ErrorKind::NoRoom, "{keys} keys: {refusal}");
    assert!(keys > 8, "only {keys} keys fit: {refusal}");
    assert!(client.get("k/0").await.unwrap().is_some());
    for key in 0..keys {
        client.delete(format!("k/{key}")).await.unwrap();
    }
}

#[simulated]
async fn every_service_refuses_writes_while_the_majority_lacks_room() {
    let mut cluster = with_ap_space().await;
    assert_succeeds(&cluster, 1, "kv put a 1");
    (2..=3).for_each(|id| set_short(&cluster, id, true));
    sleep(NOTICE_TIME).await;
    for line in LEADERLESS_WRITES {
        assert_refused(&cluster, 1, line);
    }
    assert_refused(&cluster, 1, "kv put b 1");
    assert_refused(&cluster, 1, "cluster status");
    // A transaction's keys are not replicated.
    for line in ["kv get a", "kv delete a", "txn deposit 1/alice 1"] {
        assert_succeeds(&cluster, 1, line);
    }

    // The restarted member has forgotten the reports, and a member that is down has no room.
    set_short(&cluster, 3, false);
    cluster.kill(3);
    cluster.kill(1);
    cluster.start_member(1);
    cluster.leader().await;
    assert_refused(&cluster, 1, "kv put b 1");

    // A member that returns counts only once it has stored what it has missed.
    let missed = cluster.status(1).await.unwrap().applied;
    cluster.host(3).slow_disk(Duration::from_millis(300));
    cluster.start_member(3);
    let puts = || run_at(&cluster, 1, "kv put b 1").0 == 0;
    until("puts work", puts).await;
    assert!(cluster.status(3).await.unwrap().applied >= missed);
}

#[simulated]
async fn one_member_that_is_short_or_full_or_down_stops_no_write() {
    let mut cluster = with_ap_space().await;
    set_short(&cluster, 2, true);
    sleep(NOTICE_TIME).await;
    for line in LEADERLESS_WRITES.into_iter().chain(["kv put a 1"]) {
        assert_succeeds(&cluster, 2, line);
    }

    // A brief pause of the other follower is no reason to refuse, whenever its last report has arrived.
    for _ in 0..4 {
        cluster.signal(3, Signal::STOP);
        sleep(Duration::from_millis(1500)).await;
        assert_succeeds(&cluster, 1, "kv put a 1");
        cluster.signal(3, Signal::CONT);
        sleep(Duration::from_millis(750)).await;
    }

    // A member whose disk is exhausted sends its clients on.
    cluster.host(2).limit_disk(Some(1 << 20));
    sleep(NOTICE_TIME).await;
    let endpoints = [2, 1].map(|id| cluster.client_address(id).to_owned());
    for line in LEADERLESS_WRITES {
        assert_refused(&cluster, 2, line);
        let (code, said) = run(&endpoints, line);
        assert_eq!(code, 0, "{line}: {said}");
    }

    cluster.kill(2);
    assert_succeeds(&cluster, 1, "kv put a 2");
    // An AP space needs no majority, and the report of a member that is down expires.
    cluster.kill(3);
    sleep(NOTICE_TIME).await;
    assert_succeeds(&cluster, 1, AP_PUT);
}

#[simulated]
async fn a_short_peer_stops_writes_without_a_majority_only_when_its_disk_is_exhausted() {
    let [ap_put, proposal, post] = LEADERLESS_WRITES;
    let mut cluster = with_ap_space().await;
    set_short(&cluster, 3, true);
    cluster.kill(2);
    sleep(NOTICE_TIME).await;
    assert_succeeds(&cluster, 1, ap_put);
    assert_succeeds(&cluster, 1, post);
    assert_refused(&cluster, 1, proposal);

    cluster.host(3).limit_disk(Some(8 << 20));
    sleep(NOTICE_TIME).await;
    assert_refused(&cluster, 1, ap_put);
    assert_succeeds(&cluster, 1, "kv delete a");
}

#[simulated]
async fn a_short_leader_does_not_wait_for_probations() {
    let cluster = led_by(1).await;
    // Members 1 and 2 resign twice each, which begins probations of 40 seconds.
    for id in [1, 2, 1, 2] {
        assert_succeeds(&cluster, id, &format!("cluster hand-over --to {id}"));
        set_short(&cluster, id, true);
        sleep(NOTICE_TIME).await;
        assert_ne!(cluster.leader().await.id, id);
        set_short(&cluster, id, false);
        sleep(NOTICE_TIME / 4).await;
    }
    assert_eq!(cluster.leader().await.id, 3);
    set_short(&cluster, 3, true);
    sleep(NOTICE_TIME).await;
    assert_succeeds(&cluster, 3, "kv put a 1");
}
