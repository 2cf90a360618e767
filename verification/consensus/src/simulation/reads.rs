//! Checks the place of each answer to a read among the outputs that its node has released.
//!
//! An application may keep a copy of the state that it updates from the outputs. When it sees the answer to a read, or the
//! confirmation of a read index, that copy must already have the writes that the read reflects.

use super::Ledger;
use crate::properties::READ_ORDER;
use quorate_replicated::{Index, Outcome, Output};
use quorate_simulator::Violation;
use std::collections::BTreeMap;

/// The reads and the released writes of one run.
pub(super) struct ReadOrder {
    /// For each node, the index of the last write or snapshot that it has output since its start.
    seen: Vec<Index>,
    /// The index of each write that any node has output as applied, by its place in the ledger.
    writes: BTreeMap<u64, Index>,
    /// The index of the latest such write when each read was first submitted, by the read's id.
    floors: BTreeMap<u64, Index>,
}

impl ReadOrder {
    pub(super) fn new(nodes: usize) -> Self {
        ReadOrder {
            seen: vec![Index(0); nodes],
            writes: BTreeMap::new(),
            floors: BTreeMap::new(),
        }
    }

    pub(super) fn started(&mut self, node: usize) {
        self.seen[node] = Index(0);
    }

    pub(super) fn submitted(&mut self, id: u64) {
        let latest = self.writes.values().next_back().copied();
        self.floors.entry(id).or_insert(latest.unwrap_or_default());
    }

    pub(super) fn released(
        &mut self,
        node: usize,
        output: &Output<Ledger>,
    ) -> Result<(), Violation> {
        let needed = match output {
            Output::Applied {
                index,
                outcome: Outcome::Applied(entries),
                ..
            } => {
                self.writes.insert(entries.version, *index);
                self.seen[node] = *index;
                return Ok(());
            }
            Output::Installed { at, .. } => {
                self.seen[node] = at.index;
                return Ok(());
            }
            Output::Answered { response, .. } if response.version > 0 => {
                self.writes.get(&response.version)
            }
            Output::Confirmed { id } => self.floors.get(id),
            _ => return Ok(()),
        };
        let seen = self.seen[node];
        Violation::unless(needed.is_some_and(|it| *it <= seen), READ_ORDER, || {
            format!(
                "n{} outputs {output:?} after the entry {seen}, and needs {needed:?}",
                node + 1
            )
        })
    }
}
