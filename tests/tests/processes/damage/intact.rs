//! Damage must not cost data that is intact, nor stop a member that the others can repair.

use super::everywhere::{LOG, flip_in_first_batch};
use super::filled::{Filled, flip};
use super::setup;
use crate::backups::run;
use quorate_tests::cluster::Cluster;
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use std::fs;
use std::time::Duration;
use tokio::time::sleep;

const MIB: u64 = 1 << 20;

/// Of five members, one is gone for good. Another has a damaged entry that is newer than its outline, so it waits for the first.
async fn repair_without_a_lost_member(consensus: &'static str) {
    let mut cluster = Cluster::create(setup(consensus));
    cluster.add_founder();
    cluster.add_founder();
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let leader = cluster.leader().await.id;
    let [holder, gone, ..] = cluster.others(leader)[..] else {
        unreachable!("there are five members");
    };
    cluster.kill_process(gone);
    sleep(Duration::from_secs(2)).await;
    let end = cluster.data(holder).join("log-end");
    let (durable_end, client) = (fs::read(&end).unwrap(), cluster.retrying_client());
    for number in 1..=3 {
        client.put("key", format!("value {number}")).await.unwrap();
        cluster.caught_up(holder, cluster.applied().await).await;
        sleep(Duration::from_millis(200)).await;
    }
    cluster.kill_process(holder);
    fs::write(&end, durable_end).unwrap();
    flip(&cluster.data(holder), "value 2");
    cluster.start_member(holder);
    cluster.says(holder, "restore or remove it meanwhile").await;

    if consensus == "raft" {
        let removed = run(&cluster, &cluster, &format!("member remove {gone} --force"));
        assert_eq!(removed.0, 0, "{removed:?}");
    } else {
        fs::remove_dir_all(cluster.data(gone)).unwrap();
        let restored = cluster.restore(gone);
        assert!(restored.status.success(), "{restored:?}");
        cluster.start_member(gone);
    }
    cluster
        .says(holder, "has repaired the damaged records of group 1")
        .await;
    client.put("key", "value 4").await.unwrap();
    cluster.caught_up(holder, cluster.applied().await).await;
}

#[simulated]
async fn a_waiting_repair_ends_when_the_missing_member_is_removed() {
    repair_without_a_lost_member("raft").await;
}

#[simulated]
async fn a_waiting_repair_ends_when_the_missing_member_is_restored() {
    for consensus in quorate_tests::chance::share(["multi-paxos", "zab"], 0, 2) {
        repair_without_a_lost_member(consensus).await;
    }
}

#[simulated]
async fn the_keys_of_a_member_stay_readable_without_its_records_of_transactions() {
    let mut it = Filled::start("raft").await;
    it.stop_members(&[2]).await;
    flip_in_first_batch(&it.cluster.data(2), 4);
    it.has_given_up = Some(2);
    // The second start finds the group lost already, and the keys in the store's files.
    for _ in 0..2 {
        it.start_members(&[2]);
        it.assert_complete().await;
        let listed = it.run("txn list 2");
        assert_eq!(listed, (0, "account-of-2  100\n".to_owned()));
        let (code, said) = it.run("member remove 2");
        assert!(code == 3 && said.contains("has 1 key,"), "{said}");
        it.stop_members(&[2]).await;
    }
}

#[simulated]
async fn a_store_with_damaged_records_lists_the_rest_and_then_fails() {
    let mut it = Filled::start("raft").await;
    let mut put = Cluster::quorate();
    put.env("QUORATE_ENDPOINTS", it.cluster.endpoints().join(","));
    let output = put.args(["txn", "run", "2: put later unlucky"]).output();
    assert!(output.unwrap().status.success());
    it.stop_members(&[2]).await;
    flip(&it.cluster.data(2), "unlucky");
    (it.without_transactions, it.has_given_up) = (Some(2), Some(2));
    for _ in 0..2 {
        it.start_members(&[2]);
        it.assert_complete().await;
        let (code, said) = it.run("txn list 2");
        assert!(said.starts_with("account-of-2  100\n"), "{said}");
        assert!(code > 1 && said.contains("some may be missing"), "{said}");
        let (code, said) = it.run("txn get 2/later");
        assert!(code > 1, "a lost key must not read as absent: {said}");
        it.stop_members(&[2]).await;
    }
}

/// A sector of zeros after a power failure also hides which group it belonged to.
#[simulated]
async fn the_keys_of_a_member_stay_readable_after_damage_to_an_unknown_group() {
    let mut it = Filled::start("raft").await;
    let data = it.cluster.data(2);
    let durable_end = fs::read(data.join("log-end")).unwrap();
    for (key, value) in [("a", &*"x".repeat(600)), ("b", "unlucky"), ("c", "intact")] {
        it.put(key, value).await;
        sleep(Duration::from_millis(200)).await;
    }
    it.cluster.kill_process(2);
    fs::write(data.join("log-end"), durable_end).unwrap();
    let path = data.join(LOG);
    let mut log = fs::read(&path).unwrap();
    let at = log.windows(7).position(|it| it == b"unlucky").unwrap();
    log[at - 512..at].fill(0);
    fs::write(path, log).unwrap();
    (it.without_transactions, it.has_given_up) = (Some(2), Some(2));
    it.start_members(&[2]);
    it.assert_complete().await;
    let (_, said) = it.run("txn list 2");
    assert!(said.starts_with("account-of-2  100\n"), "{said}");
}

#[simulated]
async fn a_damaged_feed_message_that_has_not_spread_costs_only_that_message() {
    let mut it = Filled::start("raft").await;
    it.stop_members(&[1, 3]).await;
    it.feed(2).publish("anna", ["unlucky"]).await.unwrap();
    it.stop_members(&[2]).await;
    flip(&it.cluster.data(2), "unlucky");
    it.start_members(&[1, 2, 3]);
    it.assert_complete().await;
    it.assert_reports("member 2 continues group 3 without messages 2 to 2 of member 2");
    it.feed(2).publish("anna", ["lucky"]).await.unwrap();
    eventually("the next message spreads", || async {
        let last = it.feed(1).retained().await.ok()?.pop()?;
        (last.body == "lucky").then_some(())
    })
    .await;
}

#[simulated]
async fn a_failed_repair_advises_a_restore_while_a_majority_is_intact() {
    let mut cluster = Cluster::create(setup("raft"));
    cluster.add_founder();
    cluster.add_founder();
    cluster
        .ids()
        .into_iter()
        .for_each(|id| cluster.start_member(id));
    cluster.retrying_client().put("key", "value").await.unwrap();
    sleep(Duration::from_secs(2)).await;
    for id in [4, 5] {
        cluster.partition(id, true);
        let feed = quorate_feed::Client::new([cluster.client_address(id)], Default::default());
        feed.unwrap().publish("anna", ["unlucky"]).await.unwrap();
        cluster.signal(id, rustix::process::Signal::TERM);
        cluster.ended(id).await;
        flip(&cluster.data(id), "unlucky");
        cluster.partition(id, false);
    }
    [4, 5].into_iter().for_each(|id| cluster.start_member(id));
    assert_eq!(cluster.ended(4).await.code, Some(4));
    let log = cluster.log(4);
    assert!(log.contains("A majority of the members is intact"), "{log}");
}

#[simulated]
async fn a_repair_needs_the_space_of_two_copies_and_names_a_shortage() {
    let mut cluster = Cluster::start(setup("raft"));
    let client = cluster.retrying_client();
    client.put("small", "unlucky").await.unwrap();
    sleep(Duration::from_millis(200)).await;
    for key in 0..5 {
        let value = vec![b'x'; MIB as usize];
        client.put(key.to_string(), value).await.unwrap();
    }
    let applied = cluster.applied().await;
    for id in cluster.ids() {
        cluster.caught_up(id, applied).await;
    }
    cluster.signal(2, rustix::process::Signal::TERM);
    cluster.ended(2).await;
    let (host, data) = (cluster.host(2), cluster.data(2));
    flip(&data, "unlucky");

    cluster.partition(2, true);
    cluster.start_member(2);
    cluster.says(2, "This member waits for it").await;
    cluster.kill_process(2);
    cluster.partition(2, false);

    // The remains have taken 5 MiB. The other member's records need as much, and then make room for the new ones.
    host.limit_disk(Some(3 * MIB));
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await.code, Some(4));
    let log = cluster.log(2);
    assert!(log.contains("needs at least 6 MiB of free space"), "{log}");
    for member in [1, 3] {
        assert!(!data.join(format!("damaged/from-{member}")).exists());
    }
    host.limit_disk(Some(6 * MIB));
    cluster.start_member(2);
    cluster.caught_up(2, applied).await;
}
