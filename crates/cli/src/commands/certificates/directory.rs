//! The directory of a cluster's certificates. A folder in it is either complete or absent, and only its owner can read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorate_process::disk;
use quorate_tool_support::Failure;

/// The folder in which files are written before they get their place.
const STAGING: &str = ".incomplete";

/// The contents of files, by their names.
pub(super) type Files = BTreeMap<String, String>;

pub(super) struct Directory {
    path: PathBuf,
    /// Whether this command has created the directory.
    is_new: bool,
    /// Two commands at once could each create authorities, and mix their certificates.
    _lock: File,
}

impl Directory {
    /// Creates the directory if it is missing, and waits until no other command uses it.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let is_new = !path.exists();
        let open = || -> io::Result<File> {
            disk::create_private_dir(path)?;
            let lock = File::open(path)?;
            lock.lock()?;
            // A command that was killed may have left it.
            if path.join(STAGING).exists() {
                fs::remove_dir_all(path.join(STAGING))?;
            }
            Ok(lock)
        };
        Ok(Directory {
            _lock: open().map_err(Failure::local(format!("opening {}", path.display())))?,
            path: path.to_owned(),
            is_new,
        })
    }

    pub(super) fn path(&self, folder: &str, file: &str) -> PathBuf {
        self.path.join(folder).join(file)
    }

    /// The names of the folders, without hidden ones.
    pub(super) fn folders(&self) -> Result<BTreeSet<String>, Failure> {
        let entries: io::Result<Vec<_>> = fs::read_dir(&self.path).and_then(Iterator::collect);
        let entries =
            entries.map_err(Failure::local(format!("reading {}", self.path.display())))?;
        let folders = entries.iter().filter(|entry| entry.path().is_dir());
        let names = folders.filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| !name.starts_with('.')).collect())
    }

    pub(super) fn read(&self, folder: &str, file: &str) -> Result<String, Failure> {
        let path = self.path(folder, file);
        fs::read_to_string(&path).map_err(Failure::local(format!("reading {}", path.display())))
    }

    /// Creates a folder. The rename fails rather than replace a folder that has any file.
    pub(super) fn create(&self, folder: &str, files: &Files) -> Result<(), Failure> {
        self.staged(folder, files, |staging| {
            disk::rename(staging, &self.path.join(folder))
        })
    }

    /// Replaces files of a folder, each at once.
    pub(super) fn replace(&self, folder: &str, files: &Files) -> Result<(), Failure> {
        self.staged(folder, files, |staging| {
            let place = |file: &String| disk::rename(&staging.join(file), &self.path(folder, file));
            files.keys().try_for_each(place)
        })
    }

    fn staged(
        &self,
        folder: &str,
        files: &Files,
        place: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let staging = self.path.join(STAGING);
        let result = write(&staging, files).and_then(|()| place(&staging));
        // The folder is gone if it was renamed. If it cannot be removed, the next command tries again.
        let _ = fs::remove_dir_all(&staging);
        let target = self.path.join(folder);
        result.map_err(Failure::local(format!("writing {}", target.display())))
    }
}

impl Drop for Directory {
    /// A command that was refused leaves no empty directory. The call fails for any other.
    fn drop(&mut self) {
        if self.is_new {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

fn write(dir: &Path, files: &Files) -> io::Result<()> {
    disk::create_private_dir(dir)?;
    for (name, text) in files {
        let mut options = OpenOptions::new();
        let options = options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(dir.join(name))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
    }
    disk::sync_dir(dir)
}
