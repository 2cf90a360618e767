//! Zones: groups of members that may fail together. The copies of a slot are in different ones where that is possible.

use crate::{Period, Refusal, Response, Slot, Slots, Table};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet};

impl Table {
    /// The zone of a member. Members without one count as one further zone.
    pub fn zone(&self, node: NodeId) -> Option<&str> {
        self.zones.get(&node).map(String::as_str)
    }

    /// Whether any member has a zone.
    pub fn has_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// The slots of which some traces have all their copies, but in fewer zones than the members would allow, or in one.
    pub fn slots_sharing_a_zone(&self) -> Slots {
        let count = |nodes: &mut dyn Iterator<Item = NodeId>| {
            BTreeSet::from_iter(nodes.map(|node| self.zone(node))).len()
        };
        let copies = usize::from(self.copies);
        let wanted = count(&mut self.staying()).max(2).min(copies);
        let is_narrow = |period: &Period| {
            period.holders.len() >= copies && count(&mut period.holders.iter().copied()) < wanted
        };
        let shares = |slot: &Slot| self.has_zones() && self.history(*slot).iter().any(is_narrow);
        self.slots().filter(shares).collect()
    }

    pub(crate) fn set_zone(
        &mut self,
        node: NodeId,
        zone: Option<&str>,
    ) -> Result<Response, Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Refusal::NoMember(node));
        }
        match zone {
            Some(zone) => self.zones.insert(node, zone.to_owned()),
            None => self.zones.remove(&node),
        };
        Ok(Response::Done)
    }

    /// The staying members, beginning with `home`. The zones alternate, so that each member follows about one other.
    pub(crate) fn ring(&self, home: NodeId) -> impl Iterator<Item = NodeId> {
        let mut ring = self.ranked(self.staying());
        ring.sort_by_key(|(rank, node)| (*rank, self.zone(*node)));
        let position =
            |is_start: &dyn Fn(NodeId) -> bool| ring.iter().position(|it| is_start(it.1));
        let start = position(&|node| node == home).or_else(|| position(&|node| node > home));
        ring.rotate_left(start.unwrap_or(0));
        ring.into_iter().map(|(_, node)| node)
    }

    /// Reorders `nodes` so that the first of each zone come before the second of any.
    pub(crate) fn spread(
        &self,
        nodes: impl Iterator<Item = NodeId>,
    ) -> impl Iterator<Item = NodeId> {
        let mut ranked = self.ranked(nodes);
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, node)| node)
    }

    /// Each node with the number of earlier ones in its zone.
    fn ranked(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<(usize, NodeId)> {
        let mut counts = BTreeMap::<Option<&str>, usize>::new();
        let rank = |node| {
            if !self.has_zones() {
                return (0, node);
            }
            let count = counts.entry(self.zone(node)).or_default();
            *count += 1;
            (*count - 1, node)
        };
        nodes.map(rank).collect()
    }
}

/// The zones follow the rest of a snapshot, and only if there are any.
#[cfg(feature = "wire")]
impl quorate_wire::Wire for Table {
    fn encode(&self, out: &mut quorate_wire::BytesMut) {
        quorate_wire::encode_serde(self, out);
        if self.has_zones() {
            quorate_wire::encode_serde(&self.zones, out);
        }
    }

    fn decode(bytes: quorate_wire::Bytes) -> Result<Self, quorate_wire::Malformed> {
        quorate_wire::decode_serde(&bytes).or_else(|_| {
            let (mut table, zones): (Table, _) = quorate_wire::decode_serde(&bytes)?;
            table.zones = zones;
            Ok(table)
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Command, Health, Table};
    use quorate_machine::NodeId;

    /// Six members, of which consecutive ones share a zone.
    fn three_zones() -> Table {
        let mut table = Table::default();
        table.execute(&Command::Found {
            slots: 6,
            copies: 2,
        });
        for (id, zone) in (1..).zip(["a", "a", "b", "b", "c", "c"]) {
            if id > 1 {
                table.execute(&Command::Register { token: id.into() });
            }
            table.execute(&Command::Health(NodeId(id), Health::Up));
            table.execute(&Command::Zone(NodeId(id), Some(zone.to_owned())));
        }
        table.execute(&Command::Arrange(table.plan().unwrap()));
        table
    }

    #[test]
    fn copies_are_balanced_and_in_different_zones_while_members_are_lost() {
        let mut table = three_zones();
        let all = Vec::from_iter(table.slots().flat_map(|slot| table.targets(slot)));
        assert!((1..=6).all(|id| all.iter().filter(|node| node.0 == id).count() == 2));
        for lost in [3, 5, 4] {
            table.execute(&Command::Health(NodeId(lost), Health::Lost));
            for slot in table.slots() {
                let targets = table.targets(slot);
                assert_ne!(table.zone(targets[0]), table.zone(targets[1]));
            }
            for ledger in table.plan().unwrap().open {
                assert!(
                    ledger
                        .holders
                        .iter()
                        .any(|it| table.zone(*it) != table.zone(ledger.owner))
                );
            }
        }
    }

    #[cfg(feature = "wire")]
    #[test]
    fn a_snapshot_keeps_the_zones() {
        use quorate_wire::{BytesMut, Wire};
        let (table, mut bytes) = (three_zones(), BytesMut::new());
        table.encode(&mut bytes);
        assert_eq!(Table::decode(bytes.freeze()), Ok(table));
    }
}
