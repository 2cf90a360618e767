//! The data of a stopped member, in a new cluster or under another group.

use super::{GROUP, IDS, Kind, RAFT, cluster, new, upgrade, urgent};
use quorate::node::StoppedMember;
use quorate::{GroupId, Replica, Tuning};
use quorate_test_macros::simulated;

const ONE: quorate::NodeId = IDS[0];

#[simulated(flavor = "current_thread")]
async fn salvaged_state_of_the_manual_survives_the_migration_of_a_new_group() {
    let mut lost = cluster(RAFT, Kind::InMemory).await;
    upgrade(&mut lost, &IDS).await;
    for command in [urgent(), new::Command::Clear] {
        lost[ONE].as_new().apply(command).await.unwrap();
    }
    lost.stop(ONE).await.unwrap();
    let data = lost.dir(ONE).with_file_name("node");
    let (state, _) = Replica::salvage(&data, GROUP, new::Queue::default()).unwrap();
    assert_eq!(state.pushed, Some(1));

    let next = quorate::testing::Cluster::start(1, move |node, _| {
        Ok(Replica::start(
            node,
            GROUP,
            Tuning::default(),
            state.clone(),
        )?)
    });
    let next = next.await.unwrap();
    next.ready(ONE).await.unwrap();
    next[ONE].apply(urgent()).await.unwrap();
    assert_eq!(next[ONE].latest_state().await.unwrap().0.pushed, Some(2));
}

/// A store that moves into the server gets another group. A promise that stayed behind would stop the next user of its
/// old group as too old.
#[simulated(flavor = "current_thread")]
async fn promise_moves_with_the_files_of_its_group() {
    let mut cluster = cluster(RAFT, Kind::OnDisk).await;
    upgrade(&mut cluster, &IDS).await;
    cluster[ONE].as_new().apply(urgent()).await.unwrap();
    cluster.stop(ONE).await.unwrap();
    let data = cluster.dir(ONE).with_file_name("node");
    let stopped = StoppedMember::open(&data).unwrap();
    stopped.rename_files(GROUP, GroupId(7)).unwrap();
    let exists = |name| data.join(name).exists();
    assert_eq!(["version-1", "version-7"].map(exists), [false, true]);
}

/// A member would take a log in its empty mount point for earlier data, and found a cluster.
#[test]
fn an_empty_directory_is_not_opened() {
    let dir = tempfile::tempdir().unwrap();
    assert!(StoppedMember::open(dir.path()).is_err());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
