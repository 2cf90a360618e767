//! Ranges of keys.

use bytes::Bytes;
use quorate_intervals::Interval;

/// The longest key that can be stored. With its prefix and suffix, it must fit the 64 KiB of the table's keys.
pub const KEY_BYTES_MAX: usize = 65_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyRange {
    One(Bytes),
    From(Bytes),
    /// Excludes the second key.
    Between(Bytes, Bytes),
}

impl KeyRange {
    /// Parses etcd's notation, in which an empty end means one key, and a zero byte means no end.
    pub fn new(key: &Bytes, end: &Bytes) -> Self {
        match end[..] {
            [] => KeyRange::One(key.clone()),
            [0] => KeyRange::From(key.clone()),
            _ => KeyRange::Between(key.clone(), end.clone()),
        }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::One(only) => only == key,
            KeyRange::From(first) => first[..] <= *key,
            KeyRange::Between(first, end) => first[..] <= *key && *key < end[..],
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, KeyRange::Between(first, end) if first >= end)
    }

    /// Whether each key of this range is in one of `others`. As in etcd, an empty range needs its first key.
    pub(crate) fn is_covered_by(&self, others: impl Iterator<Item = KeyRange> + Clone) -> bool {
        let (KeyRange::One(first) | KeyRange::From(first) | KeyRange::Between(first, _)) = self;
        let mut next = first.clone();
        loop {
            let Some(other) = others.clone().find(|other| other.contains(&next)) else {
                return false;
            };
            next = match other {
                _ if matches!(self, KeyRange::One(_)) => return true,
                KeyRange::From(_) => return true,
                KeyRange::One(key) => [&key[..], &[0]].concat().into(),
                KeyRange::Between(_, end) => end,
            };
            if !self.contains(&next) {
                return true;
            }
        }
    }

    /// The first key after the range, if there is one.
    pub(crate) fn end(&self) -> Option<Bytes> {
        match self {
            KeyRange::One(only) => Some([&only[..], &[0]].concat().into()),
            KeyRange::From(_) => None,
            KeyRange::Between(_, end) => Some(end.clone()),
        }
    }

    pub(crate) fn interval(&self) -> Interval {
        let (KeyRange::One(first) | KeyRange::From(first) | KeyRange::Between(first, _)) = self;
        Interval::new(first.clone(), self.end())
    }
}
