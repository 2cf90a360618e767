//! The ordered table that holds all state: an LSM tree in the server, and a map in tests.

use crate::{Result, is_present};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

/// Receives a key and its value, and returns whether the scan should continue.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<bool>;

pub trait Table {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Visits the keys from `first` up to, but not including, `end`, in order. `first` is less than `end`.
    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()>;

    /// Like [`Table::scan`], but may leave out entries that are not [present](crate::is_present).
    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.scan(first, end, visit)
    }
}

/// A table whose reads see its earlier writes.
pub trait TableMut: Table {
    fn put(&mut self, key: Vec<u8>, value: &[u8]);

    fn remove(&mut self, key: Vec<u8>);

    /// Lets the table write out the changes so far, to bound its memory. Only the import of a snapshot calls this.
    fn spill(&mut self) -> Result<()> {
        Ok(())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryTable(pub BTreeMap<Vec<u8>, Bytes>);

impl Table for MemoryTable {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        for (key, value) in self.0.range::<[u8], _>((Included(first), Excluded(end))) {
            if !visit(key, value)? {
                break;
            }
        }
        Ok(())
    }

    /// Leaves out all that it may, so that the model notices a caller that needs more.
    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.scan(first, end, &mut |key, value| match is_present(key, value) {
            true => visit(key, value),
            false => Ok(true),
        })
    }
}

impl TableMut for MemoryTable {
    fn put(&mut self, key: Vec<u8>, value: &[u8]) {
        self.0.insert(key, Bytes::copy_from_slice(value));
    }

    fn remove(&mut self, key: Vec<u8>) {
        self.0.remove(&key);
    }
}
