//! Makes the tree notice a partition whose folder was deleted.
//!
//! fjall opens the folders that it finds, and does not look for the others in its catalog, which we cannot read. But it refuses an
//! invalid folder that the catalog names, and deletes one that it does not name, such as that of an expired partition. So a missing
//! folder gets an invalid stand-in while the tree is opened.
//!
//! Folders are numbered in the order of their creation, and only the one before an existing folder is tried. The newest one is left
//! to the [mark](super::mark), because a power failure may have interrupted its creation.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_storage::lsm::formats;

use super::journals::KEYSPACES;

/// The folders before this one have the catalog, the heads and the names, whose loss is noticed anyway.
const FIRST_PARTITION: u64 = 3;

/// The file that fjall reads first. An empty one is invalid.
const CURRENT: &str = "current";

/// The stand-ins, which are deleted when this is dropped.
pub(super) struct StandIns(Vec<PathBuf>);

impl StandIns {
    /// Errors are ignored, because a store must open on a full disk.
    pub(super) fn create(dir: &Path) -> StandIns {
        let folders = formats::entries(&dir.join(KEYSPACES)).unwrap_or_default();
        let stand_in = |folder: PathBuf| {
            let number: u64 = folder.file_name()?.to_str()?.parse().ok()?;
            let previous = number.checked_sub(1).filter(|it| *it >= FIRST_PARTITION)?;
            let path = folder.with_file_name(previous.to_string());
            fs::create_dir(&path).ok()?;
            if File::create_new(path.join(CURRENT)).is_err() {
                let _ = fs::remove_dir(&path);
            }
            Some(path)
        };
        StandIns(folders.into_iter().filter_map(stand_in).collect())
    }
}

impl Drop for StandIns {
    fn drop(&mut self) {
        for path in &self.0 {
            // An error means that fjall has deleted the folder.
            let _ = fs::remove_file(path.join(CURRENT));
            let _ = fs::remove_dir(path);
        }
    }
}
