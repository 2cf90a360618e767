//! Passes each gRPC call to its service, after the checks that all calls share, and counts it.

use super::{concurrency, watch};
use crate::deadline;
use crate::errors::{Reply, no_leader, not_for_learners};
use crate::metrics::Call;
use crate::server::Server;
use crate::services::auth_server::AuthServer;
use crate::services::cluster_server::ClusterServer;
use crate::services::election_server::ElectionServer;
use crate::services::kv_server::KvServer;
use crate::services::lease_server::LeaseServer;
use crate::services::lock_server::LockServer;
use crate::services::maintenance_server::MaintenanceServer;
use crate::services::{methods, path_of};
use axum::http::{HeaderMap, Request, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture};
use http_body::{Frame, SizeHint};
use prost_reflect::MethodDescriptor;
use quorate::spans::rpc;
use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::codegen::Service;
use tonic::server::NamedService;
use tonic::{Code, Status};

/// Requests may exceed `--max-request-bytes` by this much, so that they get etcd's error and not that of gRPC.
pub(super) const REQUEST_SLACK_BYTES: usize = 4 << 20;

/// The calls that a learner answers.
const OF_LEARNERS: [&str; 3] = ["Range", "Status", "Snapshot"];

/// The calls that members make of each other. The peer port does not ask for a user.
const OF_PEERS: [&str; 5] = [
    "MemberList",
    "MemberRemove",
    "MemberPromote",
    "LeaseTimeToLive",
    "Status",
];

/// The calls that wait for other clients or do long work between their steps. Each step has a deadline of its own.
const WITH_STEPS: [&str; 10] = [
    "Lock",
    "Campaign",
    "Compact",
    "Defragment",
    "MoveLeader",
    "MemberPromote",
    "MemberRemove",
    "Authenticate",
    "UserAdd",
    "UserChangePassword",
];

type Pending<B> = BoxFuture<'static, Result<Response<B>, Infallible>>;
type Handler = Arc<dyn Fn(Request<Body>) -> Pending<Body> + Send + Sync>;

/// Marks a request that has arrived at the peer port.
#[derive(Clone)]
struct FromPeer;

pub(super) fn is_from_peer<T>(request: &tonic::Request<T>) -> bool {
    request.extensions().get::<FromPeer>().is_some()
}

struct Method {
    handler: Handler,
    /// The method's place in the metrics. Calls of peers and health checks are not counted.
    number: Option<usize>,
    has_steps: bool,
}

impl Method {
    fn new(name: &str, handler: Handler, number: Option<usize>) -> Self {
        Method {
            handler,
            number,
            has_steps: WITH_STEPS.contains(&name),
        }
    }
}

/// The gRPC services of a port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Grpc(Arc<(Server, HashMap<String, Method>)>);

fn named<S>(service: S) -> (&'static str, Handler)
where
    S: Service<Request<Body>, Future = Pending<Body>>
        + NamedService
        + Clone
        + Send
        + Sync
        + 'static,
{
    (
        S::NAME,
        Arc::new(move |request| service.clone().call(request)),
    )
}

/// Returns a function that selects the handler of a method. Requests may be compressed with gzip, and responses never are.
fn handlers(server: &Server) -> impl Fn(&MethodDescriptor) -> Handler + use<> {
    let bytes_max = server.config.request_bytes_max + REQUEST_SLACK_BYTES;
    let kv = KvServer::new(server.clone()).max_decoding_message_size(bytes_max);
    let services = HashMap::from([
        named(kv.accept_compressed(Gzip)),
        named(LeaseServer::new(server.clone()).accept_compressed(Gzip)),
        named(ClusterServer::new(server.clone()).accept_compressed(Gzip)),
        named(MaintenanceServer::new(server.clone()).accept_compressed(Gzip)),
        named(AuthServer::new(server.clone()).accept_compressed(Gzip)),
        named(LockServer::new(server.clone()).accept_compressed(Gzip)),
        named(ElectionServer::new(server.clone()).accept_compressed(Gzip)),
    ]);
    let or_status = |reply: Reply<Response<Body>>| Ok(reply.unwrap_or_else(Status::into_http));
    let server = server.clone();
    move |method: &MethodDescriptor| -> Handler {
        let server = server.clone();
        match method.name() {
            "Watch" => Arc::new(move |request| {
                future::ready(or_status(watch::call(&server, request))).boxed()
            }),
            "Observe" => Arc::new(move |request| {
                (concurrency::observe(server.clone(), request).map(or_status)).boxed()
            }),
            _ => services[method.parent_service().full_name()].clone(),
        }
    }
}

pub(super) fn not_here(path: &str) -> Status {
    Status::unimplemented(format!(
        "quorate-etcd does not implement {path} on this port"
    ))
}

pub(super) fn refuse(status: Status) -> Pending<Metered> {
    Box::pin(async { Ok(status.into_http::<Body>().map(Metered::plain)) })
}

impl Grpc {
    pub(super) fn for_clients(server: &Server) -> Self {
        let handler_of = handlers(server);
        let refusal: Handler = Arc::new(|_| Box::pin(async { Ok(not_for_learners().into_http()) }));
        let method = |(number, method): (usize, MethodDescriptor)| {
            let handler =
                match server.role.voter().is_some() || OF_LEARNERS.contains(&method.name()) {
                    true => handler_of(&method),
                    false => refusal.clone(),
                };
            (
                path_of(&method),
                Method::new(method.name(), handler, Some(number)),
            )
        };
        let mut methods: HashMap<_, _> = methods().enumerate().map(method).collect();
        let health = tonic_health::server::health_reporter().1;
        let (name, health) = named(health.accept_compressed(Gzip));
        for method in ["Check", "Watch"] {
            methods.insert(
                format!("/{name}/{method}"),
                Method::new(method, health.clone(), None),
            );
        }
        Grpc(Arc::new((server.clone(), methods)))
    }

    pub(crate) fn for_peers(server: &Server) -> Self {
        let handler_of = handlers(server);
        let methods = methods()
            .filter(|it| OF_PEERS.contains(&it.name()))
            .map(|method| {
                let service = handler_of(&method);
                let handler = Arc::new(move |mut request: Request<Body>| {
                    request.extensions_mut().insert(FromPeer);
                    service(request)
                });
                (path_of(&method), Method::new(method.name(), handler, None))
            });
        Grpc(Arc::new((server.clone(), methods.collect())))
    }

    pub(super) fn call(&self, request: Request<Body>) -> Pending<Metered> {
        let (server, methods) = &*self.0;
        let Some(method) = methods.get(request.uri().path()) else {
            return refuse(not_here(request.uri().path()));
        };
        let mut call = method
            .number
            .map(|number| server.metrics.begin_call(number));
        let span = match call {
            Some(_) => rpc::begin_request(request.uri().path(), request.headers()),
            None => tracing::Span::none(),
        };
        let requires_leader = (request.headers().get("hasleader")).is_some_and(|it| it == "true");
        let response = match requires_leader && server.leader().is_none() {
            true => Box::pin(async { Ok(no_leader().into_http()) }),
            false => (method.handler)(request),
        };
        let (response, has_steps) = (rpc::in_span(span, response), method.has_steps);
        Box::pin(async move {
            let response = match has_steps {
                true => response.await?,
                false => deadline::shared(response).await?,
            };
            conclude(&mut call, response.headers());
            Ok(response.map(|body| Metered { body, call }))
        })
    }
}

/// Counts the end of a call if `headers` have its status.
fn conclude(call: &mut Option<Call>, headers: &HeaderMap) {
    if let Some(code) = headers.get(Status::GRPC_STATUS)
        && let Some(mut call) = call.take()
    {
        call.code = Code::from_bytes(code.as_bytes());
    }
}

/// The body of a response, which counts the end of its call.
pub(crate) struct Metered {
    body: Body,
    call: Option<Call>,
}

impl Metered {
    pub(super) fn plain(body: Body) -> Self {
        Metered { body, call: None }
    }
}

impl http_body::Body for Metered {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(trailers) = frame
            .as_ref()
            .and_then(|it| it.as_ref().ok()?.trailers_ref())
        {
            conclude(&mut self.call, trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
