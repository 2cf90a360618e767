//! The copies that the stores really have, and the removals that this allows.
//!
//! A [history](crate::Period) records which members were given a slot's traces. A store may have lost some since: its disk
//! ran short, its retention is shorter, or its files are damaged. Each member therefore reports its [`Stock`], and
//! [`Shortfall`] derives from the reports which copies do not count. Queries, the status and every removal use it.
//!
//! The reports are not in the table. All stores delete their oldest traces continually, so a store is short only in
//! comparison with another one, and that changes without any decision.
//!
//! A stock says how far back a store has deleted nothing, and in which slots it has found traces damaged or missing. An entry
//! in the table for each deletion would close ledgers continually. Also, a store that lacks its oldest hour is still the best
//! source when the other holder is gone, which a history could not express.

use crate::{Cover, Gap, Period, Slot, Slots, Table};
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Ages are rounded, and are measured at different moments.
const SLACK_SECS: u64 = 2;

/// Stores that are both limited by size delete in steps, so their ages differ by up to this part.
const UNEVENNESS: u64 = 8;

/// What a member reports of its store. Ages are independent of the difference between the members' clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Stock {
    /// The store may have deleted traces beyond this age; `None` if it has deleted none.
    pub horizon_secs: Option<u64>,
    /// No stored trace is older.
    pub oldest_secs: u64,
    /// The configured age at which traces expire.
    pub max_age_secs: u64,
    /// Whether some stored data cannot be read.
    pub is_damaged: bool,
    /// The slots in which a comparison has found traces missing that are not copied yet. Includes `holes`.
    pub missing: Slots,
    /// The slots in which the store has lost traces to damage, and has [neither got them back nor given them up](crate::repair).
    /// A member that copies such a slot takes the holes over.
    pub holes: Slots,
}

impl Stock {
    /// The assumption about a member that has never reported: it has every trace up to `max_age_secs`.
    pub fn unknown(max_age_secs: u64) -> Stock {
        Stock {
            oldest_secs: max_age_secs,
            max_age_secs,
            ..Stock::default()
        }
    }

    /// Whether the store has deleted traces before they were due.
    pub fn is_cut(&self) -> bool {
        self.horizon_secs.is_some_and(|age| age < self.max_age_secs)
    }

    /// The expected report `secs` later. A store that is limited by size would have deleted more by then.
    #[must_use]
    pub fn aged(self, secs: u64) -> Stock {
        let secs = if self.is_cut() { 0 } else { secs };
        Stock {
            horizon_secs: self.horizon_secs.map(|age| age.saturating_add(secs)),
            oldest_secs: self.oldest_secs.saturating_add(secs),
            ..self
        }
    }

    /// Whether this store has deleted traces that `other` is still meant to keep.
    pub fn is_behind(&self, other: &Stock) -> bool {
        let kept = other.oldest_secs.min(other.max_age_secs);
        let kept = match other.horizon_secs {
            Some(age) if other.is_cut() => age - age / UNEVENNESS,
            // Only this store has deleted traces, so ages that are nearly equal must not hide that.
            None if self.is_cut() && kept > 0 => kept.saturating_add(2 * SLACK_SECS),
            _ => kept,
        };
        self.horizon_secs
            .is_some_and(|age| age.saturating_add(SLACK_SECS) < kept)
    }
}

/// For each member, the slots in which its store has less than the table believes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shortfall {
    short: BTreeMap<NodeId, Slots>,
    holes: BTreeMap<NodeId, Slots>,
    /// The slots in which a member is short only because of holes.
    only_holes: BTreeMap<NodeId, Slots>,
}

impl Shortfall {
    /// Compares the reports. A member without one is taken to have what the table says.
    pub fn new(table: &Table, stocks: &BTreeMap<NodeId, Stock>) -> Shortfall {
        let mut shortfall = Shortfall::default();
        for (node, own) in stocks {
            let mut slots = if own.is_damaged {
                Slots::ALL
            } else {
                own.missing - own.holes
            };
            for (other, theirs) in stocks {
                if other != node && own.is_behind(theirs) {
                    slots = slots | table.may_have(*other);
                }
            }
            if !(slots | own.holes).is_empty() {
                let stored = table.stored_at(*node);
                shortfall.short.insert(*node, (slots | own.holes) & stored);
                shortfall.holes.insert(*node, own.holes & stored);
                shortfall.only_holes.insert(*node, own.holes - slots);
            }
        }
        shortfall
    }

    fn has_only_holes(&self, node: NodeId, slot: Slot) -> bool {
        let slots = self.only_holes.get(&node);
        slots.is_some_and(|slots| slots.contains(slot))
    }

    /// The slots in which other members wait for an answer of `node`.
    fn awaiting(&self, node: NodeId) -> Slots {
        let others = self.holes.iter().filter(|(other, _)| **other != node);
        others.fold(Slots::default(), |all, (_, slots)| all | *slots)
    }

    /// The slots in which the store of `node` is short.
    pub fn of(&self, node: NodeId) -> Slots {
        self.short.get(&node).copied().unwrap_or_default()
    }

    /// Whether the copy of `node` counts for a slot.
    pub fn counts(&self, node: NodeId, slot: Slot) -> bool {
        !self.of(node).contains(slot)
    }
}

/// A new node's claim to replace a member that has lost its disk. The node has joined at that member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    /// The member.
    pub member: NodeId,
    /// How often the member had started when the node joined.
    pub starts: u32,
}

impl Claim {
    /// The claim on a member that has started so often.
    pub fn new(member: NodeId, starts: u32) -> Claim {
        Claim { member, starts }
    }

    /// Whether the claim holds, now that the member has started so often. A later start proves that it has its disk.
    pub fn holds(&self, starts: u32, answers: bool) -> bool {
        starts == self.starts && !answers
    }
}

/// Why the removal of a member may lose data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The member has the only whole copy of some traces in these slots.
    OnlyCopy(Slots),
    /// The member's outbox may have acknowledged spans.
    Outbox,
}

impl Table {
    /// The slots whose histories list `node`.
    pub fn stored_at(&self, node: NodeId) -> Slots {
        let lists = |slot: &Slot| {
            let mut periods = self.history(*slot).iter();
            periods.any(|period| period.holders.contains(&node))
        };
        self.slots().filter(lists).collect()
    }

    /// The slots of which `node` may have traces that the cluster relies on. The histories forget a leaving member as soon
    /// as they believe that others have its traces.
    pub fn may_have(&self, node: NodeId) -> Slots {
        match self.members.get(&node) {
            Some(member) if member.is_leaving => self.slots().collect(),
            _ => self.stored_at(node),
        }
    }

    /// As [`Table::cover`], with members whose copies count. If they do not have every period, the cover is not whole,
    /// and also has the members that are short.
    pub fn measured_cover(
        &self,
        slot: Slot,
        shortfall: &Shortfall,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Cover {
        let counts = |node| is_usable(node) && shortfall.counts(node, slot);
        let whole = self.cover(slot, None, counts);
        match whole.is_whole {
            true => whole,
            false => Cover {
                is_whole: false,
                ..self.cover(slot, None, is_usable)
            },
        }
    }

    /// As [`Table::backfill`], but a gap is filled from a member that is short only if all its holders are. Otherwise the
    /// histories would forget the holder that has everything, perhaps only because it is down.
    ///
    /// A member with holes may stand in for a holder that is down, so that one damaged trace does not leave all others with one
    /// copy. The holes stay open until that holder has answered.
    pub fn measured_backfill(
        &self,
        node: NodeId,
        shortfall: &Shortfall,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Vec<Gap>)> {
        let mut by_source = BTreeMap::<NodeId, Vec<Gap>>::new();
        for (gap, holders) in self.gaps(node) {
            let counts = |holder: &NodeId| shortfall.counts(*holder, gap.slot);
            let are_all_short = !holders.iter().any(counts);
            let is_needed = !holders.iter().any(|it| counts(it) && is_usable(*it));
            let stands_in =
                |holder: &NodeId| is_needed && shortfall.has_only_holes(*holder, gap.slot);
            let is_source = |holder: &&NodeId| are_all_short || counts(holder) || stands_in(holder);
            let sources = holders.iter().filter(is_source);
            for source in sources.filter(|source| is_usable(**source)) {
                by_source.entry(*source).or_default().push(gap);
            }
        }
        by_source.into_iter().max_by_key(|(_, gaps)| gaps.len())
    }

    /// The guard of every removal that is not forced.
    pub fn removal_obstacle(
        &self,
        node: NodeId,
        shortfall: &Shortfall,
        may_have_outbox: bool,
    ) -> Option<Obstacle> {
        let relies_on_node = |slot: &Slot| {
            let is_spare = |other: &NodeId| *other != node && shortfall.counts(*other, *slot);
            let has_spare = |period: &Period| period.holders.iter().any(is_spare);
            !self.history(*slot).iter().all(has_spare)
        };
        let endangered: Slots = self.may_have(node).iter().filter(relies_on_node).collect();
        let slots = endangered | self.only_copies(node) | shortfall.awaiting(node);
        match slots.is_empty() {
            true => may_have_outbox.then_some(Obstacle::Outbox),
            false => Some(Obstacle::OnlyCopy(slots)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stock(horizon_secs: Option<u64>, oldest_secs: u64, max_age_secs: u64) -> Stock {
        Stock {
            horizon_secs,
            oldest_secs,
            max_age_secs,
            ..Stock::default()
        }
    }

    #[test]
    fn ordinary_expiry_makes_no_store_short() {
        let by_age = [stock(Some(800), 800, 800), stock(Some(890), 890, 800)];
        let by_size = [stock(Some(400), 400, 800), stock(Some(440), 440, 800)];
        for [one, other] in [by_age, by_size] {
            assert!(!one.is_behind(&other) && !other.is_behind(&one));
            assert!(!one.is_behind(&other.aged(5000)));
        }
    }

    #[test]
    fn early_expiry_or_a_shorter_retention_makes_a_store_short() {
        let whole = stock(None, 500, 800);
        assert!(stock(Some(490), 490, 800).is_behind(&whole));
        assert!(stock(Some(500), 500, 800).is_behind(&whole));
        assert!(!stock(Some(510), 510, 800).is_behind(&whole));
        assert!(stock(Some(110), 110, 100).is_behind(&whole));
        assert!(stock(Some(300), 300, 800).is_behind(&stock(Some(440), 440, 800)));
        assert!(
            !stock(None, 10, 800).is_behind(&whole),
            "it has deleted nothing"
        );
    }
}
