//! Compares the steps of a cluster with the proved rules of Raft.

use crate::member::{Member, Step};
use crate::raft::RaftLike;
use quorate_link::{Departure, Link, Mapping, RaftMapping};

/// A recorded run, as a run of the rules.
pub(crate) type Rules<M> = Link<RaftMapping<<M as RaftLike>::State>>;

/// Follows the latest step of `member`. Its sync comes first, because the machine may have reacted to it.
pub(crate) fn follow<M: RaftLike>(
    rules: &mut Rules<M>,
    member: &Member<'_, M>,
    step: &Step<M>,
) -> Result<(), Departure> {
    if !step.synced.is_empty() {
        rules.synced(member.id(), &step.synced)?;
    }
    match member.machine() {
        Some(machine) => rules.follow(|mapping| mapping.stepped(member.id(), machine.raft())),
        None => Ok(()),
    }
}
