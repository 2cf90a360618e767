//! Invariants of a node, of a step, and of all disks together.
//!
//! AC1 to AC5 are the conditions for atomic commitment in Bernstein, Hadzilacos and Goodman, section 7.3, and
//! `specs/commit` uses the same names. The model checker and the simulator evaluate the invariants, and debug builds
//! evaluate [`node`] after every step.
//!
//! To check agreement and unanimity in your own tests, pass each vote and each reported decision to a [`Witness`].

use crate::{Commit, Decision, Durable, Mode, Phase, Stage, TxnId, Vote, Work};
use quorate_machine::NodeId;
use quorate_paxos as paxos;
use std::collections::BTreeMap;

/// Checks the invariants of a single node.
///
/// # Errors
///
/// The violated invariant.
pub fn node<W: Work>(commit: &Commit<W>) -> Result<(), &'static str> {
    let (coordinator, participant) = (commit.coordinator(), commit.participant());
    for (txn, open) in coordinator.open() {
        if coordinator.ended().contains_key(&txn) {
            return Err("no transaction is both open and ended");
        }
        let (Stage::Voting(missing) | Stage::Committed(missing)) = &open.stage else {
            continue;
        };
        if missing.is_empty() || missing.iter().any(|node| !open.participants.contains(node)) {
            return Err("an open transaction waits for some of its participants");
        }
    }
    for (txn, part) in participant.joined() {
        let latest = participant.latest().get(&txn.coordinator);
        if part.phase != Phase::Preparing && latest < Some(&txn) {
            return Err(
                "a participant's high-water mark covers every transaction that it voted on",
            );
        }
    }
    Ok(())
}

/// Checks a step of one node. A participant stays uncertain until it learns the decision, never changes a decision, and
/// never lowers a mark. A coordinator keeps a committed transaction until it has ended.
///
/// # Errors
///
/// The violated invariant.
pub fn step<W: Work>(before: &Commit<W>, after: &Commit<W>) -> Result<(), &'static str> {
    let (was, is) = (before.participant(), after.participant());
    for (txn, part) in was.joined() {
        let now = is.phase(txn);
        match (part.phase, now) {
            (Phase::Uncertain, None | Some(Phase::Preparing)) => {
                return Err("a participant stays uncertain until it learns the decision");
            }
            (Phase::Decided { .. }, Some(Phase::Preparing | Phase::Uncertain)) => {
                return Err("AC2: a decision is not undone");
            }
            (Phase::Decided { decision, .. }, Some(Phase::Decided { decision: now, .. }))
                if decision != now =>
            {
                return Err("AC2: a decision is not undone");
            }
            (Phase::Preparing, Some(Phase::Decided { .. })) => {
                return Err("no participant decides before it has voted");
            }
            _ => {}
        }
    }
    for (coordinator, latest) in was.latest() {
        if is.latest().get(coordinator) < Some(latest) {
            return Err("a participant's high-water mark never decreases");
        }
    }
    let ended = |txn| {
        let coordinator = after.coordinator();
        coordinator.ended().contains_key(&txn) || Some(txn) <= coordinator.forgotten()
    };
    let mut open = before.coordinator().open();
    let lost = open.any(|(txn, open)| {
        let now = after.coordinator().stage(txn);
        matches!(open.stage, Stage::Committed(_))
            && !matches!(now, Some(Stage::Committed(_)))
            && !ended(txn)
    });
    if lost {
        return Err("a coordinator keeps a committed transaction until it has ended");
    }
    Ok(())
}

/// Checks AC1: returns the first transaction that is both committed and aborted, if there is one.
pub fn disagreement(decisions: impl IntoIterator<Item = (TxnId, Decision)>) -> Option<TxnId> {
    let mut decided = BTreeMap::new();
    decisions.into_iter().find_map(|(txn, decision)| {
        (*decided.entry(txn).or_insert(decision) != decision).then_some(txn)
    })
}

/// Checks AC1 on disks: the decisions that participants, coordinators and Paxos have stored for a transaction are all
/// the same.
pub fn agreement<'a>(disks: impl IntoIterator<Item = &'a Durable>) -> bool {
    let decisions = disks.into_iter().flat_map(|disk| {
        let votes = disk.votes.iter();
        let votes = votes.filter_map(|(txn, joined)| Some((*txn, joined.decision?)));
        let blocking = disk.committed.iter();
        let blocking = blocking.filter(|(_, committed)| committed.mode == Mode::Blocking);
        let committed = blocking.map(|(txn, _)| txn).chain(disk.ended.keys());
        let committed = committed.map(|txn| (*txn, Decision::Commit));
        let agreed = disk.consensus.values().flat_map(|part| &part.instances);
        let agreed = agreed.filter_map(|(txn, one)| Some((*txn, *one.decided()?)));
        votes.chain(committed).chain(agreed)
    });
    disagreement(decisions).is_none()
}

/// Returns whether a node's memory matches its disk. Call this only when all records of the node are durable.
pub fn memory_is_disk<W: Work>(commit: &Commit<W>, disk: &Durable) -> bool {
    let coordinator = commit.coordinator();
    let committed = coordinator
        .open()
        .filter(|(_, open)| !matches!(open.stage, Stage::Voting(_)))
        .map(|(txn, open)| (txn, open.mode, open.request, &open.participants));
    let recorded = disk.committed.iter();
    let recorded = recorded.map(|(txn, one)| (*txn, one.mode, one.request, &one.participants));
    let participant = commit.participant();
    let voted = participant.joined().filter_map(|(txn, part)| {
        let decision = match part.phase {
            Phase::Preparing => return None,
            Phase::Uncertain => None,
            Phase::Decided { decision, .. } => Some(decision),
        };
        Some((txn, part.mode, &part.participants, decision))
    });
    let votes = disk.votes.iter();
    let votes = votes.map(|(txn, one)| (*txn, one.mode, &one.participants, one.decision));
    let known = |part: &paxos::Paxos<_, _>| part.state() != &paxos::Durable::default();
    let consensus = commit.consensus().filter(|(_, part)| known(part));
    let consensus = consensus.map(|(node, part)| (node, part.state()));
    committed.eq(recorded)
        && voted.eq(votes)
        && coordinator.epoch() == disk.epoch
        && *coordinator.ended() == disk.ended
        && coordinator.forgotten() == disk.forgotten
        && *participant.latest() == disk.latest
        && consensus.eq(disk.consensus.iter().map(|(node, known)| (*node, known)))
}

/// A history of all votes, and of the decisions reported to resources and callers. It checks each reported decision for
/// agreement (AC1, AC2) and unanimity (AC3), even after the nodes have forgotten the transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Witness {
    votes: BTreeMap<(TxnId, NodeId), Vote>,
    told: BTreeMap<TxnId, Decision>,
}

impl Witness {
    /// An empty history.
    pub fn new() -> Self {
        Witness::default()
    }

    /// Records the vote of the resource of `node`.
    pub fn votes(&mut self, node: NodeId, txn: TxnId, vote: Vote) {
        self.votes.entry((txn, node)).or_insert(vote);
    }

    /// Records that a decision was reported to a resource or a caller, on any node.
    ///
    /// # Errors
    ///
    /// Fails if a different decision was reported before (AC1, AC2), or if the decision is to commit although one of
    /// the `participants` has not voted yes (AC3).
    pub fn told(
        &mut self,
        txn: TxnId,
        decision: Decision,
        participants: &[NodeId],
    ) -> Result<(), &'static str> {
        let yes = |node: &NodeId| self.votes.get(&(txn, *node)) == Some(&Vote::Yes);
        if decision == Decision::Commit && !participants.iter().all(yes) {
            return Err(AC3);
        }
        match *self.told.entry(txn).or_insert(decision) == decision {
            true => Ok(()),
            false => Err(AC1),
        }
    }

    /// The decision that was reported for a transaction.
    pub fn decision(&self, txn: TxnId) -> Option<Decision> {
        self.told.get(&txn).copied()
    }
}

/// Agreement: all reported decisions on a transaction are the same.
pub const AC1: &str = "AC1: participants that decide decide the same";
/// Unanimity: a transaction commits only if all participants have voted yes.
pub const AC3: &str = "AC3: commit only if all have voted yes";
