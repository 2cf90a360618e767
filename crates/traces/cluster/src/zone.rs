//! Records this node's zone in the table, once all members can apply that command.

use crate::cadence::BEAT;
use crate::{Shared, Table};
use quorate_ownership::Command;
use std::sync::Arc;

impl Shared {
    /// Whether no member runs release 0.3, as far as the latest answers to probes show.
    pub(crate) fn all_know_zones(&self, table: &Table) -> bool {
        let mut members = table.members().keys();
        table.has_zones() || members.all(|node| self.monitor.details(*node).is_some())
    }

    /// Whether some member is about to record another zone.
    pub(crate) fn is_zone_pending(&self, table: &Table) -> bool {
        let mut members = table.members().keys();
        let differs = |node| {
            let details = self.monitor.details(node);
            details.is_some_and(|details| details.zone.as_deref() != table.zone(node))
        };
        self.all_know_zones(table) && members.any(|node| differs(*node))
    }
}

pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        shared.cadence.next(BEAT).await;
        let (table, zone) = (shared.table(), &shared.options.zone);
        if table.members().contains_key(&shared.id)
            && table.zone(shared.id) != zone.as_deref()
            && shared.all_know_zones(&table)
        {
            // After an error the next round tries again.
            let _ = shared.submit(Command::Zone(shared.id, zone.clone())).await;
        }
    }
}
