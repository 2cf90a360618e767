//! The members reject a committed command that fails in all their stores, so that the group can continue.
//!
//! The decision cannot go through the log, because no store gets past that command. A member at which the command has failed
//! durably *promises* never to apply it, and skips it once all members have promised. If any member has applied it, its
//! caller may have the answer, so the others fetch an image instead.
//!
//! A majority of promises is not enough: the remaining member might apply the command, answer its caller, and differ for ever.
//! Later images reach the index of the command, so no new member or observer meets it.

use quorate_machine::NodeId;
use quorate_replicated::Index;
use std::collections::BTreeMap;

/// One member's position on one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Stance {
    /// The store has not durably reached the command, and may still apply it.
    Open,
    /// The member has durably promised not to apply the command.
    Promised,
    /// The store has skipped the command.
    Rejected,
    /// The store has durably applied the command. Otherwise a crash could let this member promise, after another one has
    /// fetched its image.
    Applied,
}

impl Stance {
    /// The stance on the command at `index` of a member whose store is `durable` up to there and has skipped `rejected`.
    pub fn of(
        index: Index,
        durable: Option<Index>,
        rejected: &[Index],
        promised: Option<Index>,
    ) -> Self {
        match durable {
            Some(_) if rejected.contains(&index) => Stance::Rejected,
            Some(durable) if durable >= index => Stance::Applied,
            _ if promised == Some(index) => Stance::Promised,
            _ => Stance::Open,
        }
    }
}

/// The next step of a member that has promised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Skip the command.
    Reject,
    /// Replace the store by an image that includes the command.
    FetchImage,
    /// Wait for the promises of these members.
    WaitFor(Vec<NodeId>),
}

/// Decides by the `answers` of the `others`, which must be all other members that have a store.
pub fn decide(others: &[NodeId], answers: &BTreeMap<NodeId, Stance>) -> Decision {
    let has = |stance| answers.values().any(|it| *it == stance);
    let is_awaited = |member: &NodeId| answers.get(member) != Some(&Stance::Promised);
    let awaited = Vec::from_iter(others.iter().copied().filter(is_awaited));
    if has(Stance::Applied) {
        Decision::FetchImage
    } else if has(Stance::Rejected) || awaited.is_empty() {
        Decision::Reject
    } else {
        Decision::WaitFor(awaited)
    }
}
