//! The tree's journals and lists of files, checked before the tree is opened.
//!
//! The latest writes are in a journal and in no other file. The tree treats a directory without journals as one with no
//! such writes: it would open, and the traces would be lost silently.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::block::Kind;
use super::{files, mark};
use crate::StoreError;

/// Written when the tree has been created completely, its first journal included.
pub(super) const CREATED: &str = "version";
const JOURNAL: &str = "jnl";
/// The folder of everything but the journals. Empty until the tree has been created.
pub(super) const KEYSPACES: &str = "keyspaces";

/// Refuses a directory in which a journal is missing.
///
/// Journals are numbered one after the other and removed from the oldest on, so there is always at least one, and none
/// is missing between two others.
pub(super) fn check(dir: &Path) -> Result<(), StoreError> {
    if !is_created(dir)? {
        return check_is_new(dir);
    }
    let numbers = Vec::from_iter(list(dir)?.into_iter().map(|(number, _)| number));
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

/// The journals in a directory with their numbers, oldest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let numbered = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(JOURNAL)?;
        Some((name.strip_suffix('.')?.parse().ok()?, path))
    };
    let mut journals = Vec::from_iter(files::list(dir)?.into_iter().filter_map(numbered));
    journals.sort_unstable();
    Ok(journals)
}

/// Refuses damage to which the tree would react by deleting intact data.
pub(super) fn check_contents(dir: &Path) -> Result<(), StoreError> {
    let damaged = |path: &Path| {
        let problem = format!("a checksum does not match in {}", path.display());
        Err(StoreError::damaged(problem))
    };
    let keyspaces = files::list(&dir.join(KEYSPACES))?;
    if let Some(keyspace) = keyspaces.iter().find(|it| files::has_damaged_list(it)) {
        return damaged(keyspace);
    }
    let (journals, marked) = (list(dir)?, mark::read(dir)?.map_or(0, |last| last.block));
    let mut written = BTreeSet::new();
    for (at, (_, path)) in journals.iter().enumerate() {
        // A power failure can tear the writes after the last sync in any order, and each put ends with a sync. So a bad batch is
        // damage if a later put has ended: the mark names that put, or another write follows it.
        let (mut has_put, mut was_synced) = (false, false);
        let is_torn = files::each_batch(&files::read_journal(path)?, |items, follows_damage| {
            written.extend(items.iter().map(|item| item.keyspace));
            let entries = items.iter().filter_map(|item| match item.key[..] {
                [kind, ref block @ ..] if kind == Kind::Entry as u8 => block.try_into().ok(),
                _ => None,
            });
            let block = entries.map(u64::from_be_bytes).max();
            let block = block.filter(|_| follows_damage);
            was_synced |= has_put || block.is_some_and(|block| block <= marked);
            has_put |= block.is_some();
        });
        if was_synced || is_torn && at + 1 < journals.len() {
            return damaged(path);
        }
    }
    for keyspace in keyspaces.iter().filter(|it| it.is_dir()) {
        keep_if_used(keyspace, &written)?;
    }
    Ok(())
}

/// Gives a keyspace that has data and lacks the file `current` an empty one. `written` are the keyspaces in the journals.
///
/// The tree takes a keyspace without that file for an interrupted creation, and deletes it. With an empty file the tree refuses
/// to open instead. It still completes an interrupted removal, because it has deleted the name of that keyspace first.
fn keep_if_used(keyspace: &Path, written: &BTreeSet<u64>) -> io::Result<()> {
    let current = keyspace.join("current");
    if current.try_exists()? {
        return Ok(());
    }
    let id = keyspace
        .file_name()
        .and_then(|it| it.to_str()?.parse().ok());
    let mut is_used = id.is_some_and(|id: u64| written.contains(&id));
    for folder in ["tables", "blobs"] {
        is_used |= !files::list(&keyspace.join(folder))?.is_empty();
    }
    if is_used {
        tracing::warn!(file = %current.display(), "a file of the store is missing");
        File::create_new(current)?;
    }
    Ok(())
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
