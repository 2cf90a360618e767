//! The writes of a repair, derived from the disk with which the replica starts.
//!
//! A repair continues as a new actor, whose first dots have two purposes:
//!
//! - **A copy** is a version that is written again. It must equal an earlier write of its key that no other disk has, and the
//!   repair must not have a write that replaces that original. From then on the copy is a write of its own.
//! - **A removal** drops the values that the repair knows to be replaced, although it lacks the writes that replace them. It
//!   may also drop a value that is older than a delete which no other disk has. It must drop one that such a delete has seen.
//!
//! Both enter the history as ordinary writes. So the properties need no exceptions, and a repair affects only these dots, on
//! the replicas whose vectors cover it. The limits in `repair.rs` of `quorate-gossip` describe the same rules.

use super::{History, Written};
use bytes::Bytes;
use quorate_gossip::{Dot, Entry, Snapshot, Token, Version};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// The loss of a disk, or damage to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Loss {
    pub(crate) node: NodeId,
    /// The vector of that disk.
    pub(crate) own: Token,
    /// The writes that the other disks had at that moment.
    pub(crate) elsewhere: Token,
}

impl History {
    /// Adds the writes of the repair that has produced `data`. A copy that breaks the rules is left out, so that it counts
    /// as [stale](History::stale). After a restore, `data` has no new dots, and the history stays the same.
    pub(crate) fn add_repair(&mut self, loss: &Loss, data: &Snapshot) {
        self.add_repair_of(loss, data.token(), data.entries().collect());
    }

    /// Returns the history for a read of `key` from a repaired replica, whose repair is not added yet.
    pub(crate) fn with_repair(
        &self,
        loss: &Loss,
        vector: &Token,
        key: &Bytes,
        entry: &Entry,
    ) -> History {
        let mut history = self.clone();
        history.add_repair_of(loss, vector, [(key, entry)].into());
        history
    }

    fn add_repair_of(&mut self, loss: &Loss, vector: &Token, entries: BTreeMap<&Bytes, &Entry>) {
        let repair = Repair {
            history: self,
            loss,
            vector,
            entries,
        };
        let (copies, removals) = (repair.copies(), repair.removals());
        for (removed, by) in removals {
            if let Some(written) = self.0.get_mut(&removed) {
                written.replaced_by.push(by);
            }
        }
        self.0
            .extend(copies.into_iter().map(|copy| (copy.version.dot, copy)));
    }
}

/// The result of a repair, with the history before it.
struct Repair<'a> {
    history: &'a History,
    loss: &'a Loss,
    vector: &'a Token,
    entries: BTreeMap<&'a Bytes, &'a Entry>,
}

impl Repair<'_> {
    /// Whether the repair has issued `dot`.
    fn is_new(&self, dot: Dot) -> bool {
        dot.process.node == self.loss.node
            && !self.loss.own.contains(dot)
            && !self.loss.elsewhere.contains(dot)
    }

    /// Returns the writes that `version` stands for: itself, or those that it may be a new copy of.
    fn originals(&self, key: &Bytes, version: &Version) -> impl Iterator<Item = &Written> {
        let is_copy = self.is_new(version.dot);
        self.history.0.values().filter(move |written| {
            written.key == *key
                && is_same_value(&written.version, version)
                && (is_copy || written.version.dot == version.dot)
        })
    }

    /// Returns the copies that keep the rules.
    fn copies(&self) -> Vec<Written> {
        let mut copies = Vec::new();
        for (key, entry) in self.entries.iter().map(|(key, entry)| (*key, *entry)) {
            for version in entry.versions().iter().filter(|one| self.is_new(one.dot)) {
                let is_allowed = |original: &Written| {
                    self.needs_copy(original) && self.may_keep(original, entry)
                };
                if self.originals(key, version).any(is_allowed) {
                    copies.push(Written {
                        key: key.clone(),
                        version: version.clone(),
                        past: self.vector.clone(),
                        replaced_by: Vec::new(),
                    });
                }
            }
        }
        copies
    }

    /// A repair must not copy a write that another disk has, because the copy would survive a delete there.
    fn needs_copy(&self, original: &Written) -> bool {
        !self.loss.elsewhere.contains(original.version.dot)
    }

    /// Whether `delete` is later than `value`, and the damage may have hidden that it had not seen the value.
    fn may_hide(&self, delete: &Version, value: &Version) -> bool {
        delete.content.is_tombstone()
            && value.time <= delete.time
            && !self.loss.elsewhere.contains(delete.dot)
    }

    /// Whether the repair cannot know that `original` is replaced. `entry` is its key after the repair.
    fn may_keep(&self, original: &Written, entry: &Entry) -> bool {
        let replaces = |written: &Written| original.replaced_by.contains(&written.version.dot);
        // A lost merge can hide that a put had seen the value of another actor. The order of one actor is always known.
        let is_hidden = |write: Dot| write.process != original.version.dot.process;
        let mut has_successor = false;
        for sibling in entry.versions() {
            let writes = Vec::from_iter(self.originals(&original.key, sibling));
            let is_delete =
                sibling.content.is_tombstone() && !original.version.content.is_tombstone();
            let is_known =
                |write: &&Written| replaces(write) && (is_delete || !is_hidden(write.version.dot));
            if !writes.is_empty() && writes.iter().all(is_known) {
                return false;
            }
            has_successor |= writes.into_iter().any(replaces);
        }
        let replacing = original.replaced_by.iter().copied();
        let mut applied = replacing.filter(|write| self.vector.contains(*write));
        applied.all(|write| has_successor && is_hidden(write))
    }

    /// Returns each value that the repair may drop and has dropped, or must drop. The second dot is the repair's own, which
    /// removes the value from other replicas.
    fn removals(&self) -> Vec<(Dot, Dot)> {
        let (vector, absent) = (self.vector, Entry::default());
        let Some(by) = vector.dots().filter(|dot| self.is_new(*dot)).last() else {
            return Vec::new();
        };
        let is_removed = |written: &&Written| {
            let entry = self.entries.get(&written.key).copied().unwrap_or(&absent);
            let mut versions = entry.versions().iter();
            match entry.versions().contains(&written.version) {
                true => !self.may_keep(written, entry),
                false => {
                    !written.replaced_by.is_empty()
                        || versions.any(|other| {
                            self.is_new(other.dot) && is_same_value(other, &written.version)
                                || self.may_hide(other, &written.version)
                        })
                }
            }
        };
        let current = self.history.0.values().filter(|one| one.is_current(vector));
        let removed = current.filter(is_removed);
        removed.map(|written| (written.version.dot, by)).collect()
    }
}

fn is_same_value(one: &Version, other: &Version) -> bool {
    (one.time, &one.content) == (other.time, &other.content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_gossip::{Actor, Content, DeleteScope, Gossip, HybridTime, Record, Store};
    use quorate_machine::Machine;

    const KEY: Bytes = Bytes::from_static(b"x");
    const N1: Actor = Actor::new(NodeId(1), 0);
    const N2: Actor = Actor::new(NodeId(2), 0);
    const REPAIRED: Actor = Actor::new(NodeId(1), 2);

    fn dot(process: Actor, count: u64) -> Dot {
        Dot { process, count }
    }

    fn token(dots: &[Dot]) -> Token {
        let mut token = Token::default();
        dots.iter().for_each(|dot| token.insert(*dot));
        token
    }

    fn value(dot: Dot) -> Version {
        Version::new(dot, HybridTime::from_bits(1), Content::Value("v".into()))
    }

    fn tombstone(dot: Dot) -> Version {
        let content = Content::Tombstone(DeleteScope::Seen);
        Version::new(dot, HybridTime::from_bits(2), content)
    }

    fn disk(vector: &[Dot], versions: &[Version]) -> Snapshot {
        let mut store = Store::default();
        let header = Record::Header {
            actor: None,
            vector: token(vector),
            purged: Token::default(),
            clock: HybridTime::default(),
            replicated: 0,
        };
        Gossip::apply(&mut store, &header);
        for version in versions {
            let write = Record::Write {
                key: KEY,
                version: version.clone(),
                siblings: versions.iter().map(|other| other.dot).collect(),
            };
            Gossip::apply(&mut store, &write);
        }
        store.data().clone()
    }

    /// Node 1 puts a value, the write `delete` removes it, and node 1 is repaired to `data`.
    fn repaired(delete: Dot, data: &Snapshot) -> History {
        let (mut history, put) = (History::default(), dot(N1, 1));
        let both = token(&[put, delete]);
        history.add(&KEY, &value(put), token(&[put]), |_| true);
        history.add(&KEY, &tombstone(delete), both.clone(), |_| true);
        let loss = Loss {
            node: N1.node,
            own: both,
            elsewhere: Token::default(),
        };
        history.add_repair(&loss, data);
        history
    }

    fn has_stale(history: &History, data: &Snapshot) -> bool {
        history.stale(&data.get(&KEY), data.token()).is_some()
    }

    #[test]
    fn a_copy_is_stale_if_the_repair_has_the_delete() {
        let (copy, own, foreign) = (|| value(dot(REPAIRED, 1)), dot(N1, 2), dot(N2, 1));
        let cases = [
            (own, disk(&[own], &[copy()])),
            (foreign, disk(&[dot(N1, 1), foreign], &[copy()])),
            (own, disk(&[own], &[copy(), tombstone(own)])),
            (foreign, disk(&[foreign], &[copy(), tombstone(foreign)])),
            (own, disk(&[], &[copy(), tombstone(dot(REPAIRED, 2))])),
        ];
        for (delete, data) in cases {
            assert!(has_stale(&repaired(delete, &data), &data), "{data:?}");
        }
    }

    #[test]
    fn a_copy_stays_until_a_write_has_seen_it() {
        let (copy, delete) = (dot(REPAIRED, 1), dot(N2, 1));
        let mut history = repaired(delete, &disk(&[], &[value(copy)]));
        let merged = [dot(N1, 1), delete, copy];
        assert!(!has_stale(&history, &disk(&merged, &[value(copy)])));
        assert_eq!(history.missing(&disk(&merged, &[])), Some(&value(copy)));

        let again = dot(N2, 2);
        let later = [dot(N1, 1), again, copy];
        history.add(&KEY, &tombstone(again), token(&later), |_| true);
        assert!(has_stale(&history, &disk(&later, &[value(copy)])));
    }

    #[test]
    fn a_copy_is_stale_if_another_disk_has_its_original() {
        let (mut history, put) = (History::default(), dot(N1, 1));
        history.add(&KEY, &value(put), token(&[put]), |_| true);
        let loss = Loss {
            node: N1.node,
            own: token(&[put]),
            elsewhere: token(&[put]),
        };
        let data = disk(&[], &[value(dot(REPAIRED, 1))]);
        history.add_repair(&loss, &data);
        assert!(has_stale(&history, &data));
    }

    #[test]
    fn only_a_repair_can_copy_a_value() {
        let history = repaired(dot(N2, 1), &disk(&[dot(REPAIRED, 1)], &[]));
        assert!(has_stale(&history, &disk(&[], &[value(dot(REPAIRED, 2))])));
    }

    #[test]
    fn a_replaced_value_may_be_missing_only_after_the_repair_that_dropped_it() {
        let put = dot(N1, 1);
        let data = disk(&[put, dot(REPAIRED, 1)], &[]);
        let history = repaired(dot(N2, 1), &data);
        assert_eq!(history.missing(&data), None);
        assert_eq!(history.missing(&disk(&[put], &[])), Some(&value(put)));
    }
}
