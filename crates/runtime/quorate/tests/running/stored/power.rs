//! Power failures while independent writers overlap.

use crate::stored::list::Controls;
use crate::stored::{Protocol, Replica, cluster_with, numbers, roles};
use parking_lot::Mutex;
use quorate::replica::RoleName;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use quorate::{Index, NodeId};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use tokio_stream::StreamExt;

/// The time of a sync. The writers' pauses are of the same order, so most writes arrive during the sync of another.
const SYNC: Duration = Duration::from_millis(40);

#[derive(Default)]
struct Writers {
    next: AtomicU64,
    acknowledged: Mutex<Vec<u64>>,
}

impl Writers {
    /// Runs two writers at each member, for ever.
    async fn run(&self, members: [Replica; 3]) {
        let write = async |at: &Replica| {
            loop {
                sleep(SYNC.mul_f64(rand::random_range(0.0..4.0))).await;
                let number = self.next.fetch_add(1, Relaxed);
                if at.apply(number).await.is_ok() {
                    self.acknowledged.lock().push(number);
                }
            }
        };
        let [a, b, c] = &members;
        tokio::join!(write(a), write(a), write(b), write(b), write(c), write(c));
    }
}

/// Holds the syncs of a member until the others have committed an entry that its power failure must lose.
async fn fall_behind(cluster: &Cluster<Replica>, id: NodeId) {
    let log = cluster[id].log();
    cluster.slow_disk(id, Duration::MAX);
    // The first entries may be in the write whose sync is held, which a power failure can keep. Later ones are only in memory.
    for _ in 0..2 {
        let last = log.last_entry().await.unwrap();
        let has_passed = async || log.last_applied().await.unwrap() > last;
        let passed = cluster.wait_until("a further entry is committed", has_passed);
        passed.await.unwrap();
    }
}

/// Cuts the power of a member under load, and compares what it has shown with the log that it recovers.
async fn lose_power(cluster: &mut Cluster<Replica>, writers: &Writers, role: RoleName) {
    let (leader, follower) = roles(cluster).await;
    let victim = match role {
        RoleName::Leader => leader,
        _ => follower,
    };
    let members = [1, 2, 3].map(|id| cluster[NodeId(id)].clone());
    let replica = cluster[victim].clone();
    let changes = replica.log().subscribe();
    (cluster.ids().into_iter()).for_each(|id| cluster.slow_disk(id, SYNC));
    let failure = async {
        let begun = replica.store_status().applied;
        let has_applied = async || replica.store_status().applied >= begun.plus(20);
        let applied = cluster.wait_until("the writers are busy", has_applied);
        applied.await.unwrap();
        fall_behind(cluster, victim).await;
        // A leader would step down before a round of checksums is due.
        if victim != leader {
            let has_compared = async || cluster[leader].log().comparison().rounds > 0;
            assert!(!has_compared().await, "the first round came too early");
            let compared = cluster.wait_until("the others compare their stores", has_compared);
            compared.await.unwrap();
        }
        sleep(SYNC).await;
        let committed = replica.log().last_applied().await.unwrap();
        let shown = (replica.store_status().applied, replica.log().comparison());
        cluster.lose_power(victim).await.unwrap();
        (committed, shown)
    };
    let (committed, (stored, comparison)) = tokio::select! {
        () = writers.run(members) => unreachable!("the writers never end"),
        found = failure => found,
    };
    let watched = changes.fold(Index(0), |_, it| it.unwrap().index).await;

    cluster.isolate(victim);
    cluster.restart(victim).await.unwrap();
    let recovered = cluster[victim].log().last_entry().await.unwrap();
    assert!(recovered < committed, "no committed entry was lost");
    let ahead = [
        ("store", stored > recovered),
        ("watch", watched > recovered),
        // The only round so far was at an index after those of `fall_behind`.
        ("checksum", victim != leader && comparison.rounds > 0),
    ];
    let ahead = Vec::from_iter(ahead.iter().filter(|it| it.1).map(|it| it.0));
    assert!(ahead.is_empty(), "{ahead:?} passed the log at {recovered}");
    assert!(watched > Index(0));
    cluster.heal_all();
    cluster.ready(victim).await.unwrap();
}

on_each_protocol!(no_store_watch_or_checksum_is_ahead_of_the_log_that_its_member_recovers);
async fn no_store_watch_or_checksum_is_ahead_of_the_log_that_its_member_recovers(
    protocol: Protocol,
) {
    let controls = Controls {
        has_checksums: true,
        ..Controls::default()
    };
    let (mut cluster, _) = cluster_with(controls, 3, protocol, StoreOptions::default()).await;
    let writers = Writers::default();
    for role in [RoleName::Follower, RoleName::Leader] {
        lose_power(&mut cluster, &writers, role).await;
    }
    for id in cluster.ids() {
        let found = numbers(&cluster, id).await;
        for number in writers.acknowledged.lock().iter() {
            let copies = found.iter().filter(|it| *it == number).count();
            assert_eq!(copies, 1, "number {number} at {id}");
        }
    }
}
