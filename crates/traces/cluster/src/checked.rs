//! Small JSON files with a checksum, so that a changed digit is not taken for the truth.
//!
//! The checksum is a last line of spaces and tabs. JSON parsers ignore it, so other tools read these files too.

use quorate::protocol::storage::is_unreadable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::Path;

const BITS: usize = 64;

fn checksum_line(json: &[u8]) -> Vec<u8> {
    let checksum = xxhash_rust::xxh3::xxh3_64(json);
    let bits = (0..BITS).map(|bit| b" \t"[(checksum >> bit & 1) as usize]);
    std::iter::once(b'\n').chain(bits).collect()
}

/// Replaces the file durably; blocks.
pub fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.extend(checksum_line(&bytes));
    quorate_process::disk::replace(path, &bytes)
}

/// Whether an error of [`read`] shows damage: wrong contents, or a bad sector.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || is_unreadable(error)
}

/// Reads a file, which need not have a checksum; blocks. Wrong contents are an error of the kind `InvalidData`.
pub fn read<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    let bytes = std::fs::read(path)?;
    let (json, line) = bytes.split_at(bytes.trim_ascii_end().len());
    let damaged = |problem: String| io::Error::new(io::ErrorKind::InvalidData, problem);
    if line.len() > BITS && line != checksum_line(json) {
        return Err(damaged("the checksum does not match".to_owned()));
    }
    serde_json::from_slice(json).map_err(|error| damaged(error.to_string()))
}

pub(crate) fn has_checksum(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|bytes| bytes.len() - bytes.trim_ascii_end().len() > BITS)
}
