//! Behaviour that no model reaches: long backlogs, messages that are too large, slow disks and long outages.

use crate::golden::Paxos;
use quorate_machine::{Effects, Event, Machine, NodeId, TimerEffect};
use quorate_multi_paxos::{Ballot, Consensus, Durable, Message, MultiPaxos, Record, Run, Timer};
use quorate_replicated::{
    Command, Config, Index, Members, Payload, Position, RoleName, Snapshot, Term, batch,
};
use quorate_scripts::consensus::{Op, Register, Replicas};
use quorate_scripts::{Cluster, Result};
use std::sync::Arc;

type Member = MultiPaxos<Register>;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A disk with `count` votes of ballot 1, of which the first `chosen` are known to be chosen.
fn disk(count: u64, chosen: u64) -> Durable<Op> {
    let (ballot, chosen, limit) = (Ballot(1), Index(chosen), 100);
    let values = (0..count).map(|nonce| Payload::Open { nonce, limit });
    let run = Run::new(ballot, Index(0), values.collect());
    let mut disk = Durable::default();
    Member::apply(&mut disk, &Record::Promised { ballot, chosen });
    Member::apply(&mut disk, &Record::Accepted { run, chosen });
    disk
}

fn group() -> Result<Cluster<Replicas<Paxos>>> {
    let config = Config {
        pre_vote: false,
        ..Config::new(MEMBERS[0], MEMBERS, Register::default())
    };
    Cluster::new(Replicas::with_config(config), &MEMBERS)
}

#[test]
fn a_long_backlog_is_executed_in_several_steps() {
    let config = Config::new(MEMBERS[0], MEMBERS, Register::default());
    let count = batch::APPLIED_MAX as u64 + 1;
    let mut fx = Effects::new();
    let mut member = Member::start(&config, &disk(count, count), &mut fx);
    assert_eq!(member.commit(), Index(count - 1));
    assert!(
        fx.timers()
            .contains(&TimerEffect::Arm(Timer::Execute, 0..=0))
    );
    member.step(&config, Event::Timeout(Timer::Execute), &mut Effects::new());
    assert_eq!(member.commit(), Index(count));
}

#[test]
fn split_promises_and_proposals_carry_every_value() -> Result {
    let [n1, n2, n3] = MEMBERS;
    let mut group = group()?;
    group.restart_from(n1, disk(5, 0))?;
    group.crash(n3, 0)?;
    group.fire(n2, Timer::Election)?;
    for link in [(n2, n1), (n1, n2), (n2, n1)] {
        group.sync(link.0, usize::MAX)?;
        let message = group.wires()[&link][0].clone();
        group.lose(link, 0)?;
        let halves = Member::split(&message).map_or(vec![message], Vec::from);
        assert_eq!(
            halves.len() == 1,
            group.machine(n1)?.promised() == Ballot(1)
        );
        for half in halves {
            group.receive(link, half)?;
        }
        // The first half of a promise has made the candidate ask for the second.
        if link.1 == n2 {
            group.lose((n2, n1), 0)?;
        }
    }
    group.run(true)?;
    let leader = group.machine(n2)?;
    assert_eq!(
        (leader.commit(), leader.replicated().sessions()),
        (Index(5), 5)
    );
    Ok(())
}

#[test]
fn timeouts_wait_for_slow_disks_that_decide_them() -> Result {
    let [n1, n2, _] = MEMBERS;
    let mut group = group()?;
    let waits = |group: &Cluster<_>, timer, delayed: &[NodeId]| -> Result<bool> {
        let config = group.node(n1)?.config();
        Ok(Member::waits_for(
            group.machine(n1)?,
            config,
            timer,
            delayed,
        ))
    };
    group.fire(n1, Timer::Election)?;
    group.sync(n1, usize::MAX)?;
    assert!(waits(&group, Timer::Election, &[n2])? && !waits(&group, Timer::Election, &[])?);
    group.run(true)?;
    assert!(
        !waits(&group, Timer::Quorum, &[n2])?,
        "a majority has answered"
    );
    group.fire(n1, Timer::Quorum)?;
    assert!(waits(&group, Timer::Quorum, &[n2])? && !waits(&group, Timer::Quorum, &[])?);
    Ok(())
}

#[test]
fn a_leader_whose_disk_stalls_steps_down() -> Result {
    let [n1, n2, n3] = MEMBERS;
    let mut group = group()?;
    group.fire(n1, Timer::Election)?;
    group.run(true)?;
    group.command(n1, Command::Open { nonce: 1 })?;
    group.fire_immediate(n1)?;
    for heartbeat in 0..1000 {
        group.fire(n1, Timer::Heartbeat)?;
        group.run(false)?;
        group.sync(n2, usize::MAX)?;
        group.sync(n3, usize::MAX)?;
        group.run(false)?;
        group.fire(n1, Timer::Quorum)?;
        if group.machine(n1)?.role_name() == RoleName::Follower {
            assert!(heartbeat > 2, "a short stall is tolerated");
            return Ok(());
        }
    }
    Err("the leader stays, although it can answer no client".into())
}

/// Commits an entry at `leader`, and asks it for a snapshot. Returns whether it has taken one.
fn compacts(group: &mut Cluster<Replicas<Paxos>>, leader: NodeId) -> Result<bool> {
    group.command(leader, Command::Open { nonce: 1 })?;
    group.run(true)?;
    let member = group.machine(leader)?;
    let (index, parts) = (member.commit(), member.replicated().save(24));
    let at = Position {
        term: Term(0),
        index,
    };
    group.command(leader, Command::Snapshot)?;
    for part in (Snapshot { at, parts }).all_parts() {
        group.command(leader, Command::Save(Box::new(part)))?;
    }
    group.run(true)?;
    Ok(group.machine(leader)?.slots().base() == index)
}

#[test]
fn a_member_that_fails_during_a_transfer_does_not_prevent_snapshots() -> Result {
    let [n1, _, n3] = MEMBERS;
    let config = Config {
        pre_vote: false,
        check_quorum: false,
        ..Config::new(n1, MEMBERS, Register::default())
    };
    let heartbeats = 30 * config.election_ticks.end() / config.heartbeat_ticks;
    let mut group = Cluster::new(Replicas::with_config(config), &MEMBERS)?;
    group.crash(n3, 0)?;
    group.fire(n1, Timer::Election)?;
    group.run(true)?;
    assert!(compacts(&mut group, n1)?);

    // The answer to a heartbeat starts the transfer.
    group.recover(n3)?;
    group.fire(n1, Timer::Heartbeat)?;
    group.deliver((n1, n3), 0, false)?;
    group.sync(n3, usize::MAX)?;
    group.deliver((n3, n1), 0, false)?;
    group.crash(n3, 0)?;
    let wait = |group: &mut Cluster<Replicas<Paxos>>, heartbeats: u32| {
        (0..heartbeats).try_for_each(|_| {
            group.fire(n1, Timer::Heartbeat)?;
            group.run(true).map(drop)
        })
    };
    wait(&mut group, heartbeats - 1)?;
    assert!(!compacts(&mut group, n1)?, "the receiver may only be slow");
    wait(&mut group, 1)?;
    assert!(compacts(&mut group, n1)?);
    Ok(())
}

#[test]
fn an_answer_for_slots_that_were_never_proposed_is_ignored() -> Result {
    let [n1, n2, n3] = MEMBERS;
    let mut group = group()?;
    group.fire(n1, Timer::Election)?;
    group.run(true)?;
    group.fire(n1, Timer::Heartbeat)?;
    group.deliver((n1, n2), 0, false)?;
    let Message::Accepted(mut answer) = group.wires()[&(n2, n1)][0] else {
        return Err("a heartbeat is answered with `Accepted`".into());
    };
    answer.last = Index(5);
    let before = group.machine(n1)?.clone();
    for from in [n2, n3] {
        group.receive((from, n1), Message::Accepted(answer))?;
    }
    assert_eq!(*group.machine(n1)?, before);
    Ok(())
}

#[test]
fn later_steps_free_the_votes_that_a_snapshot_has_replaced() {
    let config = Config::new(MEMBERS[0], MEMBERS, Register::default());
    let (shared, count) = (Arc::new(Members::default()), 10_000);
    let (ballot, chosen) = (Ballot(1), Index(count as u64));
    let run = Run::new(
        ballot,
        Index(0),
        vec![Payload::Members(shared.clone()); count],
    );
    let mut disk = Durable::default();
    for record in [
        Record::Promised { ballot, chosen },
        Record::Accepted { run, chosen },
    ] {
        Member::apply(&mut disk, &record);
    }
    let mut member = Member::start(&config, &disk, &mut Effects::new());
    drop(disk);
    let at = Position {
        term: Term(0),
        index: chosen,
    };
    let parts = member.replicated().save(usize::MAX);
    let part = Snapshot { at, parts }.part(0).expect("a part");
    let mut step = |event| member.step(&config, event, &mut Effects::new());
    step(Event::Command(Command::Snapshot));
    step(Event::Command(Command::Save(Box::new(part))));
    assert!(
        Arc::strong_count(&shared) > 2,
        "one step frees only some votes"
    );
    (0..10).for_each(|_| step(Event::Timeout(Timer::Execute)));
    // The replicated state keeps the latest members.
    assert_eq!(Arc::strong_count(&shared), 2);
}
