//! The results of recent lookups. A transaction looks up its key to compare it and again to write it, and Kubernetes
//! writes the same keys again and again.

use bytes::Bytes;
use quorate_etcd_core::Result;
use std::collections::HashMap;

/// Versions, leases and the summary are shorter than this. Most of the users' values are not.
pub const VALUE_BYTES_MAX: usize = 64;
/// An estimate for the memory of an entry without its key.
pub const ENTRY_BYTES: usize = 192;
/// All entries are forgotten when they have this size.
pub const BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub struct Lookups {
    /// `None` means that the table lacks the key.
    pub values: HashMap<Vec<u8>, Option<Bytes>, ahash::RandomState>,
    bytes: usize,
}

fn is_short(value: Option<&[u8]>) -> bool {
    value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX)
}

impl Lookups {
    /// Calls `read` unless the value of `key` is known.
    pub fn get(
        &mut self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>>,
    ) -> Result<Option<Bytes>> {
        if let Some(known) = self.values.get(key) {
            return Ok(known.clone());
        }
        let value = read()?;
        if is_short(value.as_deref()) {
            if self.bytes >= BYTES_MAX {
                *self = Lookups::default();
            }
            self.bytes += key.len() + ENTRY_BYTES;
            // The original would keep a whole block of the tree in memory.
            let copy = value.as_deref().map(Bytes::copy_from_slice);
            self.values.insert(key.to_vec(), copy);
        }
        Ok(value)
    }

    /// Must be called for each change of the table.
    pub fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        if !is_short(value) {
            self.values.remove(key);
        } else if let Some(known) = self.values.get_mut(key) {
            *known = value.map(Bytes::copy_from_slice);
        }
    }
}
