//! Dividing a query among the nodes, so that each slot is read once.
//!
//! The stored traces of a slot are read from a node that has all of them, normally the owner. Its open traces are on the
//! owner only. Nodes keep outdated copies of other slots until those expire, so a share always names its slots.

use std::collections::BTreeMap;

use quorate_cluster::{Kind, NodeId, Shortfall, Slots, Table};
use serde::{Deserialize, Serialize};

/// The slots whose stored traces, and those whose open traces, are to be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub stored: Slots,
    pub open: Slots,
}

impl Share {
    pub(super) fn slots(&self) -> Slots {
        self.stored | self.open
    }

    pub(super) fn add(&mut self, other: Share) {
        self.stored = self.stored | other.stored;
        self.open = self.open | other.open;
    }
}

/// How the results of the nodes are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Counts are added, so no trace may be read twice.
    Sum,
    /// Traces are told apart by their ids.
    Union,
    /// The spans of one trace are united, so an outdated copy does no harm.
    Spans,
}

/// One round of a query.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub shares: BTreeMap<NodeId, Share>,
    /// Open traces that are read in a later round.
    pub later: Slots,
    /// What no usable node has.
    pub missing: Share,
    /// Slots whose stored traces are spread over several nodes, of which only one can be counted.
    pub uncounted: Slots,
}

impl Plan {
    pub fn new(
        table: &Table,
        shortfall: &Shortfall,
        wanted: Share,
        merge: Merge,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Plan {
        let mut plan = Plan::default();
        for slot in wanted.slots().iter() {
            let owner = table.view().ledger_of(slot).map(|(_, it)| it.owner);
            let owner = owner.filter(|owner| is_usable(*owner));
            let mut readers = Vec::new();
            if wanted.stored.contains(slot) {
                let cover = table.measured_cover(slot, shortfall, &is_usable);
                readers = cover.nodes;
                if !cover.is_whole {
                    plan.missing.stored.insert(slot);
                }
                if merge == Merge::Sum && readers.len() > 1 {
                    readers.truncate(1);
                    plan.uncounted.insert(slot);
                }
                // The owner has a new revision a moment before the other holders.
                readers.extend(owner.filter(|_| merge == Merge::Spans));
                // One store alone may have lost the trace without knowing it yet.
                if merge == Merge::Spans && readers.iter().all(|it| Some(it) == readers.first()) {
                    let is_other = |node| is_usable(node) && !readers.contains(&node);
                    let second = table.measured_cover(slot, shortfall, is_other);
                    readers.extend(second.nodes.first().filter(|_| second.is_whole));
                }
                for node in &readers {
                    plan.shares.entry(*node).or_default().stored.insert(slot);
                }
            }
            match owner {
                _ if !wanted.open.contains(slot) => {}
                None => plan.missing.open.insert(slot),
                // If both nodes read at once, a trace that is being sealed could be counted as open and as stored.
                Some(owner) if merge == Merge::Sum && readers.iter().any(|it| *it != owner) => {
                    plan.later.insert(slot);
                }
                Some(owner) => plan.shares.entry(owner).or_default().open.insert(slot),
            }
        }
        plan
    }
}

/// The slots that have a usable owner with all their open traces.
pub fn served(table: &Table, is_usable: impl Fn(NodeId) -> bool) -> Slots {
    let ledgers = table.view().open().map(|(_, ledger)| ledger);
    let usable = ledgers.filter(|ledger| is_usable(ledger.owner));
    let owned = usable.fold(Slots::default(), |all, ledger| all | ledger.slots);
    owned - table.view().pending(Kind::Spans)
}
