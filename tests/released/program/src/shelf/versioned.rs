//! A store with migrations, which keeps only its last answer on disk.

use super::{Contents, Shelf};
use crate::anywhere::{Balance, Entry, credit};
use crate::versions::VERSION;
use quorate::stored::{Batch, Checksum, Migration, Store, StoreError};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A migration credits this amount times its version.
pub const BONUS: u64 = 100;

pub struct Versioned(Shelf);

impl Versioned {
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        Shelf::open(dir).map(Versioned)
    }
}

impl Store for Versioned {
    type Command = Entry;
    type Response = Balance;
    type Reader = Arc<Contents>;

    fn version() -> u16 {
        VERSION.load(Ordering::SeqCst)
    }

    fn required_version(_: &Entry) -> u16 {
        1
    }

    fn migration(version: u16) -> Option<Migration<Self>> {
        let command = credit("anna", BONUS * u64::from(version));
        Some(Migration::new(command, |_| Ok(())))
    }

    fn stores_all_answers() -> bool {
        false
    }

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        self.0.notes()
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let mut next = Contents::clone(&self.0.contents);
        let notes = batch.run(|_, entry| {
            if let Entry::Credit(account, amount) = entry {
                *next.accounts.entry(account).or_default() += amount;
            }
            Ok(Balance(next.accounts.values().sum()))
        })?;
        for (key, value) in notes {
            match value {
                Some(value) => next.notes.insert(key, value),
                None => next.notes.remove(&key),
            };
        }
        self.0.contents = Arc::new(next);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.0.sync()
    }

    fn reader(&mut self) -> Result<Self::Reader, StoreError> {
        self.0.reader()
    }

    fn export(reader: &Self::Reader, dir: &Path) -> Result<(), StoreError> {
        Shelf::export(reader, dir)
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        self.0.import(dir)
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        Ok(None)
    }
}
