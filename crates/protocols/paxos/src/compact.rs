//! Log compaction: records that describe the durable state, one decision after the other.
//!
//! They may stand after any number of other records, whose decisions they bring to where they are: so it does not matter which of
//! the records before them are still there.

use crate::{Acceptor, Ballot, Durable, Instance, Record};
use quorate_machine::Value;
use std::ops::Bound;

impl<K: Value + Ord, V: Value> Durable<K, V> {
    /// The records of the first decision after that of `last`, in the order of their keys; none after the last one. See
    /// [`Machine::compact`](quorate_machine::Machine::compact).
    pub fn compact(&self, last: Option<&Record<K, V>>) -> Vec<Record<K, V>> {
        let after = match last {
            None => {
                if let Some(below) = self.released.clone() {
                    return vec![Record::Released { below }];
                }
                Bound::Unbounded
            }
            // What is below is not there any more.
            Some(Record::Released { .. }) => Bound::Unbounded,
            Some(last) => Bound::Excluded(last.key()),
        };
        let rest = self.instances.range((after, Bound::Unbounded));
        let mut rest = rest.map(|(key, instance)| instance.records(key));
        rest.find(|records| !records.is_empty()).unwrap_or_default()
    }
}

impl<V: Value> Instance<V> {
    /// The records that rebuild this instance from an empty or older state.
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
        // To accept is to promise the same ballot only, so the promise comes last.
        let ballot = *promised;
        let promised =
            (ballot > Ballot::default()).then(|| Record::Promised { key: key(), ballot });
        accepted.into_iter().chain(promised).collect()
    }
}
