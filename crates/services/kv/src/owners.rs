//! The clients that sessions and leases belong to, in a cluster with access rules.
//!
//! Their ids are easy to guess, so the owners are a part of the replicated [`Map`]: every leader knows them.
//!
//! That costs one more log entry for each session. Two cases have no stored owner:
//!
//! - A session is older than the rules or the upgrade, or is not among its client's latest 65 536. A member that has not
//!   checked it before answers `NOT_FOUND`, as for an expired session, and the client opens a new one.
//! - A lease is older than the rules or the upgrade. At each leader, it goes to the first client that uses it and may write
//!   all its keys, locks and barriers.

use crate::proto::{OpenOwned, Owned};
use crate::state::{Map, Response};
use imbl::{OrdMap, OrdSet};
use quorate::Index;
use quorate_claims::{Answer, Command, LeaseId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The sessions that are remembered for each client, because the map is not notified when one expires. The limit is per
/// client, so that no client can displace another's.
const SESSIONS_MAX: usize = 65_536;

/// Returns the name of a request's client. A layer that checks access puts it into the extensions of each call, and the
/// service then stores that name with the sessions and leases that the call opens.
#[derive(Clone)]
pub struct Identify(Arc<dyn Fn() -> Arc<str> + Send + Sync>);

impl Identify {
    /// Calls `name` for each request, because the rules may change while a pipeline is open.
    pub fn new(name: impl Fn() -> Arc<str> + Send + Sync + 'static) -> Self {
        Identify(Arc::new(name))
    }

    pub(crate) fn name(&self) -> String {
        (self.0)().to_string()
    }
}

/// The owners of all sessions and leases that have one. A clone shares its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Owners {
    /// A client keeps its entry for ever, even if its set is empty.
    sessions: OrdMap<Arc<str>, OrdSet<u64>>,
    /// The number of sets in `sessions` that have each session.
    owner_counts: OrdMap<u64, u32>,
    leases: OrdMap<u64, Arc<str>>,
}

impl Owners {
    fn add_session(&mut self, client: &str, session: u64) {
        let sessions = self.sessions.entry(client.into()).or_default();
        if sessions.insert(session).is_none() {
            *self.owner_counts.entry(session).or_default() += 1;
        }
        if sessions.len() > SESSIONS_MAX
            && let Some(oldest) = sessions.remove_min()
            && let Some(count @ 2..) = self.owner_counts.remove(&oldest)
        {
            self.owner_counts.insert(oldest, count - 1);
        }
    }

    pub(crate) fn save(&self) -> Vec<Owned> {
        let mut leases = BTreeMap::<&str, Vec<u64>>::new();
        for (lease, client) in &self.leases {
            leases.entry(&**client).or_default().push(*lease);
        }
        let owned = |(client, sessions): (&Arc<str>, &OrdSet<u64>)| Owned {
            client: client.to_string(),
            sessions: sessions.iter().copied().collect(),
            leases: leases.remove(&**client).unwrap_or_default(),
        };
        self.sessions.iter().map(owned).collect()
    }

    pub(crate) fn load(saved: Vec<Owned>) -> Self {
        let mut owners = Owners::default();
        for owned in saved {
            let client: Arc<str> = owned.client.into();
            let leases = owned.leases.into_iter();
            owners.leases.extend(leases.map(|id| (id, client.clone())));
            let sessions = owned.sessions.into_iter().collect();
            owners.sessions.insert(client, sessions);
        }
        for session in owners.sessions.values().flatten() {
            *owners.owner_counts.entry(*session).or_default() += 1;
        }
        owners
    }
}

impl Map {
    /// Whether `client` has opened `session`.
    #[doc(hidden)]
    pub fn is_session_of(&self, client: &str, session: u64) -> bool {
        let sessions = self.extended.owners.sessions.get(client);
        sessions.is_some_and(|sessions| sessions.contains(&session))
    }

    /// Whether an owner is stored for `session`. A session that is older than the access rules has none.
    #[doc(hidden)]
    pub fn session_has_owner(&self, session: u64) -> bool {
        self.extended.owners.owner_counts.contains_key(&session)
    }

    /// The client that has opened `lease`, if that was stored.
    #[doc(hidden)]
    pub fn owner_of_lease(&self, lease: LeaseId) -> Option<&Arc<str>> {
        self.extended.owners.leases.get(&lease.0)
    }

    pub(crate) fn apply_owned(&mut self, index: Index, open: &OpenOwned) -> Response {
        let client = open.client.as_str();
        let Some(ttl_ms) = open.lease_ttl_ms else {
            self.extended.owners.add_session(client, open.session);
            return Response::Written {
                revision: 0,
                existed: false,
            };
        };
        let number = self.token_at(index);
        let applied = self.claims_mut().apply(number, &Command::Open { ttl_ms });
        let owners = &mut self.extended.owners;
        owners.sessions.entry(client.into()).or_default();
        if let Answer::Opened(LeaseId(lease)) = applied.answer {
            owners.leases.insert(lease, client.into());
        }
        Response::Claimed(applied)
    }

    /// Forgets the owner of a lease that `command` has ended.
    pub(crate) fn forget_owner(&mut self, command: &Command) {
        if let Command::Close { lease } | Command::Expire { lease, .. } = command
            && !self.claims().has(*lease)
        {
            self.extended.owners.leases.remove(&lease.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_displaces_only_its_own_sessions() {
        let mut map = Map::new();
        map.extended.owners.add_session("quiet", 0);
        for session in 1..=SESSIONS_MAX as u64 + 1 {
            map.extended.owners.add_session("busy", session);
        }
        assert!(map.is_session_of("quiet", 0) && !map.is_session_of("busy", 0));
        assert!(!map.is_session_of("busy", 1) && map.is_session_of("busy", 2));
        assert!(!map.session_has_owner(1) && map.session_has_owner(2));
        map.extended.owners.add_session("busy", 0);
        assert!(map.session_has_owner(0), "its other owner remains");
        let owners = &map.extended.owners;
        assert!(Owners::load(owners.save()) == *owners);
    }
}
