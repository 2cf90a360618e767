//! Tells a torn last round from a damaged one, when nothing says whether that round was synced.
//!
//! A round is appended, or overwrites zeros. So an interrupted write leaves a file that ends early, or sectors that still read as
//! zeros. A round of full length without such a sector was written completely, and has changed since. etcd's
//! `isTornEntry` makes the same distinction.
//!
//! Records may contain zeros too. A sector of zeros was written if the frame around it has the right checksum, or has it once a
//! single bit elsewhere is corrected. A torn frame passes that test by chance, once in 500 times for each MiB of its length, and
//! then counts as damaged. More than one wrong bit in a frame with a sector of zeros cannot be told from a torn write.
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

use crate::listing;
use crate::log::LogId;
use std::fs::File;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The length of the header with which the engine begins a file.
pub(crate) const FILE_HEADER_BYTES: usize = 69;

/// The most zeros that are written after a round.
pub(crate) const AHEAD_BYTES: u64 = 256 << 10;

const ROUND_HEADER_BYTES: usize = 16;

/// A round ends with a checksum, so up to this many of the zeros at the end of a file may belong to its last round.
const CHECKSUM_BYTES: usize = 4;

/// The smallest unit that a disk writes whole or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// The polynomial of CRC-32, with the lowest bit first.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// Divides `length` bytes, which begin at `offset` of a file, where its sectors end. The ranges count from the first byte.
pub(crate) fn sectors(offset: usize, length: usize) -> impl Iterator<Item = Range<usize>> {
    let before = offset % SECTOR_BYTES;
    let starts = (0..before + length).step_by(SECTOR_BYTES);
    starts.map(move |at| at.saturating_sub(before)..length.min(at + SECTOR_BYTES - before))
}

/// The number in the name of one of the engine's files.
pub(crate) fn file_number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".raftlog")?.parse().ok()
}

fn number_at(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

/// The length of `bytes` without the zeros at their end.
pub(crate) fn length_without_zeros(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|it| *it != 0).map_or(0, |at| at + 1)
}

/// The places at which a round can end if only zeros follow it in `bytes`.
fn last_ends(bytes: &[u8]) -> RangeInclusive<usize> {
    let shortest = length_without_zeros(bytes);
    shortest..=bytes.len().min(shortest + CHECKSUM_BYTES)
}

/// A file of the log up to the end of its last round. Tests that damage or measure a file use this, because the newest file may
/// continue with zeros.
pub fn without_zeros_ahead(file: &[u8]) -> &[u8] {
    let (ends, mut end) = (last_ends(file), FILE_HEADER_BYTES);
    while let Some(length @ 1..) = file.get(end..).map(length_of_round) {
        end += length;
    }
    // The lengths in a damaged file may lead anywhere.
    &file[..end.clamp(*ends.start(), *ends.end())]
}

/// Whether no round follows in `tail`, which begins at `offset` of a file: it has only zeros and sectors that consist of the byte
/// `unreadable`, and none of those is where the next round would begin.
pub(crate) fn is_unused(offset: usize, tail: &[u8], unreadable: u8) -> bool {
    let is_filled = |part: &Range<usize>, byte| tail[part.clone()].iter().all(|it| *it == byte);
    tail.starts_with(&[0; ROUND_HEADER_BYTES])
        && sectors(offset, tail.len()).all(|it| is_filled(&it, 0) || is_filled(&it, unreadable))
}

/// Where the round begins whose first frame has `frame_bytes` and begins at `frame_offset`.
fn start_of_round(frame_offset: usize, frame_bytes: usize) -> Option<usize> {
    // The frame follows a protobuf tag, and its length in groups of seven bits.
    let prefix = 1 + (frame_bytes.ilog2() as usize / 7 + 1);
    frame_offset.checked_sub(ROUND_HEADER_BYTES + prefix)
}

/// Where the round ends whose first frame has `frame_bytes` and begins at `frame_offset` of `file`.
pub(crate) fn end_of_round(file: &[u8], frame_offset: usize, frame_bytes: usize) -> Option<usize> {
    let start = start_of_round(frame_offset, frame_bytes)?;
    let end = start.checked_add(number_at(file, start)? >> 8)?;
    (frame_offset + frame_bytes < end && end <= *last_ends(file).end()).then_some(end)
}

/// Where the zeros begin, if they fill `file` after the round whose first frame is at `frame`.
pub(crate) fn start_of_zeros(file: &File, frame: Range<usize>) -> io::Result<Option<u64>> {
    let Some(start) = start_of_round(frame.start, frame.len()) else {
        return Ok(None);
    };
    let mut header = [0; 8];
    file.read_exact_at(&mut header, start as u64)?;
    let end = start as u64 + (u64::from_be_bytes(header) >> 8);
    let rest_bytes = file.metadata()?.len().saturating_sub(end);
    if !(1..=AHEAD_BYTES).contains(&rest_bytes) {
        return Ok(None);
    }
    let mut rest = vec![0; rest_bytes as usize];
    file.read_exact_at(&mut rest, end)?;
    Ok((length_without_zeros(&rest) == 0).then_some(end))
}

/// The length of the round with which `tail` begins; 0 if its header is missing or names more bytes than there are.
pub(crate) fn length_of_round(tail: &[u8]) -> usize {
    let length = number_at(tail, 0).map(|number| number >> 8);
    length.filter(|it| *it <= tail.len()).unwrap_or(0)
}

/// Whether `tail`, which is the rest of the file `number` from `offset` on, begins with a round that was written completely.
pub(crate) fn was_written(id: LogId, number: u64, offset: usize, tail: &[u8]) -> bool {
    let (offset, tail) = match offset {
        0 => (FILE_HEADER_BYTES, tail.get(FILE_HEADER_BYTES..)),
        _ => (offset, Some(tail)),
    };
    let Some(tail) = tail else {
        return false;
    };
    let written = length_without_zeros(tail);
    let length = last_ends(tail)
        .find(|end| intact_index(number, &tail[..*end]).is_some())
        .unwrap_or(number_at(tail, 0).unwrap_or(0) >> 8);
    let Some(round) = tail.get(..length).filter(|_| length > ROUND_HEADER_BYTES) else {
        return false;
    };
    // A round begins with a few zeros of its own.
    let parts = sectors(offset, length).filter(|part| part.end > 6 || length < written);
    let zeros = Vec::from_iter(parts.filter(|part| round[part.clone()].iter().all(|it| *it == 0)));
    let confirms_zeros = |round: &[u8]| {
        let frames = listing::frames(round, id).filter(|frame| frame.is_intact);
        let places = frames.map(|frame| frame.place);
        let intact = Vec::from_iter(places.chain(intact_index(number, round)));
        zeros.iter().all(|sector| {
            let before = intact.partition_point(|place| place.start <= sector.start);
            (intact[..before].last()).is_some_and(|place| sector.end <= place.end)
        })
    };
    if zeros.is_empty() || confirms_zeros(round) {
        return true;
    }
    // A bit that is missing from a sector of zeros is what a torn write looks like.
    let is_beside_zeros = |bit: &usize| zeros.iter().all(|sector| !sector.contains(&(bit / 8)));
    flipped_bit(round)
        .filter(is_beside_zeros)
        .is_some_and(|bit| {
            let mut corrected = round.to_vec();
            corrected[bit / 8] ^= 1 << (bit % 8);
            confirms_zeros(&corrected)
        })
}

/// The place of the index, if `tail` ends with an intact one. It is then exactly one round, even if the length in its header is wrong.
fn intact_index(number: u64, tail: &[u8]) -> Option<Range<usize>> {
    let start = number_at(tail, 8).filter(|at| *at > ROUND_HEADER_BYTES)?;
    let (index, sum) = tail.get(start..)?.split_last_chunk()?;
    (crc32fast::hash(index) ^ number as u32 == u32::from_le_bytes(*sum))
        .then_some(start..tail.len())
}

/// The one bit among the frames of `round` that would explain their wrong checksum, counted from the start of the round.
fn flipped_bit(round: &[u8]) -> Option<usize> {
    let block = round.get(ROUND_HEADER_BYTES..number_at(round, 8)?)?;
    let (frames, sum) = block.split_last_chunk()?;
    let difference = crc32fast::hash(frames) ^ u32::from_le_bytes(*sum);
    // A CRC is linear, so the change that a bit causes depends only on its distance from the end.
    let mut change = 1_u32;
    let bits = ROUND_HEADER_BYTES * 8..(ROUND_HEADER_BYTES + frames.len()) * 8;
    bits.rev().find(|_| {
        change = (change >> 1) ^ ((change & 1) * POLYNOMIAL);
        change == difference
    })
}
