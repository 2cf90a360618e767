//! The description of one service of a member.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse;
use quorate::node::{Finding, Severity};
use quorate::{Replica, StateMachine};
use quorate_access::{Policy, Rule};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::NamedService;

use crate::data::Named;
use crate::{Data, Metrics};

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
pub(crate) type Probe = Box<dyn Fn() -> Vec<Finding> + Send + Sync>;
pub(crate) type Lag = Box<dyn Fn() -> Duration + Send + Sync>;
pub(crate) type Collect = Box<dyn Fn(Metrics) -> BoxFuture<Metrics> + Send + Sync>;

/// Everything that a member needs to know of one service: its routes, data, metrics, readiness and lifetime. All parts are
/// optional. Register it with [`Server::add`](crate::Server::add).
#[must_use]
pub struct Service {
    pub(crate) name: String,
    pub(crate) routes: Router,
    /// Whether some routes are not gRPC methods.
    pub(crate) has_http_routes: bool,
    pub(crate) policy: Policy,
    /// The full names of its gRPC services, such as `quorate.kv.v1.Kv`.
    pub(crate) grpc_names: Vec<&'static str>,
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) data: Vec<Named>,
    pub(crate) probes: Vec<Probe>,
    /// The lag of the service's replica, if it has one.
    pub(crate) lag: Option<Lag>,
    pub(crate) collectors: Vec<Collect>,
    pub(crate) stopped: Option<BoxFuture<()>>,
}

impl Service {
    /// A service without any part. `name` appears in errors and in the answer of `/readyz`.
    pub fn new(name: impl Into<String>) -> Self {
        Service {
            name: name.into(),
            routes: Router::new(),
            has_http_routes: false,
            policy: Policy::default(),
            grpc_names: Vec::new(),
            descriptors: Vec::new(),
            data: Vec::new(),
            probes: Vec::new(),
            lag: None,
            collectors: Vec::new(),
            stopped: None,
        }
    }

    /// A service that is ready while `replica` follows the log of a leader, and that stops with it.
    pub(crate) fn of_replica<S>(name: &str, replica: &Replica<S>) -> Self
    where
        S: StateMachine<Command: quorate::Wire, Query: quorate::Wire>,
    {
        let (probed, watched) = (replica.clone(), replica.clone());
        let measured = replica.clone();
        let service = Service {
            lag: Some(Box::new(move || measured.lag())),
            ..Service::new(name)
        };
        service
            .findings(move || probed.findings())
            .stops_with(async move { watched.stopped().await })
    }

    /// Serves a gRPC service that tonic has generated on the client port, and reports its health.
    ///
    /// # Panics
    ///
    /// If this service already has a gRPC service of that name.
    pub fn grpc<S>(self, server: S) -> Self
    where
        S: tonic::codegen::Service<http::Request<Body>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        let routes = tonic::service::Routes::from(Router::new()).add_service(server);
        self.grpc_routes(S::NAME, routes.into_axum_router())
    }

    /// Serves `routes` as the gRPC service `name`.
    pub(crate) fn grpc_routes(mut self, name: &'static str, routes: Router) -> Self {
        self.grpc_names.push(name);
        self.routes = self.routes.merge(routes.reset_fallback());
        self
    }

    /// Offers the definitions of this service through gRPC reflection. `encoded` is a `FileDescriptorSet`, as
    /// `tonic_prost_build`'s `file_descriptor_set_path` writes it.
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    /// Serves HTTP routes on the client port, with its TLS and its connection limit. That port speaks only HTTP/2,
    /// unless you call [`Server::accept_http1`](crate::Server::accept_http1).
    ///
    /// # Panics
    ///
    /// If a route overlaps with another one, as in [`Router::merge`].
    pub fn http(mut self, routes: Router) -> Self {
        self.routes = self.routes.merge(routes);
        self.has_http_routes = true;
        self
    }

    /// Declares what all methods and routes of this service need on a member with access rules: a [`Right`](crate::Right),
    /// or [`Rule::OPEN`]. Without a declaration such a member refuses every call. A handler that needs finer checks finds
    /// a [`Caller`](crate::Caller) in the request's extensions, unless the member has no rules or the route is open.
    pub fn requires(mut self, rule: impl Into<Rule>) -> Self {
        self.policy = self.policy.otherwise(rule);
        self
    }

    /// Like [`Service::requires`], for one route such as `/items/{id}`, or one method such as `/package.Service/Method`.
    /// The first pattern that matches a request applies, and takes precedence over the rule of the whole service.
    pub fn route_requires(mut self, pattern: &str, rule: impl Into<Rule>) -> Self {
        self.policy = self.policy.route(pattern, rule);
        self
    }

    /// Sets the rules of a built-in service.
    pub(crate) fn policy(self, policy: Policy) -> Self {
        Service { policy, ..self }
    }

    /// Declares data that this service keeps on every member. `name` appears in the status and in metrics, and must be
    /// the same on all members.
    pub fn data(mut self, name: impl Into<String>, data: impl Data) -> Self {
        self.data.push((name.into(), Arc::new(data)));
        self
    }

    /// Calls `collect` for every request to `/metrics`. It must not block.
    pub fn metrics(self, collect: impl Fn(&mut Metrics) + Send + Sync + 'static) -> Self {
        self.metrics_async(move |mut metrics| {
            collect(&mut metrics);
            std::future::ready(metrics)
        })
    }

    /// Like [`Service::metrics`], for values that have to be awaited, such as [`Replica::state`]. The future returns the
    /// metrics that it was given. If it takes more than a second, they are left out of the answer, with a warning.
    pub fn metrics_async<F>(
        mut self,
        collect: impl Fn(Metrics) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Metrics> + Send + 'static,
    {
        let boxed = move |metrics| Box::pin(collect(metrics)) as BoxFuture<Metrics>;
        self.collectors.push(Box::new(boxed));
        self
    }

    /// Makes the member's readiness depend on `probe`, which returns the reason why the service is not ready. It is
    /// called several times a second, and must not block.
    pub fn ready_when(
        self,
        probe: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let unready = |why| Finding::new("service_unready", Severity::Unready, why);
        self.findings(move || Vec::from_iter(probe().err().map(unready)))
    }

    /// Adds the findings that `probe` returns to those of the member, and thus to its status, readiness and metrics. It
    /// is called several times a second, and must not block.
    pub fn findings(mut self, probe: impl Fn() -> Vec<Finding> + Send + Sync + 'static) -> Self {
        self.probes.push(Box::new(probe));
        self
    }

    /// Polls `stopped` while the member runs. If it completes, the member stops with
    /// [`Error::ServiceStopped`](crate::Error::ServiceStopped). A later call replaces the future.
    pub fn stops_with(mut self, stopped: impl Future<Output = ()> + Send + 'static) -> Self {
        self.stopped = Some(Box::pin(stopped));
        self
    }
}
