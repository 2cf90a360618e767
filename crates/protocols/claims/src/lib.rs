//! Leases, and what is held by them: locks, permits, offices, places at a barrier, keys.
//!
//! [`Claims`] is replicated state: it changes by the commands of a log, each with its index, and is the same on every
//! member. Time is not in it. Who leads keeps the time ([`Keeper`]) and says in the log which leases have ended.
//!
//! - A **lease** ends when its client closes it, or when the leader has not heard of it for its time to live. All that was held
//!   by it ends in the same entry.
//! - A **claim** asks for a name, to be held alone (a lock, an office) or by at most so many (readers, permits). Claims are
//!   granted in the order of the log. The **token** of a grant is the index of its entry, so it grows.
//! - A **barrier** lets nobody pass before all parties of a round have come. Everybody in a round gets the same answer.
//!
//! A lease cannot stop a client that has been paused from acting when it wakes up. So a resource refuses the token of an earlier
//! holder: [`Claims::is_held`] where the resource is in the same log, [`Fence`] anywhere else.

mod barrier;
pub mod counter;
mod fence;
mod invariants;
mod keeper;
mod lease;
mod parts;
mod queue;

pub use barrier::{Outcome, Place};
pub use fence::{Fence, Outdated, Protected};
pub use keeper::Keeper;
pub use lease::TTL_MIN_MS;
pub use parts::Part;
pub use queue::{ALONE, Holder, Standing, TOGETHER};

use barrier::Barrier;
use bytes::Bytes;
use lease::Lease;
use queue::Queue;
use rpds::RedBlackTreeMapSync as Map;

/// A name is at most so long.
pub const NAME_BYTES_MAX: usize = 1 << 10;
/// What a holder says of itself is at most so long.
pub const VALUE_BYTES_MAX: usize = 4 << 10;
/// There are at most so many leases.
pub const LEASES_MAX: usize = 1 << 20;
/// A lease has at most so many claims at a time, and so many places at barriers.
pub const CLAIMS_MAX: usize = 1 << 10;

/// A lease, by the index of the entry that opened it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

/// A claim, by its lease and a number that the client gives to each of its claims, from 1 on. Made again, it is the same claim; once it
/// was given back, its number is spent: a request that was on its way for long must not take a lock that nobody gives back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimId {
    /// The lease by which it is held.
    pub lease: LeaseId,
    /// Which of the lease's claims.
    pub number: u64,
}

/// A change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// Opens a lease that ends unless it is heard of within this time.
    Open {
        /// In milliseconds.
        ttl_ms: u64,
    },
    /// Ends a lease, as its client asks.
    Close {
        /// Which one.
        lease: LeaseId,
    },
    /// A leader begins to keep the time: from now on only it may say that leases have ended.
    Reign,
    /// Ends a lease of which the leader has not heard in time.
    Expire {
        /// Which one.
        lease: LeaseId,
        /// The entry with which the leader's reign began. An expiry of an earlier leader, which comes late, is void: its successor
        /// has given every lease its whole time anew.
        reign: u64,
    },
    /// Asks for a name.
    Claim {
        /// Which claim.
        id: ClaimId,
        /// The name of the lock, office or semaphore.
        name: Bytes,
        /// The number of holders at a time: [`ALONE`], [`TOGETHER`], or so many permits.
        holders: u32,
        /// The holder's text for observers.
        value: Bytes,
        /// Whether to wait if it is not to be had at once.
        waits: bool,
    },
    /// Gives a claim back, granted or not.
    Release {
        /// Which claim.
        id: ClaimId,
    },
    /// Says something else of a holder.
    Proclaim {
        /// Which claim, a granted one.
        id: ClaimId,
        /// The holder's new text for observers.
        value: Bytes,
    },
    /// Comes to a barrier.
    Arrive {
        /// The lease of the party that comes.
        lease: LeaseId,
        /// The barrier.
        name: Bytes,
        /// The number of parties that have to come.
        parties: u32,
        /// The last round of this barrier that the party has had an answer of; 0 at first.
        after: u64,
    },
    /// Leaves a round that has opened.
    Leave {
        /// The lease of the party that leaves.
        lease: LeaseId,
        /// The barrier.
        name: Bytes,
        /// The round.
        round: u64,
    },
    /// Gives up waiting for a round to open, which breaks it. Nothing happens if it has ended.
    GiveUp {
        /// The lease of the party that gives up.
        lease: LeaseId,
        /// The barrier.
        name: Bytes,
        /// The round.
        round: u64,
    },
}

/// What came of a change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// A lease was opened.
    Opened(LeaseId),
    /// How a claim stands.
    Claim(Standing),
    /// How a party stands at a barrier.
    Place(Place),
    /// It was done, now or before.
    Done,
    /// There is no such lease any more, or it never was.
    NoLease,
    /// There is a limit, which this would exceed.
    TooMany,
}

/// Who may want to know of a change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Notice {
    /// This claim was granted.
    Granted(ClaimId),
    /// Other holders, other things that they say of themselves, or a round that has ended.
    Changed(Bytes),
}

/// All that a change has led to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applied {
    /// For the client that asked.
    pub answer: Answer,
    /// For others.
    pub notices: Vec<Notice>,
    /// Keys that have ended with their lease.
    pub keys: Vec<Bytes>,
}

/// The replicated state. A clone shares its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Claims {
    leases: Map<LeaseId, Lease>,
    queues: Map<Bytes, Queue>,
    barriers: Map<Bytes, Barrier>,
    /// The leases of keys.
    owners: Map<Bytes, LeaseId>,
    reign: u64,
}

impl Claims {
    /// Applies the command at `index` of the log.
    pub fn apply(&mut self, index: u64, command: &Command) -> Applied {
        let mut applied = Applied {
            answer: Answer::Done,
            notices: Vec::new(),
            keys: Vec::new(),
        };
        applied.answer = match command {
            Command::Open { ttl_ms } => self.open(index, *ttl_ms),
            Command::Close { lease } => {
                self.end(index, *lease, &mut applied);
                Answer::Done
            }
            Command::Reign => {
                self.reign = index;
                Answer::Done
            }
            Command::Expire { lease, reign } => {
                if *reign == self.reign {
                    self.end(index, *lease, &mut applied);
                }
                Answer::Done
            }
            Command::Claim {
                id,
                name,
                holders,
                value,
                waits,
            } => {
                let asked = queue::Asked {
                    id: *id,
                    holders: *holders,
                    value: value.clone(),
                };
                self.claim(index, name, asked, *waits, &mut applied.notices)
            }
            Command::Release { id } => self.release(index, *id, &mut applied.notices),
            Command::Proclaim { id, value } => self.proclaim(*id, value, &mut applied.notices),
            Command::Arrive {
                lease,
                name,
                parties,
                after,
            } => self.arrive(
                index,
                *lease,
                name,
                (*parties, *after),
                &mut applied.notices,
            ),
            Command::Leave { lease, name, round } => {
                self.leave(*lease, name, *round, &mut applied.notices)
            }
            Command::GiveUp { lease, name, round } => {
                self.give_up(*lease, name, *round, &mut applied.notices)
            }
        };
        applied
    }
}

#[cfg(test)]
mod tests;
