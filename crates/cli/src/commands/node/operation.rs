//! A member's HTTP endpoints for monitoring: health, and metrics for Prometheus.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quorate::node::Tls;
use quorate::{NodeId, RoleName};
use tokio::time::timeout;

use super::services::Services;

/// How long the store's protocol may take to say how far its log goes.
const PATIENCE: Duration = Duration::from_secs(1);

/// Prometheus reads the types of counters only if the content type names the format.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// `/metrics`, `/healthz` and `/readyz`.
///
/// `certificates` are those that the member shows, with whom it shows them to.
pub(super) fn router(services: Arc<Services>, certificates: Vec<(&'static str, Tls)>) -> Router {
    let member = Arc::new(Member {
        services,
        certificates,
        started: SystemTime::now(),
    });
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .with_state(member)
}

struct Member {
    services: Arc<Services>,
    certificates: Vec<(&'static str, Tls)>,
    started: SystemTime,
}

async fn ready(State(member): State<Arc<Member>>) -> impl IntoResponse {
    let kv = &member.services.kv;
    match kv.status().leader {
        Some(NodeId(leader)) => (StatusCode::OK, format!("ready: member {leader} leads\n")),
        None => {
            let why = kv.why_no_leader();
            (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
        }
    }
}

async fn metrics(State(member): State<Arc<Member>>) -> impl IntoResponse {
    let content_type = [(header::CONTENT_TYPE, OPENMETRICS)];
    (content_type, member.metrics().await)
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Dropped {
    peer: u32,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Certificate {
    port: &'static str,
    file: String,
}

/// Figures that are read off when somebody asks. Counters are since the start of the process.
#[derive(Default)]
struct Figures(Registry);

impl Figures {
    fn gauge(&mut self, name: &str, help: &str, value: impl TryInto<i64>) {
        let gauge = Gauge::<i64>::default();
        gauge.set(value.try_into().unwrap_or(i64::MAX));
        self.0.register(name, help, gauge);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        let counter = Counter::<u64>::default();
        counter.inc_by(value);
        self.0.register(name, help, counter);
    }

    fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &self.0);
        text
    }
}

impl Member {
    async fn metrics(&self) -> String {
        let mut figures = Figures::default();
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        figures.0.register("quorate_build", "The release", version);
        self.raft(&mut figures).await;
        self.peers(&mut figures);
        self.log(&mut figures);
        self.memory(&mut figures);
        self.services(&mut figures);
        self.certificates(&mut figures);
        self.process(&mut figures);
        figures.text()
    }

    /// The protocol of the key-value store.
    async fn raft(&self, figures: &mut Figures) {
        let kv = &self.services.kv;
        let status = kv.status();
        let leads = i64::from(status.role == RoleName::Leader);
        let has_leader = i64::from(status.leader.is_some());
        for (name, help, value) in [
            (
                "quorate_raft_term",
                "Latest term of this member; a new one is an election",
                status.term.0 as i64,
            ),
            ("quorate_raft_is_leader", "1 if this member leads", leads),
            (
                "quorate_raft_has_leader",
                "1 if this member knows a leader",
                has_leader,
            ),
        ] {
            figures.gauge(name, help, value);
        }
        if let Ok(Ok(last)) = timeout(PATIENCE, kv.last_applied()).await {
            let help = "Last log entry that this member has applied";
            figures.gauge("quorate_raft_applied_index", help, last.0);
        }
        if let Ok(Ok(last)) = timeout(PATIENCE, kv.last_entry()).await {
            figures.gauge(
                "quorate_raft_last_index",
                "Last entry of this member's log",
                last.0,
            );
        }
        if let Ok(Ok(open)) = timeout(PATIENCE, kv.sessions()).await {
            let help =
                "Open sessions of clients; beyond raft.max_sessions the least recently used expire";
            figures.gauge("quorate_raft_sessions", help, open as u64);
        }
    }

    /// The connections to the other members, which all services share.
    fn peers(&self, figures: &mut Figures) {
        let gauges = [
            ("quorate_peer_connected", "1 if the peer is connected"),
            (
                "quorate_peer_queue_messages",
                "Messages that wait to be sent to the peer",
            ),
            (
                "quorate_peer_queue_bytes",
                "Bytes of messages that wait to be sent to the peer",
            ),
        ];
        let counters = [
            (
                "quorate_peer_messages_sent",
                "Messages handed to the connection",
            ),
            (
                "quorate_peer_messages_received",
                "Messages received from the peer",
            ),
            (
                "quorate_peer_malformed",
                "Frames and messages of the peer that do not parse",
            ),
            (
                "quorate_peer_connection_failures",
                "Connections that failed or broke",
            ),
            ("quorate_peer_reconnects", "Connections after the first"),
        ];
        let gauges = gauges.map(|(name, help)| {
            let family = Family::<Peer, Gauge>::default();
            figures.0.register(name, help, family.clone());
            family
        });
        let counters = counters.map(|(name, help)| {
            let family = Family::<Peer, Counter>::default();
            figures.0.register(name, help, family.clone());
            family
        });
        let dropped = Family::<Dropped, Counter>::default();
        let help = "Messages that were not sent; protocols send again what matters";
        figures
            .0
            .register("quorate_peer_messages_dropped", help, dropped.clone());
        for (NodeId(peer), stats) in self.services.kv.node().transport().stats() {
            let values = [
                i64::from(stats.connected),
                stats.queued_messages as i64,
                stats.queued_bytes as i64,
            ];
            for (family, value) in gauges.iter().zip(values) {
                family.get_or_create(&Peer { peer }).set(value);
            }
            let values = [
                stats.sent,
                stats.received,
                stats.malformed,
                stats.failures,
                stats.reconnects,
            ];
            for (family, value) in counters.iter().zip(values) {
                family.get_or_create(&Peer { peer }).inc_by(value);
            }
            for (reason, value) in [
                ("queue_full", stats.dropped_full),
                ("disconnected", stats.dropped_disconnected),
                ("too_large", stats.dropped_oversize),
            ] {
                dropped
                    .get_or_create(&Dropped { peer, reason })
                    .inc_by(value);
            }
        }
    }

    /// The record log, which all services share.
    fn log(&self, figures: &mut Figures) {
        let log = self.services.kv.node().log();
        figures.gauge(
            "quorate_log_size_bytes",
            "Records on the disk",
            log.retained_bytes(),
        );
        let congested = i64::from(log.is_congested());
        figures.gauge(
            "quorate_log_congested",
            "1 if the backlog of disk writes puts backpressure on the protocols",
            congested,
        );
        if let Some(bytes) = log.free_bytes() {
            let help = "Space that is left on the disk";
            figures.gauge("quorate_disk_free_bytes", help, bytes);
        }
        figures.gauge(
            "quorate_disk_short",
            "1 if writes of clients are refused until space is freed",
            i64::from(log.shortage().is_some()),
        );
        figures.counter("quorate_log_syncs", "Syncs of the disk", log.rounds());
    }

    fn memory(&self, figures: &mut Figures) {
        let Some(memory) = self.services.kv.node().memory() else {
            return;
        };
        for (name, help, value) in [
            (
                "quorate_memory_used_bytes",
                "Memory of the process, without mapped files",
                memory.used_bytes,
            ),
            (
                "quorate_memory_limit_bytes",
                "Memory that the process may use",
                memory.limit_bytes,
            ),
            (
                "quorate_memory_short",
                "1 if writes of clients are refused because half of the memory is in use",
                u64::from(memory.is_short),
            ),
        ] {
            figures.gauge(name, help, value);
        }
    }

    fn services(&self, figures: &mut Figures) {
        let Services {
            registers,
            transactions,
            ..
        } = &*self.services;
        let registers = registers.status();
        figures.gauge(
            "quorate_registers_known",
            "Registers whose value this member knows",
            registers.known,
        );
        figures.gauge(
            "quorate_registers_waiting",
            "Pending requests to registers",
            registers.waiting as u64,
        );
        if let Some((transactions, store)) = transactions {
            figures.gauge(
                "quorate_transactions_open",
                "Transactions submitted to this member that have no outcome yet",
                transactions.open() as u64,
            );
            let (_, in_doubt) = store.in_doubt(0);
            figures.gauge(
                "quorate_transactions_in_doubt",
                "Transactions that keep keys locked until their outcome is known",
                in_doubt as u64,
            );
        }
    }

    fn certificates(&self, figures: &mut Figures) {
        if self.certificates.is_empty() {
            return;
        }
        let family = Family::<Certificate, Gauge>::default();
        let help = "When the certificates of a file expire, since the Unix epoch";
        let name = "quorate_certificate_expiry_timestamp_seconds";
        figures.0.register(name, help, family.clone());
        for (port, tls) in &self.certificates {
            for validity in tls.validities() {
                let expiry = validity.not_after.duration_since(SystemTime::UNIX_EPOCH);
                let file = validity.file.display().to_string();
                let seconds = expiry.unwrap_or_default().as_secs();
                let gauge = family.get_or_create_owned(&Certificate { port, file });
                gauge.set(i64::try_from(seconds).unwrap_or(i64::MAX));
            }
        }
    }

    /// Under the names that Prometheus's own clients use. What the system does not tell is left out.
    fn process(&self, figures: &mut Figures) {
        let started = self.started.duration_since(SystemTime::UNIX_EPOCH);
        let seconds = Gauge::<f64, AtomicU64>::default();
        seconds.set(started.unwrap_or_default().as_secs_f64());
        let help = "Start of the process since the Unix epoch";
        figures
            .0
            .register("process_start_time_seconds", help, seconds);
        if let Some(bytes) = resident_bytes() {
            figures.gauge(
                "process_resident_memory_bytes",
                "Physical memory of the process",
                bytes,
            );
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            // One of them is the directory itself.
            let open = files.count().saturating_sub(1);
            figures.gauge("process_open_fds", "Open file descriptors", open);
        }
        if let Some(most) = descriptors_max() {
            figures.gauge("process_max_fds", "File descriptors that may be open", most);
        }
    }
}

fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

fn descriptors_max() -> Option<u64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}
