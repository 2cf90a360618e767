//! The application's store, a list of numbers, and the disk that holds it.

use quorate_replicated::Index;
use quorate_stored::{Measured, Notes};
use std::fmt;

/// A command, which appends a number that no other command has, or a response, which is the length of the list.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Number(pub(crate) u32);

impl Measured for Number {
    fn size_bytes(&self) -> usize {
        size_of::<u32>()
    }
}

impl fmt::Debug for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One version of a store.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Store {
    pub(crate) list: Vec<Number>,
    pub(crate) notes: Notes<Number>,
}

impl Store {
    /// The store of a founder at its first start.
    pub(crate) fn initial() -> Self {
        Store {
            list: Vec::new(),
            notes: Notes::new(Index(0), []),
        }
    }

    pub(crate) fn len(&self) -> Number {
        Number(self.list.len() as u32)
    }

    pub(crate) fn append(&mut self, command: Number) -> Number {
        self.list.push(command);
        self.len()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answers = Vec::from_iter(self.notes.answers().map(|answer| answer.index));
        let (list, index) = (&self.list, self.notes.applied());
        write!(f, "{list:?} through {index}, answers of {answers:?}")
    }
}

/// The index of a store; 0 if it has no notes.
pub(crate) fn index_of(store: Option<&Store>) -> Index {
    store.map_or(Index(0), |store| store.notes.applied())
}

/// The disk of one store. It is independent of the disk of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StoreDisk {
    /// The version of the last sync; `None` for an empty store without notes.
    pub(crate) durable: Option<Store>,
    /// The versions since then, oldest first. Any of them may survive a crash.
    unsynced: Vec<Store>,
    /// After the store was lost, the marker up to which it may lack commands. Otherwise 0.
    pub(crate) lost_through: Index,
}

impl StoreDisk {
    pub(crate) fn new(durable: Option<Store>, marker: Index) -> Self {
        let lacks_commands = index_of(durable.as_ref()) < marker;
        StoreDisk {
            lost_through: if lacks_commands { marker } else { Index(0) },
            durable,
            unsynced: Vec::new(),
        }
    }

    /// The disk of a member whose marker is not known until it starts again.
    pub(crate) fn replaced_by(store: Option<Store>) -> Self {
        StoreDisk::new(store, Index(u64::MAX))
    }

    pub(crate) fn durable_index(&self) -> Index {
        index_of(self.durable.as_ref())
    }

    /// The versions that a start may find.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Option<&Store>> {
        std::iter::once(self.durable.as_ref()).chain(self.unsynced.iter().map(Some))
    }

    pub(crate) fn write(&mut self, version: Store) {
        self.unsynced.push(version);
    }

    pub(crate) fn sync(&mut self) {
        if let Some(latest) = self.unsynced.drain(..).next_back() {
            self.durable = Some(latest);
        }
        if self.durable_index() >= self.lost_through {
            self.lost_through = Index(0);
        }
    }

    /// A member with this `marker` has started on the version `found`. Later versions are lost. The version itself is
    /// not durable yet, because it may have survived only in the operating system's cache.
    pub(crate) fn open(&mut self, found: Option<&Store>, marker: Index) {
        let position = self.versions().position(|version| version == found);
        match position {
            Some(kept) => self.unsynced.truncate(kept),
            None => *self = StoreDisk::replaced_by(found.cloned()),
        }
        self.lost_through = self.lost_through.min(marker);
    }
}
