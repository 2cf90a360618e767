//! The items of the store in memory: a persistent ordered map of pages.
//!
//! A page packs neighbouring items in the [bytes of a snapshot](crate::item). So a small item takes little more memory than its
//! key and value, and a snapshot is saved and loaded by copying pages, without an allocation or a search for each key.

mod directory;

use crate::item::{Head, Item};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use directory::{Directory, Position};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

/// A page of several items is split beyond this length: it is searched from its beginning.
const PAGE_BYTES: usize = if cfg!(test) { 96 } else { 2048 };

/// Longer values stay outside of their page, shared with the log and with responses.
const INLINE_BYTES_MAX: usize = PAGE_BYTES / 4;

/// Items in the order of their keys. A clone takes constant time, and shares pages until they change.
#[derive(Clone, Default)]
pub(crate) struct Pages {
    /// No page is empty. Each is filed under a lower bound of its keys, above all keys of the page before.
    pages: Directory<Arc<Page>>,
    len: usize,
}

#[derive(Clone, Default)]
struct Page {
    /// Head, key and, unless it is long, value of each item.
    packed: Vec<u8>,
    /// The long values, in the order of their items.
    long: Vec<Bytes>,
}

/// The place of an item in both parts of a page; empty where an item would be inserted.
struct Place {
    packed: Range<usize>,
    long: Range<usize>,
}

/// An item within its page.
struct Slot<'a> {
    head: Head,
    key: &'a [u8],
    place: Place,
}

fn is_long(head: Head) -> bool {
    head.value > INLINE_BYTES_MAX
}

fn packed_bytes(head: Head) -> usize {
    Head::BYTES + if is_long(head) { head.key } else { head.rest() }
}

impl Page {
    fn slots(&self) -> impl Iterator<Item = Slot<'_>> {
        let (mut at, mut long) = (0, 0);
        std::iter::from_fn(move || {
            let mut rest = &self.packed[at..];
            let head = Head::load(&mut rest)?;
            let place = Place {
                packed: at..at + packed_bytes(head),
                long: long..long + usize::from(is_long(head)),
            };
            (at, long) = (place.packed.end, place.long.end);
            let key = &rest[..head.key];
            Some(Slot { head, key, place })
        })
    }

    /// A copy: a slice would keep the page in memory.
    fn item(&self, Slot { head, place, .. }: Slot<'_>) -> Item {
        let inline = &self.packed[place.packed][Head::BYTES..];
        let mut item = head.item(Bytes::copy_from_slice(inline));
        if let [value] = &self.long[place.long] {
            item.value = value.clone();
        }
        item
    }

    /// The item of `key`, or the place for one.
    fn search(&self, key: &[u8]) -> Result<Slot<'_>, Place> {
        let (at, long) = match self.slots().find(|slot| slot.key >= key) {
            Some(slot) if slot.key == key => return Ok(slot),
            Some(Slot { place, .. }) => (place.packed.start, place.long.start),
            None => (self.packed.len(), self.long.len()),
        };
        Err(Place {
            packed: at..at,
            long: long..long,
        })
    }

    /// Makes `range` as long as `bytes`, for the caller to fill.
    fn resize(&mut self, range: Range<usize>, bytes: usize) -> &mut [u8] {
        let (before, end) = (self.packed.len(), range.start + bytes);
        let after = before - range.len() + bytes;
        if after != before {
            self.packed.reserve_exact(after.saturating_sub(before));
            self.packed.resize(after.max(before), 0);
            self.packed.copy_within(range.end..before, end);
            self.packed.truncate(after);
            self.packed.shrink_to_fit();
        }
        &mut self.packed[range.start..end]
    }

    fn write(&mut self, place: Place, key: &[u8], value: &Bytes, revision: u64) {
        let head = Head::of(key, value, revision);
        let long = is_long(head).then(|| value.clone());
        let mut out = self.resize(place.packed, packed_bytes(head));
        head.save(&mut out);
        out.put_slice(key);
        if long.is_none() {
            out.put_slice(value);
        }
        self.long.splice(place.long, long);
    }

    /// The second half of a page that is too long.
    fn split(&mut self) -> Option<Page> {
        if self.packed.len() <= PAGE_BYTES {
            return None;
        }
        let is_second = |slot: &Slot<'_>| slot.place.packed.end > self.packed.len() / 2;
        let place = self.slots().skip(1).find(is_second)?.place;
        let second = Page {
            packed: self.packed.split_off(place.packed.start),
            long: self.long.split_off(place.long.start),
        };
        self.packed.shrink_to_fit();
        Some(second)
    }
}

impl Pages {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Item> {
        let page = self.pages.get(self.pages.find(key)?);
        Some(page.item(page.search(key).ok()?))
    }

    /// The items from `start` on.
    pub(crate) fn from<'a>(&'a self, start: &'a [u8]) -> impl Iterator<Item = Item> + 'a {
        let first = self.pages.find(start).unwrap_or_default();
        self.pages.values(first).flat_map(move |page| {
            let slots = page.slots().skip_while(move |slot| slot.key < start);
            slots.map(|slot| page.item(slot))
        })
    }

    /// Returns whether the key existed.
    pub(crate) fn insert(&mut self, key: &[u8], value: &Bytes, revision: u64) -> bool {
        let position = self.pages.find(key).unwrap_or_else(|| {
            self.pages.insert(&[], Arc::default());
            Position::default()
        });
        let page = Arc::make_mut(self.pages.get_mut(position));
        let found = page.search(key).map(|slot| slot.place);
        let existed = found.is_ok();
        let (Ok(place) | Err(place)) = found;
        page.write(place, key, value, revision);
        if let Some(second) = page.split() {
            self.add(second);
        }
        self.len += usize::from(!existed);
        existed
    }

    /// Returns whether the key existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(position) = self.pages.find(key) else {
            return false;
        };
        let page = self.pages.get(position);
        let Ok(Slot { place, .. }) = page.search(key) else {
            return false;
        };
        if place.packed.len() == page.packed.len() {
            self.pages.remove(position);
        } else {
            let page = Arc::make_mut(self.pages.get_mut(position));
            page.resize(place.packed, 0);
            page.long.drain(place.long);
        }
        self.len -= 1;
        true
    }

    /// Files a page under its first key, unless it is empty.
    fn add(&mut self, page: Page) {
        let page = Arc::new(page);
        if let Some(first) = page.slots().next() {
            self.pages.insert(first.key, page.clone());
        }
    }

    fn all(&self) -> impl Iterator<Item = &Page> {
        self.pages.values(Position::default()).map(Arc::as_ref)
    }

    pub(crate) fn save(&self, out: &mut BytesMut) {
        let bytes =
            |page: &Page| page.packed.len() + page.long.iter().map(Bytes::len).sum::<usize>();
        out.reserve(self.all().map(bytes).sum());
        self.write_saved(|bytes| out.put_slice(bytes));
    }

    /// Passes the bytes of [`Pages::save`] to `write`, in pieces whose boundaries differ between replicas.
    pub(crate) fn write_saved(&self, mut write: impl FnMut(&[u8])) {
        for page in self.all() {
            let mut saved = 0;
            let long = page.slots().filter(|slot| is_long(slot.head));
            for (value, Slot { place, .. }) in page.long.iter().zip(long) {
                write(&page.packed[saved..place.packed.end]);
                write(value);
                saved = place.packed.end;
            }
            write(&page.packed[saved..]);
        }
    }

    /// `None` unless `bytes` are whole items with ascending keys.
    pub(crate) fn load(mut bytes: impl Buf) -> Option<Pages> {
        let (mut pages, mut page) = (Pages::default(), Page::default());
        let mut last_key = Vec::new();
        while bytes.has_remaining() {
            let mut raw = [0; Head::BYTES];
            bytes.try_copy_to_slice(&mut raw).ok()?;
            let head = Head::load(&mut &raw[..]).filter(|head| head.rest() <= bytes.remaining())?;
            // Full pages would all be split by the next writes.
            if page.packed.len() + packed_bytes(head) > PAGE_BYTES * 3 / 4 {
                pages.add(page.clone());
                page.packed.clear();
                page.long.clear();
            }
            page.packed.extend_from_slice(&raw);
            let at = page.packed.len();
            page.packed
                .put((&mut bytes).take(packed_bytes(head) - Head::BYTES));
            if is_long(head) {
                page.long.push(bytes.copy_to_bytes(head.value));
            }
            let key = &page.packed[at..][..head.key];
            if pages.len > 0 && *key <= *last_key {
                return None;
            }
            key.clone_into(&mut last_key);
            pages.len += 1;
        }
        pages.add(page);
        Some(pages)
    }
}

/// Equality, hash and debug output are those of the items: page boundaries differ between replicas.
impl PartialEq for Pages {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.from(&[]).eq(other.from(&[]))
    }
}

impl Eq for Pages {}

impl Hash for Pages {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.from(&[]).for_each(|item| item.hash(state));
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = |item: Item| (item.key, (item.value, item.revision));
        f.debug_map().entries(self.from(&[]).map(entry)).finish()
    }
}

#[cfg(test)]
mod tests;
