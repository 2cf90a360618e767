//! The payloads that any node has committed, against which states and reads are checked.

use super::{Op, Register};
use crate::Result;
use quorate_machine::NodeId;
use quorate_replicated::{Consensus, Index, Payload, Replicated};
use std::collections::BTreeMap;

pub(super) struct History {
    /// The committed payloads, from index 1.
    payloads: Vec<Payload<Op>>,
    /// The replicated state at each index, from 0.
    states: Vec<Replicated<Register>>,
    /// For each read, the highest committed index when it was submitted.
    reads: BTreeMap<u64, Index>,
}

impl History {
    pub(super) fn new(genesis: Replicated<Register>) -> Self {
        History {
            payloads: Vec::new(),
            states: vec![genesis],
            reads: BTreeMap::new(),
        }
    }

    pub(super) fn read_submitted(&mut self, read: u64) {
        self.reads.insert(read, Index(self.payloads.len() as u64));
    }

    /// Checks that a read is answered from a state that has everything that was committed when it was submitted.
    pub(super) fn read_answered(&self, read: u64, at: Index) -> Result {
        let failure = match self.reads.get(&read) {
            Some(floor) if at >= *floor => return Ok(()),
            Some(floor) => {
                format!("read {read}, submitted when {floor} was committed, is answered at {at}")
            }
            None => format!("read {read} was never submitted"),
        };
        Err(failure.into())
    }

    /// Records the payloads that a node is the first to commit, and compares its others and its state.
    pub(super) fn observe(&mut self, id: NodeId, machine: &impl Consensus<Register>) -> Result {
        let base = machine.snapshot().map_or(0, |snapshot| snapshot.at.index.0);
        let commit = machine.commit();
        if base > self.payloads.len() as u64 {
            return Err(
                format!("the snapshot of {id} covers entries that no node has committed").into(),
            );
        }
        for index in (base + 1..=commit.0).map(Index) {
            let payload = machine.payload(index);
            let payload = payload.ok_or_else(|| format!("{id} has no payload for {index}"))?;
            match self.payloads.get(index.0 as usize - 1) {
                Some(first) if first == payload => {}
                Some(first) => {
                    return Err(format!(
                        "state-machine safety: at {index} {id} commits {payload:?}, where {first:?} was"
                    )
                    .into());
                }
                None => {
                    let mut state = self.states[self.payloads.len()].clone();
                    state.execute(index, payload);
                    self.states.push(state);
                    self.payloads.push(payload.clone());
                }
            }
        }
        if self.states.get(commit.0 as usize) != Some(machine.replicated()) {
            return Err(
                format!("the state of {id} is not the result of the log up to {commit}").into(),
            );
        }
        Ok(())
    }
}
