//! A backend that takes less than comes, and a queue that is full of it.

use quorate_test_macros::simulated;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_export::forward::{Config, Forwarder, OfferError, Protocol};
use quorate_export::{Reference, Source};
use quorate_trace::TraceId;
use tokio::runtime::Handle;

use crate::forward::backend::{Backend, until};
use crate::forward::support::{config, offer, open, spans_of, trace};

#[simulated(or_real_time)]
async fn requests_become_as_short_as_the_backend_needs_them() {
    for protocol in [Protocol::Grpc, Protocol::Http] {
        let (backend, dir) = (Backend::start(protocol), tempfile::tempdir().unwrap());
        backend.seen.take_at_most(100_000);
        let config = Config {
            timeout: Duration::from_millis(300),
            requests: 4,
            ..config(backend.endpoint(), protocol)
        };
        let forwarder = open(dir.path(), config);
        let traces: Vec<Bytes> = (1..=20).map(|id| trace(id, 2, "op", 10_000)).collect();
        offer(&forwarder, &traces);
        // One that is too long itself goes in parts.
        offer(&forwarder, &[trace(21, 40, "op", 10_000)]);
        until("an empty queue", || forwarder.figures().queued_bytes == 0).await;
        let expected = spans_of(1..=20).into_iter();
        let expected: BTreeSet<_> = expected.chain((1..=40).map(|span| (21, span))).collect();
        // Spans whose answer came too late are sent twice.
        let seen: BTreeSet<_> = backend.seen.spans().into_iter().collect();
        assert!(seen == expected, "{protocol:?}: {} spans", seen.len());
        assert_eq!(forwarder.figures().refused_traces, 0);
    }
}

/// Traces by number, as revision 1.
#[derive(Default)]
struct Store(Mutex<BTreeMap<TraceId, Bytes>>);

impl Store {
    fn put(&self, id: u128) -> (Bytes, Reference) {
        let (bytes, trace) = (trace(id, 2, "op", 50_000), trace_id(id));
        let reference = Reference {
            trace,
            revision: 1,
            bytes: bytes.len() as u32,
        };
        self.0.lock().unwrap().insert(trace, bytes.clone());
        (bytes, reference)
    }
}

fn trace_id(id: u128) -> TraceId {
    TraceId::try_from(&id.to_be_bytes()[..]).unwrap()
}

impl Source for Store {
    fn spans(
        &self,
        trace: TraceId,
        revision: u32,
    ) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>> {
        assert_eq!(revision, 1);
        Ok(self.0.lock().unwrap().get(&trace).cloned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_no_room_in_the_queue_is_sent_from_the_store() {
    let (backend, dir) = (Backend::start(Protocol::Grpc), tempfile::tempdir().unwrap());
    let (away, store) = (backend.stop().await, Arc::new(Store::default()));
    let config = Config {
        queue_bytes: 1 << 20,
        ..config(away.endpoint(), Protocol::Grpc)
    };
    let open = || {
        let source = Arc::clone(&store) as Arc<dyn Source>;
        Forwarder::open_with(dir.path(), config.clone(), source, &Handle::current()).unwrap()
    };
    let forwarder = open();
    let mut referred = 0;
    for id in 1..=30 {
        let (trace, reference) = store.put(id);
        match forwarder.offer(&[trace]) {
            Ok(durable) => durable.wait().unwrap(),
            Err(OfferError::Full { .. }) => {
                referred += 1;
                forwarder.refer(&[reference]).unwrap().wait().unwrap();
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(referred, 20, "10 of 100 kB each have room");
    assert_eq!(forwarder.figures().stored_traces, 20);
    forwarder.close().await;

    // One expires before its turn comes.
    store.0.lock().unwrap().remove(&trace_id(30));
    let forwarder = open();
    assert_eq!(forwarder.figures().stored_traces, 20);
    let backend = away.start();
    until("an empty queue", || forwarder.figures().queued_bytes == 0).await;
    assert_eq!(backend.seen.spans(), spans_of(1..=29), "each once");
    let figures = forwarder.figures();
    assert_eq!((figures.stored_traces, figures.expired_traces), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn references_always_have_room() {
    let away = Backend::start(Protocol::Grpc).stop().await;
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        queue_bytes: 1,
        ..config(away.endpoint(), Protocol::Grpc)
    };
    let store = Arc::new(Store::default());
    let references = vec![store.put(1).1; 50_000];
    let forwarder = Forwarder::open_with(dir.path(), config, store, &Handle::current()).unwrap();
    forwarder.refer(&references).unwrap().wait().unwrap();
    assert_eq!(forwarder.figures().stored_traces, 50_000);
}
