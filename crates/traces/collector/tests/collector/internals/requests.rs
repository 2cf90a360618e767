//! The memory of requests whose traces wait.

use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use quorate_collector::Settings;
use quorate_collector::internals::{Budget, Parts, Pipeline, Relays, Tenants, round};
use quorate_storage::{Disk, RecordLog};
use quorate_trace::wire::{Batch, Limits};
use quorate_trace_store::EmbeddedStore;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const REQUESTS: u64 = 24;
const TRACES: u64 = 64;

/// A collector without ports, whose traces wait for what is missing as long as the test runs.
fn pipeline(dir: &Path) -> Arc<Pipeline> {
    let mut config = Settings::default();
    config.data.dir = dir.to_owned();
    config.assembly.quiet = Duration::from_millis(1);
    config.assembly.deadline = Duration::from_secs(3600);
    pipeline_with(config)
}

/// A collector without ports.
pub(super) fn pipeline_with(config: Settings) -> Arc<Pipeline> {
    let dir = &config.data.dir;
    let options = quorate_storage::Options::default();
    let parts = Parts {
        outbox: None,
        region: None,
        log: RecordLog::open(&dir.join("log"), options, Disk::real()).unwrap(),
        store: Arc::new(EmbeddedStore::open(&dir.join("store")).unwrap()),
        exports: Default::default(),
        policies: quorate_sampling::Policies::new(&config.sampling.policy).unwrap(),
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
        None,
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
    while pipeline.requests.has_mixed() || collecting() < REQUESTS * TRACES {
        round(&pipeline).unwrap();
        highest = highest.max(pipeline.requests.bytes());
    }
    assert!(highest <= before / 16 * 17, "{before} became {highest}");
    assert_eq!(collecting(), REQUESTS * TRACES);
    assert_eq!(lane.positions.settled(), 0, "all of the log is needed");
}
