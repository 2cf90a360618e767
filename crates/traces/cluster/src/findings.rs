//! The findings about a cluster: everything that is wrong with it, as this node sees it.

use crate::impairment::{Impaired, Impairment};
use crate::{AdminError, Kind, NodeId, Shared, Status, Table};
use quorate::node::Severity::{Critical, Degraded, Notice, Unready};
use quorate::node::{Finding, Severity};
use quorate_ownership::Health;
use quorate_ownership::copies::Shortfall;
use std::collections::BTreeSet;
use std::time::Duration;

/// Another cluster is reported for so long after its last probe of this node.
const STRANGER_TIME: Duration = Duration::from_secs(30);

impl Shared {
    /// The findings that follow from `status`, and from the other nodes' reports.
    pub(crate) fn findings(
        &self,
        status: &Status,
        table: &Table,
        shortfall: &Shortfall,
        impaired: &Impaired,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut add = |kind, severity, text: Option<String>| {
            findings.extend(text.map(|text| Finding::new(kind, severity, text)));
        };
        add("not_ready", Unready, status.not_ready.clone());
        for node in &status.nodes {
            let is_down = (node.health != Health::Up).then_some("the leader does not count on it");
            let problem = node.problem.as_deref().or(is_down);
            let text = problem.map(|why| format!("node {} holds no slots: {why}", node.id));
            add("node_down", Degraded, text);
        }
        let moving = table.view().pending(Kind::Spans).len();
        let text = (moving > 0)
            .then(|| format!("the open traces of {moving} slots are being handed over"));
        add("hand_over", Degraded, text);
        let lacking = status.slots_under_replicated;
        let text = (lacking > 0).then(|| format!("{lacking} slots have traces that lack copies"));
        add("under_replicated", Degraded, text);
        for (node, member) in table.members() {
            let id = node.0;
            let details = self.monitor.details(*node).unwrap_or_default();
            if let Some((severity, text)) = self.short_store(*node, shortfall) {
                add("short_store", severity, Some(text));
            }
            let (write_error, read_error) = (&details.write_error, &details.read_error);
            let text = |error| format!("node {id} cannot write to its data directory: {error}");
            add("failing_disk", Critical, write_error.as_ref().map(text));
            let text = |error| format!("node {id} cannot read its store: {error}");
            add("failing_disk", Critical, read_error.as_ref().map(text));
            let text = || format!("node {id} has damage in its Raft log that is not repaired yet");
            add("damage", Degraded, details.has_damaged_member.then(text));
            let text = || format!("node {id} has repaired damaged files in its folder `member`");
            let repair = details.has_repaired_member.then(text);
            add("damage_repaired", Notice, repair);
            add("settings", Critical, self.settings_warning(*node));
            add("clock", Critical, self.clock_warning(*node));
            let needed = impaired.needed.get(node);
            let needed =
                needed.filter(|it| !matches!(it, Impairment::FailingDisk | Impairment::Damaged));
            let text = |why| {
                format!("node {id} delays spans, and no other node can take its place: {why}")
            };
            add("impaired", Critical, needed.map(text));
            let is_lost = member.health == Health::Lost && !self.monitor.answers(*node);
            let text = || {
                format!(
                    "node {id} has been down for longer than the repair delay. Start it or remove it"
                )
            };
            add("node_lost", Critical, is_lost.then(text));
            add("removal", Critical, self.removal_warning(table, *node));
            let has_unnamed = details.has_unnamed_loss && !details.is_unverified;
            let loss = describe_loss(&format!("node {id}"), details.given_up, has_unnamed);
            add("lost_traces", Notice, loss);
        }
        for folder in self.inventory.set_aside() {
            let (id, folder) = (self.id.0, folder.display());
            let text = format!("node {id} has set damaged files aside in {folder}");
            add("set_aside", Notice, Some(text));
        }
        for text in self.zone_warnings(table) {
            add("zones", Critical, Some(text));
        }
        for text in self.cluster_warnings() {
            add("second_cluster", Critical, Some(text));
        }
        findings.extend(self.replica.node().second_cluster());
        findings
    }

    fn clock_warning(&self, node: NodeId) -> Option<String> {
        let lead_ms = self.clock_lead_ms(node);
        let lead_ms = lead_ms.filter(|it| *it != 0 && self.monitor.answers(node))?;
        let side = if lead_ms > 0 { "behind" } else { "ahead of" };
        let (id, secs, own) = (node.0, lead_ms.unsigned_abs() / 1000, self.id.0);
        Some(format!(
            "the clock of node {id} is {secs} s {side} that of node {own}"
        ))
    }

    fn removal_warning(&self, table: &Table, node: NodeId) -> Option<String> {
        let is_leaving = table.members().get(&node)?.is_leaving;
        let has_left = is_leaving && table.needed_for(node).is_empty();
        if !has_left && !self.is_replaced(table, node) {
            return None;
        }
        Some(match self.check_removal(table, node).err()? {
            AdminError::OnlyCopy { slots, .. } if has_left => format!(
                "node {} cannot leave: the other copies of {slots} slots lack traces. Repair those nodes, or remove it with \
                 --force",
                node.0
            ),
            error => error.to_string(),
        })
    }

    fn cluster_warnings(&self) -> Vec<String> {
        let rivals = self.rivals.lock();
        let mut warnings = Vec::from_iter(rivals.iter().map(|rival| {
            format!("--join also leads to the cluster {rival}, which has the same name. Neither finds the other's traces")
        }));
        if let Some((cluster, at)) = &*self.stranger.lock()
            && at.elapsed() < STRANGER_TIME
        {
            warnings.push(format!(
                "the cluster {cluster} expects one of its nodes at this node's address. If this node should belong to that \
                 cluster, check --cluster and --join, and start it with a new directory"
            ));
        }
        if let Some((address, cluster)) = &*self.successor.lock() {
            warnings.push(format!(
                "the node at {address} was a member before the recovery, and now belongs to another cluster, {cluster}. Start \
                 it with a new directory, and with a --join that includes this node"
            ));
        }
        warnings
    }

    fn short_store(&self, node: NodeId, shortfall: &Shortfall) -> Option<(Severity, String)> {
        let (id, slots) = (node.0, shortfall.of(node).len());
        let details = self.monitor.details(node)?;
        let stock = details.stock;
        if stock.is_damaged {
            let text = format!(
                "the store of node {id} is damaged. Once no slot lacks copies, start it with a new directory. Until then keep \
                 its directory, which may have the only copy of some traces"
            );
            return Some((Critical, text));
        }
        let (severity, reason) = match () {
            () if details.is_unverified => (
                Degraded,
                "its store was rebuilt or is an older copy, and is being compared with all other nodes",
            ),
            () if !stock.holes.is_empty() => (
                Degraded,
                "it has lost traces to damage, and is asking all other nodes for them",
            ),
            () if !stock.missing.is_empty() => (
                Critical,
                "a comparison has found traces missing, and it is copying them",
            ),
            () if stock.is_cut() => (
                Critical,
                "it has deleted traces early, and copies them again when its disk and store.max_size have room",
            ),
            () => (
                Critical,
                "its store.max_age is shorter than that of the others",
            ),
        };
        let text = format!("the copies of {slots} slots on node {id} do not count: {reason}");
        (slots > 0).then_some((severity, text))
    }

    fn zone_warnings(&self, table: &Table) -> Vec<String> {
        let mut warnings = Vec::new();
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

/// Describes the traces that `holder` has lost for good, if there are any.
#[doc(hidden)]
pub fn describe_loss(holder: &str, traces: usize, has_unnamed: bool) -> Option<String> {
    let lost = match (traces, has_unnamed) {
        (0, false) => return None,
        (0, true) => "may have lost traces".to_owned(),
        (_, false) => format!("has lost spans of {traces} traces"),
        (_, true) => format!("has lost spans of at least {traces} traces"),
    };
    Some(format!(
        "{holder} {lost} to damage, and there is no other copy. Answers about their time are partial until they expire"
    ))
}
