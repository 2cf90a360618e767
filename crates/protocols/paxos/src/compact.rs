//! Log compaction: records that rebuild the durable state, one key at a time.
//!
//! Compaction appends new records for each key, so that the log can drop its older records. Replaying the new records
//! gives the key's current state, even if some older records remain before them.

use crate::{Acceptor, Ballot, Durable, Instance, Record};
use quorate_machine::Value;
use std::ops::Bound;

impl<K: Value + Ord, V: Value> Durable<K, V> {
    /// Returns the next records of a compaction, or an empty list when the compaction is complete. `last` is the last
    /// record that the previous call returned, or `None` on the first call. If keys were released, the first call returns
    /// the `Released` record. Each other call returns the records of one key. See
    /// [`Machine::compact`](quorate_machine::Machine::compact).
    pub fn compact(&self, last: Option<&Record<K, V>>) -> Vec<Record<K, V>> {
        let after = match last {
            None => {
                if let Some(below) = self.released.clone() {
                    return vec![Record::Released { below }];
                }
                Bound::Unbounded
            }
            // The previous call returned the `Released` record. Continue with the first stored key: released keys are
            // no longer stored, so none needs to be skipped.
            Some(Record::Released { .. }) => Bound::Unbounded,
            Some(last) => Bound::Excluded(last.key()),
        };
        let rest = self.instances.range((after, Bound::Unbounded));
        let mut rest = rest.map(|(key, instance)| instance.records(key));
        rest.find(|records| !records.is_empty()).unwrap_or_default()
    }
}

impl<V: Value> Instance<V> {
    /// Returns the records that recreate this state of `key` when they are replayed, with or without older records.
    fn records<K: Value>(&self, key: &K) -> Vec<Record<K, V>> {
        let key = || key.clone();
        let acceptor = match self {
            Instance::Decided(value) => {
                let value = value.clone();
                return vec![Record::Decided { key: key(), value }];
            }
            Instance::Open(acceptor) => acceptor,
        };
        let Acceptor { promised, accepted } = acceptor;
        let proposal = accepted.clone();
        let accepted = proposal.map(|proposal| Record::Accepted {
            key: key(),
            proposal,
        });
        // Applying an `Accepted` record overwrites the promised ballot, so write the `Promised` record after it.
        let ballot = *promised;
        let promised =
            (ballot > Ballot::default()).then(|| Record::Promised { key: key(), ballot });
        accepted.into_iter().chain(promised).collect()
    }
}
