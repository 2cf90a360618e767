//! Invariants of one member, of a step, and of the disks of a group.
//!
//! The model checker, the simulator and the tests share them. `specs/multi-paxos` has the same properties.

use crate::{Ballot, Durable, Message, MultiPaxos, Role, Slots};
use quorate_replicated::{Index, Payload, StateMachine};

/// Checks the state of one member.
///
/// # Errors
///
/// The name of the first violated invariant.
pub fn node<S: StateMachine>(member: &MultiPaxos<S>) -> Result<(), &'static str> {
    let (slots, base) = (&member.slots, member.slots.base());
    let ensure = |holds: bool, name| holds.then_some(()).ok_or(name);
    let first_hole = base.plus(slots.contiguous(base).count()).next();
    ensure(member.executed < first_hole, "no hole is executed")?;
    ensure(member.chosen < first_hole, "the chosen prefix has no hole")?;
    ensure(
        (base..=member.chosen).contains(&member.executed),
        "a snapshot covers only executed slots, and only chosen slots are executed",
    )?;
    let mut ballots = slots.after(base).map(|(_, vote)| vote.ballot);
    ensure(
        ballots.all(|ballot| ballot <= member.promised),
        "no vote is above the promise",
    )?;
    let Role::Leader(leader) = &member.role else {
        return Ok(());
    };
    ensure(
        slots.end_of_run(member.promised, member.chosen) == leader.proposed,
        "a leader proposes in every slot after its chosen prefix",
    )
}

/// Checks a step of one member.
///
/// # Errors
///
/// The name of the first violated property.
pub fn step<S: StateMachine>(
    before: &MultiPaxos<S>,
    after: &MultiPaxos<S>,
) -> Result<(), &'static str> {
    if after.promised < before.promised || after.executed < before.executed {
        return Err("promises and executed slots never go back");
    }
    for (slot, vote) in before.slots.after(after.slots.base()) {
        let later = after.slots.get(slot);
        if !later.is_some_and(|later| later == vote || later.ballot > vote.ballot) {
            return Err("only a vote of a higher ballot replaces a vote");
        }
    }
    node(after)
}

/// Whether the votes that two members have in the same slot and ballot are for the same value.
pub fn one_value_per_ballot<C: Eq>(one: &Slots<C>, other: &Slots<C>) -> bool {
    one.after(other.base()).all(|(slot, vote)| {
        let theirs = other.get(slot);
        theirs.is_none_or(|theirs| theirs.ballot != vote.ballot || theirs == vote)
    })
}

/// Whether phase 1 finds `value` in `slot`, whichever majority of `disks` answers. This is why a chosen value stays
/// chosen. The disks may be fewer than the `members`, if some are lost.
pub fn every_majority_finds<C: Eq>(
    disks: &[&Durable<C>],
    members: usize,
    slot: Index,
    value: &Payload<C>,
) -> bool {
    // An acceptor whose snapshot covers the slot does not answer a candidate that asks for it.
    let answering = disks.iter().filter(|disk| disk.slots.base() < slot);
    let votes = answering.map(|disk| disk.slots.get(slot));
    // The worst-case majority includes the highest vote for another value, and no vote for `value` in a higher ballot
    // than that.
    let others = votes.clone().flatten().filter(|vote| vote.value != *value);
    let highest = others.map(|vote| vote.ballot).max().unwrap_or(Ballot(0));
    let misleading = votes.filter(|vote| vote.is_none_or(|vote| vote.ballot <= highest));
    misleading.count() < quorate_machine::majority(members)
}

/// See [`Machine::backed`](quorate_machine::Machine::backed).
pub(crate) fn is_backed<C>(message: &Message<C>, disk: &Durable<C>) -> bool {
    let ballot = message.ballot();
    match message {
        Message::PreVote { .. } | Message::PreVoted { .. } => true,
        // Votes of a later ballot may have replaced these.
        Message::Accepted(answer) if disk.promised == ballot => {
            let reach = |after: Index| disk.slots.end_of_run(ballot, after.max(disk.chosen));
            reach(answer.after) >= answer.last && reach(Index(0)) >= answer.through
        }
        _ => disk.promised >= ballot,
    }
}
