//! An item of the store, and its bytes in snapshots of members and in backup files.
//!
//! ```text
//! offset  bytes  an item; all numbers little-endian
//!      0      4  length of the key
//!      4      4  length of the value
//!      8      8  revision
//!     16         key, value
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// The maximum length of a value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// A value and the write that set it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Item {
    pub key: Bytes,
    pub value: Bytes,
    /// The index in the log of the write that set it: grows with every write.
    pub revision: u64,
}

pub(crate) fn save_item(item: &Item, out: &mut BytesMut) {
    Head::of(&item.key, &item.value, item.revision).save(out);
    out.put_slice(&item.key);
    out.put_slice(&item.value);
}

/// The lengths of key and value, and the revision: the first bytes of an item.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) key: usize,
    pub(crate) value: usize,
    revision: u64,
}

impl Head {
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn of(key: &[u8], value: &[u8], revision: u64) -> Head {
        Head {
            key: key.len(),
            value: value.len(),
            revision,
        }
    }

    pub(crate) fn save(self, out: &mut impl BufMut) {
        // Commands are checked: keys and values are far shorter than that.
        out.put_u32_le(self.key as u32);
        out.put_u32_le(self.value as u32);
        out.put_u64_le(self.revision);
    }

    #[inline]
    pub(crate) fn load(bytes: &mut impl Buf) -> Option<Head> {
        Some(Head {
            key: bytes.try_get_u32_le().ok()? as usize,
            value: bytes.try_get_u32_le().ok()? as usize,
            revision: bytes.try_get_u64_le().ok()?,
        })
    }

    /// The head without key and value that precedes an item with a lease in a backup. `at_ms` counts from 1970.
    pub(crate) fn of_expiry(at_ms: u64) -> Head {
        Head {
            key: u32::MAX as usize,
            value: 0,
            revision: at_ms,
        }
    }

    /// The inverse of [`Head::of_expiry`].
    pub(crate) fn expiry_ms(self) -> Option<u64> {
        (self.key == u32::MAX as usize).then_some(self.revision)
    }

    /// Whether the store takes a key and a value of these lengths.
    pub(crate) fn is_valid(self) -> bool {
        self.key <= KEY_BYTES_MAX && self.value <= VALUE_BYTES_MAX
    }

    /// The length of key and value together.
    pub(crate) fn rest(self) -> usize {
        self.key.saturating_add(self.value)
    }

    /// The item whose key and value are `both`, of [that length](Head::rest).
    pub(crate) fn item(self, mut both: Bytes) -> Item {
        Item {
            key: both.split_to(self.key),
            value: both,
            revision: self.revision,
        }
    }
}

pub(crate) fn load_item(bytes: &mut Bytes) -> Option<Item> {
    let head = Head::load(bytes)?;
    if head.rest() > bytes.len() {
        return None;
    }
    // A copy: a slice would keep the whole snapshot in memory.
    let both = Bytes::copy_from_slice(&bytes.split_to(head.rest()));
    Some(head.item(both))
}
