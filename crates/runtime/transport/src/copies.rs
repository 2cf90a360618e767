//! Copies that run beside their originals: the rules, without I/O, for believing a node that has a member's data directory.
//!
//! By its [`Start`] alone, a copy that was started elsewhere would count as the member's latest directory, and the original
//! would be refused. Four rules prevent that, and still stop a reverted volume:
//!
//! 1. A copy that the operator accepts forgets the addresses of its peers. It dials only those in its configuration.
//! 2. Accepting a copy raises its start by a leap, whose size shows the purpose: a recovery in place, a recovery at another address,
//!    or a rehearsal. The leap and the addresses decide whether the copy and an earlier directory are
//!    [separate](Identity::is_separate_from). If so, either side refuses the other. The copy asks who is at an address before it
//!    sends its roster there, so an original does not exit, whoever dials, and whichever release it runs.
//! 3. Before a member believes that a peer has restarted, it calls the peer's known addresses. If the earlier start still answers
//!    there, the caller is a copy, because one process never takes its start back.
//! 4. A directory that is separate from a recovery is an original or a reverted volume, and only its own peers can show which. After
//!    a restart, it [takes no part](Identity::may_be_reverted) until one of them answers.
//!
//! A copy without a leap takes the place of its original if it lacks no start, and a peer cannot reach the original. That peer
//! cannot distinguish it from a member that has moved.

use crate::config::Place;
use crate::founding::Met;
use crate::identity::{Address, Identity, Incarnation, Roster, RosterEntry, Stage};
use crate::starts::{ACCEPTED_STEP, MOVED_STEP, REHEARSAL_STEP, Start};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// Starts that are this far apart have an accepted copy between them. This is half of the step, so that the original's own
/// raises cannot hide the leap for four months.
pub(crate) const LEAP: u32 = ACCEPTED_STEP / 2;

/// Rosters whose highest starts are this far apart have a recovery at another address between them, or four in place, or 32 months
/// of writes.
pub(crate) const MOVE_LEAP: u32 = MOVED_STEP / 2;

/// Rosters whose highest starts are this far apart have a rehearsal between them, or four recoveries at other addresses.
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

/// A restart that is new to this member, and that may be the start of a copy.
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
    /// behind. Rule 2 has judged a leap already.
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

    /// Whether this is the roster of an accepted copy that has yet to meet all members whose leaps `later` has.
    fn awaits(&self, later: &Roster) -> bool {
        let highest = self.highest_start();
        let has_leapt = |it: &RosterEntry| it.start.number.saturating_sub(highest) >= LEAP;
        let is_unmet = |id| (self.seats.get(id)).is_none_or(RosterEntry::has_forgotten_address);
        self.seats.values().any(RosterEntry::has_forgotten_address)
            && (later.seats.iter()).all(|(id, it)| !has_leapt(it) || is_unmet(id))
    }

    /// `None` for a removed member, whose address a later member with its number may have.
    pub(crate) fn peer_address(&self, member: NodeId) -> Option<&str> {
        let entry = self.seats.get(&member).filter(|it| !it.left)?;
        Some(&entry.address.as_ref()?.peer)
    }

    /// The restart that rule 3 must check before `start` is believed, if there is one.
    pub(crate) fn restart(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
        start: Start,
    ) -> Option<Restart> {
        let entry = self.entry_of(member, incarnation)?;
        let (known, gap) = (entry.start, start.number.saturating_sub(entry.start.number));
        // A cloned machine announces the address of its original, and so has only the leap of a recovery in place.
        let is_small_leap = (LEAP..MOVE_LEAP).contains(&gap) && !entry.has_forgotten_address();
        (is_small_leap || (gap > 0 && start.is_provisional())).then_some(Restart {
            member,
            incarnation: incarnation?,
            start,
            known,
            has_moved: false,
        })
    }
}

impl Identity {
    /// Rule 2: whether one of the two directories belongs to a copied cluster, and the other one to its original.
    ///
    /// A rehearsal is always separate. A recovery is too, with three exceptions:
    ///
    /// - The earlier directory was accepted as well, and joins the others.
    /// - It is at its member's present address. It is then a reverted volume, which must learn that it is outdated.
    /// - The later directory was accepted in place, and is where the earlier one expects it.
    ///
    /// Only announced addresses are compared, so the configurations may spell the addresses of peers differently.
    #[doc(hidden)]
    pub fn is_separate_from(&self, peer: &Identity) -> bool {
        let Some((own, theirs)) = self.rosters_with(peer) else {
            return false;
        };
        let (member, earlier, witness, later) = match own.highest_start() < theirs.highest_start() {
            true => (self.member, own, peer.member, theirs),
            false => (peer.member, theirs, self.member, own),
        };
        let is_in_place =
            |id| (later.peer_address(id)).is_some_and(|it| earlier.peer_address(id) == Some(it));
        match later.highest_start() - earlier.highest_start() {
            ..LEAP => false,
            LEAP..MOVE_LEAP if is_in_place(witness) => false,
            REHEARSAL_LEAP.. => true,
            _ => !earlier.awaits(later) && !is_in_place(member),
        }
    }

    /// Rule 4: whether this directory has no sign that it is an original. It is separate from `rival`, which was recovered.
    ///
    /// Any peer on its own side is such a sign. Two members that have both just moved do not count for each other, because two
    /// reverted volumes would look the same, unless one of them is the original of `rival`.
    pub(crate) fn may_be_reverted(&self, rival: NodeId, met: &BTreeMap<NodeId, Met>) -> bool {
        let supports = |peer: &Identity| {
            let have_moved = self.start().is_move() && peer.start().is_move();
            self.rosters_with(peer).is_some() && (!have_moved || peer.member == rival)
        };
        let is_supported = |met: &Met| matches!(met, Met::Member(it) if supports(&it.identity));
        let has_peers = (self.stage.roster()).is_some_and(|it| it.present().count() > 1);
        self.start().is_provisional() && has_peers && !met.values().any(is_supported)
    }

    /// Whether a roster with `highest_start` has a recovery that this directory lacks. A rehearsal never makes rule 4 apply.
    pub(crate) fn lacks_recovery(&self, highest_start: u32) -> bool {
        (LEAP..REHEARSAL_LEAP).contains(&highest_start.saturating_sub(self.highest_start()))
    }

    /// The highest start number on the roster.
    pub(crate) fn highest_start(&self) -> u32 {
        self.stage.roster().map_or(0, Roster::highest_start)
    }

    /// Rule 2 for a caller that has introduced itself. `is_listed` says whether the configuration has an address for it.
    pub(crate) fn judge_caller(&self, caller: &Identity, is_listed: bool) -> Verdict {
        let Some((own, theirs)) = self.rosters_with(caller) else {
            return Verdict::Believe;
        };
        let known = own.entry_of(caller.member, Some(caller.incarnation));
        let is_unmet = match known {
            // A copy in place may stand beside running originals. It meets a peer that was not accepted only by dialling it.
            Some(known) => known.has_forgotten_address() && is_listed,
            // The caller was added or restored after the copies were taken.
            None => own.merged(theirs).incarnation(caller.member) == Some(caller.incarnation),
        };
        let of_me = theirs.entry_of(self.member, Some(self.incarnation));
        let is_original =
            of_me.is_some_and(|it| !it.has_forgotten_address() && is_leap(it.start, self.start()));
        match known {
            _ if self.is_separate_from(caller) || (is_unmet && is_original) => Verdict::Separate,
            Some(known) if is_leap(caller.start(), known.start) => Verdict::Ignore,
            _ => Verdict::Believe,
        }
    }

    /// The restart that rule 3 must check before `peer` is believed, if there is one.
    pub(crate) fn restart_of(&self, peer: &Identity) -> Option<Restart> {
        let (own, theirs) = self.rosters_with(peer)?;
        Some(Restart {
            has_moved: own.peer_address(peer.member) != theirs.peer_address(peer.member),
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
