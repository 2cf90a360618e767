//! What a collector makes of spans that are unusual and right: with one id for two, without a time, and after
//! the decision on their trace.

use quorate_tests::collector::Collector;
use quorate_tests::simulated;
use quorate_tests::spans::{self, Span, TraceNumber};
use quorate_tests::wait::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

const CLIENT: i32 = 3;
const SERVER: i32 = 2;

/// Calls between services as Jaeger's page has them.
async fn dependencies(collector: &Collector) -> Value {
    eventually("there are calls", || async {
        let found = collector.json("/api/dependencies")?;
        let calls = found["data"].as_array()?;
        (!calls.is_empty()).then(|| found["data"].clone())
    })
    .await
}

/// The two sides have one id and one parent, as Zipkin's instrumentation has it; the callee fails.
#[simulated(or_real_time)]
async fn a_call_with_one_id_is_one_call_also_after_a_restart() {
    let mut collector = Collector::start().await;
    let trace: TraceNumber = 0x61;
    let root = spans::span(trace, 1, 0);
    let within = |kind, by_ns| Span {
        kind,
        start_time_unix_nano: root.start_time_unix_nano + by_ns,
        end_time_unix_nano: root.end_time_unix_nano - by_ns,
        ..spans::span(trace, 2, 1)
    };
    let caller = within(CLIENT, 1_000_000);
    let callee = spans::failed(within(SERVER, 2_000_000), "out of stock");
    // Messages after one another are one message.
    let request = [
        spans::request("stock", vec![callee]),
        spans::request("shop", vec![caller, root]),
    ];
    assert_eq!(collector.send(&request.concat()).unwrap(), 200);
    let found = collector.sealed(&spans::hex(trace)).await;
    assert_eq!(found["problems"], json!([]));
    assert_eq!(found["rootCauses"][0]["service"], "stock", "{found}");
    let expected = json!([{"parent": "shop", "child": "stock", "callCount": 1}]);
    assert_eq!(dependencies(&collector).await, expected);

    // Nothing was saved yet: it is learnt from the store.
    collector.kill();
    collector.run().await;
    assert_eq!(dependencies(&collector).await, expected);
    collector.signal(Signal::TERM);
    assert_eq!(collector.ended().await.code, Some(0));
    collector.run().await;
    assert_eq!(dependencies(&collector).await, expected);
}

#[simulated(or_real_time)]
async fn a_span_without_a_start_is_found_where_it_ended() {
    let collector = Collector::start().await;
    let trace: TraceNumber = 0x71;
    let span = Span {
        start_time_unix_nano: 0,
        ..spans::span(trace, 1, 0)
    };
    let end = span.end_time_unix_nano;
    let request = spans::request("shop", vec![span]);
    assert_eq!(collector.send(&request).unwrap(), 200);
    let found = collector.sealed(&spans::hex(trace)).await;
    assert_eq!(found["summary"]["startNs"], end.to_string());
    assert_eq!(found["summary"]["durationNs"], 0);
    assert_eq!(found["problems"][0]["kind"], "no-time");
    let hour_ago = end - 3_600_000_000_000;
    let search = format!("/api/quorate/search?start={hour_ago}&maxDuration=1ms");
    let found = collector.json(&search).unwrap();
    assert_eq!(found["traces"][0]["traceId"], spans::hex(trace), "{found}");
}

/// A request that lasts for longer than a trace may be open: its steps are decided on without its root.
#[simulated(or_real_time)]
async fn a_root_that_fails_after_its_steps_were_dropped_is_kept() {
    let collector = Collector::with(
        "[assembly]\nquiet = \"300ms\"\ndeadline = \"1s\"\n\
         [[sampling.policy]]\nname = \"errors\"\ntype = \"status_code\"\nstatus_codes = [\"ERROR\"]\n",
    )
    .await;
    let trace: TraceNumber = 0x101;
    let step = spans::request("shop", vec![spans::span(trace, 2, 1)]);
    assert_eq!(collector.send(&step).unwrap(), 200);
    let found = collector.sealed(&spans::hex(trace)).await;
    assert_eq!(found["summary"]["decision"]["kind"], "dropped", "{found}");

    let late_step = spans::span(trace, 3, 1);
    let root = spans::failed(spans::span(trace, 1, 0), "gateway timeout");
    let late = spans::request("shop", vec![late_step, root]);
    assert_eq!(collector.send(&late).unwrap(), 200);
    let kept = eventually("the root is kept", || async {
        let found = collector.sealed(&spans::hex(trace)).await;
        (found["summary"]["revision"] == 2).then_some(found)
    })
    .await;
    assert_eq!(kept["spans"].as_array().unwrap().len(), 2);
    assert_eq!(kept["summary"]["completeness"]["verdict"], "incomplete");
    assert_eq!(kept["rootCauses"][0]["spanId"], "0000000000000001");
    let found = collector.json("/api/quorate/search?errors=true").unwrap();
    assert_eq!(found["traces"][0]["traceId"], spans::hex(trace), "{found}");
}
