//! The times at which leases end.
//!
//! Renewals go through the log, and each member times a lease from the moment at which it applied the last one. That is
//! after the client sent it, so no member's deadline is early. An [`Expire`] names the renewal that it has timed, and has
//! no effect after a later one. So it is safe even if its sender is far behind, or is no longer the leader.

use crate::log::command::Kind;
use crate::log::{Expire, Lease};
use crate::{Result, View};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// One member's deadlines. Times are readings of a monotonic clock with any origin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deadlines {
    /// The renewal and the deadline of each lease.
    leases: BTreeMap<i64, (u64, Duration)>,
    by_time: BTreeSet<(Duration, i64)>,
}

impl Deadlines {
    /// Gives every lease its full time, because a member that starts or has installed a snapshot knows no better.
    pub fn new(view: &View<'_>, now: Duration) -> Result<Self> {
        let mut deadlines = Deadlines::default();
        for (id, lease) in view.leases()? {
            deadlines.set(id, Some(lease), now);
        }
        Ok(deadlines)
    }

    /// Must be called after each command, with the state that it has left.
    pub fn applied(&mut self, view: &View<'_>, command: &Kind, now: Duration) -> Result<()> {
        let ids = match command {
            Kind::Grant(grant) => std::slice::from_ref(&grant.id),
            Kind::Renew(renew) => &renew.ids,
            Kind::Revoke(id) | Kind::Expire(Expire { id, .. }) => std::slice::from_ref(id),
            _ => &[],
        };
        for id in ids {
            self.set(*id, view.lease(*id)?, now);
        }
        Ok(())
    }

    fn set(&mut self, id: i64, lease: Option<Lease>, now: Duration) {
        if let Some(&(renewal, deadline)) = self.leases.get(&id) {
            // A refused command must not extend the lease.
            if lease.is_some_and(|lease| lease.renewal == renewal) {
                return;
            }
            self.leases.remove(&id);
            self.by_time.remove(&(deadline, id));
        }
        if let Some(lease) = lease {
            let deadline = now + Duration::from_secs(lease.ttl.unsigned_abs());
            self.leases.insert(id, (lease.renewal, deadline));
            self.by_time.insert((deadline, id));
        }
    }

    pub fn remaining(&self, id: i64, now: Duration) -> Option<Duration> {
        let (_, deadline) = self.leases.get(&id)?;
        Some(deadline.saturating_sub(now))
    }

    /// The commands for the leases whose time has run out, the oldest first.
    pub fn due(&self, now: Duration) -> impl Iterator<Item = Expire> {
        self.by_time.range(..=(now, i64::MAX)).map(|&(_, id)| {
            let (renewal, _) = self.leases[&id];
            Expire { id, renewal }
        })
    }
}
