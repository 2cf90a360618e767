//! Barriers, whose rounds open for all parties or break for all.
//!
//! A party that was killed keeps its place until its lease expires, and may have been restarted as another party. So a
//! round that is full opens only after the waiting parties have confirmed that they are alive. Parties that arrive with
//! [`Command::Arrive`](crate::Command::Arrive) do not confirm.

use crate::{Answer, CLAIMS_MAX, Claims, LeaseId, Notice};
use bytes::Bytes;
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use std::ops::Deref;

/// How a round has ended for all of its parties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// All parties have arrived, or all have left.
    Open,
    /// A party has lost its lease or has given up, so the round can never complete.
    Broken,
}

/// The status of a party at a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// Others are still missing.
    Waiting {
        /// The round: the index of the entry with which the first party came.
        round: u64,
        /// The number of parties that have not come; 0 while the round waits for confirmations.
        missing: u32,
    },
    /// The round has ended, with the same outcome for all parties.
    Ended { round: u64, outcome: Outcome },
    /// The round expects a different number of parties.
    PartiesMismatch {
        /// The number of parties that the round expects.
        parties: u32,
    },
    /// The party is in no round of this barrier.
    None,
}

/// The rounds of a barrier of which not all parties have gone on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Barrier {
    pub(crate) rounds: Map<u64, Round>,
}

/// The parties that still have a place in a round, each with whether it has left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Present {
    parties: Map<LeaseId, bool>,
    /// The number of those that have not left.
    inside: u32,
}

impl Present {
    fn insert_mut(&mut self, lease: LeaseId, has_left: bool) {
        self.inside -= u32::from(self.parties.get(&lease) == Some(&false));
        self.inside += u32::from(!has_left);
        self.parties.insert_mut(lease, has_left);
    }

    fn remove_mut(&mut self, lease: &LeaseId) {
        self.inside -= u32::from(self.parties.get(lease) == Some(&false));
        self.parties.remove_mut(lease);
    }
}

impl FromIterator<(LeaseId, bool)> for Present {
    fn from_iter<I: IntoIterator<Item = (LeaseId, bool)>>(parties: I) -> Self {
        let parties = Map::from_iter(parties);
        let inside = parties.values().filter(|left| !**left).count() as u32;
        Present { parties, inside }
    }
}

impl Deref for Present {
    type Target = Map<LeaseId, bool>;

    fn deref(&self) -> &Self::Target {
        &self.parties
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) parties: u32,
    pub(crate) present: Present,
    /// The parties that must confirm once the round is full.
    pub(crate) unconfirmed: Set<LeaseId>,
    pub(crate) entered: Option<Outcome>,
    pub(crate) left: Option<Outcome>,
}

impl Round {
    /// Ends the round's present half, unless it has ended.
    fn end(half: &mut Option<Outcome>, outcome: Outcome, name: &Bytes, notices: &mut Vec<Notice>) {
        if half.is_none() {
            *half = Some(outcome);
            notices.push(Notice::Changed(name.clone()));
        }
    }

    fn open_if_complete(&mut self, name: &Bytes, notices: &mut Vec<Notice>) {
        if self.missing() == 0 && self.unconfirmed.is_empty() {
            Round::end(&mut self.entered, Outcome::Open, name, notices);
        }
    }

    fn missing(&self) -> u32 {
        match self.entered {
            None => self.parties.saturating_sub(self.present.size() as u32),
            Some(_) => self.present.inside,
        }
    }
}

impl Claims {
    pub(crate) fn arrive(
        &mut self,
        index: u64,
        lease: LeaseId,
        name: &Bytes,
        (parties, after): (u32, u64),
        confirms: bool,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        let Some(present) = self.leases.get(&lease) else {
            return Answer::NoLease;
        };
        match present.places.get(name).copied() {
            Some(round) if round > after => return Answer::Place(self.place(lease, name, false)),
            Some(round) => self.go_on(lease, name, round, notices),
            None => {}
        }
        let places = self
            .leases
            .get(&lease)
            .map_or(0, |lease| lease.places.size());
        if places >= CLAIMS_MAX {
            let Some((passed, round)) = self.passed(lease) else {
                return Answer::TooMany;
            };
            self.go_on(lease, &passed, round, notices);
        }
        let mut barrier = self.barriers.get(name).cloned().unwrap_or_default();
        let gathering = barrier.rounds.last();
        let gathering = gathering.filter(|(_, round)| round.entered.is_none());
        let gathering = gathering.filter(|(_, round)| round.missing() > 0);
        let (id, mut round) = match gathering {
            Some((_, round)) if round.parties != parties => {
                let parties = round.parties;
                return Answer::Place(Place::PartiesMismatch { parties });
            }
            Some((id, round)) => (*id, round.clone()),
            None => (
                index,
                Round {
                    parties,
                    present: Present::default(),
                    unconfirmed: Set::default(),
                    entered: None,
                    left: None,
                },
            ),
        };
        round.present.insert_mut(lease, false);
        if round.missing() > 0 && confirms {
            round.unconfirmed.insert_mut(lease);
        }
        round.open_if_complete(name, notices);
        if round.missing() == 0 && round.entered.is_none() {
            // The waiting parties are asked to confirm.
            notices.push(Notice::Changed(name.clone()));
        }
        barrier.rounds.insert_mut(id, round);
        self.barriers.insert_mut(name.clone(), barrier);
        if let Some(lease) = self.leases.get_mut(&lease) {
            lease.places.insert_mut(name.clone(), id);
        }
        Answer::Place(self.place(lease, name, false))
    }

    /// A confirmation counts only after the last arrival.
    pub(crate) fn confirm(
        &mut self,
        lease: LeaseId,
        name: &Bytes,
        id: u64,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        if !self.has(lease) {
            return Answer::NoLease;
        }
        if let Some(round) = self.round(lease, name, id)
            && round.missing() == 0
        {
            round.unconfirmed.remove_mut(&lease);
            round.open_if_complete(name, notices);
        }
        Answer::Place(self.place(lease, name, false))
    }

    /// Whether a round of this barrier is full, and waits for the [confirmation](crate::Extension::Confirm) of `lease`.
    pub fn awaits_confirmation(&self, lease: LeaseId, name: &Bytes) -> bool {
        let id = self.leases.get(&lease).and_then(|it| it.places.get(name));
        let round = id.and_then(|id| self.barriers.get(name)?.rounds.get(id));
        round.is_some_and(|round| {
            round.entered.is_none() && round.missing() == 0 && round.unconfirmed.contains(&lease)
        })
    }

    /// A round that has ended, of a lease with too many places. Its client is done with it, or would have come there again.
    fn passed(&self, lease: LeaseId) -> Option<(Bytes, u64)> {
        let places = &self.leases.get(&lease)?.places;
        let passed = places.iter().find(|(name, id)| {
            let barrier = self.barriers.get(*name);
            let round = barrier.and_then(|barrier| barrier.rounds.get(*id));
            round.is_some_and(|round| round.entered.is_some())
        });
        passed.map(|(name, id)| (name.clone(), *id))
    }

    pub(crate) fn leave(
        &mut self,
        lease: LeaseId,
        name: &Bytes,
        id: u64,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        if !self.has(lease) {
            return Answer::NoLease;
        }
        if let Some(round) = self.round(lease, name, id)
            && round.entered == Some(Outcome::Open)
        {
            round.present.insert_mut(lease, true);
            if round.missing() == 0 {
                Round::end(&mut round.left, Outcome::Open, name, notices);
            }
        }
        Answer::Place(self.place(lease, name, true))
    }

    pub(crate) fn give_up(
        &mut self,
        lease: LeaseId,
        name: &Bytes,
        id: u64,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        if !self.has(lease) {
            return Answer::NoLease;
        }
        if let Some(round) = self.round(lease, name, id) {
            Round::end(&mut round.entered, Outcome::Broken, name, notices);
        }
        Answer::Place(self.place(lease, name, false))
    }

    /// The round, if the party has its place there.
    pub(crate) fn round(&mut self, lease: LeaseId, name: &Bytes, id: u64) -> Option<&mut Round> {
        let places = &self.leases.get(&lease)?.places;
        if places.get(name) != Some(&id) {
            return None;
        }
        self.barriers.get_mut(name)?.rounds.get_mut(&id)
    }

    /// The lease has ended: who waits for it would wait for ever.
    pub(crate) fn lose(
        &mut self,
        lease: LeaseId,
        name: &Bytes,
        id: u64,
        notices: &mut Vec<Notice>,
    ) {
        let barrier = self.barriers.get_mut(name);
        if let Some(round) = barrier.and_then(|barrier| barrier.rounds.get_mut(&id)) {
            match round.entered {
                None => Round::end(&mut round.entered, Outcome::Broken, name, notices),
                Some(_) if round.present.get(&lease) == Some(&false) => {
                    Round::end(&mut round.left, Outcome::Broken, name, notices);
                }
                Some(_) => {}
            }
        }
        self.go_on(lease, name, id, notices);
    }

    /// A party has had its answer. A round of which all have gone on is forgotten.
    fn go_on(&mut self, lease: LeaseId, name: &Bytes, id: u64, notices: &mut Vec<Notice>) {
        if let Some(lease) = self.leases.get_mut(&lease) {
            lease.places.remove_mut(name);
        }
        let Some(barrier) = self.barriers.get_mut(name) else {
            return;
        };
        if let Some(round) = barrier.rounds.get_mut(&id) {
            round.present.remove_mut(&lease);
            round.unconfirmed.remove_mut(&lease);
            if round.entered == Some(Outcome::Open) && round.missing() == 0 {
                Round::end(&mut round.left, Outcome::Open, name, notices);
            }
            if round.present.is_empty() {
                barrier.rounds.remove_mut(&id);
            }
        }
        if barrier.rounds.is_empty() {
            self.barriers.remove_mut(name);
        }
    }

    /// The status of a party at a barrier: until the round opens, or, if it is `leaving`, until all have left.
    pub fn place(&self, lease: LeaseId, name: &Bytes, leaving: bool) -> Place {
        let places = self.leases.get(&lease).map(|lease| &lease.places);
        let Some(id) = places.and_then(|places| places.get(name)).copied() else {
            return Place::None;
        };
        let barrier = self.barriers.get(name);
        let Some(round) = barrier.and_then(|barrier| barrier.rounds.get(&id)) else {
            return Place::None;
        };
        let half = match (leaving, round.entered) {
            // A round that has never opened has no parties inside to wait for.
            (true, Some(Outcome::Open)) => round.left,
            _ => round.entered,
        };
        match half {
            Some(outcome) => Place::Ended { round: id, outcome },
            None => Place::Waiting {
                round: id,
                missing: round.missing(),
            },
        }
    }
}
