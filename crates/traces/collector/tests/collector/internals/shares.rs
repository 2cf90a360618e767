//! Which node answers for which slots of a query.

use quorate_cluster::{NodeId, Shortfall, Slots, Table};
use quorate_collector::internals::{Merge, Plan, Share, served};
use quorate_ledger::Report;
use quorate_ownership::{Command, Health};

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
