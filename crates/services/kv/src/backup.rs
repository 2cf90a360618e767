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
