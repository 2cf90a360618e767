//! Opens a database, after checking the files whose damage would make fjall delete intact data.

use super::anew::write_journal_anew;
use super::directory::{
    KEYSPACES, LOCK, Lock, VERSION, entries, first_byte, journals, open_fjall, sync_keyspaces,
};
use super::errors::{Failure, damaged, explain};
use super::formats::{CURRENT, each_batch, is_list_intact, lists_blobs, read_journal};
use super::options::{CATALOG, open_database};
use fjall::{Database, DatabaseBuilder, Error, Keyspace, KeyspaceCreateOptions};
use quorate_process::disk::sync_dir;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Makes a store's own settings of its database.
pub type Configure<'a> = &'a dyn Fn(DatabaseBuilder<Database>) -> DatabaseBuilder<Database>;

/// The name of a keyspace, and the options with which it is created.
pub type Named<'a> = (&'a str, fn() -> KeyspaceCreateOptions);

/// Opens or creates the database in `dir` with its permanent `keyspaces`, and returns what `load` makes of them.
///
/// `load` must refuse a database that lacks writes that the store cannot do without, because a journal may have lost its end. It
/// is called again if it fails and the newest journal ends with a torn write, which is then cut off. Existing keyspaces get the
/// policies for filters, indexes and compaction with which they would be created now; those that are not among `keyspaces` get the
/// ones of [`keyspace_options`](super::keyspace_options).
///
/// # Errors
///
/// If the database is in use, is [damaged](super::damage), or cannot be read or written, or if `load` fails. A database that has
/// data and lacks one of `keyspaces` is damaged.
pub fn open<T, E: Failure, const N: usize>(
    dir: &Path,
    configure: Configure<'_>,
    keyspaces: [Named<'_>; N],
    mut load: impl FnMut(Database, [Keyspace; N]) -> Result<T, E>,
) -> Result<T, E> {
    let attempt = || match open_once(dir, configure, &keyspaces) {
        Ok((database, opened)) => load(database, std::array::from_fn(|at| opened[at].clone())),
        Err(Error::Locked) => Err(E::in_use(dir)),
        Err(error) => Err(error.into()),
    };
    let opened = check_files(dir).and_then(|()| Ok(open_fjall(dir, attempt)?));
    let opened = opened.unwrap_or_else(|error| Err(error.into()));
    opened.map_err(|error| explain(dir, error))
}

fn open_once(
    dir: &Path,
    configure: Configure<'_>,
    keyspaces: &[Named<'_>],
) -> fjall::Result<(Database, Vec<Keyspace>)> {
    let has_data = has_data(dir)?;
    let database = open_database(dir, configure, keyspaces);
    let database = database.map_err(|error| match error.io() {
        Some(source) if source.kind() == ErrorKind::NotFound => damaged("a file is missing"),
        _ => error,
    })?;
    write_journal_anew(dir)?;
    let mut opened = Vec::new();
    for &(name, options) in keyspaces {
        if has_data && !database.keyspace_exists(name) {
            return Err(damaged(format!("the keyspace `{name}` is missing")));
        }
        opened.push(create_keyspace(&database, name, options)?);
    }
    Ok((database, opened))
}

/// Opens a keyspace, creating it if it is missing, and makes its name durable.
///
/// # Errors
///
/// If its files cannot be written or synced.
pub fn create_keyspace(
    database: &Database,
    name: &str,
    options: fn() -> KeyspaceCreateOptions,
) -> fjall::Result<Keyspace> {
    let keyspace = database.keyspace(name, options)?;
    let dir = keyspace.path().ancestors().nth(2);
    dir.map_or(Ok(()), sync_keyspaces)?;
    Ok(keyspace)
}

/// Replaces the journals of a closed database by an empty one, and with them the deleted data that they still hold. fjall itself
/// begins a new journal only after 64 MB. All keyspaces must have been flushed after the last write.
///
/// # Errors
///
/// If the database is in use, or the directory cannot be written. It can still be opened then.
#[doc(hidden)]
pub fn replace_journals(dir: &Path) -> fjall::Result<()> {
    let _lock = Lock::try_take(dir)?.ok_or(Error::Locked)?;
    let old = journals(dir)?;
    let next = old.last().map_or(0, |(number, _)| number + 1);
    File::create_new(dir.join(format!("{next}.jnl")))?.sync_all()?;
    sync_dir(dir)?;
    // After a crash, the remaining journals must have consecutive numbers.
    for (_, path) in old {
        std::fs::remove_file(path)?;
        sync_dir(dir)?;
    }
    Ok(())
}

/// Whether anything was written. That happens only after the permanent keyspaces are durable.
fn has_data(dir: &Path) -> io::Result<bool> {
    for (_, journal) in journals(dir)? {
        if first_byte(&journal)?.is_some() {
            return Ok(true);
        }
    }
    for keyspace in entries(&dir.join(KEYSPACES))? {
        if keyspace.is_dir() && !keyspace.ends_with(CATALOG) && has_files(&keyspace)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_files(keyspace: &Path) -> io::Result<bool> {
    let has_some = |folder| entries(&keyspace.join(folder)).map(|it| !it.is_empty());
    Ok(has_some("tables")? || has_some("blobs")?)
}

fn check_files(dir: &Path) -> fjall::Result<()> {
    let mut keyspaces = entries(&dir.join(KEYSPACES))?;
    keyspaces.retain(|it| it.is_dir());
    if first_byte(&dir.join(VERSION))?.is_none() {
        return match keyspaces.is_empty() {
            // The database is new, or its creation was interrupted.
            true => Ok(()),
            false => Err(damaged("the store has lost the file version")),
        };
    }
    // Without its catalog, fjall would delete all keyspaces as unknown.
    if !dir.join(KEYSPACES).join(CATALOG).try_exists()? && has_data(dir)? {
        return Err(damaged("the folder keyspaces/0 is missing"));
    }
    for keyspace in &keyspaces {
        refuse_foreign_files(keyspace)?;
        // fjall would delete the tables that a wrong list lacks. It reports by itself a list that it cannot read.
        if matches!(is_list_intact(keyspace), Ok(false)) {
            let place = keyspace.display();
            return Err(damaged(format!("a checksum does not match in {place}")));
        }
        keep_if_used(dir, keyspace)?;
        // fjall notices missing files of values only if their folder exists. Otherwise it panics at the first read of one.
        let blobs = keyspace.join("blobs");
        if !blobs.try_exists()? && matches!(lists_blobs(keyspace), Ok(true)) {
            std::fs::create_dir(blobs)?;
        }
    }
    // The file has no contents, but fjall does not create it again.
    let mut options = File::options();
    options.create(true).append(true).open(dir.join(LOCK))?;
    Ok(())
}

/// fjall panics or reports damage at a name that is not a number, such as that of a copy or of a file that NFS has left behind.
/// The data is intact, so the error must not be damage, for which stores are given up.
fn refuse_foreign_files(keyspace: &Path) -> io::Result<()> {
    let is_foreign = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // fjall skips these files of macOS.
        let is_skipped = path.is_file() && (name == ".DS_Store" || name.starts_with("._"));
        !is_skipped && name.parse::<u64>().is_err()
    };
    let mut paths = vec![keyspace.to_owned()];
    for folder in ["tables", "blobs"] {
        paths.extend(entries(&keyspace.join(folder))?);
    }
    paths.into_iter().find(is_foreign).map_or(Ok(()), |path| {
        let path = path.display();
        Err(io::Error::other(format!(
            "{path} does not belong to the store; move it away"
        )))
    })
}

/// Gives a keyspace that has data and lacks the file `current` an empty one.
///
/// fjall takes a keyspace without that file for an interrupted creation, and deletes it. With an empty file it refuses to open
/// instead. It still completes an interrupted removal, because it has deleted the name of that keyspace first.
fn keep_if_used(dir: &Path, keyspace: &Path) -> io::Result<()> {
    let current = keyspace.join(CURRENT);
    if !current.try_exists()? && (has_files(keyspace)? || is_in_journal(dir, keyspace)?) {
        tracing::warn!(file = %current.display(), "a file of the store is missing");
        File::create_new(current)?;
    }
    Ok(())
}

fn is_in_journal(dir: &Path, keyspace: &Path) -> io::Result<bool> {
    let name = keyspace.file_name().and_then(|it| it.to_str());
    let (id, mut is_found) = (name.and_then(|it| it.parse().ok()), false);
    for (_, journal) in journals(dir)? {
        each_batch(&read_journal(&journal)?, &mut |items, _| {
            is_found |= items.iter().any(|item| Some(item.keyspace) == id);
        });
    }
    Ok(is_found)
}
