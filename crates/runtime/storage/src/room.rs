//! Disk space for housekeeping.
//!
//! A snapshot, a compaction or an image writes a new copy of some data before the old one can be deleted. So clients must not
//! use the space for that copy, or nothing could be freed any more.
//!
//! - A [`Room`] is the estimated size of an owner's next copy. The log reports a [`Shortage`] unless all rooms are free, in
//!   addition to [`Options::spare_bytes`](crate::Options::spare_bytes). The estimates are added, because groups share files, and a
//!   file may be deleted only after all of them have written their copies.
//! - A [`Claim`] is the permission to write one copy. It is granted only if the copy fits beside those that are being written.
//!
//! For a replica, these rules have the following effect. A snapshot that does not fit is not written, and is attempted again after
//! the next deletion of data.
//!
//! | volume | effect |
//! |---|---|
//! | below twice the data plus 150 MiB | Writes are refused. On a volume below 2 GiB the margin is less than 150 MiB, and at most a fifth of its size. |
//! | up to four times the data | Snapshots begin early. Near the lower limit, a burst of writes can be refused until a snapshot has ended. |
//! | above that | A snapshot is written whenever the log reaches the size of the data. |

use crate::space::Space;
use crate::{GroupId, RecordLog, Shortage};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::task::Waker;

/// A rewrite begins early only if it can free at least this much.
const EARLY_BYTES_MIN: u64 = 1 << 20;

/// During a shortage, a group of this size is rewritten after any change, because the change may have deleted its data.
const SHRINKABLE_BYTES_MIN: u64 = 64 << 10;

/// The rooms and claims of one disk, and the results of the latest measurement of its free space.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    estimates: Mutex<Vec<Weak<Estimate>>>,
    claimed: Mutex<Claimed>,
    /// The sum of the rooms of the log's groups.
    group_bytes: AtomicU64,
    free_bytes: AtomicU64,
    /// The free space beyond all rooms and the spare bytes.
    headroom_bytes: AtomicU64,
    is_measured: AtomicBool,
}

#[derive(Debug, Default)]
struct Estimate {
    /// `None` if the copy is written outside the log.
    group: Option<GroupId>,
    bytes: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Claimed {
    written_bytes: u64,
    unwritten_bytes: u64,
}

impl Rooms {
    /// The space that must be free for housekeeping now. `deletable` returns the bytes of the log that are older than all
    /// records that a group needs.
    ///
    /// Those bytes count as free for the largest group. Otherwise clients would be refused after each of its snapshots, for
    /// the seconds until the small groups have left the old files.
    pub(crate) fn needed_bytes(&self, deletable: &dyn Fn(GroupId) -> u64) -> u64 {
        let (mut total, mut of_groups, mut largest) = (0_u64, 0_u64, (0, None));
        self.estimates.lock().retain(|estimate| {
            let Some(estimate) = estimate.upgrade() else {
                return false;
            };
            let bytes = estimate.bytes.load(Relaxed);
            total = total.saturating_add(bytes);
            if estimate.group.is_some() {
                of_groups = of_groups.saturating_add(bytes);
                largest = largest.max((bytes, estimate.group));
            }
            true
        });
        self.group_bytes.store(of_groups, Relaxed);
        let credit = largest.0.min(largest.1.map_or(0, deletable));
        let claimed = *self.claimed.lock();
        let needed = (total - credit).saturating_sub(claimed.written_bytes);
        needed.max(claimed.unwritten_bytes)
    }

    pub(crate) fn record(&self, free_bytes: u64, needed_bytes: u64) {
        self.free_bytes.store(free_bytes, Relaxed);
        (self.headroom_bytes).store(free_bytes.saturating_sub(needed_bytes), Relaxed);
        self.is_measured.store(true, Relaxed);
    }
}

/// Space that is kept free for the next copy of some data, until this is dropped. The default belongs to no disk.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Room {
    estimate: Arc<Estimate>,
    space: Option<Arc<Space>>,
}

impl Room {
    /// The size of the room.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.estimate.bytes.load(Relaxed)
    }

    /// Sets the size. It takes effect at the next measurement of the free space.
    #[inline]
    pub fn set(&self, bytes: u64) {
        self.estimate.bytes.store(bytes, Relaxed);
    }

    /// Increases the size.
    pub fn add(&self, bytes: u64) {
        self.estimate.bytes.fetch_add(bytes, Relaxed);
    }

    /// Whether a rewrite that frees up to `garbage_bytes` should begin early. That is so once the garbage exceeds the space that
    /// clients may still use, which leaves them some space while the rewrite runs.
    #[inline]
    pub fn is_crowded(&self, garbage_bytes: u64) -> bool {
        let Some(rooms) = self.space.as_ref().map(|space| &space.rooms) else {
            return false;
        };
        garbage_bytes >= EARLY_BYTES_MIN.max(rooms.headroom_bytes.load(Relaxed))
            && rooms.is_measured.load(Relaxed)
            && self.bytes() <= rooms.free_bytes.load(Relaxed)
    }

    /// Whether there is a shortage that a rewrite of the group might end: the group has changed since its last rewrite, or it
    /// holds back more of the log than all groups need.
    pub fn may_end_shortage(&self, has_changed: bool, held_back_bytes: u64) -> bool {
        let Some(space) = self.space.as_ref().filter(|it| it.shortage().is_some()) else {
            return false;
        };
        let garbage_bytes = held_back_bytes.saturating_sub(space.rooms.group_bytes.load(Relaxed));
        has_changed && self.bytes() >= SHRINKABLE_BYTES_MIN || garbage_bytes >= EARLY_BYTES_MIN
    }

    /// See [`RecordLog::claim_space`].
    ///
    /// # Errors
    ///
    /// If the copy does not fit.
    pub fn claim(&self, bytes: u64) -> Result<Claim, Shortage> {
        let space = self.space.as_ref();
        space.map_or_else(|| Ok(Claim::default()), |space| Claim::new(space, bytes))
    }
}

/// The space of a copy that is being written, until this is dropped. The default belongs to no disk.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Claim {
    own: Claimed,
    space: Option<Arc<Space>>,
}

impl Claim {
    /// Checks that `bytes` fit on the disk of `dir`, and leave `margin_bytes` free for the log. This is for a writer that cannot
    /// make a claim, so other copies that are being written do not count. The check passes if the free space is unknown.
    ///
    /// # Errors
    ///
    /// If the bytes do not fit.
    pub fn check_fits(dir: &Path, bytes: u64, margin_bytes: u64) -> Result<(), Shortage> {
        let free_bytes = quorate_process::disk::space(dir).map_or(u64::MAX, |disk| disk.free_bytes);
        let needed_bytes = bytes.saturating_add(margin_bytes);
        match needed_bytes <= free_bytes {
            true => Ok(()),
            false => Err(Shortage {
                free_bytes,
                needed_bytes,
            }),
        }
    }

    fn new(space: &Arc<Space>, bytes: u64) -> Result<Claim, Shortage> {
        let free_bytes = space.ask_free_bytes().unwrap_or(u64::MAX);
        // The log continues during the copy. A short copy needs only a short margin, so it is still possible on a fuller disk.
        let margin = bytes.min(space.reserved_bytes());
        let mut all = space.rooms.claimed.lock();
        let needed_bytes = (all.unwritten_bytes.saturating_add(bytes)).saturating_add(margin);
        if needed_bytes > free_bytes {
            return Err(Shortage {
                free_bytes,
                needed_bytes,
            });
        }
        let unwritten_bytes = bytes.min(u64::MAX - all.unwritten_bytes);
        all.unwritten_bytes += unwritten_bytes;
        Ok(Claim {
            own: Claimed {
                written_bytes: 0,
                unwritten_bytes,
            },
            space: Some(Arc::clone(space)),
        })
    }

    /// Records that `bytes` more of the copy are on the disk. They then count as a part of the rooms. Without these calls
    /// the copy is counted twice, so clients are refused sooner.
    pub fn wrote(&mut self, bytes: u64) {
        let Some(space) = &self.space else { return };
        let (bytes, mut all) = (
            bytes.min(self.own.unwritten_bytes),
            space.rooms.claimed.lock(),
        );
        for claimed in [&mut self.own, &mut *all] {
            claimed.unwritten_bytes -= bytes;
            claimed.written_bytes += bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(space) = &self.space {
            let mut all = space.rooms.claimed.lock();
            all.unwritten_bytes -= self.own.unwritten_bytes;
            all.written_bytes -= self.own.written_bytes;
        }
    }
}

impl RecordLog {
    /// An empty room for a copy of the records of `group`, or for files outside the log if that is `None`.
    #[doc(hidden)]
    pub fn room(&self, group: Option<GroupId>) -> Room {
        let (space, bytes) = (&self.shared().space, AtomicU64::new(0));
        let estimate = Arc::new(Estimate { group, bytes });
        (space.rooms.estimates.lock()).push(Arc::downgrade(&estimate));
        Room {
            estimate,
            space: Some(Arc::clone(space)),
        }
    }

    /// The size above which a sealed file is worth a rewrite of the groups that begin in it; the maximum without a shortage.
    ///
    /// The copies of all groups together fill at most half of such a file. So the file that these rewrites leave is below the
    /// limit, and causes no further ones.
    pub(crate) fn sparse_bytes(&self) -> u64 {
        let space = &self.shared().space;
        match space.shortage() {
            Some(_) => space.rooms.group_bytes.load(Relaxed).saturating_mul(2),
            None => u64::MAX,
        }
    }

    /// Wakes `watcher` after each measurement of the free space. Only the first call has an effect.
    #[doc(hidden)]
    pub fn watch_space(&self, watcher: Waker) {
        self.shared().space.watcher.get_or_init(|| watcher);
    }

    /// The shortage that there would be with a further room of `bytes`. Unlike a [`Room`], this affects only the caller.
    #[doc(hidden)]
    pub fn shortage_with(&self, bytes: u64) -> Option<Shortage> {
        let space = &self.shared().space;
        if let Some(mut shortage) = space.shortage() {
            shortage.needed_bytes = shortage.needed_bytes.saturating_add(bytes);
            return Some(shortage);
        }
        let free_bytes = space.rooms.free_bytes.load(Relaxed);
        let headroom_bytes = space.rooms.headroom_bytes.load(Relaxed);
        let is_short = space.rooms.is_measured.load(Relaxed) && bytes > headroom_bytes;
        is_short.then_some(Shortage {
            free_bytes,
            needed_bytes: free_bytes
                .saturating_sub(headroom_bytes)
                .saturating_add(bytes),
        })
    }

    /// Claims the space for a copy of `bytes` on the log's disk. This may succeed during a shortage.
    ///
    /// # Errors
    ///
    /// If the copy does not fit beside those that are being written.
    #[doc(hidden)]
    pub fn claim_space(&self, bytes: u64) -> Result<Claim, Shortage> {
        Claim::new(&self.shared().space, bytes)
    }
}
