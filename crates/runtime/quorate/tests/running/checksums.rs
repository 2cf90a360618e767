//! Members compare the states of an application's own state machine, on each consensus protocol.

use super::{GROUP, open, peers, tuning};
use quorate::driver::DrivenMachine;
use quorate::raft::Raft;
use quorate::{Comparison, Consensus, Index, NodeId, Reads, Replica, StateMachine};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::hash::Hasher;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A sum whose `apply` depends on a local setting, as it might on a clock or an environment variable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Tally {
    total: u64,
    local_factor: u64,
}

impl StateMachine for Tally {
    type Command = u64;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, amount: &u64) {
        self.total += amount * self.local_factor;
    }

    fn query(&self, (): &()) {}

    fn write_checksum(&self, hasher: &mut dyn Hasher) {
        hasher.write_u64(self.total);
    }
}

/// Runs three members with these factors under constant writes, until each has a comparison that `is_final`.
async fn compare<M>(factors: [u64; 3], is_final: fn(&Comparison) -> bool) -> Vec<Comparison>
where
    M: Consensus<Tally> + DrivenMachine,
{
    let (dir, peers, mut members) = (DataDir::new().unwrap(), peers(), Vec::new());
    for (id, local_factor) in peers.keys().zip(factors) {
        let node = open(*id, &peers, dir.path()).await.unwrap();
        let genesis = Tally {
            total: 0,
            local_factor,
        };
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
    for member in members {
        member.node().clone().shutdown().await.unwrap();
    }
    found
}

async fn differences_are_reported<M: Consensus<Tally> + DrivenMachine>() {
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

#[simulated(flavor = "current_thread")]
async fn an_apply_that_is_not_deterministic_is_reported_with_raft() {
    differences_are_reported::<Raft<Tally>>().await;
}

#[simulated(flavor = "current_thread")]
async fn an_apply_that_is_not_deterministic_is_reported_with_multi_paxos() {
    differences_are_reported::<MultiPaxos<Tally>>().await;
}

#[simulated(flavor = "current_thread")]
async fn an_apply_that_is_not_deterministic_is_reported_with_zab() {
    differences_are_reported::<Zab<Tally>>().await;
}
