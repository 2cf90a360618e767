//! Leases on members whose clocks jump.

use quorate_coordination::{Error, Observer, Session};
use quorate_kv::client::is_not_held;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Only a jump can end such a lease within a test.
const TTL: Duration = Duration::from_secs(1800);

#[simulated]
async fn a_jump_of_the_wall_clock_neither_ends_nor_extends_a_lease() {
    const SHORT: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("lock").await.unwrap();
    for hours in [24, -48] {
        let short = store.ending_after(SHORT).await.unwrap();
        short.put("short", "").await.unwrap();
        assert!(store.keep_alive(session.lease()).await.unwrap());
        sleep(SHORT / 3).await;
        for id in cluster.ids() {
            cluster.host(id).jump_wall_clock(hours * 3_600_000);
        }
        sleep(SHORT / 3).await;
        assert!(store.get("short").await.unwrap().is_some());
        sleep(SHORT * 2 / 3).await;
        assert!(store.get("short").await.unwrap().is_none());
        hold.store().put("key", "").await.unwrap();
    }
    cluster.finish().await;
}

#[simulated]
async fn a_holder_whose_lease_a_clock_jump_has_ended_is_fenced() {
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("lock").await.unwrap();
    // The leader must have begun to time the lease.
    assert!(store.keep_alive(session.lease()).await.unwrap());
    sleep(Duration::from_secs(1)).await;
    cluster
        .host(cluster.leader().await.id)
        .advance_clocks(2 * TTL);
    let expired = async {
        let mut observer = Observer::new(&store, "lock");
        while observer.next().await.unwrap().is_some() {}
    };
    let expired = timeout(Duration::from_secs(5), expired).await;
    expired.expect("the lease expires");
    assert!(hold.is_held(), "the client's own clock has not jumped");
    assert!(is_not_held(&hold.store().put("key", "").await.unwrap_err()));
    // The first answer that reports the expiry ends the session.
    assert!(matches!(
        session.lock("other").await,
        Err(Error::SessionOver)
    ));
    assert!(!hold.is_held());
    cluster.finish().await;
}
