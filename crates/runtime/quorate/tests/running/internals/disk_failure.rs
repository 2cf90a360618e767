//! A node whose disk fails.

use crate::sum::Sum;
use quorate::internals::{open_on_disk, report_identity_failure};
use quorate::protocol::storage::{Disk, DiskError, Faults, StorageError};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use std::io;
use std::path::Path;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

async fn open(dir: &Path, disk: Disk) -> Node {
    let options = NodeOptions::new("test", NodeId(1), [(NodeId(1), "127.0.0.1:0")], dir);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    open_on_disk(listener, options, disk).unwrap()
}

fn start(node: &Node, group: u64) -> Option<Replica<Sum>> {
    Replica::start(node, GroupId(group), Tuning::default(), Sum::ZERO).ok()
}

fn hook(node: &Node) -> oneshot::Receiver<StorageError> {
    let (failed, failure) = oneshot::channel();
    node.on_disk_failure(move |error| drop(failed.send(error)));
    failure
}

#[tokio::test]
async fn a_failed_sync_stops_every_group_and_calls_the_hook() {
    let (dir, faults) = (tempfile::tempdir().unwrap(), Faults::new());
    let node = open(dir.path(), Disk::faulty(&faults)).await;
    let failure = hook(&node);
    let replicas = [1, 2].map(|group| start(&node, group).unwrap());
    node.connect();
    for replica in &replicas {
        assert_eq!(replica.apply(1).await, Ok(1));
    }

    faults.fail_sync(1, DiskError::Io);
    assert!(replicas[0].apply(10).await.is_err());
    let failure = failure.await.unwrap();
    // The second group had no write under way.
    replicas[1].stopped().await;
    assert!(replicas[1].query(()).await.is_err());
    assert!(start(&node, 3).is_none());
    let closed = node.shutdown().await.unwrap_err();
    assert_eq!(closed.to_string(), failure.to_string());

    drop(replicas);
    let node = open(dir.path(), Disk::real()).await;
    let replica = start(&node, 2).unwrap();
    node.connect();
    assert_eq!(replica.query(()).await, Ok(1));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_failure_before_the_hook_is_set_reaches_the_hook() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), Disk::real()).await;
    let source = io::Error::other("a broken disk");
    report_identity_failure(&node, source);
    assert_eq!(hook(&node).await.unwrap().operation, "writing the identity");
    assert!(start(&node, 1).is_none());
    assert!(node.shutdown().await.is_err());
}
