//! The last writes to the files of a collector, whose damage can pass for a torn write.
//!
//! A small file beside each record log and each store records within a second which writes are durable. Until then, no node can
//! tell damage to them from a power failure during the write. `docs/collector/failures.md` states that limit.

use super::record_log::RecordLog;
use std::fs::{self, File};
use std::path::Path;

/// The record log of which `path` is a segment, if its `log-end` lacks the last write.
pub(super) fn unrecorded_log(path: &Path) -> Option<RecordLog> {
    path.extension().filter(|it| *it == "raftlog")?;
    let log = RecordLog::new(path.ancestors().nth(2)?.to_owned());
    (log.durable_round() < log.last_round()).then_some(log)
}

/// If `path` is a journal of a collector's store, and `last-block` lacks its last put: the length up to which damage is noticed.
/// Syncs that file, so that no power failure changes the answer.
pub(super) fn recorded_bytes(path: &Path, journal: &[u8]) -> Option<usize> {
    path.extension().filter(|it| *it == "jnl")?;
    path.with_file_name("node").exists().then_some(())?;
    let mark = path.with_file_name("last-block");
    let synced = File::open(&mark).and_then(|it| it.sync_all());
    let mark = synced.and_then(|()| fs::read(mark)).unwrap_or_default();
    let block = mark.get(4..).and_then(|it| it.first_chunk());
    let recorded = block.map_or(0, |it| u64::from_le_bytes(*it));
    // Each block has an item with the key `i` and its number. The key follows its own length and two lengths of the value.
    let puts = journal
        .windows(19)
        .enumerate()
        .filter_map(|(at, item)| match item {
            [9, 0, _, _, 0, 0, _, _, 0, 0, b'i', number @ ..] => {
                Some((at, u64::from_be_bytes(number.try_into().ok()?)))
            }
            _ => None,
        });
    let puts = Vec::from_iter(puts);
    puts.last().filter(|(_, block)| *block > recorded)?;
    let last_recorded = puts.iter().rfind(|(_, block)| *block <= recorded);
    Some(last_recorded.map_or(0, |(at, _)| *at))
}
