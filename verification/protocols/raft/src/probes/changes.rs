//! Probes of the answers to `Command::ChangeMembers`.

use super::Probe;
use quorate_machine::{Event, NodeId};
use quorate_model::ensure;
use quorate_raft::{
    Command, Config, Index, Members, Message, Output, Position, Raft, Refusal, Request, Role,
    StateMachine, Timer,
};

pub(crate) const AFTER: &str = "a change that is based on another configuration is refused";
pub(crate) const LEARNERS: &str = "only the replies of all learners restart their timeout";
pub(crate) const ABANDONED: &str = "an abandoned change is refused when that decision is committed";
pub(crate) const ANSWER: &str = "a change is begun or refused as documented";

/// Checks that a request whose `after` is not the index of the latest configuration changes nothing.
pub(crate) fn other_base<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let (at, _) = raft.members_at();
    let bases = [Index(0), at.previous(), at.next()];
    for after in bases.into_iter().filter(|after| *after != at) {
        for target in targets(config, raft) {
            let probe = request(config, raft, after, &target);
            let is_repeated = raft.is_leader() && target == raft.members().settled();
            let is_answered = refusal(&probe).is_some() || is_repeated;
            ensure(is_answered && probe.fx.records().is_empty(), || {
                let (id, members) = (config.id, raft.members());
                format!("{id} has {members:?} by {at}, and accepts {target:?} after {after}")
            })?;
        }
    }
    Ok(())
}

/// Checks requests that are based on the latest configuration. A refusal must have one of the documented reasons, and
/// must leave the node unchanged. After any other answer, the node must be on its way to the requested members.
pub(crate) fn latest_base<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let (members, (at, _)) = (raft.members(), raft.members_at());
    for target in targets(config, raft) {
        let probe = request(config, raft, at, &target);
        let is_repeated = target == members.settled();
        let expected = match raft.leader() {
            leader if !raft.is_leader() => Some(Refusal::NotLeader { leader }),
            _ if is_repeated || can_begin(raft, &target) => None,
            _ => Some(Refusal::Busy),
        };
        let has_written = !probe.fx.records().is_empty();
        let is_reported = probe.outputs().any(
            |output| matches!(output, Output::Members { members, .. } if members.settled() == target),
        );
        let has_right_effect = match expected {
            Some(_) => !has_written && probe.raft == *raft,
            None if is_repeated => !has_written && is_reported == members.is_settled(),
            None => has_written && is_reported && has_no_new_voter(members, probe.raft.members()),
        };
        ensure(refusal(&probe) == expected && has_right_effect, || {
            let (id, outputs) = (config.id, Vec::from_iter(probe.outputs()));
            format!("{id} has {members:?} by {at}, and answers {target:?} with {outputs:?}")
        })?;
    }
    Ok(())
}

/// Checks that a leader restarts `Timer::Learners` when each learner has replied once, and not when voters reply. The
/// replies acknowledge no entry, like those of a learner that is loading a snapshot.
pub(crate) fn learners<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let members = raft.members();
    let reply = |from| {
        let message = Message::Installing {
            term: raft.term(),
            at: Position::default(),
            next: 0,
        };
        Event::Receive { from, message }
    };
    let mut probe = Probe::new(config, raft, reply(config.id));
    let mut restarts = u32::from(probe.arms(Timer::Learners));
    for member in members.all() {
        probe.step(reply(member));
        restarts += u32::from(probe.arms(Timer::Learners));
    }
    let expected = raft.is_leader() && members.learners().next().is_some();
    ensure(restarts == u32::from(expected), || {
        format!(
            "{} has {members:?}, and restarts the timeout {restarts} times",
            config.id
        )
    })
}

/// Lets a leader abandon its change, and then lets one member after the other acknowledge that. The refusal must come with
/// the commit, just before its `Output::Members`. There is none if an operator has meanwhile asked for the former members.
/// A retry of the change has no answer of its own.
pub(crate) fn abandoned<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let members = raft.members();
    let former = Members::new(members.voters.iter().copied(), members.context.clone());
    if !raft.is_leader() || members.next.is_empty() || !can_begin(raft, &former) {
        return Ok(());
    }
    let retry = members.settled();
    for target in [None, Some(&retry), Some(&former)] {
        let mut probe = Probe::new(config, raft, Event::Timeout(Timer::Learners));
        let (index, _) = probe.raft.members_at();
        let mut outputs = Vec::from_iter(probe.outputs().cloned());
        let mut is_early = refusal(&probe).is_some();
        if let Some(target) = target {
            probe = request(config, &probe.raft, index, target);
            is_early |= refusal(&probe).is_some();
        }
        for voter in &former.voters {
            probe.acknowledge_log(*voter);
            outputs.extend(probe.outputs().cloned());
        }
        let refusal = Output::busy(Request::ChangeMembers);
        outputs.retain(|output| *output == refusal || matches!(output, Output::Members { .. }));
        let report = |is_committed| Output::Members {
            index,
            members: former.clone().into(),
            is_committed,
        };
        let is_right = match target == Some(&former) {
            true => outputs == [report(false), report(true)],
            false => outputs == [report(false), refusal, report(true)],
        };
        ensure(is_right && !is_early, || {
            format!(
                "{} abandons {members:?}, is asked for {target:?}, and outputs {outputs:?}; early refusal: {is_early}",
                config.id
            )
        })?;
    }
    Ok(())
}

/// The members to ask for: the goal of the current change, the current voters, one voter fewer, one more, and none.
fn targets<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> [Members; 5] {
    let members = raft.members();
    let voters = || members.voters.iter().copied();
    let context = || members.context.clone();
    let stranger = NodeId(config.id.0 + 100);
    [
        members.settled(),
        Members::new(voters(), context()),
        Members::new(voters().skip(1), context()),
        Members::new(voters().chain([stranger]), context()),
        Members::new([], context()),
    ]
}

/// Whether none of the documented reasons to refuse `target` applies to the leader `raft`.
fn can_begin<S: StateMachine>(raft: &Raft<S>, target: &Members) -> bool {
    let (members, (at, _)) = (raft.members(), raft.members_at());
    let takes_back = !members.next.is_empty() && target.voters == members.voters;
    let is_new_leader = raft.log().position(raft.commit()).term < raft.term();
    let hands_over = matches!(raft.role(), Role::Leader(leader) if leader.successor().is_some());
    (members.is_settled() || takes_back)
        && at <= raft.commit()
        && !is_new_leader
        && !hands_over
        && !target.voters.is_empty()
}

/// Whether the first step of a change gives no vote to a new member, which must catch up as a learner before.
fn has_no_new_voter(before: &Members, after: &Members) -> bool {
    after.voters.iter().all(|voter| before.has_vote(*voter))
}

fn request<'a, S: StateMachine>(
    config: &'a Config<S>,
    raft: &Raft<S>,
    after: Index,
    target: &Members,
) -> Probe<'a, S> {
    let command = Command::ChangeMembers {
        after,
        voters: target.voters.clone(),
        context: target.context.clone(),
    };
    Probe::new(config, raft, Event::Command(command))
}

fn refusal<S: StateMachine>(probe: &Probe<'_, S>) -> Option<Refusal> {
    probe.outputs().find_map(|output| match output {
        Output::Refused {
            request: Request::ChangeMembers,
            refusal,
        } => Some(*refusal),
        _ => None,
    })
}
