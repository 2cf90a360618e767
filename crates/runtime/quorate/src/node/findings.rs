//! Findings: the conditions of a member or a collector that an operator should know of, each with its consequence.
//!
//! A program derives its status, readiness, metrics and alerts from one list of them, so that these cannot disagree. Each of
//! our kinds has a row in `docs/operations/runbook.md`.

use super::probes::OVERDUE;
use super::{Node, Tls};
use crate::NodeId;
use quorate_process::task::TaskFailure;
use quorate_transport::tls::Expiry;
use std::fmt;
use std::time::Duration;
use tokio::time::sleep;

/// A sync that takes this long is reported, although the member still counts.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The interval at which a stream checks whether the disk has stalled.
const CHECK_DISK_EVERY: Duration = Duration::from_secs(1);

/// A function that lists the findings of a service.
pub(super) type Source = Box<dyn Fn() -> Vec<Finding> + Send>;

/// The consequence of a [`Finding`]. Each level includes the consequences of the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Severity {
    /// The member works, and no action is urgent.
    Notice,
    /// The member works, but the cluster might not survive the stop of another member.
    Degraded,
    /// The member does not count towards a majority, and is not ready.
    Unready,
    /// An operator is needed, so the cluster's status fails even if a majority works. A collector stays ready.
    Critical,
}

impl Severity {
    /// All levels, in rising order.
    pub const ALL: &[Severity] = &[Self::Notice, Self::Degraded, Self::Unready, Self::Critical];

    /// `notice`, `degraded`, `unready` or `critical`.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Degraded => "degraded",
            Severity::Unready => "unready",
            Severity::Critical => "critical",
        }
    }
}

/// One condition of a member; see [`Node::findings`] and [`Replica::findings`](crate::Replica::findings).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// A stable name for metrics and programs, such as `disk_stalled`.
    pub kind: &'static str,
    /// The consequence.
    pub severity: Severity,
    /// A description for people. Its wording may change between releases.
    pub message: String,
    /// The other member, if the finding is about the link to one.
    pub peer: Option<NodeId>,
}

impl Finding {
    /// A finding about this member alone.
    pub fn new(kind: &'static str, severity: Severity, message: impl Into<String>) -> Self {
        Finding {
            kind,
            severity,
            message: message.into(),
            peer: None,
        }
    }

    /// The findings about the certificates with which `member` uses `tls`. Open connections outlast a certificate, so its
    /// expiry has no other sign until one of them breaks.
    #[doc(hidden)]
    pub fn of_certificates(NodeId(member): NodeId, tls: &Tls) -> Vec<Finding> {
        let finding = |expiry| {
            let (kind, severity, why) = match expiry {
                Expiry::Soon(why) => ("certificate_expiring", Severity::Notice, why),
                Expiry::Past(why) => ("certificate_expired", Severity::Degraded, why),
                Expiry::Unusable(why) => ("certificate_unusable", Severity::Notice, why),
            };
            Finding::new(kind, severity, format!("on member {member}, {why}"))
        };
        Vec::from_iter(Tls::expiries(&[tls]).into_iter().map(finding))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Node {
    /// The current findings about this node's disk, records, groups, memory, certificates and links. This call does not
    /// wait, even for a hung disk.
    ///
    /// The first call starts the [probes](Node::start_probes), and a fault is reported at most ten seconds after that.
    pub fn findings(&self) -> Vec<Finding> {
        self.start_probes();
        let mut findings = self.own_findings();
        for (peer, silence) in self.peer_silences() {
            if silence >= OVERDUE {
                findings.push(self.broken_link(peer, silence, Severity::Degraded));
            }
        }
        findings
    }

    /// All findings but those about links.
    pub(super) fn own_findings(&self) -> Vec<Finding> {
        let mut findings = self.local_findings();
        findings.extend(self.damage_findings());
        findings.extend(self.0.finding_sources.lock().iter().flat_map(|list| list()));
        findings.extend(self.record_findings());
        findings.extend(self.standstill_findings());
        findings.extend(self.lone_founder_finding());
        if let Some(tls) = &self.0.tls {
            let mut of_peers = Finding::of_certificates(self.id(), tls);
            // The port for clients may use the same files.
            of_peers.retain(|finding| !findings.contains(finding));
            findings.append(&mut of_peers);
        }
        findings
    }

    /// Adds the findings of a service to [`Node::findings`]. `list` must not block, and must not hold this node.
    #[doc(hidden)]
    pub fn add_findings(&self, list: Box<dyn Fn() -> Vec<Finding> + Send>) {
        self.0.finding_sources.lock().push(list);
    }

    /// The findings that do not depend on other members.
    pub(super) fn local_findings(&self) -> Vec<Finding> {
        let short = |kind, why: String| Finding::new(kind, Severity::Degraded, why);
        let (space, memory) = (self.check_space().err(), self.check_memory().err());
        let mut findings = Vec::from_iter(self.disk_finding());
        // A lost directory is reported as damage.
        let space = space.filter(|full| !full.is_directory_lost());
        findings.extend(space.map(|full| short("disk_short", full.to_string())));
        let failed = |why: TaskFailure| {
            let message = format!("on member {}, {why}: restart the member", self.id().0);
            Finding::new("task_failed", Severity::Critical, message)
        };
        findings.extend(self.tasks().failure().map(failed));
        findings.extend(memory.map(|full| short("memory_short", full.to_string())));
        findings
    }

    /// The finding `disk_stalled`, if the node has it. Cheap.
    #[doc(hidden)]
    pub fn disk_stall(&self) -> Option<Finding> {
        let finding = self.disk_finding();
        let stall = finding.filter(|finding| finding.severity >= Severity::Unready);
        // Only a faster write ends the finding, and a service that refuses its clients makes none.
        stall.inspect(|_| self.start_probes())
    }

    /// Waits for [`Node::disk_stall`], without keeping the node open.
    #[doc(hidden)]
    pub fn until_disk_stalls(&self) -> impl Future<Output = Finding> + use<> {
        let node = self.downgrade();
        async move {
            loop {
                if let Some(stall) = node().and_then(|node| node.disk_stall()) {
                    return stall;
                }
                sleep(CHECK_DISK_EVERY).await;
            }
        }
    }

    fn disk_finding(&self) -> Option<Finding> {
        let (log, member) = (&self.0.log, self.id().0);
        let wait = log.pending_sync_age().max(log.latest_sync_time());
        let (kind, severity, state) = match wait {
            _ if wait >= OVERDUE => ("disk_stalled", Severity::Unready, "is stalled or full"),
            _ if wait >= SLOW_SYNC => ("disk_slow", Severity::Notice, "is slow"),
            _ => return None,
        };
        let seconds = wait.as_secs();
        let message =
            format!("the disk of member {member} {state}: a write has waited for {seconds} s");
        Some(Finding::new(kind, severity, message))
    }

    /// Describes the link to `peer`, which has answered no probe for the time `silence`.
    pub(crate) fn broken_link(
        &self,
        peer: NodeId,
        silence: Duration,
        severity: Severity,
    ) -> Finding {
        let mut message = format!(
            "member {} has had no answer from member {} for {} s: if that member runs, their link is cut, overloaded or \
             drops large packets",
            self.id().0,
            peer.0,
            silence.as_secs()
        );
        if let Some(error) = self.0.transport.dial_error(peer) {
            message += &format!(" (last attempt to connect: {error})");
        }
        Finding {
            peer: Some(peer),
            ..Finding::new("link_broken", severity, message)
        }
    }
}
