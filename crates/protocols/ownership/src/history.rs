//! Which members have the sealed traces of each slot, and what a member still has to copy.

use crate::copies::Shortfall;
use crate::{Gap, Health, Refusal, Response, Slot, Slots, Table};
use quorate_ledger::{Kind, LedgerId};
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};

/// A history with more periods is shortened, at the price of copying some traces again.
const PERIODS_MAX: usize = 32;

/// A range of a slot's ledgers, up to the next period.
///
/// Each holder's store has the revisions that were sealed in these ledgers. Revisions that not all holders had stored
/// when a ledger was closed are an exception: they count for the ledger that adopts them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Period {
    /// The first ledger.
    pub from: LedgerId,
    /// The members that have the revisions, in ascending order.
    pub holders: Vec<NodeId>,
}

/// Members that together have the sealed traces of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cover {
    /// The members to ask. A trace can be on several of them; the highest revision has all its spans.
    pub nodes: Vec<NodeId>,
    /// Whether they have every period. If not, no usable member has some period.
    pub is_whole: bool,
}

/// The periods of a slot, in ascending order. The first begins with ledger 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct History(Vec<Period>);

impl History {
    pub(crate) fn of(first: NodeId) -> Self {
        let mut history = History(Vec::new());
        history.begin(LedgerId(0), &[first]);
        history
    }

    /// Begins the period of a new ledger.
    pub(crate) fn begin(&mut self, ledger: LedgerId, holders: &[NodeId]) {
        self.0.push(Period {
            from: ledger,
            holders: holders.to_vec(),
        });
        self.normalise();
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        for period in &mut self.0 {
            period.holders.retain(|holder| *holder != node);
        }
        // The traces of a period without holders are lost. Its range goes to a neighbour.
        self.0.retain(|period| !period.holders.is_empty());
        self.normalise();
    }

    /// Adds `node` to the holders of the ledgers from `from` to before `before`.
    fn fill(&mut self, node: NodeId, from: LedgerId, before: LedgerId) {
        self.split(from);
        self.split(before);
        let periods = self.0.iter_mut();
        for period in periods.filter(|period| (from..before).contains(&period.from)) {
            if let Err(at) = period.holders.binary_search(&node) {
                period.holders.insert(at, node);
            }
        }
        self.normalise();
    }

    /// Lets a period begin at `ledger`.
    fn split(&mut self, ledger: LedgerId) {
        if let Err(at @ 1..) = self.0.binary_search_by_key(&ledger, |period| period.from) {
            let holders = self.0[at - 1].holders.clone();
            let from = ledger;
            self.0.insert(at, Period { from, holders });
        }
    }

    fn normalise(&mut self) {
        self.0
            .dedup_by(|later, earlier| later.holders == earlier.holders);
        if let Some(first) = self.0.first_mut() {
            first.from = LedgerId(0);
        }
    }

    /// Merges two neighbouring periods, other than the last, into one with their common holders, if the history is
    /// too long. A history in which no neighbours have a common holder stays as it is.
    fn shorten(&mut self) {
        if self.0.len() <= PERIODS_MAX {
            return;
        }
        let common = |pair: &[Period]| -> Vec<NodeId> {
            let holders = pair[0].holders.iter().copied();
            holders
                .filter(|holder| pair[1].holders.contains(holder))
                .collect()
        };
        let pairs = self.0[..self.0.len() - 1].windows(2).map(common);
        let best = pairs.enumerate().max_by_key(|(_, holders)| holders.len());
        if let Some((at, holders)) = best.filter(|(_, holders)| !holders.is_empty()) {
            self.0[at].holders = holders;
            self.0.remove(at + 1);
            self.normalise();
        }
    }
}

impl Table {
    /// The periods of a slot, oldest first.
    pub fn history(&self, slot: Slot) -> &[Period] {
        let history = self.histories.get(usize::from(slot));
        history.map_or(&[], |history| &history.0)
    }

    /// Whether the store of `node` has all sealed traces of a slot.
    pub fn is_complete(&self, slot: Slot, node: NodeId) -> bool {
        let mut periods = self.history(slot).iter();
        periods.all(|period| period.holders.contains(&node))
    }

    /// The fewest copies that any sealed trace of a slot has on members for which `counts` is true.
    pub fn redundancy(&self, slot: Slot, counts: impl Fn(NodeId) -> bool) -> usize {
        let copies = |period: &Period| period.holders.iter().filter(|node| counts(**node)).count();
        self.history(slot).iter().map(copies).min().unwrap_or(0)
    }

    /// A small set of members for which `is_usable` is true and that have the sealed traces of a slot, apart from the
    /// periods that `reader` has itself. The slot's owner is preferred, because its store is written first.
    pub fn cover(
        &self,
        slot: Slot,
        reader: Option<NodeId>,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Cover {
        let owner = self.view.ledger_of(slot).map(|(_, ledger)| ledger.owner);
        let mut missing: Vec<&Period> = self.history(slot).iter().collect();
        missing.retain(|period| !reader.is_some_and(|reader| period.holders.contains(&reader)));
        let mut nodes = Vec::new();
        loop {
            let periods_of = |node: NodeId| {
                let periods = missing.iter();
                periods
                    .filter(|period| period.holders.contains(&node))
                    .count()
            };
            let holders = missing.iter().flat_map(|period| &period.holders).copied();
            let best = holders
                .filter(|node| is_usable(*node))
                .max_by_key(|node| (periods_of(*node), Some(*node) == owner));
            let Some(best) = best else {
                let is_whole = missing.is_empty();
                return Cover { nodes, is_whole };
            };
            nodes.push(best);
            missing.retain(|period| !period.holders.contains(&best));
        }
    }

    /// The parts of histories that `node` should have and lacks, and that no ledger can add to any more.
    pub fn gaps(&self, node: NodeId) -> Vec<(Gap, &[NodeId])> {
        let unadopted = self.view.pending(Kind::Sealed);
        let mut gaps = Vec::new();
        for (open, ledger) in self.view.open() {
            let slots = (ledger.slots - unadopted).iter();
            for slot in slots.filter(|slot| self.targets(*slot).contains(&node)) {
                let periods = self.history(slot);
                for (at, period) in periods.iter().enumerate() {
                    let before = periods.get(at + 1).map_or(open, |next| next.from.min(open));
                    let from = period.from;
                    if from < before && !period.holders.contains(&node) {
                        gaps.push((Gap { slot, from, before }, &period.holders[..]));
                    }
                }
            }
        }
        gaps
    }

    /// The next traces that `node` should copy: a source for which `is_usable` is true, and gaps that it can fill.
    pub fn backfill(
        &self,
        node: NodeId,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Vec<Gap>)> {
        self.measured_backfill(node, &Shortfall::default(), is_usable)
    }

    /// The slots for which the cluster still relies on `node`, as a holder of a ledger or of stored traces.
    pub fn needed_for(&self, node: NodeId) -> Slots {
        let stored = self.stored_at(node);
        let ledgers = self.view.ledgers.values();
        let held = ledgers.filter(|ledger| ledger.holders.contains(&node));
        held.fold(stored, |slots, ledger| slots | ledger.slots)
    }

    pub(crate) fn filled(&mut self, node: NodeId, gaps: &[Gap]) -> Result<Response, Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Refusal::NoMember(node));
        }
        for gap in gaps {
            if let Some(history) = self.histories.get_mut(usize::from(gap.slot)) {
                history.fill(node, gap.from, gap.before);
            }
        }
        Ok(Response::Done)
    }

    /// Forgets surplus copies, so that periods merge and leaving members become unneeded. The traces stay in those
    /// stores until they expire.
    pub(crate) fn tidy_histories(&mut self) {
        let unadopted = self.view.pending(Kind::Sealed);
        let is_up = |node: &NodeId| self.health(*node) == Some(Health::Up);
        let mut kept = Vec::new();
        for (_, ledger) in self.view.open() {
            for slot in (ledger.slots - unadopted).iter() {
                if self.history(slot).len() > 1 {
                    let targets = self.targets(slot);
                    if targets.len() == usize::from(self.copies) && targets.iter().all(is_up) {
                        kept.push((slot, targets, &ledger.holders));
                    }
                }
            }
        }
        for (slot, targets, holders) in kept {
            let history = &mut self.histories[usize::from(slot)];
            for period in &mut history.0 {
                if targets.iter().all(|node| period.holders.contains(node)) {
                    let is_kept = |node: &NodeId| targets.contains(node) || holders.contains(node);
                    period.holders.retain(is_kept);
                }
            }
            history.normalise();
        }
        self.histories.iter_mut().for_each(History::shorten);
    }
}
