//! Stores delete an old trace early, while members fail, leave and are removed.
//!
//! The table is the production one, with one slot and two copies on three members. Reports arrive at once.

use super::{Condition, Scenario};
use quorate_ledger::{LedgerId, Report};
use quorate_machine::NodeId;
use quorate_ownership::copies::{Shortfall, Stock};
use quorate_ownership::{Command, Health, Table};
use std::collections::BTreeSet;

const MEMBERS: u32 = 3;
const SLOT: u8 = 0;

/// The age of the trace, which is from before the first ledger.
const AGE_SECS: u64 = 100;

/// The state of the scenario.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stores {
    table: Table,
    /// The members that have the trace, and know of no reason to doubt that.
    whole: BTreeSet<NodeId>,
    /// The members that report an early horizon.
    cut: BTreeSet<NodeId>,
    faults: u8,
    /// Whether a step other than a deletion has given up the last whole copy.
    has_given_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// The store deletes the trace.
    Cut(NodeId),
    Lose(NodeId),
    Return(NodeId),
    Leave(NodeId),
    Remove(NodeId),
    /// The leader applies a plan, and the new ledgers take over.
    Arrange,
    Backfill(NodeId),
    /// A member that is behind copies the trace again.
    Repair(NodeId),
}

impl Stores {
    fn stock(&self, node: NodeId) -> Stock {
        let mut stock = Stock::unknown(10 * AGE_SECS);
        stock.horizon_secs = self.cut.contains(&node).then_some(0);
        stock.oldest_secs = AGE_SECS * u64::from(self.whole.contains(&node));
        stock
    }

    fn shortfall(&self) -> Shortfall {
        let members = self.table.members().keys();
        let stocks = members.map(|node| (*node, self.stock(*node))).collect();
        Shortfall::new(&self.table, &stocks)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.table.health(node) == Some(Health::Up)
    }

    /// The members with a whole copy that the cluster knows of.
    fn known_copies(&self) -> impl Iterator<Item = NodeId> {
        let whole = self.whole.iter().copied();
        whole.filter(|node| self.table.may_have(*node).contains(SLOT))
    }

    fn work(&self) -> Vec<Step> {
        let (table, shortfall) = (&self.table, self.shortfall());
        let mut steps = Vec::from_iter(table.plan().map(|_| Step::Arrange));
        for (&node, member) in table.members() {
            let has_left = member.is_leaving && table.needed_for(node).is_empty();
            let may_go = table.removal_obstacle(node, &shortfall, false).is_none();
            steps.extend((may_go && (has_left || !self.is_up(node))).then_some(Step::Remove(node)));
            if !self.is_up(node) {
                continue;
            }
            let next = table.measured_backfill(node, &shortfall, |it| self.is_up(it));
            steps.extend(next.map(|_| Step::Backfill(node)));
            let has_source = self.known_copies().any(|source| self.is_up(source));
            steps.extend(
                (has_source && !shortfall.counts(node, SLOT)).then_some(Step::Repair(node)),
            );
        }
        steps
    }

    fn arrange(&mut self) {
        if let Some(plan) = self.table.plan() {
            self.table.execute(&Command::Arrange(plan));
        }
        if let Some((ledger, _)) = self.table.view().ledger_of(SLOT) {
            self.table
                .execute(&Command::Report(Report::Adopted(ledger)));
            self.table
                .execute(&Command::Report(Report::Drained(ledger)));
        }
    }

    fn backfill(&mut self, node: NodeId) {
        let (table, shortfall) = (&self.table, self.shortfall());
        let Some((source, gaps)) = table.measured_backfill(node, &shortfall, |it| self.is_up(it))
        else {
            return;
        };
        if gaps.iter().any(|gap| gap.from == LedgerId(0)) {
            if self.cut.contains(&source) {
                self.cut.insert(node);
                self.whole.remove(&node);
            } else if !self.cut.contains(&node) && self.whole.contains(&source) {
                self.whole.insert(node);
            }
        }
        self.table.execute(&Command::Filled(node, gaps));
    }

    /// If the cluster knows of a whole copy, a query either reads one or warns.
    fn is_query_truthful(&self) -> bool {
        let cover = self
            .table
            .measured_cover(SLOT, &self.shortfall(), |it| self.is_up(it));
        let is_found = cover.nodes.iter().any(|node| self.whole.contains(node));
        is_found || !cover.is_whole || self.known_copies().next().is_none()
    }
}

impl Scenario for Stores {
    type Step = Step;

    const NAME: &'static str = "a store has less than the table believes";
    const FAULTS: u8 = 3;
    const ALWAYS: &'static [Condition<Self>] = &[
        (
            "a query without a warning reads a whole copy",
            Stores::is_query_truthful,
        ),
        ("the last whole copy is not given up", |all| {
            !all.has_given_up
        }),
    ];
    const SOMETIMES: &'static [Condition<Self>] = &[(
        "a removal waits although the table lists another copy",
        |all| {
            all.table.members().keys().any(|node| {
                let obstacle = all.table.removal_obstacle(*node, &all.shortfall(), false);
                obstacle.is_some() && all.table.only_copies(*node).is_empty()
            })
        },
    )];

    fn initial() -> Self {
        let mut table = Table::default();
        table.execute(&Command::Found {
            slots: 1,
            copies: 2,
        });
        for token in 2..=MEMBERS.into() {
            table.execute(&Command::Register { token });
        }
        for node in (1..=MEMBERS).map(NodeId) {
            table.execute(&Command::Health(node, Health::Up));
        }
        let mut all = Stores {
            table,
            whole: BTreeSet::from([NodeId(1)]),
            cut: BTreeSet::new(),
            faults: 0,
            has_given_up: false,
        };
        all.arrange();
        all.backfill(NodeId(2));
        all
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = self.work();
        if self.faults < Self::FAULTS {
            for (&node, member) in self.table.members() {
                if !self.is_up(node) {
                    steps.push(Step::Return(node));
                    continue;
                }
                steps.push(Step::Lose(node));
                steps.extend(self.whole.contains(&node).then_some(Step::Cut(node)));
                steps.extend((!member.is_leaving).then_some(Step::Leave(node)));
            }
        }
        steps
    }

    fn take(&mut self, step: Step) {
        let had_copy = self.known_copies().next().is_some();
        let mut fault = |command| {
            self.faults += 1;
            self.table.execute(&command);
        };
        match step {
            Step::Lose(node) => fault(Command::Health(node, Health::Lost)),
            Step::Return(node) => fault(Command::Health(node, Health::Up)),
            Step::Leave(node) => fault(Command::Leave(node)),
            Step::Cut(node) => {
                self.faults += 1;
                self.whole.remove(&node);
                self.cut.insert(node);
                return;
            }
            Step::Remove(node) => {
                let accept_loss = false;
                self.table.execute(&Command::Remove { node, accept_loss });
            }
            Step::Arrange => self.arrange(),
            Step::Backfill(node) => self.backfill(node),
            Step::Repair(node) => {
                self.cut.remove(&node);
                self.whole.insert(node);
            }
        }
        self.has_given_up |= had_copy && self.known_copies().next().is_none();
    }
}
