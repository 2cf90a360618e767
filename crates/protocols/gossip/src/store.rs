//! The durable state of a replica, and the effect of each record on it.

use crate::{Actor, Delta, Dot, Item, Record, Snapshot};
use quorate_clocks::HybridTime;
use quorate_machine::NodeId;
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The durable state of a replica.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Store {
    pub(crate) actor: Option<Actor>,
    pub(crate) data: Snapshot,
    /// The latest timestamp that was issued or received.
    pub(crate) clock: HybridTime,
    /// See [`Record::Replicated`].
    pub(crate) replicated: u64,
    /// The parts of incomplete deltas, by sender. They are durable because a whole delta may not fit into one record.
    pub(crate) staged: BTreeMap<NodeId, RedBlackTreeMapSync<Dot, Item>>,
}

impl Store {
    /// Returns the actor of this disk, or `None` before its first write.
    pub fn actor(&self) -> Option<Actor> {
        self.actor
    }

    /// Returns the keys and the version vector.
    pub fn data(&self) -> &Snapshot {
        &self.data
    }

    /// Returns whether parts of an incomplete delta are stored.
    pub fn has_staged_parts(&self) -> bool {
        !self.staged.is_empty()
    }

    pub(crate) fn apply(&mut self, record: &Record) {
        match record {
            Record::Actor(actor) => (self.actor, self.replicated) = (Some(*actor), 0),
            Record::Write {
                key,
                version,
                siblings,
            } => {
                self.clock = self.clock.max(version.time);
                self.data.remove_of_key(key, |dot| !siblings.contains(&dot));
                self.data.insert(key, version);
                self.data.vector.insert(version.dot);
            }
            Record::Stage { from, items } => {
                self.observe(items);
                let staged = self.staged.entry(*from).or_default();
                for item in items {
                    staged.insert_mut(item.version.dot, item.clone());
                }
            }
            Record::Discard { from } => drop(self.staged.remove(from)),
            Record::Merge {
                delta,
                staged,
                items,
            } => {
                self.observe(items);
                let staged = staged.and_then(|from| self.staged.remove(&from));
                let earlier = staged.iter().flat_map(|staged| staged.values());
                self.merge(delta, &Vec::from_iter(earlier.chain(items)));
            }
            Record::Purge(dots) => {
                for dot in dots {
                    self.data.remove(*dot);
                    self.data.purged.insert(*dot);
                }
            }
            Record::Replicated(count) => self.replicated = *count,
            Record::Header {
                actor,
                vector,
                purged,
                clock,
                replicated,
            } => {
                (self.actor, self.clock, self.replicated) = (*actor, *clock, *replicated);
                (self.data.vector, self.data.purged) = (vector.clone(), purged.clone());
            }
            Record::Versions {
                after,
                items,
                is_last,
            } => self.replace_range(*after, items, *is_last),
        }
    }

    /// Applies a delta whose `items` are in the order of their dots. A local version stays unless the sender has seen
    /// it and no longer has it. A version of the sender is added unless this replica has seen it.
    fn merge(&mut self, delta: &Delta, items: &[&Item]) {
        if delta.is_whole() {
            let is_sent = |dot| {
                items
                    .binary_search_by_key(&dot, |item| item.version.dot)
                    .is_ok()
            };
            let is_replaced = |dot| delta.vector.contains(dot) && !is_sent(dot);
            self.data
                .remove_of_range((Unbounded, Unbounded), is_replaced);
        }
        for item in items {
            let is_kept = |dot| dot == item.version.dot || item.siblings.contains(&dot);
            let is_replaced = |dot| delta.vector.contains(dot) && !is_kept(dot);
            self.data.remove_of_key(&item.key, is_replaced);
            if !self.data.vector.contains(item.version.dot) {
                self.data.insert(&item.key, &item.version);
            }
        }
        self.data.vector.merge(&delta.vector);
        // This replica now covers the tombstones that the sender purged, and cannot pass them on either.
        self.data.purged.merge(&delta.purged);
    }

    fn replace_range(&mut self, after: Option<Dot>, items: &[Item], is_last: bool) {
        let end = match items.last() {
            _ if is_last => Unbounded,
            Some(last) if after < Some(last.version.dot) => Included(last.version.dot),
            _ => return,
        };
        let start = after.map_or(Unbounded, Excluded);
        self.data.remove_of_range((start, end), |_| true);
        for item in items {
            self.data.insert(&item.key, &item.version);
        }
    }

    fn observe(&mut self, items: &[Item]) {
        let times = items.iter().map(|item| item.version.time);
        self.clock = times.fold(self.clock, Ord::max);
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.data.fmt(f)?;
        for (from, staged) in &self.staged {
            let versions = Vec::from_iter(staged.values().map(|item| &item.version));
            write!(f, " staged from {from} {versions:?}")?;
        }
        Ok(())
    }
}
