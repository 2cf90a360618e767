//! The member's one list of findings. The status, `/readyz`, gRPC health, the metrics and the alerts all read it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::Node;
use quorate::node::{Finding, Severity};
use quorate_admin::TRANSACTIONS_LACK_MAJORITY;
use quorate_client::FindingStatus;

use crate::Metrics;
use crate::built_in::KV_NAME;
use crate::data::DataTable;
use crate::service::Probe;

/// The status travels in a header, which has room for 16 KiB. These limits leave half of that to its other facts.
const IN_STATUS_MAX: usize = 10;
const MESSAGE_BYTES_MAX: usize = 500;

/// The sources of a member's findings.
pub(crate) struct Findings {
    node: Node,
    /// The name and the probes of each service.
    services: Vec<(String, Vec<Probe>)>,
    data: DataTable,
    is_stopping: AtomicBool,
}

impl Findings {
    /// Also adds the findings to the member's status, and lets them decide whether it is fit to lead.
    pub(crate) fn new(
        node: Node,
        services: Vec<(String, Vec<Probe>)>,
        data: DataTable,
    ) -> Arc<Self> {
        let findings = Arc::new(Findings {
            node,
            services,
            data,
            is_stopping: AtomicBool::new(false),
        });
        findings.data.report_findings(Arc::downgrade(&findings));
        let listed = Arc::downgrade(&findings);
        let list = move || listed.upgrade().map(|it| it.list()).unwrap_or_default();
        findings.node.derive_fitness_from(Box::new(list));
        findings
    }

    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// All findings, the most severe first. Among equals, a cause such as a hung disk precedes its effects.
    pub(crate) fn list(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        if self.is_stopping.load(Ordering::Relaxed) {
            all.push(Finding::new(
                "stopping",
                Severity::Unready,
                "the member is stopping",
            ));
        }
        all.extend(self.node.findings());
        for (name, probes) in &self.services {
            for mut finding in probes.iter().flat_map(|probe| probe()) {
                // The store's findings are those of the whole cluster, and a link belongs to no service.
                if name != KV_NAME && finding.peer.is_none() {
                    finding.message = format!("{name}: {finding}");
                }
                all.push(finding);
            }
        }
        all.extend(self.data.findings(self.node.id()));
        all.extend(self.node.stalled().into_iter().map(|why| {
            let severity = match why == TRANSACTIONS_LACK_MAJORITY {
                true => Severity::Notice,
                false => Severity::Degraded,
            };
            Finding::new("work_stalled", severity, why)
        }));
        all.sort_by_key(|finding| Reverse(finding.severity));
        // The node and each replica report the same link.
        let mut links = Vec::new();
        all.retain(|finding| {
            let is_repeated = finding.peer.is_some_and(|peer| links.contains(&peer));
            links.extend(finding.peer);
            !is_repeated
        });
        all
    }

    /// Returns the first reason why the member is not ready.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        match self.list().into_iter().next() {
            Some(worst) if worst.severity >= Severity::Unready => Err(worst.message),
            _ => Ok(()),
        }
    }

    pub(crate) fn statuses(&self) -> Vec<FindingStatus> {
        statuses(self.list())
    }

    pub(crate) fn metrics(&self, metrics: &mut Metrics) {
        let all = self.list();
        let help = "1 if the member is ready, as /readyz answers";
        metrics.gauge(
            "quorate_member_ready",
            help,
            all.iter().all(|it| it.severity < Severity::Unready),
        );
        // The metric needs one series to exist on a healthy member too.
        let mut counts = BTreeMap::from([(("no_leader", Severity::Unready), 0)]);
        for finding in all {
            *counts.entry((finding.kind, finding.severity)).or_default() += 1;
        }
        // The label is not named `severity`, because alert rules use that name for their own.
        let counts = counts.into_iter().map(|((kind, severity), count)| {
            (
                [
                    ("kind", kind.to_owned()),
                    ("level", severity.name().to_owned()),
                ],
                count,
            )
        });
        metrics.gauges(
            "quorate_member_findings",
            "Current findings of the member",
            counts,
        );
    }
}

/// Shortens a list that begins with its most severe finding to the limits of the status, and says what is left out.
fn statuses(mut all: Vec<Finding>) -> Vec<FindingStatus> {
    if all.len() > IN_STATUS_MAX {
        let rest = all.split_off(IN_STATUS_MAX - 1);
        let message = format!(
            "{} more findings are counted in the metric quorate_member_findings",
            rest.len()
        );
        all.push(Finding::new("more", rest[0].severity, message));
    }
    let status = |mut finding: Finding| {
        let message = &mut finding.message;
        if message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push_str("...");
        }
        let mut status = FindingStatus::default();
        status.kind = finding.kind.to_owned();
        status.severity = finding.severity.name().to_owned();
        status.message = finding.message;
        status.peer = finding.peer.map(|peer| peer.0);
        status
    };
    all.into_iter().map(status).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_shortened_and_says_so() {
        let finding = Finding::new("lagging", Severity::Unready, "ä".repeat(MESSAGE_BYTES_MAX));
        let listed = statuses(vec![finding; IN_STATUS_MAX + 5]);
        assert_eq!(listed.len(), IN_STATUS_MAX);
        assert!(listed[0].message.ends_with("ä..."));
        let last = listed.last().unwrap();
        assert!(last.message.starts_with("6 more findings"));
        assert_eq!(last.severity, "unready");
    }
}
