//! Backup files, which `quorate kv snapshot` writes and reads: all items of the store at one revision.
//!
//! ```text
//! offset  bytes  all numbers little-endian
//!      0      8  "quoratkv"
//!      8      4  version of the format: 1 or 2
//!     12      8  revision
//!     20      8  number of keys
//!     28         the items in the order of their keys, as in the snapshots of members
//!             4  CRC-32 of everything before
//! ```
//!
//! An item with a lease follows 16 further bytes: 2³² − 1 (4 bytes), 0 (4), and the latest time at which it can expire without a
//! renewal, in milliseconds since 1970 (8). Version 1 has no such items.
//!
//! A [`SnapshotReader`] needs memory for one item, and knows only at the end whether the file is intact: read it to the
//! end once before using any item.

mod file;

pub use file::{SnapshotError, SnapshotReader, SnapshotWriter, Summary};

use crate::item::{Head, save_item};
use crate::spaces::now_ms;
use crate::state::Map;
use bytes::{Bytes, BytesMut};
use std::io::Write;

/// The bytes of items in one message of a stream, to which the last item may add its own.
pub(crate) const PART_BYTES: usize = 1 << 20;

/// The key that has the value [`HALF_RESTORED`] from the first write of a restore until after the last one. Sagas wait
/// meanwhile. The key is among theirs, because a worker may have no right to read any other.
#[doc(hidden)]
pub const RESTORING: &str = "saga/.restoring";

/// The value of [`RESTORING`], and the reason in the cluster's status. A restore appends the name of the data that it is importing.
#[doc(hidden)]
pub const HALF_RESTORED: &str = "a restore of a backup is running or was interrupted, and sagas wait for it: if it \
    was interrupted, run it again, or give it up with quorate kv delete saga/.restoring";

/// The reason in the cluster's status if the leader could not look for [`RESTORING`] in time.
#[doc(hidden)]
pub const RESTORE_UNKNOWN: &str = "its key-value store has not answered in time, so it is unknown whether a restore of \
    a backup is unfinished";

/// Whether `item` marks a restore that is not complete. A client that may only submit sagas can write nothing but JSON,
/// so it cannot make the others wait.
#[doc(hidden)]
pub fn is_restore_mark(item: &crate::Item) -> bool {
    item.key == RESTORING && item.value.starts_with(b"a restore ")
}

/// Whether `map` has the mark of a restore that is not complete.
#[doc(hidden)]
pub fn is_half_restored(map: &Map) -> bool {
    let mark = map.get(&RESTORING.into());
    mark.is_some_and(|item| is_restore_mark(&item))
}

/// Writes all of `map`, whose last change is `revision`, to `out`, which is then yet to be flushed and synced.
///
/// # Errors
///
/// If `out` fails.
pub fn write_map<W: Write>(
    map: &Map,
    revision: u64,
    out: W,
) -> Result<(W, Summary), SnapshotError> {
    let (keys, has_lease) = (map.items.len() as u64, map.claims().owned() > 0);
    let mut writer = SnapshotWriter::begin(out, revision, keys, has_lease)?;
    parts(map, true).try_for_each(|part| writer.write(&part))?;
    writer.finish()
}

/// The items of `map` as a file has them, in parts of about [`PART_BYTES`].
pub(crate) fn parts(map: &Map, with_leased: bool) -> impl Iterator<Item = Bytes> {
    let (now_ms, mut items) = (now_ms(), map.items());
    std::iter::from_fn(move || {
        let mut part = BytesMut::new();
        while part.len() < PART_BYTES
            && let Some(item) = items.next()
        {
            match map.claims().left_ms(&item.key) {
                Some(_) if !with_leased => continue,
                Some(left_ms) => Head::of_expiry(now_ms.saturating_add(left_ms)).save(&mut part),
                None => {}
            }
            save_item(&item, &mut part);
        }
        (!part.is_empty()).then(|| part.freeze())
    })
}
