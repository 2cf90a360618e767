//! Members compare the states of an application's own state machine, on each consensus protocol.

use super::{GROUP, Sum, open, peers, tuning};
use quorate::protocol::driver::DrivenMachine;
use quorate::protocol::raft::Raft;
use quorate::replica::{Comparison, Consensus, NotReady, Reads};
use quorate::{NodeId, Replica, RequestError};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Runs three members with these factors under constant writes, until each has a comparison that `is_final`.
async fn compare<M>(factors: [u64; 3], is_final: fn(&Comparison) -> bool) -> Vec<Comparison>
where
    M: Consensus<Sum> + DrivenMachine,
{
    let (dir, peers, mut members) = (DataDir::new().unwrap(), peers(), Vec::new());
    for (id, local_factor) in peers.keys().zip(factors) {
        let node = open(*id, &peers, dir.path()).await.unwrap();
        let genesis = Sum::with_local_factor(local_factor);
        let replica = Replica::start_on::<M>(&node, GROUP, tuning(), Reads::Confirmed, genesis);
        members.push(replica.unwrap());
        node.connect();
    }
    let found = || Vec::from_iter(members.iter().map(Replica::comparison));
    let writing = async {
        while !found().iter().all(is_final) {
            let _ = members[0].apply(1).await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(180), writing)
        .await
        .expect(M::NAME);
    let found = found();
    for member in &members {
        match member.is_in_minority() {
            true => assert_refuses(member).await,
            false => assert!(member.query_local(()).await.is_ok()),
        }
    }
    for member in members {
        member.node().clone().shutdown().await.unwrap();
    }
    found
}

async fn assert_refuses(member: &Replica<Sum>) {
    let (why, leader) = (NotReady::Differs(member.id()), member.as_leader());
    let session = member.new_session().await.unwrap();
    let refusals = [
        member.apply(1).await.err(),
        member.apply_in(session, 1, 1).await.err(),
        member.query(()).await.err(),
        member.query_local(()).await.err(),
        member.latest_state().await.err(),
        member.wait_for(|_| Some(())).await.err(),
        leader.write(session, 2, 1).await.err(),
        leader.read(()).await.err(),
        member.ready(Duration::ZERO).await.err().map(Into::into),
    ];
    for (call, refusal) in refusals.into_iter().enumerate() {
        assert_eq!(refusal, Some(RequestError::NotReady(why.clone())), "{call}");
    }
    assert!(member.stall().is_some());
    assert!(member.state().await.is_ok());
}

async fn differences_are_reported<M: Consensus<Sum> + DrivenMachine>() {
    let (equal, one_differs, _) = tokio::join!(
        compare::<M>([1, 1, 1], |found| found.rounds > 0),
        compare::<M>([1, 2, 1], |found| !found.minority.is_empty()),
        compare::<M>([1, 2, 3], |found| found.disputed.len() == 3),
    );
    for (equal, one_differs) in equal.iter().zip(one_differs) {
        assert_eq!(equal.describe(), None);
        assert_eq!(one_differs.minority, [NodeId(2)]);
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn an_apply_that_is_not_deterministic_is_reported_with_raft() {
    differences_are_reported::<Raft<Sum>>().await;
}

#[simulated(flavor = "current_thread")]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_an_apply_that_is_not_deterministic_is_reported_with_multi_paxos() {
    differences_are_reported::<MultiPaxos<Sum>>().await;
}

#[simulated(flavor = "current_thread")]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_an_apply_that_is_not_deterministic_is_reported_with_zab() {
    differences_are_reported::<Zab<Sum>>().await;
}
