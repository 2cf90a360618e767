//! Records this node's zone in the table.

use crate::cadence::BEAT;
use crate::{Shared, Table};
use quorate_ownership::Command;
use std::sync::Arc;

impl Shared {
    /// Whether some member is about to record another zone.
    pub(crate) fn is_zone_pending(&self, table: &Table) -> bool {
        let mut members = table.members().keys();
        let differs = |node| {
            let details = self.monitor.details(node);
            details.is_some_and(|details| details.zone.as_deref() != table.zone(node))
        };
        members.any(|node| differs(*node))
    }
}

pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        shared.cadence.next(BEAT).await;
        let (table, zone) = (shared.table(), &shared.options.zone);
        if table.members().contains_key(&shared.id) && table.zone(shared.id) != zone.as_deref() {
            // After an error the next round tries again.
            let _ = shared.submit(Command::Zone(shared.id, zone.clone())).await;
        }
    }
}
