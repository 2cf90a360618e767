//! Readers over gRPC, after a restored member has given the numbers of its lost messages to new ones.

use quorate::NodeId;
use quorate::node::serve_clients;
use quorate::task;
use quorate::testing::{Cluster, simulate};
use quorate_feed::{Client, ClientOptions, Feed, FeedService, From, News, Options, PublishError};
use quorate_test_macros::uses_simulation;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use super::{GROUP, next, soon};

const ONE: NodeId = NodeId(1);
const THREE: NodeId = NodeId(3);

async fn serve(feed: &Feed, address: &str) -> JoinHandle<()> {
    let listener = TcpListener::bind(address).await.unwrap();
    let routes = Routes::new(FeedService::new(feed.clone()).into_server());
    let feed = feed.clone();
    task::spawn(async move {
        let served = serve_clients(routes, listener, feed.stopped()).await;
        served.unwrap();
    })
}

#[uses_simulation]
#[test]
fn a_reader_gets_the_messages_that_reuse_the_numbers_of_lost_ones() {
    simulate(1, async || {
        let cluster = Cluster::start(3, |node, _| {
            Ok(Feed::start(node, GROUP, &Options::default())?)
        });
        let mut cluster: Cluster<Feed> = cluster.await.unwrap();
        let publish = async |feed: &Feed, body: &'static str| {
            feed.publish("", &[body.into()]).await.unwrap();
        };
        let address = quorate_process::ports::reserve().unwrap().to_string();
        let client = Client::new([&address], ClientOptions::default()).unwrap();
        let server = serve(&cluster[THREE], &address).await;
        let mut reader = soon(client.follow(From::Kept)).await.unwrap();
        publish(&cluster[THREE], "shared").await;
        soon(cluster[ONE].follow(From::Kept).next())
            .await
            .unwrap()
            .unwrap();
        cluster.isolate(THREE);
        for body in ["tick", "lost", "lost too"] {
            publish(&cluster[THREE], body).await;
        }
        for body in ["shared", "tick", "lost", "lost too"] {
            assert_eq!(next(&mut reader).await.body, body);
        }
        let mut late = soon(client.follow(From::Now)).await.unwrap();
        publish(&cluster[THREE], "also lost").await;
        for reader in [&mut reader, &mut late] {
            assert_eq!(next(reader).await.body, "also lost");
        }
        cluster.crash(THREE).await.unwrap();
        soon(server).await.unwrap();
        cluster.lose_disk(THREE).await.unwrap();
        cluster.heal_all();
        cluster.restart(THREE).await.unwrap();
        let _server = serve(&cluster[THREE], &address).await;

        let refused = client.follow(From::After(client.seen())).await.err();
        let refusal = refused.expect("a refusal").to_string();
        assert!(refusal.contains("counts 5 messages"), "{refusal}");
        for (sequence, body) in [(2, "tick"), (3, "new")] {
            publish(&cluster[THREE], body).await;
            for reader in [&mut reader, &mut late] {
                let message = next(reader).await;
                assert_eq!((message.sequence, message.body), (sequence, body.into()));
            }
        }

        // The next loss is known in advance.
        std::fs::remove_dir_all(&cluster.node(THREE).options().data).unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        let refused = cluster[THREE].publish("", &["gone".into()]).await;
        assert_eq!(refused, Err(PublishError::Impaired));
    });
}

#[uses_simulation]
#[test]
fn an_embedded_reader_with_a_saved_clock_gets_the_messages_that_reuse_numbers() {
    simulate(1, async || {
        let cluster = Cluster::start(3, |node, _| {
            Ok(Feed::start(node, GROUP, &Options::default())?)
        });
        let mut cluster: Cluster<Feed> = cluster.await.unwrap();
        let publish = async |feed: &Feed, body: &'static str| {
            feed.publish("", &[body.into()]).await.unwrap();
        };
        let first = async |news: &mut News| {
            let batches = soon(news.next()).await.unwrap().unwrap();
            batches[0].posts()[0].body()
        };
        publish(&cluster[THREE], "shared").await;
        first(&mut cluster[ONE].follow(From::Kept)).await;
        cluster.isolate(THREE);
        for body in ["lost", "lost too"] {
            publish(&cluster[THREE], body).await;
        }
        let saved = cluster[THREE].status().await.unwrap().delivered;
        cluster.lose_disk(THREE).await.unwrap();
        cluster.heal_all();
        cluster.restart(THREE).await.unwrap();

        let feed = &cluster[THREE];
        let mut early = feed.follow(From::After(saved.clone()));
        publish(feed, "second").await;
        let mut late = feed.follow(From::After(saved));
        for body in ["third", "fourth"] {
            publish(feed, body).await;
        }
        assert_eq!(first(&mut early).await, "second");
        assert_eq!(first(&mut late).await, "second");

        // A clock that counts only messages which exist is left alone.
        let mut resumed = feed.follow(From::After(feed.status().await.unwrap().delivered));
        publish(feed, "fifth").await;
        assert_eq!(first(&mut resumed).await, "fifth");
    });
}
