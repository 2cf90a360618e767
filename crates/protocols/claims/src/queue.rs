//! Queues of exclusive and shared claims, granted in the order of their requests.

use crate::counts::Counts;
use crate::waiting::Waiting;
use crate::{Answer, CLAIMS_MAX, ClaimId, Claims, Notice};
use bytes::Bytes;
use rpds::RedBlackTreeMapSync as Map;

/// One holder at a time: a lock, a leadership.
pub const ALONE: u32 = 1;
/// Any number of holders: readers.
pub const TOGETHER: u32 = u32::MAX;

/// The status of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClaimStatus {
    /// The claim is granted.
    Held {
        /// The fencing token: the index of the granting entry, greater than that of each earlier holder. Claims that
        /// were granted together share it, so it protects exclusive claims.
        token: u64,
    },
    /// The claim is queued behind others.
    Waiting {
        /// The number of claims that wait before this one.
        ahead: u32,
    },
    /// There is no such claim: it was refused without waiting, was released, or ended with its lease.
    None,
}

/// A claim as it was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Asked {
    pub(crate) id: ClaimId,
    pub(crate) holders: u32,
    pub(crate) value: Bytes,
}

/// A holder of a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    pub id: ClaimId,
    /// The index of the entry that granted it.
    pub token: u64,
    /// The maximum number of holders at a time, this one included.
    pub holders: u32,
    /// The holder's text for observers.
    pub value: Bytes,
}

/// Those who hold a name, and those who wait, both by the entry that asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Queue {
    pub(crate) held: Map<u64, Holder>,
    /// The tokens in `held`.
    pub(crate) tokens: Counts,
    pub(crate) waiting: Waiting<Asked>,
}

impl Queue {
    pub(crate) fn add_holder(&mut self, asked: u64, holder: Holder) {
        self.remove_holder(asked);
        self.tokens.add(holder.token);
        self.held.insert_mut(asked, holder);
    }

    fn remove_holder(&mut self, asked: u64) {
        if let Some(holder) = self.held.get(&asked) {
            self.tokens.remove(holder.token);
            self.held.remove_mut(&asked);
        }
    }

    /// Holders stand each other only if they want the same: a reader beside a writer would break the writer's lock.
    fn has_room(&self, asked: &Asked) -> bool {
        match self.held.first() {
            None => true,
            Some((_, holder)) => {
                holder.holders == asked.holders && self.held.size() < asked.holders as usize
            }
        }
    }
}

impl Claims {
    pub(crate) fn claim(
        &mut self,
        index: u64,
        name: &Bytes,
        asked: Asked,
        waits: bool,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        let id = asked.id;
        if self.claim_status(id) != ClaimStatus::None {
            return Answer::Claim(self.claim_status(id));
        }
        let Some(lease) = self.leases.get_mut(&id.lease) else {
            return Answer::NoLease;
        };
        if lease.claims.size() >= CLAIMS_MAX {
            return Answer::TooMany;
        }
        if !lease.numbers.take(id.number) {
            return Answer::Claim(ClaimStatus::None);
        }
        lease.claims.insert_mut(id.number, (name.clone(), index));
        let mut queue = self.queues.get(name).cloned().unwrap_or_default();
        queue.waiting.insert_mut(index, asked);
        self.queues.insert_mut(name.clone(), queue);
        self.grant(index, name, notices);
        let status = self.claim_status(id);
        if !waits && matches!(status, ClaimStatus::Waiting { .. }) {
            self.release(index, id, notices);
            return Answer::Claim(ClaimStatus::None);
        }
        Answer::Claim(status)
    }

    pub(crate) fn release(&mut self, index: u64, id: ClaimId, notices: &mut Vec<Notice>) -> Answer {
        let Some(lease) = self.leases.get_mut(&id.lease) else {
            return Answer::NoLease;
        };
        lease.numbers.take(id.number);
        if let Some((name, asked)) = lease.claims.get(&id.number).cloned() {
            lease.claims.remove_mut(&id.number);
            self.withdraw(&name, asked);
            self.grant(index, &name, notices);
        }
        Answer::Done
    }

    pub(crate) fn proclaim(
        &mut self,
        id: ClaimId,
        value: &Bytes,
        notices: &mut Vec<Notice>,
    ) -> Answer {
        let Some(lease) = self.leases.get(&id.lease) else {
            return Answer::NoLease;
        };
        let claim = lease.claims.get(&id.number).cloned();
        if let Some((name, asked)) = claim
            && let Some(queue) = self.queues.get_mut(&name)
            && let Some(holder) = queue.held.get_mut(&asked)
        {
            holder.value = value.clone();
            notices.push(Notice::Changed(name));
        }
        Answer::Claim(self.claim_status(id))
    }

    /// Takes a claim out of its queue; [`Claims::grant`] then looks who comes next.
    pub(crate) fn withdraw(&mut self, name: &Bytes, asked: u64) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.remove_holder(asked);
            queue.waiting.remove_mut(&asked);
        }
    }

    /// The first who wait get the name as far as there is room. Nobody overtakes, or one who wants it alone might wait for ever.
    pub(crate) fn grant(&mut self, index: u64, name: &Bytes, notices: &mut Vec<Notice>) {
        let Some(queue) = self.queues.get_mut(name) else {
            return;
        };
        while let Some((&at, asked)) = queue.waiting.first() {
            if !queue.has_room(asked) {
                break;
            }
            let asked = asked.clone();
            queue.waiting.remove_mut(&at);
            notices.push(Notice::Granted(asked.id));
            let holder = Holder {
                id: asked.id,
                token: index,
                holders: asked.holders,
                value: asked.value,
            };
            queue.add_holder(at, holder);
        }
        if queue.held.is_empty() {
            self.queues.remove_mut(name);
        }
        notices.push(Notice::Changed(name.clone()));
    }

    /// The status of a claim.
    pub fn claim_status(&self, id: ClaimId) -> ClaimStatus {
        let lease = self.leases.get(&id.lease);
        let Some(&(ref name, asked)) = lease.and_then(|lease| lease.claims.get(&id.number)) else {
            return ClaimStatus::None;
        };
        let Some(queue) = self.queues.get(name) else {
            return ClaimStatus::None;
        };
        match queue.held.get(&asked) {
            Some(holder) => ClaimStatus::Held {
                token: holder.token,
            },
            None => ClaimStatus::Waiting {
                ahead: queue.waiting.ahead_of(asked),
            },
        }
    }

    /// The holders of a name, in the order of their requests.
    pub fn holders(&self, name: &Bytes) -> impl Iterator<Item = &Holder> {
        let queue = self.queues.get(name);
        queue.into_iter().flat_map(|queue| queue.held.values())
    }

    /// The number of claims that wait for a name.
    pub fn waiting(&self, name: &Bytes) -> usize {
        self.queues
            .get(name)
            .map_or(0, |queue| queue.waiting.size())
    }

    /// Whether the holder of a name with this token still holds it: a resource in the same log need not remember
    /// tokens.
    pub fn is_held(&self, name: &Bytes, token: u64) -> bool {
        let queue = self.queues.get(name);
        queue.is_some_and(|queue| queue.tokens.contains(token))
    }
}
