//! What a client reports when its deadline cuts an attempt off.

use quorate::node::serve_clients;
use quorate::task;
use quorate_feed::proto::feed_server::{Feed, FeedServer};
use quorate_feed::{Client, ClientOptions, proto};
use quorate_test_macros::simulated;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;

/// A member that refuses the first request for its status, and answers no further one.
#[derive(Default)]
struct RefusesOnce(AtomicBool);

#[tonic::async_trait]
impl Feed for RefusesOnce {
    type FollowStream = tokio_stream::Empty<Result<proto::FollowResponse, Status>>;

    async fn status(&self, _: Request<proto::StatusRequest>) -> Answer<proto::StatusResponse> {
        match self.0.swap(true, Ordering::Relaxed) {
            false => Err(quorate_client::elsewhere("the disk is stuck", "")),
            true => std::future::pending().await,
        }
    }

    async fn publish(&self, _: Request<proto::PublishRequest>) -> Answer<proto::PublishResponse> {
        unreachable!("the client has no status")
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

#[simulated(flavor = "current_thread")]
async fn an_attempt_that_the_deadline_cuts_off_does_not_hide_an_earlier_refusal() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let routes = Routes::new(FeedServer::new(RefusesOnce::default()));
    let server = task::spawn(serve_clients(routes, listener, std::future::pending()));
    let options = ClientOptions {
        timeout: Duration::from_secs(3),
        attempt_timeout: Duration::from_secs(2),
    };
    let client = Client::new([address], options).unwrap();
    let error = client.publish("ada", ["hello"]).await.unwrap_err();
    assert!(error.to_string().contains("the disk is stuck"), "{error}");
    server.abort();
}
