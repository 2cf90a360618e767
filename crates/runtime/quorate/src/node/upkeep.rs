//! One task for all groups of a node, which looks for those that keep the files of the shared log from being deleted.
//!
//! A group that runs compacts its own records, and only needs to be woken if it is idle. The records of a group that does not
//! run are moved to the end of the log.

use super::{Inner, Lifecycle, Node};
use crate::GroupId;
use crate::protocol::Machine;
use quorate_driver::Handle;
use quorate_process::task;
use quorate_storage::{Move, Shortage};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A group that holds back less is left alone.
const HELD_BACK_BYTES_MIN: u64 = 16 << 20;

/// A group is moved once it holds back so many times its own bytes.
const HELD_BACK_PER_MOVED: u64 = 4;

/// A move is one write, which is held in memory and which all other groups wait for.
const MOVED_BYTES_MAX: u64 = 256 << 20;

/// The driver of a group, whatever its machine.
pub(super) trait AnyDriver: Send {
    fn stop(&self);
    fn wake(&self);
    fn is_stopped(&self) -> bool;
}

impl<M: Machine> AnyDriver for Handle<M> {
    fn stop(&self) {
        Handle::stop(self);
    }
    fn wake(&self) {
        Handle::wake(self);
    }
    fn is_stopped(&self) -> bool {
        Handle::is_stopped(self)
    }
}

/// For each group that was too large to move, the bytes that it must hold back before the next attempt.
type Postponed = BTreeMap<GroupId, u64>;

/// Runs until the node is shut down.
pub(super) async fn run(node: Weak<Inner>, lifecycle: Lifecycle) {
    let mut postponed = Postponed::new();
    loop {
        sleep(LOOK_EVERY).await;
        // The guard comes first, so that no handle keeps the data directory locked after a shutdown.
        let Some(_guard) = lifecycle.lock().await else {
            return;
        };
        let Some(node) = node.upgrade().map(Node) else {
            return;
        };
        let shortage = node.0.log.shortage();
        let holding = node.0.log.holding_back(match shortage {
            None => HELD_BACK_BYTES_MIN,
            Some(_) => Shortage::HELD_BACK_BYTES,
        });
        if !holding.is_empty() || shortage.is_some() || node.check_memory().is_err() {
            node.0.pressure.send_replace(());
        }
        if shortage.is_some() {
            // This measure includes a group's first file. Unused groups are not moved for it: they have no rooms, so their
            // copies could pass for garbage and be moved again and again.
            for group in node.0.log.groups() {
                if node.0.log.held_back_bytes(group) >= Shortage::HELD_BACK_BYTES {
                    node.wake_if_running(group);
                }
            }
        }
        for (group, bytes) in holding {
            // The maximum means that the group has an unreadable batch, so it cannot be moved.
            let is_due = bytes < u64::MAX && postponed.get(&group).is_none_or(|due| bytes >= *due);
            if !node.wake_if_running(group) && is_due {
                move_unused(&node, group, bytes, &mut postponed).await;
            }
        }
    }
}

async fn move_unused(node: &Node, group: GroupId, held_back_bytes: u64, postponed: &mut Postponed) {
    let bytes_max = MOVED_BYTES_MAX.min(held_back_bytes / HELD_BACK_PER_MOVED);
    let log = node.0.log.clone();
    let bytes_max = bytes_max.min(log.free_bytes().unwrap_or(u64::MAX) / 2);
    let moved = task::spawn_blocking(move || log.move_if_unused(group, bytes_max));
    match moved.finish().await {
        Some(Ok(Move::Done(bytes))) => {
            tracing::warn!(%group, bytes, "the group has records but does not run, so they were moved to the end of the log: start the group, or remove it with Node::remove_group");
            postponed.insert(group, bytes * HELD_BACK_PER_MOVED);
            return;
        }
        Some(Ok(Move::TooLarge)) => {
            tracing::warn!(%group, held_back_bytes, bytes_max, "the group does not run and has too many records to move now, so it keeps the later files of the log: start the group, or remove it with Node::remove_group");
        }
        Some(Err(error)) => {
            tracing::error!(%group, %error, "cannot move the records of a group that does not run")
        }
        Some(Ok(Move::Skipped)) | None => return,
    }
    postponed.insert(group, held_back_bytes.saturating_mul(2));
}

impl Node {
    /// Changes every few seconds while a group holds back much of the log, or memory or disk space is short. Each replica
    /// then checks whether it should take a snapshot.
    pub(crate) fn pressure(&self) -> watch::Receiver<()> {
        self.0.pressure.subscribe()
    }

    /// Returns whether `group` runs.
    fn wake_if_running(&self, group: GroupId) -> bool {
        match self.0.groups.lock().drivers.get(&group) {
            Some(driver) if !driver.is_stopped() => {
                driver.wake();
                return true;
            }
            Some(_) => self.0.log.set_unused(group),
            None => {}
        }
        false
    }
}
