//! The format of a backup of all services.
//!
//! ```text
//! bytes  all numbers little-endian
//!     8  "quoratbk"
//!     4  version of the format: 1
//!        entries: kind (1 byte), length of the name (4), length of the value (4), name, value
//!     1  0, the end of the entries
//!     4  CRC-32 of everything before
//!        the key-value store, as a whole file of `quorate_kv::backup`
//! ```
//!
//! An entry of kind 1 is a register with its key and value. One of kind 2 is a message with its author and body.
//! One of kind 3 has no name, and its value is an upper bound on the cluster's fencing tokens (8 bytes). One of kind 4
//! has no name and the definition of a key space. One of kind 5 is a key of an available space and one of its values. One
//! of kind 6 has no name and no value, and stands for a member that was not reached for those keys. One of kind 7
//! is a record of the data that a program has added under that name; the records of one name follow each other.
//!
//! The number of keys that a member of release 0.9 or earlier has left out for their leases is an entry of kind 3 before the one with the tokens, with the
//! highest bit set.
//! Likewise, an entry of kind 3 with the two highest bits set has the version of the state whose records follow.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Chain, Cursor, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_feed::{AUTHOR_BYTES_MAX, BODY_BYTES_MAX};
use quorate_kv::backup::{SnapshotError, SnapshotReader};
use quorate_kv::client::SavedValue;
use quorate_kv::spaces::Space;
use quorate_register::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::{BackupError, Contents, Scope};
use crate::proto::{NAME_BYTES_MAX, RECORD_BYTES_MAX};

const MAGIC: &[u8; 8] = b"quoratbk";
const VERSION: u32 = 1;

const END: u8 = 0;
const REGISTER: u8 = 1;
const MESSAGE: u8 = 2;
const TOKEN: u8 = 3;
const SPACE: u8 = 4;
const VALUE: u8 = 5;
const UNREACHED: u8 = 6;
const RECORD: u8 = 7;

/// Marks an entry of the kind [`TOKEN`] that counts keys. No token is this high.
const EXPIRING_BIT: u64 = 1 << 63;

/// Marks an entry of the kind [`TOKEN`] that has a version. No number of keys is this high.
const VERSION_BITS: u64 = 0b11 << 62;

/// The longest encoded value of an available space, or definition of a space.
const ENCODED_BYTES_MAX: usize = 8 << 20;

/// Bytes that are read and written at once.
pub(super) const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Register(Bytes, Bytes),
    Message(String, Bytes),
    Token(u64),
    Space(Space),
    Value(SavedValue),
    Unreached,
    /// The number of keys that were left out because they end with a lease.
    Expiring(u64),
    /// The version of the added data whose records follow. Files of release 0.6 and earlier have none.
    Version(u16),
    /// A record of the added data with this name.
    Record(String, Bytes),
}

/// Writes the part of a file that precedes the key-value store.
pub(super) struct Writer<W> {
    out: W,
    sum: crc32fast::Hasher,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(out: W) -> io::Result<Self> {
        let sum = crc32fast::Hasher::new();
        let mut writer = Writer { out, sum };
        writer.put(&[MAGIC, &VERSION.to_le_bytes()])?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, entry: &Entry) -> io::Result<()> {
        let (kind, name, value) = match entry {
            Entry::Register(key, value) => (REGISTER, &key[..], &value[..]),
            Entry::Message(author, body) => (MESSAGE, author.as_bytes(), &body[..]),
            Entry::Token(token) => (TOKEN, &[][..], &token.to_le_bytes()[..]),
            Entry::Expiring(keys) => (TOKEN, &[][..], &(keys | EXPIRING_BIT).to_le_bytes()[..]),
            Entry::Version(version) => (
                TOKEN,
                &[][..],
                &(u64::from(*version) | VERSION_BITS).to_le_bytes()[..],
            ),
            Entry::Space(space) => (SPACE, &[][..], &space.to_bytes()[..]),
            Entry::Value(value) => (VALUE, &value.key[..], &value.version[..]),
            Entry::Record(name, record) => (RECORD, name.as_bytes(), &record[..]),
            Entry::Unreached => (UNREACHED, &[][..], &[][..]),
        };
        let length = |bytes: &[u8]| (bytes.len() as u32).to_le_bytes();
        self.put(&[&[kind], &length(name), &length(value), name, value])
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.put(&[&[END]])?;
        self.out.write_all(&self.sum.finalize().to_le_bytes())
    }

    fn put(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        parts.iter().try_for_each(|part| {
            self.sum.update(part);
            self.out.write_all(part)
        })
    }
}

/// A file with the bytes put back that were read to recognise its format.
type Rewound<R> = Chain<Cursor<Vec<u8>>, R>;

/// Reads a file of either scope. Entries are known to be intact only after the last one.
pub(super) struct Reader<R> {
    from: Rewound<R>,
    pub(super) scope: Scope,
    /// `None` after the last entry.
    sum: Option<crc32fast::Hasher>,
}

impl<R: Read> Reader<R> {
    fn new(mut from: R) -> Result<Self, SnapshotError> {
        let mut magic = Vec::new();
        let mut start = from.by_ref().take(MAGIC.len() as u64);
        start.read_to_end(&mut magic)?;
        let has_entries = magic == MAGIC;
        let mut reader = Reader {
            from: Cursor::new(magic).chain(from),
            scope: Scope::KeyValueStore,
            sum: has_entries.then(crc32fast::Hasher::new),
        };
        if has_entries {
            reader.scope = Scope::All;
            reader.fill(&mut [0; MAGIC.len()])?;
            match reader.number()? {
                VERSION => {}
                version => return Err(SnapshotError::Version(version)),
            }
        }
        Ok(reader)
    }

    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, SnapshotError> {
        if self.sum.is_none() {
            return Ok(None);
        }
        let mut kind = [0];
        self.fill(&mut kind)?;
        match kind {
            [REGISTER] => {
                let (key, value) = self.pair(KEY_BYTES_MAX, VALUE_BYTES_MAX)?;
                Ok(Some(Entry::Register(key.into(), value.into())))
            }
            [MESSAGE] => {
                let (author, body) = self.pair(AUTHOR_BYTES_MAX, BODY_BYTES_MAX)?;
                let author = String::from_utf8(author);
                let author =
                    author.map_err(|_| SnapshotError::Damaged("an author is not UTF-8"))?;
                Ok(Some(Entry::Message(author, body.into())))
            }
            [TOKEN] => {
                let token = self.pair(0, size_of::<u64>())?.1.try_into();
                let token = token.map_err(|_| SnapshotError::Damaged("a token is too short"))?;
                Ok(Some(match u64::from_le_bytes(token) {
                    token if token < EXPIRING_BIT => Entry::Token(token),
                    marked if marked < VERSION_BITS => Entry::Expiring(marked - EXPIRING_BIT),
                    marked => Entry::Version(
                        u16::try_from(marked - VERSION_BITS)
                            .map_err(|_| SnapshotError::Damaged("a version is invalid"))?,
                    ),
                }))
            }
            [SPACE] => {
                let space = Space::from_bytes(&self.pair(0, ENCODED_BYTES_MAX)?.1);
                let space = space.map_err(|_| SnapshotError::Damaged("a key space is invalid"))?;
                Ok(Some(Entry::Space(space)))
            }
            [VALUE] => {
                let (key, version) = self.pair(quorate_kv::KEY_BYTES_MAX, ENCODED_BYTES_MAX)?;
                Ok(Some(Entry::Value(SavedValue::new(
                    key.into(),
                    version.into(),
                ))))
            }
            [UNREACHED] => self.pair(0, 0).map(|_| Some(Entry::Unreached)),
            [RECORD] => {
                let (name, record) = self.pair(NAME_BYTES_MAX, RECORD_BYTES_MAX)?;
                let name = String::from_utf8(name);
                let name = name.map_err(|_| SnapshotError::Damaged("a name is not UTF-8"))?;
                Ok(Some(Entry::Record(name, record.into())))
            }
            [END] => {
                let sum = self.sum.take().map(crc32fast::Hasher::finalize);
                match sum == Some(self.number()?) {
                    true => Ok(None),
                    false => Err(SnapshotError::Damaged("its checksum does not match")),
                }
            }
            _ => Err(SnapshotError::Damaged("an entry has an unknown kind")),
        }
    }

    /// Skips the remaining entries.
    pub(super) fn into_store(mut self) -> Result<SnapshotReader<Rewound<R>>, SnapshotError> {
        while self.next_entry()?.is_some() {}
        SnapshotReader::new(self.from).map_err(|error| match (error, self.scope) {
            (SnapshotError::Foreign, Scope::All) => {
                SnapshotError::Damaged("the key-value store is missing")
            }
            (error, _) => error,
        })
    }

    fn check(mut self) -> Result<Contents, SnapshotError> {
        let (mut registers, mut messages, mut token) = (0, 0, 0);
        let (mut spaces, mut available_values, mut unreached) = (0, 0, 0);
        let (mut expiring, mut added) = (None, BTreeSet::new());
        while let Some(entry) = self.next_entry()? {
            match entry {
                Entry::Register(..) => registers += 1,
                Entry::Message(..) => messages += 1,
                Entry::Token(bound) => token = bound,
                Entry::Space(_) => spaces += 1,
                Entry::Value(_) => available_values += 1,
                Entry::Unreached => unreached += 1,
                Entry::Expiring(keys) => expiring = Some(keys),
                Entry::Version(_) => {}
                Entry::Record(name, _) => drop(added.insert(name)),
            }
        }
        Ok(Contents {
            scope: self.scope,
            store: self.into_store()?.check()?,
            registers,
            messages,
            token,
            spaces,
            available_values,
            unreached,
            expiring,
            added: added.len() as u64,
        })
    }

    fn pair(
        &mut self,
        name_bytes_max: usize,
        value_bytes_max: usize,
    ) -> Result<(Vec<u8>, Vec<u8>), SnapshotError> {
        let (name, value) = (self.number()? as usize, self.number()? as usize);
        if name > name_bytes_max || value > value_bytes_max {
            return Err(SnapshotError::Damaged("an entry is too long"));
        }
        let (mut name, mut value) = (vec![0; name], vec![0; value]);
        self.fill(&mut name)?;
        self.fill(&mut value)?;
        Ok((name, value))
    }

    fn number(&mut self) -> Result<u32, SnapshotError> {
        let mut bytes = [0; 4];
        self.fill(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        let read = self.from.read_exact(buffer);
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => SnapshotError::Damaged("it is cut off"),
            _ => error.into(),
        })?;
        if let Some(sum) = &mut self.sum {
            sum.update(buffer);
        }
        Ok(())
    }
}

pub(super) type FileReader = Reader<BufReader<File>>;
pub(super) type StoreReader = SnapshotReader<Rewound<BufReader<File>>>;

pub(super) fn open(path: &Path) -> Result<FileReader, BackupError> {
    let file = match path == Path::new("-") {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let file = file.map_err(BackupError::io("reading", path))?;
    Reader::new(BufReader::with_capacity(BUFFER_BYTES, file)).map_err(unreadable(path))
}

pub(super) fn unreadable(path: &Path) -> impl FnOnce(SnapshotError) -> BackupError {
    move |error| match error {
        SnapshotError::Io(source) => BackupError::io("reading", path)(source),
        source => BackupError::Invalid {
            path: PathBuf::from(path),
            source,
        },
    }
}

/// Verifies a whole backup file of either [`Scope`], and returns its summary. `-` is standard input.
///
/// # Errors
///
/// If the file is unreadable, truncated or corrupt.
pub fn inspect(path: &Path) -> Result<Contents, BackupError> {
    open(path)?.check().map_err(unreadable(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use quorate_kv::Map;
    use quorate_kv::backup::write_map;

    fn file(entries: &[Entry]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes).unwrap();
        for entry in entries {
            writer.write(entry).unwrap();
        }
        writer.finish().unwrap();
        write_map(&Map::new(), 9, bytes).unwrap().0
    }

    fn check(bytes: &[u8]) -> Result<Contents, SnapshotError> {
        Reader::new(bytes)?.check()
    }

    fn entries() -> impl Strategy<Value = Vec<Entry>> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..12).prop_map(Bytes::from);
        let entry = prop_oneof![
            (bytes(), bytes()).prop_map(|(key, value)| Entry::Register(key, value)),
            ("\\PC{0,4}", bytes()).prop_map(|(author, body)| Entry::Message(author, body)),
            ("\\PC{0,4}", bytes()).prop_map(|(name, record)| Entry::Record(name, record)),
            (0..EXPIRING_BIT).prop_map(Entry::Token),
            (0..VERSION_BITS - EXPIRING_BIT).prop_map(Entry::Expiring),
            any::<u16>().prop_map(Entry::Version),
        ];
        prop::collection::vec(entry, 0..5)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn entries_are_read_as_written(entries in entries()) {
            let file = file(&entries);
            let mut reader = Reader::new(&file[..]).unwrap();
            let read: Vec<_> = std::iter::from_fn(|| reader.next_entry().unwrap()).collect();
            prop_assert_eq!(&read, &entries);
            let contents = check(&file).unwrap();
            let data = entries.iter().filter(|entry| matches!(entry, Entry::Register(..) | Entry::Message(..)));
            prop_assert_eq!(contents.registers + contents.messages, data.count() as u64);
            prop_assert_eq!(contents.store.revision, 9);
        }

        #[test]
        fn every_changed_or_missing_byte_is_detected(entries in entries(), flip in 1..=u8::MAX, noise: Vec<u8>) {
            let file = file(&entries);
            for at in 0..file.len() {
                let mut damaged = file.clone();
                damaged[at] ^= flip;
                prop_assert!(check(&damaged).is_err(), "byte {}", at);
                prop_assert!(check(&file[..at]).is_err(), "{} bytes", at);
                let spliced = [&file[..at], &noise].concat();
                prop_assert!(spliced == file || check(&spliced).is_err(), "noise at {}", at);
            }
        }
    }

    #[test]
    fn a_file_of_the_store_alone_is_read() {
        let (file, summary) = write_map(&Map::new(), 9, Vec::new()).unwrap();
        let contents = check(&file).unwrap();
        assert_eq!(contents.scope, Scope::KeyValueStore);
        assert_eq!(contents.store, summary);
    }
}
