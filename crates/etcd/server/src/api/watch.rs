//! The service `Watch`.

use super::services::watch_server::Watch;
use super::{Answer, Responses, requires_leader};
use crate::auth::Credentials;
use crate::dispatcher::Subscription;
use crate::server::{Reply, Server};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use quorate_etcd_core::pb;
use tonic::{Request, Response, Status, Streaming};

struct Connection {
    server: Server,
    credentials: Credentials,
    subscription: Subscription,
    requests: Streaming<pb::WatchRequest>,
    has_requests: bool,
    interruption: BoxFuture<'static, Status>,
}

impl Connection {
    /// Requests are read only while gRPC waits for a response, so a client that does not read cannot fill the memory.
    async fn next(&mut self) -> Reply<pb::WatchResponse> {
        loop {
            tokio::select! {
                status = &mut self.interruption => return Err(status),
                response = self.subscription.next() => return response,
                request = self.requests.message(), if self.has_requests => match request? {
                    Some(pb::WatchRequest { request: Some(request) }) => {
                        let caller = self.server.identify(&self.credentials).await?;
                        self.subscription.request(caller, request);
                    }
                    // etcd ignores requests of an unknown kind too.
                    Some(_) => {}
                    None => self.has_requests = false,
                },
            }
        }
    }
}

#[tonic::async_trait]
impl Watch for Server {
    type WatchStream = Responses<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Answer<Self::WatchStream> {
        let (server, requires_leader) = (self.clone(), requires_leader(&request));
        let connection = Connection {
            server: self.clone(),
            credentials: Credentials::of(&request),
            subscription: Subscription::open(self),
            requests: request.into_inner(),
            has_requests: true,
            interruption: Box::pin(async move { server.interruption(requires_leader).await }),
        };
        let responses = stream::try_unfold(connection, |mut connection| async move {
            Ok::<_, Status>(Some((connection.next().await?, connection)))
        });
        Ok(Response::new(responses.boxed()))
    }
}
