//! Stored replicas on disks that are short of space.

use crate::fitness::limit_disk;
use crate::long_commands::Sum;
use crate::stored::list::List;
use crate::stored::{DEADLINE, GROUP, RAFT, cluster};
use quorate::stored::StoreOptions;
use quorate::{Bytes, GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_lockstep::Host;
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

#[simulated(flavor = "current_thread")]
async fn a_quiet_store_does_not_keep_the_log_on_a_full_disk() {
    const FILLER: GroupId = GroupId(2);
    let (temp, me) = (DataDir::new().unwrap(), NodeId(1));
    let data = temp.path().join("node");
    Host::TEST.limit_disk(Some(32 << 20));
    let options = NodeOptions::new("test", me, crate::reserve_peers(1), &data);
    let node = Node::open(options).await.unwrap();
    // Whatever the commands' size is, one of these stores has then copied a marker that it has not saved yet.
    let quiet = Vec::from_iter((6..=13).map(|power| {
        let dir = temp.path().join(format!("store{power}"));
        fs::create_dir(&dir).unwrap();
        let mut options = StoreOptions::default();
        options.log_bytes = 1 << power;
        let store = List::open(&dir, me, Arc::default()).unwrap();
        RAFT(&node, GroupId(GROUP.0 + power), options, store).unwrap()
    }));
    let filler = Replica::start(&node, FILLER, Tuning::default(), Sum::default()).unwrap();
    node.connect();
    for store in &quiet {
        store.ready(DEADLINE).await.unwrap();
        for command in 0..8 {
            store.apply(command).await.unwrap();
        }
    }
    let log_mib = || {
        let files = fs::read_dir(data.join("segments")).unwrap();
        let lengths = files.map(|file| file.unwrap().metadata().unwrap().len());
        lengths.sum::<u64>() >> 20
    };

    filler.ready(DEADLINE).await.unwrap();
    while node.check_space().is_ok() {
        filler.apply(Bytes::from(vec![1; 1 << 18])).await.unwrap();
    }
    assert!(log_mib() >= 8, "{} MiB", log_mib());
    node.remove_group(FILLER).await.unwrap();
    sleep(DEADLINE).await;
    assert!(log_mib() <= 4, "{} MiB", log_mib());
    for store in &quiet {
        store.apply(8).await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_member_whose_store_is_stuck_does_not_count_as_having_room() {
    let mut options = StoreOptions::default();
    options.stall_timeout = Duration::from_secs(1);
    let (cluster, controls) = cluster(RAFT, options).await;
    let leader = cluster.leader().await.unwrap();
    let [short, stuck] = [0, 1].map(|offset| NodeId((leader.0 + offset) % 3 + 1));
    limit_disk(cluster.node(short), true);
    controls.blocked.store(stuck.0.into(), Relaxed);
    cluster[leader].apply(1).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let refusal = cluster[leader].check_space();
    controls.blocked.store(0, Relaxed);
    assert_eq!(refusal.map_err(|full| full.member), Err(short));
    let accepts = async || cluster[leader].check_space().is_ok();
    cluster.wait_until("it accepts", accepts).await.unwrap();
}
