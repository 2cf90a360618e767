//! Properties that are checked on each step of a node, rather than on each state of the group.

use crate::{Digits, Limits};
use quorate_machine::NodeId;
use quorate_raft::invariants::History;
use quorate_raft::{Raft, Role};

/// The errors with which `quorate_raft::invariants` rejects a step. A test checks this list against the source code of
/// that module.
pub(crate) const OF_LIBRARY: &[&str] = &[
    "terms never go back",
    "a vote stands for its term",
    "the commit index never decreases",
    "committed entries stay",
    "a leader only appends to its log",
    "a change of members waits for the last one, and for an entry of the leader's term",
    "the commit index is within the log",
    "no entry has a term above the current term",
    "the log begins after its snapshot",
    "a snapshot covers only committed entries",
    "no member's match index is beyond the leader's log",
    "acknowledged entries are not sent again",
    "no round is acknowledged before it began",
    "no member grants a lease before the leader requests it",
];

const PRE_VOTE_KEEPS_TERM: &str = "asking for pre-votes enters no term";
const PROTECTS_LEADER: &str = "a node that hears its leader does not help to depose it";
const LEADER_VOTES: &str = "a leader is a voting member";
const ONE_LEADER: &str = "election safety: two leaders in one term never occur";

/// The errors with which the functions below reject a step.
pub(crate) const OF_MODEL: &[&str] = &[
    PRE_VOTE_KEEPS_TERM,
    PROTECTS_LEADER,
    LEADER_VOTES,
    ONE_LEADER,
];

/// Checks that a step respects pre-vote and check-quorum, which prevent needless elections:
///
/// - A pre-vote must not raise the term.
/// - If pre-vote or check-quorum is enabled, a node that knows a leader must not raise its term to vote for another node.
///   However, a leader may vote for its successor in a leadership transfer.
pub(crate) fn check_disruption(
    limits: &Limits,
    node: NodeId,
    before: &Raft<Digits>,
    after: &Raft<Digits>,
) -> Result<(), &'static str> {
    let entered = after.term() > before.term();
    if entered && matches!(after.role(), Role::PreCandidate(_)) {
        return Err(PRE_VOTE_KEEPS_TERM);
    }
    let successor = match before.role() {
        Role::Leader(leader) => leader.successor(),
        _ => None,
    };
    let is_rival = |candidate| candidate != node && successor != Some(candidate);
    let helps = entered && after.vote().is_some_and(is_rival);
    if (limits.pre_vote || limits.check_quorum) && before.leader().is_some() && helps {
        return Err(PROTECTS_LEADER);
    }
    Ok(())
}

/// Checks that a leader is a voter, and that no other node has led its term.
pub(crate) fn check_leader(
    past: &History<u8>,
    node: NodeId,
    after: &Raft<Digits>,
) -> Result<(), &'static str> {
    if after.is_leader() && !after.members().has_vote(node) {
        return Err(LEADER_VOTES);
    }
    // Check only that this term has no other leader. `check` can also compare committed entries, but
    // `quorate_verify_consensus` already does that. Passing the node's own commit index leaves no entries to compare.
    let checked = past.check(node, after, after.commit());
    checked.map_err(|_| ONE_LEADER)
}
