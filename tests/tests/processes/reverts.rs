//! Peers notice a member that returns with less than it had, and accept one that has only crashed.

use crate::moves::{run, succeeds, works};
use quorate_tests::cluster::{Cluster, Ended, Setup};
use quorate_tests::process::move_data;
use quorate_tests::simulated;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;

const NO_PART: Ended = Ended { code: Some(4) };

/// The simulated time after a write within which the peers know a later start.
pub(super) const NOTICED_AFTER: Duration = Duration::from_secs(8);

fn snapshot(cluster: &Cluster, id: u32) -> PathBuf {
    let copy = cluster.dir().join(format!("snapshot{id}"));
    cluster.host(id).copy_files(&cluster.data(id), &copy, false);
    copy
}

fn revert(cluster: &mut Cluster, id: u32, snapshot: &Path) {
    cluster.kill(id);
    fs::remove_dir_all(cluster.data(id)).unwrap();
    move_data(snapshot, &cluster.data(id));
}

/// Writes a key, and waits until all members have raised their starts for it.
async fn put(cluster: &Cluster, key: &'static str) {
    cluster.retrying_client().put(key, "value").await.unwrap();
    sleep(NOTICED_AFTER).await;
}

async fn is_refused_as_older(cluster: &mut Cluster, id: u32) {
    assert_eq!(cluster.ended(id).await, NO_PART);
    let log = cluster.log(id);
    assert!(log.contains("is an older copy: member"), "{log}");
}

#[simulated]
async fn a_reverted_volume_is_refused_although_it_was_started_without_a_network() {
    let mut cluster = Cluster::start(Setup::default());
    put(&cluster, "before").await;
    let copy = snapshot(&cluster, 1);
    put(&cluster, "after").await;
    revert(&mut cluster, 1, &copy);
    cluster.partition(1, true);
    for _ in 0..4 {
        cluster.start_member(1);
        sleep(Duration::from_secs(4)).await;
        cluster.kill(1);
    }
    cluster.partition(1, false);
    cluster.start_member(1);
    is_refused_as_older(&mut cluster, 1).await;
    cluster.finish().await;
}

#[simulated]
async fn volumes_that_were_all_put_back_start_once_the_operator_accepts_them() {
    let mut cluster = Cluster::start(Setup::default());
    put(&cluster, "first").await;
    let first = snapshot(&cluster, 1);
    put(&cluster, "second").await;
    let copies = [first, snapshot(&cluster, 2), snapshot(&cluster, 3)];
    put(&cluster, "third").await;
    for (id, copy) in (1..).zip(&copies) {
        revert(&mut cluster, id, copy);
    }
    (1..=3).for_each(|id| cluster.start_member(id));
    is_refused_as_older(&mut cluster, 1).await;

    let marks = [1, 2, 3].map(|id| cluster.data(id).join("accept-older-copy"));
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    marks.iter().for_each(|it| fs::write(it, "").unwrap());
    (1..=3).for_each(|id| cluster.start_member(id));
    works(&cluster.endpoints()).await;
    let client = cluster.retrying_client();
    assert!(client.get("first").await.unwrap().is_some());
    assert!(!marks.iter().any(|it| it.exists()));
    cluster.finish().await;
}

#[simulated]
async fn an_idle_member_keeps_its_start_and_a_full_disk_does_not_stop_a_busy_one() {
    let mut cluster = Cluster::start(Setup::default());
    let identity = |cluster: &Cluster| fs::read(cluster.data(2).join("identity")).unwrap();
    put(&cluster, "first").await;
    sleep(NOTICED_AFTER).await;
    let idle = identity(&cluster);
    sleep(2 * NOTICED_AFTER).await;
    assert_eq!(identity(&cluster), idle);

    cluster.host(2).limit_disk(Some(0));
    put(&cluster, "second").await;
    assert!(cluster.runs(2), "{}", cluster.log(2));
    cluster.lose_power(2);
    cluster.host(2).limit_disk(None);
    cluster.start_member(2);
    works(&cluster.endpoints()).await;
    assert_ne!(identity(&cluster), idle);
    cluster.finish().await;
}

#[simulated]
async fn the_founder_of_a_grown_cluster_refuses_clients_if_it_starts_without_its_volume() {
    let mut cluster = Cluster::create(Setup::default());
    for id in 1..=3 {
        let others = [2, 3].into_iter().filter(|other| *other != id);
        let without = |mut config: String, other| {
            let from = config.find(&format!("[members.{other}]")).unwrap();
            let length = config[from..].find("\n[").unwrap();
            config.replace_range(from..=from + length, "");
            config
        };
        cluster.write_config(id, |config| others.fold(config, without));
    }
    cluster.start_member(1);
    cluster.retrying_client().put("key", "value").await.unwrap();
    for id in [2, 3] {
        cluster.start_joining(id);
        succeeds(&cluster.endpoints(), &format!("member add {id}")).await;
    }
    // The members have nothing new for each other any more.
    sleep(2 * NOTICED_AFTER).await;
    cluster.kill(1);
    let volume = cluster.dir().join("volume");
    move_data(&cluster.data(1), &volume);
    let restore = String::from_utf8(cluster.restore(1).stderr).unwrap();
    assert!(restore.contains("lists no other member"), "{restore}");

    cluster.start_member(1);
    cluster.says(1, "no data in").await;
    let (all, first) = (cluster.endpoints(), &cluster.endpoints()[..1]);
    let (_, said) = run(&all, "cluster init").await;
    assert!(said.contains("exists already"), "{said}");
    sleep(NOTICED_AFTER).await;
    assert_eq!(cluster.status(1).await.unwrap().leader, 0);
    for command in ["kv get key --any-member", "lock --within 0 deploy -- true"] {
        let command = command.replacen(' ', " --timeout 1 ", 1);
        let (_, said) = run(first, &command).await;
        assert!(said.contains("mount its volume"), "{command}: {said}");
    }

    // The calls of the earlier cluster may already arrive before the answer.
    run(first, "cluster init --timeout 2").await;
    cluster.says(1, "has founded a second cluster").await;
    crate::copies::assert_refuses_as_second_cluster(&cluster).await;
    assert!(
        cluster
            .retrying_client()
            .get("key")
            .await
            .unwrap()
            .is_some()
    );

    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    move_data(&volume, &cluster.data(1));
    cluster.start_member(1);
    works(&cluster.endpoints()).await;
    let held = cluster.retrying_client().get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    cluster.finish().await;
}
