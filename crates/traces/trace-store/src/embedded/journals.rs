//! The tree's journals, checked before the tree is opened.
//!
//! The latest writes are in a journal and in no other file. The tree treats a directory without journals as one with no
//! such writes: it would open, and the traces would be lost silently.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::StoreError;

/// Written when the tree has been created completely, its first journal included.
const CREATED: &str = "version";
const JOURNAL: &str = "jnl";
/// The folder of everything but the journals. Empty until the tree has been created.
const KEYSPACES: &str = "keyspaces";

/// Refuses a directory in which a journal is missing.
///
/// Journals are numbered one after the other and removed from the oldest on, so there is always at least one, and none
/// is missing between two others.
pub(super) fn check(dir: &Path) -> Result<(), StoreError> {
    if !is_created(dir)? {
        return check_is_new(dir);
    }
    let mut numbers = Vec::<u64>::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_journal = path.extension().is_some_and(|name| name == JOURNAL);
        let number: Option<u64> = path
            .file_stem()
            .and_then(|name| name.to_str()?.parse().ok());
        numbers.extend(number.filter(|_| is_journal));
    }
    numbers.sort_unstable();
    let gap = numbers.windows(2).find(|pair| pair[0] + 1 < pair[1]);
    let missing = match (numbers.is_empty(), gap) {
        (true, _) => format!("no journal (*.{JOURNAL})"),
        (false, Some(pair)) => format!("no journal {}.{JOURNAL}", pair[0] + 1),
        (false, None) => return Ok(()),
    };
    Err(StoreError::damaged(format!(
        "{} has {missing}, which held the traces that were stored last; restore the file, or move the directory \
         away to begin with an empty store",
        dir.display()
    )))
}

fn is_created(dir: &Path) -> Result<bool, StoreError> {
    match fs::metadata(dir.join(CREATED)) {
        // A power failure may have left the name alone.
        Ok(mark) => Ok(mark.len() > 0),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A directory without the file [`CREATED`] is new, unless it has keyspaces.
fn check_is_new(dir: &Path) -> Result<(), StoreError> {
    if fs::read_dir(dir.join(KEYSPACES)).is_ok_and(|mut it| it.next().is_some()) {
        let dir = dir.display();
        return Err(StoreError::damaged(format!(
            "{dir} has lost the file {CREATED}; restore it, or move the directory away to begin with an empty store"
        )));
    }
    Ok(())
}
