//! Leases, and what is held by them: locks, permits, leaderships, places at a barrier, keys.
//!
//! [`Claims`] is replicated state: it changes by the commands of a log, each with its index, and is the same on every
//! member. It reads no clock. The leader tracks the deadlines ([`LeaseTracker`]) and appends expiries to the log. The
//! caller may add an offset to all indexes ([`Numbering`]), so that no two clusters issue the same numbers.
//!
//! - A **lease** ends when its client closes it, or when the leader has received no keep-alive for its time to live.
//!   All that was held by it ends in the same entry.
//! - A **claim** asks for a name, to be held alone (a lock, a leadership) or by a limited number of holders (readers,
//!   permits). Claims are granted in the order of the log. The **token** of a grant is the index of its entry, so it
//!   grows.
//! - A **barrier** lets nobody pass before all parties of a round have come. Everybody in a round gets the same answer.
//!
//! A lease cannot stop a client that has been paused from acting when it wakes up. So a resource refuses the token of an earlier
//! holder: [`Claims::is_held`] where the resource is in the same log, [`Fence`] anywhere else.
//!
//! Every request may arrive twice, and may arrive late. Two rules make that harmless: the number of a released claim cannot
//! be used again, and a party that arrives at a barrier names the last round that it has passed.
//!
//! The models run these rules on the Raft machine, in a loop of their own. The production clients, the server's loop and the
//! saga worker are covered by tests over real processes, and not by the model checker.

mod barrier;
pub mod counter;
mod counts;
mod extension;
mod fence;
mod invariants;
mod lease;
mod numbering;
mod parts;
mod queue;
mod tracker;
mod waiting;

pub use barrier::{Outcome, Place};
pub use extension::{Extension, ExtensionPart};
pub use fence::{Fence, Outdated, Protected};
pub use lease::TTL_MIN_MS;
pub use numbering::{NUMBER_MAX, Numbering, RESTORE_GAP, first_token};
pub use parts::Part;
pub use queue::{ALONE, ClaimStatus, Holder, TOGETHER};
pub use tracker::LeaseTracker;

use barrier::Barrier;
use bytes::Bytes;
use lease::Lease;
use queue::Queue;
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use serde::{Deserialize, Serialize};

/// The maximum length of a name, in bytes.
pub const NAME_BYTES_MAX: usize = 1 << 10;
/// The maximum length of a holder's value, in bytes.
pub const VALUE_BYTES_MAX: usize = 4 << 10;
/// The maximum number of leases.
pub const LEASES_MAX: usize = 1 << 20;
/// The maximum number of claims that a lease has at a time, and likewise of its places at barriers.
pub const CLAIMS_MAX: usize = 1 << 10;

/// A lease, by the index of the entry that opened it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
// The tracker's tests count comparisons.
#[cfg_attr(not(test), derive(PartialOrd, Ord))]
pub struct LeaseId(pub u64);

/// A claim, by its lease and a number that the client gives to each of its claims, from 1 on. A repeated request is the
/// same claim; once it is released, its number is spent: a delayed request must not take a lock that nobody releases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClaimId {
    /// The lease by which it is held.
    pub lease: LeaseId,
    /// The number among the lease's claims.
    pub number: u64,
}

/// A command of the log that changes leases, claims or barriers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// Opens a lease that expires unless it is renewed within its time to live.
    Open {
        /// The time to live, in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a lease, as its client asks.
    Close { lease: LeaseId },
    /// A new leader begins to track lease deadlines: from now on only this leader may expire leases.
    Reign,
    /// Ends a lease that was not renewed in time.
    Expire {
        lease: LeaseId,
        /// The leader's [epoch](Claims::leader_epoch). An expiry of an earlier leader, which comes late, is void:
        /// its successor has given every lease its full time to live again.
        reign: u64,
    },
    /// Requests a lock, a leadership or a permit.
    Claim {
        id: ClaimId,
        /// The name of the lock, election or semaphore.
        name: Bytes,
        /// The number of holders at a time: [`ALONE`], [`TOGETHER`], or a number of permits.
        holders: u32,
        /// The holder's text for observers.
        value: Bytes,
        /// Whether to wait if the claim cannot be granted at once.
        waits: bool,
    },
    /// Releases a claim, granted or not.
    Release { id: ClaimId },
    /// Replaces a holder's value.
    Proclaim {
        /// The claim, which must be granted.
        id: ClaimId,
        /// The holder's new text for observers.
        value: Bytes,
    },
    /// Arrives at a barrier.
    Arrive {
        /// The lease of the party that comes.
        lease: LeaseId,
        name: Bytes,
        /// The number of parties that have to come.
        parties: u32,
        /// The last round of this barrier whose outcome the party has received; 0 at first.
        after: u64,
    },
    /// Leaves a round that has opened.
    Leave {
        /// The lease of the party that leaves.
        lease: LeaseId,
        name: Bytes,
        round: u64,
    },
    /// Gives up waiting for a round to open, which breaks it. Nothing happens if it has ended.
    GiveUp {
        /// The lease of the party that gives up.
        lease: LeaseId,
        name: Bytes,
        round: u64,
    },
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// A lease was opened.
    Opened(LeaseId),
    /// The status of a claim.
    Claim(ClaimStatus),
    /// The status of a party at a barrier.
    Place(Place),
    /// The command was carried out, now or earlier.
    Done,
    /// The lease has ended or never existed.
    NoLease,
    /// The command would exceed a limit.
    TooMany,
}

/// A notification for clients that wait or observe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Notice {
    /// This claim was granted.
    Granted(ClaimId),
    /// The holders of this name or their values may have changed, or a round of this barrier has ended.
    Changed(Bytes),
}

/// All results of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applied {
    /// The answer to the requesting client.
    pub answer: Answer,
    /// The notifications for other clients.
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
    leader_epoch: u64,
    /// The time of the last [`Extension::Checkpoint`].
    clock_ms: u64,
    /// The leases with an [`Extension::Renew`] in this leader epoch.
    renewed: Set<LeaseId>,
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
                self.leader_epoch = index;
                self.renewed = Set::default();
                Answer::Done
            }
            Command::Expire { lease, reign } => {
                if *reign == self.leader_epoch {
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
                false,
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
