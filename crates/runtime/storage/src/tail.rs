//! Tells a torn last round from a damaged one, when nothing says whether that round was synced.
//!
//! Files are never allocated ahead. So an interrupted write leaves a file that ends early, or sectors that still read as
//! zeros. A round of full length without such a sector was written completely, and has changed since. etcd's
//! `isTornEntry` makes the same distinction.
//!
//! The length of a round is in the engine's bytes around our frames:
//!
//! ```text
//! offset  bytes
//!      0      7  the length of the round, big-endian
//!      7      1  the kind of compression
//!      8      8  the offset of the index, big-endian
//!     16         the frames, each as a protobuf field, and a CRC-32
//!  index         the index, and its CRC-32 XOR the number of the file
//! ```

use std::path::Path;

/// The length of the header with which the engine begins a file.
pub(crate) const FILE_HEADER_BYTES: usize = 69;

const ROUND_HEADER_BYTES: usize = 16;

/// The smallest unit that a disk writes whole or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// The number in the name of one of the engine's files.
pub(crate) fn file_number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".raftlog")?.parse().ok()
}

fn number_at(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

/// Where the round ends whose first frame has `frame_bytes` and begins at `frame_offset` of `file`.
pub(crate) fn end_of_round(file: &[u8], frame_offset: usize, frame_bytes: usize) -> Option<usize> {
    // The frame follows a protobuf tag, and its length in groups of seven bits.
    let prefix = 1 + (frame_bytes.ilog2() as usize / 7 + 1);
    let start = frame_offset.checked_sub(ROUND_HEADER_BYTES + prefix)?;
    let end = start.checked_add(number_at(file, start)? >> 8)?;
    (frame_offset + frame_bytes < end && end <= file.len()).then_some(end)
}

/// Whether `tail`, which is the rest of the file `number` from `offset` on, begins with a round that was written completely.
pub(crate) fn was_written(number: u64, offset: usize, tail: &[u8]) -> bool {
    let (offset, tail) = match offset {
        0 => (FILE_HEADER_BYTES, tail.get(FILE_HEADER_BYTES..)),
        _ => (offset, Some(tail)),
    };
    let Some(tail) = tail else {
        return false;
    };
    let length = match ends_with_index(number, tail) {
        true => tail.len(),
        false => number_at(tail, 0).unwrap_or(0) >> 8,
    };
    let Some(round) = tail.get(..length).filter(|_| length > ROUND_HEADER_BYTES) else {
        return false;
    };
    let (first, rest) = round.split_at(length.min(SECTOR_BYTES - offset % SECTOR_BYTES));
    // A round begins with a few zeros of its own.
    let first = Some(first).filter(|first| first.len() > 6 || length < tail.len());
    let mut sectors = first.into_iter().chain(rest.chunks(SECTOR_BYTES));
    sectors.all(|sector| sector.iter().any(|byte| *byte != 0))
}

/// Whether `tail` is exactly one round, even if the length in its header is wrong.
fn ends_with_index(number: u64, tail: &[u8]) -> bool {
    let index = number_at(tail, 8).filter(|at| *at > ROUND_HEADER_BYTES);
    let index = index.and_then(|at| tail.get(at..)?.split_last_chunk());
    index.is_some_and(|(index, sum)| {
        crc32fast::hash(index) ^ number as u32 == u32::from_le_bytes(*sum)
    })
}
