//! Copies that run beside their originals: the rules, without I/O, for believing a node that has a member's data directory.
//!
//! By its [`Start`] alone, a copy that was started elsewhere would count as the member's latest directory, and the original
//! would be refused. Three rules prevent that:
//!
//! 1. A copy that the operator accepts forgets the addresses of its peers. It dials only those in its configuration.
//! 2. Accepting a copy raises its start by a leap. A member believes such a leap only from a peer that it has dialled itself,
//!    or if it has forgotten that peer's address because it was accepted too. Callers from before a leap are not believed.
//! 3. Before a member believes that a peer has restarted, it calls the peer's known addresses. If the earlier start still
//!    answers there, the restart is that of a duplicate, because one process never takes its start back.
//!
//! A volume that was reverted to before a leap is refused once it dials a peer. A caller that was added later is not on its
//! roster, so the member calls it back at its configured address, or believes it if the leap was made at the member's own address.
//! Without either, the volume cannot be distinguished from the original of a copied cluster, and is not refused.
//!
//! A copy without a leap takes the place of its original if it lacks no start, and a peer cannot reach the original. That peer
//! cannot distinguish it from a member that has moved.

use crate::config::Place;
use crate::identity::{Address, Identity, Incarnation, Roster, RosterEntry, Stage};
use crate::starts::{ACCEPTED_STEP, Start};
use quorate_machine::NodeId;

/// Starts that are this far apart have an accepted copy between them. The original needs four months of writes to halve the gap.
const LEAP: u32 = ACCEPTED_STEP / 2;

/// The decision whether a member trusts the identity and roster that a peer has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Believe,
    /// The peer lacks a later start. It gets an answer, from which it learns that one.
    Ignore,
    /// The peer and this member are on different sides of an accepted copy.
    Separate,
    /// The peer has a copy of the directory with which its member still runs.
    Duplicate,
}

/// A restart that is new to this member, and that may be the start of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) member: NodeId,
    incarnation: Incarnation,
    start: Start,
    known: Start,
    /// Whether the node announces another address than the known one.
    pub(crate) has_moved: bool,
}

impl Restart {
    /// The verdict that follows if `answer` comes from one of the member's addresses. `None` if the other addresses decide.
    pub(crate) fn verdict(&self, answer: &Identity) -> Option<Verdict> {
        let running = answer.start();
        if answer.incarnation != self.incarnation || running.is_outdated(self.known) {
            return None;
        }
        if running == self.start {
            // The configuration may have the new address, while the original runs at the former one.
            return (!self.has_moved).then_some(Verdict::Believe);
        }
        if running.number >= self.start.number {
            return Some(Verdict::Ignore);
        }
        // A directory that is further behind, or that no peer has confirmed, may itself be the copy.
        let is_original = running.number + 1 == self.start.number && !running.is_provisional();
        is_original.then_some(Verdict::Duplicate)
    }
}

impl RosterEntry {
    /// Whether rule 1 has removed the address, and the member has announced none since.
    pub(crate) fn has_forgotten_address(&self) -> bool {
        self.address.as_ref().is_some_and(|it| it.peer.is_empty())
    }

    /// Whether `start` is a leap that this member must not take from a caller.
    fn is_left_behind_by(&self, start: Start) -> bool {
        is_leap(self.start, start) && !self.has_forgotten_address()
    }
}

fn is_leap(from: Start, to: Start) -> bool {
    to.number.saturating_sub(from.number) >= LEAP
}

impl Roster {
    /// Rule 1. The names of the certificates stay, because a caller must still have them.
    pub(crate) fn forget_addresses(&mut self, except: NodeId) {
        for (member, entry) in &mut self.seats {
            if *member != except && !entry.left {
                let name = entry.address.as_ref().map(|it| Place::announced(it).name);
                entry.address = Some(Address {
                    certificate_name: name.unwrap_or_default(),
                    ..Address::default()
                });
            }
        }
    }

    fn entry_of(&self, member: NodeId, incarnation: Option<Incarnation>) -> Option<&RosterEntry> {
        let entry = self.seats.get(&member);
        entry.filter(|it| incarnation.is_some() && it.incarnation == incarnation)
    }

    /// Rule 2 for a caller that names only its own start.
    pub(crate) fn is_leap_of(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
        start: Start,
    ) -> bool {
        let entry = self.entry_of(member, incarnation);
        entry.is_some_and(|known| known.is_left_behind_by(start))
    }

    fn lacks_leap_in(&self, other: &Roster) -> bool {
        let mut entries = other.present();
        entries.any(|(member, it)| self.is_leap_of(member, it.incarnation, it.start))
    }

    /// The restart that rule 3 must check before `start` is believed, if there is one.
    pub(crate) fn restart(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
        start: Start,
    ) -> Option<Restart> {
        let known = self.entry_of(member, incarnation)?.start;
        let is_new = start.number > known.number && !is_leap(known, start);
        (is_new && start.is_provisional()).then_some(Restart {
            member,
            incarnation: incarnation?,
            start,
            known,
            has_moved: false,
        })
    }
}

impl Identity {
    /// Rule 2 for a caller that has introduced itself.
    pub(crate) fn judge_caller(&self, caller: &Identity) -> Verdict {
        let Some((own, theirs)) = self.rosters_with(caller) else {
            return Verdict::Believe;
        };
        if own.lacks_leap_in(theirs) {
            // This member would never dial the caller, and a copy beside it would have announced another address.
            if !own.has(caller.member) && self.has_leapt_in_place(own, theirs) {
                return Verdict::Believe;
            }
            // Two members that refused each other's calls could never learn each other's leaps.
            return match theirs.lacks_leap_in(own) {
                true => Verdict::Ignore,
                false => Verdict::Separate,
            };
        }
        if let Some(known) = own.entry_of(caller.member, Some(caller.incarnation)) {
            return match is_leap(caller.start(), known.start) {
                true => Verdict::Ignore,
                false => Verdict::Believe,
            };
        }
        // The caller was added or restored after the copies were taken. An answer would hide that from its next call.
        let is_later = own.merged(theirs).incarnation(caller.member) == Some(caller.incarnation);
        let of_me = theirs.entry_of(self.member, Some(self.incarnation));
        match is_later && of_me.is_some_and(|it| is_leap(it.start, self.start())) {
            true => Verdict::Separate,
            false => Verdict::Believe,
        }
    }

    /// Whether `theirs` knows a leap of this directory at the address that this member has now.
    fn has_leapt_in_place(&self, own: &Roster, theirs: &Roster) -> bool {
        let entries = [own, theirs].map(|it| it.entry_of(self.member, Some(self.incarnation)));
        let [Some(now), Some(later)] = entries else {
            return false;
        };
        let addresses = now.address.as_ref().zip(later.address.as_ref());
        is_leap(now.start, later.start) && addresses.is_some_and(|(a, b)| a.peer == b.peer)
    }

    /// Whether `peer` knows a leap that this member believes only from a peer that it has dialled.
    pub(crate) fn lacks_leap_known_to(&self, peer: &Identity) -> bool {
        let rosters = self.rosters_with(peer);
        rosters.is_some_and(|(own, theirs)| own.lacks_leap_in(theirs))
    }

    /// The restart that rule 3 must check before `peer` is believed, if there is one.
    pub(crate) fn restart_of(&self, peer: &Identity) -> Option<Restart> {
        let (own, theirs) = self.rosters_with(peer)?;
        let address = |roster: &Roster| Some(roster.seats.get(&peer.member)?.address.clone()?.peer);
        Some(Restart {
            has_moved: address(own) != address(theirs),
            ..own.restart(peer.member, Some(peer.incarnation), peer.start())?
        })
    }

    /// Both rosters, if both directories belong to one founded cluster.
    fn rosters_with<'a>(&'a self, peer: &'a Identity) -> Option<(&'a Roster, &'a Roster)> {
        let (Stage::Founded(own), Stage::Founded(theirs)) = (&self.stage, &peer.stage) else {
            return None;
        };
        (own.cluster_id == theirs.cluster_id).then_some((own, theirs))
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
