//! The record of what a cluster has acknowledged. Each kind of data is a map, so one comparison verifies them all.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::members) enum Data {
    /// Keys that are written once.
    Keys,
    /// Keys that are also overwritten and deleted, as are those of the next kinds.
    ChangedKeys,
    CpSpace,
    ExpiringKeys,
    ApLastWriter,
    ApMergeFields,
    ApSiblings,
    /// The state machine of the [application](crate::members::application).
    UserMachine,
    Messages,
    Registers,
    Sagas,
    /// A lock with its fencing token.
    Locks,
}

impl Data {
    pub(in crate::members) fn is_ap(self) -> bool {
        matches!(
            self,
            Data::ApLastWriter | Data::ApMergeFields | Data::ApSiblings
        )
    }

    /// Whether a write is acknowledged when only one member has it.
    pub(super) fn is_local(self) -> bool {
        self.is_ap() || self == Data::Messages
    }

    pub(in crate::members) fn is_changeable(self) -> bool {
        (Data::ChangedKeys..=Data::UserMachine).contains(&self)
    }
}

pub(super) type Map = BTreeMap<String, String>;

/// How far the latest write of a key has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// The write may take effect at any time, or never. So the key is not written again.
    InDoubt,
    Acknowledged,
    /// Every member has shown the write.
    #[default]
    Spread,
}

/// The values of a key before and after its latest write. `None` stands for a missing key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    old: Option<String>,
    new: Option<String>,
    progress: Progress,
}

/// An answer that differs from the ledger.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) text: String,
    /// Whether every member has shown the expected value before.
    pub(super) was_spread: bool,
}

#[derive(Clone, Default)]
pub(in crate::members) struct Ledger(BTreeMap<Data, BTreeMap<String, Entry>>);

impl Ledger {
    pub(super) fn entries(&self, data: Data) -> BTreeMap<String, Entry> {
        self.0.get(&data).cloned().unwrap_or_default()
    }

    /// The keys that exist for certain. With `are_spread`, only those that every member has shown.
    pub(super) fn keys(&self, data: Data, are_spread: bool) -> Vec<String> {
        let least = if are_spread {
            Progress::Spread
        } else {
            Progress::Acknowledged
        };
        let entries = self.0.get(&data).into_iter().flatten();
        let certain = entries
            .filter(|(_, it)| it.new.is_some() && [least, Progress::Spread].contains(&it.progress));
        certain.map(|(key, _)| key.clone()).collect()
    }

    /// Records the beginning of a write.
    pub(super) fn attempt(&mut self, data: Data, key: &str, value: Option<String>) {
        let entry = self.entry(data, key);
        entry.old = std::mem::replace(&mut entry.new, value);
        entry.progress = Progress::InDoubt;
    }

    pub(super) fn acknowledge(&mut self, data: Data, key: &str) {
        self.entry(data, key).progress = Progress::Acknowledged;
    }

    fn entry(&mut self, data: Data, key: &str) -> &mut Entry {
        self.0
            .entry(data)
            .or_default()
            .entry(key.to_owned())
            .or_default()
    }

    /// Changes the progress of the selected writes. Deleted keys are forgotten once that has spread.
    pub(super) fn advance(
        &mut self,
        is_selected: impl Fn(Data) -> bool,
        from: Progress,
        to: Progress,
    ) {
        for (_, entries) in self.0.iter_mut().filter(|(data, _)| is_selected(**data)) {
            let selected = entries.values_mut().filter(|it| it.progress == from);
            selected.for_each(|it| it.progress = to);
            entries.retain(|_, it| it.new.is_some() || it.progress != Progress::Spread);
        }
    }

    pub(in crate::members) fn forget(&mut self, data: Data) {
        self.0.remove(&data);
    }

    /// Records that a restore has written the `saved` keys of one kind, and has deleted all others.
    pub(super) fn restore(&mut self, saved: &Ledger, data: Data, progress: Progress) {
        let mut saved = saved.entries(data);
        for key in BTreeSet::from_iter(saved.keys().cloned().chain(self.entries(data).into_keys()))
        {
            let (then, now) = (
                saved.remove(&key).unwrap_or_default(),
                self.entry(data, &key),
            );
            if then.progress == Progress::InDoubt {
                *now = then;
            } else if then.new != now.new {
                now.old = std::mem::replace(&mut now.new, then.new);
                if now.progress != Progress::InDoubt {
                    now.progress = progress;
                }
            }
        }
    }

    /// Compares the answer to a read, apart from the keys that were written since the ledger had the entries `before`.
    pub(super) fn compare(
        &self,
        data: Data,
        before: &BTreeMap<String, Entry>,
        found: &Map,
    ) -> Option<Difference> {
        let (now, missing) = (self.entries(data), Entry::default());
        let differences = now.keys().chain(found.keys()).filter_map(|key| {
            let (entry, value) = (now.get(key).unwrap_or(&missing), found.get(key));
            let is_allowed = value == entry.new.as_ref()
                || entry.progress == Progress::InDoubt && value == entry.old.as_ref()
                || before.get(key) != now.get(key);
            (!is_allowed).then(|| Difference {
                text: format!("{key} is {value:?}, and the record is {entry:?}").replace("\\0", ""),
                was_spread: entry.progress == Progress::Spread,
            })
        });
        differences.min_by_key(|it| !it.was_spread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: Data = Data::ChangedKeys;

    fn allows(ledger: &Ledger, value: Option<&str>) -> bool {
        let found = Map::from_iter(value.map(|it| ("key".to_owned(), it.to_owned())));
        ledger
            .compare(DATA, &ledger.entries(DATA), &found)
            .is_none()
    }

    #[test]
    fn only_a_write_in_doubt_allows_the_old_value() {
        let mut ledger = Ledger::default();
        assert!(!allows(&ledger, Some("a")));
        ledger.attempt(DATA, "key", Some("a".to_owned()));
        assert!(allows(&ledger, None) && allows(&ledger, Some("a")) && !allows(&ledger, Some("b")));
        ledger.acknowledge(DATA, "key");
        assert!(!allows(&ledger, None) && allows(&ledger, Some("a")));
    }

    #[test]
    fn a_restore_undoes_a_later_write() {
        let (saved, mut ledger) = (Ledger::default(), Ledger::default());
        ledger.attempt(DATA, "key", Some("a".to_owned()));
        ledger.acknowledge(DATA, "key");
        ledger.restore(&saved, DATA, Progress::Acknowledged);
        assert!(allows(&ledger, None) && !allows(&ledger, Some("a")));
    }
}
