//! Probes of the timers that the runtime fires early, and of the commands that only the runtime sends.

use super::Probe;
use crate::members::progress;
use quorate_machine::Event;
use quorate_model::ensure;
use quorate_raft::{
    Command, Config, Consensus, Flow, Index, Message, Output, Position, Raft, Role, StateMachine,
    Timer,
};

pub(crate) const COMMIT_TIMER: &str =
    "the commit timer sends the commit index, and hastens nothing else";
pub(crate) const ELECTION_TIMER: &str =
    "the election timer asks for pre-votes, and disturbs no leader";
pub(crate) const SNAPSHOT: &str = "a snapshot is refused only for its documented reasons";
pub(crate) const LIKE_A_READ: &str = "a request for the read index is handled like a read";

/// The number of times that a probe fires the commit timer. It exceeds the heartbeats after which a snapshot part is
/// sent again.
const REPETITIONS: u32 = 12;

/// The number of election timeouts for which a leader without quorum checks waits for the receiver of a snapshot.
const SILENT_TIMEOUTS: u32 = 30;

/// Checks `Consensus::commit_timer`. Only a leader offers it, and firing it sends the commit index to all other members.
/// Firing it repeatedly neither repeats a snapshot part nor counts against the leader's disk.
pub(crate) fn commit_timer<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let (id, offered) = (config.id, raft.commit_timer());
    let Role::Leader(leader) = raft.role() else {
        return ensure(offered.is_none(), || format!("{id} does not lead"));
    };
    let mut flows = leader.progress().iter().map(|of| of.flow);
    let counts_heartbeats =
        leader.is_timing_its_disk() || flows.any(|flow| matches!(flow, Flow::Snapshot { .. }));
    ensure(offered.is_none() == counts_heartbeats, || {
        format!("the leader {id} offers {offered:?}")
    })?;
    let Some(timer) = offered else {
        return Ok(());
    };
    let mut probe = Probe::new(config, raft, Event::Timeout(timer));
    let is_current = |message: &Message<_>| matches!(message, Message::Append { commit, .. } if *commit == raft.commit());
    for peer in raft.members().all().into_iter().filter(|peer| *peer != id) {
        ensure(probe.sent_to(peer).any(is_current), || {
            format!("{id} does not send {} to {peer}", raft.commit())
        })?;
    }
    for _ in 0..REPETITIONS {
        let Some(timer) = probe.raft.commit_timer() else {
            break;
        };
        probe.step(Event::Timeout(timer));
        let mut sent = probe.sent();
        let part = sent.find(|(_, message)| matches!(message, Message::Install { .. }));
        ensure(part.is_none(), || format!("{id} repeats {part:?}"))?;
    }
    Ok(())
}

/// Checks `Consensus::election_timer`. A node offers it unless it knows a leader or has made a lease promise. With
/// pre-vote, firing it asks the other voters for their pre-votes, and changes neither the term nor the vote.
pub(crate) fn election_timer<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let (id, members, offered) = (config.id, raft.members(), raft.election_timer());
    let is_free = raft.leader().is_none() && raft.promise().is_none();
    ensure(offered.is_some() == is_free, || {
        let (leader, promise) = (raft.leader(), raft.promise());
        format!("{id} offers {offered:?} with the leader {leader:?} and the promise {promise:?}")
    })?;
    let is_alone = members.decide(|member| member == id);
    let Some(timer) = offered.filter(|_| config.pre_vote && !is_alone) else {
        return Ok(());
    };
    let mut probe = Probe::new(config, raft, Event::Timeout(timer));
    probe.step(Event::Timeout(timer));
    let is_harmless =
        |(_, message): (_, &Message<_>)| matches!(message, Message::RequestPreVote { .. });
    let mut expected = members.all();
    expected.retain(|peer| *peer != id && members.has_vote(*peer) && members.has_vote(id));
    let is_right = probe.sent().map(|(to, _)| to).eq(expected)
        && probe.sent().all(is_harmless)
        && (probe.raft.term(), probe.raft.vote()) == (raft.term(), raft.vote());
    ensure(is_right, || {
        format!("{id} sends {:?}", Vec::from_iter(probe.sent()))
    })
}

/// Checks that `Command::ReadIndex` has the same effects as a read until the end of the turn, apart from the form of
/// the answer.
pub(crate) fn read_index<S: StateMachine<Query = ()>>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let id = u64::MAX;
    let effects = |command| {
        let mut probe = Probe::new(config, raft, Event::Command(command));
        let at_once = Vec::from_iter(probe.promises().cloned());
        let timers = probe.fx.timers().to_vec();
        probe.step(Event::Timeout(Timer::Replicate));
        let sent = Vec::from_iter(probe.sent().map(|(to, message)| (to, message.clone())));
        (at_once, timers, sent, probe.outputs().count())
    };
    let index = effects(Command::ReadIndex { id });
    let read = effects(Command::Read { id, query: () });
    ensure(index == read, || {
        format!(
            "{} reacts with {index:?}, and to a read with {read:?}",
            config.id
        )
    })
}

/// Checks that a node begins a snapshot unless it has committed nothing since the last one, is receiving one from its
/// leader, or is sending one to a follower that replies.
pub(crate) fn snapshot<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let incoming = raft.incoming_snapshot();
    let receives = incoming.is_some_and(|incoming| incoming.leader == Some(raft.term()));
    let mut followers = progress(raft).iter();
    let sends = followers.any(|of| of.active && matches!(of.flow, Flow::Snapshot { .. }));
    let is_due = raft.commit() > raft.log().base().index && !receives;
    ensure(begins_snapshot(config, raft) == (is_due && !sends), || {
        format!("{} has {:?}", config.id, progress(raft))
    })?;
    match is_due && sends && !config.check_quorum {
        true => silent_receivers(config, raft),
        false => Ok(()),
    }
}

/// Lets the receivers of a snapshot reply once more, and then no longer. They may be slow, so the leader must refuse
/// snapshots for [`SILENT_TIMEOUTS`]. They may have failed, so it must accept one after that.
fn silent_receivers<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let Role::Leader(leader) = raft.role() else {
        return Ok(());
    };
    // One heartbeat per election timeout keeps the probe short.
    let config = &Config {
        heartbeat_ticks: *config.election_ticks.end(),
        ..config.clone()
    };
    let mut probe = Probe::new(config, raft, Event::Timeout(Timer::Heartbeat));
    for from in leader.progress().iter().map(|of| of.member) {
        let message = Message::Conflicted {
            term: raft.term(),
            refused: Index(0),
            hint: Position::default(),
            round: leader.round(),
        };
        probe.step(Event::Receive { from, message });
    }
    (1..=SILENT_TIMEOUTS).try_for_each(|timeouts| {
        probe.step(Event::Timeout(Timer::Heartbeat));
        let is_begun = begins_snapshot(config, &probe.raft);
        ensure(is_begun == (timeouts == SILENT_TIMEOUTS), || {
            let (id, answer) = (config.id, if is_begun { "begins" } else { "refuses" });
            format!("{id} {answer} a snapshot after {timeouts} election timeouts without a reply")
        })
    })
}

fn begins_snapshot<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> bool {
    let probe = Probe::new(config, raft, Event::Command(Command::Snapshot));
    let mut outputs = probe.outputs();
    outputs.any(|output| matches!(output, Output::Copied { .. }))
}
