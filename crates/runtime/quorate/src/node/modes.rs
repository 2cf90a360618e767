//! Closes the files that releases before 0.10 left open to all users of the machine.
//!
//! A data directory that the operator has created often has mode 755. It may also hold the operator's own files, so only known
//! names are changed.

use std::fs::{self, DirEntry, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The entries that can hold users' text and may never be replaced. Some belong to services, which store them beside the log.
const NAMES: [&str; 2] = ["damaged", "key-spaces"];
/// The same for entries whose names continue with the number of a group.
const PREFIXES: [&str; 5] = ["contradicted-", "group-", "images-", "restore-", "store-"];

/// Makes those entries of `dir` private that hold users' text and are open to all users. A failure does not prevent the start.
pub(super) fn restrict(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(holds_text)
            && let Err(error) = restrict_entry(&entry)
        {
            tracing::warn!(path = %entry.path().display(), %error, "cannot deny other users access");
        }
    }
}

fn holds_text(name: &str) -> bool {
    let mut rests = PREFIXES.into_iter().filter_map(|it| name.strip_prefix(it));
    NAMES.contains(&name) || rests.any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
}

/// A symbolic link and a mode such as 750 are the operator's choices, and stay as they are.
fn restrict_entry(entry: &DirEntry) -> io::Result<()> {
    let metadata = entry.metadata()?;
    let mode = metadata.permissions().mode();
    if mode & 0o007 != 0 && !metadata.is_symlink() {
        fs::set_permissions(entry.path(), Permissions::from_mode(mode & 0o7700))?;
    }
    Ok(())
}
