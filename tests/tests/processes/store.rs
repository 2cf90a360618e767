//! Deleting a prefix, times to live across changes of leader, and barriers whose parties are killed.

use crate::backups::run;
use quorate_coordination::{Barrier, Passed, Session};
use quorate_kv::client::is_not_held;
use quorate_kv::{Guard, WriteOptions};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_secs(600);

#[simulated]
async fn a_prefix_is_deleted_at_one_revision_and_watchers_see_each_key() {
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    for key in ["old", "old/1", "old0"] {
        store.put(key, "x").await.unwrap();
    }
    let brief = store.ending_after(TTL).await.unwrap();
    brief.put("old/2", "x").await.unwrap();
    let mut watch = store.watch("", "").await.unwrap();
    let fenced = store.on(WriteOptions {
        guard: Some(Guard {
            lock: "lost".into(),
            token: 1,
        }),
        lease: None,
    });
    assert!(is_not_held(
        &fenced.delete_prefix("old/").await.unwrap_err()
    ));

    let delete = |prefix| {
        let mut command = Cluster::quorate();
        command.args(["kv", "delete", "--json", "--prefix", prefix]);
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        command.output().unwrap()
    };
    assert_eq!(delete("").status.code(), Some(2));
    let deleted: serde_json::Value = serde_json::from_slice(&delete("old/").stdout).unwrap();
    assert_eq!(deleted["deleted"], 2);
    for key in ["old/1", "old/2"] {
        let event = watch.next().await.unwrap();
        assert_eq!((event.key, event.value), (key.into(), None));
        assert_eq!(event.revision, deleted["revision"]);
    }
    let left = store.range("", "", 0).await.unwrap().items;
    assert!(left.iter().map(|item| &item.key).eq(["old", "old0"]));
    cluster.finish().await;
}

/// Returns a cluster whose three members were stopped, and of which two have started again.
async fn restarted_without_a_member() -> Cluster {
    let mut cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("old/1", "x").await.unwrap();
    for id in cluster.ids() {
        cluster.says(id, "the cluster is founded").await;
    }
    cluster.ids().into_iter().for_each(|id| cluster.kill(id));
    cluster.start_member(1);
    cluster.start_member(2);
    cluster.leader().await;
    cluster
}

#[simulated(or_real_time)]
async fn a_prefix_is_deleted_after_a_restart_without_a_member() {
    let cluster = restarted_without_a_member().await;
    let (code, _, errors) = run(&cluster, &cluster, "kv delete --prefix old/ --timeout 120");
    assert_eq!(code, 0, "{errors}");
    assert_eq!(cluster.retrying_client().get("old/1").await.unwrap(), None);
}

#[simulated(or_real_time)]
async fn a_token_is_above_those_of_an_earlier_cluster_after_a_restart_without_a_member() {
    let token = async |cluster: Cluster| {
        let store = cluster.retrying_client();
        let session = Session::open(&store, TTL).await.unwrap();
        session.lock("lock").await.unwrap().token()
    };
    let earlier = token(Cluster::start(Setup::default())).await;
    let later = token(restarted_without_a_member().await).await;
    assert!(later > earlier, "{later} follows {earlier}");
}

#[simulated(or_real_time)]
async fn a_new_leader_continues_a_time_to_live_after_a_restart_without_a_member() {
    const BRIEF: Duration = Duration::from_secs(6);
    let cluster = restarted_without_a_member().await;
    let store = cluster.retrying_client();
    let brief = store.ending_after(BRIEF).await.unwrap();
    brief.put("online", "yes").await.unwrap();
    eventually("the key has expired", || async {
        // Without checkpoints, each leader would grant the whole time again.
        tokio::time::sleep(BRIEF / 3).await;
        let leader = cluster.leader().await.id;
        store.hand_over(leader, Some(3 - leader)).await.unwrap();
        store.get("online").await.unwrap().is_none().then_some(())
    })
    .await;
}

#[simulated]
async fn a_time_to_live_runs_out_although_no_leader_lasts_that_long() {
    const BRIEF: Duration = Duration::from_secs(4);
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    let begun = Instant::now();
    let brief = store.ending_after(BRIEF).await.unwrap();
    brief.put("online", "yes").await.unwrap();
    let (renewed, bound) = store.open_lease(TTL).await.unwrap().unwrap();
    eventually("the key has expired", || async {
        // This pause is the length of each leader's term.
        tokio::time::sleep(BRIEF / 3).await;
        assert!(bound.keep_alive(renewed).await.unwrap());
        store
            .hand_over(cluster.leader().await.id, None)
            .await
            .unwrap();
        store.get("online").await.unwrap().is_none().then_some(())
    })
    .await;
    assert!(begun.elapsed() >= BRIEF);
    cluster.finish().await;
}

#[simulated]
async fn a_party_that_was_killed_does_not_open_a_barrier() {
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    // A killed party has arrived, and never answers again.
    let (killed, _) = store.open_lease(TTL).await.unwrap().unwrap();
    store.attend(killed, "loaded".into(), 3, 0).await.unwrap();
    let restarted = Session::open(&store, TTL).await.unwrap();
    let other = Session::open(&store, TTL).await.unwrap();
    let mut one = Barrier::new(&restarted, "loaded", 3);
    let mut two = Barrier::new(&other, "loaded", 3);
    let within = Some(Duration::from_secs(2));
    let passed = tokio::try_join!(one.enter(within), two.enter(within)).unwrap();
    assert_eq!(passed, (Passed::Broken, Passed::Broken));
    cluster.finish().await;
}
