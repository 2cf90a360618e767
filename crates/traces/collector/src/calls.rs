//! Persistence of the service graph across restarts of the collector.
//!
//! The graph is saved soon after it changes. A kill can still lose the latest calls, so every file but the one of an orderly
//! stop is marked as incomplete.
//!
//! Without a file (after an upgrade, or after a kill in the first second) the graph is rebuilt from stored traces, if these are
//! exactly the traces that this collector has counted. A node of a cluster also stores what others have counted, and a
//! sample gives only an estimate.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use quorate_query::{SavedServiceGraph, ServiceGraph};
use quorate_trace::wire::{Batch, Limits, Span};
use quorate_trace_store::{Query, StoreError, TraceStore};

use crate::config::Settings;
use crate::pipeline::Pipeline;

/// The file's name in the data directory.
pub(crate) const FILE: &str = "service-graph.json";

/// Stored traces that are read if there is no file.
const TRACES_MAX: usize = 256;

/// Bytes that are read of each. A whole trace may be larger than the memory.
const TRACE_BYTES_MAX: usize = 1 << 20;

/// The least time between two saves, for each edge. It limits the cost of a large graph.
const PAUSE_PER_EDGE: Duration = Duration::from_millis(5);

/// Decides when a changed graph is saved.
#[derive(Default)]
pub(crate) struct Schedule {
    /// The time of the last save, and the graph's number of changes then.
    last: Option<(Instant, u64)>,
}

impl Schedule {
    /// Returns whether the caller must save the graph now.
    pub(crate) fn take_turn(&mut self, graph: &ServiceGraph) -> bool {
        let (changes, pause) = (graph.changes(), PAUSE_PER_EDGE * graph.edges_count() as u32);
        let is_due =
            (self.last).is_none_or(|(at, saved)| saved != changes && at.elapsed() >= pause);
        if is_due {
            self.last = Some((Instant::now(), changes));
        }
        is_due
    }
}

fn can_rebuild(config: &Settings) -> bool {
    config.cluster.peer.is_none() && config.sampling.policy.is_empty()
}

/// The service graph as it was; blocks.
pub(crate) fn restored(config: &Settings, store: &dyn TraceStore) -> ServiceGraph {
    let path = config.data.dir.join(FILE);
    let graph = ServiceGraph::default();
    if config.cluster.peer.is_none() {
        graph.set_alone();
    }
    let saved = match fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !can_rebuild(config) => {
            return graph;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            learnt(store).map_err(|error| error.to_string())
        }
        Err(error) => Err(error.to_string()),
    };
    match saved {
        Ok(saved) => graph.restore(saved),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the saved service graph; starting with an empty one");
            graph.restore(SavedServiceGraph::default().with_loss());
        }
    }
    graph
}

/// The calls of the newest stored traces, in the hours in which those began.
fn learnt(store: &dyn TraceStore) -> Result<SavedServiceGraph, StoreError> {
    let graph = ServiceGraph::default();
    let query = Query {
        limit: TRACES_MAX,
        ..Query::default()
    };
    let summaries = store.search(&query)?.summaries;
    let mut is_complete = summaries.len() < TRACES_MAX;
    for summary in summaries.iter().rev() {
        let stored = store.get_part(summary.trace_id, TRACE_BYTES_MAX)?;
        let batch = stored.and_then(|stored| Batch::scan(stored.spans, &Limits::NONE).ok());
        let spans: Vec<Span<'_>> = batch.iter().flat_map(Batch::spans).collect();
        is_complete &= spans.len() >= summary.spans as usize;
        graph.observe(&spans, summary.start_ns);
    }
    Ok(match is_complete {
        true => graph.saved(),
        false => graph.saved().with_loss(),
    })
}

/// Saves the graph of a collector that continues to count.
pub(crate) fn save_running(pipeline: &Pipeline) {
    let (config, graph) = (&pipeline.config, &pipeline.service_graph);
    // A rebuilt graph can be exact, so it is preferred to an empty file.
    if graph.edges_count() > 0 || !can_rebuild(config) || config.data.dir.join(FILE).exists() {
        save(pipeline, &graph.saved().with_loss());
    }
}

/// Saves the graph after the last seal.
pub(crate) fn save_stopped(pipeline: &Pipeline) {
    save(pipeline, &pipeline.service_graph.saved());
}

/// Saves through a second file, so that a crash leaves the old or the new one.
fn save(pipeline: &Pipeline, saved: &SavedServiceGraph) {
    let path = pipeline.config.data.dir.join(FILE);
    let written = serde_json::to_vec(saved)
        .map_err(io::Error::other)
        .and_then(|text| quorate_process::disk::replace(&path, &text));
    if let Err(error) = written {
        tracing::warn!(path = %path.display(), %error, "cannot save the service graph");
    }
}
