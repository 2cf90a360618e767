//! The keys and values of the table. Numbers are big-endian, so that their order is that of their bytes.
//!
//! | key | value |
//! |---|---|
//! | `s` | the `Summary` |
//! | `c`, position | a change: the `KeyValue` that was put or deleted there. These are the history, and hold all values. |
//! | `k`, key | the key's latest [`Version`], which may be a deletion |
//! | `u`, length, key, position | the [`Version`] that the change at this position has replaced |
//! | `l`, lease | the `Lease` |
//! | `a`, lease, key | nothing: the key is attached to the lease |
//! | `m`, member | the `Member` |
//! | `p` | the `Accounts` |
//! | `w`, member, type | the `AlarmMember` that an operator has raised |
//!
//! Keys that begin with a byte below `a` are free for the table's owner.

use crate::{Error, Result, Revision};
use bytes::Buf;

/// The version of a new table.
pub(crate) const FORMAT: u32 = 1;

/// The version after the first command on accounts, alarms, learners or a member's address.
pub(crate) const FORMAT_WITH_ACCOUNTS: u32 = 2;

pub(crate) const SUMMARY: &[u8] = b"s";
pub(crate) const CHANGE: u8 = b'c';
pub(crate) const LATEST: u8 = b'k';
const REPLACED: u8 = b'u';
pub(crate) const LEASE: u8 = b'l';
const ATTACHED: u8 = b'a';
pub(crate) const MEMBER: u8 = b'm';
pub(crate) const ACCOUNTS: &[u8] = b"p";
pub(crate) const ALARM: u8 = b'w';

/// The place of a change in the history. One revision has a step for each key that it changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) revision: Revision,
    pub(crate) step: u32,
}

impl Position {
    /// The first position after all changes of `revision`.
    pub(crate) fn after(revision: Revision) -> Self {
        Position {
            revision: revision + 1,
            step: 0,
        }
    }

    fn encode(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&self.revision.to_be_bytes());
        bytes[8..].copy_from_slice(&self.step.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self> {
        if bytes.len() != 12 {
            return Err(Error::Damaged("a position has the wrong length"));
        }
        Ok(Position {
            revision: bytes.get_i64(),
            step: bytes.get_u32(),
        })
    }
}

/// A change without its key and value. Counting, comparing and sorting therefore read no values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Version {
    pub(crate) position: Position,
    pub(crate) created: Revision,
    /// etcd's `version`; 0 for a deletion.
    pub(crate) puts: i64,
    pub(crate) lease: i64,
    /// The length of the change.
    pub(crate) size_bytes: u32,
}

impl Version {
    pub(crate) fn is_live(&self) -> bool {
        self.puts != 0
    }

    pub(crate) fn encode(&self) -> [u8; 40] {
        let mut bytes = [0; 40];
        bytes[..12].copy_from_slice(&self.position.encode());
        bytes[12..20].copy_from_slice(&self.created.to_be_bytes());
        bytes[20..28].copy_from_slice(&self.puts.to_be_bytes());
        bytes[28..36].copy_from_slice(&self.lease.to_be_bytes());
        bytes[36..].copy_from_slice(&self.size_bytes.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        if bytes.len() != 40 {
            return Err(Error::Damaged("a version has the wrong length"));
        }
        let (position, mut rest) = bytes.split_at(12);
        Ok(Version {
            position: Position::decode(position)?,
            created: rest.get_i64(),
            puts: rest.get_i64(),
            lease: rest.get_i64(),
            size_bytes: rest.get_u32(),
        })
    }
}

pub(crate) fn change(position: Position) -> Vec<u8> {
    [&[CHANGE][..], &position.encode()].concat()
}

pub(crate) fn latest(key: &[u8]) -> Vec<u8> {
    [&[LATEST], key].concat()
}

pub(crate) fn replaced(key: &[u8], by: Position) -> Vec<u8> {
    let length = (key.len() as u32).to_be_bytes();
    [&[REPLACED][..], &length, key, &by.encode()].concat()
}

pub(crate) fn lease(id: i64) -> Vec<u8> {
    [&[LEASE][..], &id.to_be_bytes()].concat()
}

pub(crate) fn attached(lease: i64, key: &[u8]) -> Vec<u8> {
    [&[ATTACHED][..], &lease.to_be_bytes(), key].concat()
}

pub(crate) fn member(id: u64) -> Vec<u8> {
    [&[MEMBER][..], &id.to_be_bytes()].concat()
}

pub(crate) fn alarm(member: u64, kind: i32) -> Vec<u8> {
    [&[ALARM][..], &member.to_be_bytes(), &kind.to_be_bytes()].concat()
}

/// Whether an entry stands for a key that exists now, or for its attachment to a lease.
pub fn is_present(key: &[u8], value: &[u8]) -> bool {
    match key.first() {
        // Damage is reported when the entry is used.
        Some(&LATEST) => Version::decode(value).map_or(true, |it| it.is_live()),
        first => first == Some(&ATTACHED),
    }
}

/// The first key after all that begin with `prefix`, whose first byte is one of the letters above.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}
