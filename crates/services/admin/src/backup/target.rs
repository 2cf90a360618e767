//! The destination of a backup: a file that is replaced atomically, or a stream.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::BackupError;

/// The limit on symbolic links that lead to each other, as in Linux.
const LINKS_MAX: usize = 40;

/// Whether a backup that is saved to `path` goes to standard output: for `-`, and for names such as `/dev/stdout`. The
/// caller must then print nothing else there.
pub fn is_standard_output(path: &Path) -> bool {
    let id = |file: fs::Metadata| (file.dev(), file.ino());
    let stdout = standard_output().and_then(|file| file.metadata()).map(id);
    path == Path::new("-") || stdout.is_ok_and(|own| path.metadata().is_ok_and(|it| id(it) == own))
}

fn standard_output() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// An open destination. An incomplete file is removed on drop.
pub(super) struct Target {
    pub(super) file: File,
    /// The name of `file`.
    pub(super) path: PathBuf,
    /// The name that `file` gets once it is complete; `None` for a stream.
    rename_to: Option<PathBuf>,
}

impl Target {
    pub(super) fn open(path: &Path) -> Result<Self, BackupError> {
        let unwritten = || BackupError::io("writing", path);
        let stream = if is_standard_output(path) {
            standard_output()
        } else {
            match path.metadata() {
                Ok(found) if found.is_dir() => return Err(BackupError::IsDirectory(path.into())),
                Ok(found) if !found.is_file() => OpenOptions::new().write(true).open(path),
                _ => return Target::beside(follow_links(path).map_err(unwritten())?),
            }
        };
        let file = stream.map_err(unwritten())?;
        if file.is_terminal() {
            return Err(BackupError::IsTerminal);
        }
        Ok(Target {
            file,
            path: path.into(),
            rename_to: None,
        })
    }

    /// Creates the temporary file for `name`. Each process has its own, because two may save at the same time.
    fn beside(name: PathBuf) -> Result<Self, BackupError> {
        let mut path = name.clone().into_os_string();
        path.push(format!(".{}.part", std::process::id()));
        let mut options = OpenOptions::new();
        // Other users of this machine must not read the cluster's data.
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&path);
        Ok(Target {
            file: file.map_err(BackupError::io("writing", &path))?,
            path: path.into(),
            rename_to: Some(name),
        })
    }

    /// Makes the backup durable under its name.
    pub(super) fn finish(self) -> Result<(), BackupError> {
        let synced = self.file.sync_all();
        let unwritten = BackupError::io("writing", &self.path);
        let Some(name) = &self.rename_to else {
            // Pipes, sockets and most devices cannot be synced.
            let is_file = self.file.metadata().is_ok_and(|found| found.is_file());
            return synced.or_else(|error| match is_file {
                true => Err(unwritten(error)),
                false => Ok(()),
            });
        };
        synced.map_err(unwritten)?;
        let renamed = quorate_process::disk::rename(&self.path, name);
        renamed.map_err(BackupError::io("renaming", &self.path))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if self.rename_to.is_some() {
            // The error that ended the backup matters more than this one.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// The name that `path` leads to, which need not exist yet.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        if !path.is_symlink() {
            return Ok(path);
        }
        let next = path.read_link()?;
        path.pop();
        path.push(next);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}
