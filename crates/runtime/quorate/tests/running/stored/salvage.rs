//! A new cluster from the store and the log of one survivor.

use crate::stored::list::{Controls, List, POISON};
use crate::stored::rejection::poison;
use crate::stored::{
    GROUP, MULTI_PAXOS, Protocol, RAFT, Replica, ZAB, append, assert_unready, cluster, numbers,
    outrun, short_log,
};
use parking_lot::Mutex;
use quorate::protocol::raft::Raft;
use quorate::replica::{Consensus, SalvageError, Term};
use quorate::stored::{Ordered, Salvage, StoreOptions};
use quorate::testing::Cluster;
use quorate::{Index, NodeId, Wire};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn salvage(cluster: &Cluster<Replica>, id: NodeId) -> Salvage {
    Salvage::new(
        cluster.dir(id).with_file_name("node"),
        GROUP,
        cluster.dir(id),
    )
}

/// Starts three members, each with the backup that `backups` has for it at that time.
async fn begin_with(backups: Arc<Mutex<[Option<PathBuf>; 3]>>) -> Cluster<Replica> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, move |node, dir| {
        let mut options = StoreOptions::default();
        options.from_backup = true;
        options
            .backup
            .clone_from(&backups.lock()[node.id().0 as usize - 1]);
        Ok(RAFT(
            node,
            GROUP,
            options,
            List::open(dir, node.id(), Arc::default())?,
        )?)
    });
    cluster.await.unwrap()
}

async fn job_token(cluster: &Cluster<Replica>) -> Term {
    let (sender, mut tokens) = tokio::sync::mpsc::unbounded_channel();
    let job = cluster[cluster.leader().await.unwrap()].while_leader(move |token| {
        sender.send(token).unwrap();
        async {}
    });
    tokio::select! {
        () = job => panic!("the replica has stopped"),
        token = tokens.recv() => token.unwrap(),
    }
}

async fn a_survivor_gives_every_command<M: Consensus<Ordered, Record: Wire>>(protocol: Protocol) {
    let (mut old, _) = cluster(protocol, short_log()).await;
    let (next, survivor) = (outrun(&old, 0).await, old.leader().await.unwrap());
    append(&old, survivor, next..next + 3).await;
    let old_token = job_token(&old).await;
    let open = |dir: &Path| List::open(dir, survivor, Arc::default());
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let running = salvage(&old, survivor).run_on::<M, _>(open, &backup);
    assert!(matches!(running, Err(SalvageError::Log(_))), "{running:?}");
    for id in old.ids() {
        old.crash(id).await.unwrap();
    }

    let store = || fs::read(old.dir(survivor).join("list")).unwrap();
    let before = store();
    let salvaged = salvage(&old, survivor)
        .run_on::<M, _>(open, &backup)
        .unwrap();
    assert!(
        salvaged.commands > 0 && salvaged.losses.is_empty(),
        "{salvaged:?}"
    );
    assert_eq!(store(), before);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    let mut new = begin_with(Arc::new(Mutex::new([Some(backup), None, None]))).await;
    new.ready(NodeId(1)).await.unwrap();
    append(&new, NodeId(1), next + 3..next + 4).await;
    let new_token = job_token(&new).await;
    assert!(new_token > old_token, "{new_token:?} follows {old_token:?}");
    // The option has no effect once the group has run.
    assert_eq!(numbers(&new, NodeId(2)).await.len(), next as usize + 4);
    new.lose_service_dir(NodeId(1)).await.unwrap();
    new.restart(NodeId(1)).await.unwrap();
    for id in new.ids() {
        assert_eq!(numbers(&new, id).await, Vec::from_iter(0..next + 4));
    }
}

#[simulated(flavor = "current_thread")]
async fn a_survivor_gives_every_command_on_raft() {
    a_survivor_gives_every_command::<Raft<Ordered>>(RAFT).await;
}

#[simulated(flavor = "current_thread")]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_a_survivor_gives_every_command_on_multi_paxos_and_zab() {
    a_survivor_gives_every_command::<MultiPaxos<Ordered>>(MULTI_PAXOS).await;
    a_survivor_gives_every_command::<Zab<Ordered>>(ZAB).await;
}

#[simulated(flavor = "current_thread")]
async fn a_salvage_names_a_failing_command_and_a_store_that_does_not_fit() {
    let (mut old, controls) = cluster(RAFT, short_log()).await;
    let (next, survivor) = (outrun(&old, 0).await, old.leader().await.unwrap());
    controls.poisoned.lock().extend(old.ids());
    let (_, index) = poison(&old).await;
    old.crash(survivor).await.unwrap();
    let (mut salvage, dir) = (salvage(&old, survivor), tempfile::tempdir().unwrap());
    let run = |salvage: &Salvage, controls: &Arc<Controls>, name: &str| {
        let open = |dir: &Path| List::open(dir, survivor, controls.clone());
        salvage
            .run(open, dir.path().join(name))
            .map_err(|it| it.to_string())
    };
    let error = run(&salvage, &controls, "failed").unwrap_err();
    assert!(
        error.contains(&format!("command at index {}", index.0)),
        "{error}"
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    let wrong = salvage.run_on::<Zab<Ordered>, _>(
        |dir| List::open(dir, survivor, Arc::default()),
        dir.path().join("zab"),
    );
    assert!(
        matches!(wrong, Err(SalvageError::NoStore { .. })),
        "{wrong:?}"
    );

    let saved = |name: &str| {
        List::open(&dir.path().join(name), survivor, Arc::default())
            .unwrap()
            .state
            .numbers
    };
    run(&salvage, &Arc::default(), "fixed").unwrap();
    assert_eq!(saved("fixed"), Vec::from_iter((0..next).chain([POISON])));
    salvage.reject = vec![Index(1), index];
    run(&salvage, &controls, "rejected").unwrap();
    assert_eq!(saved("rejected"), Vec::from_iter(0..next));

    controls.decayed.lock().insert(survivor);
    let decaying = |dir: &Path| List::open(dir, survivor, controls.clone());
    controls
        .keeps_decay
        .store(true, std::sync::atomic::Ordering::Relaxed);
    let losses = salvage
        .run(decaying, dir.path().join("decayed"))
        .unwrap()
        .losses;
    assert!(losses[0].contains("an index is broken"), "{losses:?}");

    fs::remove_file(salvage.store.join("list")).unwrap();
    assert!(
        run(&salvage, &controls, "empty")
            .unwrap_err()
            .contains("has no data")
    );
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn members_that_change_their_backups_wait_for_one_that_may_have_begun() {
    let (old, _) = cluster(RAFT, StoreOptions::default()).await;
    let [first, second, third] = [1, 2, 3].map(NodeId);
    let [a, b] = ["a", "b"].map(|name| old.dir(first).join(name));
    old[first].backup(&a).await.unwrap();
    append(&old, first, 0..1).await;
    old[first].backup(&b).await.unwrap();

    let backups = Arc::<Mutex<[Option<PathBuf>; 3]>>::default();
    let mut new = begin_with(backups.clone()).await;
    *backups.lock() = [Some(a), Some(b.clone()), Some(b)];
    new.crash(first).await.unwrap();
    new.restart(second).await.unwrap();
    new.restart(third).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    assert_unready(&new, second, "waits for the other first members").await;
    new.restart(first).await.unwrap();
    assert_unready(&new, second, "begins with other data than member 1").await;
}
