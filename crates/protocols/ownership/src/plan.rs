//! Planning: the homes and ledgers that the table should have, given the health of its members.

use crate::{Arrangement, Health, Slot, Slots, Table};
use quorate_ledger::Ledger;
use quorate_machine::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

impl Table {
    /// The change that gives every slot a ledger on members that are up; `None` if nothing has to change. As few slots
    /// as possible get a new home, and a ledger that is still right stays open.
    pub fn plan(&self) -> Option<Arrangement> {
        let homes = self.balanced_homes();
        let mut wanted = BTreeMap::<(NodeId, Vec<NodeId>), Slots>::new();
        for (slot, home) in self.slots().zip(&homes) {
            if let Some(placement) = self.placement(slot, *home) {
                wanted.entry(placement).or_default().insert(slot);
            }
        }
        let ledger = |((owner, holders), slots)| Ledger::new(owner, holders, slots);
        let mut open: Vec<Ledger> = wanted.into_iter().map(ledger).collect();
        let mut close = Vec::new();
        for (id, existing) in self.view.open() {
            match open.iter().position(|wanted| wanted == existing) {
                Some(at) => drop(open.remove(at)),
                None => close.push(id),
            }
        }
        let homes = self.slots().zip(homes);
        let homes: Vec<_> = homes
            .filter(|(slot, home)| self.home(*slot) != Some(*home))
            .collect();
        let is_unchanged = homes.is_empty() && close.is_empty() && open.is_empty();
        (!is_unchanged).then_some(Arrangement {
            next: self.view.next,
            homes,
            close,
            open,
        })
    }

    /// The members that should have the sealed traces of a slot. Fewer than the copies if the cluster is too small.
    pub fn targets(&self, slot: Slot) -> Vec<NodeId> {
        let Some(home) = self.home(slot) else {
            return Vec::new();
        };
        let present = self.ring(home);
        let present = present.filter(|node| self.health(*node) != Some(Health::Lost));
        self.spread(present).take(self.copies.into()).collect()
    }

    /// The health of a member.
    pub fn health(&self, node: NodeId) -> Option<Health> {
        self.members.get(&node).map(|member| member.health)
    }

    /// The owner and the sorted holders for a slot; `None` if fewer members are up than there are copies.
    fn placement(&self, slot: Slot, home: NodeId) -> Option<(NodeId, Vec<NodeId>)> {
        let leaving = self.members.iter().filter(|(_, member)| member.is_leaving);
        let is_up = |node: &NodeId| self.health(*node) == Some(Health::Up);
        let leaving = leaving.map(|(node, _)| *node).filter(is_up);
        let mut up = self.spread(self.ring(home).filter(is_up)).chain(leaving);
        let mut holders: Vec<NodeId> = up.by_ref().take(self.copies.into()).collect();
        if holders.len() < usize::from(self.copies) {
            return None;
        }
        let owner = *holders.first()?;
        if !holders.iter().any(|node| self.is_complete(slot, *node)) {
            holders.extend(up.find(|node| self.is_complete(slot, *node)));
        }
        holders.sort_unstable();
        Some((owner, holders))
    }

    /// Homes whose numbers of slots differ by one at most. Only slots that a member has too many of move.
    fn balanced_homes(&self) -> Vec<NodeId> {
        let mut homes = self.homes.clone();
        let share_of = |node: NodeId| self.homes.iter().filter(|home| **home == node).count();
        let mut members: Vec<NodeId> = self.staying().collect();
        if members.is_empty() {
            return homes;
        }
        // The members that have most keep the slots that are left over.
        members.sort_by_cached_key(|node| Reverse(share_of(*node)));
        let (share, rest) = (homes.len() / members.len(), homes.len() % members.len());
        let quota = |(rank, node): (usize, &NodeId)| (*node, share + usize::from(rank < rest));
        let mut room: BTreeMap<NodeId, usize> = members.iter().enumerate().map(quota).collect();
        let mut moving = Vec::new();
        for (slot, home) in homes.iter().enumerate() {
            match room.get_mut(home) {
                Some(room @ 1..) => *room -= 1,
                _ => moving.push(slot),
            }
        }
        let places = room
            .into_iter()
            .flat_map(|(node, room)| std::iter::repeat_n(node, room));
        for (slot, node) in moving.into_iter().zip(places) {
            homes[slot] = node;
        }
        homes
    }
}
