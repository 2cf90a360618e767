//! A blocking client for etcd's gRPC API.

use crate::world::Node;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use prost::Message;
use quorate_etcd_core::pb;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

pub(super) const CLIENT_PORT: u16 = 2379;
pub(super) const PEER_PORT: u16 = 2380;
pub(super) const METRICS_PORT: u16 = 2381;

/// Longer than the seven seconds after which a member gives up.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The interval and the timeout of etcdctl's pings.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) fn address(node: Node, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 1, node as u8 + 1], port))
}

pub(super) fn url(node: Node, port: u16) -> String {
    format!("http://{}", address(node, port))
}

#[derive(Debug)]
pub(super) enum Error {
    /// The request has not left the client.
    NotSent(String),
    /// The request may or may not have taken effect.
    Failed(Status),
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        match error {
            Error::NotSent(why) => format!("cannot connect: {why}"),
            Error::Failed(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }
}

pub(super) struct Client {
    runtime: Runtime,
    channels: Mutex<BTreeMap<Node, Channel>>,
    timeout: Duration,
    pings: bool,
}

fn path(method: &str) -> PathAndQuery {
    let path = format!("/etcdserverpb.{method}");
    path.parse().expect("a method's name is a valid path")
}

impl Client {
    pub(super) fn new() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        Client {
            runtime: runtime.expect("a runtime can be started"),
            channels: Mutex::default(),
            timeout: TIMEOUT,
            pings: false,
        }
    }

    /// A client that waits for `timeout`, unless the member stops answering pings.
    pub(super) fn with_pings(timeout: Duration) -> Self {
        Client {
            timeout,
            pings: true,
            ..Client::new()
        }
    }

    async fn connect(&self, node: Node) -> Result<Grpc<Channel>, String> {
        let known = self.channels.lock().get(&node).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => {
                let endpoint = Endpoint::new(url(node, CLIENT_PORT)).expect("the URL is valid");
                let mut endpoint = endpoint.connect_timeout(Duration::from_secs(1));
                if self.pings {
                    endpoint = endpoint
                        .http2_keep_alive_interval(PING_INTERVAL)
                        .keep_alive_timeout(PING_TIMEOUT);
                }
                endpoint.connect().await.map_err(|it| it.to_string())?
            }
        };
        self.channels.lock().insert(node, channel.clone());
        let mut grpc = Grpc::new(channel);
        grpc.ready().await.map_err(|it| it.to_string())?;
        Ok(grpc)
    }

    /// Drops the connection after any error, because one to a host without power stays silent.
    fn run<T>(
        &self,
        node: Node,
        call: impl AsyncFnOnce(Grpc<Channel>) -> Result<T, Status>,
    ) -> Result<T, Error> {
        let call = async {
            let grpc = self.connect(node).await.map_err(Error::NotSent)?;
            call(grpc).await.map_err(Error::Failed)
        };
        let result = self
            .runtime
            .block_on(async { timeout(self.timeout, call).await });
        let result =
            result.unwrap_or_else(|_| Err(Error::Failed(Status::deadline_exceeded("no answer"))));
        result.inspect_err(|_| drop(self.channels.lock().remove(&node)))
    }

    /// Makes the transactions at the same time. If one fails, the outcomes of all are unknown.
    pub(super) fn transact_at_once(
        &self,
        node: Node,
        requests: Vec<pb::TxnRequest>,
    ) -> Result<Vec<pb::TxnResponse>, Error> {
        self.run(node, async |grpc| {
            let call = async |request| {
                let mut grpc = grpc.clone();
                grpc.ready()
                    .await
                    .map_err(|it| Status::unknown(it.to_string()))?;
                let response =
                    grpc.unary(Request::new(request), path("KV/Txn"), ProstCodec::default());
                Ok(response.await?.into_inner())
            };
            try_join_all(requests.into_iter().map(call)).await
        })
    }

    /// Calls a method such as `KV/Range`.
    pub(super) fn call<Q, A>(&self, node: Node, method: &str, request: Q) -> Result<A, Error>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.run(node, async |mut grpc| {
            let response = grpc.unary(Request::new(request), path(method), ProstCodec::default());
            Ok(response.await?.into_inner())
        })
    }

    /// Renews a lease once.
    pub(super) fn keep_alive(&self, node: Node, id: i64) -> Result<pb::LeaseResponse, Error> {
        let requests = tokio_stream::once(pb::LeaseId { id }).chain(tokio_stream::pending());
        self.run(node, async |mut grpc| {
            let responses = grpc.streaming(
                Request::new(requests),
                path("Lease/LeaseKeepAlive"),
                ProstCodec::default(),
            );
            let response = responses.await?.into_inner().message().await?;
            response.ok_or_else(|| Status::unavailable("the stream has ended"))
        })
    }

    /// Passes the responses of a watch to `receive`, until that returns false or `time` has passed.
    pub(super) fn watch(
        &self,
        node: Node,
        create: pb::WatchCreateRequest,
        time: Duration,
        mut receive: impl FnMut(pb::WatchResponse) -> bool,
    ) -> Result<(), Error> {
        let request = Some(pb::watch_request::Request::Create(create));
        let requests =
            tokio_stream::once(pb::WatchRequest { request }).chain(tokio_stream::pending());
        self.run(node, async |mut grpc| {
            let responses = grpc.streaming(
                Request::new(requests),
                path("Watch/Watch"),
                ProstCodec::default(),
            );
            let mut responses = responses.await?.into_inner();
            let follow = async {
                while responses.message().await?.is_some_and(&mut receive) {}
                Ok(())
            };
            timeout(time, follow).await.unwrap_or(Ok(()))
        })
    }
}
