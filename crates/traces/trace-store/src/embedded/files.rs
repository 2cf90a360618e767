//! Reads the files of the tree without the tree, and returns every value whose checksum matches.
//!
//! fjall refuses a whole directory for one wrong bit, and cuts a journal at the first batch that it cannot decode. These readers
//! continue behind the damage. They know the formats of fjall 3.1 and lsm-tree 3.1, without compression.

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use memchr::{memchr_iter, memmem};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// The tags of a journal's entries, and the bytes with which a batch ends.
const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const TRAILER: &[u8] = b"FJL\x03";

const BLOB: &[u8] = b"BLOB";
const BLOCK: &[u8] = b"LSM\x03";
const DATA_BLOCK: u8 = 0;

/// The length of the trailer of a table's block. Its first byte is the number of items between two whole keys.
const BLOCK_TRAILER_BYTES: usize = 31;

/// The types of items. All others are deletions.
const VALUE: u8 = 0;
const IN_BLOB: u8 = 4;
const END_OF_ITEMS: u8 = 255;

/// One write of a key.
pub(super) struct Item {
    /// The id of the keyspace, for an item of a journal.
    pub(super) keyspace: u64,
    pub(super) sequence: u64,
    pub(super) key: Vec<u8>,
    /// The position of the value in the file; `None` for a deletion.
    pub(super) value: Option<Range<usize>>,
}

/// The paths in a directory, sorted. The directory may be missing.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => (entries?.map(|entry| Ok(entry?.path()))).collect::<io::Result<_>>()?,
    };
    paths.sort();
    Ok(paths)
}

/// Reads a journal, without most of the zeros that it is allocated with.
pub(super) fn read_journal(path: &Path) -> io::Result<Vec<u8>> {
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

/// A position in the bytes of a file.
struct Cursor<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl<'b> Cursor<'b> {
    fn range(&mut self, length: usize) -> Option<Range<usize>> {
        let range = self.at..self.at.checked_add(length)?;
        self.at = range.end;
        (range.end <= self.bytes.len()).then_some(range)
    }

    fn take(&mut self, length: usize) -> Option<&'b [u8]> {
        self.bytes.get(self.range(length)?)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn expect(&mut self, wanted: &[u8]) -> Option<()> {
        (self.take(wanted.len())? == wanted).then_some(())
    }

    fn varint(&mut self) -> Option<u64> {
        let (number, rest) = postcard::take_from_bytes(self.bytes.get(self.at..)?).ok()?;
        self.at = self.bytes.len() - rest.len();
        Some(number)
    }
}

/// Visits the intact batches of a journal, each with whether damage precedes it. Returns whether there is any damage, which
/// includes an incomplete last write.
pub(super) fn each_batch(bytes: &[u8], mut visit: impl FnMut(Vec<Item>, bool)) -> bool {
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
    let mut cursor = Cursor { bytes, at: at + 1 };
    let count = u32::from_le_bytes(cursor.array()?);
    let sequence = u64::from_le_bytes(cursor.array()?);
    let (first, mut items) = (cursor.at, Vec::new());
    for _ in 0..count {
        cursor.expect(&[ITEM])?;
        let [kind, _compression] = cursor.array()?;
        let keyspace = u64::from_le_bytes(cursor.array()?);
        let key_bytes = u16::from_le_bytes(cursor.array()?);
        cursor.take(4)?;
        let value_bytes = u32::from_le_bytes(cursor.array()?);
        let key = cursor.take(key_bytes.into())?.to_vec();
        let value = Some(cursor.range(value_bytes as usize)?).filter(|_| kind == VALUE);
        items.push(Item {
            keyspace,
            sequence,
            key,
            value,
        });
    }
    let checked = &bytes[first..cursor.at];
    cursor.expect(&[END])?;
    cursor.expect(&xxh3_64(checked).to_le_bytes())?;
    cursor.expect(TRAILER)?;
    Some((items, cursor.at))
}

/// The intact values in a file of values.
pub(super) fn blobs(bytes: &[u8]) -> Vec<Item> {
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
pub(super) fn table(bytes: &[u8]) -> (Vec<Item>, bool) {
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

/// Whether the list of a keyspace's files differs from its checksum. The tree does not check that, and deletes the files that
/// it does not find in the list.
pub(super) fn has_damaged_list(keyspace: &Path) -> bool {
    let differs = || {
        let bytes = &fs::read(keyspace.join("current")).ok()?;
        let mut cursor = Cursor { bytes, at: 0 };
        let version = u64::from_le_bytes(cursor.array()?);
        let list = fs::read(keyspace.join(format!("v{version}"))).ok()?;
        Some(xxh3_128(&list) != u128::from_le_bytes(cursor.array()?))
    };
    differs() == Some(true)
}
