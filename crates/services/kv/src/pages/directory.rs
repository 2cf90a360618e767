//! The pages by the lower bounds of their keys: a sorted list in sections, which clones share until they change.
//!
//! It finds the page of a key for writing with one search. The persistent maps of imbl and rpds need two.

use std::sync::Arc;

/// A section is split beyond this length. The first write after a clone copies one section and the list of sections.
const SECTION_MAX: usize = if cfg!(test) { 4 } else { 128 };

type Section<T> = Vec<(Arc<[u8]>, T)>;

/// No section is empty, and the bounds ascend throughout.
#[derive(Clone)]
pub(super) struct Directory<T>(Arc<Vec<Arc<Section<T>>>>);

impl<T> Default for Directory<T> {
    fn default() -> Self {
        Directory(Arc::default())
    }
}

/// The number of a section, and of an entry in it.
#[derive(Clone, Copy, Default)]
pub(super) struct Position(usize, usize);

impl<T: Clone> Directory<T> {
    /// The entry with the greatest bound that is not above `key`.
    pub(super) fn find(&self, key: &[u8]) -> Option<Position> {
        let after = self.0.partition_point(|section| *section[0].0 <= *key);
        let section = after.checked_sub(1)?;
        let after = self.0[section].partition_point(|(bound, _)| **bound <= *key);
        Some(Position(section, after - 1))
    }

    pub(super) fn get(&self, Position(section, entry): Position) -> &T {
        &self.0[section][entry].1
    }

    pub(super) fn get_mut(&mut self, Position(section, entry): Position) -> &mut T {
        &mut self.section_mut(section)[entry].1
    }

    /// The values from `position` on. The default position is the beginning.
    pub(super) fn values(&self, Position(section, entry): Position) -> impl Iterator<Item = &T> {
        let entries = self.0[section..].iter().flat_map(|section| section.iter());
        entries.skip(entry).map(|(_, value)| value)
    }

    /// Adds an entry with a new bound.
    pub(super) fn insert(&mut self, bound: &[u8], value: T) {
        let before = self.find(bound);
        let (number, entry) = before.map_or((0, 0), |Position(section, at)| (section, at + 1));
        if self.0.is_empty() {
            Arc::make_mut(&mut self.0).push(Arc::default());
        }
        let section = self.section_mut(number);
        section.insert(entry, (bound.into(), value));
        if section.len() > SECTION_MAX {
            let second = section.split_off(SECTION_MAX / 2);
            section.shrink_to_fit();
            Arc::make_mut(&mut self.0).insert(number + 1, Arc::new(second));
        }
    }

    pub(super) fn remove(&mut self, Position(section, entry): Position) {
        match self.0[section].len() {
            1 => drop(Arc::make_mut(&mut self.0).remove(section)),
            _ => drop(self.section_mut(section).remove(entry)),
        }
    }

    fn section_mut(&mut self, number: usize) -> &mut Section<T> {
        Arc::make_mut(&mut Arc::make_mut(&mut self.0)[number])
    }
}
