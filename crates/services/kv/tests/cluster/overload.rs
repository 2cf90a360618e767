//! A leader whose commits take longer than its clients wait.

use crate::support::Cluster;
use futures_util::future::join_all;
use quorate_kv::proto::{KeepAliveRequest, OpenSessionRequest, WriteRequest};
use quorate_lockstep::Host;
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Code;

const SECOND: Duration = Duration::from_secs(1);

/// The first renewal of an old lease is a command. Most of these have to wait for a session before they can enter the log.
#[simulated(flavor = "current_thread")]
async fn a_renewal_keeps_its_place_when_its_client_gives_up() {
    let cluster = Cluster::start_alone().await;
    let (client, stub) = (cluster.client().await, cluster.leader().await.stub().await);
    let mut leases = Vec::new();
    for _ in 0..8 {
        let (lease, _) = client.open_lease(60 * SECOND).await.unwrap().unwrap();
        leases.push(lease.0);
    }
    // The leader records the deadlines meanwhile.
    sleep(2 * SECOND).await;
    Host::TEST.slow_disk(SECOND / 4);
    let renew = async |&lease| {
        let mut stub = stub.clone();
        let renewed = timeout(SECOND / 10, stub.keep_alive(KeepAliveRequest { lease })).await;
        renewed.is_ok_and(|it| it.is_ok())
    };
    for _ in 0..2 {
        assert_eq!(join_all(leases.iter().map(&renew)).await, [false; 8]);
    }
    sleep(3 * SECOND).await;
    assert_eq!(join_all(leases.iter().map(&renew)).await, [true; 8]);
    // Each command that waits has a session, so repeated keep-alives would show here.
    let sessions = cluster.leader().await.replica.sessions().await.unwrap();
    assert!(sessions < 12, "{sessions}");
    cluster.stop().await;
}

#[simulated(flavor = "current_thread")]
async fn a_refusal_names_the_limit_that_was_reached() {
    let cluster = Cluster::start_alone().await;
    let mut stub = cluster.leader().await.stub().await;
    let opened = stub.open_session(OpenSessionRequest::default()).await;
    let session = opened.unwrap().into_inner().session;
    Host::TEST.slow_disk(SECOND / 4);
    let value = "v".repeat(quorate_kv::VALUE_BYTES_MAX);
    let write = async |sequence| {
        let request = WriteRequest {
            session,
            sequence,
            command: crate::put("key", &value),
        };
        stub.clone().write(request).await.err()
    };
    let errors = join_all((1..=9).map(write)).await.into_iter().flatten();
    let mut refusals = errors.filter(|it| it.code() == Code::ResourceExhausted);
    assert_eq!(
        refusals.next().unwrap().message(),
        "too many pending requests: at most 8388608 bytes may be pending; raise max_waiting_bytes"
    );
    cluster.stop().await;
}
