//! Dividing a query among the nodes, so that each slot is read once.
//!
//! The stored traces of a slot are read from a node that has all of them, normally the owner. Its open traces are on the
//! owner only. Nodes keep outdated copies of other slots until those expire, so a share always names its slots.

use std::collections::BTreeMap;

use quorate_cluster::{Kind, NodeId, Shortfall, Slots, Table};
use serde::{Deserialize, Serialize};

/// The slots whose stored traces, and those whose open traces, are to be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) stored: Slots,
    pub(super) open: Slots,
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
pub(super) enum Merge {
    /// Counts are added, so no trace may be read twice.
    Sum,
    /// Traces are told apart by their ids.
    Union,
    /// The spans of one trace are united, so an outdated copy does no harm.
    Spans,
}

/// One round of a query.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) shares: BTreeMap<NodeId, Share>,
    /// Open traces that are read in a later round.
    pub(super) later: Slots,
    /// What no usable node has.
    pub(super) missing: Share,
    /// Slots whose stored traces are spread over several nodes, of which only one can be counted.
    pub(super) uncounted: Slots,
}

impl Plan {
    pub(super) fn new(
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
pub(super) fn served(table: &Table, is_usable: impl Fn(NodeId) -> bool) -> Slots {
    let ledgers = table.view().open().map(|(_, ledger)| ledger);
    let usable = ledgers.filter(|ledger| is_usable(ledger.owner));
    let owned = usable.fold(Slots::default(), |all, ledger| all | ledger.slots);
    owned - table.view().pending(Kind::Spans)
}

#[cfg(test)]
mod tests {
    use quorate_ledger::Report;
    use quorate_ownership::{Command, Health};

    use super::*;

    const ALL: Share = Share {
        stored: Slots::ALL,
        open: Slots::ALL,
    };

    /// Opens the ledgers that the table wants, and lets them take over.
    fn arrange(table: &mut Table) {
        while let Some(plan) = table.plan() {
            table.execute(&Command::Arrange(plan));
        }
        let open: Vec<_> = table.view().open().map(|(id, _)| id).collect();
        for ledger in open {
            table.execute(&Command::Report(Report::Adopted(ledger)));
            table.execute(&Command::Report(Report::Drained(ledger)));
        }
    }

    /// Three nodes, of which the second and third have not copied the first one's traces yet.
    fn grown(copies: u8) -> Table {
        let mut table = Table::default();
        table.execute(&Command::Found { slots: 256, copies });
        for node in 1..=3 {
            if node > 1 {
                table.execute(&Command::Register { token: node.into() });
            }
            table.execute(&Command::Health(NodeId(node), Health::Up));
        }
        arrange(&mut table);
        table
    }

    fn settled(copies: u8) -> Table {
        let mut table = grown(copies);
        for node in (1..=3).map(NodeId) {
            let gaps = table.gaps(node).into_iter().map(|(gap, _)| gap).collect();
            table.execute(&Command::Filled(node, gaps));
        }
        arrange(&mut table);
        table
    }

    fn stored_reads(plan: &Plan) -> usize {
        plan.shares.values().map(|it| it.stored.len()).sum()
    }

    #[test]
    fn a_settled_cluster_reads_each_slot_at_its_owner() {
        let table = settled(2);
        for merge in [Merge::Sum, Merge::Union] {
            let plan = Plan::new(&table, &Shortfall::default(), ALL, merge, |_| true);
            assert_eq!((plan.shares.len(), stored_reads(&plan)), (3, 256));
            assert!(plan.shares.values().all(|it| it.stored == it.open));
            assert_eq!(plan.missing, Share::default());
        }
        let by_id = Plan::new(&table, &Shortfall::default(), ALL, Merge::Spans, |_| true);
        assert_eq!(stored_reads(&by_id), 512, "at both holders");
    }

    #[test]
    fn another_holder_stands_in_for_the_stored_traces_only() {
        let (table, is_usable) = (settled(2), |node| node != NodeId(2));
        let plan = Plan::new(&table, &Shortfall::default(), ALL, Merge::Sum, is_usable);
        assert_eq!((plan.shares.len(), stored_reads(&plan)), (2, 256));
        assert!(plan.missing.stored.is_empty());
        assert_eq!(plan.missing.open.len(), 85);
        assert_eq!(served(&table, is_usable), Slots::ALL - plan.missing.open);
    }

    #[test]
    fn the_only_copy_is_reported_as_missing() {
        let plan = Plan::new(
            &settled(1),
            &Shortfall::default(),
            ALL,
            Merge::Union,
            |node| node != NodeId(2),
        );
        assert_eq!((plan.missing.stored.len(), stored_reads(&plan)), (85, 171));
    }

    #[test]
    fn open_traces_are_counted_after_stored_ones_of_another_node() {
        let table = grown(2);
        let first = Plan::new(&table, &Shortfall::default(), ALL, Merge::Sum, |_| true);
        assert_eq!(first.shares[&NodeId(1)].stored, Slots::ALL);
        assert_eq!((first.shares.len(), first.later.len()), (1, 170));
        let rest = Share {
            open: first.later,
            ..Share::default()
        };
        let second = Plan::new(&table, &Shortfall::default(), rest, Merge::Sum, |_| true);
        assert_eq!((second.shares.len(), stored_reads(&second)), (2, 0));
        assert!(second.later.is_empty());
    }

    #[test]
    fn traces_that_are_spread_over_two_nodes_are_searched_on_both_and_counted_on_one() {
        // The second node has stood in for the first, and neither has copied the other's traces.
        let mut table = settled(1);
        for health in [Health::Down, Health::Up] {
            table.execute(&Command::Health(NodeId(1), health));
            arrange(&mut table);
        }
        table.execute(&Command::Health(NodeId(1), Health::Down));
        arrange(&mut table);
        let search = Plan::new(&table, &Shortfall::default(), ALL, Merge::Union, |_| true);
        let count = Plan::new(&table, &Shortfall::default(), ALL, Merge::Sum, |_| true);
        assert_eq!((stored_reads(&search), search.uncounted.len()), (342, 0));
        assert_eq!((stored_reads(&count), count.uncounted.len()), (256, 86));
    }
}
