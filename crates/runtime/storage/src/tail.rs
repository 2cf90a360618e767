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

/// The first field of that header.
const LENGTH_BYTES: usize = 7;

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

/// What a crash has left around the last round of a file.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    /// Where the zeros begin, if they fill the file after that round.
    pub(crate) zeros_from: Option<u64>,
    /// The offset and the bytes of the part of its length that is missing.
    pub(crate) lost_length: Option<(u64, Vec<u8>)>,
}

/// Examines the end of the `file` with this `number`, whose last round has its first frame at `frame`.
pub(crate) fn leftovers(file: &File, number: u64, frame: Range<usize>) -> io::Result<Leftovers> {
    let mut found = Leftovers::default();
    let Some(start) = start_of_round(frame.start, frame.len()) else {
        return Ok(found);
    };
    let file_bytes = file.metadata()?.len();
    let read = |range: Range<u64>| {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
    };
    let (at, first_part) = (start as u64, SECTOR_BYTES - start % SECTOR_BYTES);
    let mut length = number_at(&read(at..at + 8)?, 0).unwrap_or(0) >> 8;
    if first_part < LENGTH_BYTES
        && let Some(whole) = length_before_tear(number, first_part, &read(at..file_bytes)?)
    {
        length = whole;
        let header = ((whole as u64) << 8).to_be_bytes();
        found.lost_length = Some((at, header[..first_part].to_vec()));
    }
    let end = at + length as u64;
    let has_zeros = (1..=AHEAD_BYTES).contains(&file_bytes.saturating_sub(end))
        && length_without_zeros(&read(end..file_bytes)?) == 0;
    found.zeros_from = has_zeros.then_some(end);
    Ok(found)
}

/// The true length of the round in `tail`, if its header lacks only what its `first_part` of so many bytes had of that length.
///
/// A torn write and a flipped bit can both leave this, so the round may be neither cut off nor refused.
fn length_before_tear(number: u64, first_part: usize, tail: &[u8]) -> Option<usize> {
    let (claimed, whole) = (number_at(tail, 0)? >> 8, length_by_index(number, tail)?);
    let kept = whole as u64 % (1 << (8 * (LENGTH_BYTES - first_part)));
    (claimed != whole && claimed as u64 == kept).then_some(whole)
}

/// The length of the round in `tail`, if it ends with an intact index that only zeros follow.
fn length_by_index(number: u64, tail: &[u8]) -> Option<usize> {
    last_ends(tail).find(|end| intact_index(number, &tail[..*end]).is_some())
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
    let length = length_by_index(number, tail).unwrap_or(number_at(tail, 0).unwrap_or(0) >> 8);
    let Some(round) = tail.get(..length).filter(|_| length > ROUND_HEADER_BYTES) else {
        return false;
    };
    // A round begins with a few zeros of its own. They may also be a lost part of its length, unless that length fits the data
    // or the offset of the index.
    let (ends, has_index) = (
        last_ends(tail),
        number_at(tail, 8).is_some_and(|at| at < length),
    );
    let fits = ends.contains(&length) || has_index && length > *ends.end();
    let parts = sectors(offset, length).filter(|part| part.end >= LENGTH_BYTES || !fits);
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
    // The checksum of no bytes is zero, so the first bytes of a torn index could pass for it.
    (!index.is_empty() && crc32fast::hash(index) ^ number as u32 == u32::from_le_bytes(*sum))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, GroupId, Options, RecordLog};

    /// The id of a new log, and the round in which it has written `record` to its file 1.
    fn round_with(record: Vec<u8>) -> (LogId, Vec<u8>) {
        let temp = tempfile::tempdir().unwrap();
        let log = RecordLog::open(temp.path(), Options::default(), Disk::real()).unwrap();
        let id = log.shared().id;
        let appended = log.append(GroupId(1), vec![record.into()], Box::new(|| ()));
        appended.unwrap();
        log.close().unwrap();
        let file = std::fs::read(temp.path().join("segments/0000000000000001.raftlog")).unwrap();
        let rounds = &file[FILE_HEADER_BYTES..];
        let rest = &rounds[length_of_round(rounds)..];
        (id, rest[..length_of_round(rest)].to_vec())
    }

    #[test]
    fn a_tear_is_recognised_wherever_the_sectors_divide_a_round() {
        for byte in [7, 0] {
            let (id, round) = round_with(vec![byte; 600]);
            let whole = [round.as_slice(), &[0; 100]].concat();
            for offset in SECTOR_BYTES..2 * SECTOR_BYTES {
                let parts = Vec::from_iter(sectors(offset, round.len()));
                for lost in 0..1 << parts.len() {
                    let mut tail = whole.clone();
                    for (_, part) in (0..).zip(&parts).filter(|(bit, _)| lost >> bit & 1 == 1) {
                        tail[part.clone()].fill(0);
                    }
                    // The engine reads an intact round by itself, and so it does once the length is restored.
                    let is_restored = parts[0].len() < LENGTH_BYTES
                        && tail[parts[0].end..] == whole[parts[0].end..]
                        && length_before_tear(1, parts[0].len(), &tail) == Some(round.len());
                    if tail != whole && !is_restored {
                        let is_damage = was_written(id, 1, offset, &tail);
                        assert!(!is_damage, "byte {byte}, offset {offset}, sectors {lost:b}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_flipped_bit_or_a_zeroed_end_is_damage_wherever_the_header_is_divided() {
        let (id, round) = round_with(vec![7; 30]);
        for offset in SECTOR_BYTES - ROUND_HEADER_BYTES..=SECTOR_BYTES {
            let zeroed = [&round[..round.len() - 8], &[0; 100]].concat();
            assert!(was_written(id, 1, offset, &zeroed), "offset {offset}");
            for byte in 0..round.len() {
                let mut tail = [round.as_slice(), &[0; 100]].concat();
                tail[byte] ^= 1 << (byte % 8);
                assert!(
                    was_written(id, 1, offset, &tail),
                    "offset {offset}, byte {byte}"
                );
            }
        }
    }
}
