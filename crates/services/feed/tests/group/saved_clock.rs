//! A start refuses a saved clock that counts lost messages of the member itself, and no other clock.

use bytes::Bytes;
use quorate::node::Network;
use quorate::testing::{Cluster, simulate};
use quorate::{Node, NodeId, NodeOptions};
use quorate_feed::{Clock, Feed, Options, Reader, StartError};
use quorate_test_dir::DataDir;
use quorate_test_macros::uses_simulation;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

use super::GROUP;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

type Started = Result<(Feed, tokio::sync::Mutex<Reader>), StartError>;

/// Three members whose feeds may fail to start.
struct Members {
    cluster: Cluster<Started>,
    /// The clock for the next start of any member.
    saved: Arc<Mutex<Clock>>,
}

impl Members {
    async fn start() -> Self {
        quorate_test_dir::reserve_descriptors();
        let saved = Arc::<Mutex<Clock>>::default();
        let for_start = saved.clone();
        let cluster = Cluster::start(3, move |node, _| {
            let saved = for_start.lock().unwrap().clone();
            let started = Feed::start_with_reader(node, GROUP, &Options::default(), saved);
            Ok(started.map(|(feed, reader)| (feed, reader.into())))
        });
        let cluster = cluster.await.unwrap();
        Members { cluster, saved }
    }

    async fn restart(&mut self, id: NodeId, saved: &Clock) {
        *self.saved.lock().unwrap() = saved.clone();
        self.cluster.restart(id).await.unwrap();
    }

    async fn publish(&self, id: NodeId, body: &'static str) {
        let (feed, _) = self.cluster[id].as_ref().unwrap();
        feed.publish("", &[body.into()]).await.unwrap();
    }

    /// The next `count` messages at member `id`, and the clock after them.
    async fn read(&self, id: NodeId, count: usize) -> (Vec<Bytes>, Clock) {
        let (_, reader) = self.cluster[id].as_ref().unwrap();
        let (mut reader, mut bodies) = (reader.lock().await, Vec::new());
        while bodies.len() < count {
            for batch in super::soon(reader.next()).await.unwrap().unwrap() {
                bodies.extend(batch.messages().map(|message| message.body));
            }
        }
        (bodies, reader.seen().clone())
    }
}

#[uses_simulation]
#[test]
fn a_restored_member_refuses_a_clock_with_its_lost_messages() {
    simulate(1, async || {
        let mut members = Members::start().await;
        members.publish(THREE, "shared").await;
        let (_, of_peer) = members.read(ONE, 1).await;
        members.cluster.isolate(THREE);
        members.publish(THREE, "lost").await;
        let (_, own) = members.read(THREE, 2).await;
        members.cluster.lose_disk(THREE).await.unwrap();
        members.cluster.heal_all();

        // The first start restores the member, and the second finds the restored log.
        for _ in 0..2 {
            members.restart(THREE, &own).await;
            let error = members.cluster[THREE].as_ref().err().expect("a refusal");
            let quorate_feed::StartError::ReaderAhead(ahead) = error else {
                panic!("{error}")
            };
            assert_eq!((ahead.saved, ahead.published), (2, 1));
            assert!(error.to_string().contains("another member's state"));
        }

        members.restart(THREE, &of_peer).await;
        members.publish(THREE, "new").await;
        for id in [ONE, THREE] {
            assert_eq!(members.read(id, 1).await.0, ["new"]);
        }
    });
}

#[uses_simulation]
#[test]
fn a_restored_member_keeps_its_clock_if_any_peer_has_its_messages() {
    simulate(1, async || {
        let mut members = Members::start().await;
        members.cluster.isolate(ONE);
        members.publish(THREE, "at one peer").await;
        members.read(TWO, 1).await;
        let (_, own) = members.read(THREE, 1).await;
        members.cluster.lose_disk(THREE).await.unwrap();
        members.cluster.heal(ONE, THREE);
        members.restart(THREE, &own).await;
        members.publish(THREE, "new").await;
        assert_eq!(members.read(THREE, 1).await.0, ["new"]);
    });
}

#[uses_simulation]
#[test]
fn a_member_keeps_its_clock_after_a_power_failure() {
    simulate(3, async || {
        let mut members = Members::start().await;
        members.cluster.isolate(THREE);
        members.cluster.slow_disk(THREE, Duration::from_millis(200));
        // The power fails as soon as the reader has the message, which may be before the publisher's answer.
        let own = tokio::select! {
            (_, own) = members.read(THREE, 1) => own,
            () = async {
                members.publish(THREE, "only here").await;
                sleep(Duration::from_secs(60)).await;
            } => panic!("the reader gets no message"),
        };
        members.cluster.lose_power(THREE).await.unwrap();
        members.restart(THREE, &own).await;
        members.publish(THREE, "new").await;
        assert_eq!(members.read(THREE, 1).await.0, ["new"]);
    });
}

#[uses_simulation]
#[test]
fn a_member_that_is_catching_up_accepts_the_clock_of_a_peer() {
    simulate(1, async || {
        let mut members = Members::start().await;
        members.cluster.isolate(THREE);
        members.publish(ONE, "in the copy").await;
        let (_, of_peer) = members.read(ONE, 1).await;
        members.restart(THREE, &of_peer).await;
        members.cluster.heal_all();
        members.publish(ONE, "new").await;
        assert_eq!(members.read(THREE, 1).await.0, ["new"]);
    });
}

#[tokio::test]
async fn a_member_that_reuses_a_number_accepts_a_clock_with_the_former_members_messages() {
    let dir = DataDir::new().unwrap();
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let unused = quorate_process::ports::reserve().unwrap().to_string();
    let options = NodeOptions::new("test", TWO, [(ONE, unused), (TWO, address)], dir.path());
    let mut network = Network::new();
    network.joins = true;
    let node = Node::open_in(options, network).await.unwrap();
    let mut saved = Clock::new();
    saved.set(TWO, 3);
    let (_, reader) = Feed::start_with_reader(&node, GROUP, &Options::default(), saved).unwrap();
    assert_eq!(reader.seen().get(TWO), 3);
    node.shutdown().await.unwrap();
}
