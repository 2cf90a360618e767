//! Members that are far behind, or have lost their disks.

use super::Workload;
use crate::chance;
use crate::cluster::{Cluster, Setup};
use crate::load::{Load, all_there};
use crate::wait::eventually;
use std::fs;
use std::time::Instant;

/// More than the 8 MiB of commands after which a member takes a snapshot.
const LARGE_WRITES: u8 = 10;

/// [`catch_up`] with more entries than one message holds.
pub async fn a_follower_far_behind_catches_up_while_writes_go_on(setup: Setup) {
    catch_up(setup, 1_500 * chance::scale(), 32).await;
}

/// A follower is down for `behind` writes and returns.
pub async fn catch_up(setup: Setup, behind: usize, writers: usize) {
    let mut cluster = Cluster::start(Setup {
        // As by default: catching up must not cost the leader its place.
        election_ticks: [100, 200],
        ..setup
    });
    let client = cluster.retrying_client();
    let leader = cluster.leader().await;
    let follower = cluster.others(leader.id)[0];
    client.put("before", "all").await.unwrap();
    cluster.caught_up(follower, cluster.applied().await).await;
    cluster.kill(follower);

    let load = Load::start(&client, "load", writers);
    // In parts, each with a deadline of its own.
    for _ in 0..behind.div_ceil(500) {
        load.more(500).await;
    }
    let target = cluster.applied().await;
    cluster.start_member(follower);
    let (before, began) = (load.acknowledged(), Instant::now());
    cluster.caught_up(follower, target).await;
    let (meanwhile, took) = (load.acknowledged() - before, began.elapsed());
    eprintln!(
        "{behind} entries in {took:?}, from the process's start; {meanwhile} writes meanwhile"
    );
    assert!(meanwhile > 0, "no write succeeded during the catch-up");
    assert_eq!(
        cluster.leader().await,
        leader,
        "the leader has led all the time"
    );
    let acknowledged = load.stop().await;

    // Once the follower has caught up, every acknowledged write must survive the loss of the leader.
    cluster.caught_up(follower, cluster.applied().await).await;
    cluster.kill(leader.id);
    all_there(&client, &acknowledged).await;
    cluster.finish().await;
}

/// Both other members compact their logs while a follower is down. Their snapshot has several parts.
pub async fn a_follower_behind_the_log_receives_a_snapshot(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let client = cluster.retrying_client();
    let follower = cluster.others(cluster.leader().await.id)[0];
    let workload = Workload::start(&cluster);
    workload.more(20).await;
    cluster.kill(follower);
    let large = |number: u8| (format!("large/{}", number % 3), vec![number; 1 << 20]);
    for (key, value) in (0..LARGE_WRITES).map(large) {
        client.put(key, value).await.unwrap();
    }
    for id in cluster.others(follower) {
        cluster.says(id, "snapshot saved").await;
    }
    cluster.start_member(follower);
    cluster.says(follower, "snapshot loaded").await;
    cluster.caught_up(follower, cluster.applied().await).await;

    // The snapshot is on the follower's disk, and survives a restart. A restored member gets one too.
    let [lost, stopped] = cluster.others(follower)[..] else {
        unreachable!("a cluster has three members");
    };
    cluster.kill(follower);
    cluster.start_member(follower);
    lose_disk_and_restore(&mut cluster, lost).await;
    cluster.kill(stopped);
    workload.more(20).await;
    for (key, value) in (LARGE_WRITES - 3..LARGE_WRITES).map(large) {
        assert!(client.get(key).await.unwrap().unwrap().value == value);
    }
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// The leader loses its disk, and is then needed for a majority.
pub async fn a_leader_is_restored_under_load(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let workload = Workload::start(&cluster);
    workload.more(20).await;
    let leader = cluster.leader().await.id;
    lose_disk_and_restore(&mut cluster, leader).await;
    workload.more(20).await;
    cluster.kill(cluster.others(leader)[0]);
    workload.more(20).await;
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// Members 1 and 2 acknowledge writes while 3 is down. Then 2 loses its disk and is restored, and 1 fails.
pub async fn a_restored_member_has_what_only_it_and_the_leader_had(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let client = cluster.retrying_client();
    client.put("before", "all").await.unwrap();
    cluster.kill(3);
    let load = Load::start(&client, "load", 4);
    load.more(50).await;
    let acknowledged = load.stop().await;
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).unwrap();
    // With this timeout, members 1 and 3 elect no leader that would bring 3 up to date.
    for id in [1, 3] {
        let own = format!("election_ticks = {:?}", setup.election_ticks);
        cluster.write_config(id, |config| {
            config.replace(&own, "election_ticks = [1000000, 1000000]")
        });
    }
    cluster.kill(1);
    cluster.start_member(1);
    cluster.start_member(3);
    restore(&cluster, 2).await;
    cluster.kill(1);
    cluster.kill(3);
    cluster.write_config(3, |config| config);
    cluster.start_member(3);
    cluster.start_member(2);
    all_there(&client, &acknowledged).await;
    cluster.finish().await;
}

async fn lose_disk_and_restore(cluster: &mut Cluster, id: u32) {
    cluster.kill(id);
    fs::remove_dir_all(cluster.data(id)).unwrap();
    restore(cluster, id).await;
    cluster.start_member(id);
}

/// Restores member `id` as soon as all others answer.
async fn restore(cluster: &Cluster, id: u32) {
    eventually("all other members answer", || async {
        let restored = cluster.restore(id);
        let errors = String::from_utf8_lossy(&restored.stderr);
        let is_early = errors.contains("all other members have to answer");
        assert!(restored.status.success() || is_early, "{errors}");
        restored.status.success().then_some(())
    })
    .await;
}
