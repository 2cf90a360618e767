//! Tests of a leader without quorum checks whose follower is slow, or fails, while it receives a snapshot.

use crate::cluster::Cluster;
use quorate_machine::NodeId;
use quorate_raft::{Command, Config, Snapshot, Timer};
use quorate_scripts::Result;
use quorate_scripts::consensus::{Register, Replicas};

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = MEMBERS[0];
const RECEIVER: NodeId = MEMBERS[2];

/// The heartbeats in 30 election timeouts.
const TIMEOUT_HEARTBEATS: u32 = 60;

/// Commits an entry, and asks the leader for a snapshot. Returns whether it has taken one.
fn compacts(group: &mut Cluster) -> Result<bool> {
    group.command(LEADER, Command::Open { nonce: 1 })?;
    group.fire(LEADER, Timer::Replicate)?;
    group.run(true)?;
    let raft = group.machine(LEADER)?;
    let at = raft.log().position(raft.commit());
    let parts = raft.replicated().save(8);
    group.command(LEADER, Command::Snapshot)?;
    for part in (Snapshot { at, parts }).all_parts() {
        group.command(LEADER, Command::Save(Box::new(part)))?;
    }
    group.run(true)?;
    Ok(group.machine(LEADER)?.log().base() == at)
}

/// Lets the receiver answer one heartbeat, and fail before it gets any part.
fn replies_once(group: &mut Cluster) -> Result {
    group.recover(RECEIVER)?;
    group.fire(LEADER, Timer::Heartbeat)?;
    group.deliver((LEADER, RECEIVER), 0, false)?;
    group.sync(RECEIVER, usize::MAX)?;
    group.deliver((RECEIVER, LEADER), 0, false)?;
    group.crash(RECEIVER, 0)
}

fn heartbeats(group: &mut Cluster, count: u32) -> Result {
    (0..count).try_for_each(|_| group.fire(LEADER, Timer::Heartbeat).map(drop))
}

#[test]
fn a_slow_receiver_prevents_snapshots_and_a_failed_one_does_not() -> Result {
    let config = Config {
        pre_vote: false,
        check_quorum: false,
        heartbeat_ticks: 10,
        election_ticks: 15..=20,
        ..Config::new(LEADER, MEMBERS, Register::default())
    };
    let mut group = Cluster::new(Replicas::with_config(config), &MEMBERS)?;
    group.crash(RECEIVER, 0)?;
    group.fire(LEADER, Timer::Election)?;
    group.run(true)?;
    assert!(compacts(&mut group)?);

    for _ in 0..2 {
        replies_once(&mut group)?;
        heartbeats(&mut group, TIMEOUT_HEARTBEATS - 1)?;
        assert!(!compacts(&mut group)?, "the transfer may continue");
    }
    heartbeats(&mut group, 1)?;
    assert!(compacts(&mut group)?);
    heartbeats(&mut group, 1)?;
    assert!(compacts(&mut group)?, "a new transfer gives no more time");
    Ok(())
}
