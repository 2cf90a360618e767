//! Member identity: the data directory distinguishes a member from another one with the same id.

use crate::starts::{ACCEPTED_STEP, Start};
use crate::{Bytes, Malformed, proto};
use prost::Message;
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU64;

/// The random number of a data directory, drawn when the directory is created.
///
/// A member with another incarnation than before has lost its records, and with them its promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Incarnation(NonZeroU64);

impl Incarnation {
    /// A new random incarnation.
    pub fn random() -> Self {
        Incarnation(rand::random())
    }

    /// The incarnation with this number; `None` for 0.
    pub fn new(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Incarnation)
    }

    /// The incarnation as a number.
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The second member with number 3 has the name 1000003, the next one 2000003. Numbers that are given are smaller.
const NAMES_APART: u32 = 1_000_000;

/// The members of a cluster with the incarnations that belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Roster {
    /// The cluster's unique id: the first incarnation of its first member.
    pub cluster_id: u64,
    /// All members.
    pub seats: BTreeMap<NodeId, RosterEntry>,
}

/// A member's entry in a [`Roster`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RosterEntry {
    /// The incarnation that may act as the member, or the last one that could before it left. `None` for a member that
    /// the cluster was founded without, or that was excluded.
    pub incarnation: Option<Incarnation>,
    /// How often the entry has changed since the founding. When two rosters differ, the entry with the higher count wins.
    pub changes: u32,
    /// The latest start with this incarnation that is known.
    pub start: Start,
    /// The member's origin: founder, or joined later.
    pub origin: Origin,
    /// Whether the member has left the cluster. Its number may be reused.
    pub left: bool,
    /// The address that the member has announced. In a copy that an operator has accepted, `peer` and `client` are empty
    /// until the member announces them again.
    pub address: Option<Address>,
    /// The id that protocols use for the member, if it differs from its number because an earlier member had that
    /// number.
    pub name: Option<NodeId>,
}

/// The way in which a member entered the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Origin {
    /// A founder of the cluster.
    #[default]
    Founder,
    /// A later member, under the number of a founder that had left.
    Successor,
    /// A later member, under a number of its own.
    Newcomer,
}

/// The addresses of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// The address for other members, `host:port`.
    pub peer: String,
    /// The address for clients; empty if there is none.
    pub client: String,
    /// The name in the member's certificate, if that is not the host of `peer`; empty otherwise.
    pub certificate_name: String,
}

/// A node that asks to become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joiner {
    /// The member number that the node asks for.
    pub member: NodeId,
    /// The incarnation of the data directory.
    pub incarnation: Incarnation,
    /// The node's addresses.
    pub address: Address,
}

impl Roster {
    /// The incarnation that may act as `member`.
    pub fn incarnation(&self, member: NodeId) -> Option<Incarnation> {
        let entry = self.seats.get(&member).filter(|entry| !entry.left);
        entry.and_then(|entry| entry.incarnation)
    }

    /// The members that have founded the cluster, also those that have left.
    pub fn founders(&self) -> impl Iterator<Item = NodeId> {
        let entries = self.seats.iter();
        let founders = entries.filter(|(_, entry)| entry.origin != Origin::Newcomer);
        founders.map(|(member, _)| *member)
    }

    /// The current members.
    pub fn present(&self) -> impl Iterator<Item = (NodeId, &RosterEntry)> {
        let entries = self.seats.iter();
        entries
            .filter(|(_, entry)| !entry.left)
            .map(|(member, entry)| (*member, entry))
    }

    /// Whether `member` is a current member, with any data directory.
    pub fn has(&self, member: NodeId) -> bool {
        self.seats.get(&member).is_some_and(|entry| !entry.left)
    }

    /// Whether `other` has the same members with the same data directories: starts and addresses may differ.
    pub(crate) fn agrees_with(&self, other: &Roster) -> bool {
        let entries = |roster: &Roster| {
            let entries = roster.seats.clone().into_iter();
            entries
                .map(|(member, entry)| (member, entry.incarnation, entry.changes))
                .collect::<Vec<_>>()
        };
        self.cluster_id == other.cluster_id && entries(self) == entries(other)
    }

    /// This roster with every later change and start that `other` has.
    pub fn merged(&self, other: &Roster) -> Roster {
        let mut merged = self.clone();
        let version = |it: &RosterEntry| (it.changes, it.start.number, !it.has_forgotten_address());
        for (member, entry) in &other.seats {
            let known = merged.seats.get(member);
            if known.is_none_or(|known| version(entry) > version(known)) {
                merged.seats.insert(*member, entry.clone());
            }
        }
        merged
    }

    /// This roster with what the replicated log says. Two leaders may each have changed an entry once: the log has one of them.
    pub(crate) fn with_decided(mut self, decided: &BTreeMap<NodeId, RosterEntry>) -> Roster {
        for (member, entry) in decided {
            let is_newer = self.seats.get(member).is_none_or(|known| {
                let part = |entry: &RosterEntry| (entry.incarnation, entry.left);
                let differs = part(entry) != part(known);
                entry.changes > known.changes || (entry.changes == known.changes && differs)
            });
            if is_newer {
                self.seats.insert(*member, entry.clone());
            }
        }
        self
    }

    /// Adds `joiner`, under a new number or that of a member that has left. A member that rejoins with its
    /// previous data directory keeps its origin and start count, but gets a new `name`.
    pub fn admit(&mut self, joiner: Joiner) {
        let Joiner {
            member,
            incarnation,
            address,
        } = joiner;
        let earlier = self.seats.remove(&member);
        let name = earlier.as_ref().map(|entry| {
            let name = entry.name.unwrap_or(member);
            NodeId(name.0.saturating_add(NAMES_APART))
        });
        let returns = |entry: &RosterEntry| entry.incarnation == Some(incarnation);
        let entry = match earlier {
            Some(entry) if returns(&entry) => entry,
            earlier => RosterEntry {
                incarnation: Some(incarnation),
                changes: earlier.as_ref().map_or(0, |entry| entry.changes),
                origin: match earlier.map(|entry| entry.origin) {
                    None | Some(Origin::Newcomer) => Origin::Newcomer,
                    Some(Origin::Founder | Origin::Successor) => Origin::Successor,
                },
                ..RosterEntry::default()
            },
        };
        let entry = RosterEntry {
            changes: entry.changes.saturating_add(1),
            left: false,
            address: Some(address),
            name,
            ..entry
        };
        self.seats.insert(member, entry);
    }

    /// The entries as bytes, for a replicated log whose members have changed `changes` times.
    pub fn encode_entries(&self, changes: u64) -> Bytes {
        let entries = self.seats.clone().into_iter().map(proto::Seat::from);
        let entries = entries.collect();
        proto::Seats {
            seats: entries,
            changes,
        }
        .encode_to_vec()
        .into()
    }

    /// The entries in `bytes`, and how often the members have changed.
    ///
    /// # Errors
    ///
    /// If `bytes` is not a valid encoding of entries.
    pub fn decode_entries(bytes: Bytes) -> Result<(BTreeMap<NodeId, RosterEntry>, u64), Malformed> {
        let entries = proto::Seats::decode(bytes);
        let entries = entries.map_err(|error| Malformed::new(error.to_string()))?;
        Ok((
            entries.seats.into_iter().map(decode_entry).collect(),
            entries.changes,
        ))
    }
}

impl RosterEntry {
    /// A copy of this entry, marked as left.
    #[must_use]
    pub fn marked_as_left(&self) -> RosterEntry {
        match self.left {
            true => self.clone(),
            false => RosterEntry {
                changes: self.changes.saturating_add(1),
                left: true,
                ..self.clone()
            },
        }
    }
}

/// The progress of the cluster's founding, as known to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// A new data directory.
    Fresh,
    /// A data directory of release 0.1, which had no identities.
    Existing,
    /// The member has accepted a roster and will never accept another one.
    Bound {
        roster: Roster,
        /// Whether the data directory is one of release 0.1.
        existing: bool,
    },
    /// All members have accepted this roster.
    Founded(Roster),
}

impl Stage {
    /// The roster that the member has accepted.
    pub fn roster(&self) -> Option<&Roster> {
        match self {
            Stage::Fresh | Stage::Existing => None,
            Stage::Bound { roster, .. } | Stage::Founded(roster) => Some(roster),
        }
    }

    /// Whether the data directory belongs to a cluster that has run.
    pub(crate) fn has_cluster(&self) -> bool {
        match self {
            Stage::Fresh => false,
            Stage::Bound { existing, .. } => *existing,
            Stage::Existing | Stage::Founded(_) => true,
        }
    }
}

/// The identity of a member, as stored in its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    pub member: NodeId,
    /// The incarnation of the data directory.
    pub incarnation: Incarnation,
    /// The progress of the founding.
    pub stage: Stage,
}

impl Identity {
    /// Whether the member joined after the founding.
    pub fn has_joined(&self) -> bool {
        let roster = self.stage.roster();
        let entry = roster.and_then(|roster| roster.seats.get(&self.member));
        entry.is_some_and(|entry| entry.origin != Origin::Founder)
    }

    /// Whether `roster` knows another data directory of this member, or a later copy of this one.
    pub fn is_replaced_in(&self, roster: &Roster) -> bool {
        let entry = roster.seats.get(&self.member).filter(|entry| !entry.left);
        entry.is_some_and(|entry| {
            entry.incarnation != Some(self.incarnation) || self.start().is_outdated(entry.start)
        })
    }

    /// Whether this member has founded a cluster alone, and no operator has accepted that cluster or restored a backup into it.
    pub(crate) fn may_be_second_cluster(&self) -> bool {
        matches!(&self.stage, Stage::Founded(own) if own.seats.len() == 1)
            && self.start().number < ACCEPTED_STEP
    }

    /// Whether the cluster was founded without `member`, and no operator has since restored or removed that member, accepted the
    /// cluster or restored a backup into it.
    #[doc(hidden)]
    pub fn is_founded_without(&self, member: NodeId) -> bool {
        let is_omitted = |it: &RosterEntry| it.incarnation.is_none() && it.changes == 0;
        matches!(&self.stage, Stage::Founded(own) if own.seats.get(&member).is_some_and(is_omitted))
            && self.highest_start() < ACCEPTED_STEP
    }

    /// The founded stage in which all members that the cluster was [founded without](Identity::is_founded_without) count as
    /// excluded; `None` if there are none. The peers adopt that like any other change of the roster.
    pub(crate) fn with_omitted_excluded(&self) -> Option<Stage> {
        let own = self.stage.roster()?;
        let mut roster = own.clone();
        for (member, entry) in &mut roster.seats {
            entry.changes += u32::from(self.is_founded_without(*member));
        }
        (roster != *own).then_some(Stage::Founded(roster))
    }

    /// Whether this cluster was founded without asking `theirs`, which belongs to one that counts on a member with this id.
    pub(crate) fn is_second_to(&self, theirs: &Identity) -> bool {
        let (Stage::Founded(own), Stage::Founded(other)) = (&self.stage, &theirs.stage) else {
            return false;
        };
        (self.may_be_second_cluster() || self.is_founded_without(theirs.member))
            && own.cluster_id != other.cluster_id
            && other.has(self.member)
            && other.has(theirs.member)
    }

    /// The identity as bytes, for a file.
    pub fn encode(&self) -> Vec<u8> {
        proto::Identity::from(self.clone()).encode_to_vec()
    }

    /// The identity in `bytes`.
    ///
    /// # Errors
    ///
    /// If `bytes` is not a valid encoding of an identity.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let identity =
            proto::Identity::decode(bytes).map_err(|error| Malformed::new(error.to_string()))?;
        identity.try_into()
    }
}

impl TryFrom<proto::Identity> for Identity {
    type Error = Malformed;

    fn try_from(identity: proto::Identity) -> Result<Self, Malformed> {
        let incarnation = Incarnation::new(identity.incarnation)
            .ok_or_else(|| Malformed::new("an identity without an incarnation"))?;
        let roster = Roster {
            cluster_id: identity.cluster_id,
            seats: identity.seats.iter().cloned().map(decode_entry).collect(),
        };
        let stage = match identity.stage() {
            proto::Stage::Fresh => Stage::Fresh,
            proto::Stage::Existing => Stage::Existing,
            proto::Stage::FreshBound => Stage::Bound {
                roster,
                existing: false,
            },
            proto::Stage::ExistingBound => Stage::Bound {
                roster,
                existing: true,
            },
            proto::Stage::Founded => Stage::Founded(roster),
            proto::Stage::Unspecified => {
                return Err(Malformed::new(format!(
                    "unknown stage {} of an identity",
                    identity.stage
                )));
            }
        };
        Ok(Identity {
            cluster: identity.cluster,
            member: NodeId(identity.member),
            incarnation,
            stage,
        })
    }
}

fn decode_entry(entry: proto::Seat) -> (NodeId, RosterEntry) {
    let known = RosterEntry {
        incarnation: Incarnation::new(entry.incarnation),
        changes: entry.changes,
        start: entry.start.map(Start::from).unwrap_or_default(),
        origin: match entry.origin() {
            proto::Origin::Founder => Origin::Founder,
            proto::Origin::Successor => Origin::Successor,
            proto::Origin::Newcomer => Origin::Newcomer,
        },
        left: entry.left,
        address: entry.address.map(Address::from),
        name: (entry.name > 0).then_some(NodeId(entry.name)),
    };
    (NodeId(entry.member), known)
}

impl From<(NodeId, RosterEntry)> for proto::Seat {
    fn from((member, entry): (NodeId, RosterEntry)) -> Self {
        proto::Seat {
            member: member.0,
            incarnation: entry.incarnation.map_or(0, Incarnation::get),
            changes: entry.changes,
            start: Some(entry.start.into()),
            origin: match entry.origin {
                Origin::Founder => proto::Origin::Founder,
                Origin::Successor => proto::Origin::Successor,
                Origin::Newcomer => proto::Origin::Newcomer,
            }
            .into(),
            left: entry.left,
            address: entry.address.map(proto::Address::from),
            name: entry.name.map_or(0, |name| name.0),
        }
    }
}

impl From<proto::Address> for Address {
    fn from(address: proto::Address) -> Self {
        Address {
            peer: address.peer,
            client: address.client,
            certificate_name: address.certificate_name,
        }
    }
}

impl From<Address> for proto::Address {
    fn from(address: Address) -> Self {
        proto::Address {
            peer: address.peer,
            client: address.client,
            certificate_name: address.certificate_name,
        }
    }
}

impl From<proto::Start> for Start {
    fn from(proto::Start { number, nonce }: proto::Start) -> Self {
        Start { number, nonce }
    }
}

impl From<Start> for proto::Start {
    fn from(Start { number, nonce }: Start) -> Self {
        proto::Start { number, nonce }
    }
}

impl From<Identity> for proto::Identity {
    fn from(identity: Identity) -> Self {
        let stage = match identity.stage {
            Stage::Fresh => proto::Stage::Fresh,
            Stage::Existing => proto::Stage::Existing,
            Stage::Bound {
                existing: false, ..
            } => proto::Stage::FreshBound,
            Stage::Bound { existing: true, .. } => proto::Stage::ExistingBound,
            Stage::Founded(_) => proto::Stage::Founded,
        };
        let roster = identity.stage.roster();
        let entries = roster.into_iter().flat_map(|roster| roster.seats.clone());
        proto::Identity {
            cluster: identity.cluster,
            member: identity.member.0,
            incarnation: identity.incarnation.get(),
            stage: stage.into(),
            cluster_id: roster.map_or(0, |roster| roster.cluster_id),
            seats: entries.map(proto::Seat::from).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_roster() -> impl Strategy<Value = Roster> {
        let start = (any::<u32>(), any::<u64>());
        let start = start.prop_map(|(number, nonce)| Start { number, nonce });
        let origin = prop_oneof![
            Just(Origin::Founder),
            Just(Origin::Successor),
            Just(Origin::Newcomer),
        ];
        let address = any::<(String, String, String)>();
        let address = address.prop_map(|(peer, client, certificate_name)| Address {
            peer,
            client,
            certificate_name,
        });
        let address = proptest::option::of(address);
        let entry = (any::<(u64, u32, bool, u32)>(), start, origin, address);
        let entry =
            entry.prop_map(
                |((number, changes, left, name), start, origin, address)| RosterEntry {
                    incarnation: Incarnation::new(number),
                    changes,
                    start,
                    origin,
                    left,
                    address,
                    name: (name > 0).then_some(NodeId(name)),
                },
            );
        let entries = proptest::collection::btree_map(any::<u32>().prop_map(NodeId), entry, 0..9);
        (any::<u64>(), entries).prop_map(|(cluster_id, entries)| Roster {
            cluster_id,
            seats: entries,
        })
    }

    fn any_stage() -> impl Strategy<Value = Stage> {
        prop_oneof![
            Just(Stage::Fresh),
            Just(Stage::Existing),
            (any_roster(), any::<bool>())
                .prop_map(|(roster, existing)| Stage::Bound { roster, existing }),
            any_roster().prop_map(Stage::Founded),
        ]
    }

    proptest! {
        #[test]
        fn identities_survive_their_bytes(
            cluster: String,
            member: u32,
            number in 1..=u64::MAX,
            stage in any_stage(),
        ) {
            let identity = Identity {
                cluster,
                member: NodeId(member),
                incarnation: Incarnation::new(number).unwrap(),
                stage,
            };
            prop_assert_eq!(Identity::decode(&identity.encode()), Ok(identity));
        }
    }
}
