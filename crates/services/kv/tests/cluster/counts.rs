//! The work of three members for a put, in counts that do not depend on the machine's speed.

use crate::support::Cluster;
use futures_util::future::try_join_all;
use quorate_test_macros::simulated;
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[simulated(flavor = "current_thread")]
async fn a_lone_put_takes_one_sync_of_each_member() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.put("key", "opens a session").await.unwrap();
    let syncs = || -> u64 {
        let nodes = cluster.members().map(|member| member.replica.node());
        nodes.map(|node| node.log().rounds()).sum()
    };
    let mut counts = Vec::new();
    for _ in 0..11 {
        let before = syncs();
        for _ in 0..20 {
            client.put("key", "value").await.unwrap();
        }
        counts.push(syncs() - before);
    }
    // A slow follower shares its syncs, and may still owe some to the puts before.
    let is_expected = |count| (40..=62).contains(count);
    assert!(counts.iter().all(is_expected), "{counts:?}");
    cluster.stop().await;
}

#[simulated]
fn a_put_in_a_batch_of_64_takes_few_allocations() {
    const BATCH: u64 = 64;
    // The members run on this thread, whose allocations are counted. Their disk threads allocate only for a whole batch.
    let (members, clients) = (runtime(), runtime());
    let cluster = members.block_on(Cluster::start());
    let client = clients.block_on(cluster.client());
    let put_batch = || {
        let puts = (0..BATCH).map(|key| client.put(format!("key {key}"), vec![7; 256]));
        clients.block_on(try_join_all(puts)).unwrap();
    };
    let mut counts = Vec::new();
    // The first batches open sessions, and a driver gets its large buffer only after some hundred turns.
    for _ in 0..200 {
        let (done, answered) = tokio::sync::oneshot::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                put_batch();
                drop(done);
            });
            let counted = allocation_counter::measure(|| drop(members.block_on(answered)));
            counts.push(counted.count_total as f64 / BATCH as f64);
        });
    }
    let allocations = counts[100..].iter().sum::<f64>() / 100.0;
    assert!((1.0..=8.0).contains(&allocations), "{allocations}");
    members.block_on(cluster.stop());
}
