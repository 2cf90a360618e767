//! Leases, and the keys that end with them.

use crate::{Answer, Applied, CLAIMS_MAX, Claims, Command, LEASES_MAX, LeaseId};
use bytes::Bytes;
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

/// The minimum time to live of a lease: shorter ones would expire with every change of leader.
pub const TTL_MIN_MS: u64 = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    pub(crate) ttl_ms: u64,
    /// The time on the log's clock at which it expires, if a checkpoint has recorded that.
    pub(crate) deadline_ms: Option<u64>,
    /// By the number of each claim: its name, and the entry that asked for it.
    pub(crate) claims: Map<u64, (Bytes, u64)>,
    pub(crate) numbers: Numbers,
    /// The barriers where it has a place, and the round of each.
    pub(crate) places: Map<Bytes, u64>,
    pub(crate) keys: Set<Bytes>,
}

/// Which numbers of claims have been used. Clients count from 1, and some requests overtake others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Numbers {
    /// The highest one.
    pub(crate) last: u64,
    /// Lower ones that have not come yet.
    pub(crate) missing: Set<u64>,
}

impl Numbers {
    /// Uses a number. False if it was used before, or is too far ahead of the others.
    pub(crate) fn take(&mut self, number: u64) -> bool {
        if number <= self.last {
            return self.missing.remove_mut(&number);
        }
        let skipped = self.last + 1..number;
        if skipped.end - skipped.start > CLAIMS_MAX as u64 {
            return false;
        }
        skipped.for_each(|number| self.missing.insert_mut(number));
        self.last = number;
        true
    }
}

impl Lease {
    pub(crate) fn new(ttl_ms: u64) -> Self {
        Lease {
            ttl_ms,
            deadline_ms: None,
            claims: Map::default(),
            numbers: Numbers::default(),
            places: Map::default(),
            keys: Set::default(),
        }
    }
}

impl Claims {
    pub(crate) fn open(&mut self, index: u64, ttl_ms: u64) -> Answer {
        if self.leases.size() >= LEASES_MAX {
            return Answer::TooMany;
        }
        let lease = Lease::new(ttl_ms.max(TTL_MIN_MS));
        self.leases.insert_mut(LeaseId(index), lease);
        Answer::Opened(LeaseId(index))
    }

    /// All claims leave before any other is granted: a lease that is over must not get what it has been waiting for.
    pub(crate) fn end(&mut self, index: u64, id: LeaseId, applied: &mut Applied) {
        let Some(lease) = self.leases.get(&id).cloned() else {
            return;
        };
        self.leases.remove_mut(&id);
        self.renewed.remove_mut(&id);
        for (name, asked) in lease.claims.values() {
            self.withdraw(name, *asked);
        }
        for (name, _) in lease.claims.values() {
            self.grant(index, name, &mut applied.notices);
        }
        for (name, round) in lease.places.iter() {
            self.lose(id, name, *round, &mut applied.notices);
        }
        for key in lease.keys.iter() {
            self.owners.remove_mut(key);
            applied.keys.push(key.clone());
        }
    }

    /// Whether there is such a lease.
    pub fn has(&self, lease: LeaseId) -> bool {
        self.leases.contains_key(&lease)
    }

    /// The keys, and the names of the claims and barriers, that depend on a lease.
    pub fn attached_to(&self, lease: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&lease).into_iter().flat_map(|lease| {
            let claims = lease.claims.values().map(|(name, _)| name);
            claims.chain(lease.places.keys()).chain(lease.keys.iter())
        })
    }

    /// All leases, with their times to live in milliseconds.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, u64)> {
        self.leases.iter().map(|(id, lease)| (*id, lease.ttl_ms))
    }

    /// The index of the entry with which the current leader began to track lease deadlines.
    pub fn leader_epoch(&self) -> u64 {
        self.leader_epoch
    }

    /// Whether there is no lease and no leader epoch, so that a log without leases pays nothing for this state.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.leader_epoch == 0
    }

    /// Attaches a key to `lease`, or detaches it for `None`. False, with no change, if there is no such lease.
    pub fn own(&mut self, key: &Bytes, lease: Option<LeaseId>) -> bool {
        if lease.is_some_and(|lease| !self.has(lease)) {
            return false;
        }
        if let Some(owner) = self.owners.get(key).copied() {
            self.owners.remove_mut(key);
            if let Some(owner) = self.leases.get_mut(&owner) {
                owner.keys.remove_mut(key);
            }
        }
        if let Some(id) = lease
            && let Some(lease) = self.leases.get_mut(&id)
        {
            lease.keys.insert_mut(key.clone());
            self.owners.insert_mut(key.clone(), id);
        }
        true
    }

    /// The number of keys that are attached to a lease.
    pub fn owned(&self) -> usize {
        self.owners.size()
    }

    /// The milliseconds for which a key can still live unless its lease is renewed; `None` for a key without a lease.
    pub fn left_ms(&self, key: &Bytes) -> Option<u64> {
        let lease = self.leases.get(self.owners.get(key)?)?;
        let recorded = lease.deadline_ms.map(|at| at.saturating_sub(self.clock_ms));
        Some(recorded.unwrap_or(lease.ttl_ms))
    }

    /// The lease to which a key is attached.
    pub fn owner(&self, key: &Bytes) -> Option<LeaseId> {
        self.owners.get(key).copied()
    }
}

impl Command {
    /// Whether the command may need more space than it frees.
    pub fn stores(&self) -> bool {
        matches!(
            self,
            Command::Open { .. } | Command::Claim { .. } | Command::Arrive { .. }
        )
    }

    /// The length of the command's name and value, in bytes.
    pub fn size_bytes(&self) -> usize {
        match self {
            Command::Claim { name, value, .. } => name.len() + value.len(),
            Command::Proclaim { value, .. } => value.len(),
            Command::Arrive { name, .. }
            | Command::Leave { name, .. }
            | Command::GiveUp { name, .. } => name.len(),
            Command::Open { .. }
            | Command::Close { .. }
            | Command::Reign
            | Command::Expire { .. }
            | Command::Release { .. } => 0,
        }
    }
}
