//! Many callers at once: each gets the answer to its own command, whatever happens to the others.

use super::{Call, Count, Protocol, on_each_protocol};
use parking_lot::Mutex;
use quorate::replica::{Changes, Outcome, SessionId};
use quorate::task::SpawnBoxed;
use quorate::testing::Cluster;
use quorate::{NodeId, Replica, RequestError};
use quorate_test_macros::simulated;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::StreamExt;

const CALLERS_PER_MEMBER: u64 = 12;

/// All callers write at multiples of this time, so that their commands form batches.
const PERIOD: Duration = Duration::from_millis(400);

/// The events of a test. Each command has a number of its own.
#[derive(Default)]
struct Ledger {
    next_number: u64,
    /// For each response, the command that has caused it, according to the members' subscribers.
    applied: BTreeMap<u64, u64>,
    /// The response that the caller of each command has got.
    answered: BTreeMap<u64, u64>,
    refused: BTreeSet<u64>,
    cancelled: BTreeSet<u64>,
    unknown: usize,
    snapshots: usize,
    is_over: bool,
}

impl Ledger {
    fn new_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
}

type Shared = Arc<Mutex<Ledger>>;

fn command(number: u64, bytes: usize) -> Call {
    let mut data = number.to_le_bytes().to_vec();
    data.resize(bytes, 0);
    Call::Data(data.into())
}

async fn follow(mut changes: Changes<Count>, ledger: Shared) {
    while let Some(change) = changes.next().await {
        let mut ledger = ledger.lock();
        let Ok(change) = change else {
            ledger.snapshots += 1;
            continue;
        };
        let Call::Data(data) = &change.command else {
            panic!("nobody has written {change:?}");
        };
        let number = u64::from_le_bytes(*data.first_chunk().unwrap());
        let known = ledger.applied.entry(change.response).or_insert(number);
        assert_eq!(*known, number, "the members differ");
    }
}

/// The result of a write: its response, or whether it may have taken effect.
async fn write(
    replica: &Replica<Count>,
    way: u64,
    session: SessionId,
    number: u64,
) -> Result<u64, bool> {
    let call = command(number, 16);
    let is_unknown = |error| matches!(error, RequestError::Unknown(_));
    let outcome = match way {
        0 => return replica.apply(call).await.map_err(is_unknown),
        1 => (replica.apply_in(session, number, call).await).map_err(is_unknown)?,
        _ => (replica.as_leader().write(session, number, call).await).map_err(is_unknown)?,
    };
    match outcome {
        Outcome::Applied(response) | Outcome::Repeated(response) => Ok(response),
        other => panic!("the latest command of an open session is {other:?}"),
    }
}

async fn call(
    replica: Replica<Count>,
    caller: u64,
    session: SessionId,
    began: Instant,
    ledger: Shared,
) {
    for round in 1_u64.. {
        let periods = began.elapsed().div_duration_f64(PERIOD) as u32;
        sleep_until(began + PERIOD * (periods + 1)).await;
        if ledger.lock().is_over {
            return;
        }
        // A cancelled command is still on its way when the next one uses its session.
        if (caller + round).is_multiple_of(4) {
            let number = ledger.lock().new_number();
            tokio::select! {
                biased;
                _ = write(&replica, caller % 3, session, number) => {}
                () = std::future::ready(()) => {
                    ledger.lock().cancelled.insert(number);
                }
            }
        }
        let number = ledger.lock().new_number();
        let result = write(&replica, caller % 3, session, number).await;
        let mut ledger = ledger.lock();
        match result {
            Ok(response) => _ = ledger.answered.insert(number, response),
            Err(true) => ledger.unknown += 1,
            Err(false) => _ = ledger.refused.insert(number),
        }
    }
}

/// Cuts the leader off until its callers have timed out, and the others have replaced their logs by snapshots.
async fn depose_leader(cluster: &Cluster<Replica<Count>>, ledger: &Shared) {
    let old = cluster.leader().await.unwrap();
    cluster.isolate(old);
    let new = cluster.leader().await.unwrap();
    for _ in 0..10 {
        let number = ledger.lock().new_number();
        let response = cluster[new].apply(command(number, 1 << 20)).await.unwrap();
        ledger.lock().answered.insert(number, response);
    }
    sleep(cluster[old].election_timeout() * 6).await;
    cluster.heal_all();
    cluster[old].latest_state().await.unwrap();
}

async fn write_under_faults(protocol: Protocol) {
    let start = protocol.start;
    let cluster = Cluster::start(3, move |node, _| Ok(start(node, crate::tuning())));
    let cluster = cluster.await.unwrap();
    let (ledger, began) = (Shared::default(), Instant::now());
    let (mut subscribers, mut callers) = (JoinSet::new(), JoinSet::new());
    cluster.leader().await.unwrap();
    for (_, replica) in cluster.running() {
        subscribers.spawn_boxed(follow(replica.subscribe(), ledger.clone()));
    }
    for (_, replica) in cluster.running() {
        for caller in 0..CALLERS_PER_MEMBER {
            let session = replica.new_session().await.unwrap();
            callers.spawn_boxed(call(
                replica.clone(),
                caller,
                session,
                began,
                ledger.clone(),
            ));
        }
    }
    sleep(3 * PERIOD).await;
    depose_leader(&cluster, &ledger).await;
    sleep(3 * PERIOD).await;
    ledger.lock().is_over = true;
    callers.join_all().await;
    let (state, _) = cluster[NodeId(1)].latest_state().await.unwrap();
    for (_, replica) in cluster.running() {
        replica.node().clone().shutdown().await.unwrap();
    }
    subscribers.join_all().await;

    let ledger = ledger.lock();
    let numbers = BTreeSet::from_iter(ledger.applied.values().copied());
    assert_eq!(
        numbers.len() as u64,
        state.commands,
        "a command was applied twice"
    );
    for (number, response) in &ledger.answered {
        assert_eq!(
            ledger.applied.get(response),
            Some(number),
            "another caller's answer"
        );
    }
    assert!(
        numbers.is_disjoint(&ledger.refused),
        "a refused command was applied"
    );
    assert!(!numbers.is_disjoint(&ledger.cancelled));
    assert!(ledger.answered.len() > 100 && ledger.unknown > 0 && ledger.snapshots > 0);
}

#[simulated(flavor = "current_thread")]
async fn each_caller_gets_its_own_answer_despite_cancellations_timeouts_elections_and_snapshots() {
    quorate_test_dir::reserve_descriptors();
    on_each_protocol(write_under_faults).await;
}

/// A write sets its timer late, but counts from its beginning.
#[simulated(flavor = "current_thread")]
async fn a_write_without_a_majority_ends_after_five_election_timeouts() {
    quorate_test_dir::reserve_descriptors();
    let start = Protocol::of::<quorate::protocol::raft::Raft<Count>>().start;
    let cluster = Cluster::start(3, move |node, _| Ok(start(node, crate::tuning())));
    let cluster = cluster.await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    for id in [leader, follower] {
        cluster[id].apply(super::QUICK).await.unwrap();
    }
    cluster.isolate(leader);
    cluster.isolate(follower);
    let tenths = async |id| {
        let began = Instant::now();
        let error = cluster[id].apply(super::QUICK).await.unwrap_err();
        let timeouts = began
            .elapsed()
            .div_duration_f64(cluster[id].election_timeout());
        (
            (timeouts * 10.0).round() as u32,
            matches!(error, RequestError::Unknown(_)),
        )
    };
    assert_eq!(
        tokio::join!(tenths(leader), tenths(follower)),
        ((50, true), (50, true))
    );
    // Now no leader is known, so the command goes nowhere.
    assert_eq!(tenths(follower).await, (50, false));
}

#[simulated]
async fn commands_that_were_sent_to_a_dead_leader_wait_while_the_next_one_is_full() {
    quorate_test_dir::reserve_descriptors();
    let start = Protocol::of::<quorate::protocol::raft::Raft<Count>>().start;
    let tuning = quorate::Tuning {
        max_waiting: 10,
        ..crate::tuning()
    };
    let cluster = Cluster::start(3, move |node, _| Ok(start(node, tuning.clone())));
    let cluster = cluster.await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut sessions = Vec::new();
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        for _ in 0..9 {
            let session = cluster[id].new_session().await.unwrap();
            sessions.push((cluster[id].clone(), session));
        }
        cluster.slow_disk(id, Duration::from_millis(20));
    }
    cluster.isolate(leader);
    let mut callers = JoinSet::new();
    for (replica, session) in sessions {
        callers.spawn_boxed(async move { _ = write(&replica, 1, session, 1).await.unwrap() });
    }
    assert_eq!(callers.join_all().await.len(), 18);
}

#[simulated]
async fn two_callers_with_the_same_request_do_not_flood_the_log() {
    quorate_test_dir::reserve_descriptors();
    let start = Protocol::of::<quorate::protocol::raft::Raft<Count>>().start;
    let cluster = Cluster::start(3, move |node, _| Ok(start(node, crate::tuning())));
    let cluster = cluster.await.unwrap();
    let leader = &cluster[cluster.leader().await.unwrap()];
    let session = leader.new_session().await.unwrap();
    let before = leader.status().applied.0;
    let both = tokio::join!(write(leader, 1, session, 1), write(leader, 1, session, 1));
    assert!(both.0.is_ok() && both.0 == both.1, "{both:?}");
    let entries = leader.status().applied.0 - before;
    assert!(entries <= 4, "{entries}");
}
