//! Retention: deletes old traces: by age, by size, and for new traces when the disk runs short.
//!
//! Everything else that holds text from spans expires here too: the statistics by the same age, and the logs and queues as soon as
//! their spans are stored or delivered.
//!
//! Statistics need no clock for each span: a span marks its entry as used, and the next expiry records the time.
//!
//! Expiry does not depend on traffic. The record logs and fjall delete a file only when enough new data has arrived. So the
//! retention task asks the logs every minute, and a quiet store replaces its journal.

use quorate_process::task;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_cluster::Cluster;
use quorate_trace_store::Retention;

use crate::cluster::IntakeOutbox;
use crate::disk::Usage;
use crate::pipeline::Pipeline;
use crate::server::save_history;
use crate::telemetry::unix_nanos;
use crate::{calls, disk, disk_health};

/// How often it is looked for what has to go.
const RETENTION: Duration = Duration::from_secs(1);

/// The time in each period that is spent on indexing traces that have no search index.
const INDEXING: Duration = Duration::from_millis(200);

/// The time between two expiries of the statistics and the logs, unless that is more than an eighth of `store.max_age`.
const UPKEEP: Duration = Duration::from_secs(60);

/// Forgets old traces, and expires and saves the statistics, for as long as the collector runs.
pub(crate) async fn retain(pipeline: Arc<Pipeline>, history: PathBuf) {
    disk::compare(&pipeline.config);
    let period = UPKEEP.min(pipeline.config.store.max_age / 8);
    let mut saved = Instant::now();
    let mut graph_saves = calls::Schedule::default();
    loop {
        let is_due = saved.elapsed() >= period;
        if is_due {
            saved = Instant::now();
        }
        let saves_graph = graph_saves.take_turn(&pipeline.service_graph) || is_due;
        let (own, history) = (Arc::clone(&pipeline), history.clone());
        let work = task::spawn_blocking(move || {
            let cluster = own.cluster.get();
            forget(
                &own,
                cluster.map_or(Some(Duration::ZERO), Cluster::clock_lead),
            );
            let note = || cluster.into_iter().for_each(Cluster::note_expiry);
            own.damage.refresh(&*own.store, note);
            disk_health::check_queues(&own);
            build_index(&own);
            if is_due {
                expire_statistics(&own);
                save_history(&own, &history);
                delete_released(&own);
            }
            if saves_graph {
                calls::save_running(&own);
            }
        });
        work.finish().await;
        pipeline.pause(RETENTION).await;
    }
}

/// Removes the names that no span has had for `store.max_age`, and dates the others.
pub(crate) fn expire_statistics(pipeline: &Pipeline) {
    let (now_ns, max_age) = (unix_nanos(), pipeline.config.store.max_age);
    Arc::make_mut(&mut pipeline.history.write()).expire(now_ns, max_age);
    pipeline.span_metrics.expire(now_ns, max_age);
    pipeline.service_graph.expire(now_ns, max_age);
    pipeline.metrics_cache.expire(max_age);
}

/// Deletes the files of spans that are stored or delivered. By themselves, the logs wait until that frees enough space.
fn delete_released(pipeline: &Pipeline) {
    pipeline.log.delete_released();
    pipeline.exports.delete_exported();
    (pipeline.outbox.iter()).for_each(IntakeOutbox::delete_delivered);
    pipeline.region.iter().for_each(|it| it.delete_delivered());
}

fn build_index(pipeline: &Pipeline) {
    if let Err(error) = pipeline.store.build_index(Instant::now() + INDEXING) {
        tracing::error!(%error, "cannot index stored traces; searches in them stay slow");
    }
}

fn queued_bytes(pipeline: &Pipeline) -> u64 {
    let forward = pipeline.exports.forward_figures().unwrap_or_default();
    let outbox = pipeline
        .outbox
        .as_ref()
        .map_or(0, IntakeOutbox::waiting_bytes);
    let region = pipeline.region.as_ref().map_or(0, |it| it.waiting_bytes());
    forward.queued_bytes + pipeline.exports.archive_waiting_bytes() + outbox + region
}

/// Deletes the traces that are due; blocks. A node whose clock is ahead of the others would delete traces early, so it counts ages
/// by their clocks. `lead` is the difference, or `None` while that is unknown.
pub(crate) fn forget(pipeline: &Pipeline, lead: Option<Duration>) {
    let (disk, store) = (&pipeline.disk, &pipeline.config.store);
    disk.look();
    let (figures, most) = (pipeline.store.figures(), store.max_size.as_u64());
    let stored = figures.stored_bytes;
    let queued = queued_bytes(pipeline);
    let mut max_bytes = disk.store_limit(Usage { stored, queued }, most);
    // The store deletes whole partitions, and sized them when it had more room. If only one is complete, it has the newest traces.
    if figures.partitions <= 2 {
        max_bytes = max_bytes.max(stored.min(most));
    }
    let cluster = pipeline.cluster.get();
    let lead = match lead {
        None if stored > 0 && stored <= max_bytes => return,
        lead => lead.unwrap_or_default(),
    };
    let retention = Retention {
        // The store begins a new partition after an eighth of this age. That must not happen by the wrong clock either.
        max_age: store.max_age.saturating_add(lead.saturating_mul(8)),
        max_bytes,
    };
    match pipeline.store.expire(&retention) {
        Ok(expired) if expired.traces > 0 => {
            pipeline.metrics.traces_expired.inc_by(expired.traces);
            // Traces may have been stored since the limit was computed.
            let before = pipeline.store.figures().stored_bytes + expired.bytes;
            let is_for_space = max_bytes < most.min(before);
            disk.removed(expired.bytes, is_for_space);
            cluster.into_iter().for_each(Cluster::note_expiry);
            if is_for_space {
                let traces = expired.traces;
                tracing::warn!(
                    traces,
                    "the disk is nearly full: the oldest traces were deleted to make room for new ones"
                );
            }
        }
        Ok(_) => {}
        Err(error) => tracing::error!(%error, "cannot delete old traces"),
    }
}
