//! Stores and logs are damaged, while members fail, leave and are removed.
//!
//! The table is the production one, with one slot and two copies on three members. The slot has two stored traces, so that two
//! members can be damaged in different places. Reports arrive at once.

use super::{Condition, Scenario};
use quorate_ledger::{LedgerId, Report};
use quorate_machine::NodeId;
use quorate_ownership::copies::{Shortfall, Stock};
use quorate_ownership::{Command, Health, Slots, Table};
use std::collections::BTreeSet;

const MEMBERS: u32 = 3;
const SLOT: u8 = 0;
const TRACES: [u8; 2] = [0, 1];

/// A table whose first two members hold the slot.
fn settled() -> Table {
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
    arrange(&mut table);
    let gaps = table.gaps(NodeId(2)).into_iter().map(|(gap, _)| gap);
    let filled = Command::Filled(NodeId(2), gaps.collect());
    table.execute(&filled);
    table
}

/// Applies a plan, and lets the new ledger take over.
fn arrange(table: &mut Table) {
    if let Some(plan) = table.plan() {
        table.execute(&Command::Arrange(plan));
    }
    if let Some((ledger, _)) = table.view().ledger_of(SLOT) {
        table.execute(&Command::Report(Report::Adopted(ledger)));
        table.execute(&Command::Report(Report::Drained(ledger)));
    }
}

/// The state of the scenario with damaged stores.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Repairs {
    table: Table,
    /// The intact copies, as pairs of a member and a trace.
    intact: BTreeSet<(NodeId, u8)>,
    /// The traces that a member has named as lost, and has not given up.
    holes: BTreeSet<(NodeId, u8)>,
    /// The members that do not know which traces they have lost.
    unverified: BTreeSet<NodeId>,
    faults: u8,
    /// Whether a removal has taken the last copy of a trace along.
    has_dropped_last_copy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// The store loses a trace, and names it.
    Damage(NodeId, u8),
    /// The store is rebuilt, or is an older copy, and lacks a trace.
    Rebuild(NodeId, u8),
    Lose(NodeId),
    Return(NodeId),
    Leave(NodeId),
    Remove(NodeId),
    Arrange,
    Backfill(NodeId),
    /// The member asks all others that are up.
    Repair(NodeId),
}

impl Repairs {
    fn has_holes(&self, node: NodeId) -> bool {
        let is_named = |trace: &u8| self.holes.contains(&(node, *trace));
        self.unverified.contains(&node) || TRACES.iter().any(is_named)
    }

    fn shortfall(&self) -> Shortfall {
        let stock = |node: &NodeId| {
            let mut stock = Stock::default();
            stock.holes = Slots::from_iter(self.has_holes(*node).then_some(SLOT));
            stock.missing = stock.holes;
            (*node, stock)
        };
        let stocks = self.table.members().keys().map(stock).collect();
        Shortfall::new(&self.table, &stocks)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.table.health(node) == Some(Health::Up)
    }

    /// The traces of which some member has a copy.
    fn surviving(&self) -> BTreeSet<u8> {
        self.intact.iter().map(|(_, trace)| *trace).collect()
    }

    fn backfill(&mut self, node: NodeId) {
        let (table, shortfall) = (&self.table, self.shortfall());
        let Some((source, gaps)) = table.measured_backfill(node, &shortfall, |it| self.is_up(it))
        else {
            return;
        };
        if gaps.iter().any(|gap| gap.from == LedgerId(0)) {
            for trace in TRACES {
                if self.intact.contains(&(source, trace)) {
                    self.intact.insert((node, trace));
                } else if self.holes.contains(&(source, trace)) {
                    self.holes.insert((node, trace));
                }
            }
            if self.unverified.contains(&source) {
                self.unverified.insert(node);
            }
        }
        self.table.execute(&Command::Filled(node, gaps));
    }

    fn repair(&mut self, node: NodeId) {
        let offered = self.intact.iter().filter(|(source, _)| self.is_up(*source));
        for trace in Vec::from_iter(offered.map(|(_, trace)| *trace)) {
            self.intact.insert((node, trace));
            self.holes.remove(&(node, trace));
        }
        let shortfall = self.shortfall();
        let is_source = |other| self.is_up(other) && shortfall.counts(other, SLOT);
        let is_confirmed = self.table.is_confirmed(node, SLOT, is_source);
        let may_give_up = self.table.may_give_up(node, |other| self.is_up(other));
        if may_give_up {
            self.holes.retain(|(holder, _)| *holder != node);
        }
        if may_give_up || is_confirmed {
            self.unverified.remove(&node);
        }
    }

    fn is_counting_copy_whole(&self) -> bool {
        let (shortfall, surviving) = (self.shortfall(), self.surviving());
        let counts =
            |node: &&NodeId| self.table.is_complete(SLOT, **node) && shortfall.counts(**node, SLOT);
        let has_all = |node: &NodeId| {
            surviving
                .iter()
                .all(|it| self.intact.contains(&(*node, *it)))
        };
        self.table.members().keys().filter(counts).all(has_all)
    }
}

impl Scenario for Repairs {
    type Step = Step;

    const NAME: &'static str = "stores are damaged";
    const FAULTS: u8 = 3;
    const ALWAYS: &'static [Condition<Self>] = &[
        (
            "a copy that counts has every trace that any member has",
            Repairs::is_counting_copy_whole,
        ),
        ("no removal takes the last copy of a trace", |all| {
            !all.has_dropped_last_copy
        }),
    ];
    const SOMETIMES: &'static [Condition<Self>] = &[
        (
            "a damaged store is copied while its partner is down",
            |all| all.has_holes(NodeId(3)) && all.intact.len() == 4 && !all.is_up(NodeId(2)),
        ),
        ("a trace without a copy is given up", |all| {
            all.surviving().len() == 1 && all.holes.is_empty() && all.unverified.is_empty()
        }),
    ];

    fn initial() -> Self {
        let copies = [NodeId(1), NodeId(2)].map(|node| TRACES.map(|trace| (node, trace)));
        Repairs {
            table: settled(),
            intact: copies.into_iter().flatten().collect(),
            holes: BTreeSet::new(),
            unverified: BTreeSet::new(),
            faults: 0,
            has_dropped_last_copy: false,
        }
    }

    fn steps(&self) -> Vec<Step> {
        let (table, shortfall) = (&self.table, self.shortfall());
        let mut steps = Vec::from_iter(table.plan().map(|_| Step::Arrange));
        let mut faults = Vec::new();
        for (&node, member) in table.members() {
            let has_left = member.is_leaving && table.needed_for(node).is_empty();
            let may_go = table.removal_obstacle(node, &shortfall, false).is_none();
            steps.extend((may_go && (has_left || !self.is_up(node))).then_some(Step::Remove(node)));
            if !self.is_up(node) {
                faults.push(Step::Return(node));
                continue;
            }
            let next = table.measured_backfill(node, &shortfall, |it| self.is_up(it));
            steps.extend(next.map(|_| Step::Backfill(node)));
            steps.extend(self.has_holes(node).then_some(Step::Repair(node)));
            faults.push(Step::Lose(node));
            faults.extend((!member.is_leaving).then_some(Step::Leave(node)));
            for trace in TRACES
                .into_iter()
                .filter(|it| self.intact.contains(&(node, *it)))
            {
                faults.extend([Step::Damage(node, trace), Step::Rebuild(node, trace)]);
            }
        }
        steps.extend(faults.into_iter().filter(|_| self.faults < Self::FAULTS));
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Arrange => return arrange(&mut self.table),
            Step::Backfill(node) => return self.backfill(node),
            Step::Repair(node) => return self.repair(node),
            Step::Remove(node) => {
                let (before, accept_loss) = (self.surviving(), false);
                self.table.execute(&Command::Remove { node, accept_loss });
                let members = self.table.members();
                self.intact
                    .retain(|(holder, _)| members.contains_key(holder));
                self.has_dropped_last_copy |= self.surviving() != before;
                return;
            }
            Step::Damage(node, trace) => {
                self.intact.remove(&(node, trace));
                self.holes.insert((node, trace));
            }
            Step::Rebuild(node, trace) => {
                self.intact.remove(&(node, trace));
                self.unverified.insert(node);
            }
            Step::Lose(node) => _ = self.table.execute(&Command::Health(node, Health::Lost)),
            Step::Return(node) => _ = self.table.execute(&Command::Health(node, Health::Up)),
            Step::Leave(node) => _ = self.table.execute(&Command::Leave(node)),
        }
        self.faults += 1;
    }
}

/// The state of the scenario in which the holders of a ledger lose their logs. The ledger has one acknowledged entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Logs {
    table: Table,
    /// The holders that have lost the entry.
    lost: BTreeSet<NodeId>,
    /// Whether the holder that has answered the successor's fence had the entry, and whether any holder had it.
    answer: Option<(bool, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LogStep {
    /// The member starts with an empty log.
    LoseLog(NodeId),
    AnswerFence(NodeId),
}

impl Logs {
    const LEDGER: LedgerId = LedgerId(1);
    const HOLDERS: [NodeId; 2] = [NodeId(1), NodeId(2)];
}

impl Scenario for Logs {
    type Step = LogStep;

    const NAME: &'static str = "logs are damaged";
    const FAULTS: u8 = 2;
    const ALWAYS: &'static [Condition<Self>] =
        &[("a successor reads every entry that a holder has", |all| {
            all.answer != Some((false, true))
        })];
    const SOMETIMES: &'static [Condition<Self>] =
        &[("a ledger without a copy is given up", |all| {
            all.answer == Some((false, false))
        })];

    fn initial() -> Self {
        Logs {
            table: settled(),
            lost: BTreeSet::new(),
            answer: None,
        }
    }

    fn steps(&self) -> Vec<LogStep> {
        let lost_before = |node| match self.lost.contains(&node) {
            true => self.table.view().next,
            false => LedgerId(0),
        };
        let mut steps = Vec::new();
        for node in Logs::HOLDERS.into_iter().filter(|_| self.answer.is_none()) {
            steps.extend((!self.lost.contains(&node)).then_some(LogStep::LoseLog(node)));
            let may_answer = self.table.may_answer_fence(node, Logs::LEDGER, lost_before);
            steps.extend(may_answer.then_some(LogStep::AnswerFence(node)));
        }
        steps
    }

    fn take(&mut self, step: LogStep) {
        match step {
            LogStep::LoseLog(node) => {
                self.lost.insert(node);
                self.table.execute(&Command::Started(node));
            }
            LogStep::AnswerFence(node) => {
                let has_copy = self.lost.len() < Logs::HOLDERS.len();
                self.answer = Some((!self.lost.contains(&node), has_copy));
            }
        }
    }
}
