//! Nodes that answer, but should not hold ledgers as long as others can take their place.
//!
//! Every node derives this from the same reports. The leader acts on it, and the others show it in their status.
//!
//! An owner gives up its ledger when a call to a holder fails, when no commit advances for 10 seconds, or when a holder
//! stores nothing for 60 seconds. The leader then suspends that holder if it can. Nodes also report the duration of their
//! syncs and their failed probes, from which the leader finds slow disks and broken links before an owner gives up. Nodes
//! are not left out for slow disks if most are slow. Of the two ends of a broken link, the one that cannot be reached is
//! left out, or the one with more broken links.

use crate::{NodeId, Shared, Table};
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

/// The first suspension of a node. It doubles each time that the node fails again within `SUSPENSION_MAX` after one.
const SUSPENSION_MIN: Duration = Duration::from_secs(3);
const SUSPENSION_MAX: Duration = Duration::from_secs(300);

/// Why a node should be left out. The worst reasons come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    FailingDisk,
    SlowDisk {
        sync_ms: u64,
    },
    BrokenLink {
        other: NodeId,
    },
    /// The owner of a ledger has given up on the node, for a reason that probes do not show.
    Suspended,
    Damaged,
}

impl Impairment {
    /// The name in the status and in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Impairment::FailingDisk => "failing_disk",
            Impairment::SlowDisk { .. } => "slow_disk",
            Impairment::BrokenLink { .. } => "broken_link",
            Impairment::Suspended => "suspended",
            Impairment::Damaged => "damaged_store",
        }
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Impairment::FailingDisk => f.write_str("it cannot write to its data directory"),
            Impairment::SlowDisk { sync_ms } => {
                write!(f, "its disk takes {sync_ms} ms for a sync")
            }
            Impairment::BrokenLink { other } => {
                write!(f, "the link between it and node {} is broken", other.0)
            }
            Impairment::Suspended => f.write_str("it has recently failed to keep up with a ledger"),
            Impairment::Damaged => f.write_str("its store is damaged"),
        }
    }
}

/// The impaired nodes, divided by whether there are enough others for all copies.
#[derive(Debug, Default)]
pub(crate) struct Impaired {
    pub(crate) left_out: BTreeMap<NodeId, Impairment>,
    pub(crate) needed: BTreeMap<NodeId, Impairment>,
}

impl Shared {
    pub(crate) fn impaired(&self, table: &Table) -> Impaired {
        let mut fit = Vec::from_iter(table.members().keys().copied());
        fit.retain(|node| self.monitor.is_fit(*node));
        let (mut all, mut slow, mut links) = (Vec::new(), Vec::new(), Vec::new());
        for node in fit.iter().copied() {
            if self.suspensions.lock().is_suspended(node, Instant::now()) {
                all.push((Impairment::Suspended, node));
            }
            let Some(details) = self.monitor.details(node) else {
                continue;
            };
            if details.write_error.is_some() {
                all.push((Impairment::FailingDisk, node));
            }
            let sync_ms = details.slow_sync_ms;
            slow.extend(sync_ms.map(|sync_ms| (Impairment::SlowDisk { sync_ms }, node)));
            all.extend(
                details
                    .stock
                    .is_damaged
                    .then_some((Impairment::Damaged, node)),
            );
            let unreachable = details.unreachable.iter().filter(|it| fit.contains(it));
            links.extend(unreachable.map(|other| (node, *other)));
        }
        let mut impaired = Impaired::default();
        // If most disks are slow, they probably share their storage, and a hand-over only adds to its load.
        if slow.len() * 2 > fit.len() {
            let by_node = slow.drain(..).map(|(impairment, node)| (node, impairment));
            impaired.needed.extend(by_node);
        }
        links.retain(|(from, to)| slow.iter().all(|(_, node)| node != from && node != to));
        let mut order = [slow, ends_to_leave_out(links)].concat();
        // A damaged node that is also suspended must stay lost.
        all.sort_by(|one, other| other.cmp(one));
        order.extend(all);
        let spare = fit.len().saturating_sub(table.copies().into());
        for (impairment, node) in order {
            if impaired.left_out.len() < spare {
                impaired.left_out.entry(node).or_insert(impairment);
            } else if !impaired.left_out.contains_key(&node) {
                impaired.needed.entry(node).or_insert(impairment);
            }
        }
        impaired
    }
}

/// Few nodes without which no broken link is left. A link leads from the node whose probes fail to their target.
///
/// The target is preferred: a node that is left out still passes spans on to the owners, so it has to reach them.
pub fn ends_to_leave_out(mut links: Vec<(NodeId, NodeId)>) -> Vec<(Impairment, NodeId)> {
    let mut ends = Vec::new();
    loop {
        let weight = |node: NodeId| {
            let incoming = links.iter().filter(|(_, to)| *to == node).count();
            let outgoing = links.iter().filter(|(from, _)| *from == node).count();
            (incoming + outgoing, incoming, node)
        };
        let both_ways = links.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
        let Some((node, other)) = both_ways.max_by_key(|(node, _)| weight(*node)) else {
            return ends;
        };
        links.retain(|(from, to)| *from != node && *to != node);
        ends.push((Impairment::BrokenLink { other }, node));
    }
}

/// The suspensions that follow from the suspicions in the table.
#[derive(Default)]
pub struct Suspensions(BTreeMap<NodeId, Suspension>);

struct Suspension {
    suspicions: u32,
    until: Option<Instant>,
    length: Duration,
}

impl Suspensions {
    pub(crate) fn follow(&mut self, table: &Table, is_fit: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| table.members().contains_key(node));
        for (node, member) in table.members() {
            self.note(*node, member.suspicions, is_fit(*node), Instant::now());
        }
    }

    /// Records how often `node` has been suspected, and whether it is fit now.
    pub fn note(&mut self, node: NodeId, suspicions: u32, is_fit: bool, now: Instant) {
        let own = self.0.entry(node).or_insert(Suspension {
            suspicions,
            until: None,
            length: Duration::ZERO,
        });
        if std::mem::replace(&mut own.suspicions, suspicions) != suspicions {
            own.length = match own.until {
                // The owners of several ledgers report the same failure.
                Some(until) if now < until => own.length,
                Some(until) if now < until + SUSPENSION_MAX => own.length * 2,
                _ => Duration::ZERO,
            };
            own.length = own.length.clamp(SUSPENSION_MIN, SUSPENSION_MAX);
            own.until = Some(now + own.length);
        }
        // A crash or a restart explains the failures so far.
        if !is_fit {
            own.length = Duration::ZERO;
            own.until = own.until.map(|until| until.min(now + SUSPENSION_MIN));
        }
    }

    /// Whether `node` must not take ledgers at `now`.
    pub fn is_suspended(&self, node: NodeId, now: Instant) -> bool {
        let until = self.0.get(&node).and_then(|own| own.until);
        until.is_some_and(|until| now < until)
    }
}
