//! Reads the files of the tree without the tree, and returns every value whose checksum matches.
//!
//! fjall refuses a whole directory for one wrong bit, and cuts a journal at the first batch that it cannot decode. These readers
//! continue behind the damage. They know the formats of fjall 3.1 and lsm-tree 3.1, without compression.

use super::journal::{Cursor, START, VALUE, read_batch};
use super::scrub::file_checksum;
use memchr::{memchr_iter, memmem};
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_128;

pub use super::directory::{entries, journals};

/// The file of a keyspace that names the list of its tables.
pub(super) const CURRENT: &str = "current";

const BLOB: &[u8] = b"BLOB";
const BLOCK: &[u8] = b"LSM\x03";
const DATA_BLOCK: u8 = 0;

/// The length of the trailer of a table's block. Its first byte is the number of items between two whole keys.
const BLOCK_TRAILER_BYTES: usize = 31;

/// The types of a table's items besides [`VALUE`]. All others are deletions.
const IN_BLOB: u8 = 4;
const END_OF_ITEMS: u8 = 255;

/// One write of a key.
#[non_exhaustive]
pub struct Item {
    /// The id of the keyspace, for an item of a journal.
    pub keyspace: u64,
    pub sequence: u64,
    pub key: Vec<u8>,
    /// The position of the value in the file; `None` for a deletion.
    pub value: Option<Range<usize>>,
}

/// Reads a journal, without most of the zeros that it is allocated with.
pub fn read_journal(path: &Path) -> io::Result<Vec<u8>> {
    const PIECE_BYTES: usize = 256 << 10;
    let (file, mut bytes, zeros) = (File::open(path)?, Vec::new(), vec![0; PIECE_BYTES]);
    loop {
        let start = bytes.len();
        let length = (&file).take(PIECE_BYTES as u64).read_to_end(&mut bytes)?;
        if bytes[start..] == zeros[..length] {
            bytes.truncate(start);
            return Ok(bytes);
        }
    }
}

impl Cursor<'_> {
    /// Reads a number in groups of seven bits, the lowest first.
    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}

/// Visits the intact batches of a journal, each with whether damage precedes it. Returns whether there is any damage, which
/// includes an incomplete last write.
pub fn each_batch(bytes: &[u8], visit: &mut dyn FnMut(Vec<Item>, bool)) -> bool {
    let (mut at, mut is_damaged) = (0, false);
    loop {
        let mut starts = memchr_iter(START, &bytes[at..]).map(|offset| at + offset);
        let Some((start, (items, end))) = starts.find_map(|it| Some((it, batch(bytes, it)?)))
        else {
            return is_damaged || bytes[at..] != vec![0; bytes.len() - at];
        };
        is_damaged |= start > at;
        visit(items, is_damaged);
        at = end;
    }
}

/// The items of the batch that begins at `at`, and its end.
fn batch(bytes: &[u8], at: usize) -> Option<(Vec<Item>, usize)> {
    let mut items = Vec::new();
    let end = read_batch(bytes, at, &mut |write| {
        items.push(Item {
            keyspace: write.keyspace,
            sequence: write.sequence,
            key: write.key.to_vec(),
            value: write.value,
        });
    })?;
    Some((items, end))
}

/// The intact values in a file of values.
pub fn blobs(bytes: &[u8]) -> Vec<Item> {
    let blob = |at: usize| {
        let mut cursor = Cursor { bytes, at };
        let checksum = u128::from_le_bytes(cursor.array()?);
        let sequence = u64::from_le_bytes(cursor.array()?);
        let key_bytes = u16::from_le_bytes(cursor.array()?);
        cursor.take(4)?;
        let value_bytes = u32::from_le_bytes(cursor.array()?);
        let key = cursor.range(key_bytes.into())?;
        let value = cursor.range(value_bytes as usize)?;
        (xxh3_128(&bytes[key.start..value.end]) == checksum).then(|| Item {
            keyspace: 0,
            sequence,
            key: bytes[key].to_vec(),
            value: Some(value),
        })
    };
    let (mut items, mut end) = (Vec::new(), 0);
    for at in memmem::find_iter(bytes, BLOB) {
        if let Some(item) = (at >= end).then(|| blob(at + BLOB.len())).flatten() {
            end = item.value.as_ref().map_or(at, |value| value.end);
            items.push(item);
        }
    }
    items
}

/// The intact items of a table, apart from those whose values are in another file, and whether that is all of them.
pub fn table(bytes: &[u8]) -> (Vec<Item>, bool) {
    let block = |at: usize| {
        let mut cursor = Cursor { bytes, at };
        let [.., kind] = cursor.array::<5>()?;
        let checksum = u128::from_le_bytes(cursor.array()?);
        let length = u32::from_le_bytes(cursor.array()?);
        cursor.take(8)?;
        let data = cursor.range(length as usize)?;
        (xxh3_128(&bytes[data.clone()]) == checksum).then_some((kind, data))
    };
    let (mut items, mut end, mut is_whole) = (Vec::new(), 0, true);
    for at in memmem::find_iter(bytes, BLOCK) {
        let Some((kind, data)) = (at >= end).then(|| block(at)).flatten() else {
            continue;
        };
        is_whole &= at == end;
        // The blocks of data come first, without gaps.
        if kind != DATA_BLOCK {
            return (items, is_whole);
        }
        end = data.end;
        is_whole &= add_block(&bytes[..end], data.start, &mut items).is_some();
    }
    (items, false)
}

/// Adds the items of the block that begins at `at` and ends with `bytes`.
fn add_block(bytes: &[u8], at: usize, items: &mut Vec<Item>) -> Option<()> {
    let interval = usize::from(bytes[bytes.len().checked_sub(BLOCK_TRAILER_BYTES)?]);
    let (mut cursor, mut whole_key) = (Cursor { bytes, at }, &[][..]);
    for number in 0usize.. {
        let [kind] = cursor.array()?;
        if kind == END_OF_ITEMS {
            break;
        }
        let sequence = cursor.varint()?;
        let is_whole = number.checked_rem(interval)? == 0;
        let shared = if is_whole { 0 } else { cursor.varint()? };
        let length = cursor.varint()?;
        let rest = cursor.take(length as usize)?;
        let key = [whole_key.get(..shared as usize)?, rest].concat();
        if is_whole {
            whole_key = rest;
        }
        let mut value = None;
        if matches!(kind, VALUE | IN_BLOB) {
            let length = cursor.varint()?;
            value = Some(cursor.range(length as usize)?);
        }
        if kind != IN_BLOB {
            items.push(Item {
                keyspace: 0,
                sequence,
                key,
                value,
            });
        }
    }
    Some(())
}

/// Whether the list of a keyspace's tables matches its checksum, which fjall does not verify.
pub(super) fn is_list_intact(keyspace: &Path) -> io::Result<bool> {
    let (list, checksum) = current_list(keyspace)?;
    Ok(file_checksum(&list, &|| Ok(()))? == checksum)
}

/// Whether the list of a keyspace names files of values. It ends with an index of its sections, in which the length of a section
/// and that of its name precede the name. The section for these files begins with their number, in four bytes.
pub(super) fn lists_blobs(keyspace: &Path) -> io::Result<bool> {
    let list = std::fs::read(current_list(keyspace)?.0)?;
    let name = memmem::rfind(&list, b"\x0a\0blob_files");
    let length = name.and_then(|at| list[..at].last_chunk());
    Ok(length.is_some_and(|length| u64::from_le_bytes(*length) > 4))
}

/// The path and the checksum of a keyspace's list. The file [`CURRENT`] has its number in eight bytes, and then the checksum.
fn current_list(keyspace: &Path) -> io::Result<(PathBuf, u128)> {
    let (mut file, mut number, mut sum) = (File::open(keyspace.join(CURRENT))?, [0; 8], [0; 16]);
    file.read_exact(&mut number)?;
    file.read_exact(&mut sum)?;
    let list = keyspace.join(format!("v{}", u64::from_le_bytes(number)));
    Ok((list, u128::from_le_bytes(sum)))
}
