//! Free space on the file system, and its division between the store, the export queues and the reserve.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use parking_lot::Mutex;
use quorate_trace_store::Expired;

use crate::config::Settings;

/// The oldest traces go while this much more than the reserve is left, or half the reserve if that is more: the store's
/// journal grows by so much at once.
const MARGIN: u64 = 64 << 20;

/// A queue may fill this part of the file system.
const QUEUE_SHARE: u64 = 4;

/// How long removed files may take to be gone.
const REMOVAL: Duration = Duration::from_secs(10);

/// Watches the file system of the data directory, so that the oldest traces make room, and spans are refused before it is full:
/// then writes of the log wait for space, and clients with them.
#[derive(Debug)]
pub struct DiskSpace {
    dir: PathBuf,
    reserve: u64,
    is_short: AtomicBool,
    pub left: AtomicU64,
    /// The latest result of [`DiskSpace::room`].
    room: AtomicU64,
    /// Removed data that may still be on the disk.
    leaving: Mutex<Option<Leaving>>,
}

/// Files that are being removed.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    bytes: u64,
    /// Free bytes before the removal.
    left: u64,
    since: Instant,
}

impl DiskSpace {
    pub fn new(dir: &Path, reserve: u64) -> Self {
        let space = DiskSpace {
            dir: dir.to_owned(),
            reserve,
            is_short: AtomicBool::new(false),
            left: AtomicU64::new(u64::MAX),
            room: AtomicU64::new(0),
            leaving: Mutex::new(None),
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

    /// How much the store may have, if it has `stored` bytes now and may have `most`.
    pub fn room(&self, stored: u64, most: u64) -> u64 {
        let left = self.left.load(Ordering::Relaxed);
        let leaving = self.leaving(left);
        let room = room(self.reserve, left.saturating_add(leaving), stored).min(most);
        self.room.store(room, Ordering::Relaxed);
        room
    }

    /// How much the store may have, as of the latest expiry.
    pub(crate) fn store_bytes_max(&self) -> u64 {
        self.room.load(Ordering::Relaxed)
    }

    /// Traces were removed; their files follow.
    pub fn removed(&self, expired: &Expired) {
        let mut leaving = self.leaving.lock();
        let before = leaving.unwrap_or(Leaving {
            bytes: 0,
            left: self.left.load(Ordering::Relaxed),
            since: Instant::now(),
        });
        *leaving = Some(Leaving {
            bytes: before.bytes + expired.bytes,
            since: Instant::now(),
            ..before
        });
    }

    /// Bytes that will be free soon.
    fn leaving(&self, left: u64) -> u64 {
        let mut leaving = self.leaving.lock();
        let is_there = |leaving: &Leaving| {
            left < leaving.left + leaving.bytes / 2 && leaving.since.elapsed() < REMOVAL
        };
        *leaving = leaving.filter(is_there);
        leaving.map_or(0, |leaving| leaving.bytes)
    }
}

/// How much of a file system with so much `left` belongs to a store that has `stored` bytes of it.
pub fn room(reserve: u64, left: u64, stored: u64) -> u64 {
    let all = stored.saturating_add(left);
    if all <= reserve {
        // Others fill the disk: no trace has to go, since all of them would be too little.
        return u64::MAX;
    }
    let free = reserve.saturating_add(MARGIN.max(reserve / 2));
    // Little at a time: it shows only later how much room it made.
    all.saturating_sub(free).max(stored - stored / 8)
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
            "store.max_size is {store} and the disk has {disk} in all: the oldest traces are deleted when it is nearly full"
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
