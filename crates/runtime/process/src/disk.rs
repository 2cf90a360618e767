//! Free space, private directories and atomic file replacement.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// The size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The capacity.
    pub total_bytes: u64,
    /// The space that an unprivileged process can still use.
    pub free_bytes: u64,
}

/// The size of the file system that contains `path`, if the system reports it.
pub fn space(path: &Path) -> Option<Space> {
    let stat = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Some(Space {
        total_bytes: bytes(stat.f_blocks),
        free_bytes: bytes(stat.f_bavail),
    })
}

/// Creates a directory with mode 700, so that other users cannot read the data in it. Missing parents are created with
/// the default mode. The directory survives a power failure once this returns. An existing directory keeps its mode,
/// which its owner may have chosen.
///
/// # Errors
///
/// If a directory cannot be created or synced.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() {
        return Ok(());
    }
    create_dir(path, 0o700)?;
    // An operator or a process that was killed may have created a directory on the path without a sync. Directories of other
    // users may be unreadable or on a file system without syncs, so errors are ignored.
    for dir in path.canonicalize()?.ancestors().skip(1) {
        let _ = sync_dir(dir);
    }
    Ok(())
}

fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // A parent that is a file is reported by the creation below, as "not a directory".
    if !parent(path).exists() {
        create_dir(parent(path), 0o777)?;
    }
    match DirBuilder::new().mode(mode).create(path) {
        // Another process has created it meanwhile.
        Err(_) if path.is_dir() => {}
        created => created?,
    }
    sync_dir(parent(path))
}

/// Like [`File::options`], but a new file gets mode 600. Other users may be able to enter a directory that the operator has created.
pub fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o600);
    options
}

/// Like [`File::create`], but a new file gets mode 600.
///
/// # Errors
///
/// If the file cannot be created or opened.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    let mut options = private_file();
    options.write(true).create(true).truncate(true).open(path)
}

/// Replaces the file at `path` with `contents`. After a crash the file has either the old or the new contents, and
/// the new ones once this returns. The temporary file is `path` with the extension `new`. The file gets mode 600.
///
/// # Errors
///
/// If the file cannot be written, renamed or synced.
pub fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = create_private_file(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    rename(&temporary, path)
}

/// Renames a file within its directory, and makes the new name durable. Sync the file's contents first.
///
/// # Errors
///
/// If the file cannot be renamed, or its directory cannot be synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent(to))
}

/// Deletes a file, so that it does not return after a power failure.
///
/// # Errors
///
/// If the file cannot be deleted, or its directory cannot be synced.
pub fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    sync_dir(parent(path))
}

/// Makes the names in a directory durable.
///
/// # Errors
///
/// If the directory cannot be opened or synced.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Advises the kernel to drop the clean pages of `file` from its cache, so that the next read reaches the disk. Has no effect
/// outside Linux.
#[doc(hidden)]
pub fn drop_cache(file: &File) {
    // The kernel may ignore the advice anyway, so a failure is not reported.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_new_directory_is_private_and_an_existing_one_keeps_its_mode() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("a/b/data");
        create_private_dir(&dir).unwrap();
        assert_eq!(mode(&dir), 0o700);
        fs::set_permissions(&dir, Permissions::from_mode(0o750)).unwrap();
        create_private_dir(&dir).unwrap();
        assert_eq!(mode(&dir), 0o750);
    }

    #[test]
    fn a_file_in_the_way_of_a_directory_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let kind = |path: &Path| create_private_dir(path).unwrap_err().kind();
        assert_eq!(kind(file.path()), io::ErrorKind::AlreadyExists);
        assert_eq!(kind(&file.path().join("a")), io::ErrorKind::NotADirectory);
    }

    #[test]
    fn a_failed_replacement_keeps_the_old_contents() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("state.json");
        replace(&path, b"first, and longer").unwrap();
        replace(&path, b"second").unwrap();
        assert_eq!(mode(&path), 0o600);
        fs::create_dir(path.with_extension("new")).unwrap();
        assert!(replace(&path, b"third").is_err());
        assert_eq!(fs::read(&path).unwrap(), b"second");
    }
}
