//! The answers to `/readyz` and `/metrics`, and the metrics that do not belong to one service.

use std::sync::Arc;
use std::time::Duration;

use quorate::node::Tls;
use quorate::protocol::transport::PeerStats;
use quorate::{Node, NodeId, Replica};
use quorate_kv::Map;
use quorate_process::exposition::{Format, Monitored};
use tokio::time::timeout;

use crate::data::DataTable;
use crate::findings::Findings;
use crate::service::{Collect, Lag};
use crate::{Metrics, Service};

/// The time that one collector of metrics may take. A replica that waits for its disk must not stall the scrape.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The state behind `/metrics` and `/readyz`.
pub(crate) struct Monitoring {
    kv: Replica<Map>,
    pub(crate) findings: Arc<Findings>,
    /// The name, lag and collectors of each service.
    services: Vec<(String, Option<Lag>, Vec<Collect>)>,
    data: DataTable,
    certificates: Vec<(&'static str, Tls)>,
}

impl Monitoring {
    pub(crate) fn new(
        kv: Replica<Map>,
        services: Vec<Service>,
        data: DataTable,
        certificates: Vec<(&'static str, Tls)>,
    ) -> Self {
        let parts = |one: Service| {
            (
                (one.name.clone(), one.probes),
                (one.name, one.lag, one.collectors),
            )
        };
        let (probes, services) = services.into_iter().map(parts).unzip();
        Monitoring {
            findings: Findings::new(kv.node().clone(), probes, data.clone()),
            kv,
            services,
            data,
            certificates,
        }
    }
}

impl Monitored for Monitoring {
    const DEFAULT_FORMAT: Format = Format::OpenMetrics;

    async fn metrics(self: Arc<Self>) -> String {
        let node = self.kv.node();
        let mut metrics = Metrics::of_process();
        peers(node, &mut metrics);
        log(node, &mut metrics);
        damage(node, &mut metrics);
        memory(node, &mut metrics);
        self.data.metrics(&mut metrics);
        self.findings.metrics(&mut metrics);
        let lags = self.services.iter().filter_map(|(name, lag, _)| {
            Some(([("service", name.clone())], lag.as_ref()?().as_secs()))
        });
        let help = "Time for which the replica has been trying to reach a position of its leader's log; up to 1 is normal";
        metrics.gauges("quorate_replica_lag_seconds", help, lags);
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
        self.findings.check_ready()?;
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
    let silences = node.peer_silences().into_iter();
    let silences = silences.map(|(id, time)| ([("peer", id.0.to_string())], time.as_secs()));
    let help = "Time since the peer has last answered a probe; up to 1 is normal";
    metrics.gauges("quorate_peer_silence_seconds", help, silences);
    let dropped = stats.iter().flat_map(|(id, peer)| {
        let labels = |reason: &str| [("peer", id.0.to_string()), ("reason", reason.to_owned())];
        [
            (labels("queue_full"), peer.dropped_full),
            (labels("disconnected"), peer.dropped_disconnected),
            (labels("too_large"), peer.dropped_oversize),
        ]
    });
    let help = "Messages that were not sent, by reason: queue_full, disconnected, too_large; protocols retransmit what they need";
    metrics.counters("quorate_peer_messages_dropped", help, dropped);
}

/// The record log, which all services share.
fn log(node: &Node, metrics: &mut Metrics) {
    let log = node.log();
    let help = "Size of the record log, which all services share";
    metrics.gauge("quorate_log_size_bytes", help, log.retained_bytes());
    let help = "1 if the backlog of disk writes puts backpressure on the protocols";
    metrics.gauge("quorate_log_congested", help, log.is_congested());
    if let Some(bytes) = log.free_bytes() {
        let help = "Space that is left on the disk";
        metrics.gauge("quorate_disk_free_bytes", help, bytes);
    }
    let help = "1 if the disk is nearly full, so that writes which need this member are refused";
    metrics.gauge("quorate_disk_short", help, log.shortage().is_some());
    metrics.counter("quorate_log_syncs", "Syncs of the disk", log.rounds());
    let help = "Age of the oldest write that is not synced yet";
    metrics.gauge(
        "quorate_log_pending_sync_seconds",
        help,
        log.pending_sync_age().as_secs(),
    );
}

fn damage(node: &Node, metrics: &mut Metrics) {
    let stats = node.damage_stats();
    let help = "Bytes of the log that were read to find damage";
    metrics.counter("quorate_scrubbed_bytes", help, stats.scrubbed_bytes);
    let help = "Completed passes of scrubbing over the whole log";
    metrics.counter("quorate_scrub_passes", help, stats.scrub_passes);
    let repairs = [
        ("local", stats.local_repairs),
        ("members", stats.peer_repairs),
    ];
    let repairs = repairs.map(|(source, count)| ([("source", source.to_owned())], count));
    metrics.counters("quorate_repairs", "Repairs of damaged data, by source: local (memory, or an intact copy on the same disk) or members", repairs);
    let help = "Bytes of records that repairs have fetched from other members";
    metrics.counter("quorate_repair_fetched_bytes", help, stats.fetched_bytes);
}

fn memory(node: &Node, metrics: &mut Metrics) {
    let Some(memory) = node.memory() else {
        return;
    };
    let help = "Memory of the process, without mapped files";
    metrics.gauge("quorate_memory_used_bytes", help, memory.used_bytes);
    let help = "Memory that the process may use";
    metrics.gauge("quorate_memory_limit_bytes", help, memory.limit_bytes);
    let help =
        "1 if half of the memory is in use, so that writes which need this member are refused";
    metrics.gauge("quorate_memory_short", help, memory.is_short);
}
