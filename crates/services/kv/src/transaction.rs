//! Several keys at once: compare, then, else, in one entry of the log.

use crate::item::Item;
use crate::state::{Expected, Map, RANGE_BYTES_MAX, Response};
use bytes::Bytes;
use quorate_raft::Index;

/// The maximum number of comparisons and steps in a transaction.
pub const TRANSACTION_PARTS_MAX: usize = 128;
/// The maximum total size of the keys and values in a transaction.
pub const TRANSACTION_BYTES_MAX: usize = 2 << 20;

/// Steps that are applied atomically, depending on comparisons.
///
/// Nobody sees some of the changes without the others: they have one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// The comparisons; an empty list always matches.
    pub compare: Vec<Compare>,
    /// Steps that are done if every comparison matches.
    pub then: Vec<Step>,
    /// Steps that are done if one does not.
    pub otherwise: Vec<Step>,
}

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Compare {
    pub key: Bytes,
    /// The expected state of the key.
    pub expected: Expected,
    /// Whether the comparison is inverted: the key must not match `expected`.
    pub negated: bool,
}

/// A step of a transaction. Steps see what those before them have changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Sets a key.
    Put {
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Removes a key.
    Delete { key: Bytes },
    /// Reads a key.
    Get { key: Bytes },
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Done {
    /// A put or a delete.
    Changed {
        /// Whether the key existed before.
        existed: bool,
    },
    /// The item of a get, if the key exists.
    Got(Option<Item>),
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Decided {
    /// Whether everything matched, so that [`Transaction::then`] was done and not [`Transaction::otherwise`].
    pub matched: bool,
    /// The revision of its changes; 0 if there are none.
    pub revision: u64,
    /// The result of each executed step.
    pub steps: Vec<Done>,
}

impl Transaction {
    /// All keys and values.
    pub(crate) fn buffers(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let compared = self.compare.iter_mut().flat_map(|compare| {
            let value = match &mut compare.expected {
                Expected::Value(value) => Some(value),
                Expected::Absent | Expected::Revision(_) => None,
            };
            [Some(&mut compare.key), value]
        });
        let steps = self.then.iter_mut().chain(&mut self.otherwise);
        let steps = steps.flat_map(|step| match step {
            Step::Put { key, value } => [Some(key), Some(value)],
            Step::Delete { key } | Step::Get { key } => [Some(key), None],
        });
        compared.chain(steps).flatten()
    }

    /// The length of all keys and values.
    pub(crate) fn size_bytes(&self) -> usize {
        let compared = self.compare.iter().map(|compare| {
            let value = match &compare.expected {
                Expected::Value(value) => value.len(),
                Expected::Absent | Expected::Revision(_) => 0,
            };
            compare.key.len() + value
        });
        let steps = self.then.iter().chain(&self.otherwise);
        let steps = steps.map(|step| match step {
            Step::Put { key, value } => key.len() + value.len(),
            Step::Delete { key } | Step::Get { key } => key.len(),
        });
        compared.chain(steps).sum()
    }

    /// The steps that are done.
    pub(crate) fn steps(&self, matched: bool) -> &[Step] {
        match matched {
            true => &self.then,
            false => &self.otherwise,
        }
    }

    /// Whether it may need more space than it frees.
    pub(crate) fn stores(&self) -> bool {
        let mut steps = self.then.iter().chain(&self.otherwise);
        steps.any(|step| matches!(step, Step::Put { .. }))
    }
}

impl Map {
    pub(crate) fn transact(&mut self, index: Index, transaction: &Transaction) -> Response {
        let mut compare = transaction.compare.iter();
        let matched = compare.all(|compare| {
            let current = self.get(&compare.key);
            compare.expected.matches(current.as_ref()) != compare.negated
        });
        let mut after = self.clone();
        let (mut changed, mut read_bytes) = (false, 0);
        let steps = transaction.steps(matched).iter().map(|step| match step {
            Step::Put { key, value } => {
                changed = true;
                let existed = after.set(index, key, value);
                Done::Changed { existed }
            }
            Step::Delete { key } => {
                let existed = after.remove(key);
                changed |= existed;
                Done::Changed { existed }
            }
            Step::Get { key } => {
                let item = after.get(key);
                read_bytes += item.as_ref().map_or(0, |item| item.value.len());
                Done::Got(item)
            }
        });
        let steps = steps.collect();
        if read_bytes > RANGE_BYTES_MAX {
            return Response::TooLong;
        }
        *self = after;
        Response::Decided(Decided {
            matched,
            revision: if changed { index.0 } else { 0 },
            steps,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use quorate_raft::StateMachine;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn put(key: &'static str, value: &'static str) -> Step {
        let (key, value) = (bytes(key), bytes(value));
        Step::Put { key, value }
    }

    fn get(key: &'static str) -> Step {
        Step::Get { key: bytes(key) }
    }

    fn item(key: &'static str, value: &'static str, revision: u64) -> Option<Item> {
        let (key, value) = (bytes(key), bytes(value));
        Some(Item {
            key,
            value,
            revision,
        })
    }

    fn decide(map: &mut Map, index: u64, transaction: Transaction) -> Decided {
        match map.apply(Index(index), &Command::Transaction(transaction)) {
            Response::Decided(decided) => decided,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_is_done_if_everything_matches_and_else_the_rest() {
        let mut map = Map::new();
        let compare = |key, expected, negated| Compare {
            key: bytes(key),
            expected,
            negated,
        };
        let transaction = Transaction {
            compare: vec![
                compare("lock", Expected::Absent, false),
                compare("stopped", Expected::Value(bytes("yes")), true),
            ],
            then: vec![put("lock", "anna"), put("since", "now"), get("lock")],
            otherwise: vec![get("lock"), Step::Delete { key: bytes("none") }],
        };
        let changed = |existed| Done::Changed { existed };
        let first = decide(&mut map, 3, transaction.clone());
        let got = Done::Got(item("lock", "anna", 3));
        assert_eq!((first.matched, first.revision), (true, 3));
        assert_eq!(first.steps, [changed(false), changed(false), got.clone()]);
        let second = decide(&mut map, 4, transaction);
        assert_eq!((second.matched, second.revision), (false, 0));
        assert_eq!(second.steps, [got, changed(false)]);
        assert_eq!(map.items.len(), 2);
    }

    #[test]
    fn what_would_read_too_much_changes_nothing() {
        let mut map = Map::new();
        let long = Bytes::from(vec![7; RANGE_BYTES_MAX / 2]);
        let (key, value) = (bytes("long"), long);
        map.apply(Index(1), &Command::Put { key, value });
        let before = map.clone();
        let transaction = |times| Transaction {
            then: std::iter::once(put("a", "1"))
                .chain(vec![get("long"); times])
                .collect(),
            ..Transaction::default()
        };
        let command = Command::Transaction(transaction(3));
        assert_eq!(map.apply(Index(2), &command), Response::TooLong);
        assert_eq!(map, before);
        assert_eq!(decide(&mut map, 3, transaction(2)).revision, 3);
    }
}
