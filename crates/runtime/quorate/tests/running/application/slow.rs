//! A slow state machine causes no election and no failed request.

use super::{
    Call, Cluster, Count, DEADLINE, Member, Protocol, QUICK, apply_at_once, on_any_protocol,
    on_each_protocol,
};
use quorate::protocol::raft::Raft;
use quorate::replica::{RoleName, Term};
use quorate::task::SpawnBoxed;
use quorate::{GroupId, Replica, Tuning};
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Longer than the longest election timeout.
const STALL_MS: u64 = 3_000;

/// Runs `test` on a new cluster. It returns the term that must have lasted until its end.
async fn assert_no_election(workers: usize, test: impl AsyncFn(&mut Cluster) -> Term) {
    on_any_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, workers).start().await;
        assert_eq!(test(&mut cluster).await, cluster.term());
        cluster.stop().await;
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn a_backlog_of_slow_commands_is_applied_between_heartbeats() {
    assert_no_election(0, async |cluster| {
        let (replicas, term) = (Vec::from_iter(cluster.replicas().cloned()), cluster.term());
        apply_at_once(&replicas, 1_000, &Call::Sleep { ms: 2 }).await;
        // The last of these callers waits for longer than five election timeouts.
        apply_at_once(&replicas, 56, &Call::Sleep { ms: 200 }).await;
        for replica in &replicas {
            assert_eq!(replica.query(QUICK).await, Ok(1_056));
        }
        term
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn a_slow_replay_after_a_restart_needs_only_one_election() {
    assert_no_election(0, async |cluster| {
        let leader = cluster.with_role(RoleName::Leader).await;
        apply_at_once(&[leader], 150, &Call::Sleep { ms: 20 }).await;
        cluster.stop().await;
        for options in cluster.options.clone() {
            cluster.start_member(options, false).await;
        }
        let term = cluster.with_role(RoleName::Leader).await.status().term;
        for replica in cluster.replicas() {
            replica.ready(DEADLINE).await.unwrap();
            assert_eq!(replica.query(QUICK).await, Ok(150));
        }
        term
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn a_backlog_of_slow_queries_is_answered_between_heartbeats() {
    assert_no_election(0, async |cluster| {
        let (leader, term) = (cluster.with_role(RoleName::Leader).await, cluster.term());
        // `read` evaluates its query in a step of the protocol, and `query` between the steps.
        for in_step in [false, true] {
            let mut callers = JoinSet::new();
            for _ in 0..STALL_MS / 100 {
                let (leader, slow) = (leader.clone(), Call::Sleep { ms: 100 });
                callers.spawn_boxed(async move {
                    match in_step {
                        true => leader.as_leader().read(slow).await.unwrap(),
                        false => leader.query(slow).await.unwrap(),
                    }
                });
            }
            assert!(callers.join_all().await.iter().all(|count| *count == 0));
        }
        assert_eq!(leader.apply(QUICK).await, Ok(1));
        term
    })
    .await;
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn steps_that_postponed_commands_replay() {
    on_each_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, 0).with_event_logs().start().await;
        let leader = cluster.with_role(RoleName::Leader).await;
        let options = leader.node().options().clone();
        apply_at_once(&[leader], 30, &Call::Sleep { ms: 11 }).await;
        cluster.stop().await;
        let folder = options.event_log.as_ref().unwrap();
        let logs = quorate::protocol::driver::event_logs(folder, options.id, crate::GROUP).unwrap();
        let text = std::fs::read_to_string(&logs[0]).unwrap();
        assert!(text.contains("denied"));
        cluster.options.iter().for_each(protocol.replay);
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn peers_wait_for_a_member_that_is_in_one_long_call() {
    assert_no_election(2, async |cluster| {
        let (leader, term) = (cluster.with_role(RoleName::Leader).await, cluster.term());
        let stall = Call::Sleep { ms: STALL_MS };
        assert_eq!(leader.query(stall.clone()).await, Ok(0));
        leader.apply(stall).await.unwrap();
        assert_eq!(leader.apply(QUICK).await.unwrap(), 2);
        term
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn a_leader_waits_for_its_only_follower_to_load_a_snapshot() {
    assert_no_election(2, async |cluster| {
        let away = cluster.with_role(RoleName::Follower).await.id();
        let away = cluster.stop_member(away).await;
        let leader = cluster.with_role(RoleName::Leader).await;
        // Two checks of the quorum fall into this time.
        leader.apply(Call::SlowLoad { ms: 4_500 }).await.unwrap();
        for _ in 0..12 {
            let megabyte = Call::Data(vec![0; 1 << 20].into());
            leader.apply(megabyte).await.unwrap();
        }
        let term = cluster.term();
        let other = cluster
            .replicas()
            .find(|it| it.id() != leader.id())
            .unwrap()
            .id();
        let returned = cluster.start_member(away, false).await.id();
        while !leader.node().transport().stats()[&returned].connected {
            sleep(Duration::from_millis(10)).await;
        }
        cluster.stop_member(other).await;
        assert_eq!(leader.apply(QUICK).await.unwrap(), 14);
        term
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn more_slow_groups_than_workers_keep_their_leaders() {
    let mut cluster = Cluster::new(Protocol::of::<Raft<Count>>(), 2).start().await;
    let mut replicas = Vec::new();
    for member in &cluster.members {
        let _runtime = member.runtime.enter();
        for group in (2..6).map(GroupId) {
            let started = Replica::start(
                member.replica.node(),
                group,
                Tuning::default(),
                Count::default(),
            );
            replicas.push(started.unwrap());
        }
    }
    for replica in &replicas {
        replica.ready(DEADLINE).await.unwrap();
    }
    replicas.extend(cluster.replicas().cloned());
    let terms = || Vec::from_iter(replicas.iter().map(|it| it.status().term));
    let (before, mut callers) = (terms(), JoinSet::new());
    for replica in &replicas[..4] {
        let replica = replica.clone();
        callers.spawn_boxed(async move { replica.apply(Call::Sleep { ms: STALL_MS }).await });
    }
    assert_eq!(callers.join_all().await, [Ok(1), Ok(1), Ok(1), Ok(1)]);
    sleep(Duration::from_millis(2 * STALL_MS)).await;
    assert_eq!(terms(), before);
    cluster.stop().await;
}

/// The notices about a long call must not postpone the elections of other groups.
#[simulated(flavor = "current_thread")]
async fn a_stopped_leader_is_replaced_while_another_group_on_its_node_is_in_a_long_call() {
    const OTHER: GroupId = GroupId(2);
    const POLL: Duration = Duration::from_millis(50);
    let start = |member: &Member| {
        let (_runtime, node) = (member.runtime.enter(), member.replica.node());
        Replica::start(node, OTHER, Tuning::default(), Count::default()).unwrap()
    };
    let leads = |replica: &Replica<Count>| replica.status().role == RoleName::Leader;
    let mut cluster = Cluster::new(Protocol::of::<Raft<Count>>(), 2).start().await;
    let mut replicas = Vec::from_iter(cluster.members.iter().map(start));
    let busy = cluster.with_role(RoleName::Leader).await;
    let at = replicas.iter().position(|it| it.id() == busy.id()).unwrap();
    for restarts in [true, false] {
        let take_over = async {
            while !leads(&replicas[at]) {
                if let Some(leader) = replicas.iter().find(|it| leads(it)) {
                    // The loop repeats a hand-over that fails.
                    let _ = leader.as_leader().hand_over(Some(busy.id())).await;
                }
                sleep(POLL).await;
            }
        };
        timeout(DEADLINE, take_over).await.unwrap();
        replicas[at].apply(QUICK).await.unwrap();
        let term = replicas[at].status().term;
        let replace = async {
            // The first notices arrive meanwhile.
            sleep(Duration::from_millis(500)).await;
            busy.node().stop_group(OTHER).await.unwrap();
            if restarts {
                replicas[at] = start(&cluster.members[at]);
            }
            // A replica that has stopped keeps its last role.
            let is_successor = |it: &Replica<Count>| leads(it) && it.status().term > term;
            while !replicas.iter().any(is_successor) {
                sleep(POLL).await;
            }
        };
        let (answer, replaced) = tokio::join!(
            busy.query(Call::Sleep { ms: 3 * STALL_MS }),
            timeout(Duration::from_millis(3 * STALL_MS), replace),
        );
        assert!(replaced.is_ok(), "no new leader; restarts: {restarts}");
        assert_eq!(answer, Ok(0));
    }
    cluster.stop().await;
}
