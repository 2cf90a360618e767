//! When a cluster is founded, and which members belong to it: the rules, without disk and network.
//!
//! ```text
//!            all listed members met,            all members of the roster
//!            all of them fresh                  bound to the same one
//!   Fresh ──────────────────────────► Bound ─────────────────────────────► Founded
//!     │                                 ▲                                     ▲
//!     └── a peer is bound to a roster ──┴── a peer has founded a roster ──────┘
//!         that has this incarnation         that has this incarnation
//! ```
//!
//! Data directories of release 0.1 have no identity. They go the same way among themselves, from `Existing`, and take no part
//! until then. Members that join later go from `Fresh` to `Founded` once the others have added them to the roster.
//!
//! New directories look the same at a first start and when all volumes are missing. So a member that awaits `quorate cluster init`
//! proposes a roster only during that command, and otherwise follows a peer that has.
//!
//! A member binds itself once. So two rosters that were ever founded have no data directory in common: a second
//! founding takes new directories of *all* members. One that lost its directory meets a member that remembers,
//! or waits for it. The exceptions are a founder whose configuration lists only itself, and a founding without some members. Such a
//! cluster refuses clients from its first contact with a member of the earlier one, until the operator accepts the new cluster.

use crate::identity::{Address, Identity, Incarnation, Roster, RosterEntry, Stage};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Why a member cannot take part in the cluster with its data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FoundingError {
    /// The cluster exists, with another data directory of this member or without the member.
    #[error(
        "the data directory of member {} is new (incarnation {incarnation}), but its cluster exists already: {}",
        member.0, known(*peer, *recorded)
    )]
    NoMemory {
        member: NodeId,
        /// The incarnation of the member's new data directory.
        incarnation: Incarnation,
        /// The member that knows the cluster.
        peer: NodeId,
        /// The incarnation that belongs to the cluster, if the peer has recorded one.
        recorded: Option<Incarnation>,
    },
    /// The cluster has excluded this data directory, so that the member can return with another one.
    #[error(
        "the data directory of member {} (incarnation {incarnation}) is out of date: the cluster {}", member.0,
        replaced(*recorded)
    )]
    Replaced {
        member: NodeId,
        /// The incarnation of the old directory.
        incarnation: Incarnation,
        /// The incarnation that belongs to the cluster, if the member has returned.
        recorded: Option<Incarnation>,
    },
    /// The data directory is an older copy of that with which the member has taken part.
    #[error(
        "the data directory of member {} is an older copy: member {} knows a later start of it", member.0, peer.0
    )]
    Outdated {
        member: NodeId,
        /// The member that knows the later start.
        peer: NodeId,
    },
    /// The cluster exists, and the member has not been added to it.
    #[error("the cluster exists already, and member {} has not been added to it", member.0)]
    NotAdded { member: NodeId },
    /// The member was removed from the cluster.
    #[error("member {} was removed from the cluster", member.0)]
    Removed { member: NodeId },
    /// The data directory cannot be written.
    #[error("cannot write the identity of member {}: {reason}", member.0)]
    NotDurable {
        member: NodeId,
        /// The operating system's error.
        reason: String,
    },
    /// This member already runs elsewhere, and this data directory is a copy of its own. The refusal is not stored.
    #[error(
        "member {} runs already, and this data directory is a copy of its own: member {} reaches the original. To move the \
         member, stop it before you copy its directory",
        member.0, peer.0
    )]
    Duplicate {
        member: NodeId,
        /// The member that reaches the original.
        peer: NodeId,
    },
}

fn known(peer: NodeId, recorded: Option<Incarnation>) -> String {
    match recorded {
        Some(recorded) => format!("member {} knows it with incarnation {recorded}", peer.0),
        None => format!("member {} belongs to it", peer.0),
    }
}

fn replaced(recorded: Option<Incarnation>) -> String {
    match recorded {
        Some(recorded) => format!("has readmitted the member with incarnation {recorded}"),
        None => "has excluded it".to_owned(),
    }
}

/// A member that others wait for before the cluster is founded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    pub member: NodeId,
    /// The reason why the member is still missing.
    pub reason: String,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} ({})", self.member.0, self.reason)
    }
}

/// The last that a member learned of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Met {
    Unreachable(String),
    /// A member that reaches another process with this member's data directory.
    KnowsOriginal,
    Member(Introduced),
}

/// How a member introduced itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Introduced {
    pub(crate) identity: Identity,
    /// The members in its configuration.
    pub(crate) listed: BTreeSet<NodeId>,
    pub(crate) address: Address,
    /// Whether it asks to become a member.
    pub(crate) joins: bool,
}

/// All that a member's next step depends on.
pub(crate) struct View<'a> {
    pub(crate) own: &'a Identity,
    /// Where this member is reached.
    pub(crate) address: &'a Address,
    /// Whether it is to join a cluster that exists.
    pub(crate) joins: bool,
    /// The members in this member's configuration.
    pub(crate) listed: &'a BTreeSet<NodeId>,
    /// Members that the operator founds the cluster without.
    pub(crate) without: &'a BTreeSet<NodeId>,
    /// The reason why a new directory must not propose a roster, if there is one.
    pub(crate) awaits_init: Option<&'a str>,
    pub(crate) met: &'a BTreeMap<NodeId, Met>,
}

/// A member's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Write this stage to the disk, then go on with it.
    Become(Stage),
    Wait(Vec<Missing>),
    /// Wait until the cluster has added this member. If none of its members is known to hear it: why.
    Apply(Vec<Missing>),
    /// Nothing: the cluster is founded.
    Done,
    Refuse(FoundingError),
}

impl View<'_> {
    pub(crate) fn next(&self) -> Next {
        let introduced = self.met.iter().filter_map(|(peer, met)| match met {
            Met::Member(theirs) => Some((*peer, theirs)),
            _ => None,
        });
        let mut heard = introduced.filter_map(|(peer, theirs)| self.hear(peer, &theirs.identity));
        if let Some(next) = heard.next() {
            return next;
        }
        let member = self.own.member;
        let refuser = self.met.iter().find(|(_, it)| **it == Met::KnowsOriginal);
        if let Some((&peer, _)) = refuser.filter(|_| self.own.start().is_provisional()) {
            return Next::Refuse(FoundingError::Duplicate { member, peer });
        }
        match &self.own.stage {
            Stage::Fresh if self.joins => self.apply(),
            Stage::Fresh | Stage::Existing => self.bind(),
            Stage::Founded(roster) if !roster.has(member) => match self.joins {
                true => self.apply(),
                false => Next::Refuse(FoundingError::Removed { member }),
            },
            Stage::Bound { roster, .. } => self.found(roster),
            Stage::Founded(_) => Next::Done,
        }
    }

    /// The action, if any, that one peer's identity alone decides.
    fn hear(&self, peer: NodeId, theirs: &Identity) -> Option<Next> {
        let (member, incarnation) = (self.own.member, self.own.incarnation);
        let no_memory = |recorded| FoundingError::NoMemory {
            member,
            incarnation,
            peer,
            recorded,
        };
        let Some(roster) = theirs.stage.roster() else {
            let fresh = self.own.stage == Stage::Fresh && !self.joins;
            let forgotten = fresh && theirs.stage == Stage::Existing;
            return forgotten.then(|| Next::Refuse(no_memory(None)));
        };
        let recorded = roster.incarnation(member);
        if let Stage::Founded(own) = &self.own.stage {
            return match &theirs.stage {
                Stage::Founded(theirs) => self.catch_up(own, theirs, peer),
                _ => None,
            };
        }
        let bound = matches!(self.own.stage, Stage::Bound { .. });
        let founded = matches!(theirs.stage, Stage::Founded(_));
        if bound && !founded {
            return None;
        }
        if recorded != Some(incarnation) {
            // New directories that are bound may never found their cluster: only one that exists refuses.
            let exists = theirs.stage.has_cluster();
            return match roster.has(member) {
                true => exists.then(|| Next::Refuse(no_memory(recorded))),
                // The cluster will add this member.
                false if self.joins => None,
                false => exists.then_some(Next::Refuse(FoundingError::NotAdded { member })),
            };
        }
        if !self.joins && !roster.founders().eq(self.listed.iter().copied()) {
            return None;
        }
        let roster = roster.clone();
        Some(Next::Become(match founded {
            true => Stage::Founded(roster),
            false => self.bound(roster),
        }))
    }

    /// Takes over which members were readmitted and started while this one was away.
    fn catch_up(&self, own: &Roster, theirs: &Roster, peer: NodeId) -> Option<Next> {
        if own.cluster_id != theirs.cluster_id {
            return None;
        }
        let (member, incarnation) = (self.own.member, self.own.incarnation);
        if let Some(entry) = theirs.seats.get(&member)
            && entry.incarnation == Some(incarnation)
            && self.own.start().is_outdated(entry.start)
        {
            return Some(Next::Refuse(FoundingError::Outdated { member, peer }));
        }
        let merged = own.merged(theirs).keeping_start_of(self.own);
        if !merged.has(member) {
            // Noted down first: what it does next depends on whether it is to join again.
            return (merged != *own).then_some(Next::Become(Stage::Founded(merged)));
        }
        let recorded = merged.incarnation(member);
        if recorded != Some(incarnation) {
            return Some(Next::Refuse(FoundingError::Replaced {
                member,
                incarnation,
                recorded,
            }));
        }
        (merged != *own).then_some(Next::Become(Stage::Founded(merged)))
    }

    /// Waits to be added to the roster.
    fn apply(&self) -> Next {
        let others = self.listed.iter().copied();
        let others = others.filter(|member| *member != self.own.member);
        let mut missing = Vec::new();
        for member in others {
            match self.introduced(member) {
                Ok(theirs) if matches!(theirs.identity.stage, Stage::Founded(_)) => {
                    return Next::Apply(Vec::new());
                }
                Ok(_) => missing.push(Missing {
                    member,
                    reason: "its cluster is not founded yet".to_owned(),
                }),
                Err(reason) => missing.push(Missing { member, reason }),
            }
        }
        Next::Apply(missing)
    }

    /// Proposes a roster once all members are there, all of them `Fresh` or all `Existing`.
    fn bind(&self) -> Next {
        let entry = |incarnation: Option<Incarnation>, address: Option<&Address>| RosterEntry {
            incarnation,
            address: address.cloned(),
            ..RosterEntry::default()
        };
        let own = entry(Some(self.own.incarnation), Some(self.address));
        let mut entries = BTreeMap::from([(self.own.member, own)]);
        let mut missing = Vec::new();
        for &member in self.listed {
            if member == self.own.member {
                continue;
            }
            if self.without.contains(&member) {
                entries.insert(member, entry(None, None));
                continue;
            }
            match self.candidate(member) {
                Ok(theirs) => {
                    let incarnation = Some(theirs.identity.incarnation);
                    entries.insert(member, entry(incarnation, Some(&theirs.address)));
                }
                Err(reason) => missing.push(Missing { member, reason }),
            }
        }
        if let Some(reason) = self.awaits_init.filter(|_| self.own.stage == Stage::Fresh) {
            let (member, reason) = (self.own.member, reason.to_owned());
            missing.push(Missing { member, reason });
        }
        if !missing.is_empty() {
            return Next::Wait(missing);
        }
        let first = entries.values().find_map(|entry| entry.incarnation);
        Next::Become(self.bound(Roster {
            cluster_id: first.map_or(0, Incarnation::get),
            seats: entries,
        }))
    }

    fn bound(&self, roster: Roster) -> Stage {
        let existing = self.own.stage == Stage::Existing;
        Stage::Bound { roster, existing }
    }

    /// A member that can found the cluster together with this one, or why it cannot.
    fn candidate(&self, member: NodeId) -> Result<&Introduced, String> {
        let theirs = self.introduced(member)?;
        if theirs.listed != *self.listed {
            return Err(format!("its configuration lists {}", list(&theirs.listed)));
        }
        match &theirs.identity.stage {
            stage if *stage == self.own.stage => Ok(theirs),
            Stage::Fresh => Err("its data directory is new, the cluster is not".to_owned()),
            _ => Err(format!(
                "it has accepted another data directory of member {}",
                self.own.member.0
            )),
        }
    }

    /// Founds the cluster once all members of `roster` have accepted it.
    fn found(&self, roster: &Roster) -> Next {
        let mut missing = Vec::new();
        for (&member, entry) in &roster.seats {
            let Some(incarnation) = entry.incarnation.filter(|_| member != self.own.member) else {
                continue;
            };
            if let Err(reason) = self.accepted(roster, member, incarnation) {
                missing.push(Missing { member, reason });
            }
        }
        match missing.is_empty() {
            true => Next::Become(Stage::Founded(roster.clone())),
            false => Next::Wait(missing),
        }
    }

    fn accepted(
        &self,
        roster: &Roster,
        member: NodeId,
        expected: Incarnation,
    ) -> Result<(), String> {
        let theirs = &self.introduced(member)?.identity;
        if theirs.incarnation != expected {
            return Err(format!(
                "its data directory was replaced while the cluster was being founded: incarnation {} \
                 instead of {expected}",
                theirs.incarnation
            ));
        }
        match theirs.stage.roster() {
            Some(accepted) if accepted.agrees_with(roster) => Ok(()),
            Some(_) => Err("it has accepted another list of data directories".to_owned()),
            None => Err("it has not accepted the members yet".to_owned()),
        }
    }

    fn introduced(&self, member: NodeId) -> Result<&Introduced, String> {
        match self.met.get(&member) {
            Some(Met::Member(theirs)) => Ok(theirs),
            Some(Met::KnowsOriginal) => Err("it refuses this copy of the directory".to_owned()),
            Some(Met::Unreachable(reason)) => Err(reason.clone()),
            None => Err("it has not answered yet".to_owned()),
        }
    }
}

/// Members for reading: "1, 2 and 3".
pub(crate) fn list<'a>(members: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = members.into_iter().map(|id| id.0.to_string()).collect();
    match ids.split_last() {
        Some((last, [])) => format!("member {last}"),
        Some((last, others)) => format!("members {} and {last}", others.join(", ")),
        None => "no members".to_owned(),
    }
}

#[cfg(test)]
mod tests;
