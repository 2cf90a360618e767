//! The sessions, leases and transactions whose owners a member has checked.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use quorate_access::Caller;

/// The ids that are remembered for each client. The limit is per client, so that no client can displace another's.
const IDS_MAX: usize = 65_536;

/// The client that an id belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) client: Arc<str>,
    /// The version of the rules under which the client was last checked.
    pub(super) version: u64,
}

impl Owner {
    pub(super) fn of(caller: &Caller) -> Self {
        Owner {
            version: caller.access().version(),
            client: caller.name().unwrap_or_default(),
        }
    }
}

/// The owners of ids, in memory. For an id whose owner the replicated map does not store, this is the only record.
#[derive(Default)]
pub(super) struct Owners {
    by_id: HashMap<u64, Owner>,
    /// Each client's ids, the oldest first.
    by_client: HashMap<Arc<str>, VecDeque<u64>>,
}

impl Owners {
    pub(super) fn get(&self, id: u64) -> Option<&Owner> {
        self.by_id.get(&id)
    }

    /// Gives `id` to `owner`, unless another client has it. Returns whether it belongs to `owner` now.
    pub(super) fn claim(&mut self, id: u64, owner: Owner) -> bool {
        if let Some(known) = self.by_id.get_mut(&id) {
            let is_same = known.client == owner.client;
            if is_same {
                known.version = owner.version;
            }
            return is_same;
        }
        let ids = self.by_client.entry(owner.client.clone()).or_default();
        if ids.len() == IDS_MAX
            && let Some(oldest) = ids.pop_front()
        {
            self.by_id.remove(&oldest);
        }
        ids.push_back(id);
        self.by_id.insert(id, owner);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_displaces_only_its_own_ids() {
        let owner = |client: &str| Owner {
            client: client.into(),
            version: 0,
        };
        let mut owners = Owners::default();
        assert!(owners.claim(0, owner("quiet")));
        for id in 1..=IDS_MAX as u64 + 1 {
            assert!(owners.claim(id, owner("busy")));
        }
        assert!(!owners.claim(0, owner("busy")));
        assert_eq!((owners.get(1), owners.get(2)), (None, Some(&owner("busy"))));
    }
}
