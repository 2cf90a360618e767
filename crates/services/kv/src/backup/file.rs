//! The file: its bytes, its writer and its reader.

use crate::item::{Head, Item};
use bytes::{Buf, BufMut, Bytes};
use std::io::{self, Read, Write};

const MAGIC: &[u8; 8] = b"quoratkv";
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 28;

/// Revision, number of items, length and checksum of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The last change that its items reflect.
    pub revision: u64,
    /// The number of its items.
    pub keys: u64,
    /// The length of the file.
    pub bytes: u64,
    /// The CRC-32 stored at the end of the file.
    pub checksum: u32,
}

/// An error while reading or writing a snapshot file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The file cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file does not begin with the magic bytes of a snapshot.
    #[error("not a snapshot of the key-value store")]
    Foreign,
    /// The file has an unknown format version, from a later release.
    #[error(
        "a snapshot of format version {0}, and this release reads up to version {VERSION}: use a later release"
    )]
    Version(u32),
    /// The end of the file is missing.
    #[error("the snapshot is cut off after {found} of {keys} keys")]
    CutOff {
        /// The number of complete items found.
        found: u64,
        /// The number of items expected.
        keys: u64,
    },
    /// The file is corrupt.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
}

/// Counts and sums up what passes.
struct Summed<T> {
    inner: T,
    sum: crc32fast::Hasher,
    bytes: u64,
}

impl<T> Summed<T> {
    fn new(inner: T) -> Self {
        let sum = crc32fast::Hasher::new();
        let bytes = 0;
        Summed { inner, sum, bytes }
    }

    fn pass(&mut self, bytes: &[u8]) {
        self.sum.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    fn checksum(&self) -> u32 {
        self.sum.clone().finalize()
    }
}

/// Writes a snapshot file.
pub struct SnapshotWriter<W: Write> {
    out: Summed<W>,
    revision: u64,
    keys: u64,
    found: u64,
}

impl<W: Write> SnapshotWriter<W> {
    /// Begins a file of `keys` items that reflect all changes up to `revision`.
    ///
    /// # Errors
    ///
    /// If `out` fails.
    pub fn new(out: W, revision: u64, keys: u64) -> io::Result<Self> {
        Self::begin(out, revision, keys, true)
    }

    /// Like [`SnapshotWriter::new`]. Unless some item `has_lease`, the file gets version 1, which release 0.9 can read.
    #[doc(hidden)]
    pub fn begin(out: W, revision: u64, keys: u64, has_lease: bool) -> io::Result<Self> {
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.put_slice(MAGIC);
        header.put_u32_le(if has_lease { VERSION } else { 1 });
        header.put_u64_le(revision);
        header.put_u64_le(keys);
        let mut writer = SnapshotWriter {
            out: Summed::new(out),
            revision,
            keys,
            found: 0,
        };
        writer.put(&header)?;
        Ok(writer)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.pass(bytes);
        self.out.inner.write_all(bytes)
    }

    /// Adds whole items, as [`Snapshot::next`](crate::client::Snapshot::next) returns them.
    ///
    /// # Errors
    ///
    /// If `out` fails, or `items` is not a sequence of valid items.
    pub fn write(&mut self, items: &[u8]) -> Result<(), SnapshotError> {
        let mut rest = items;
        while !rest.is_empty() {
            let mut head = Head::load(&mut rest);
            if head.and_then(Head::expiry_ms).is_some() {
                head = Head::load(&mut rest);
            }
            let head = head.filter(|head| head.is_valid());
            let length = head.map(Head::rest).filter(|length| *length <= rest.len());
            rest.advance(length.ok_or(SnapshotError::Damaged(NO_ITEM))?);
            self.found += 1;
        }
        Ok(self.put(items)?)
    }

    /// The number of items written so far.
    pub fn found(&self) -> u64 {
        self.found
    }

    /// Completes the file and returns the underlying writer, which the caller must flush and sync.
    ///
    /// # Errors
    ///
    /// If `out` fails, or if items are missing.
    pub fn finish(mut self) -> Result<(W, Summary), SnapshotError> {
        let SnapshotWriter { keys, found, .. } = self;
        if found != keys {
            return Err(SnapshotError::CutOff { found, keys });
        }
        let checksum = self.out.checksum();
        self.put(&checksum.to_le_bytes())?;
        let summary = Summary {
            revision: self.revision,
            keys,
            bytes: self.out.bytes,
            checksum,
        };
        Ok((self.out.inner, summary))
    }
}

const NO_ITEM: &str = "there are other bytes where an item should begin";

/// Reads a snapshot file, item by item. Give it a buffered reader.
pub struct SnapshotReader<R: Read> {
    from: Summed<R>,
    revision: u64,
    keys: u64,
    found: u64,
    /// The key of the last item.
    last: Option<Bytes>,
    /// The time at which the last item expires.
    expiry_ms: Option<u64>,
    /// Once the end has been read, and is as it should be.
    summary: Option<Summary>,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// If the header is not that of a snapshot which this release can read.
    pub fn new(from: R) -> Result<Self, SnapshotError> {
        let mut from = Summed::new(from);
        let mut header = [0; HEADER_BYTES];
        let read = fill(&mut from.inner, &mut header)?;
        from.pass(&header[..read]);
        let mut header = &header[..read];
        if !header.starts_with(MAGIC) {
            return Err(SnapshotError::Foreign);
        }
        header.advance(MAGIC.len());
        let cut = |_| SnapshotError::Damaged("its header is truncated");
        match header.try_get_u32_le().map_err(cut)? {
            1..=VERSION => {}
            version => return Err(SnapshotError::Version(version)),
        }
        Ok(SnapshotReader {
            from,
            revision: header.try_get_u64_le().map_err(cut)?,
            keys: header.try_get_u64_le().map_err(cut)?,
            found: 0,
            last: None,
            expiry_ms: None,
            summary: None,
        })
    }

    /// Verifies the file to its end, and returns its summary.
    ///
    /// # Errors
    ///
    /// If the file is unreadable, truncated or corrupt.
    pub fn check(mut self) -> Result<Summary, SnapshotError> {
        loop {
            self.next_item()?;
            if let Some(summary) = self.summary {
                return Ok(summary);
            }
        }
    }

    /// The next item; `None` after the last one, if the file is intact.
    ///
    /// # Errors
    ///
    /// If the file is unreadable, truncated or corrupt.
    pub fn next_item(&mut self) -> Result<Option<Item>, SnapshotError> {
        if self.summary.is_some() {
            return Ok(None);
        }
        if self.found == self.keys {
            self.summary = Some(self.end()?);
            return Ok(None);
        }
        let mut head = self.head()?;
        self.expiry_ms = head.and_then(Head::expiry_ms);
        if self.expiry_ms.is_some() {
            head = self.head()?;
        }
        let head = head.filter(|head| head.is_valid());
        let head = head.ok_or(SnapshotError::Damaged(NO_ITEM))?;
        let mut both = vec![0; head.rest()];
        self.read(&mut both)?;
        let item = head.item(both.into());
        if self.last.as_ref().is_some_and(|last| *last >= item.key) {
            return Err(SnapshotError::Damaged("its keys are not in order"));
        }
        self.last = Some(item.key.clone());
        self.found += 1;
        Ok(Some(item))
    }

    /// The latest time at which the last item could have expired with its lease, in milliseconds since 1970. `None` if it has no
    /// lease.
    pub fn expiry_ms(&self) -> Option<u64> {
        self.expiry_ms
    }

    fn head(&mut self) -> Result<Option<Head>, SnapshotError> {
        let mut head = [0; Head::BYTES];
        self.read(&mut head)?;
        Ok(Head::load(&mut &head[..]))
    }

    fn end(&mut self) -> Result<Summary, SnapshotError> {
        let checksum = self.from.checksum();
        let mut written = [0; 4];
        self.read(&mut written)?;
        if checksum != u32::from_le_bytes(written) {
            return Err(SnapshotError::Damaged("its checksum does not match"));
        }
        if fill(&mut self.from.inner, &mut [0])? > 0 {
            return Err(SnapshotError::Damaged("there are bytes after its end"));
        }
        Ok(Summary {
            revision: self.revision,
            keys: self.keys,
            bytes: self.from.bytes,
            checksum,
        })
    }

    /// Fills `buffer`, or the file is cut off.
    fn read(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        let SnapshotReader { keys, found, .. } = *self;
        if fill(&mut self.from.inner, buffer)? < buffer.len() {
            return Err(SnapshotError::CutOff { found, keys });
        }
        self.from.pass(buffer);
        Ok(())
    }
}

/// Reads until `buffer` is full or there is no more; how much was read.
fn fill(from: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match from.read(&mut buffer[read..]) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::save_item;
    use bytes::BytesMut;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn items(keys: &BTreeMap<Vec<u8>, Vec<u8>>) -> Vec<Item> {
        let item = |(number, (key, value)): (usize, (&Vec<u8>, &Vec<u8>))| Item {
            key: key.clone().into(),
            value: value.clone().into(),
            revision: number as u64,
        };
        keys.iter().enumerate().map(item).collect()
    }

    fn file(items: &[Item]) -> (Vec<u8>, Summary) {
        let mut writer = SnapshotWriter::new(Vec::new(), 99, items.len() as u64).unwrap();
        for item in items {
            let mut bytes = BytesMut::new();
            save_item(item, &mut bytes);
            writer.write(&bytes).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read(file: &[u8]) -> Result<Vec<Item>, SnapshotError> {
        let mut reader = SnapshotReader::new(file)?;
        std::iter::from_fn(|| reader.next_item().transpose()).collect()
    }

    fn three() -> Vec<u8> {
        let keys = ["a", "b", "c"].map(|key| (key.into(), b"value".to_vec()));
        file(&items(&keys.into())).0
    }

    proptest! {
        #[test]
        fn items_come_back(keys: BTreeMap<Vec<u8>, Vec<u8>>) {
            let items = items(&keys);
            let (file, summary) = file(&items);
            prop_assert_eq!(read(&file).unwrap(), items);
            prop_assert_eq!(SnapshotReader::new(&file[..]).unwrap().check().unwrap(), summary);
            prop_assert_eq!((summary.revision, summary.bytes), (99, file.len() as u64));
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let _ = read(&bytes);
            let _ = read(&[&three()[..HEADER_BYTES], &bytes].concat());
        }
    }

    #[test]
    fn a_file_with_a_byte_changed_or_missing_is_refused() {
        let file = three();
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x10;
            assert!(read(&damaged).is_err(), "byte {at}");
            assert!(read(&file[..at]).is_err(), "{at} bytes");
        }
        let longer = [&file[..], b"x"].concat();
        let refused = read(&longer).unwrap_err().to_string();
        assert!(refused.contains("after its end"), "{refused}");
    }

    #[test]
    fn an_expiry_belongs_to_the_next_item() {
        let keys = ["a", "b"].map(|key| (key.into(), Vec::new()));
        let mut bytes = BytesMut::new();
        Head::of_expiry(7).save(&mut bytes);
        let writer = || SnapshotWriter::new(Vec::new(), 1, 2).unwrap();
        assert!(writer().write(&bytes).is_err());
        for item in items(&keys.into()) {
            save_item(&item, &mut bytes);
        }
        let mut writer = writer();
        writer.write(&bytes).unwrap();
        let file = writer.finish().unwrap().0;
        let mut reader = SnapshotReader::new(&file[..]).unwrap();
        for expiry_ms in [Some(7), None] {
            reader.next_item().unwrap().unwrap();
            assert_eq!(reader.expiry_ms(), expiry_ms);
        }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let file = three();
        let refused = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert_eq!(
            refused(&file[..file.len() - 9]),
            "the snapshot is cut off after 2 of 3 keys"
        );
        assert_eq!(refused(b"PK"), "not a snapshot of the key-value store");
        let mut later = file;
        later[8] = 3;
        assert!(refused(&later).contains("use a later release"));
    }

    #[test]
    fn a_file_without_all_its_items_is_not_finished() {
        let writer = SnapshotWriter::new(Vec::new(), 1, 1).unwrap();
        let missing = writer.finish().unwrap_err();
        assert!(matches!(
            missing,
            SnapshotError::CutOff { found: 0, keys: 1 }
        ));
        let mut writer = SnapshotWriter::new(Vec::new(), 1, 1).unwrap();
        assert!(writer.write(b"no item").is_err());
    }
}
