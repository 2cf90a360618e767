//! The requests with which a restore publishes the feed, and the point at which it continues.

use super::*;
use quorate_feed::proto::feed_server::{Feed, FeedServer};
use quorate_feed::{BODY_BYTES_MAX, proto};
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

#[test]
fn a_restore_of_the_feed_continues_only_after_its_own_messages() {
    let saved = ["a", "b", "c"].map(|body| (String::new(), Bytes::from(body)));
    for (first, bodies, expected) in [
        (1, "", Some(0)),
        (1, "a b", Some(2)),
        (2, "b", Some(2)),
        (1, "a b c d", Some(3)),
        (70, "a b c", Some(3)),
        (1, "a x", None),
        (70, "x", None),
    ] {
        // The member was restored, so its positions are far above the numbers of the messages.
        let sender = quorate::NodeId(1);
        let message = |(sequence, body): (u64, &'static str)| Message {
            sender,
            sequence,
            position: (1 << 20) + sequence,
            clock: quorate_feed::Clock::from_entries([(sender, sequence)]).unwrap(),
            author: String::new(),
            body: body.into(),
        };
        let retained = (first..).zip(bodies.split_whitespace()).map(message);
        let retained: Vec<_> = retained.collect();
        assert_eq!(published(&saved, &retained), expected, "{bodies}");
    }
}

type Answer<T> = Result<Response<T>, Status>;

/// A member that records the messages of each request that it accepts.
struct Recorder {
    /// Release 0.9 ignores the field `messages`.
    is_old: bool,
    requests: Mutex<Vec<Vec<(String, Bytes)>>>,
}

#[tonic::async_trait]
impl Feed for Recorder {
    type FollowStream = stream::Empty<Result<proto::FollowResponse, Status>>;

    async fn publish(
        &self,
        request: Request<proto::PublishRequest>,
    ) -> Answer<proto::PublishResponse> {
        let request = request.into_inner();
        let plain = request
            .bodies
            .into_iter()
            .map(|body| (request.author.clone(), body));
        let authored = request.messages.into_iter().filter(|_| !self.is_old);
        let messages = Vec::from_iter(plain.chain(authored.map(|it| (it.author, it.body))));
        let bytes: usize = messages.iter().map(|(_, body)| body.len()).sum();
        if messages.is_empty() || bytes > REQUEST_BYTES_MAX {
            return Err(Status::invalid_argument("empty or too large"));
        }
        self.requests.lock().await.push(messages);
        Ok(Response::new(proto::PublishResponse {
            member: 1,
            first: 1,
            published: 1,
        }))
    }

    async fn status(&self, _: Request<proto::StatusRequest>) -> Answer<proto::StatusResponse> {
        Ok(Response::new(proto::StatusResponse::default()))
    }

    async fn follow(&self, _: Request<proto::FollowRequest>) -> Answer<Self::FollowStream> {
        unreachable!("the client only publishes")
    }

    async fn hand_over(
        &self,
        _: Request<proto::HandOverRequest>,
    ) -> Answer<proto::HandOverResponse> {
        unreachable!("the client only publishes")
    }
}

/// Restores messages of two authors who take turns, and returns the number of accepted requests. Each costs a sync.
async fn requests_for(count: usize, body_bytes: usize, is_old: bool) -> usize {
    let requests = Mutex::default();
    let member = Arc::new(Recorder { is_old, requests });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let routes = tonic::service::Routes::new(FeedServer::from_arc(member.clone()));
    let server = quorate::node::serve_clients(routes, listener, std::future::pending());
    let server = quorate::task::spawn(server);
    let options = quorate_client::ClientOptions {
        timeout: Duration::from_secs(60),
        attempt_timeout: Duration::from_secs(60),
    };
    let client = quorate_feed::Client::new([address], options).unwrap();
    let message = |at: usize| {
        (
            ["anna", "berta"][at % 2].to_owned(),
            Bytes::from(vec![at as u8; body_bytes]),
        )
    };
    let messages: Vec<(String, Bytes)> = (0..count).map(message).collect();
    publish(&client, &messages).await.unwrap();
    server.abort();
    let requests = member.requests.lock().await;
    assert!(requests.concat() == messages);
    requests.len()
}

#[tokio::test]
async fn messages_of_different_authors_share_a_request() {
    assert_eq!(requests_for(1000, 10, false).await, 4);
    assert_eq!(requests_for(17, BODY_BYTES_MAX, false).await, 3);
}

#[tokio::test]
async fn a_member_of_release_0_9_gets_one_author_in_each_request() {
    assert_eq!(requests_for(20, 10, true).await, 20);
}
