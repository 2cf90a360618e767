//! The embedded calls of a member whose cluster is not founded, or is a second cluster.

use quorate::node::Network;
use quorate::{Node, NodeId, NodeOptions};
use quorate_feed::{Feed, From, Options, PublishError};
use quorate_test_dir::DataDir;
use std::collections::BTreeSet;

use super::{GROUP, soon};

/// Starts only the first of `members`. A member that lists only itself awaits `init`.
async fn first_of(members: u32, data: &DataDir) -> (Node, Feed) {
    let address = || quorate_process::ports::reserve().unwrap().to_string();
    let listed = (1..=members).map(|id| (NodeId(id), address()));
    let options = NodeOptions::new("test", NodeId(1), listed, data.path());
    let mut network = Network::new();
    network.awaits_init = members == 1;
    let node = Node::open_in(options, network).await.unwrap();
    let feed = Feed::start(&node, GROUP, &Options::default()).unwrap();
    node.connect();
    (node, feed)
}

#[tokio::test]
async fn a_member_publishes_nothing_before_its_founding() {
    let mut results = Vec::new();
    for members in [1, 3] {
        let data = DataDir::new().unwrap();
        let (node, feed) = first_of(members, &data).await;
        let bodies = ["early".into()];
        // A shutdown completes the requests that the member has accepted.
        let (early, stopped) =
            tokio::join!(biased; soon(feed.publish("", &bodies)), node.shutdown());
        stopped.unwrap();
        results.push(early);
    }
    assert_eq!(results, [Err(PublishError::Stopped); 2]);
}

#[tokio::test]
async fn a_second_cluster_serves_neither_publishers_nor_readers() {
    let data = DataDir::new().unwrap();
    let (node, feed) = first_of(1, &data).await;
    let (bodies, mut news) = (["message".into()], feed.follow(From::Kept));
    let init = async { node.transport().init(&BTreeSet::new()).unwrap() };
    let (published, read, ()) =
        tokio::join!(biased; soon(feed.publish("", &bodies)), soon(news.next()), init);
    assert_eq!(published.unwrap().first, 1);
    assert_eq!(read.unwrap().unwrap().len(), 1);

    node.transport().note_rival(NodeId(2));
    let refused = soon(feed.publish("", &bodies)).await;
    let mut news = feed.follow(From::Kept);
    let (read, stopped) = tokio::join!(biased; soon(news.next()), node.shutdown());
    stopped.unwrap();
    assert_eq!(
        (refused, read.is_some()),
        (Err(PublishError::Impaired), false)
    );
}

#[tokio::test]
async fn a_member_that_has_yet_to_join_refuses_to_publish_at_once() {
    let data = DataDir::new().unwrap();
    let address = || quorate_process::ports::reserve().unwrap().to_string();
    let listed = [1, 2].map(|id| (NodeId(id), address()));
    let options = NodeOptions::new("test", NodeId(2), listed, data.path());
    let mut network = Network::new();
    network.joins = true;
    let node = Node::open_in(options, network).await.unwrap();
    let feed = Feed::start(&node, GROUP, &Options::default()).unwrap();
    node.connect();
    let refused = soon(feed.publish("", &["early".into()])).await;
    assert_eq!(refused, Err(PublishError::Away));
    node.shutdown().await.unwrap();
}
