//! The count of matching keys, which the finding `saga_stuck` uses.

use crate::bytes;
use crate::support::Cluster;
use quorate_kv::{Client, Matches, Step, TRANSACTION_PARTS_MAX, Transaction};
use quorate_test_macros::simulated;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

async fn matches(cluster: &Cluster, predicate: fn(&[u8]) -> bool) -> Matches {
    let replica = cluster.leader().await.replica.clone();
    Matches::new(replica, bytes("saga/")..bytes("saga0"), predicate)
}

async fn next_count(matches: &mut Matches) -> usize {
    matches.follow(Duration::from_millis(50)).await;
    matches.count().await.unwrap()
}

async fn fill(client: &Client, prefix: &str, count: usize) {
    let put = |number| Step::Put {
        key: format!("{prefix}{number:05}").into(),
        value: bytes("done"),
    };
    for puts in Vec::from_iter((0..count).map(put)).chunks(TRANSACTION_PARTS_MAX) {
        let transaction = Transaction {
            then: puts.to_vec(),
            ..Transaction::default()
        };
        client.transact(transaction).await.unwrap();
    }
}

#[simulated(flavor = "current_thread")]
async fn later_counts_read_only_the_changed_values() {
    static READS: AtomicUsize = AtomicUsize::new(0);
    let is_stuck = |value: &[u8]| {
        READS.fetch_add(1, Relaxed);
        value == b"stuck"
    };
    let cluster = Cluster::start_alone().await;
    let (client, mut matches) = (cluster.client().await, matches(&cluster, is_stuck).await);
    assert_eq!(next_count(&mut matches).await, 0);
    fill(&client, "saga/", 600).await;
    client.put("saga/last", "stuck").await.unwrap();
    assert_eq!(next_count(&mut matches).await, 1);
    assert_eq!(READS.swap(0, Relaxed), 601);

    for key in ["other", "saga/00001", "saga/00002", "saga0"] {
        client.put(key, "stuck").await.unwrap();
    }
    assert_eq!(next_count(&mut matches).await, 3);
    client.put("saga/last", "done").await.unwrap();
    client.delete("saga/00001").await.unwrap();
    assert_eq!(next_count(&mut matches).await, 1);
    client.delete_prefix("saga/0000").await.unwrap();
    assert_eq!(next_count(&mut matches).await, 0);
    assert_eq!(READS.load(Relaxed), 3);
    cluster.stop().await;
}

#[simulated(flavor = "current_thread")]
async fn a_write_behind_a_scan_and_an_unlisted_deletion_are_counted() {
    let cluster = Cluster::start_alone().await;
    let client = cluster.client().await;
    let mut matches = matches(&cluster, |value| value == b"stuck").await;
    fill(&client, "saga/", 600).await;
    let (_, written) = tokio::join!(matches.count(), client.put("saga/00000", "stuck"));
    written.unwrap();
    assert_eq!(next_count(&mut matches).await, 1);

    // The response of a deletion lists at most 16 384 keys.
    fill(&client, "sb", 16_000).await;
    client.delete_prefix("s").await.unwrap();
    assert_eq!(next_count(&mut matches).await, 0);
    cluster.stop().await;
}
