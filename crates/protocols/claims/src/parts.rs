//! The state part by part, as it is saved and restored.

use crate::barrier::Round;
use crate::lease::{Lease, Numbers};
use crate::queue::Asked;
use crate::{ClaimId, Claims, Holder, LeaseId, Outcome};
use bytes::Bytes;

/// A part of the state. Leases come before what is held by them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// The index of the entry with which the current leader began to track lease deadlines.
    Reign(u64),
    Lease {
        id: LeaseId,
        /// The time to live, in milliseconds.
        ttl_ms: u64,
        /// The highest number of its claims.
        last: u64,
        /// The lower claim numbers that have not been used yet.
        missing: Vec<u64>,
        /// The keys that end with it.
        keys: Vec<Bytes>,
    },
    Claim {
        /// The name of the lock, election or semaphore.
        name: Bytes,
        /// The entry that asked for it.
        asked: u64,
        /// The claim, with token 0 while it waits.
        claim: Holder,
    },
    /// A round of a barrier.
    Round {
        name: Bytes,
        /// The round's id: the index of the entry with which the first party arrived.
        id: u64,
        /// The number of parties that have to come.
        parties: u32,
        /// The parties that still have a place in the round, each with whether it has left.
        present: Vec<(LeaseId, bool)>,
        /// The outcome of entering; `None` while parties are missing.
        entered: Option<Outcome>,
        /// The outcome of leaving; `None` while parties are inside.
        left: Option<Outcome>,
    },
}

impl Claims {
    /// All parts.
    pub fn parts(&self) -> impl Iterator<Item = Part> {
        let leases = self.leases.iter().map(|(id, lease)| Part::Lease {
            id: *id,
            ttl_ms: lease.ttl_ms,
            last: lease.numbers.last,
            missing: lease.numbers.missing.iter().copied().collect(),
            keys: lease.keys.iter().cloned().collect(),
        });
        let claims = self.queues.iter().flat_map(|(name, queue)| {
            let held = queue.held.iter();
            let held = held.map(|(asked, holder)| (*asked, holder.clone()));
            let waiting = queue.waiting.iter().map(|(at, asked)| {
                let holder = Holder {
                    id: asked.id,
                    token: 0,
                    holders: asked.holders,
                    value: asked.value.clone(),
                };
                (*at, holder)
            });
            held.chain(waiting).map(|(asked, claim)| Part::Claim {
                name: name.clone(),
                asked,
                claim,
            })
        });
        let rounds = self.barriers.iter().flat_map(|(name, barrier)| {
            barrier.rounds.iter().map(|(id, round)| Part::Round {
                name: name.clone(),
                id: *id,
                parties: round.parties,
                present: round
                    .present
                    .iter()
                    .map(|(id, left)| (*id, *left))
                    .collect(),
                entered: round.entered,
                left: round.left,
            })
        });
        std::iter::once(Part::Reign(self.leader_epoch))
            .chain(leases)
            .chain(claims)
            .chain(rounds)
    }

    /// Restores a saved part. False if it belongs to a lease that does not exist.
    pub fn restore(&mut self, part: Part) -> bool {
        match part {
            Part::Reign(epoch) => self.leader_epoch = epoch,
            Part::Lease {
                id,
                ttl_ms,
                last,
                missing,
                keys,
            } => {
                let mut lease = Lease::new(ttl_ms);
                lease.numbers = Numbers {
                    last,
                    missing: missing.into_iter().collect(),
                };
                self.leases.insert_mut(id, lease);
                return keys.iter().all(|key| self.own(key, Some(id)));
            }
            Part::Claim { name, asked, claim } => return self.restore_claim(name, asked, claim),
            Part::Round {
                name,
                id,
                parties,
                present,
                entered,
                left,
            } => {
                for (lease, _) in &present {
                    let Some(lease) = self.leases.get_mut(lease) else {
                        return false;
                    };
                    lease.places.insert_mut(name.clone(), id);
                }
                let round = Round {
                    parties,
                    present: present.into_iter().collect(),
                    unconfirmed: Default::default(),
                    entered,
                    left,
                };
                let mut barrier = self.barriers.get(&name).cloned().unwrap_or_default();
                barrier.rounds.insert_mut(id, round);
                self.barriers.insert_mut(name, barrier);
            }
        }
        true
    }

    fn restore_claim(&mut self, name: Bytes, asked: u64, claim: Holder) -> bool {
        let ClaimId { lease, number } = claim.id;
        let Some(lease) = self.leases.get_mut(&lease) else {
            return false;
        };
        lease.claims.insert_mut(number, (name.clone(), asked));
        let mut queue = self.queues.get(&name).cloned().unwrap_or_default();
        if claim.token > 0 {
            queue.add_holder(asked, claim);
        } else {
            let waiting = Asked {
                id: claim.id,
                holders: claim.holders,
                value: claim.value,
            };
            queue.waiting.insert_mut(asked, waiting);
        }
        self.queues.insert_mut(name, queue);
        true
    }
}
