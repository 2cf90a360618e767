//! Free space on the file system, and its division between the store, the export queues and the reserve.
//!
//! Traces give way to newer traces, and not to other programs. While the free space is within a margin above the reserve, the
//! growth of the store and the queues is counted, and the oldest traces are deleted only to make up for that growth. If other
//! programs take the margin, nothing is deleted, and spans are refused at the reserve.
//!
//! The deletion of a large partition makes up for later growth too. But other programs may take the room that it has made, so
//! growth in the lower half of the margin is counted without that credit. Otherwise intake could stop before the next deletion.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytesize::ByteSize;
use parking_lot::Mutex;

use crate::config::Settings;

/// The margin above the reserve, unless half the reserve is more. The store's journal grows by so much at once.
const MARGIN: u64 = 64 << 20;

/// New traces may fill this part of the margin before old ones are deleted. The store deletes whole partitions, and a few spans
/// must not cost one.
const GRACE_SHARE: u64 = 8;

/// A queue may fill this part of the file system.
const QUEUE_SHARE: u64 = 4;

/// Watches the file system of the data directory, so that the oldest traces make room, and spans are refused before it is full:
/// then writes of the log wait for space, and clients with them.
#[derive(Debug)]
pub struct DiskSpace {
    dir: PathBuf,
    reserve: u64,
    is_short: AtomicBool,
    pub left: AtomicU64,
    /// See [`DiskSpace::store_bytes_max`].
    room: AtomicU64,
    growth: Mutex<Growth>,
}

/// The bytes of traces on the disk.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub stored: u64,
    /// In the queues of exports, and in outboxes.
    pub queued: u64,
}

/// The account of what new traces have taken from the margin.
#[derive(Debug, Default)]
struct Growth {
    /// The latest total usage, less what has been deleted since.
    usage: Option<u64>,
    /// The growth that no deletion has made up for. It is negative after the deletion of a larger partition.
    bytes: i64,
    /// `bytes` after the latest deletion, if that was negative. A queue that drains does not lower `bytes` any further.
    least: i64,
    /// The growth since the free space fell into the lower half of the margin, less later deletions. It is never negative.
    urgent: i64,
}

impl DiskSpace {
    pub fn new(dir: &Path, reserve: u64) -> Self {
        let space = DiskSpace {
            dir: dir.to_owned(),
            reserve,
            is_short: AtomicBool::new(false),
            left: AtomicU64::new(u64::MAX),
            room: AtomicU64::new(0),
            growth: Mutex::default(),
        };
        space.look();
        space
    }

    /// Whether less than the reserve is left, when it was last looked.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Asks the file system; to be called about once a second.
    pub(crate) fn look(&self) {
        let Some(Size { left, .. }) = size(&self.dir) else {
            return;
        };
        self.left.store(left, Ordering::Relaxed);
        let is_short = left < self.reserve;
        if is_short != self.is_short.swap(is_short, Ordering::Relaxed) {
            if is_short {
                tracing::warn!(left, reserve = self.reserve, dir = %self.dir.display(),
                    "the disk is nearly full: spans are refused until there is room");
            } else {
                tracing::info!(left, "the disk has room again: spans are accepted");
            }
        }
    }

    /// Counts the growth since the previous call, and returns how many bytes the store may keep, up to `most`.
    pub fn store_limit(&self, usage: Usage, most: u64) -> u64 {
        let (left, margin) = (
            self.left.load(Ordering::Relaxed),
            MARGIN.max(self.reserve / 2),
        );
        let wanted_free = self.reserve.saturating_add(margin);
        let room = usage
            .stored
            .saturating_add(left)
            .saturating_sub(wanted_free);
        self.room.store(room.min(most), Ordering::Relaxed);

        let (mut growth, total) = (self.growth.lock(), usage.stored + usage.queued);
        let before = growth.usage.replace(total).unwrap_or(total);
        let grown = total as i64 - before as i64;
        growth.bytes = (growth.bytes + grown).max(growth.least);
        if left >= wanted_free {
            growth.bytes = growth.bytes.min(0);
        }
        let mut owed = growth.bytes;
        if left < wanted_free - margin / 2 {
            growth.urgent = (growth.urgent + grown).max(0);
            owed = owed.max(growth.urgent);
        } else {
            growth.urgent = 0;
        }
        let without_growth = (usage.stored + margin / GRACE_SHARE).saturating_add_signed(-owed);
        // Little at a time, because it shows only later how much room a deletion has made.
        let least = usage.stored - usage.stored / 8;
        room.max(without_growth).max(least).min(most)
    }

    /// The size that the store can reach without using the margin, as of the latest expiry.
    pub(crate) fn store_bytes_max(&self) -> u64 {
        self.room.load(Ordering::Relaxed)
    }

    /// Records that traces were deleted, for lack of disk space or by the configured retention.
    pub fn removed(&self, bytes: u64, is_for_space: bool) {
        let mut growth = self.growth.lock();
        growth.usage = growth.usage.map(|usage| usage.saturating_sub(bytes));
        if is_for_space {
            growth.bytes -= bytes as i64;
            growth.least = growth.bytes.min(0);
            growth.urgent = (growth.urgent - bytes as i64).max(0);
        }
    }
}

/// How much a queue of `wanted` bytes may have on this disk.
pub(crate) fn queue_bytes(dir: &Path, wanted: u64) -> u64 {
    size(dir).map_or(wanted, |size| wanted.min(size.total / QUEUE_SHARE))
}

/// Tells which sizes of the configuration the disk does not have.
pub(crate) fn compare(config: &Settings) {
    let Some(Size { total, .. }) = size(&config.data.dir) else {
        return;
    };
    for problem in problems(config, total) {
        tracing::warn!(dir = %config.data.dir.display(), "{problem}");
    }
}

pub fn problems(config: &Settings, total: u64) -> Vec<String> {
    let disk = ByteSize(total);
    let (reserve, store) = (config.data.reserve, config.store.max_size);
    if reserve.as_u64() >= total {
        return vec![format!(
            "data.reserve is {reserve} and the disk has {disk} in all: no spans are ever accepted"
        )];
    }
    let mut problems = Vec::new();
    if store.as_u64() > total - reserve.as_u64() {
        problems.push(format!(
            "store.max_size is {store} and the disk has {disk} in all: new traces replace the oldest ones when it is nearly full"
        ));
    }
    let forward = config.forward.as_ref().map(|forward| forward.queue);
    let archive = config.archive.as_ref().map(|archive| archive.queue);
    for (name, queue) in [("forward", forward), ("archive", archive)] {
        if let Some(queue) = queue.filter(|queue| queue.as_u64() > total / QUEUE_SHARE) {
            let share = ByteSize(total / QUEUE_SHARE);
            problems.push(format!(
                "{name}.queue is {queue} and the disk has {disk} in all: the queue takes {share} at most"
            ));
        }
    }
    problems
}

/// The size of a file system, and how much of it is left for us.
struct Size {
    total: u64,
    left: u64,
}

fn size(dir: &Path) -> Option<Size> {
    let space = quorate_process::disk::space(dir)?;
    Some(Size {
        total: space.total_bytes,
        left: space.free_bytes,
    })
}
