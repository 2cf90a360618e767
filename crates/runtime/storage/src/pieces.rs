//! Files that hold the [pieces](Piece) of groups outside the log: one file for each group, named by its number.
//!
//! ```text
//! offset  bytes  one piece; all numbers little-endian
//!      0      1  0 for the end of the file, 1 for a record, 2 for a gap, 3 for an outline
//!      1      4  the length of the content
//!      5         the content, and a CRC-32 of the piece
//! ```
//!
//! A file that is damaged itself, or lacks its end, reads as the pieces before that place and a gap.

use crate::salvage::DAMAGED;
use crate::{GroupId, MAX_BATCH_BYTES};
use bytes::Bytes;
use quorate_machine::{Outline, Piece};
use quorate_process::disk;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

const END: u8 = 0;
const RECORD: u8 = 1;
const GAP: u8 = 2;
const OUTLINE: u8 = 3;

pub(crate) fn path(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(group.0.to_string())
}

/// The groups that have a file in `dir`, which need not exist.
///
/// # Errors
///
/// If the directory cannot be read.
pub fn groups(dir: &Path) -> io::Result<BTreeSet<GroupId>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let mut groups = BTreeSet::new();
    for entry in entries {
        let name = entry?.file_name();
        groups.extend(name.to_str().and_then(|it| it.parse().ok()).map(GroupId));
    }
    Ok(groups)
}

/// Writes the files of a new directory. Only one of them is open at a time.
#[derive(Debug)]
pub struct Writer {
    dir: PathBuf,
    groups: BTreeSet<GroupId>,
    open: Option<(GroupId, BufWriter<File>)>,
}

impl Writer {
    /// Creates `dir`, and deletes what it held.
    ///
    /// # Errors
    ///
    /// If that fails.
    pub fn create(dir: &Path) -> io::Result<Writer> {
        remove_dir(dir)?;
        fs::create_dir_all(dir)?;
        Ok(Writer {
            dir: dir.to_owned(),
            groups: BTreeSet::new(),
            open: None,
        })
    }

    /// Appends a piece to the file of `group`.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn push(&mut self, group: GroupId, piece: &Piece<Bytes>) -> io::Result<()> {
        write_piece(self.file(group)?, piece)
    }

    fn file(&mut self, group: GroupId) -> io::Result<&mut BufWriter<File>> {
        if let Some((_, mut other)) = self.open.take_if(|(open, _)| *open != group) {
            other.flush()?;
        }
        let file = match self.open.take() {
            Some((_, file)) => file,
            None => {
                self.groups.insert(group);
                let mut options = disk::private_file();
                BufWriter::new(
                    options
                        .append(true)
                        .create(true)
                        .open(path(&self.dir, group))?,
                )
            }
        };
        Ok(&mut self.open.insert((group, file)).1)
    }

    /// Ends all files. They survive a power failure if `is_durable`.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn finish(mut self, is_durable: bool) -> io::Result<()> {
        for group in self.groups.clone() {
            let file = self.file(group)?;
            write(file, END, &[])?;
            file.flush()?;
            if is_durable {
                file.get_ref().sync_all()?;
            }
        }
        match is_durable {
            true => disk::sync_dir(&self.dir),
            false => Ok(()),
        }
    }
}

/// Durably writes a file that holds only a gap.
pub(crate) fn write_gap(dir: &Path, group: GroupId) -> io::Result<()> {
    disk::create_private_dir(dir)?;
    // A file without an end reads as a gap.
    disk::replace(&path(dir, group), &[])
}

fn write_piece(out: &mut impl Write, piece: &Piece<Bytes>) -> io::Result<()> {
    match piece {
        Piece::Record(record) => write(out, RECORD, record),
        Piece::Outline(outline) => {
            write(out, OUTLINE, outline.map(u64::to_le_bytes).as_flattened())
        }
        _ => write(out, GAP, &[]),
    }
}

fn write(out: &mut impl Write, kind: u8, content: &[u8]) -> io::Result<()> {
    let mut header = [kind; 5];
    header[1..].copy_from_slice(&(content.len() as u32).to_le_bytes());
    out.write_all(&header)?;
    out.write_all(content)?;
    out.write_all(&checksum(header, content))
}

fn checksum(header: [u8; 5], content: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header);
    hasher.update(content);
    hasher.finalize().to_le_bytes()
}

/// The pieces of `group` in `dir`; none if it has no file. The result is a gap if that file must have been deleted, because `dir`
/// is missing too, or is the [directory of damaged groups](crate::RecordLog::damaged_dir).
///
/// # Errors
///
/// If the file exists and cannot be opened.
pub fn read(dir: &Path, group: GroupId) -> io::Result<impl Iterator<Item = Piece<Bytes>> + use<>> {
    let mut file = match File::open(path(dir, group)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        file => Some(BufReader::new(file?)),
    };
    let is_deleted = file.is_none() && (dir.ends_with(DAMAGED) || !dir.try_exists()?);
    let gap = is_deleted.then_some(Piece::Gap);
    Ok(gap.into_iter().chain(std::iter::from_fn(move || {
        let piece = match read_one(file.as_mut()?) {
            Some((RECORD, content)) => return Some(Piece::Record(content.into())),
            Some((GAP, _)) => return Some(Piece::Gap),
            Some((OUTLINE, content)) if let Some(outline) = outline(&content) => {
                return Some(Piece::Outline(outline));
            }
            Some((END, _)) => None,
            _ => Some(Piece::Gap),
        };
        file = None;
        piece
    })))
}

fn read_one(file: &mut impl Read) -> Option<(u8, Vec<u8>)> {
    let (mut header, mut sum) = ([0; 5], [0; 4]);
    file.read_exact(&mut header).ok()?;
    let [kind, length @ ..] = header;
    let length = u32::from_le_bytes(length) as usize;
    let mut content = vec![0; Some(length).filter(|it| *it <= MAX_BATCH_BYTES)?];
    file.read_exact(&mut content).ok()?;
    file.read_exact(&mut sum).ok()?;
    (sum == checksum(header, &content)).then_some((kind, content))
}

fn outline(bytes: &[u8]) -> Option<Outline> {
    let numbers: &[[u8; 8]; 5] = bytes.as_chunks().0.try_into().ok()?;
    Some(numbers.map(u64::from_le_bytes))
}

/// Deletes a directory with its contents, if it exists.
///
/// # Errors
///
/// If that fails.
pub fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_reads_as_a_prefix_and_a_gap() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, group) = (temp.path().join("pieces"), GroupId(7));
        let record = |text: &'static str| Piece::Record(Bytes::from(text));
        let pieces = [record("a"), Piece::Outline([1, 2, 3, 4, 5]), record("b")];
        let mut writer = Writer::create(&dir).unwrap();
        for piece in &pieces {
            writer.push(group, piece).unwrap();
            writer.push(GroupId(8), &Piece::Gap).unwrap();
        }
        writer.finish(false).unwrap();
        assert!(read(&dir, group).unwrap().eq(pieces.clone()));
        assert_eq!(read(&dir, GroupId(9)).unwrap().count(), 0);
        assert!(read(&dir.join("deleted"), group).unwrap().eq([Piece::Gap]));

        let intact = fs::read(path(&dir, group)).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &intact[..at]] {
                fs::write(path(&dir, group), damaged).unwrap();
                let mut found = Vec::from_iter(read(&dir, group).unwrap());
                assert_eq!(found.pop(), Some(Piece::Gap), "byte {at}");
                assert!(pieces.starts_with(&found), "byte {at}");
            }
        }
    }
}
