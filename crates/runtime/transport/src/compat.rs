//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{
    Bytes, FetchError, Identity, Incarnation, Joiner, Malformed, MembershipStatus, ReadmitError,
    Roster, RosterEntry, Transport, Witness,
};
use quorate_machine::{GroupId, NodeId};
use std::collections::BTreeMap;
use tokio::sync::watch;

// A type alias would not allow `use Standing::*`.
#[deprecated(since = "0.3.0", note = "renamed to `MembershipStatus`")]
pub use crate::MembershipStatus as Standing;

// A type alias would not allow `use RecallError::*`.
#[deprecated(since = "0.3.0", note = "renamed to `FetchError`")]
pub use crate::FetchError as RecallError;

/// The former name of [`RosterEntry`].
#[deprecated(since = "0.3.0", note = "renamed to `RosterEntry`")]
pub type Seat = RosterEntry;

/// The former name of [`Joiner`].
#[deprecated(since = "0.3.0", note = "renamed to `Joiner`")]
pub type Applicant = Joiner;

impl Roster {
    /// The former name of [`Roster::encode_entries`].
    #[deprecated(since = "0.3.0", note = "renamed to `encode_entries`")]
    pub fn encode_seats(&self, changes: u64) -> Bytes {
        self.encode_entries(changes)
    }

    /// The former name of [`Roster::decode_entries`].
    #[deprecated(since = "0.3.0", note = "renamed to `decode_entries`")]
    pub fn decode_seats(bytes: Bytes) -> Result<(BTreeMap<NodeId, RosterEntry>, u64), Malformed> {
        Roster::decode_entries(bytes)
    }
}

impl RosterEntry {
    /// The former name of [`RosterEntry::marked_as_left`].
    #[deprecated(since = "0.3.0", note = "renamed to `marked_as_left`")]
    #[must_use]
    pub fn vacated(&self) -> RosterEntry {
        self.marked_as_left()
    }
}

impl Transport {
    /// The former name of [`Transport::membership_status`].
    #[deprecated(since = "0.3.0", note = "renamed to `membership_status`")]
    pub fn standing(&self) -> watch::Receiver<MembershipStatus> {
        self.membership_status()
    }

    /// The former name of [`Transport::joiners`].
    #[deprecated(since = "0.3.0", note = "renamed to `joiners`")]
    pub fn applicants(&self) -> Vec<Joiner> {
        self.joiners()
    }

    /// The former name of [`Transport::set_incarnation`].
    #[deprecated(since = "0.3.0", note = "renamed to `set_incarnation`")]
    pub fn seat(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
    ) -> Result<(), ReadmitError> {
        self.set_incarnation(member, incarnation)
    }
}

impl Witness {
    /// The former name of [`Witness::fetch_identity`].
    #[deprecated(since = "0.3.0", note = "renamed to `fetch_identity`")]
    pub async fn meet(&mut self) -> Result<Identity, FetchError> {
        self.fetch_identity().await
    }

    /// The former name of [`Witness::fetch_records`].
    #[deprecated(since = "0.3.0", note = "renamed to `fetch_records`")]
    pub async fn recall(
        &mut self,
        each: impl FnMut(GroupId, Vec<Bytes>),
    ) -> Result<Identity, FetchError> {
        self.fetch_records(each).await
    }
}
