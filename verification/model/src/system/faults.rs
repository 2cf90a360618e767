//! A protocol's assumptions about crashes and timers: their effect on a search, and the notes that report them.

use crate::note::Note;
use crate::system::liveness::Class;
use crate::{Bounds, Fairness, Liveness, Protocol};
use quorate_machine::NodeId;

/// The nodes that [may crash](Protocol::may_crash), and those that never do.
pub(crate) fn crashing<P: Protocol>(protocol: &P) -> (Vec<NodeId>, Vec<NodeId>) {
    let nodes = protocol.nodes().iter().copied();
    nodes.partition(|node| protocol.may_crash(*node))
}

/// The number of nodes that can stay down for ever within `bounds`.
pub(crate) fn staying_down<P: Protocol>(protocol: &P, bounds: &Bounds) -> usize {
    let crashes = crashing(protocol).0.len().min(bounds.crashes.into());
    protocol.nodes_staying_down().min(crashes)
}

/// The reason why properties that depend on restarts are undecided, if fewer nodes can stay down than `protocol` states.
pub(crate) fn too_few_crashes<P: Protocol>(protocol: &P, bounds: &Bounds) -> Option<String> {
    let (nodes, crashing) = (protocol.nodes_staying_down(), crashing(protocol).0.len());
    (staying_down(protocol, bounds) < nodes).then(|| {
        let remedy = match crashing < nodes {
            true => {
                format!("state `staying_down({crashing})`, or give fewer nodes to `never_crashing`")
            }
            false => {
                format!("set `crashes: {nodes}` in the `Bounds`, or use --bound crashes={nodes}")
            }
        };
        format!("{}\n{remedy}", Note::TooFewCrashes { nodes })
    })
}

/// The reason why a liveness search decides nothing, if `protocol` states faults of disks that the search lacks.
pub(crate) fn omitted_disk_faults<P: Protocol>(
    protocol: &P,
    liveness: &Liveness<P>,
) -> Option<String> {
    let has_faults = protocol.lost_disks() > 0 || protocol.damaged_records() > 0;
    let reason = "the model loses disks or damages records, and a liveness search does not\n\
                  check liveness in a model without these faults, or accept the risk: `with_liveness(|it| it.assume_intact_disks())`";
    (has_faults && liveness.includes_disk_faults()).then(|| reason.to_owned())
}

/// The notes on the nodes that never crash and on the drift that orders timers, followed by [`Protocol::assumptions`].
pub(crate) fn notes<P: Protocol>(protocol: &P, bounds: &Bounds) -> Vec<Note> {
    let (crashing, stable) = crashing(protocol);
    let mut notes = Vec::new();
    // Lost disks and damaged records do not count as crashes, but they spare the same nodes.
    let has_disk_faults = protocol.lost_disks() > 0 || protocol.damaged_records() > 0;
    if (bounds.crashes > 0 || has_disk_faults) && !stable.is_empty() {
        notes.extend(crashing.is_empty().then_some(Note::NoCrashes));
        notes.push(Note::never_crashing(&stable));
    }
    let drift = protocol
        .drift_percent()
        .filter(|_| protocol.orders_timers());
    notes.extend(drift.map(|percent| Note::Drift {
        percent: percent as usize,
    }));
    notes.extend(protocol.assumptions());
    notes
}

/// The notes on the nodes that restart, for a search whose properties depend on that. `unfair` lists the nodes whose
/// restart is not assumed, regardless of [`Protocol::nodes_staying_down`].
pub(crate) fn restart_notes<P: Protocol>(
    protocol: &P,
    bounds: &Bounds,
    unfair: &[NodeId],
) -> Vec<Note> {
    let (exempt, restarting): (Vec<_>, Vec<_>) =
        (crashing(protocol).0.into_iter()).partition(|node| unfair.contains(node));
    let mut notes = Vec::new();
    if bounds.crashes > 0 && !restarting.is_empty() {
        notes.push(match staying_down(protocol, bounds) {
            0 if exempt.is_empty() => Note::Restarts,
            0 => Note::restarts_except(&exempt),
            nodes => Note::StayingDown { nodes },
        });
    }
    notes
}

/// The nodes whose recovery `liveness` does not assume.
pub(crate) fn unfair_recoveries<P: Protocol>(protocol: &P, liveness: &Liveness<P>) -> Vec<NodeId> {
    let is_unfair =
        |node: &NodeId| liveness.fairness(&Class::Recover { node: *node }) == Fairness::None;
    Vec::from_iter(protocol.nodes().iter().copied().filter(is_unfair))
}
