//! The monitoring port of a member whose start waits for a repair, and blocks its runtime meanwhile.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread::JoinHandle;

use quorate::Node;
use quorate_process::exposition::{self, Format, Monitored};
use quorate_process::http;
use quorate_process::pages::Hosts;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::Metrics;

/// Reports a member as alive, damaged and not ready, from a thread of its own, until it is dropped.
pub(crate) struct Repairing(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Repairing {
    /// Answers on `port` if `node` has damaged groups.
    pub(crate) fn report(
        node: &Node,
        port: Option<&TcpListener>,
        hosts: Hosts,
    ) -> io::Result<Self> {
        let groups = node.log().damaged_groups();
        let Some(port) = port.filter(|_| !groups.is_empty()) else {
            return Ok(Repairing(None));
        };
        let port = std::net::TcpListener::from(port.as_fd().try_clone_to_owned()?);
        let routes = exposition::router(Arc::new(Damaged(groups.len() as u64)));
        let (stop, stopped) = oneshot::channel();
        let serve = move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build()?.block_on(async {
                tokio::select! {
                    never = http::serve(TcpListener::from_std(port)?, None, hosts, routes) => match never {},
                    _ = stopped => io::Result::Ok(()),
                }
            })
        };
        let thread = std::thread::Builder::new().spawn(move || {
            if let Err(error) = serve() {
                tracing::warn!(%error, "cannot answer health checks during the repair");
            }
        })?;
        Ok(Repairing(Some((stop, thread))))
    }
}

impl Drop for Repairing {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // An error is a panic, which was reported where it happened.
            let _ = thread.join();
        }
    }
}

/// The number of damaged groups.
struct Damaged(u64);

impl Monitored for Damaged {
    const DEFAULT_FORMAT: Format = Format::OpenMetrics;

    async fn metrics(self: Arc<Self>) -> String {
        let mut metrics = Metrics::of_process();
        metrics.gauge(
            "quorate_member_ready",
            "1 if the member is ready, as /readyz answers",
            false,
        );
        let labels = [
            ("kind", "damage".to_owned()),
            ("level", "unready".to_owned()),
        ];
        metrics.gauges(
            "quorate_member_findings",
            "Current findings of the member",
            [(labels, self.0)],
        );
        metrics.text()
    }

    fn readiness(&self) -> Result<String, String> {
        Err("the member is repairing damaged records, and its log names the members that it waits for".to_owned())
    }
}
