//! The tables of single segments of the store, kept for queries that are repeated.
//!
//! A dashboard asks the same query over a moving time range, and so passes over the same segments again and again. If
//! they do not all fit, evicting the least recently used table would evict each one just before it is needed. A full
//! cache therefore takes no new tables until some have not been used for a while.
//!
//! The key is the text of the query, the node's share of the slots, and the steps that divide the segment. A segment
//! within one step has the same table for any step, so instant queries use the cache too. A segment is read again while
//! one of its traces has open late spans. The cache is empty after a restart.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_trace_store::SegmentId;

use super::Table;

/// A larger table is not kept: it has a group for almost every span, and would displace many useful ones.
const TABLE_BYTES_MAX: usize = 32 << 10;

/// The memory of a table besides its encoding, and of a query besides its text. Both include free places of the maps.
const ENTRY_BYTES: usize = 2 * size_of::<(Place, Entry)>();
const QUERY_BYTES: usize = 512;

/// Tables that were not used for so long are removed.
const UNUSED_MAX: Duration = Duration::from_secs(30 * 60);
const UNUSED_MAX_IF_FULL: Duration = Duration::from_secs(2 * 60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Everything in a request that the table of a segment depends on, apart from the intervals.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Query {
    pub(super) traceql: String,
    /// The position of the aggregation in the query.
    pub(super) aggregation: usize,
    /// The name of the filter on stored traces, if there is one.
    pub(super) share: Option<Vec<u8>>,
    pub(super) has_exemplars: bool,
}

/// A segment, and the way in which the intervals of a query divide it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Place {
    pub(super) segment: SegmentId,
    /// The start of its first interval and the step, in nanoseconds. `None` if the segment is within one interval; its
    /// table is then valid for any step.
    pub(super) steps: Option<(u64, u64)>,
}

struct Entry {
    version: u64,
    /// In postcard, which takes a fraction of the memory.
    table: Box<[u8]>,
    used: Instant,
}

/// Partial results of metrics queries, within a memory limit.
#[doc(hidden)]
pub struct MetricsCache {
    bytes_max: usize,
    state: Mutex<State>,
}

struct State {
    queries: HashMap<Query, HashMap<Place, Entry, ahash::RandomState>, ahash::RandomState>,
    bytes: usize,
    swept: Instant,
}

impl Query {
    fn bytes(&self) -> usize {
        QUERY_BYTES + self.traceql.len()
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.table.len()
    }
}

impl MetricsCache {
    /// An empty cache that uses at most about `bytes_max` of memory.
    pub fn new(bytes_max: usize) -> Self {
        let state = State {
            queries: HashMap::default(),
            bytes: 0,
            swept: Instant::now(),
        };
        MetricsCache {
            bytes_max,
            state: Mutex::new(state),
        }
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Removes the tables that no query has used for half an hour, or for `max_age`. Those of expired traces are among them.
    pub fn expire(&self, max_age: Duration) {
        let mut state = self.state.lock();
        // The sweep for a full cache keeps its own schedule.
        let swept = state.swept;
        state.sweep(Instant::now(), UNUSED_MAX.min(max_age));
        state.swept = swept;
    }

    pub(super) fn get(
        &self,
        query: &Query,
        place: Place,
        version: u64,
        now: Instant,
    ) -> Option<Table> {
        let mut state = self.state.lock();
        let entry = state.queries.get_mut(query)?.get_mut(&place);
        let entry = entry.filter(|entry| entry.version == version)?;
        entry.used = now;
        let (mut table, details): (Table, _) = postcard::from_bytes(&entry.table).ok()?;
        table.set_details(details);
        Some(table)
    }

    /// Keeps a table if there is room for it, and forgets any other version.
    pub(super) fn insert(
        &self,
        query: &Query,
        place: Place,
        version: u64,
        table: &Table,
        now: Instant,
    ) {
        let encoded = postcard::to_stdvec(&(table, table.details())).ok();
        let Some(table) = encoded.filter(|it| it.len() <= TABLE_BYTES_MAX) else {
            return;
        };
        let entry = Entry {
            version,
            table: table.into(),
            used: now,
        };
        let state = &mut *self.state.lock();
        let outdated = state
            .queries
            .get_mut(query)
            .and_then(|it| it.remove(&place));
        state.bytes -= outdated.map_or(0, |it| it.bytes());
        let is_full = |state: &State| state.bytes + query.bytes() + entry.bytes() > self.bytes_max;
        if now.duration_since(state.swept) >= SWEEP_INTERVAL {
            state.sweep(
                now,
                if is_full(state) {
                    UNUSED_MAX_IF_FULL
                } else {
                    UNUSED_MAX
                },
            );
        }
        if is_full(state) {
            return;
        }
        state.bytes += entry.bytes();
        let entries = state.queries.entry(query.clone()).or_insert_with(|| {
            state.bytes += query.bytes();
            HashMap::default()
        });
        entries.insert(place, entry);
    }
}

impl State {
    fn sweep(&mut self, now: Instant, unused_max: Duration) {
        (self.swept, self.bytes) = (now, 0);
        self.queries.retain(|query, entries| {
            entries.retain(|_, entry| now.duration_since(entry.used) < unused_max);
            entries.shrink_to_fit();
            if !entries.is_empty() {
                self.bytes += query.bytes() + entries.values().map(Entry::bytes).sum::<usize>();
            }
            !entries.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::metrics::{Intervals, table::Builder};
    use crate::traceql::Function;

    #[test]
    fn a_full_cache_replaces_only_tables_that_are_no_longer_used() {
        let intervals = Intervals {
            start_ns: 0,
            step_ns: 1,
            count: 1,
        };
        let table = Builder::new(&Function::Rate, intervals, 0, 0).build();
        let query = Query {
            traceql: "{} | rate()".to_owned(),
            aggregation: 0,
            share: None,
            has_exemplars: false,
        };
        let place = |number| Place {
            segment: SegmentId::default(),
            steps: Some((number, 1)),
        };
        let (cache, begun) = (MetricsCache::new(10_000), Instant::now());
        // Returns the number of hits.
        let pass = |places: std::ops::Range<u64>, minutes: u64| {
            let now = begun + Duration::from_secs(60 * minutes);
            let hits = places.filter(|number| {
                let is_hit = cache.get(&query, place(*number), 1, now).is_some();
                if !is_hit {
                    cache.insert(&query, place(*number), 1, &table, now);
                }
                assert!(cache.bytes() <= 10_000);
                is_hit
            });
            hits.count()
        };
        assert_eq!(pass(0..100, 0), 0);
        let fitting = pass(0..100, 1);
        assert!((30..100).contains(&fitting), "{fitting}");
        assert_eq!(pass(0..100, 2), fitting);
        assert_eq!(pass(100..110, 3) + pass(100..110, 3), 0);
        assert_eq!(pass(100..110, 5) + pass(100..110, 5), 10);
    }
}
