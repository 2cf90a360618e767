//! Only the member that was asked evaluates a query, and a panic in it stops nothing.

use super::{Call, Cluster, GROUP, QUICK, on_each_protocol};
use quorate::replica::RoleName;
use quorate::{Bytes, GroupId, Malformed, NodeId, RequestError};
use quorate_test_macros::simulated;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;

/// The id of each [`Call::Traced`] that was evaluated, with the member that did it.
static EVALUATED: Mutex<Vec<(u64, String)>> = Mutex::new(Vec::new());

pub(super) fn trace(id: u64) {
    let member = std::thread::current().name().unwrap().to_owned();
    EVALUATED.lock().unwrap().push((id, member));
}

fn evaluators(id: u64) -> Vec<String> {
    let all = EVALUATED.lock().unwrap();
    let same = all.iter().filter(|(traced, _)| *traced == id);
    same.map(|(_, member)| member.clone()).collect()
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_query_is_evaluated_once_by_the_member_that_was_asked() {
    on_each_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, 0).start().await;
        let leader = cluster.with_role(RoleName::Leader).await;
        for replica in cluster.replicas() {
            let (written, id) = (leader.apply(QUICK).await.unwrap(), rand::random());
            assert_eq!(replica.query(Call::Traced(id)).await, Ok(written));
            assert_eq!(evaluators(id), [replica.id().to_string()]);

            let longer_than_a_message = Call::Data(vec![0; 9 << 20].into());
            assert_eq!(replica.query(longer_than_a_message).await, Ok(written));

            let written = leader.apply(QUICK).await.unwrap();
            assert_eq!(replica.latest_state().await.unwrap().0.commands, written);
        }
        cluster.stop().await;
    })
    .await;
}

#[simulated(flavor = "current_thread")]
async fn a_panic_in_a_query_fails_only_that_request() {
    on_each_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, 0).with_event_logs().start().await;
        let leader = cluster.with_role(RoleName::Leader).await;
        let has_panicked = |error| matches!(error, RequestError::QueryPanicked { .. });
        let read = leader.as_leader().read(Call::Panic).await;
        assert!(read.clone().is_err_and(has_panicked), "{read:?}");
        let queried = leader.as_leader().query(Call::Panic).await;
        assert!(queried.clone().is_err_and(has_panicked), "{queried:?}");
        for replica in cluster.replicas() {
            match replica.as_leader().query(QUICK).await {
                Ok(count) => assert_eq!((replica.id(), count), (leader.id(), 0)),
                Err(error) => assert!(matches!(error, RequestError::NotLeader { .. }), "{error}"),
            }
            let answers = tokio::join!(replica.query(Call::Panic), replica.query(QUICK));
            let message = "division by zero".to_owned();
            let panicked = RequestError::QueryPanicked { message };
            assert_eq!(answers, (Err(panicked), Ok(0)));
            let read = replica.read_here(Call::Panic).await;
            assert!(read.clone().is_err_and(has_panicked), "{read:?}");
        }
        for (replica, count) in cluster.replicas().zip(1..) {
            assert_eq!(replica.apply(QUICK).await, Ok(count));
        }
        cluster.stop().await;
        cluster.options.iter().for_each(protocol.replay);
    })
    .await;
}

/// Collects what a member receives from other replicas.
struct Collector(mpsc::UnboundedSender<Bytes>);

impl quorate::protocol::transport::Inbound for Collector {
    fn receive(&self, _: NodeId, payload: Bytes) -> Result<(), Malformed> {
        self.0
            .send(payload)
            .map_err(|_| Malformed::new("the test has ended"))
    }
}

const RELAY: GroupId = GroupId(GROUP.0 ^ (1 << 63));

#[simulated(flavor = "current_thread")]
async fn a_leader_confirms_a_read_without_evaluating_its_query() {
    on_each_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, 0).start().await;
        let leader = cluster.with_role(RoleName::Leader).await;
        let follower = cluster.with_role(RoleName::Follower).await;
        leader.apply(QUICK).await.unwrap();
        let (transport, (sender, mut answers)) =
            (follower.node().transport(), mpsc::unbounded_channel());
        transport.register(RELAY, Arc::new(Collector(sender)));
        // Read 7 with the query `Call::Panic`, as release 0.9 sends it to a leader whose version it does not know yet.
        transport.send(
            leader.id(),
            RELAY,
            Bytes::from_static(b"\x18\x07\x22\x01\x01"),
        );
        let index = u8::try_from(leader.status().applied.0).unwrap();
        assert_eq!(answers.recv().await.unwrap()[..], [0x18, 7, 0x28, index]);
        cluster.stop().await;
    })
    .await;
}
