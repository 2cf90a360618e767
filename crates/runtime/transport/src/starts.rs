//! Start numbers: how peers notice a member that returns with an older copy of its data directory.
//!
//! Every member has a [`Start`] in its identity, and its peers record the highest one that they have seen. A directory with an
//! earlier start than a peer knows is an older copy. Four rules decide when the number rises:
//!
//! 1. A start is durable before any peer learns of it, and a member never takes its own back. So a crash, a power failure or a
//!    full disk cannot leave a directory behind its peers.
//! 2. A restart raises the number, which is then *provisional*. Further restarts keep a provisional number, so a copy cannot
//!    overtake the original by being started without a network.
//! 3. A running member raises the number if it has written records since the last time, or if the number is provisional. An idle
//!    member has nothing to lose, and writes nothing.
//! 4. A running member does so only after a peer has confirmed the present number, and every other peer has answered or was found
//!    unreachable. So a copy cannot overtake the original while a peer that knows better can be reached.
//!
//! A copy passes if it lacks only the records since the latest raise, or if it raises its number with the help of a peer that
//! was away, while all peers that know better are unreachable.

use crate::copies::MOVE_LEAP;
use crate::founding::{Met, View};
use crate::identity::{Address, Identity, Roster, RosterEntry, Stage};

/// The nonce of a provisional start ends with so many zero bits. If that of an earlier release does so by chance, one restart
/// keeps its number. The nonce of a restart at a new address ends with twice as many.
const MARK_BITS: u32 = 16;

/// The raise for a copy that the operator accepts in place. A member that is never idle needs eight months to get that far.
pub(crate) const ACCEPTED_STEP: u32 = 1 << 22;

/// The raise for a copy that the operator accepts at another address.
pub(crate) const MOVED_STEP: u32 = 1 << 25;

/// The raise for a copy that the operator marks as a rehearsal. The numbers have room for 15 rehearsals of rehearsals.
pub(crate) const REHEARSAL_STEP: u32 = 1 << 28;

/// The age of a member's data directory, in a founded cluster. An older copy of the directory has forgotten what
/// the member has promised since, and has an earlier start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Start {
    /// Rises when the member restarts, and every few seconds while it writes records; 0 for a new incarnation.
    pub number: u32,
    /// A random value that distinguishes starts with the same number from two copies of a directory.
    pub nonce: u64,
}

impl Start {
    pub(crate) fn is_provisional(self) -> bool {
        self.number > 0 && self.nonce.trailing_zeros() >= MARK_BITS
    }

    /// Whether this is the provisional start of a restart at a new address.
    pub(crate) fn is_move(self) -> bool {
        self.number > 0 && self.nonce.trailing_zeros() >= 2 * MARK_BITS
    }

    /// The highest number keeps its nonce, because another nonce would look like another copy.
    fn next(self, nonce: u64) -> Start {
        let number = self.number.checked_add(1);
        number.map_or(self, |number| Start { number, nonce })
    }

    fn after_restart(self, random: u64) -> Start {
        match self.is_provisional() {
            true => self,
            false => self.next(random << MARK_BITS),
        }
    }

    fn raised(self, random: u64) -> Start {
        self.next((random << MARK_BITS) | 1)
    }

    /// Whether a member whose latest known start is `known` has continued from another copy of its directory than this.
    /// Builds without starts send the number 0.
    pub(crate) fn is_outdated(self, known: Start) -> bool {
        let same = self.number == known.number && self.nonce != known.nonce;
        self.number > 0 && (self.number < known.number || same)
    }
}

impl Identity {
    /// The identity after a restart at `address`; persist it before the member takes part. Only founded clusters count
    /// starts, and restarts count as one until a peer has confirmed it.
    #[must_use]
    pub fn started(self, address: Address) -> Self {
        self.with_own_entry(|entry| {
            let has_moved = (entry.address.as_ref()).is_some_and(|it| it.peer != address.peer);
            let random = rand::random::<u64>() << if has_moved { MARK_BITS } else { 0 };
            entry.start = entry.start.after_restart(random);
            entry.address = Some(address);
        })
    }

    /// The identity of a copy at the address `peer` that the operator declares to be the member's latest directory, even if it was
    /// refused. `None` if the start numbers have no room for its leap.
    #[doc(hidden)]
    #[must_use]
    pub fn accepted(mut self, peer: &str, is_rehearsal: bool) -> Option<Self> {
        let Stage::Founded(roster) = &mut self.stage else {
            return Some(self);
        };
        let step = match is_rehearsal {
            true => REHEARSAL_STEP,
            false if roster.peer_address(self.member) == Some(peer) => ACCEPTED_STEP,
            false => MOVED_STEP,
        };
        let number = roster.highest_start().checked_add(step)?;
        roster.forget_addresses(self.member);
        let (incarnation, nonce) = (self.incarnation, rand::random::<u64>() << MARK_BITS);
        Some(self.with_own_entry(|entry| {
            entry.start = Start { number, nonce };
            entry.incarnation.get_or_insert(incarnation);
        }))
    }

    /// The identity of a refused directory, which must not start again: the next time it might meet only peers that accept it.
    /// The start that `refuser` knows is recorded, so that the directory gets a higher start if the operator accepts it later.
    pub(crate) fn retired(self, refuser: Option<&Met>) -> Self {
        let known = match refuser {
            Some(Met::Member(peer)) => peer.identity.stage.roster(),
            _ => None,
        };
        let known = known.and_then(|roster| roster.seats.get(&self.member));
        self.with_own_entry(|entry| {
            if let Some(known) = known.filter(|it| it.incarnation == entry.incarnation) {
                entry.start = entry.start.max(known.start);
            }
            entry.incarnation = None;
        })
    }

    /// The member's latest start.
    pub(crate) fn start(&self) -> Start {
        self.own_entry().map(|it| it.start).unwrap_or_default()
    }

    /// Whether the peer that was `met` has recorded this member's latest start.
    pub(crate) fn is_confirmed_by(&self, met: &Met) -> bool {
        let Met::Member(peer) = met else {
            return false;
        };
        let Stage::Founded(roster) = &peer.identity.stage else {
            return false;
        };
        roster.seats.get(&self.member).is_some_and(|entry| {
            entry.incarnation == Some(self.incarnation) && entry.start == self.start()
        })
    }

    fn own_entry(&self) -> Option<&RosterEntry> {
        self.stage.roster()?.seats.get(&self.member)
    }

    fn with_own_entry(mut self, change: impl FnOnce(&mut RosterEntry)) -> Self {
        if let Stage::Founded(roster) = &mut self.stage
            && let Some(entry) = roster.seats.get_mut(&self.member)
        {
            change(entry);
        }
        self
    }
}

impl Roster {
    /// This roster with the latest start of `own`. A change of the members replaces whole entries, with the starts that its
    /// leader knew at the time, and other peers may know later ones.
    pub(crate) fn keeping_start_of(mut self, own: &Identity) -> Roster {
        if let Some(entry) = self.seats.get_mut(&own.member)
            && entry.incarnation == Some(own.incarnation)
            && entry.start.number < own.start().number
        {
            entry.start = own.start();
        }
        self
    }
}

impl View<'_> {
    /// The identity with a higher start, if that is due and allowed. Use it only if [`View::next`] has nothing to do, and announce
    /// it only once it is durable. `has_written` says whether the member has written records since the last raise.
    pub(crate) fn raise(&self, has_written: bool, random: u64) -> Option<Identity> {
        let (own, entry) = (self.own, self.own.own_entry()?);
        // Peers adopt an address only with a higher start, and a full disk may have kept the restart from recording it.
        let has_moved = entry.address.as_ref() != Some(self.address);
        // Each member of a copied cluster takes over its leap, which thus outlasts the replacement of all copied members.
        let highest = own.highest_start();
        let lacks_leap = highest - entry.start.number >= MOVE_LEAP;
        let is_due = has_written || has_moved || lacks_leap || entry.start.is_provisional();
        let mut members = own.stage.roster()?.present();
        let has_asked_all = members.all(|(id, _)| id == own.member || self.met.contains_key(&id));
        let is_confirmed = self.met.values().any(|met| own.is_confirmed_by(met));
        (is_due && has_asked_all && is_confirmed).then(|| {
            own.clone().with_own_entry(|entry| {
                if lacks_leap {
                    entry.start.number = highest;
                }
                entry.start = entry.start.raised(random);
                entry.address = Some(self.address.clone());
            })
        })
    }
}

#[cfg(test)]
mod model;
