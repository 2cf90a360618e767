//! Writes, reads and checksums while the sync of an entry is held.

use super::{Members, Protocol, RAFT};
use quorate::{NodeId, Tuning};
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The virtual time after which a message that was due has certainly arrived.
const SETTLE: Duration = Duration::from_millis(200);

/// The member `asked` syncs a first write, but not a second one. The `others` then commit both.
async fn answer_the_first_of_two_writes(members: &Members, asked: NodeId, others: [NodeId; 2]) {
    let sessions = [members.session(asked).await, members.session(asked).await];
    members.hold_syncs(&others);
    let first = members.write(asked, sessions[0], 1).await;
    members.flush(asked).await;
    members.hold_syncs(&[asked]);
    let second = members.write(asked, sessions[1], 10).await;
    assert!(!first.answer.is_finished(), "no majority has the entry");

    members.release_syncs(&others);
    assert_eq!(first.total().await, 1);

    let replica = &members.cluster[asked];
    let is_committed = async || replica.last_applied().await.unwrap() >= second.index;
    let committed = members.cluster.wait_until("it is committed", is_committed);
    committed.await.unwrap();
    sleep(SETTLE).await;
    assert!(!second.answer.is_finished(), "its own copy is not synced");
    members.release_syncs(&[asked]);
    assert_eq!(second.total().await, 11);
}

on_each_protocol!(a_write_at_the_leader_waits_for_its_own_sync_and_no_later_one);
async fn a_write_at_the_leader_waits_for_its_own_sync_and_no_later_one(protocol: Protocol) {
    let members = Members::start(protocol, Tuning::default()).await;
    answer_the_first_of_two_writes(&members, members.leader, members.followers).await;
}

on_each_protocol!(a_write_at_a_follower_waits_for_its_own_sync_and_no_later_one);
async fn a_write_at_a_follower_waits_for_its_own_sync_and_no_later_one(protocol: Protocol) {
    let members = Members::start(protocol, Tuning::default()).await;
    let [asked, other] = members.followers;
    answer_the_first_of_two_writes(&members, asked, [members.leader, other]).await;
}

on_each_protocol!(a_read_does_not_wait_for_the_leaders_sync_of_a_later_write);
async fn a_read_does_not_wait_for_the_leaders_sync_of_a_later_write(protocol: Protocol) {
    let members = Members::start(protocol, Tuning::default()).await;
    let (leader, [follower, other]) = (members.leader, members.followers);
    let session = members.session(leader).await;
    // Otherwise the followers would commit the write, and the read would reflect it.
    members.cluster.isolate(other);
    members.hold_syncs(&[leader]);
    let write = members.write(leader, session, 1).await;
    for id in [leader, follower] {
        assert_eq!(members.cluster[id].query(()).await.unwrap(), 0, "at {id}");
    }
    members.release_syncs(&[leader]);
    assert_eq!(write.total().await, 1);
}

on_each_protocol!(a_write_at_a_follower_needs_no_heartbeat_after_a_slow_sync_of_the_leader);
async fn a_write_at_a_follower_needs_no_heartbeat_after_a_slow_sync_of_the_leader(
    protocol: Protocol,
) {
    const HEARTBEAT: Duration = Duration::from_secs(1);
    let tuning = Tuning {
        heartbeat_ticks: 100,
        election_ticks: 500..=600,
        ..Tuning::default()
    };
    let members = Members::start(protocol, tuning).await;
    let (leader, [asked, other]) = (members.leader, members.followers);
    // The announcement of this commit begins a heartbeat interval.
    let session = members.session(asked).await;
    members.hold_syncs(&[leader, other]);
    let write = members.write(asked, session, 1).await;
    // From the second heartbeat on, the leader measures its disk in heartbeats.
    sleep(2 * HEARTBEAT + HEARTBEAT / 4).await;
    members.release_syncs(&[leader]);
    assert_eq!(timeout(HEARTBEAT / 2, write.total()).await, Ok(1));
}

#[simulated(flavor = "current_thread")]
async fn a_member_gives_no_checksum_for_an_entry_that_it_has_not_synced() {
    let members = Members::start(RAFT, Tuning::default()).await;
    let (cluster, leader, [held, _]) = (&members.cluster, members.leader, members.followers);
    let session = members.session(leader).await;
    members.hold_syncs(&[held]);
    assert_eq!(members.write(leader, session, 1).await.total().await, 1);
    let has_compared = async |id| cluster[id].comparison().rounds > 0;
    let compared = cluster.wait_until("a round ends", async || has_compared(leader).await);
    compared.await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(cluster[held].query_local(()).await.unwrap(), 1);
    assert!(!has_compared(held).await);

    members.release_syncs(&[held]);
    let compared = cluster.wait_until("it takes part", async || has_compared(held).await);
    compared.await.unwrap();
}
