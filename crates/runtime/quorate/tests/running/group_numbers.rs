//! A replica would take the messages of a group whose number differs only in the highest four bits.

use crate::register::Register;
use crate::stored::list::List;
use crate::sum::Sum;
use crate::{GROUP, NODES, config, open, peers, tuning};
use quorate::stored::{StoreOptions, StoredReplica};
use quorate::{GroupId, Replica};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::sync::Arc;
use std::time::Duration;

/// The checksums of this group would have the number of the requests that [`GROUP`] forwards.
const COLLIDING: GroupId = GroupId(GROUP.0 + (1 << 61));
const HASHED: GroupId = GroupId(0xd6e8_feb8_6659_fd93);

fn assert_refused<T>(started: Result<T, impl ToString>) {
    let error = started.err().expect("the start is refused").to_string();
    let names = format!("{COLLIDING} cannot run beside {GROUP}");
    assert!(error.contains(&names), "{error}");
}

#[simulated(flavor = "current_thread")]
async fn a_group_with_the_lower_60_bits_of_a_running_one_is_refused() {
    let (folder, peers) = (DataDir::new().unwrap(), peers());
    let mut replicas = Vec::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        let start = |group| Replica::start(&node, group, tuning(), Sum::ZERO);
        replicas.extend([GROUP, HASHED].map(|group| start(group).unwrap()));

        assert_refused(start(COLLIDING));
        assert_refused(node.run::<Register>(COLLIDING, config(id), 16));
        let dir = folder.path().join(format!("store-{id}"));
        std::fs::create_dir(&dir).unwrap();
        let store = List::open(&dir, id, Arc::default()).unwrap();
        let options = StoreOptions::default();
        assert_refused(StoredReplica::start(&node, COLLIDING, options, store));
        node.stop_group(COLLIDING).await.unwrap();
        node.connect();
    }
    // Followers forward these commands, so the refused starts have left the side channels intact.
    for replica in &replicas {
        replica.ready(Duration::from_secs(30)).await.unwrap();
        replica.apply(1).await.unwrap();
    }
    for replica in replicas {
        replica.node().clone().shutdown().await.unwrap();
    }
}

#[simulated(flavor = "current_thread")]
async fn a_stopped_group_does_not_reserve_its_number() {
    let folder = DataDir::new().unwrap();
    let node = open(NODES[0], &peers(), folder.path()).await.unwrap();
    for group in [GROUP, GROUP, COLLIDING, GROUP] {
        Replica::start(&node, group, tuning(), Sum::ZERO).unwrap();
        node.stop_group(group).await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn machines_without_side_channels_may_share_their_lower_60_bits() {
    let folder = DataDir::new().unwrap();
    let node = open(NODES[0], &peers(), folder.path()).await.unwrap();
    let run = |group| node.run::<Register>(group, config(NODES[0]), 16).unwrap();
    let _running = [GROUP, COLLIDING].map(run);
    node.stop_group(COLLIDING).await.unwrap();
    assert!(node.transport().is_registered(GROUP));
    assert_refused(Replica::start(&node, COLLIDING, tuning(), Sum::ZERO));
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_replica_does_not_take_the_messages_of_the_node_itself() {
    let folder = DataDir::new().unwrap();
    let node = open(NODES[0], &peers(), folder.path()).await.unwrap();
    node.connect();
    let probes = GroupId(u64::MAX - 3);
    assert!(node.transport().is_registered(probes));
    let group = GroupId(probes.0 ^ (1 << 63));
    let refused = Replica::start(&node, group, tuning(), Sum::ZERO).err();
    let refused = refused.expect("the start is refused").to_string();
    assert!(refused.contains("cannot run beside"), "{refused}");
    node.stop_group(group).await.unwrap();
    assert!(node.transport().is_registered(probes));
    node.shutdown().await.unwrap();
}
