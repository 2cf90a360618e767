//! A member's readiness, and the metrics that do not belong to one service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::node::Tls;
use quorate::transport::PeerStats;
use quorate::{Node, NodeId, Replica};
use quorate_kv::Map;
use quorate_process::exposition::{Format, Monitored};
use tokio::time::timeout;

use crate::built_in::KV_NAME;
use crate::data::DataTable;
use crate::service::{Collect, Probe};
use crate::{Metrics, Service};

/// The time that one collector of metrics may take. A replica that waits for its disk must not stall the scrape.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The state behind `/metrics`, `/readyz` and gRPC health.
pub(crate) struct Monitoring {
    kv: Replica<Map>,
    /// The name, probes and collectors of each service.
    services: Vec<(String, Vec<Probe>, Vec<Collect>)>,
    data: DataTable,
    certificates: Vec<(&'static str, Tls)>,
    is_stopping: AtomicBool,
}

impl Monitoring {
    pub(crate) fn new(
        kv: Replica<Map>,
        services: Vec<Service>,
        data: DataTable,
        certificates: Vec<(&'static str, Tls)>,
    ) -> Self {
        let parts = |one: Service| (one.name, one.probes, one.collectors);
        Monitoring {
            kv,
            services: services.into_iter().map(parts).collect(),
            data,
            certificates,
            is_stopping: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Returns the first reason why the member is not ready.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err("the member is stopping".to_owned());
        }
        for (name, probes, _) in &self.services {
            let probed = probes.iter().try_for_each(|probe| probe());
            // The store's reason is that of the whole cluster, and needs no name.
            probed.map_err(|why| match name == KV_NAME {
                true => why,
                false => format!("{name}: {why}"),
            })?;
        }
        self.data.check(self.kv.id())
    }
}

impl Monitored for Monitoring {
    const DEFAULT_FORMAT: Format = Format::OpenMetrics;

    async fn metrics(self: Arc<Self>) -> String {
        let node = self.kv.node();
        let mut metrics = Metrics::of_process();
        peers(node, &mut metrics);
        log(node, &mut metrics);
        memory(node, &mut metrics);
        self.data.metrics(&mut metrics);
        let certificates = self.certificates.iter();
        metrics.certificates(certificates.flat_map(|(port, tls)| {
            let validities = tls.validities().into_iter();
            validities.map(|validity| (*port, validity.file, validity.not_after))
        }));
        let mut text = metrics.text();
        for (name, _, collectors) in &self.services {
            for collect in collectors {
                match timeout(COLLECT_TIMEOUT, collect(Metrics::default())).await {
                    Ok(metrics) => text += &metrics.text(),
                    Err(_) => {
                        tracing::warn!(service = name, "slow metrics were left out of a scrape")
                    }
                }
            }
        }
        text
    }

    fn readiness(&self) -> Result<String, String> {
        self.check_ready()?;
        Ok(match self.kv.status().leader {
            Some(NodeId(leader)) => format!("ready: member {leader} leads"),
            None => "ready".to_owned(),
        })
    }
}

/// The connections to the other members, which all services share.
fn peers(node: &Node, metrics: &mut Metrics) {
    let stats = node.transport().stats();
    let by_peer = |value: fn(&PeerStats) -> u64| {
        let stats = stats.iter();
        stats.map(move |(id, peer)| ([("peer", id.0.to_string())], value(peer)))
    };
    metrics.gauges(
        "quorate_peer_connected",
        "1 if the peer is connected",
        by_peer(|peer| peer.connected.into()),
    );
    metrics.gauges(
        "quorate_peer_queue_messages",
        "Messages that wait to be sent to the peer",
        by_peer(|peer| peer.queued_messages as u64),
    );
    metrics.gauges(
        "quorate_peer_queue_bytes",
        "Bytes of messages that wait to be sent to the peer",
        by_peer(|peer| peer.queued_bytes as u64),
    );
    metrics.counters(
        "quorate_peer_messages_sent",
        "Messages handed to the connection",
        by_peer(|peer| peer.sent),
    );
    metrics.counters(
        "quorate_peer_messages_received",
        "Messages received from the peer",
        by_peer(|peer| peer.received),
    );
    metrics.counters(
        "quorate_peer_malformed",
        "Frames and messages of the peer that do not parse",
        by_peer(|peer| peer.malformed),
    );
    metrics.counters(
        "quorate_peer_connection_failures",
        "Connections that failed or broke",
        by_peer(|peer| peer.failures),
    );
    metrics.counters(
        "quorate_peer_reconnects",
        "Connections after the first",
        by_peer(|peer| peer.reconnects),
    );
    let dropped = stats.iter().flat_map(|(id, peer)| {
        let labels = |reason: &str| [("peer", id.0.to_string()), ("reason", reason.to_owned())];
        [
            (labels("queue_full"), peer.dropped_full),
            (labels("disconnected"), peer.dropped_disconnected),
            (labels("too_large"), peer.dropped_oversize),
        ]
    });
    let help = "Messages that were not sent; protocols retransmit what they need";
    metrics.counters("quorate_peer_messages_dropped", help, dropped);
}

/// The record log, which all services share.
fn log(node: &Node, metrics: &mut Metrics) {
    let log = node.log();
    let help = "Records on the disk";
    metrics.gauge("quorate_log_size_bytes", help, log.retained_bytes());
    let help = "1 if the backlog of disk writes puts backpressure on the protocols";
    metrics.gauge("quorate_log_congested", help, log.is_congested());
    if let Some(bytes) = log.free_bytes() {
        let help = "Space that is left on the disk";
        metrics.gauge("quorate_disk_free_bytes", help, bytes);
    }
    let help = "1 if writes of clients are refused until space is freed";
    metrics.gauge("quorate_disk_short", help, log.shortage().is_some());
    metrics.counter("quorate_log_syncs", "Syncs of the disk", log.rounds());
}

fn memory(node: &Node, metrics: &mut Metrics) {
    let Some(memory) = node.memory() else {
        return;
    };
    let help = "Memory of the process, without mapped files";
    metrics.gauge("quorate_memory_used_bytes", help, memory.used_bytes);
    let help = "Memory that the process may use";
    metrics.gauge("quorate_memory_limit_bytes", help, memory.limit_bytes);
    let help = "1 if writes of clients are refused because half of the memory is in use";
    metrics.gauge("quorate_memory_short", help, memory.is_short);
}
