//! What an observer outside knows: everything that was ever true, which no node may contradict.

use super::{Member, Node, Op, Register, Result};
use quorate_machine::NodeId;
use quorate_raft::invariants::{self, History};
use quorate_raft::{Index, Log, Payload, Replicated};
use std::collections::BTreeMap;

/// The history of a group.
pub(crate) struct Ghost {
    past: History<Op>,
    /// The replicated state after each committed entry; first the one before any.
    states: Vec<Replicated<Register>>,
    /// How much was committed anywhere when a read was asked for.
    reads: BTreeMap<u64, Index>,
}

impl Ghost {
    pub(crate) fn new(founders: &[NodeId]) -> Self {
        Ghost {
            past: History::new(founders.iter().copied()),
            states: vec![Replicated::new(Register::default())],
            reads: BTreeMap::new(),
        }
    }

    pub(crate) fn asked(&mut self, read: u64) {
        self.reads.insert(read, self.past.commit());
    }

    /// A read is linearizable if the state that answers it has all that was committed anywhere when
    /// it was asked.
    pub(crate) fn answered(&self, read: u64, by: &Member) -> Result {
        match self.reads.get(&read) {
            Some(floor) if by.commit() >= *floor => Ok(()),
            Some(floor) => Err(format!(
                "read {read}, asked when {floor} was committed, is answered at {}",
                by.commit()
            )),
            None => Err(format!("read {read} was never asked")),
        }
    }

    /// Notes what `id` has done and compares it with what was known.
    pub(crate) fn observe(&mut self, id: NodeId, raft: &Member) -> Result {
        self.past
            .check(id, raft, Index(0))
            .map_err(|found| found.to_string())?;
        self.past.record(id, raft);
        while self.states.len() <= self.past.committed().len() {
            self.apply_next();
        }
        let commit = raft.commit();
        if self.states.get(commit.0 as usize) != Some(raft.replicated()) {
            return Err(format!("{id} has applied {commit} to another state"));
        }
        Ok(())
    }

    fn apply_next(&mut self) {
        let index = Index(self.states.len() as u64);
        let entry = &self.past.committed()[self.states.len() - 1].entry;
        let mut state = self.states[self.states.len() - 1].clone();
        match &entry.payload {
            Payload::Noop => {}
            Payload::Members(members) => {
                state.change_members(index, members.clone());
            }
            Payload::Open { limit, .. } => drop(state.open(index, *limit)),
            Payload::Write {
                session,
                sequence,
                command,
            } => drop(state.write(index, *session, *sequence, command)),
        }
        self.states.push(state);
    }

    /// The properties of the group as a whole.
    pub(crate) fn check(&self, nodes: &BTreeMap<NodeId, Node>) -> Result {
        let up: Vec<&Member> = nodes.values().filter_map(Node::raft).collect();
        if !invariants::election_safety(up.iter().copied()) {
            return Err("election safety: two leaders of one term".into());
        }
        let logs: Vec<&Log<_>> = up.iter().map(|raft| raft.log()).collect();
        let disks: Vec<&Log<_>> = nodes.values().map(|node| &node.durable().log).collect();
        let all: Vec<&Log<_>> = logs.into_iter().chain(disks.iter().copied()).collect();
        for (slot, a) in all.iter().enumerate() {
            if !all[slot + 1..]
                .iter()
                .all(|b| invariants::log_matching(a, b))
            {
                return Err("log matching: same position, different entries".into());
            }
        }
        for (slot, a) in up.iter().enumerate() {
            let mut others = up[slot + 1..].iter();
            if !others.all(|b| invariants::state_machine_safety(a, b)) {
                return Err("state machine safety: different entries committed".into());
            }
        }
        let mut running = nodes
            .iter()
            .filter_map(|(id, node)| Some((*id, node.raft()?)));
        let complete =
            running.try_for_each(|(id, raft)| self.past.check_leader(id, raft, Index(0)));
        let disk = |id| nodes.get(&id).map(|node| &node.durable().log);
        complete
            .and(self.past.check_disks(disk, Index(0)))
            .map_err(|found| found.to_string())
    }
}
