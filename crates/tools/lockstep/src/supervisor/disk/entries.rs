//! The unsynced changes of directories.
//!
//! Each change is a list of moves between places, so one function undoes them all. A new file comes from the trash, and a
//! removed one goes there.

use super::Stamp;
use crate::supervisor::Result;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

/// A name in a directory. It stays valid when the directory is renamed.
#[derive(Clone)]
pub(in crate::supervisor) struct Place {
    directory: Rc<File>,
    inode: u64,
    name: OsString,
}

impl PartialEq for Place {
    fn eq(&self, other: &Self) -> bool {
        (self.inode, &self.name) == (other.inode, &other.name)
    }
}

impl Place {
    fn directory(&self) -> PathBuf {
        format!("/proc/thread-self/fd/{}", self.directory.as_raw_fd()).into()
    }

    pub(in crate::supervisor) fn path(&self) -> PathBuf {
        self.directory().join(&self.name)
    }

    /// The space that the removal of the file here would free.
    pub(in crate::supervisor) fn allocated_bytes(&self) -> u64 {
        let file = self.path().symlink_metadata().ok();
        let last_name = file.filter(|it| it.is_file() && it.nlink() == 1);
        last_name.map_or(0, |it| 512 * it.blocks())
    }
}

/// A place in the trash, which is emptied when this is dropped.
pub(in crate::supervisor) struct Kept(Place);

impl Drop for Kept {
    fn drop(&mut self) {
        // Usually nothing is there.
        let _ = fs::remove_file(self.0.path()).or_else(|_| fs::remove_dir_all(self.0.path()));
    }
}

pub(super) struct Change {
    pub(super) stamp: Stamp,
    /// The entry whose directory must be synced.
    entry: Place,
    moves: Vec<[Place; 2]>,
    _trash: Option<Kept>,
}

impl Change {
    fn undo(&self) {
        for [from, to] in self.moves.iter().rev() {
            // This fails if the directory has been removed for good, and then the file is gone too.
            let _ = fs::rename(to.path(), from.path());
        }
    }

    pub(super) fn redo(&self) {
        for [from, to] in &self.moves {
            let _ = fs::rename(from.path(), to.path());
        }
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        self.moves.iter().flatten()
    }

    pub(super) fn is_below(&self, root: &Path) -> bool {
        fs::read_link(self.entry.directory()).is_ok_and(|path| path.starts_with(root))
    }
}

pub(super) struct Entries {
    /// The oldest first.
    changes: Vec<Change>,
    /// Places share one descriptor for each directory.
    directories: BTreeMap<u64, Weak<File>>,
    trash: Place,
    last_name: u64,
}

impl Entries {
    pub(super) fn new(trash: &Path) -> Result<Self> {
        Ok(Entries {
            changes: Vec::new(),
            directories: BTreeMap::new(),
            trash: Place {
                directory: Rc::new(File::open(trash)?),
                inode: trash.metadata()?.ino(),
                name: OsString::new(),
            },
            last_name: 0,
        })
    }

    pub(super) fn place(&mut self, path: &Path, device: u64) -> Option<Place> {
        let (parent, name) = (path.parent()?, path.file_name()?.to_owned());
        let metadata = parent.metadata().ok();
        let inode = metadata
            .filter(|it| it.is_dir() && it.dev() == device)?
            .ino();
        let known = self.directories.get(&inode).and_then(Weak::upgrade);
        let directory = known.or_else(|| File::open(parent).ok().map(Rc::new))?;
        self.directories.insert(inode, Rc::downgrade(&directory));
        Some(Place {
            directory,
            inode,
            name,
        })
    }

    pub(super) fn trash(&self) -> Result<PathBuf> {
        Ok(fs::read_link(self.trash.directory())?)
    }

    fn place_in_trash(&mut self) -> Kept {
        self.last_name += 1;
        let name = self.last_name.to_string().into();
        Kept(Place {
            name,
            ..self.trash.clone()
        })
    }

    pub(super) fn keep(&mut self, place: &Place) -> Option<Kept> {
        let kept = self.place_in_trash();
        match place.path().symlink_metadata().ok()?.is_dir() {
            // A directory has no hard links, but only an empty one can be replaced.
            true => fs::create_dir(kept.0.path()).ok()?,
            false => fs::hard_link(place.path(), kept.0.path()).ok()?,
        }
        Some(kept)
    }

    pub(super) fn created(&mut self, place: Place, stamp: Stamp) {
        let kept = self.place_in_trash();
        self.record(
            stamp,
            place.clone(),
            vec![[kept.0.clone(), place]],
            Some(kept),
        );
    }

    pub(super) fn remove(&mut self, place: Place, stamp: Stamp) -> Result<()> {
        let kept = self.place_in_trash();
        fs::rename(place.path(), kept.0.path())?;
        self.record(
            stamp,
            place.clone(),
            vec![[place, kept.0.clone()]],
            Some(kept),
        );
        Ok(())
    }

    pub(super) fn renamed(&mut self, from: Place, to: Place, replaced: Option<Kept>, stamp: Stamp) {
        let first = replaced.iter().map(|kept| [to.clone(), kept.0.clone()]);
        let moves = Vec::from_iter(first.chain([[from, to.clone()]]));
        self.record(stamp, to, moves, replaced);
    }

    fn record(&mut self, stamp: Stamp, entry: Place, moves: Vec<[Place; 2]>, trash: Option<Kept>) {
        let change = Change {
            stamp,
            entry,
            moves,
            _trash: trash,
        };
        // If a test replaces a host's files, that host's power failure must not bring the old ones back.
        self.settle(|old| {
            old.stamp.host != stamp.host
                && old.places().any(|it| change.places().any(|new| new == it))
        });
        self.changes.push(change);
    }

    /// The name in the latest unsynced change of a directory.
    pub(super) fn latest_name(&self, inode: u64) -> Option<&OsStr> {
        let change = self.changes.iter().rfind(|it| it.entry.inode == inode)?;
        Some(&change.entry.name)
    }

    pub(super) fn sync(&mut self, inode: u64, covered: u64) {
        self.settle(|change| change.entry.inode == inode && change.stamp.number <= covered);
    }

    /// Makes changes durable, and with them all earlier changes of the same names, without which they could not have happened.
    pub(super) fn settle(&mut self, is_durable: impl Fn(&Change) -> bool) {
        let mut pinned: Vec<Place> = Vec::new();
        for index in (0..self.changes.len()).rev() {
            let change = &self.changes[index];
            if is_durable(change) || change.places().any(|place| pinned.contains(place)) {
                pinned.extend(self.changes.remove(index).moves.into_iter().flatten());
            }
        }
    }

    /// Undoes the selected changes after a drawn one, as a journal that ends early does. Returns them, the oldest first.
    pub(super) fn lose(
        &mut self,
        is_selected: impl Fn(&Change) -> bool,
        dice: &mut Rng,
    ) -> Vec<Change> {
        let selected = Vec::from_iter(self.changes.extract_if(.., |change| is_selected(change)));
        let survivors = if dice.bool() {
            0
        } else {
            dice.usize(..=selected.len())
        };
        let undone = Vec::from_iter(selected.into_iter().skip(survivors));
        undone.iter().rev().for_each(Change::undo);
        undone
    }
}
