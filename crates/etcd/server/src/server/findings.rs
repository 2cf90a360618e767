//! The member's findings. The metrics and `/readyz?verbose` have all of them, and the status has those that need an operator.

use super::Server;
use quorate::node::{Finding, Severity};

impl Server {
    /// A learner has only the findings about its certificates.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        if let Some(replica) = self.role.voter() {
            all.extend(replica.node().findings());
            all.extend(replica.findings());
        }
        // The node lists the members of its first start, but the flags decide what happens with an empty directory.
        if self.config.joins || self.config.initial_cluster.len() > 1 {
            all.retain(|it| it.kind != "lists_only_itself");
        }
        let for_peers = self.config.peer_tls.iter().map(|peers| &peers.tls);
        for tls in for_peers.chain(&self.config.client_tls) {
            all.extend(Finding::of_certificates(self.node_id, tls));
        }
        // The node and the replica report the same link, the replica with a higher severity. Ports may share a certificate.
        let mut distinct: Vec<Finding> = Vec::new();
        for finding in all {
            distinct.retain(|it| *it != finding && (it.peer.is_none() || it.peer != finding.peer));
            distinct.push(finding);
        }
        distinct
    }

    /// The findings for the errors of a status. Tools take any error for a failure of this member, so the fault of another member
    /// is left out. So are the conditions for which etcd has its own text.
    pub(crate) fn status_errors(&self) -> impl Iterator<Item = String> {
        let is_error = |finding: &Finding| match (finding.kind, finding.peer) {
            ("no_leader" | "disk_short" | "memory_short", _) => false,
            (_, Some(_)) => finding.severity >= Severity::Unready,
            (_, None) => finding.severity >= Severity::Degraded,
        };
        let errors = self.findings().into_iter().filter(is_error);
        errors.map(|finding| finding.message)
    }
}
