//! Transactions, and the check of the members' stores.
//!
//! A store has no second copy. So the search notes which stores its faults have hit, and excuses only those.

use super::{Workload, id, text};
use crate::deployment::Hit;
use crate::world::Node;
use fastrand::Rng;
use quorate::NodeId;
use quorate_kv::ClientError;
use quorate_transactions::{Action, Mode, Operation, Outcome, Share};
use std::collections::{BTreeMap, BTreeSet};

/// The groups of the record log that have the votes and the store's latest changes.
const GROUPS: [u64; 2] = [4, 5];

/// The folder of the store.
const FOLDER: &str = "store-5";

#[derive(Default)]
pub(super) struct Stores {
    /// The transactions, by the key that each writes.
    transactions: BTreeMap<String, Transaction>,
    /// The members whose stores may be unreadable. A store that can be read must still have its keys.
    hit: BTreeSet<Node>,
    /// The members whose stores may have lost any key.
    gone: BTreeSet<Node>,
    /// Whether the members have changed while a majority lacked their stores. The manual admits that this stops all transactions.
    are_stopped: bool,
    /// The member whose keys the operator is moving.
    leaving: Option<Node>,
}

struct Transaction {
    participants: [Node; 2],
    coordinator: Node,
    /// `None` if the outcome is unknown.
    has_committed: Option<bool>,
    /// Whether a check has found both stores in agreement with the outcome.
    is_confirmed: bool,
}

impl Stores {
    pub(super) fn admit(&mut self, node: Node, hit: &Hit) {
        let has_records = |groups: &BTreeSet<u64>| GROUPS.iter().any(|it| groups.contains(it));
        if hit.touches(FOLDER) || hit.groups.as_ref().is_none_or(has_records) {
            self.hit.insert(node);
        }
        if hit.entry.as_os_str().is_empty() {
            self.gone.insert(node);
        }
    }

    /// Compares the keys that were read from some members with the outcomes.
    fn compare(&mut self, keys: &BTreeMap<Node, BTreeSet<String>>) -> Result<(), String> {
        for (key, transaction) in &mut self.transactions {
            let Transaction {
                participants,
                coordinator,
                has_committed,
                ..
            } = *transaction;
            // The loss of a vote or of a decision may leave the others in doubt, but cannot commit an aborted transaction.
            let is_hit = participants
                .iter()
                .chain([&coordinator])
                .any(|it| self.hit.contains(it));
            if (is_hit || self.are_stopped)
                && !transaction.is_confirmed
                && has_committed != Some(false)
            {
                continue;
            }
            let found = participants.map(|node| Some(keys.get(&node)?.contains(key)));
            let expected = has_committed.or(found[0]).or(found[1]);
            if found.iter().any(|it| it.is_some() && *it != expected) {
                let members = participants.map(id);
                return Err(format!(
                    "key {key} is at members {members:?}: {found:?}; committed: {has_committed:?}"
                ));
            }
            transaction.is_confirmed |= expected == Some(true);
        }
        Ok(())
    }
}

impl Workload {
    /// Whether a fault may have destroyed the member's store or its votes.
    pub(in crate::members) fn is_store_hit(&self, node: Node) -> bool {
        self.records().stores.hit.contains(&node)
    }

    pub(super) fn transact(&self, rng: &mut Rng) -> Result<(), String> {
        let mut nodes = [self.world.nodes(), self.world.lost()].concat();
        rng.shuffle(&mut nodes);
        let participants = [nodes[0], nodes[1]];
        if self
            .records()
            .stores
            .leaving
            .is_some_and(|it| participants.contains(&it))
        {
            return Ok(());
        }
        let mode = [Mode::Blocking, Mode::NonBlocking][rng.usize(0..2)];
        self.commit(participants, nodes[rng.usize(0..nodes.len())], mode)
    }

    /// Requires a commit, if a majority of the members runs with intact stores.
    pub(super) fn commit_if_possible(&self) -> Result<(), String> {
        let members = self.world.nodes().len() + self.world.lost().len();
        let intact = Vec::from_iter(
            self.world
                .nodes()
                .into_iter()
                .filter(|it| !self.is_store_hit(*it)),
        );
        let are_stopped = self.records().stores.are_stopped;
        match intact.len() > members / 2 && !are_stopped {
            true => self.commit([intact[0], intact[1]], intact[0], Mode::NonBlocking),
            false => Ok(()),
        }
    }

    fn commit(&self, participants: [Node; 2], coordinator: Node, mode: Mode) -> Result<(), String> {
        let key = self.fresh_number().to_string();
        let shares = participants.map(|node| Share {
            member: NodeId(id(node)),
            operations: vec![Operation::put(key.clone(), "x")],
        });
        let result = self.request("transaction", async {
            let transactions = &self.clients().transactions;
            let id = transactions.new_id(Some(NodeId(id(coordinator)))).await?;
            transactions.run(id, &shares, mode).await
        });
        let has_committed = match &result {
            Err(ClientError::Unknown { .. }) => None,
            other => Some(matches!(other, Ok(Outcome::Committed))),
        };
        let transaction = Transaction {
            participants,
            coordinator,
            has_committed,
            is_confirmed: false,
        };
        self.records().stores.transactions.insert(key, transaction);
        match result {
            Ok(Outcome::Committed) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    fn list_store(&self, node: Node) -> Result<BTreeSet<String>, String> {
        let items = self
            .runtime
            .block_on(self.clients().transactions.list(NodeId(id(node))));
        let items = items.map_err(|error| error.to_string())?;
        Ok(items.iter().map(|(key, _)| text(key)).collect())
    }

    pub(in crate::members) fn is_any_store_hit(&self) -> bool {
        !self.records().stores.hit.is_empty()
    }

    /// Keeps the clients from writing to a member's store, or ends that. Returns whether the store has keys for certain.
    pub(in crate::members) fn reserve_store(&self, node: Option<Node>) -> bool {
        let stores = &mut self.records().stores;
        stores.leaving = node;
        let has_key = |it: &Transaction| {
            it.is_confirmed && node.is_some_and(|node| it.participants.contains(&node))
        };
        stores.transactions.values().any(has_key)
    }

    /// Moves all keys of one store to another one, as the manual says before a removal.
    pub(in crate::members) fn move_keys(&self, from: Node, to: Node) -> Result<(), String> {
        let keys = self.list_store(from)?;
        let share = |node, operation: fn(String) -> Operation| Share {
            member: NodeId(id(node)),
            operations: keys.iter().cloned().map(operation).collect(),
        };
        let shares = [
            share(from, |key| Action::Delete.on(key)),
            share(to, |key| Operation::put(key, "x")),
        ];
        let result = self.request("move of keys", async {
            let transactions = &self.clients().transactions;
            transactions
                .run(transactions.new_id(None).await?, &shares, Mode::Blocking)
                .await
        });
        match result {
            Ok(Outcome::Committed) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Records that the keys of `from` are at `heir` now. Without an heir, they may be at either store.
    pub(in crate::members) fn record_move(&self, from: Node, heir: Option<Node>) {
        let stores = &mut self.records().stores;
        let Some(heir) = heir else {
            stores.gone.insert(from);
            return;
        };
        for transaction in stores.transactions.values_mut() {
            for participant in transaction
                .participants
                .iter_mut()
                .filter(|it| **it == from)
            {
                (*participant, transaction.is_confirmed) = (heir, false);
            }
        }
    }

    /// Records a change of the members, which were `before`.
    pub(in crate::members) fn record_change(&self, before: &[Node]) {
        let stores = &mut self.records().stores;
        stores.are_stopped |=
            2 * before.iter().filter(|it| stores.hit.contains(it)).count() >= before.len();
    }

    pub(super) fn compare_stores(&self) -> Result<(), String> {
        let gone = self.records().stores.gone.clone();
        let mut keys = BTreeMap::new();
        for node in self
            .world
            .nodes()
            .into_iter()
            .filter(|it| !gone.contains(it))
        {
            match self.list_store(node) {
                Ok(found) => drop(keys.insert(node, found)),
                Err(_) if self.is_store_hit(node) => self
                    .world
                    .count("damage", "a check lacks a store that was hit"),
                Err(error) => {
                    return Err(format!(
                        "no fault has hit the store of member {}, but: {error}",
                        id(node)
                    ));
                }
            }
        }
        self.records().stores.compare(&keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_excuses_only_the_transactions_of_the_store_that_it_has_hit() {
        let is_excused = |node, group| {
            let mut stores = Stores::default();
            let committed = Transaction {
                participants: [0, 1],
                coordinator: 0,
                has_committed: Some(true),
                is_confirmed: false,
            };
            stores.transactions.insert("key".to_owned(), committed);
            let (entry, groups) = ("segments/1.raftlog".into(), Some([group].into()));
            stores.admit(node, &Hit { entry, groups });
            stores.compare(&[(0, BTreeSet::new())].into()).is_ok()
        };
        assert!(is_excused(1, 4));
        assert!(!is_excused(1, 1) && !is_excused(2, 4));
    }
}
