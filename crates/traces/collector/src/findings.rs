//! The one list of everything that is wrong with this collector. The readiness, the status and the metric follow from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use quorate::node::Finding;
use quorate::node::Severity::{Critical, Degraded, Notice, Unready};
use quorate_cluster::{Cluster, Finding as Reported, Level, Status, describe_loss};
use quorate_process::metrics::Metrics;
use quorate_tls::{Expiry, Tls};

use crate::cluster::IntakeOutbox;
use crate::export::State as Export;
use crate::pipeline::{Pipeline, Stage};

/// The kind of the finding about an export that fails while its queue has room.
const EXPORT_FAILING: &str = "export_failing";

/// The kind of the finding about requests with spans that clients do not retry. It is a notice, because any client can cause it.
const REFUSED_SPANS: &str = "refused_spans";

/// The findings about a collector that is no node, or about a node apart from its cluster.
fn own(pipeline: &Pipeline) -> Vec<Reported> {
    let mut findings = Vec::new();
    for export in pipeline.exports.states() {
        findings.extend(export_finding(&export));
    }
    let markers = crate::cluster::overdue_markers(pipeline).into_iter();
    findings.extend(markers.map(|text| Finding::new("archive", Notice, text.trim_end())));
    let tenants = pipeline.tenants.warning().into_iter();
    findings.extend(tenants.map(|text| Finding::new("tenants", Critical, text)));
    let relays = pipeline.relays.problems(&pipeline.intake).into_iter();
    findings.extend(relays.map(|text| Finding::new("relay", Critical, text)));
    if let Some(failing) = pipeline.intake.failing(None) {
        let text = format!("requests with spans are refused for good; {failing}");
        findings.push(Finding::new(REFUSED_SPANS, Notice, text));
    }
    let limit = pipeline.config.intake.connections;
    if pipeline.intake.open_connections() >= limit as u64 {
        let text = format!(
            "new connections are refused, because the limit of {limit} is reached; raise intake.connections"
        );
        findings.push(Finding::new("connections", Critical, text));
    }
    let ports = pipeline.tls.get().into_iter().flat_map(|tls| tls.by_port());
    for expiry in Tls::expiries(&Vec::from_iter(ports.map(|(_, tls)| tls))) {
        findings.push(match expiry {
            Expiry::Soon(text) => Finding::new("certificate_expiring", Notice, text),
            Expiry::Past(text) => Finding::new("certificate_expired", Degraded, text),
            Expiry::Unusable(text) => Finding::new("certificate_unusable", Notice, text),
        });
    }
    if pipeline.cluster.get().is_none() {
        let (traces, has_unnamed) = pipeline.damage.losses();
        let loss = describe_loss("the store", traces, has_unnamed);
        findings.extend(loss.map(|text| Finding::new("lost_traces", Notice, text)));
        let error = pipeline.damage.read_error().borrow().clone();
        let text = error.map(|error| format!("the collector cannot read its store: {error}"));
        findings.extend(text.map(|text| Finding::new("failing_disk", Critical, text)));
    }
    let of_queries = |it: Finding| Reported::new(it.kind, Level::Queries, it.message);
    let mut reported = Vec::from_iter(refusal(pipeline).map(Reported::from));
    reported.extend(query_obstacle(pipeline).map(of_queries));
    reported.extend(findings.into_iter().map(Reported::from));
    reported
}

/// The finding that fails `/readyz/queries`.
fn query_obstacle(pipeline: &Pipeline) -> Option<Finding> {
    let (kind, text) = match (pipeline.stage(), pipeline.cluster.get()) {
        (Stage::Stopping, _) => ("stopping", "the collector is stopping"),
        (_, Some(cluster)) if let Err(why) = cluster.check_not_second() => {
            return Some(Finding::new("not_ready", Unready, why.to_string()));
        }
        (_, Some(cluster)) if !cluster.table().is_founded() => (
            "not_ready",
            "this node has not reached the majority of its cluster since it started",
        ),
        _ => return None,
    };
    Some(Finding::new(kind, Unready, text))
}

/// The finding that fails `/readyz`, because spans are refused. It must be cheap, because probes ask often.
fn refusal(pipeline: &Pipeline) -> Option<Finding> {
    let outbox = pipeline.intake_outbox();
    let (kind, text) = match (pipeline.stage(), pipeline.cluster.get()) {
        (Stage::Recovering, _) => ("starting", "recovering accepted spans from the log"),
        (Stage::Stopping, _) => ("stopping", "the collector is stopping"),
        (_, Some(cluster)) if let Err(why) = cluster.check_not_second() => {
            return Some(Finding::new("not_ready", Unready, why.to_string()));
        }
        // In CP mode other nodes stand in for one whose disk is full.
        (Stage::Serving, cluster)
            if pipeline.disk.is_short() && (cluster.is_none() || outbox.is_some()) =>
        {
            (
                "disk_full",
                "the disk is nearly full: spans are refused until there is room",
            )
        }
        (Stage::Serving, _) if outbox.is_some_and(IntakeOutbox::is_full) => (
            "outbox_full",
            "the outbox is full: spans are refused until their owners can be reached",
        ),
        (Stage::Serving, cluster)
            if pipeline.durability.is_stalled() && (cluster.is_none() || outbox.is_some()) =>
        {
            (
                "stuck_disk",
                "spans have waited for the disk for more than 4 s",
            )
        }
        (Stage::Serving, _) if outbox.is_some() => return None,
        (Stage::Serving, _) if pipeline.is_full() => (
            "memory_full",
            "open traces fill the memory: spans are refused until some are sealed",
        ),
        (Stage::Serving, Some(cluster)) => {
            let why = cluster.readiness().err()?;
            return Some(Finding::new("not_ready", Unready, why.to_string()));
        }
        (Stage::Serving, None) if pipeline.log.is_congested() => (
            "log_congested",
            "the log cannot take more spans until some are written or sealed",
        ),
        (Stage::Serving, None) => return None,
    };
    Some(Finding::new(kind, Unready, text))
}

/// Describes an export that fails or does not keep up. Spans are taken all the same.
fn export_finding(export: &Export) -> Option<Finding> {
    let (name, problem) = (export.name, export.problem.as_deref());
    let (kind, text) = match export.stored_traces {
        0 => (EXPORT_FAILING, format!("[{name}] is failing: {}", problem?)),
        traces => {
            let problem = problem.unwrap_or("the export is too slow");
            let state = format!("its queue is full, and {traces} traces wait in the store");
            ("export", format!("[{name}] is behind: {state} ({problem})"))
        }
    };
    Some(Finding::new(kind, Notice, text))
}

/// The status of the cluster, with all findings.
pub(crate) fn status(pipeline: &Pipeline, cluster: &Cluster) -> Status {
    let (mut status, mut findings) = (cluster.status(), own(pipeline));
    let has_outbox = pipeline.intake_outbox().is_some();
    for mut finding in std::mem::take(&mut status.findings) {
        if finding.level == Level::Intake && has_outbox {
            finding.level = Level::Degraded;
            finding.text += ". Meanwhile this node accepts spans into its outbox";
            status.not_ready = Some(finding.text.clone());
        }
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
    status.set_findings(findings);
    status
}

fn all(pipeline: &Pipeline) -> Vec<Reported> {
    match pipeline.cluster.get() {
        Some(cluster) => status(pipeline, cluster).findings,
        None => own(pipeline),
    }
}

pub(crate) fn accepts_spans(pipeline: &Pipeline) -> Result<(), String> {
    refusal(pipeline).map_or(Ok(()), |finding| Err(finding.message))
}

fn answers_queries(pipeline: &Pipeline) -> Result<(), String> {
    query_obstacle(pipeline).map_or(Ok(()), |finding| Err(finding.message))
}

/// The body of `/readyz` for a collector that takes spans: its own findings, one a line.
pub(crate) fn ready_text(pipeline: &Pipeline) -> String {
    // A failing export whose queue has room and invalid requests do not affect whether the collector takes spans.
    let is_listed = |it: &Reported| it.kind != EXPORT_FAILING && it.kind != REFUSED_SPANS;
    let listed = own(pipeline).into_iter().filter(is_listed);
    let lines = listed.map(|finding| finding.text + "\n");
    std::iter::once("ready\n".to_owned()).chain(lines).collect()
}

/// Whether the collector takes spans and, since its start, has once had all stored traces that it could copy.
fn caught_up(pipeline: &Pipeline) -> Result<(), String> {
    accepts_spans(pipeline)?;
    match pipeline.cluster.get().is_none_or(Cluster::has_caught_up) {
        true => Ok(()),
        false => Err("the node is copying the traces that it has missed".to_owned()),
    }
}

pub(crate) fn router(pipeline: &Arc<Pipeline>) -> Router {
    let probe = |check: fn(&Pipeline) -> Result<(), String>| {
        let pipeline = Arc::clone(pipeline);
        get(async move || match check(&pipeline) {
            Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n"),
        })
    };
    let own = Arc::clone(pipeline);
    Router::new()
        .route("/readyz/queries", probe(answers_queries))
        .route("/readyz/caught-up", probe(caught_up))
        .route("/api/quorate/findings", get(async move || Json(all(&own))))
}

/// Adds the findings and the state of the cluster to the metrics.
pub(crate) fn metrics(pipeline: &Pipeline, metrics: &mut Metrics) {
    let findings = match pipeline.cluster.get() {
        Some(cluster) => {
            let status = status(pipeline, cluster);
            crate::cluster::metrics(cluster, &status, metrics);
            status.findings
        }
        None => own(pipeline),
    };
    // A series for each level is always there, so that a dashboard shows zero.
    let mut counts = BTreeMap::from(Level::ALL.map(|level| ((level, String::new()), 0)));
    for finding in findings {
        *counts.entry((finding.level, finding.kind)).or_default() += 1;
    }
    let labelled = counts.into_iter().map(|((level, kind), count)| {
        ([("level", level.name().to_owned()), ("kind", kind)], count)
    });
    metrics.gauges(
        "quorate_collector_findings",
        "Things that are wrong, by their effect and kind",
        labelled,
    );
    let (traces, has_unnamed) = pipeline.damage.losses();
    metrics.gauge(
        "quorate_store_damaged_traces",
        "Stored traces of which this collector has lost spans to damage; at least 1 if their number is unknown",
        traces.max(has_unnamed.into()),
    );
}
