//! The configuration, fixed while a node runs.

use quorate_machine::{NodeId, Ticks};
use quorate_paxos as paxos;
use std::collections::BTreeSet;

/// The number of epochs reserved for the time between two membership changes. Each restart of a coordinator can use one
/// epoch, so a coordinator must restart fewer than `EPOCHS_APART` times between two changes.
const EPOCHS_APART: u64 = 1_000_000;

/// Returns a lower bound for epochs: every transaction that begins after `changes` membership changes has a higher epoch.
///
/// Property: *transaction ids increase and are never reused*.
pub fn epochs_above(changes: u64) -> u64 {
    changes.saturating_mul(EPOCHS_APART)
}

/// The configuration of one node. All members must use the same values, except for their own ids.
///
/// Properties: *timers have the configured durations*; *Begin is rejected exactly if invalid or busy, without effect*;
/// *a participant votes as its resource does, unless settled or full*.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// All nodes that can be coordinators or participants, including this one, in ascending order and without
    /// duplicates.
    pub members: Vec<NodeId>,
    /// The number of membership changes so far. If it is not zero, a transaction may involve former members.
    pub changes: u64,
    /// Whether members can be removed, which [`Config::after_changes`] sets. The abort of a blocking transaction is then
    /// reported only once a majority has stored it.
    pub is_removable: bool,
    /// How long a coordinator waits for votes.
    pub vote_ticks: Ticks,
    /// How long a participant that knows the decision waits before it repeats its acknowledgement to the coordinator,
    /// or repeats the decision to its resource.
    pub repeat_ticks: Ticks,
    /// How long an uncertain participant waits before it asks for the decision, or proposes to abort a non-blocking
    /// transaction. Set this above `vote_ticks`. Otherwise an early inquiry can reach a participant that is still
    /// preparing, which then aborts the transaction.
    pub patience_ticks: Ticks,
    /// The maximum number of open transactions at this coordinator. Further ones are rejected as busy.
    pub max_coordinated: usize,
    /// The maximum number of transactions in which this node participates at once. It votes no on further ones.
    pub max_joined: usize,
    /// The maximum number of participants in a transaction.
    pub max_participants: usize,
    /// How many committed transactions a coordinator remembers after all their participants have acknowledged them. The
    /// coordinator uses them to answer callers that ask for the outcome or repeat a request.
    pub remembered: usize,
    /// The configuration of the consensus that decides non-blocking transactions.
    pub consensus: paxos::Config,
}

impl Config {
    /// Returns a configuration for production, which assumes ticks of about 10 ms.
    pub fn new(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Config {
            id,
            consensus: paxos::Config::new(id, members.iter().copied()),
            members,
            changes: 0,
            is_removable: false,
            vote_ticks: 100..=150,
            repeat_ticks: 50..=150,
            patience_ticks: 200..=300,
            max_coordinated: 16 * 1024,
            max_joined: 64 * 1024,
            max_participants: 64,
            remembered: 16 * 1024,
        }
    }

    /// Returns this configuration for members that can change, and have changed `changes` times. Call it for the first
    /// members too, with 0.
    #[must_use]
    pub fn after_changes(self, changes: u64) -> Self {
        Config {
            changes,
            is_removable: true,
            consensus: self.consensus.after_changes(changes),
            ..self
        }
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.members.contains(&node)
    }

    /// Returns the participants that are still members.
    pub(crate) fn remaining_members(&self, participants: &[NodeId]) -> BTreeSet<NodeId> {
        let participants = participants.iter().copied();
        participants.filter(|node| self.is_member(*node)).collect()
    }

    /// Returns whether `node` can be a transaction's coordinator. After a membership change, every node id is accepted,
    /// because the coordinator may be a former member.
    pub(crate) fn may_have_coordinated(&self, node: NodeId) -> bool {
        self.changes > 0 || self.is_member(node)
    }

    /// Returns whether `participants` lists between 1 and `max_participants` members, in strictly ascending order.
    pub(crate) fn are_valid_participants(&self, participants: &[NodeId]) -> bool {
        !participants.is_empty()
            && participants.len() <= self.max_participants
            && participants.windows(2).all(|pair| pair[0] < pair[1])
            && participants.iter().all(|node| self.is_member(*node))
    }
}
