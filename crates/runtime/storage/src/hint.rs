//! Small files that record how far other files had come, so that a later start notices if those have lost data.

use crate::{is_unreadable, read_leniently};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

const CHECKSUM_BYTES: usize = 4;

/// A file of `N` numbers and a checksum, overwritten in place without a sync.
///
/// Record only facts that stay true, such as "this round is durable". After a power failure the file may hold earlier
/// numbers, or none.
#[derive(Debug)]
pub struct HintFile<const N: usize>(File);

impl<const N: usize> HintFile<N> {
    /// Reads the numbers at `path`. Returns `None` if the file is missing, empty or damaged, which includes a bad sector.
    ///
    /// # Errors
    ///
    /// If the file exists and cannot be read for another reason, such as its permissions.
    pub fn read(path: &Path) -> io::Result<Option<[u64; N]>> {
        let numbers = match read_leniently(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if is_unreadable(&error) => None,
            Ok(bytes) if bytes.is_empty() => return Ok(None),
            read => Self::decode(&read?),
        };
        if numbers.is_none() {
            tracing::warn!(file = %path.display(), "the file is damaged and is ignored: this start cannot check for lost data");
        }
        Ok(numbers)
    }

    fn decode(bytes: &[u8]) -> Option<[u64; N]> {
        let (content, rest) = bytes.split_at_checked(N * size_of::<u64>())?;
        let checksum = rest.first_chunk::<CHECKSUM_BYTES>()?;
        let (numbers, _) = content.as_chunks();
        (*checksum == crc32fast::hash(content).to_le_bytes())
            .then(|| std::array::from_fn(|at| u64::from_le_bytes(numbers[at])))
    }

    /// Opens the file for writing. A missing file is created, and an existing one keeps its numbers. A file with a bad
    /// sector is replaced by an empty one, because the kernel would have to read that sector to overwrite a part of it.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened or created.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut options = quorate_process::disk::private_file();
        options.read(true).write(true).create(true).truncate(false);
        let opened = options.open(path).and_then(|mut file| {
            file.read_to_end(&mut Vec::new())?;
            Ok(file)
        });
        if opened.as_ref().is_err_and(is_unreadable) {
            fs::remove_file(path)?;
            return options.open(path).map(HintFile);
        }
        opened.map(HintFile)
    }

    /// Replaces the numbers. They survive a crash of the process at once, and a power failure after [`Self::sync`].
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn write(&self, numbers: [u64; N]) -> io::Result<()> {
        let mut bytes = numbers.map(u64::to_le_bytes).as_flattened().to_vec();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        self.0.write_all_at(&bytes, 0)
    }

    /// Writes `bytes` after the numbers and their checksum.
    pub(crate) fn write_after(&self, bytes: &[u8]) -> io::Result<()> {
        let offset = N * size_of::<u64>() + CHECKSUM_BYTES;
        self.0.write_all_at(bytes, offset as u64)
    }

    /// Makes the numbers durable.
    ///
    /// # Errors
    ///
    /// If the sync fails.
    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}
