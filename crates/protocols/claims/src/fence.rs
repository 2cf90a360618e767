//! Fencing: resources that refuse the tokens of earlier lock holders.

use bytes::Bytes;
use std::collections::BTreeMap;

/// A stale fencing token: the resource has seen a later holder, so the requester has lost its lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated {
    /// The token of the request.
    pub token: u64,
    /// The highest one that the resource has seen.
    pub highest: u64,
}

impl std::fmt::Display for Outdated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Outdated { token, highest } = self;
        write!(
            f,
            "token {token} is outdated: token {highest} has already been accepted"
        )
    }
}

impl std::error::Error for Outdated {}

/// A resource that is protected by locks: it remembers the highest token of each lock, durably if it is durable itself, and
/// asks [`Protected::admit`] before each change.
pub trait Protected {
    /// The highest token that was remembered of a lock; 0 if none was.
    fn highest(&self, lock: &Bytes) -> u64;

    /// Stores `token` as the highest one of a lock. Must be written together with the change that it guards.
    fn remember(&mut self, lock: &Bytes, token: u64);

    /// Admits a change whose token is at least the highest one seen so far.
    ///
    /// # Errors
    ///
    /// If the token is lower: the change must not happen.
    fn admit(&mut self, lock: &Bytes, token: u64) -> Result<(), Outdated> {
        let highest = self.highest(lock);
        if token < highest {
            return Err(Outdated { token, highest });
        }
        if token > highest {
            self.remember(lock, token);
        }
        Ok(())
    }
}

/// The highest token of each lock, in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fence(BTreeMap<Bytes, u64>);

impl Protected for Fence {
    fn highest(&self, lock: &Bytes) -> u64 {
        self.0.get(lock).copied().unwrap_or(0)
    }

    fn remember(&mut self, lock: &Bytes, token: u64) {
        self.0.insert(lock.clone(), token);
    }
}
