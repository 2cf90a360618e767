//! The directories of a test cluster, and copies of them as a killed process would leave them.

use super::host::is_simulated;
use crate::NodeId;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The node's data directory, within a member's directory.
pub(super) const NODE: &str = "node";

/// The directory for the service's own files, within a member's directory.
pub(super) const SERVICE: &str = "service";

/// Megabytes of zeros that the record log allocates again if they are missing.
const RESERVE: &str = "node/reserve";

/// The time for which other threads may keep changing a directory that is to be copied.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A directory that is deleted on drop.
pub(super) struct TempDir {
    path: PathBuf,
    created: u64,
}

impl TempDir {
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        let path = parent.join(format!("quorate-test-{:016x}", rand::random::<u64>()));
        fs::create_dir(&path).map_err(|error| {
            let reason = format!("cannot create {}: {error}", path.display());
            io::Error::new(error.kind(), reason)
        })?;
        Ok(TempDir { path, created: 0 })
    }

    /// Creates an empty directory for `member`, at a path that no earlier start has used.
    pub(super) fn create_dir(&mut self, member: NodeId) -> io::Result<PathBuf> {
        self.created += 1;
        let dir = self.path.join(format!("{}.{}", member.0, self.created));
        fs::create_dir_all(dir.join(SERVICE))?;
        if is_simulated() {
            // A power failure must not remove the service's directory.
            fs::File::open(&dir)?.sync_all()?;
        }
        Ok(dir)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        discard(&self.path);
    }
}

/// Deletes `dir` as far as possible. A leftover temporary file is no reason to fail a test.
pub(super) fn discard(dir: &Path) {
    let _ = fs::remove_dir_all(dir);
}

/// The contents of each file by its relative path; `None` for a directory.
type Image = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// Copies the contents that `from` had at one instant.
///
/// Threads cannot be frozen, so the log's writer or a store may still be writing. If two consecutive readings of all
/// files are equal, the files had these contents at the moment between the two.
pub(crate) fn copy_consistently(from: &Path, to: &Path) -> io::Result<()> {
    let began = Instant::now();
    let mut previous = None;
    loop {
        let mut image = Image::new();
        match read(from, Path::new(""), &mut image) {
            Ok(()) if previous.as_ref() == Some(&image) => return write(&image, to),
            Ok(()) if previous.is_none() => {
                previous = Some(image);
                continue;
            }
            Ok(()) => previous = Some(image),
            // A file was deleted or renamed after it was listed.
            Err(error) if error.kind() == ErrorKind::NotFound => previous = None,
            Err(error) => return Err(error),
        }
        if began.elapsed() > SETTLE_TIMEOUT {
            let reason = format!("a thread keeps changing the files in {}", from.display());
            return Err(io::Error::new(ErrorKind::TimedOut, reason));
        }
    }
}

fn read(root: &Path, dir: &Path, image: &mut Image) -> io::Result<()> {
    for entry in fs::read_dir(root.join(dir))? {
        let entry = entry?;
        let (path, kind) = (dir.join(entry.file_name()), fs::metadata(entry.path())?);
        if kind.is_dir() {
            read(root, &path, image)?;
            image.insert(path, None);
        } else if kind.is_file() && path != Path::new(RESERVE) {
            image.insert(path, Some(fs::read(entry.path())?));
        }
    }
    Ok(())
}

fn write(image: &Image, to: &Path) -> io::Result<()> {
    // A directory sorts before its contents.
    image
        .iter()
        .try_for_each(|(path, contents)| match contents {
            Some(contents) => fs::write(to.join(path), contents),
            None => fs::create_dir_all(to.join(path)),
        })
}
