//! Persistence of the service graph across restarts of the collector.
//!
//! The graph is saved periodically, so the last minute is lost if the process is killed. Without a file (after an
//! upgrade, or after a kill in the first minute) the graph is rebuilt from stored traces, if these are exactly the traces that
//! this collector has counted. A node of a cluster also stores what others have counted, and a sample gives only an estimate.

use std::fs;
use std::io;
use std::path::Path;

use quorate_query::ServiceGraph;
use quorate_trace::wire::{Batch, Limits, Span};
use quorate_trace_store::{Query, StoreError, TraceStore};

use crate::config::Settings;

/// The file's name in the data directory.
pub(crate) const FILE: &str = "service-graph.json";

/// Stored traces that are read if there is no file.
const TRACES_MAX: usize = 256;

/// Bytes that are read of each. A whole trace may be larger than the memory.
const TRACE_BYTES_MAX: usize = 1 << 20;

/// The service graph as it was; blocks.
pub(crate) fn restored(config: &Settings, store: &dyn TraceStore) -> ServiceGraph {
    let path = config.data.dir.join(FILE);
    let can_rebuild = config.cluster.peer.is_none() && config.sampling.policy.is_empty();
    let graph = ServiceGraph::default();
    let saved = match fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !can_rebuild => return graph,
        Err(error) if error.kind() == io::ErrorKind::NotFound => learnt(store)
            .map(|graph| graph.saved())
            .map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    match saved {
        Ok(saved) => graph.restore(saved),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the saved service graph; starting with an empty one");
        }
    }
    graph
}

/// The calls of the newest stored traces, in the hours in which those began.
fn learnt(store: &dyn TraceStore) -> Result<ServiceGraph, StoreError> {
    let graph = ServiceGraph::default();
    let query = Query {
        limit: TRACES_MAX,
        ..Query::default()
    };
    for summary in store.search(&query)?.summaries.iter().rev() {
        let stored = store.get_part(summary.trace_id, TRACE_BYTES_MAX)?;
        let batch = stored.and_then(|stored| Batch::scan(stored.spans, &Limits::NONE).ok());
        let spans: Vec<Span<'_>> = batch.iter().flat_map(Batch::spans).collect();
        graph.observe(&spans, summary.start_ns);
    }
    Ok(graph)
}

/// Saves through a second file, so that a crash leaves the old or the new one.
pub(crate) fn save(graph: &ServiceGraph, dir: &Path) {
    let path = dir.join(FILE);
    if graph.edges_count() == 0 && !path.exists() {
        return;
    }
    let written = serde_json::to_vec(&graph.saved())
        .map_err(io::Error::other)
        .and_then(|text| quorate_process::disk::replace(&path, &text));
    if let Err(error) = written {
        tracing::warn!(path = %path.display(), %error, "cannot save the service graph");
    }
}
