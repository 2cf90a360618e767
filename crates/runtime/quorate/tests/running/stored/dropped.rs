//! A dropped cluster leaves no descriptors and no threads behind, whatever has run on it.

use crate::service::inventory::Inventory;
use crate::stored::list::List;
use crate::stored::{DEADLINE, GROUP, RAFT, append, cluster, sets, short_log};
use quorate::replica::{Observer, ObserverAccess};
use quorate::stored::StoredObserver;
use quorate::testing::Cluster;
use quorate::{NodeId, Replica, Tuning};
use quorate_process::{descriptors, ports, processes};
use std::env;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Is set in the process that runs this test alone. Other tests would change the counts.
const ALONE: &str = "QUORATE_TEST_ALONE";

const FIRST: NodeId = NodeId(1);

/// Runs `scenario` on a runtime of its own, and waits until the process has no more descriptors and threads than before.
fn assert_leaves_nothing(what: &str, scenario: impl AsyncFnOnce()) {
    let counts = || (descriptors::open(), processes::thread_count());
    let before = counts();
    runtime().block_on(scenario());
    let began = Instant::now();
    // A thread that was joined can still be listed for a moment, also in `before`.
    while counts().0 > before.0 || counts().1 > before.1 {
        assert!(
            began.elapsed() < DEADLINE,
            "{what}: descriptors and threads were {before:?}, and are {:?}",
            counts()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

async fn in_memory() {
    let cluster = Cluster::start(3, |node, _| {
        let shop = Replica::start(node, GROUP, Tuning::default(), Inventory::default())?;
        shop.allow_observers(ObserverAccess::read_only())?;
        Ok(shop)
    });
    let mut cluster = cluster.await.unwrap();
    let observer = Observer::start(cluster.observer_options(GROUP), Inventory::default());
    observer.unwrap().ready(DEADLINE).await.unwrap();
    end_in_each_way(&mut cluster).await;
}

async fn stored() {
    let (mut cluster, _) = cluster(RAFT, short_log()).await;
    append(&cluster, FIRST, 0..3).await;
    for (_, replica) in cluster.running() {
        replica.allow_observers(ObserverAccess::read_only());
    }
    let dir = tempfile::tempdir().unwrap();
    let store = List::open(dir.path(), NodeId(9), Arc::default()).unwrap();
    let (options, images) = (cluster.observer_options(GROUP), dir.path().join("images"));
    let observer = StoredObserver::start(options, short_log(), store, images);
    observer.unwrap().ready(DEADLINE).await.unwrap();
    end_in_each_way(&mut cluster).await;
}

async fn group_set() {
    let (mut cluster, _) = sets::tenants().await;
    let is_created = async || cluster[FIRST].1.create("list").await.is_ok();
    let created = cluster.wait_until("a group is created", is_created);
    created.await.unwrap();
    end_in_each_way(&mut cluster).await;
}

/// Crashes one member and stops another. The third one runs until the cluster is dropped.
async fn end_in_each_way<T: Send + 'static>(cluster: &mut Cluster<T>) {
    cluster.stop(NodeId(2)).await.unwrap();
    cluster.crash(NodeId(3)).await.unwrap();
}

#[test]
fn a_dropped_cluster_frees_its_descriptors_and_threads() {
    if !quorate_skip::has_file("/proc/self/task", "the threads of a dropped cluster") {
        return;
    }
    if env::var_os(ALONE).is_none() {
        let name = "stored::dropped::a_dropped_cluster_frees_its_descriptors_and_threads";
        let mut alone = Command::new(env::current_exe().unwrap());
        let output = alone.args(["--exact", name]).env(ALONE, "1").output();
        let printed = String::from_utf8(output.unwrap().stdout).unwrap();
        return assert!(printed.contains("ok. 1 passed"), "{printed}");
    }
    // The lock of a block of ports and tokio's pipe for signals stay open until the process ends.
    ports::reserve().unwrap();
    drop(runtime());
    assert_leaves_nothing("replicas in memory", in_memory);
    assert_leaves_nothing("stored replicas", stored);
    assert_leaves_nothing("a group set", group_set);
}
