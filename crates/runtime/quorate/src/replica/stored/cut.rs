//! The task that submits the applier's commands, which cut the log.
//!
//! Groups share the files of the node's log. So a quiet group with more than 16 MiB of log can keep eight times its own log on the
//! disk, until the disk is short of space.

use super::progress::Progress;
use super::{Ordered, Store, StoredReplica};
use crate::replica::engine::{EngineHandle, MachineView};
use quorate_driver::Closed;
use quorate_storage::Shortage;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The interval at which the task checks how much of the node's log this group holds back.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A quiet group cuts its log early if that keeps this much of the node's log on the disk, and eight times its own length.
const HELD_BACK_BYTES_MIN: u64 = 128 << 20;

/// The protocol writes its uncommitted entries again when it copies a marker. After a start, these are the whole log.
const UNCOMMITTED_MAX: u64 = 4096;

/// The pause between two attempts. A leader refuses to copy a marker while it sends one.
const PAUSE: Duration = Duration::from_millis(50);

/// The least interval between two comparisons of the log's length with the free space.
const COMPARE_EVERY: Duration = Duration::from_millis(100);

/// A shorter log is not worth a marker, which has up to 2.6 MB.
const CROWDING_BYTES_MIN: u64 = 4 << 20;

/// Cuts a follower's log early if it is longer than the space that is left for writes. The majority does not wait for this
/// member, so it could otherwise fill a disk that is mostly log. A leader keeps its log for slow followers until it is short,
/// and then hands over.
pub(super) async fn hurry_when_crowded<S: Store>(replica: &StoredReplica<S>) -> Infallible {
    let (copy, room) = (&replica.0.copy, replica.node().room(None));
    loop {
        let applied = copy.progress.applied().unwrap_or_default();
        let log_bytes = copy.progress.look(|applier| applier.log_bytes());
        if log_bytes >= CROWDING_BYTES_MIN
            && room.is_crowded(log_bytes)
            && replica.log().0.shared.leader() != Some(replica.id())
        {
            copy.progress.change(|state| state.applier.hurry_cut());
        }
        sleep(COMPARE_EVERY).await;
        // An error means that the replica stops, which ends this task.
        drop(copy.changed(applied).await);
    }
}

fn uncommitted(machine: MachineView<'_, Ordered>) -> u64 {
    machine.last_index.0.saturating_sub(machine.commit.0)
}

/// Whether the log must be kept for a member that fetches an image. A leader bounds its log by refusing commands. A
/// follower cannot, so it ignores the request at the limit.
async fn is_held(progress: &Progress, engine: &EngineHandle<Ordered>) -> Result<bool, Closed> {
    if !progress.change(|state| state.holds.any()) {
        return Ok(false);
    }
    let is_congested = progress.look(|applier| applier.is_congested());
    Ok(!is_congested || engine.look(|machine| machine.is_leader).await?)
}

/// Runs until the driver has stopped. `held_back` returns the bytes of the node's log that this group keeps on the disk, and
/// `is_short` whether that disk is short of space.
pub(super) async fn run(
    progress: &Progress,
    engine: &EngineHandle<Ordered>,
    held_back: impl Fn() -> u64,
    is_short: impl Fn() -> bool,
) -> Result<Infallible, Closed> {
    loop {
        if timeout(CHECK_EVERY, progress.has_commands.notified())
            .await
            .is_err()
        {
            let own = progress.look(|applier| applier.log_bytes());
            let bytes_min = match is_short() {
                // The driver cannot compact a long log, or one whose marker waits to be saved.
                true => Shortage::HELD_BACK_BYTES,
                false => HELD_BACK_BYTES_MIN.max(own.saturating_mul(8)),
            };
            if held_back() >= bytes_min {
                progress.change(|state| state.applier.hurry_cut());
            }
            continue;
        }
        while is_held(progress, engine).await? {
            sleep(PAUSE).await;
        }
        // Under a steady load of many callers the number may never fall, so the wait is bounded.
        for _ in 0..20 {
            if engine.look(uncommitted).await? <= UNCOMMITTED_MAX {
                break;
            }
            sleep(PAUSE).await;
        }
        for command in progress.change(|state| state.applier.commands()) {
            engine.submit(command).await?;
        }
        sleep(PAUSE).await;
    }
}
