//! Clients that outlive their cluster: it is rebuilt or restored at the same addresses.

use quorate_coordination::Session;
use quorate_feed::From;
use quorate_kv::client::is_not_held;
use quorate_kv::{ClientError, Guard, WriteOptions};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::move_data;
use quorate_tests::simulated;
use quorate_tests::wait::DEADLINE;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(600);

async fn rebuild(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.kill(id);
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster.init(&[]);
    cluster.leader().await;
}

async fn lock(cluster: &Cluster) -> (Session, quorate_coordination::Hold) {
    let store = cluster.retrying_client();
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("scheduler").await.unwrap();
    (session, hold)
}

fn assert_another_cluster(error: impl ToString) {
    let error = error.to_string();
    assert!(error.contains("another cluster"), "{error}");
}

#[simulated]
async fn a_rebuilt_cluster_refuses_the_numbers_of_its_predecessor() {
    let mut cluster = Cluster::start(Setup::default());
    let (session, hold) = lock(&cluster).await;
    let store = cluster.retrying_client();
    store.put("key", "first").await.unwrap();
    let mut watch = store.watch("", "").await.unwrap();
    let options = quorate_feed::client::ClientOptions {
        timeout: DEADLINE,
        ..Default::default()
    };
    let feed = quorate_feed::Client::new(cluster.endpoints(), options).unwrap();
    feed.publish("anna", ["hello"]).await.unwrap();
    let transactions = quorate_transactions::Client::new(cluster.endpoints(), options).unwrap();
    let id = transactions.new_id(None).await.unwrap();

    rebuild(&mut cluster).await;
    let (_session, successor) = lock(&cluster).await;
    assert!(successor.token() > hold.token());
    // This session has the same number as that of `store`, and a later sequence.
    let other = cluster.retrying_client();
    for _ in 0..20 {
        other.put("key", "second").await.unwrap();
    }

    assert!(!session.store().keep_alive(session.lease()).await.unwrap());
    let refused = hold.store().put("key", "stale").await.unwrap_err();
    assert!(is_not_held(&refused), "{refused}");
    assert_another_cluster(refused);
    let bare = other.on(WriteOptions {
        guard: Some(Guard {
            lock: hold.name().clone(),
            token: hold.token(),
        }),
        lease: None,
    });
    assert!(is_not_held(&bare.put("key", "stale").await.unwrap_err()));
    let ended = watch.next().await.unwrap_err();
    assert!(matches!(ended, ClientError::Lagged(_)), "{ended}");
    assert_another_cluster(ended);
    assert_another_cluster(feed.follow(From::After(feed.seen())).await.err().unwrap());
    assert_another_cluster(transactions.transaction_status(id).await.unwrap_err());

    // A client without a lease only replaces its session.
    store.get("key").await.unwrap();
    store.put("key", "third").await.unwrap();
    assert_eq!(other.get("key").await.unwrap().unwrap().value, "third");
    cluster.finish().await;
}

/// The first session outlives the recovery, so no new lease precedes the grant.
#[simulated]
async fn tokens_increase_after_a_return_to_older_volumes() {
    let mut cluster = Cluster::start(Setup::default());
    let (session, first) = lock(&cluster).await;
    first.release().await.unwrap();
    let snapshot = |cluster: &Cluster, id| cluster.dir().join(format!("snapshot{id}"));
    for id in cluster.ids() {
        let host = cluster.host(id);
        host.copy_files(&cluster.data(id), &snapshot(&cluster, id), false);
    }
    let other = Session::open(&cluster.retrying_client(), TTL)
        .await
        .unwrap();
    for _ in 0..20 {
        other.store().put("key", "lost").await.unwrap();
    }
    let lost = other.lock("scheduler").await.unwrap().token();

    for id in cluster.ids() {
        cluster.kill(id);
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
        move_data(&snapshot(&cluster, id), &cluster.data(id));
        std::fs::write(cluster.data(id).join("accept-older-copy"), "").unwrap();
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let token = session.lock("scheduler").await.unwrap().token();
    assert!(token > lost, "{token} follows {lost}");
}

#[simulated]
async fn two_restores_of_one_file_issue_different_revisions() {
    let mut cluster = Cluster::start(Setup::default());
    let mut latest = 0;
    for line in ["save", "restore", "restore"] {
        let line = format!("backup {line} file --timeout 60");
        let (code, _, errors) = crate::backups::run(&cluster, &cluster, &line);
        assert_eq!(code, 0, "{errors}");
        let store = cluster.retrying_client();
        assert!(store.put("key", "").await.unwrap().revision > latest);
        for _ in 0..10 {
            latest = store.put("key", "").await.unwrap().revision;
        }
        rebuild(&mut cluster).await;
    }
}

#[simulated]
async fn a_restored_cluster_continues_above_the_backup() {
    let mut cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    // Tokens that are far ahead of the clock, so that only the backup can tell the next cluster of them.
    store.continue_above(1000, 1 << 60).await.unwrap();
    let saved = store.put("key", "saved").await.unwrap().revision;
    let file = cluster.dir().join("backup");
    let snapshot = |cluster: &Cluster, verb| {
        let mut command = Cluster::quorate();
        command.args(["backup", verb]).arg(&file);
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        assert!(command.status().unwrap().success());
    };
    snapshot(&cluster, "save");
    let (_session, hold) = lock(&cluster).await;
    let lost = store.put("key", "lost").await.unwrap().revision;

    rebuild(&mut cluster).await;
    let store = cluster.retrying_client();
    snapshot(&cluster, "restore");
    let (_session, successor) = lock(&cluster).await;
    assert!(successor.token() > hold.token());
    let page = store.page("", "", 0).await.unwrap();
    assert!(page.items[0].revision > lost);
    let stale = store.watch_after("", "", saved).await.err().unwrap();
    assert!(matches!(stale, ClientError::Lagged(_)), "{stale}");
    let mut watch = store
        .watch_after("", "", page.revision.unwrap())
        .await
        .unwrap();
    let written = store.put("key", "new").await.unwrap();
    assert_eq!(watch.next().await.unwrap().revision, written.revision);
    cluster.finish().await;
}
