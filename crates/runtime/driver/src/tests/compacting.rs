//! Logs that are written anew because they hold back too much.

use super::toy::{Command, FILLINGS, Output};
use super::*;
use crate::compaction::{HELD_BACK_BYTES_MIN, LOOK_EVERY};
use crate::replay;
use std::path::Path;
use tempfile::TempDir;
use tokio::time::advance;

/// A node that records its events, and has two numbers in its log.
async fn start(events: &Path) -> Node {
    let recording = DriverConfig {
        event_log: Some(events.to_path_buf()),
        ..config()
    };
    let node = Node::start(Disk::default(), recording);
    node.submit([Command::Add(1)]).await;
    node.disk.sync();
    node.submit([Command::Add(2)]).await;
    node.disk.sync();
    settle().await;
    node
}

async fn hold_back(node: &Node, bytes: u64) {
    node.disk.0.lock().unwrap().held_back = bytes;
    advance(LOOK_EVERY).await;
    settle().await;
}

fn last_sum(node: &mut Node) -> u64 {
    let told = node.told().into_iter().rev();
    let mut sums = told.filter_map(|output| match output {
        Output::Sum(sum) => Some(sum),
        _ => None,
    });
    sums.next().expect("a sum")
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_moment_of_it_loses_nothing() {
    // After so many syncs, until there are enough for all of it.
    for syncs in 0.. {
        let folder = TempDir::new().unwrap();
        let mut node = start(folder.path()).await;
        hold_back(&node, HELD_BACK_BYTES_MIN).await;
        assert_eq!(node.disk.in_flight(), [1], "one part at a time");
        for _ in 0..syncs {
            node.submit([Command::Add(1)]).await;
            node.disk.sync();
            settle().await;
        }
        let sum = last_sum(&mut node);
        let disk = node.disk.after_crash();
        let released = node.disk.0.lock().unwrap().released;
        node.disk.fail();
        soon(node.handle.stopped()).await;
        let recording = DriverConfig {
            event_log: Some(folder.path().to_path_buf()),
            ..config()
        };
        let mut node = Node::start(disk, recording);
        settle().await;
        assert_eq!(node.told(), [Output::Started(sum)]);
        soon(node.handle.shutdown()).await;
        let files = crate::event_logs(folder.path(), ME, GROUP).unwrap();
        assert_eq!(replay::<Toy>(&ME, &files).unwrap().starts, 2);
        if released > 0 {
            assert_eq!(released, 2, "the batches before the first part");
            assert!(syncs > FILLINGS, "each part has a sync of its own");
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_holds_back_little_stays() {
    let folder = TempDir::new().unwrap();
    let node = start(folder.path()).await;
    hold_back(&node, HELD_BACK_BYTES_MIN - 1).await;
    assert!(node.disk.in_flight().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_short_of_space_is_not_filled() {
    let folder = TempDir::new().unwrap();
    let node = start(folder.path()).await;
    hold_back(&node, HELD_BACK_BYTES_MIN).await;
    node.disk.0.lock().unwrap().is_full = true;
    node.disk.sync();
    hold_back(&node, HELD_BACK_BYTES_MIN).await;
    assert!(
        node.disk.in_flight().is_empty(),
        "nothing after the first part"
    );
    node.disk.0.lock().unwrap().is_full = false;
    hold_back(&node, HELD_BACK_BYTES_MIN).await;
    assert_eq!(node.disk.in_flight(), [1]);
}

#[tokio::test]
async fn a_completion_does_not_count_for_a_later_checkpoint_of_the_same_turn() {
    let node = Node::start(Disk::default(), config());
    node.submit([Command::Add(1)]).await;
    node.disk.sync();
    settle().await;
    // The second command writes only the beginning of a checkpoint.
    node.submit([Command::Compact, Command::Add(super::toy::SUM)])
        .await;
    assert_eq!(node.disk.in_flight(), [2, 1]);
    node.disk.sync();
    node.disk.sync();
    settle().await;
    let durable = node.disk.0.lock().unwrap().durable.len();
    assert!(durable >= 3, "the complete checkpoint was released");
}
