//! The metrics, under etcd's names and in the text format of Prometheus.

use crate::ids::member_id;
use crate::metrics::Metrics;
use crate::server::Server;
use crate::{ETCD_VERSION, services};
use quorate::protocol::storage::Durations;
use quorate_etcd_core::pb::AlarmType;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicU64, Ordering};

/// The names that Go gives to the codes of gRPC, in their order.
const CODES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied \
    ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss Unauthenticated";

#[derive(Default)]
struct Text(String);

impl Text {
    fn line(&mut self, line: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{line}");
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        match labels {
            "" => self.line(format_args!("{name} {value}")),
            _ => self.line(format_args!("{name}{{{labels}}} {value}")),
        }
    }

    fn family<V: Display>(
        &mut self,
        kind: &str,
        name: &str,
        samples: impl IntoIterator<Item = (String, V)>,
    ) {
        self.line(format_args!("# TYPE {name} {kind}"));
        for (labels, value) in samples {
            self.sample(name, &labels, value);
        }
    }

    fn gauge(&mut self, name: &str, value: impl Display) {
        self.family("gauge", name, [(String::new(), value)]);
    }

    fn counter(&mut self, name: &str, value: impl Display) {
        self.family("counter", name, [(String::new(), value)]);
    }

    fn histograms(&mut self, name: &str, all: impl IntoIterator<Item = (String, Durations)>) {
        self.line(format_args!("# TYPE {name} histogram"));
        for (labels, durations) in all {
            let buckets = durations
                .buckets()
                .map(|(bound, count)| (bound.as_secs_f64().to_string(), count));
            for (bound, count) in buckets.chain([("+Inf".to_owned(), durations.count())]) {
                let labels = format!("{labels},le=\"{bound}\"");
                self.sample(
                    &format!("{name}_bucket"),
                    labels.trim_start_matches(','),
                    count,
                );
            }
            self.sample(
                &format!("{name}_sum"),
                &labels,
                durations.sum().as_secs_f64(),
            );
            self.sample(&format!("{name}_count"), &labels, durations.count());
        }
    }
}

pub(super) fn text(server: &Server) -> String {
    let mut text = Text::default();
    of_server(server, &mut text);
    of_store(server, &mut text);
    of_network(server, &mut text);
    of_calls(&server.metrics, &mut text);
    of_process(&mut text);
    text.0
}

fn load(number: &AtomicU64) -> u64 {
    number.load(Ordering::Relaxed)
}

fn of_server(server: &Server, text: &mut Text) {
    let (metrics, applied) = (&server.metrics, server.role.store_status().applied.0);
    let committed = server
        .role
        .voter()
        .map_or(0, |it| it.log().status().applied.0);
    let cluster_version = ETCD_VERSION.rsplit_once('.').unwrap_or_default().0;
    for (name, label, value) in [
        ("etcd_server_version", "server_version", ETCD_VERSION),
        ("etcd_cluster_version", "cluster_version", cluster_version),
        ("etcd_server_id", "server_id", &format!("{:x}", server.id())),
    ] {
        text.family("gauge", name, [(format!("{label}=\"{value}\""), 1)]);
    }
    text.gauge(
        "etcd_server_has_leader",
        u8::from(server.leader().is_some()),
    );
    text.gauge("etcd_server_is_leader", u8::from(server.is_leader()));
    text.gauge(
        "etcd_server_is_learner",
        u8::from(server.role.voter().is_none()),
    );
    text.counter(
        "etcd_server_leader_changes_seen_total",
        load(&metrics.leader_changes),
    );
    text.gauge(
        "etcd_server_proposals_committed_total",
        committed.max(applied),
    );
    text.gauge("etcd_server_proposals_applied_total", applied);
    text.gauge(
        "etcd_server_proposals_pending",
        load(&metrics.pending_commands),
    );
    text.counter(
        "etcd_server_proposals_failed_total",
        load(&metrics.failed_commands),
    );
    text.gauge("etcd_server_quota_backend_bytes", server.config.quota_bytes);
    text.gauge(
        "etcd_debugging_auth_revision",
        server.state().accounts.revision(),
    );
    let alarms = [AlarmType::Nospace, AlarmType::Corrupt].map(|kind| {
        let labels = format!(
            "alarm_type=\"{}\",server_id=\"{:x}\"",
            kind.as_str_name(),
            server.id()
        );
        (labels, u8::from(server.has_alarm(kind)))
    });
    text.family("gauge", "etcd_debugging_server_alarms", alarms);
    // The metric needs one series to exist on a healthy member too.
    let labels = |kind: &str, level: &str| format!("kind=\"{kind}\",level=\"{level}\"");
    let mut findings = BTreeMap::from([(labels("no_leader", "unready"), 0_u64)]);
    for finding in server.findings() {
        let labels = labels(finding.kind, finding.severity.name());
        *findings.entry(labels).or_default() += 1;
    }
    text.family("gauge", "quorate_member_findings", findings);
}

fn of_store(server: &Server, text: &mut Text) {
    let (summary, work) = (server.summary(), server.shared.work.lock().clone());
    text.gauge("etcd_mvcc_db_total_size_in_bytes", server.database_bytes());
    text.gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        summary.size_bytes,
    );
    text.counter("etcd_mvcc_put_total", work.puts);
    text.counter("etcd_mvcc_delete_total", work.deletions);
    text.gauge("etcd_debugging_mvcc_current_revision", summary.revision);
    text.gauge(
        "etcd_debugging_mvcc_compact_revision",
        summary.compacted.max(0),
    );
    text.gauge("etcd_debugging_mvcc_keys_total", summary.keys);
    text.gauge(
        "etcd_debugging_mvcc_watcher_total",
        load(&server.metrics.watchers),
    );
    text.histograms(
        "etcd_disk_backend_commit_duration_seconds",
        [(String::new(), work.commits)],
    );
    text.counter(
        "quorate_store_imported_images_total",
        server.role.store_status().imported_images,
    );
    if let Some(replica) = server.role.voter() {
        let log = replica.node().log();
        text.histograms(
            "etcd_disk_wal_fsync_duration_seconds",
            [(String::new(), log.sync_times())],
        );
        text.gauge(
            "quorate_log_pending_sync_seconds",
            log.pending_sync_age().as_secs(),
        );
        text.gauge("quorate_replica_lag_seconds", replica.log().lag().as_secs());
        text.counter(
            "quorate_store_comparisons_total",
            replica.comparison().unwrap_or_default().rounds,
        );
    }
}

fn of_network(server: &Server, text: &mut Text) {
    let clients = &server.metrics.traffic;
    text.counter(
        "etcd_network_client_grpc_received_bytes_total",
        load(&clients.received),
    );
    text.counter(
        "etcd_network_client_grpc_sent_bytes_total",
        load(&clients.sent),
    );
    let round_trips = server.peers.round_trips().into_iter();
    let round_trips = round_trips.map(|(id, times)| (format!("To=\"{id:x}\""), times));
    text.histograms("etcd_network_peer_round_trip_time_seconds", round_trips);
    let Some(transport) = server.role.voter().map(|it| it.node().transport()) else {
        return;
    };
    let label = |name, id| format!("{name}=\"{:x}\"", member_id(id));
    let (traffic, stats) = (transport.traffic(), transport.stats());
    let sent = traffic
        .iter()
        .map(|(id, it)| (label("To", *id), it.sent_bytes));
    text.family("counter", "etcd_network_peer_sent_bytes_total", sent);
    let received = traffic
        .iter()
        .map(|(id, it)| (label("From", *id), it.received_bytes));
    text.family(
        "counter",
        "etcd_network_peer_received_bytes_total",
        received,
    );
    let failures = stats
        .iter()
        .map(|(id, it)| (label("To", *id), it.dropped_full + it.dropped_disconnected));
    text.family("counter", "etcd_network_peer_sent_failures_total", failures);
    let active = stats.iter().map(|(id, it)| {
        (
            format!(
                "{},{}",
                label("Local", server.node_id),
                label("Remote", *id)
            ),
            u8::from(it.connected),
        )
    });
    text.family("gauge", "etcd_network_active_peers", active);
}

/// A method appears with its first call, but with all codes, so that a rate sees the first error.
fn of_calls(metrics: &Metrics, text: &mut Text) {
    let methods = services::methods()
        .zip(&metrics.calls)
        .filter_map(|(method, calls)| {
            let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                (true, _) => "bidi_stream",
                (false, true) => "server_stream",
                (false, false) => "unary",
            };
            let (name, service, calls) =
                (method.name(), method.parent_service(), calls.lock().clone());
            let labels = format!(
                "grpc_method=\"{name}\",grpc_service=\"{}\",grpc_type=\"{kind}\"",
                service.full_name()
            );
            (calls.started > 0 || kind == "bidi_stream").then_some((labels, calls))
        });
    let methods: Vec<_> = methods.collect();
    let started = methods
        .iter()
        .map(|(labels, calls)| (labels.clone(), calls.started));
    text.family("counter", "grpc_server_started_total", started);
    let handled = methods.iter().flat_map(|(labels, calls)| {
        let codes = CODES
            .split_whitespace()
            .map(move |code| format!("grpc_code=\"{code}\",{labels}"));
        codes.zip(calls.by_code)
    });
    text.family("counter", "grpc_server_handled_total", handled);
    let times = methods
        .into_iter()
        .map(|(labels, calls)| (labels, calls.times));
    text.histograms("grpc_server_handling_seconds", times);
}

fn of_process(text: &mut Text) {
    if let Some(bytes) = quorate::process::resident_bytes() {
        text.gauge("process_resident_memory_bytes", bytes);
    }
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    text.counter(
        "process_cpu_seconds_total",
        used.tv_sec as f64 + used.tv_nsec as f64 / 1e9,
    );
    if let Some(open) = quorate::process::open_files() {
        text.gauge("process_open_fds", open);
    }
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        text.gauge("process_max_fds", limit);
    }
    if let Some(lines) = quorate_process::log::dropped_lines() {
        text.counter("quorate_stderr_dropped_lines_total", lines);
    }
    for (name, _, count) in quorate::spans::export_counters() {
        text.counter(&format!("{name}_total"), count);
    }
}
