//! Copies that run beside their originals: the rules, without I/O, for believing a node that has a member's data directory.
//!
//! By its [`Start`] alone, a copy that was started elsewhere would count as the member's latest directory, and the original
//! would be refused. Three rules prevent that:
//!
//! 1. A copy that the operator accepts forgets the addresses of its peers. It dials only those in its configuration.
//! 2. Accepting a copy raises its start by a leap, and by a much larger one if the operator marks it as a rehearsal. A member
//!    refuses every caller whose roster has the leap of a rehearsal that its own lacks. It ignores callers from before any leap.
//! 3. Before a member believes that a peer has restarted or leapt, it calls the peer's known addresses. If the earlier start
//!    still answers there, the caller is a copy, because one process never takes its start back.
//!
//! The mark is needed because a volume that was reverted to before a recovery sees the same calls as the original of a copied
//! cluster. The first must stop, and the second must not. So a copy without the mark ends an original that it calls, unless the
//! caller's own original answers. A member that the copied cluster has added has no original.
//!
//! A copy without a leap takes the place of its original if it lacks no start, and a peer cannot reach the original. That peer
//! cannot distinguish it from a member that has moved.

use crate::config::Place;
use crate::identity::{Address, Identity, Incarnation, Roster, RosterEntry, Stage};
use crate::starts::{ACCEPTED_STEP, REHEARSAL_STEP, Start};
use quorate_machine::NodeId;

/// Starts that are this far apart have an accepted copy between them. The original needs four months of writes to halve the gap.
const LEAP: u32 = ACCEPTED_STEP / 2;

/// Rosters whose highest starts are this far apart have a rehearsal between them, or 32 recoveries, or twenty years of writes.
const REHEARSAL_LEAP: u32 = REHEARSAL_STEP / 2;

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

/// A restart or a leap that is new to this member, and that may be the start of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) member: NodeId,
    incarnation: Incarnation,
    start: Start,
    known: Start,
    /// Whether the node announces another address than the known one.
    has_moved: bool,
}

impl Restart {
    /// Whether rule 3 also applies to a peer that this member has dialled. Only one that has moved can have left an original
    /// behind. A leap is believed, because this member's own addresses have led to it.
    pub(crate) fn is_doubtful_in_answer(&self) -> bool {
        self.has_moved && !is_leap(self.known, self.start)
    }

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
        if is_leap(running, self.start) {
            return Some(Verdict::Separate);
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

    /// The highest start number. Removed members count, so that a rehearsal stays one when its first members have left.
    pub(crate) fn highest_start(&self) -> u32 {
        let numbers = self.seats.values().map(|it| it.start.number);
        numbers.max().unwrap_or_default()
    }

    /// Whether the start `number` belongs to a rehearsal that this roster is not part of.
    pub(crate) fn lacks_rehearsal(&self, number: u32) -> bool {
        number.saturating_sub(self.highest_start()) >= REHEARSAL_LEAP
    }

    /// The restart that rule 3 must check before `start` is believed, if there is one.
    pub(crate) fn restart(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
        start: Start,
    ) -> Option<Restart> {
        let entry = self.entry_of(member, incarnation)?;
        let known = entry.start;
        let is_doubtful = match is_leap(known, start) {
            // A member that was accepted too expects the leaps of its peers.
            true => !entry.has_forgotten_address(),
            false => start.number > known.number && start.is_provisional(),
        };
        is_doubtful.then_some(Restart {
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
        if own.lacks_rehearsal(theirs.highest_start()) {
            return Verdict::Separate;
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
