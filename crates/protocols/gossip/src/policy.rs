//! Conflict policies, which turn the siblings of a key into what a client reads.
//!
//! A policy is applied when a key is read, so replicas with equal siblings converge under every policy. Timestamps are
//! hybrid. A write is always stamped later than the siblings of its key, so it wins even if the clock went back. When fields
//! are merged and their timestamps are equal, the greater value wins, and a removal loses.

use crate::{Content, DeleteScope, Entry, Fields, NotAnObject, Object, Operation};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// A user's function that combines two concurrent values. Closures implement it.
///
/// The function must be deterministic, commutative, associative and idempotent. Otherwise a client that writes a merged
/// value back can count a sibling twice or lose one. [`check_merge`](crate::check_merge) tests these laws.
pub trait Merge: Send + Sync + 'static {
    /// Returns the combination of two values.
    fn merge(&self, one: &[u8], other: &[u8]) -> Vec<u8>;
}

impl<F: Fn(&[u8], &[u8]) -> Vec<u8> + Send + Sync + 'static> Merge for F {
    fn merge(&self, one: &[u8], other: &[u8]) -> Vec<u8> {
        self(one, other)
    }
}

/// The rule for concurrent writes of one key.
#[derive(Clone)]
#[non_exhaustive]
pub enum Policy {
    /// The write with the latest timestamp wins. In a tie, a delete wins, and then the greater value.
    LastWriterWins,
    /// Values are JSON objects, and the latest change of each top-level field wins.
    MergeFields,
    /// A read returns all concurrent values.
    KeepSiblings,
    /// A user's function combines the concurrent values.
    Custom(Arc<dyn Merge>),
}

impl Policy {
    /// Returns the policy that combines concurrent values with `merge`.
    pub fn custom(merge: impl Merge) -> Self {
        Policy::Custom(Arc::new(merge))
    }

    /// Returns the operation that writes `value` under this policy.
    ///
    /// # Errors
    ///
    /// The policy merges fields, and `value` is not a JSON object.
    pub fn put(&self, value: Bytes) -> Result<Operation, NotAnObject> {
        match self {
            Policy::MergeFields => Object::parse(&value).map(Operation::PutObject),
            _ => Ok(Operation::Put(value)),
        }
    }

    /// Returns the operation that deletes a key. Only under last writer wins can it beat a concurrent put.
    pub fn delete(&self) -> Operation {
        Operation::Delete(match self {
            Policy::LastWriterWins => DeleteScope::Older,
            _ => DeleteScope::Seen,
        })
    }

    /// Returns the value of a key, or none if it is absent or deleted. Only [`Policy::KeepSiblings`] returns several
    /// values: each distinct one once, oldest first.
    pub fn resolve(&self, entry: &Entry) -> Vec<Bytes> {
        match self {
            Policy::LastWriterWins => Vec::from_iter(ordered_values(entry).pop()),
            // Siblings that were written under another policy have no fields.
            Policy::MergeFields => match merged_fields(entry) {
                Some(fields) => vec![fields.to_json()],
                None => Policy::LastWriterWins.resolve(entry),
            },
            Policy::KeepSiblings => distinct_values(entry),
            Policy::Custom(function) => {
                let values = distinct_values(entry).into_iter();
                Vec::from_iter(values.reduce(|one, other| function.merge(&one, &other).into()))
            }
        }
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Policy::LastWriterWins => "LastWriterWins",
            Policy::MergeFields => "MergeFields",
            Policy::KeepSiblings => "KeepSiblings",
            Policy::Custom(_) => "Custom",
        })
    }
}

/// Returns the live values, ordered by time and then by value. Dots are not used, because a backup does not keep them.
fn ordered_values(entry: &Entry) -> Vec<Bytes> {
    let mut values: Vec<_> = entry
        .live()
        .filter_map(|version| Some((version.time, version.content.value()?)))
        .collect();
    values.sort();
    values.into_iter().map(|(_, value)| value).collect()
}

fn distinct_values(entry: &Entry) -> Vec<Bytes> {
    let mut distinct = Vec::new();
    for value in ordered_values(entry) {
        if !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    distinct
}

/// Returns the merge of the live siblings, if there are any and all of them have fields.
fn merged_fields(entry: &Entry) -> Option<Fields> {
    let mut merged: Option<Fields> = None;
    for version in entry.live() {
        let Content::Fields(fields) = &version.content else {
            return None;
        };
        merged = Some(merged.unwrap_or_default().merged(fields));
    }
    merged
}
