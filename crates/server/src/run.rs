//! Serving until the member is asked to stop or fails, and the graceful shutdown.

use quorate_process::task::{Boxed, SpawnBoxed};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate::Node;
use quorate::node::{FoundingError, MembershipStatus, serve_clients_with};
use quorate_access::Access;
use quorate_coordination::saga::{End, RunResult, Worker};
use quorate_process::signals::Signals;
use quorate_process::{exposition, http};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::service::Routes;
use tonic_health::ServingStatus;

use crate::health::Health;
use crate::monitoring::Monitoring;
use crate::{Error, Event, Server};

/// The time for which a removed member still redirects its clients to the remaining ones.
const REDIRECT: Duration = Duration::from_secs(3);

/// The time that requests in flight may take once the member stops.
const DRAIN: Duration = Duration::from_secs(3);

/// Members that start together found their cluster within this time, so a shorter wait is not reported.
const FOUNDING: Duration = Duration::from_secs(1);

impl Server {
    /// Serves until SIGTERM or SIGINT, or until the member is removed from its cluster, and then shuts down gracefully: a
    /// leader hands over, and requests in flight get three seconds. A second signal returns at once. SIGHUP reloads the
    /// certificates and the access rules.
    ///
    /// A failed write or sync ends the process with status 74, because a member that cannot write must not acknowledge
    /// anything more.
    ///
    /// # Errors
    ///
    /// If the cluster refuses this member, or a service fails. The member has shut down by then.
    ///
    /// # Panics
    ///
    /// If the routes of two services overlap.
    pub async fn run(self) -> Result<(), Error> {
        let mut signals = Signals::new().map_err(Error::io("listening to signals"))?;
        let certificates = self.certificates.clone();
        let access = self.access.clone();
        let reload = || {
            certificates.iter().for_each(|(_, tls)| tls.reload());
            access.iter().for_each(Access::reload);
        };
        let (request_stop, stop_requests) = mpsc::channel(2);
        let forward = async {
            loop {
                signals.stop_requested(reload).await;
                // A full channel already holds both requests that have an effect.
                let _ = request_stop.try_send(());
            }
        };
        self.serve_beside(forward, stop_requests).await
    }

    /// Like [`Server::run`], but stops when `stop` is ready and installs no signal handlers.
    ///
    /// # Errors
    ///
    /// As [`Server::run`].
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<(), Error> {
        let (request_stop, stop_requests) = mpsc::channel(1);
        let forward = async {
            stop.await;
            let _ = request_stop.try_send(());
            pending().await
        };
        self.serve_beside(forward, stop_requests).await
    }

    async fn serve_beside(
        self,
        forward: impl Future<Output = Infallible>,
        stop_requests: mpsc::Receiver<()>,
    ) -> Result<(), Error> {
        tokio::select! {
            served = self.serve(stop_requests) => served,
            never = forward => match never {},
        }
    }

    /// The first stop request begins the graceful shutdown, and the second one abandons it.
    fn serve(mut self, mut stop_requests: mpsc::Receiver<()>) -> Boxed<'static, Result<(), Error>> {
        Box::pin(async move {
            let node = self.node().clone();
            let health = Health::new(&self.services);
            health.set(ServingStatus::NotServing).await;
            let mut routes = health.routes(&self.services)?.into_axum_router();
            if let Some(access) = &self.access {
                routes = crate::access::protect_standard_services(routes, access);
            }
            let has_http_routes = self.services.iter().any(|it| it.has_http_routes);
            let mut stopped_services = JoinSet::new();
            for service in &mut self.services {
                routes = routes.merge(std::mem::take(&mut service.routes).reset_fallback());
                if let Some(stopped) = service.stopped.take() {
                    let name = service.name.clone();
                    stopped_services.spawn_boxed(async move {
                        stopped.await;
                        name
                    });
                }
            }
            self.connect();

            let data = self.data.clone();
            let monitoring = Monitoring::new(self.kv, self.services, self.data, self.certificates);
            let monitoring = Arc::new(monitoring);
            // These tasks end when this function returns, so metrics are served during the shutdown too.
            let [ports, workers] = [(); 2].map(|()| node.tasks().sibling());
            let hosts = quorate::process::Hosts::Local.or_any_if(self.config.security.plain_text);
            if let Some(port) = self.monitoring_port {
                let routes = exposition::router(monitoring.clone());
                ports.spawn_endless("monitoring port", http::serve(port, None, hosts, routes));
            }
            let (stop_clients, clients_stopped) = oneshot::channel::<()>();
            let client_hosts = hosts.or_any_if(self.access.is_some());
            let serving = serve_clients_with(
                Routes::from(routes),
                self.client_port,
                self.client_tls,
                has_http_routes,
                self.accepts_http1.then_some(client_hosts),
                async { clients_stopped.await.unwrap_or_default() },
            );
            let (clients_served, mut client_port) = oneshot::channel();
            ports.spawn(
                "client port",
                async move { clients_served.send(serving.await) },
            );
            let (stop_worker, worker_stopped) = oneshot::channel::<()>();
            workers.spawn(
                "saga worker",
                run_sagas(self.worker, node.clone(), worker_stopped),
            );
            let report = self.report;
            report(self.config.ready_event());

            let result = tokio::select! {
                // A data loss also stops a service, and is the better message.
                biased;
                _ = stop_requests.recv() => Ok(()),
                loss = node.data_loss() => Err(Error::DataLoss(loss)),
                failure = node.tasks().failed() => Err(Error::TaskFailed(failure.to_string())),
                refusal = wait_for_refusal(&node, &report) => match refusal {
                    // A removal is not a failure: a supervisor should not restart the member.
                    FoundingError::Removed { .. } => {
                        report(Event::Removed(refusal));
                        let _ = timeout(REDIRECT, stop_requests.recv()).await;
                        Ok(())
                    }
                    refusal => Err(Error::Refused(refusal)),
                },
                Some(name) = stopped_services.join_next() => {
                    let name = name.unwrap_or_else(|panic| panic.to_string());
                    Err(match data.find(&name).and_then(|(_, data)| data.store_status()?.fault) {
                        Some(fault) => Error::StoreFailed { name, fault },
                        None => Error::ServiceStopped(name),
                    })
                }
                ended = &mut client_port => Err(Error::ClientPort(format!("{ended:?}"))),
                never = health.follow(&monitoring.findings) => match never {},
            };

            let graceful = async {
                monitoring.findings.set_stopping();
                health.set(ServingStatus::NotServing).await;
                // The worker closes its session while the member still serves. A panic has already been printed.
                drop(stop_worker);
                let _ = timeout(DRAIN, workers.finished()).await;
                // Stopping the groups answers the requests that wait for them. A disk failure ends the process.
                let _ = node.clone().shutdown().await;
                drop(stop_clients);
                if !matches!(result, Err(Error::ClientPort(_))) {
                    let _ = timeout(DRAIN, &mut client_port).await;
                }
            };
            let event = tokio::select! {
                () = graceful => Event::Stopped(node.id()),
                _ = stop_requests.recv() => Event::Aborted(node.id()),
            };
            ports.stop().await;
            result.inspect(|()| report(event))
        })
    }
}

async fn run_sagas(worker: Option<Worker>, node: Node, stop: oneshot::Receiver<()>) {
    let Some(worker) = worker else { return };
    let report = move |error: Option<&quorate_coordination::Error>| {
        let member = node.id().0;
        let why = |error| format!("the saga worker of member {member} runs no sagas: {error}");
        node.set_stalled("sagas", error.map(why));
    };
    let worker = worker.reporting_stalls(report.clone());
    let log = |name: &str, result: &RunResult| {
        match result {
            RunResult::Stuck(why) => {
                tracing::warn!("saga {name} waits for `quorate saga retry --detach`: {why}");
            }
            RunResult::Ended(End::Undone) => tracing::info!("saga {name} is undone"),
            _ => tracing::info!("saga {name} is done"),
        }
        Ok::<(), quorate_coordination::Error>(())
    };
    if let Err(error) = worker.run(log, stop).await {
        tracing::error!("this member runs no more sagas: {error}");
        report(Some(&error));
    }
}

/// Reports the members that this one waits for. Returns once the cluster refuses it.
async fn wait_for_refusal(node: &Node, report: &(dyn Fn(Event) + Sync)) -> FoundingError {
    let mut status = node.membership_status();
    let mut reported = None;
    loop {
        let now = status.borrow_and_update().clone();
        match &now {
            MembershipStatus::Refused(error) => return error.clone(),
            MembershipStatus::Waiting(_) | MembershipStatus::Joining(_)
                if reported.as_ref() != Some(&now) =>
            {
                if timeout(FOUNDING, status.changed()).await.is_ok() {
                    continue;
                }
                report(Event::Membership(node.id(), now.clone()));
                reported = Some(now);
            }
            MembershipStatus::Founded if reported.take().is_some() => {
                report(Event::Membership(node.id(), now));
            }
            _ => {}
        }
        // The node owns the sender, so this cannot fail.
        let _ = status.changed().await;
    }
}
