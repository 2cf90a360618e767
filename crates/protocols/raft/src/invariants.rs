//! The invariants of a single node and of a whole group.
//!
//! The names are those of the paper's Figure 3 and of `specs/raft`. The model checker evaluates the invariants in every
//! state, and debug builds evaluate [`node`] after every step.

mod history;

pub use history::{Committed, Contradiction, History};

use crate::{Index, Log, Members, Position, Raft, Role, StateMachine, Term};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// Checks the invariants of a single node.
pub fn node<S: StateMachine>(raft: &Raft<S>) -> Result<(), &'static str> {
    let last = raft.log().last();
    if raft.commit() > last.index {
        return Err("the commit index is within the log");
    }
    if last.term > raft.term() {
        return Err("no entry has a term above the current term");
    }
    let base = raft.log().base();
    if raft
        .snapshot()
        .map_or(Position::default(), |snapshot| snapshot.at)
        != base
    {
        return Err("the log begins after its snapshot");
    }
    if raft.commit() < base.index {
        return Err("a snapshot covers only committed entries");
    }
    if let Role::Leader(leader) = raft.role() {
        if leader.progress().iter().any(|p| p.matched > last.index) {
            return Err("no member's match index is beyond the leader's log");
        }
        if leader.progress().iter().any(|p| p.next <= p.matched) {
            return Err("acknowledged entries are not sent again");
        }
        if leader.progress().iter().any(|p| p.round > leader.round()) {
            return Err("no round is acknowledged before it began");
        }
        let asked = leader.lease().asked;
        if leader.progress().iter().any(|p| p.promised > asked) {
            return Err("no member grants a lease before the leader requests it");
        }
    }
    Ok(())
}

/// Election safety: each term has at most one leader.
pub fn election_safety<'a, S: StateMachine>(nodes: impl Iterator<Item = &'a Raft<S>>) -> bool {
    let mut leaders = BTreeMap::new();
    for (slot, raft) in nodes.enumerate().filter(|(_, raft)| raft.is_leader()) {
        if leaders.insert(raft.term(), slot).is_some() {
            return false;
        }
    }
    true
}

/// Log matching: if two logs have an entry with the same index and term, they are identical up to that entry.
pub fn log_matching<C: Clone + Eq>(a: &Log<C>, b: &Log<C>) -> bool {
    let from = both_have_after(a, b);
    let common = a.after(from).zip(b.after(from));
    let agree: Vec<(bool, bool)> = common.map(|(a, b)| (a.term == b.term, a == b)).collect();
    match agree.iter().rposition(|(same_term, _)| *same_term) {
        Some(last) => {
            let same_base = a.term_at(from) == b.term_at(from);
            same_base && agree[..=last].iter().all(|(_, same)| *same)
        }
        None => true,
    }
}

/// The highest index that a snapshot has replaced in `a` or in `b`. Only the entries after it can be compared.
fn both_have_after<C: Clone + Eq>(a: &Log<C>, b: &Log<C>) -> Index {
    a.base().index.max(b.base().index)
}

/// State-machine safety: two nodes agree on the entries that both have committed.
///
/// Entries that a snapshot has replaced cannot be compared. If either node has a snapshot, this function therefore also
/// compares the replicated states. It can do so only when both nodes have the same commitIndex.
pub fn state_machine_safety<S: StateMachine>(a: &Raft<S>, b: &Raft<S>) -> bool {
    let from = both_have_after(a.log(), b.log());
    let shared = a.commit().min(b.commit()).0.saturating_sub(from.0) as usize;
    let entries = a.log().after(from).take(shared);
    entries.eq(b.log().after(from).take(shared))
        && (from == Index(0) || a.commit() != b.commit() || a.replicated() == b.replicated())
}

/// Leader completeness: `leader` has all entries in `earlier`.
///
/// The caller passes the entries that were committed before the leader's term, which are not all entries with an
/// earlier term. For example, if the leader of term 3 commits an entry of term 1, the leader of term 2 may lack that
/// entry.
pub fn leader_completeness<S: StateMachine>(leader: &Raft<S>, earlier: &[Position]) -> bool {
    !leader.is_leader() || earlier.iter().all(|p| leader.log().contains(*p))
}

/// The property "committed is durable": every committed entry is on a majority of the disks.
pub fn committed_is_durable<C: Clone + Eq>(committed: &[Position], disks: &[&Log<C>]) -> bool {
    committed.iter().all(|position| {
        let holders = disks.iter().filter(|log| log.contains(*position));
        holders.count() >= quorate_machine::majority(disks.len())
    })
}

/// The property "committed is durable" for a group whose members change. `members` is the last committed configuration,
/// and `at` is its index.
///
/// Entries up to `at` must be on the disks of a majority of `members`. If `members` is a joint configuration, that
/// means a majority of the old voters and a majority of the new voters. For later entries, a majority of the new voters
/// is enough, because the leader may already have left the joint configuration.
pub fn committed_is_durable_among<'a, C: Clone + Eq + 'a>(
    committed: &[Position],
    at: Index,
    members: &Members,
    disk: impl Fn(NodeId) -> Option<&'a Log<C>>,
) -> bool {
    committed.iter().all(|position| {
        let has = |member| disk(member).is_some_and(|log| log.contains(*position));
        if position.index <= at {
            return members.decide(has);
        }
        let holders = members.voters.iter().filter(|voter| has(**voter));
        holders.count() >= quorate_machine::majority(members.voters.len())
    })
}

/// Checks one step of a node: its term and commitIndex never decrease, its vote does not change within a term, its
/// committed entries do not change, and a leader only appends to its log.
pub fn step<S: StateMachine>(before: &Raft<S>, after: &Raft<S>) -> Result<(), &'static str> {
    Mark::of(before).step(after, |upto| {
        let from = both_have_after(before.log(), after.log());
        let upto = upto.0.saturating_sub(from.0) as usize;
        let (before, after) = (before.log().after(from), after.log().after(from));
        before.take(upto).eq(after.take(upto))
    })
}

/// Checks a change of term and vote, in memory or on disk: the term never decreases, and a vote does not change within
/// its term.
pub fn vote(
    before: (Term, Option<NodeId>),
    after: (Term, Option<NodeId>),
) -> Result<(), &'static str> {
    if after.0 < before.0 {
        return Err("terms never go back");
    }
    if after.0 == before.0 && before.1.is_some() && after != before {
        return Err("a vote stands for its term");
    }
    Ok(())
}

/// A summary of a node's state before a step, without its log. Use `Mark::step` instead of the function [`step`] if the
/// logs are too long to copy and compare.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// The node's commit index.
    pub commit: Index,
    /// The node's term if it is a leader, and otherwise `None`.
    pub leads: Option<Term>,
    vote: (Term, Option<NodeId>),
    last: Index,
    members_at: Index,
}

impl Mark {
    /// Summarises the current state of a node.
    pub fn of<S: StateMachine>(raft: &Raft<S>) -> Self {
        Mark {
            commit: raft.commit(),
            leads: raft.is_leader().then_some(raft.term()),
            vote: (raft.term(), raft.vote()),
            last: raft.log().last().index,
            members_at: raft.members_at().0,
        }
    }

    /// Checks one step of a node, with the same rules as the function [`step`]. `self` describes the node before the
    /// step, and `after` is the node after it. The caller compares the logs: `kept(index)` must return whether the step
    /// left the log unchanged up to `index`.
    pub fn step<S: StateMachine>(
        self,
        after: &Raft<S>,
        kept: impl Fn(Index) -> bool,
    ) -> Result<(), &'static str> {
        let commit = after.commit();
        vote(self.vote, (after.term(), after.vote()))?;
        if commit < self.commit {
            return Err("the commit index never decreases");
        }
        if !kept(self.commit) {
            return Err("committed entries stay");
        }
        let has_led = self.leads == Some(after.term());
        if has_led && !kept(self.last) {
            return Err("a leader only appends to its log");
        }
        if has_led
            && after.members_at().0 > self.members_at
            && (commit < self.members_at || after.log().term_at(commit) != Some(after.term()))
        {
            return Err(
                "a change of members waits for the last one, and for an entry of the leader's term",
            );
        }
        Ok(())
    }
}
