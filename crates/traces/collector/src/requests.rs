//! Requests in memory, and their total memory use.
//!
//! Assembly counts open spans. A request is in memory whole for as long as one of its spans is open, so it can take
//! much more than that. Requests are therefore counted themselves, and those that stay for long are released: the spans
//! that are still open are copied out of them, a portion of requests at a time. So at no time is more than a portion in
//! memory twice, however many traces begin to wait at the same moment, as they do after a start.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_assembly::Millis;

use crate::held::Held;

/// Requests that are given up together, in bytes.
const PORTION_BYTES: u64 = 8 << 20;

/// Requests are given up at most about so often, so that a trace with spans in each of them is not gone through for
/// every single one.
const PAUSE_MS: u64 = 1_000;

/// All requests with open spans.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    bytes: AtomicU64,
    /// Those with spans of several traces, by the time of their arrival.
    mixed: Mutex<VecDeque<(Millis, Weak<Held>)>>,
}

impl Requests {
    /// Counts `bytes` until the share is dropped.
    pub(crate) fn share(self: &Arc<Self>, bytes: u64) -> Share {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Share {
            requests: Arc::clone(self),
            bytes,
        }
    }

    /// Memory of all of them, copies included.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Remembers a request with spans of several traces.
    pub(crate) fn remember(&self, now: Millis, held: &Arc<Held>) {
        let mut mixed = self.mixed.lock();
        while mixed
            .front()
            .is_some_and(|(_, held)| held.strong_count() == 0)
        {
            mixed.pop_front();
        }
        mixed.push_back((now, Arc::downgrade(held)));
    }

    /// Takes the oldest of those that have been there for `stay_ms`, up to a portion.
    pub(crate) fn take_old(&self, now: Millis, stay_ms: u64) -> Vec<Arc<Held>> {
        let mut mixed = self.mixed.lock();
        let mut taken = Vec::new();
        let mut bytes = 0;
        let pause = if stay_ms == 0 { 0 } else { PAUSE_MS };
        let is_time = |(since, _): &(Millis, _)| now >= since.after(stay_ms + pause);
        if !mixed.front().is_some_and(is_time) {
            return taken;
        }
        while bytes < PORTION_BYTES
            && let Some((_, held)) = mixed.pop_front_if(|(since, _)| now >= since.after(stay_ms))
        {
            if let Some(held) = held.upgrade() {
                bytes += held.bytes();
                taken.push(held);
            }
        }
        taken
    }
}

/// The memory reserved for one request, or one copy.
#[derive(Debug)]
pub(crate) struct Share {
    requests: Arc<Requests>,
    bytes: u64,
}

impl Share {
    pub(crate) fn requests(&self) -> &Arc<Requests> {
        &self.requests
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.requests.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
    use prost::Message;
    use quorate_storage::{Disk, RecordLog};
    use quorate_trace::wire::{Batch, Limits};
    use quorate_trace_store::EmbeddedStore;
    use std::path::Path;
    use std::time::Duration;

    use super::*;
    use crate::config::Config;
    use crate::memory::Budget;
    use crate::pipeline::{Parts, Pipeline};
    use crate::relay::Relays;
    use crate::seal;
    use crate::tenants::Tenants;

    const REQUESTS: u64 = 24;
    const TRACES: u64 = 64;

    /// A collector without ports, whose traces wait for what is missing as long as the test runs.
    fn pipeline(dir: &Path) -> Arc<Pipeline> {
        let mut config = Config::default();
        config.data.dir = dir.to_owned();
        config.assembly.quiet = Duration::from_millis(1);
        config.assembly.deadline = Duration::from_secs(3600);
        let options = quorate_storage::Options::default();
        let parts = Parts {
            outbox: None,
            region: None,
            log: RecordLog::open(&dir.join("log"), options, Disk::real()).unwrap(),
            store: Arc::new(EmbeddedStore::open(&dir.join("store")).unwrap()),
            exports: Default::default(),
            policies: quorate_sampling::Policies::new(&[]).unwrap(),
            history: Default::default(),
        };
        let (budget, relays) = (
            Budget::new(&config, false),
            Relays::new(&Default::default()),
        );
        Pipeline::new(
            config,
            parts,
            budget,
            relays.unwrap(),
            Tenants::new(None).unwrap(),
        )
    }

    /// One span of each of some traces, half a mebibyte together; their parents never come.
    fn orphans(request: u64) -> Batch {
        let span = |number: u64| Span {
            trace_id: u128::from(1 + request * TRACES + number)
                .to_be_bytes()
                .to_vec(),
            span_id: vec![1; 8],
            parent_span_id: vec![2; 8],
            name: "x".repeat(8 << 10),
            ..Span::default()
        };
        let scope_spans = ScopeSpans {
            spans: (0..TRACES).map(span).collect(),
            ..ScopeSpans::default()
        };
        let message = TracesData {
            resource_spans: vec![ResourceSpans {
                scope_spans: vec![scope_spans],
                ..ResourceSpans::default()
            }],
        };
        Batch::scan(message.encode_to_vec().into(), &Limits::NONE).unwrap()
    }

    #[test]
    fn traces_that_begin_to_wait_together_are_not_in_memory_twice() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let dir = tempfile::tempdir().unwrap();
        let pipeline = pipeline(dir.path());
        let lane = pipeline.assembly.local(&pipeline.log);
        for request in 0..REQUESTS {
            let ticket = lane.positions.ticket(request + 1, 0);
            pipeline.assemble(&lane, orphans(request), ticket);
        }
        let before = pipeline.requests.bytes();
        let mut highest = before;
        let collecting = || pipeline.assembly.figures(pipeline.now()).collecting as u64;
        while !pipeline.requests.mixed.lock().is_empty() || collecting() < REQUESTS * TRACES {
            seal::round(&pipeline).unwrap();
            highest = highest.max(pipeline.requests.bytes());
        }
        assert!(highest <= before / 16 * 17, "{before} became {highest}");
        assert_eq!(collecting(), REQUESTS * TRACES);
        assert_eq!(lane.positions.settled(), 0, "all of the log is needed");
    }
}
