//! Leases on members whose clocks jump.

use quorate_coordination::{Error, Observer, Session};
use quorate_kv::client::is_not_held;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::nemesis::{Clock, JUMP_DELAY};
use quorate_tests::wait::eventually;
use std::time::Duration;

/// Only a jump can end such a lease within a test.
const TTL: Duration = Duration::from_secs(1800);

/// Three members and their clocks.
fn start(monotonic: bool) -> Option<(Cluster, Vec<Clock>)> {
    let mut cluster = Cluster::create(Setup::default());
    let mut clocks = Vec::new();
    for id in cluster.ids() {
        let clock = Clock::new(&cluster.dir().join(format!("clock{id}")))?;
        for (name, value) in clock.variables(monotonic) {
            cluster.set_variable(id, name, value);
        }
        cluster.start_member(id);
        clocks.push(clock);
    }
    Some((cluster, clocks))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_of_the_wall_clock_neither_ends_nor_extends_a_lease() {
    let Some((cluster, mut clocks)) = start(false) else {
        return;
    };
    let store = cluster.retrying_client();
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("lock").await.unwrap();
    for hours in [24, -48] {
        let short = store.ending_after(JUMP_DELAY * 3 / 2).await.unwrap();
        // On a very slow machine the lease has expired already.
        let _ = short.put("short", "").await;
        assert!(store.keep_alive(session.lease()).await.unwrap());
        tokio::time::sleep(Duration::from_millis(300)).await; // the leader begins to time the short lease
        clocks.iter_mut().for_each(|clock| clock.jump(hours));
        eventually("the short lease expires", || async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            store.get("short").await.unwrap().is_none().then_some(())
        })
        .await;
        hold.store().put("key", "").await.unwrap();
    }
    cluster.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_whose_lease_a_clock_jump_has_ended_is_fenced() {
    let Some((cluster, mut clocks)) = start(true) else {
        return;
    };
    let store = cluster.retrying_client();
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("lock").await.unwrap();
    // A jump may also cause an election, which extends the lease.
    let expired = async {
        let mut observer = Observer::new(&store, "lock");
        while observer.next().await.unwrap().is_some() {}
    };
    let jumps = async {
        for _ in 0..45 {
            // A confirmed keep-alive shows that the leader times the lease.
            store.keep_alive(session.lease()).await.unwrap();
            clocks[cluster.leader().await.id as usize - 1].jump(1);
            tokio::time::sleep(2 * JUMP_DELAY).await;
        }
    };
    tokio::select! {
        () = expired => {}
        () = jumps => panic!("the lease does not expire"),
    }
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
