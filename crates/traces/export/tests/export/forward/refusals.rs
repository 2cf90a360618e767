//! Only a trace's own content makes the forwarder give it up, and such a trace delays no other.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_export::forward::{Config, Forwarder, Protocol};
use tempfile::TempDir;

use crate::forward::backend::{Answer, Backend, POISON, until};
use crate::forward::support::{config, offer, open, spans_of, trace, traces};

struct Export {
    forwarder: Forwarder,
    backend: Backend,
    config: Config,
    dir: TempDir,
}

impl Export {
    fn to(backend: Backend) -> Self {
        let config = Config {
            longest_pause: Duration::from_millis(2),
            ..config(backend.endpoint(), backend.protocol)
        };
        let dir = tempfile::tempdir().unwrap();
        Export {
            forwarder: open(dir.path(), config.clone()),
            backend,
            config,
            dir,
        }
    }

    /// To a backend that answers `status` to every request with a poisoned trace.
    fn refusing_poison(protocol: Protocol, status: u16) -> Self {
        let backend = Backend::start(protocol);
        backend.seen.refuse_poison_with(status);
        Export::to(backend)
    }

    fn refused(&self) -> u64 {
        self.forwarder.figures().refused_traces
    }

    async fn drained(&self) {
        let is_empty = || self.forwarder.figures().queued_bytes == 0;
        until("an empty queue", is_empty).await;
    }

    /// Waits for so many further requests, unless a trace is set aside before.
    async fn attempts(&self, count: u64) {
        let requests = || self.forwarder.figures().requests;
        let wanted = requests() + count;
        until("further requests", || {
            requests() >= wanted || self.refused() > 0
        })
        .await;
    }

    /// Offers a trace, and waits until the backend has it.
    async fn pass(&self, id: u128) {
        offer(&self.forwarder, &traces(id..=id));
        let has_arrived = || self.backend.seen.spans().contains(&(id, 2));
        until("a good trace arrives", has_arrived).await;
    }
}

fn poisoned(ids: RangeInclusive<u128>, span_bytes: usize) -> Vec<Bytes> {
    ids.map(|id| trace(id, 2, POISON, span_bytes)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_status_of_an_outage_loses_a_trace() {
    let http = [
        307, 400, 401, 402, 403, 404, 408, 409, 413, 415, 422, 429, 500, 503, 507,
    ];
    let http = http.map(|status| (Protocol::Http, status));
    let grpc = (1..=16).map(|code| (Protocol::Grpc, code));
    let outages = Vec::from_iter(http.into_iter().chain(grpc));
    let begin = |&(protocol, status)| {
        let export = Export::to(Backend::answering(protocol, &[Answer::Status(status); 40]));
        offer(&export.forwarder, &traces(1..=2));
        (export, status)
    };
    // Outages run side by side. Each needs a dozen descriptors, and some systems allow only 256.
    for some in outages.chunks(8) {
        for (export, status) in Vec::from_iter(some.iter().map(begin)) {
            export.drained().await;
            let outcome = (export.backend.seen.spans(), export.refused());
            assert_eq!(outcome, (spans_of(1..=2), 0), "status {status}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_flaps_gets_every_trace() {
    for (status, failures) in [(500, 1), (500, 6), (400, 1), (400, 2), (400, 6)] {
        let mut period = vec![Answer::Status(status); failures];
        period.push(Answer::Partial(0));
        let export = Export::to(Backend::answering(Protocol::Http, &period.repeat(200)));
        offer(&export.forwarder, &traces(1..=1));
        export.drained().await;
        offer(&export.forwarder, &traces(2..=20));
        export.drained().await;
        let outcome = (export.backend.seen.spans(), export.refused());
        assert_eq!(outcome, (spans_of(1..=20), 0), "{failures} × {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_that_are_always_refused_are_set_aside_once_others_pass() {
    let cases = [
        (Protocol::Http, 403),
        (Protocol::Http, 500),
        (Protocol::Grpc, 9),
    ];
    for (protocol, status) in cases {
        let export = Export::refusing_poison(protocol, status);
        offer(&export.forwarder, &poisoned(1001..=1006, 0));
        until("many refusals", || {
            export.forwarder.figures().requests > 40 || export.refused() > 0
        })
        .await;
        assert_eq!(export.refused(), 0, "{status} may be an outage");
        let mut passed = 0;
        while export.refused() < 6 {
            passed += 1;
            assert!(passed < 1000, "{status}: the traces are never set aside");
            export.pass(passed).await;
        }
        export.drained().await;
        assert_eq!(export.backend.seen.spans(), spans_of(1..=passed));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_invalid_trace_stays_until_three_others_have_passed() {
    for (protocol, status) in [
        (Protocol::Http, 400),
        (Protocol::Http, 413),
        (Protocol::Grpc, 3),
    ] {
        // The backend would accept a request without spans.
        let export = Export::refusing_poison(protocol, status);
        offer(&export.forwarder, &poisoned(1001..=1001, 0));
        export.attempts(40).await;
        for id in 1..=3 {
            assert_eq!(export.refused(), 0, "{status}, before trace {id}");
            export.pass(id).await;
            let is_counted = || u128::from(export.forwarder.figures().sent_traces) == id;
            until("the trace is counted", is_counted).await;
            export.attempts(2).await;
        }
        export.drained().await;
        assert_eq!(export.refused(), 1, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_after_of_one_trace_delays_only_that_trace() {
    let export = Export::refusing_poison(Protocol::Http, 429);
    offer(&export.forwarder, &poisoned(1001..=1001, 0));
    for id in 1..=3 {
        export.pass(id).await;
    }
    let seen = &export.backend.seen;
    seen.postpone_poison();
    until("the trace is postponed", || seen.postponed() > 0).await;
    for id in 4..=12 {
        export.pass(id).await;
    }
    assert_eq!((seen.postponed(), export.refused()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_that_are_always_postponed_stay_and_delay_no_other() {
    let export = Export::refusing_poison(Protocol::Http, 503);
    let offered = [poisoned(1001..=1003, 0), traces(1..=1)].concat();
    offer(&export.forwarder, &offered);
    for id in 2..=12 {
        export.pass(id).await;
    }
    export.backend.seen.refuse_poison_with(0);
    export.drained().await;
    let all = [spans_of(1..=12), spans_of(1001..=1003)].concat();
    assert_eq!((export.backend.seen.spans(), export.refused()), (all, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn more_refused_traces_than_memory_holds_delay_no_other() {
    let export = Export::refusing_poison(Protocol::Http, 500);
    offer(&export.forwarder, &poisoned(1001..=1020, 500_000));
    export.pass(1).await;
    export.backend.seen.refuse_poison_with(0);
    export.drained().await;
    let all = [spans_of(1..=1), spans_of(1001..=1020)].concat();
    assert_eq!((export.backend.seen.spans(), export.refused()), (all, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_part_of_a_trace_survives_a_restart() {
    let export = Export::refusing_poison(Protocol::Http, 413);
    // 413 splits the message, and the second half is accepted.
    let message = [trace(1, 1, POISON, 20_000), trace(2, 1, "op", 20_000)].concat();
    offer(&export.forwarder, &[message.into()]);
    let seen = &export.backend.seen;
    until("half arrives", || {
        let figures = export.forwarder.figures();
        figures.sent_bytes + figures.refused_traces > 0
    })
    .await;
    assert_eq!(seen.spans(), [(2, 1)]);
    export.forwarder.close().await;

    seen.refuse_poison_with(0);
    let forwarder = open(export.dir.path(), export.config);
    until("an empty queue", || forwarder.figures().queued_bytes == 0).await;
    assert!(seen.spans().contains(&(1, 1)));
}
