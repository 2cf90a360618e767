//! Opening the parts of a node's data directory when they are damaged.
//!
//! Other nodes have copies, so the node continues without an operator. A store is rebuilt from its intact data. A log cannot be
//! read in part, so it moves to the folder `set-aside`, and stays there until its spans would have expired.

use crate::directory::{MARK, MEMBER};
use crate::inventory;
use quorate::protocol::storage::{Disk, OpenError, Options, RecordLog, is_unreadable};
use quorate_process::disk::{create_private_dir, sync_dir};
use quorate_trace_store::{EmbeddedStore, StoreError};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const FOLDER: &str = "set-aside";

/// Opens the store of the data directory `dir`. That of a [member](crate::is_member) is rebuilt if it is damaged. Blocks.
///
/// # Errors
///
/// See [`EmbeddedStore::open`].
#[doc(hidden)]
pub fn open_store(dir: &Path) -> Result<EmbeddedStore, StoreError> {
    let path = dir.join("store");
    match EmbeddedStore::open(&path) {
        Err(error @ StoreError::Damaged { .. }) if belongs_to_node(dir) => {
            tracing::error!(
                problem = error.without_advice(),
                "the store cannot be opened"
            );
            inventory::distrust_store(dir)?;
            EmbeddedStore::rebuild(&path)
        }
        opened => opened,
    }
}

/// Opens the log of the data directory `dir`. That of a [member](crate::is_member) is set aside if it is damaged. Blocks.
///
/// # Errors
///
/// See [`RecordLog::open`].
#[doc(hidden)]
pub fn open_log(dir: &Path, options: &Options) -> Result<RecordLog, OpenError> {
    let path = dir.join("log");
    let open = || RecordLog::open(&path, options.clone(), Disk::real());
    match open_twice(open) {
        Err(error) if is_damage(&error) && belongs_to_node(dir) => {
            let moved = inventory::distrust_log(dir)
                .and_then(|()| set_aside(dir, "log", &error.without_advice()));
            moved.map_err(|source| OpenError::Io {
                action: "setting aside",
                path: path.clone(),
                source,
            })?;
            open()
        }
        opened => opened,
    }
}

/// Whether a record log was refused for its contents, or for a bad sector.
///
/// A disk that fails as a whole gives the same error as a bad sector. No folder is set aside then, because that needs writes.
#[doc(hidden)]
pub fn is_damage(error: &OpenError) -> bool {
    matches!(error, OpenError::Damaged { .. }) || is_bad_sector(error)
}

fn is_bad_sector(error: &OpenError) -> bool {
    matches!(error, OpenError::Io { action: "reading", source, .. } if is_unreadable(source))
}

/// A read that fails only once must not cost the log.
fn open_twice(open: impl Fn() -> Result<RecordLog, OpenError>) -> Result<RecordLog, OpenError> {
    match open() {
        Err(error) if is_bad_sector(&error) => open(),
        opened => opened,
    }
}

/// Includes a node that has lost `cluster.json`. Its start must get as far as the advice for that.
fn belongs_to_node(dir: &Path) -> bool {
    crate::is_member(dir) || dir.join(MEMBER).exists()
}

/// Calls `open`, which opens the record log of a queue in this `folder` of the data directory. If that log is damaged on a
/// [member](crate::is_member), it is set aside and `open` is called again: no other node has its items, but the node's traces and
/// its vote are worth more. Blocks.
///
/// # Errors
///
/// The error of `open`.
#[doc(hidden)]
pub fn open_queue<T, E>(dir: &Path, folder: &str, open: impl Fn() -> Result<T, E>) -> Result<T, E> {
    match open() {
        Err(_) if belongs_to_node(dir) && set_queue_aside(dir, folder) => open(),
        opened => opened,
    }
}

/// Sets the queue in this `folder` of the data directory aside if it is damaged, and returns whether it has done so. Blocks.
#[doc(hidden)]
pub fn set_queue_aside(dir: &Path, folder: &str) -> bool {
    let path = dir.join(folder);
    // Queues keep no space in reserve.
    let options = Options {
        spare_bytes: 0,
        ..Options::default()
    };
    let open = || RecordLog::open(&path, options.clone(), Disk::real());
    let is_moved = path.exists()
        && open_twice(open).is_err_and(|it| {
            is_damage(&it) && set_aside(dir, folder, &it.without_advice()).is_ok()
        });
    if is_moved {
        tracing::error!("the spans that waited in `{folder}` are not delivered");
    }
    is_moved
}

/// Moves the contents of a damaged `folder` of the data directory away, and logs the `problem`. Blocks.
pub(crate) fn set_aside(dir: &Path, folder: &str, problem: &str) -> io::Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let name = format!(
        "{}-{}",
        folder.replace('/', "-"),
        now.unwrap_or_default().as_millis()
    );
    let (from, to) = (dir.join(folder), dir.join(FOLDER).join(name));
    create_private_dir(&to)?;
    for entry in fs::read_dir(&from)? {
        let name = entry?.file_name();
        if name != MARK {
            fs::rename(from.join(&name), to.join(name))?;
        }
    }
    sync_dir(&to)?;
    sync_dir(&from)?;
    let to = to.display();
    tracing::error!(
        problem,
        "the folder `{folder}` is damaged; its files have moved to {to}"
    );
    Ok(())
}

/// Deletes the folders that were set aside more than `max_age` ago, and returns the others; blocks.
pub(crate) fn expire(dir: &Path, max_age: Duration) -> Vec<PathBuf> {
    let is_deleted = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        let millis = name.and_then(|name| name.rsplit('-').next()?.parse().ok());
        let age = millis.and_then(|it| (UNIX_EPOCH + Duration::from_millis(it)).elapsed().ok());
        age > Some(max_age) && fs::remove_dir_all(path).is_ok()
    };
    let entries = fs::read_dir(dir.join(FOLDER))
        .into_iter()
        .flatten()
        .flatten();
    let mut kept = Vec::from_iter(entries.map(|it| it.path()).filter(|it| !is_deleted(it)));
    kept.sort();
    kept
}

pub(crate) fn has_any(dir: &Path) -> bool {
    dir.join(FOLDER).exists()
}
