//! The file `epochs.json`, which maps ledger numbers to positions of the store.
//!
//! With it, a node that was down is sent only the traces that were stored meanwhile. The promise is: every revision
//! that this store has for ledger `n` or a later one is at or after [`Epochs::position`] of `n`.

use crate::checked;
use quorate_ledger::LedgerId;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "epochs.json";

/// Beyond this many entries the oldest are merged, which only makes listings longer.
const ENTRIES_MAX: usize = 1024;

/// The contents of the file.
pub struct Epochs {
    path: PathBuf,
    /// Ascending pairs. The position holds for the ledgers above that of the previous pair, up to this one.
    entries: Vec<(LedgerId, u64)>,
}

impl Epochs {
    /// Reads or creates the file. `end` is the store's present position. If the file is missing or damaged although the store
    /// `has_revisions` of some ledger, every listing covers the whole store.
    pub fn open(dir: &Path, has_revisions: bool, end: u64) -> io::Result<Self> {
        let path = dir.join(FILE);
        let saved = checked::read(&path).ok();
        let unknown = has_revisions.then_some((LedgerId(u64::MAX), 0));
        let mut entries: Vec<(LedgerId, u64)> = saved.unwrap_or_else(|| Vec::from_iter(unknown));
        // The store's positions fall back when it is opened after its latest puts have expired or failed.
        entries
            .iter_mut()
            .for_each(|(_, position)| *position = end.min(*position));
        let mut epochs = Epochs {
            path,
            entries: Vec::new(),
        };
        epochs.save(entries)?;
        Ok(epochs)
    }

    /// The highest ledger for which the store may have revisions.
    pub(crate) fn latest(&self) -> LedgerId {
        self.entries
            .last()
            .map(|(ledger, _)| *ledger)
            .unwrap_or_default()
    }

    /// Where the revisions of `since` and later ledgers begin; `None` if there are none.
    pub fn position(&self, since: LedgerId) -> Option<u64> {
        let first = self.entries.iter().find(|(ledger, _)| *ledger >= since);
        match since {
            LedgerId(0) => Some(0),
            _ => first.map(|(_, position)| *position),
        }
    }

    /// Records durably that the store may have revisions of `ledger`, or of an earlier one, from `position` on.
    ///
    /// The position is usually the store's end. It is an earlier one if the store has a revision already that now counts
    /// for `ledger` as well, because that ledger has adopted it.
    pub fn note(&mut self, ledger: LedgerId, position: u64) -> io::Result<()> {
        if self.position(ledger).is_some_and(|known| known <= position) {
            return Ok(());
        }
        let mut entries = self.entries.clone();
        let at = entries.partition_point(|(known, _)| *known < ledger);
        if entries.get(at).is_none_or(|(known, _)| *known != ledger) {
            entries.insert(at, (ledger, position));
        }
        for (_, known) in &mut entries[..=at] {
            *known = position.min(*known);
        }
        if entries.len() > ENTRIES_MAX {
            entries[1].1 = entries[0].1;
            entries.remove(0);
        }
        self.save(entries)
    }

    fn save(&mut self, entries: Vec<(LedgerId, u64)>) -> io::Result<()> {
        checked::write(&self.path, &entries)?;
        self.entries = entries;
        Ok(())
    }
}
