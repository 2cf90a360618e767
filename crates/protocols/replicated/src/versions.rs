//! Versions of the application's state machine: when the members change to a later one, and which programs may take part.
//!
//! A program *supports* all versions up to [`StateMachine::version`](crate::StateMachine::version). A group begins with the
//! [first](FIRST) one *in effect*, and changes in three steps:
//!
//! 1. The leader asks all members, including learners, which version they support. Only the answers of one round count,
//!    because a member may have gone back to an older program since an earlier round.
//! 2. If all support a later version, each durably *promises* it. An older program then refuses to start on that member.
//! 3. Once all have promised, the leader appends an entry. Every member migrates its state at that entry, one version at a
//!    time. A command that needs the version is refused until then, so it always follows the entry.
//!
//! A [`Negotiator`] makes these decisions for one member.
//!
//! An older program can still meet the entry if it joins later, or is restored after the loss of its disk. It must not store
//! the entry or anything after it: its decoder may drop the new fields of commands, and the member would apply them without
//! those fields after its upgrade. So the runtime drops each [message](crate::Consensus::version_in_message) and refuses each
//! [record](crate::Consensus::version_in_record) of a later version, and stops. The promise is needed as well, because
//! Multi-Paxos accepts a command without the entries before it.
//!
//! The design follows RabbitMQ's Ra, which has no promises. `versions/model.rs` checks it.

#[cfg(test)]
mod model;
mod negotiator;

pub use negotiator::{Answer, Decision, Negotiator, Question};

use crate::{Entry, Part, Payload};
use bytes::{Buf, BufMut, BytesMut};
use std::fmt;

/// The version with which every group begins, and that of a program which declares none.
pub const FIRST: u16 = 1;

/// The upper 48 bits of a [`nonce`]. They are arbitrary.
const NONCE_PREFIX: u64 = 0xd1c7_5e9a_83b6;

/// The first byte of a snapshot after a change. The version follows, and then a snapshot in one of the other formats.
const SNAPSHOT_WITH_VERSION: u8 = 3;

/// A program that does not support the version of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TooOld {
    /// The program's version of the state machine.
    pub supported: u16,
    /// The version that the members have agreed on.
    pub needed: u16,
}

impl fmt::Display for TooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TooOld { supported, needed } = self;
        write!(
            f,
            "this program is too old: it has version {supported} of the state machine, but the members have agreed on \
             version {needed}. Start a program with version {needed} or later"
        )
    }
}

impl std::error::Error for TooOld {}

/// A command that needs a later version than the one in effect. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct NotInEffect {
    /// The version that the command needs.
    pub needed: u16,
    /// The version in effect.
    pub in_effect: u16,
}

impl fmt::Display for NotInEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NotInEffect { needed, in_effect } = self;
        write!(
            f,
            "the command needs version {needed} of the state machine, but version {in_effect} is in effect until all members \
             run a later one, and its migration succeeds"
        )
    }
}

impl std::error::Error for NotInEffect {}

/// Checks that a program of the version `supported` may use data of the version `needed`.
pub fn check_program(supported: u16, needed: u16) -> Result<(), TooOld> {
    match needed <= supported {
        true => Ok(()),
        false => Err(TooOld { supported, needed }),
    }
}

/// Checks that a command which needs the version `needed` may be submitted.
pub fn check_command(in_effect: u16, needed: u16) -> Result<(), NotInEffect> {
    match needed <= in_effect {
        true => Ok(()),
        false => Err(NotInEffect { needed, in_effect }),
    }
}

/// The versions to which a state migrates, in order, at the entry for `target`. A repeated or late entry has none.
pub fn migrations(in_effect: u16, target: u16) -> impl Iterator<Item = u16> {
    (in_effect..target).map(|from| from + 1)
}

/// The nonce of the [`Command::Open`](crate::Command::Open) that changes to `version`.
///
/// A change of version has this form because an opening passes through every protocol, also one of the user's own.
pub fn nonce(version: u16) -> u64 {
    NONCE_PREFIX << u16::BITS | u64::from(version)
}

/// The inverse of [`nonce`]; `None` for an ordinary opening.
#[inline]
pub fn of_nonce(nonce: u64) -> Option<u16> {
    (nonce >> u16::BITS == NONCE_PREFIX).then_some(nonce as u16)
}

/// The latest version to which one of `payloads` changes, or the first one.
pub fn in_payloads<'a, C: 'a>(payloads: impl IntoIterator<Item = &'a Payload<C>>) -> u16 {
    let mut latest = FIRST;
    for payload in payloads {
        if let crate::PayloadView::Version(version) = payload.view() {
            latest = latest.max(version);
        }
    }
    latest
}

/// Like [`in_payloads`], for entries.
pub fn in_entries<C>(entries: &[Entry<C>]) -> u16 {
    in_payloads(entries.iter().map(|entry| &entry.payload))
}

/// The version of the snapshot that begins with `part`. Any later part has the first version.
pub fn in_part(part: &Part) -> u16 {
    let header = (part.number == 0).then(|| read_header(&mut &part.data[..]));
    header.flatten().unwrap_or(FIRST)
}

/// Begins a snapshot. The first version has no header.
pub(crate) fn write_header(version: u16, out: &mut BytesMut) {
    if version > FIRST {
        out.put_u8(SNAPSHOT_WITH_VERSION);
        out.put_u16_le(version);
    }
}

/// Takes the version from the beginning of a snapshot; `None` if the header is incomplete.
pub(crate) fn read_header(bytes: &mut dyn Buf) -> Option<u16> {
    if bytes.chunk().first() != Some(&SNAPSHOT_WITH_VERSION) {
        return Some(FIRST);
    }
    bytes.advance(1);
    bytes.try_get_u16_le().ok()
}
