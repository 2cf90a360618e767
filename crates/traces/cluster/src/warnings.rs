//! The conditions that the status reports because they need an operator.

use crate::impairment::{Impaired, Impairment};
use crate::{AdminError, NodeId, Shared, Table};
use quorate_ownership::Health;
use quorate_ownership::copies::Shortfall;
use std::collections::BTreeSet;

impl Shared {
    pub(crate) fn warnings(
        &self,
        table: &Table,
        shortfall: &Shortfall,
        impaired: &Impaired,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        for (node, member) in table.members() {
            let id = node.0;
            warnings.extend(self.store_warning(*node, shortfall));
            if let Some(error) = self
                .monitor
                .details(*node)
                .and_then(|it| it.write_error.clone())
            {
                warnings.push(format!(
                    "node {id} cannot write to its data directory: {error}"
                ));
            }
            warnings.extend(self.settings_warning(*node));
            let lead_ms = self.clock_lead_ms(*node);
            if let Some(lead_ms) = lead_ms.filter(|it| *it != 0 && self.monitor.answers(*node)) {
                let side = if lead_ms > 0 { "behind" } else { "ahead of" };
                let (secs, own) = (lead_ms.unsigned_abs() / 1000, self.id.0);
                warnings.push(format!(
                    "the clock of node {id} is {secs} s {side} that of node {own}"
                ));
            }
            if let Some(reason @ (Impairment::SlowDisk { .. } | Impairment::BrokenLink { .. })) =
                impaired.needed.get(node)
            {
                warnings.push(format!(
                    "node {id} delays spans, and no other node can take its place: {reason}"
                ));
            }
            if member.health == Health::Lost && !self.monitor.answers(*node) {
                warnings.push(format!("node {id} has been down for longer than the repair delay. Start it or remove it"));
            }
            let has_left = member.is_leaving && table.needed_for(*node).is_empty();
            if (has_left || self.is_replaced(table, *node))
                && let Err(error) = self.check_removal(table, *node)
            {
                warnings.push(match error {
                    AdminError::OnlyCopy { slots, .. } if has_left => format!(
                        "node {id} cannot leave: the other copies of {slots} slots lack traces. Repair those nodes, or \
                         remove it with --force"
                    ),
                    error => error.to_string(),
                });
            }
        }
        warnings.extend(self.zone_warnings(table));
        warnings.extend(self.rivals.lock().iter().map(|rival| {
            format!("--join also leads to the cluster {rival}, which has the same name. Neither finds the other's traces")
        }));
        warnings
    }

    fn zone_warnings(&self, table: &Table) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.options.zone.is_some() && !self.all_know_zones(table) {
            warnings.push(
                "zones are not used until all nodes have answered with release 0.4 or later"
                    .to_owned(),
            );
        }
        for node in table.members().keys().filter(|_| table.has_zones()) {
            if self
                .monitor
                .details(*node)
                .is_some_and(|it| it.zone.is_none())
            {
                warnings.push(format!("node {} has no zone, although others have", node.0));
            }
        }
        let zones =
            BTreeSet::from_iter(table.members().keys().filter_map(|node| table.zone(*node)));
        for zone in &zones {
            let twin = zones
                .iter()
                .find(|it| *it > zone && it.eq_ignore_ascii_case(zone));
            warnings.extend(
                twin.map(|twin| format!("the zones {zone:?} and {twin:?} differ only in case")),
            );
        }
        if let slots @ 1.. = table.slots_sharing_a_zone().len() {
            warnings.push(format!(
                "{slots} slots have traces with several copies in one zone"
            ));
        }
        warnings
    }

    fn store_warning(&self, node: NodeId, shortfall: &Shortfall) -> Option<String> {
        let (id, slots) = (node.0, shortfall.of(node).len());
        let stock = self.monitor.details(node)?.stock;
        if stock.is_damaged {
            return Some(format!(
                "the store of node {id} is damaged. Once no slot lacks copies, or if there is no spare node, start it with \
                 a new directory"
            ));
        }
        let reason = match stock.missing.is_empty() {
            false => "a comparison has found traces missing, and it is copying them",
            true if stock.is_cut() => {
                "it has deleted traces early, and copies them again when its disk and store.max_size have room"
            }
            true => "its store.max_age is shorter than that of the others",
        };
        (slots > 0)
            .then(|| format!("the copies of {slots} slots on node {id} do not count: {reason}"))
    }

    fn settings_warning(&self, node: NodeId) -> Option<String> {
        let (own, theirs) = (self.monitor.details(self.id)?, self.monitor.details(node)?);
        let differs = |key: &&String| own.settings.get(*key) != theirs.settings.get(*key);
        let keys = Vec::from_iter(own.settings.keys().filter(differs).map(String::as_str));
        (own.release == theirs.release && !keys.is_empty()).then(|| {
            let (id, own, keys) = (node.0, self.id.0, keys.join(", "));
            format!("node {id} has other settings than node {own}: {keys}")
        })
    }
}
