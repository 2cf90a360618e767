//! Probes of the handling of slow disks. The searches have no durations, and a simulated run settles with or without it.

use super::Probe;
use crate::members::progress;
use quorate_machine::{Event, Machine, NodeId, TimerEffect};
use quorate_model::ensure;
use quorate_raft::{Command, Config, Consensus, Raft, Role, StateMachine, Timer};

pub(crate) const PAUSES: &str = "a timer waits for a slow disk only if the node needs that disk";
pub(crate) const SLOW_LEADER: &str = "a leader steps down if, and only if, its disk is much slower";

/// The longest election timeout in the probe of a slow leader, in heartbeats.
const TIMEOUT_HEARTBEATS: u32 = 6;

/// Checks `Machine::waits_for` if no disk is slow, the node's own, or those of all other members.
pub(crate) fn pauses<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let (id, members) = (config.id, raft.members());
    let mut others = members.all();
    others.retain(|member| *member != id);
    let (timer, replied) = match raft.role() {
        Role::Leader(leader) => {
            let active = leader.progress().iter().filter(|of| of.active);
            (
                Timer::Quorum,
                Some(Vec::from_iter(active.map(|of| of.member).chain([id]))),
            )
        }
        Role::PreCandidate(voters) | Role::Candidate(voters) => {
            (Timer::Election, Some(voters.clone()))
        }
        Role::Follower => (Timer::Election, None),
    };
    for delayed in [&[][..], &[id], &others] {
        let is_quorum = |replied: &[NodeId], also: &[NodeId]| {
            members.decide(|member| replied.contains(&member) || also.contains(&member))
        };
        let is_decisive =
            |replied: &Vec<NodeId>| !is_quorum(replied, &[]) && is_quorum(replied, delayed);
        let expected =
            replied.as_ref().is_some_and(is_decisive) || (delayed == [id] && !raft.is_leader());
        let waits = [timer, Timer::Heartbeat].map(|timer| raft.waits_for(config, timer, delayed));
        ensure(waits == [expected, false], || {
            format!(
                "{id} is {:?}, and waits for {delayed:?}: {waits:?}",
                raft.role()
            )
        })?;
    }
    Ok(())
}

/// Lets the followers of a leader store an entry within one or two heartbeats, while the leader's own disk does not.
/// The leader must step down once that has taken an election timeout, and four times as long as the followers needed.
pub(crate) fn slow_leader<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    let id = config.id;
    let is_free = matches!(raft.role(), Role::Leader(leader) if leader.successor().is_none());
    if !is_free || !raft.members().is_settled() || !raft.members().decide(|member| member != id) {
        return Ok(());
    }
    let config = &Config {
        heartbeat_ticks: 1,
        election_ticks: 2..=TIMEOUT_HEARTBEATS,
        ..config.clone()
    };
    let acknowledge = |probe: &mut Probe<'_, S>, is_own: bool| {
        let members = progress(raft).iter().map(|of| of.member);
        for member in members.filter(|member| (*member == id) == is_own) {
            probe.acknowledge_log(member);
        }
    };
    for (delay, limit) in [(1, TIMEOUT_HEARTBEATS), (2, 8)] {
        let mut probe = Probe::new(config, raft, Event::Timeout(Timer::Replicate));
        acknowledge(&mut probe, true);
        acknowledge(&mut probe, false);
        probe.step(Event::Command(Command::Open { nonce: 0 }));
        probe.step(Event::Timeout(Timer::Replicate));
        probe.step(Event::Timeout(Timer::Heartbeat));
        if resigns(&probe) {
            // The leader was already too slow in the run itself.
            return Ok(());
        }
        for heartbeats in 1..=limit {
            if heartbeats == delay {
                acknowledge(&mut probe, false);
            }
            probe.step(Event::Timeout(Timer::Heartbeat));
            let is_right =
                resigns(&probe) == (heartbeats == limit) && probe.raft.commit_timer().is_none();
            ensure(is_right, || {
                format!(
                    "{id} has waited for {heartbeats} heartbeats, and its followers for {delay}"
                )
            })?;
        }
    }
    Ok(())
}

/// Whether the next quorum check would end the leadership, or schedule a second check at once to do so.
fn resigns<S: StateMachine>(leader: &Probe<'_, S>) -> bool {
    let probe = Probe::new(leader.config, &leader.raft, Event::Timeout(Timer::Quorum));
    let at_once = TimerEffect::Arm(Timer::Quorum, 0..=0);
    !probe.raft.is_leader() || probe.fx.timers().contains(&at_once)
}
