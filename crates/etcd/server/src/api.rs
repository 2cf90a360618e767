//! The services, and the choice among them for each port.

mod auth;
mod cluster;
mod concurrency;
mod gateway;
mod grpc;
mod health;
mod http;
mod kv;
mod lease;
mod maintenance;
mod metrics;
pub(crate) mod streams;
mod watch;

pub(crate) use grpc::{Grpc, Metered};

use crate::errors::Reply;
use crate::server::Server;
use crate::server::callers::Client;
use axum::Router;
use axum::http::{Request, Response, Version, header};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use quorate::process::PageGuard;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::service::Routes;

/// The result of a call.
type Answer<T> = Reply<tonic::Response<T>>;

/// The responses of a streaming call.
type Responses<T> = BoxStream<'static, Reply<T>>;

/// Whether the client prefers an error to waiting while there is no leader.
fn requires_leader<T>(request: &tonic::Request<T>) -> bool {
    (request.metadata().get("hasleader")).is_some_and(|value| value == "true")
}

/// The services of one kind of port.
#[derive(Clone)]
pub(crate) struct Port {
    grpc: Option<Grpc>,
    http: Router,
    /// A Unix socket has no guard, because a browser cannot reach it.
    pub(crate) pages: Option<PageGuard>,
}

impl Port {
    /// The ports for the client URLs, the HTTP URLs and the metrics URLs. As in etcd, HTTP URLs take HTTP from the client URLs.
    pub(crate) fn all(server: &Server) -> [Port; 3] {
        let grpc = Grpc::for_clients(server);
        let with_gateway = http::router(server, server.config.has_gateway.then_some(&grpc));
        let clients = match server.config.listen_http.is_empty() {
            true => with_gateway.clone(),
            false => Router::new(),
        };
        [
            (Some(grpc), clients),
            (None, with_gateway),
            (None, http::router(server, None)),
        ]
        .map(|(grpc, http)| Port {
            grpc,
            http,
            pages: None,
        })
    }
}

impl Service<Request<Body>> for Port {
    type Response = Response<Metered>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let is_grpc = is_grpc(&request);
        match &self.grpc {
            Some(grpc) if is_grpc => grpc.call(request),
            None if is_grpc => grpc::refuse(grpc::not_here(request.uri().path())),
            _ => {
                if let Some(guard) = self.pages {
                    request.extensions_mut().insert(guard);
                }
                let response = self.http.call(request);
                Box::pin(async { Ok(response.await?.map(|body| Metered::plain(Body::new(body)))) })
            }
        }
    }
}

/// Whether a request is a gRPC call, which bypasses the rules for browsers. A page can set gRPC's content type, but a browser
/// speaks HTTP/2 only over TLS, and always adds `Origin` to a `POST`.
fn is_grpc(request: &Request<Body>) -> bool {
    let headers = request.headers();
    let is_secure = || (request.extensions().get::<Client>()).is_some_and(|it| it.is_secure);
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
        && request.version() == Version::HTTP_2
        && !(headers.contains_key(header::ORIGIN) && is_secure())
}

/// The routes of the peer port. A promoted learner must open that port before it can have a server.
pub(crate) fn for_peers(grpc: Arc<OnceLock<Grpc>>) -> Routes {
    let call = move |request: axum::extract::Request| match grpc.get() {
        Some(grpc) => grpc.call(request.map(Body::new)),
        None => grpc::refuse(tonic::Status::unavailable("the member is starting")),
    };
    Router::new().fallback(call).into()
}
