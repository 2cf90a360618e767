//! The spans of requests that are refused, or whose callers stop waiting.

use super::root_causes::replicas;
use super::{Trace, collector, export_to, exporting_members, traced, variables};
use quorate_client::ClientOptions;
use quorate_coordination::Session;
use quorate_tests::simulated;
use std::time::Duration;

/// Waits for less than the time after which a leader without a majority steps down.
async fn abandon(request: impl Future) {
    let result = tokio::time::timeout(Duration::from_millis(100), request).await;
    assert!(result.is_err(), "the request was answered");
}

#[simulated]
async fn a_replica_without_a_majority_exports_the_stage_that_has_failed() {
    let collector = collector().await;
    let export = export_to(&collector);
    let cluster = replicas().await;
    let leader = cluster.leader().await.unwrap();
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    let (replica, follower) = (&cluster[leader], &cluster[followers[0]]);
    replica.apply(0).await.unwrap();
    follower.apply(0).await.unwrap();
    let answered = traced(async {
        follower.query(()).await.unwrap();
        follower.latest_state().await.unwrap();
        replica.as_leader().query(()).await.unwrap();
    });
    let answered = answered.await;
    let refused =
        traced(async { _ = follower.as_leader().open_session().await.unwrap_err() }).await;

    for id in &followers {
        cluster.delay(leader, *id, Duration::from_secs(3600));
    }
    let confirmation = "read > confirm leader";
    let abandoned = [
        (traced(abandon(replica.apply(0))).await, "write > majority"),
        (traced(abandon(follower.apply(0))).await, "write > forward"),
        (traced(abandon(follower.query(()))).await, confirmation),
        (traced(abandon(follower.latest_state())).await, confirmation),
        (
            traced(abandon(replica.as_leader().read(()))).await,
            confirmation,
        ),
    ];
    // The follower's query is still queued. Its spans would be lost if they were still open.
    drop(export);

    let trace = Trace::complete(&collector, &answered).await;
    for path in ["read", confirmation, "read > catch up"] {
        assert_eq!(trace.values(path, "error.type"), [""; 0], "{path}");
    }
    assert_eq!(trace.0.len(), 1 + 3 * 3);
    let trace = Trace::complete(&collector, &refused).await;
    assert_eq!(trace.values("test > write", "error.type"), ["not leader"]);
    assert_eq!(trace.0.len(), 2, "a refused write has no stages");
    for (id, stage) in abandoned {
        let trace = Trace::sealed(&collector, &id).await;
        for path in [stage, stage.split(" > ").next().unwrap()] {
            assert_eq!(trace.values(path, "error.type"), ["cancelled"], "{path}");
        }
    }
}

#[simulated]
async fn a_call_fails_at_the_member_when_its_client_stops_waiting() {
    let collector = collector().await;
    let mut cluster = exporting_members(&variables(&collector.grpc, "grpc"));
    let leader = cluster.leader().await.id;
    let store = cluster.retrying_client();
    let open = async || {
        Session::open(&store, Duration::from_secs(60))
            .await
            .unwrap()
    };
    let (holder, waiter) = (open().await, open().await);
    let _hold = holder.lock("secret").await.unwrap();
    let address = vec![cluster.client_address(leader).to_owned()];
    let registers = quorate_register::Client::new(address, ClientOptions::default()).unwrap();
    registers.propose("decided", "secret").await.unwrap();

    let export = export_to(&collector);
    let lock = traced(abandon(waiter.lock("secret"))).await;
    for id in cluster.others(leader) {
        cluster.kill(id);
    }
    let proposal = traced(abandon(registers.propose("secret", "secret"))).await;
    let read = traced(abandon(registers.read("other secret"))).await;
    drop(export);

    let trace = Trace::sealed(&collector, &lock).await;
    assert_eq!(trace.values("wait for lock", "error.type"), ["cancelled"]);
    for (id, method) in [(proposal, "Propose"), (read, "Read")] {
        let trace = Trace::complete(&collector, &id).await;
        let call = format!("quorate.register.v1.Registers/{method}");
        for path in ["call", &call, "paxos"] {
            assert_eq!(trace.values(path, "error.type"), ["cancelled"], "{path}");
        }
        assert_eq!(trace.values(&call, "rpc.grpc.status_code"), ["1"]);
        assert_eq!(
            trace.values("paxos", "quorate.member"),
            [leader.to_string()]
        );
    }
}
