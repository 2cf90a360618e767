//! Backup files, which `quorate kv snapshot` writes and reads: all items of the store at one revision.
//!
//! ```text
//! offset  bytes  all numbers little-endian
//!      0      8  "quoratkv"
//!      8      4  version of the format: 1
//!     12      8  revision
//!     20      8  number of keys
//!     28         the items in the order of their keys, as in the snapshots of members
//!             4  CRC-32 of everything before
//! ```
//!
//! A [`SnapshotReader`] needs memory for one item, and knows only at the end whether the file is intact: read it to the
//! end once before using any item.

mod file;

pub use file::{SnapshotError, SnapshotReader, SnapshotWriter, Summary};

use crate::item::save_item;
use crate::state::Map;
use bytes::BytesMut;
use std::io::Write;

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
    let mut writer = SnapshotWriter::new(out, revision, map.keys() as u64)?;
    let mut bytes = BytesMut::new();
    for item in map.lasting() {
        bytes.clear();
        save_item(&item, &mut bytes);
        writer.write(&bytes)?;
    }
    writer.finish()
}
