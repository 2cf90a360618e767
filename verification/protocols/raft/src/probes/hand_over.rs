//! Probes of leadership transfers: the answers to `Command::HandOver`, and the reactions to `Message::HandOver`.

use super::Probe;
use crate::members::progress;
use quorate_machine::{Event, NodeId};
use quorate_model::ensure;
use quorate_raft::{
    Command, Config, Flow, Message, Output, Progress, Promise, Raft, Request, Role, StateMachine,
    Term, Timer,
};

pub(crate) const HAND_OVER: &str = "a hand-over goes to a suitable successor, or is refused";
pub(crate) const RELEASES: &str = "a hand-over releases the followers of its term";

/// Checks a request for each possible successor, and one that leaves the choice to the leader.
pub(crate) fn hand_over<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    if !matches!(raft.role(), Role::Leader(leader) if leader.successor().is_none()) {
        return Ok(());
    }
    let choices = raft.members().all().into_iter().map(Some).chain([None]);
    for to in choices {
        let probe = Probe::new(config, raft, Event::Command(Command::HandOver { to }));
        let is_right = match best_successor(config.id, raft, to) {
            None => is_refused(&probe) && probe.raft == *raft,
            Some(best) => !is_refused(&probe) && proceeds(probe, best),
        };
        ensure(is_right, || {
            let (id, progress) = (config.id, progress(raft));
            format!("{id} with {progress:?} is asked to hand over to {to:?}")
        })?;
    }
    Ok(())
}

/// Checks that a follower forgets its leader and its promise when that leader hands over, and that only the successor
/// starts an election at once. A message of an earlier term must change nothing.
pub(crate) fn releases<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let Some(from) = raft.leader().filter(|_| !raft.is_leader()) else {
        return Ok(());
    };
    let (id, term) = (config.id, raft.term());
    let receive = |term, to| {
        let message = Message::HandOver { term, to };
        Probe::new(config, raft, Event::Receive { from, message })
    };
    ensure(receive(Term(term.0 - 1), id).raft == *raft, || {
        format!("{id} reacts to a hand-over from before {term}")
    })?;
    let promise = raft
        .promise()
        .filter(|promise| *promise != Promise::To(from));
    for (to, term_after) in [(id, term.next()), (NodeId(id.0 + 1), term)] {
        let probe = receive(term, to);
        let after = (probe.raft.term(), probe.raft.leader(), probe.raft.promise());
        ensure(
            after == (term_after, None, promise) && probe.arms(Timer::Election),
            || format!("{id} has {after:?} after {from} has handed {term} over to {to}"),
        )?;
    }
    Ok(())
}

/// The most up-to-date voter that `to` allows, among those whose logs are known to match the leader's. Voters that have
/// replied recently come first.
fn best_successor<S: StateMachine>(
    leader: NodeId,
    raft: &Raft<S>,
    to: Option<NodeId>,
) -> Option<&Progress> {
    let suitable = progress(raft).iter().filter(|of| {
        let is_voter = of.member != leader && raft.members().voters.contains(&of.member);
        is_voter && of.flow == Flow::Stream && to.is_none_or(|to| to == of.member)
    });
    suitable.max_by_key(|of| (of.active, of.matched))
}

/// Whether a leader that has accepted a transfer has chosen a successor as good as `best`, notifies the members exactly
/// when that successor has the whole log, and at the timeout refuses the request and resumes its commands.
fn proceeds<S: StateMachine>(mut probe: Probe<'_, S>, best: &Progress) -> bool {
    let Role::Leader(leader) = probe.raft.role() else {
        return false;
    };
    let mut members = leader.progress().iter();
    let Some(chosen) = members.find(|of| Some(of.member) == leader.successor()) else {
        return false;
    };
    let (from, last) = (chosen.member, probe.raft.log().last().index);
    let is_best = (chosen.active, chosen.matched) == (best.active, best.matched);
    let is_ready = chosen.matched == last;
    if !is_best || notifies_all(&probe, from) != is_ready || !probe.arms(Timer::HandOver) {
        return false;
    }
    // An acknowledgement may also commit a change of members, which begins a transfer of its own.
    if !is_ready && probe.raft.members().is_settled() {
        probe.acknowledge_log(from);
        if !notifies_all(&probe, from) {
            return false;
        }
    }
    probe.step(Event::Command(Command::Open { nonce: 0 }));
    probe.step(Event::Timeout(Timer::HandOver));
    is_refused(&probe) && probe.arms(Timer::Replicate)
}

fn notifies_all<S: StateMachine>(probe: &Probe<'_, S>, to: NodeId) -> bool {
    let term = probe.raft.term();
    let mut peers = probe.raft.members().all();
    peers.retain(|peer| *peer != probe.config.id);
    let is_notice = |message: &Message<_>| *message == Message::HandOver { term, to };
    peers.iter().all(|peer| probe.sent_to(*peer).any(is_notice))
}

fn is_refused<S: StateMachine>(probe: &Probe<'_, S>) -> bool {
    let refusal = Output::busy(Request::HandOver);
    probe.outputs().any(|output| *output == refusal)
}
