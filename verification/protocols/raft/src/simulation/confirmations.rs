//! Checks that a leader without leases answers a read only after a quorum of voters has sent it something.
//!
//! A stale answer also needs a partition, an election and a write, so few runs would show the harm of a wrong count.

use super::Ledger;
use quorate_machine::NodeId;
use quorate_raft::{Members, Output, Raft, Role};
use quorate_simulator::Violation;
use std::collections::BTreeMap;

const CONFIRMED: &str = "a read waits for messages from a quorum of voters";

/// The history of one node. Its times are the numbers of messages that it had received.
#[derive(Default)]
pub(super) struct Confirmations {
    now: u64,
    /// The time of the latest message from each peer.
    heard: BTreeMap<NodeId, u64>,
    /// The time at which each read first waited at the node.
    arrivals: BTreeMap<u64, u64>,
    /// The configurations that the node has had, each with the time at which it began.
    members: Vec<(u64, Members)>,
    /// The reads that were answered in the present turn.
    answered: Vec<u64>,
}

impl Confirmations {
    pub(super) fn receives(&mut self, from: NodeId) {
        self.now += 1;
        self.heard.insert(from, self.now);
    }

    pub(super) fn stepped(&mut self, raft: &Raft<Ledger>) {
        if self.members.last().map(|(_, members)| members) != Some(raft.members()) {
            self.members.push((self.now, raft.members().clone()));
        }
        if let Role::Leader(leader) = raft.role() {
            for read in leader.all_reads() {
                self.arrivals.entry(read.id).or_insert(self.now);
            }
        }
    }

    pub(super) fn output(&mut self, output: &Output<Ledger>) {
        match output {
            Output::Answered { id, .. } | Output::Confirmed { id } => self.answered.push(*id),
            _ => {}
        }
    }

    /// Checks the answers of the node `me`. An answer can wait for a sync, so any configuration since the read's arrival counts.
    pub(super) fn turn_ended(&mut self, me: NodeId) -> Result<(), Violation> {
        for read in std::mem::take(&mut self.answered) {
            let Some(&arrival) = self.arrivals.get(&read) else {
                continue;
            };
            let is_heard = |node| node == me || self.heard.get(&node) > Some(&arrival);
            let earlier = self.members.partition_point(|(since, _)| *since < arrival);
            let since = &self.members[earlier.saturating_sub(1)..];
            let is_confirmed = since.iter().any(|(_, members)| members.decide(is_heard));
            Violation::unless(is_confirmed, CONFIRMED, || {
                let peers = self.heard.keys().filter(|peer| is_heard(**peer));
                let (peers, members) = (Vec::from_iter(peers), since.last().map(|last| &last.1));
                format!(
                    "{me} answers read {read} after messages from {peers:?}, with the members {members:?}"
                )
            })?;
        }
        Ok(())
    }
}
