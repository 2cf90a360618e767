//! Invariants of the state, for any sequence of commands.

use crate::{Claims, LeaseId};
use std::collections::BTreeSet;

impl Claims {
    /// Whether the parts of the state agree with each other.
    ///
    /// # Errors
    ///
    /// A description of the inconsistency, with its values.
    pub fn check(&self) -> Result<(), String> {
        for (name, queue) in self.queues.iter() {
            let most = queue.held.values().map(|holder| holder.holders).min();
            if queue.held.size() > most.unwrap_or(u32::MAX) as usize {
                return Err(format!(
                    "{name:?} has {} holders, and one of them allows {most:?}",
                    queue.held.size()
                ));
            }
            if let Some((_, first)) = queue.waiting.first()
                && queue.held.is_empty()
            {
                return Err(format!(
                    "{:?} waits for {name:?}, which nobody holds",
                    first.id
                ));
            }
            if let (Some((last, holder)), Some((first, waiting))) =
                (queue.held.last(), queue.waiting.first())
                && last > first
            {
                return Err(format!(
                    "{:?} holds {name:?}, but {:?} asked earlier and still waits",
                    holder.id, waiting.id
                ));
            }
            let held = queue.held.iter().map(|(asked, holder)| (asked, holder.id));
            let waiting = queue.waiting.iter().map(|(asked, claim)| (asked, claim.id));
            for (asked, id) in held.chain(waiting) {
                let lease = self.leases.get(&id.lease);
                let claim = lease.and_then(|lease| lease.claims.get(&id.number));
                if claim != Some(&(name.clone(), *asked)) {
                    return Err(format!(
                        "claim {id:?} on {name:?} is not recorded in its lease"
                    ));
                }
            }
        }
        for (name, barrier) in self.barriers.iter() {
            for (id, round) in barrier.rounds.iter() {
                let known = |lease: &LeaseId| {
                    let lease = self.leases.get(lease);
                    lease.is_some_and(|lease| lease.places.get(name) == Some(id))
                };
                if !round.present.keys().all(known) {
                    return Err(format!("a party of round {id} of {name:?} has no lease"));
                }
                if round.entered.is_none()
                    && round.unconfirmed.is_empty()
                    && round.present.size() >= round.parties as usize
                {
                    return Err(format!(
                        "all parties have arrived in round {id} of {name:?}, but it has not opened"
                    ));
                }
            }
        }
        let owned: BTreeSet<_> = self.owners.iter().map(|(key, id)| (*id, key)).collect();
        let keys = self
            .leases
            .iter()
            .flat_map(|(id, lease)| lease.keys.iter().map(|key| (*id, key)));
        if keys.collect::<BTreeSet<_>>() != owned {
            return Err("leases and their keys disagree".to_owned());
        }
        Ok(())
    }
}
