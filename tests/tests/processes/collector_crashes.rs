//! A collector is killed at random moments: what it acknowledged is there, once, and sealed as it should be.

use quorate_tests::chance;
use quorate_tests::collector::Collector;
use quorate_tests::simulated;
use quorate_tests::spans::{self, TraceNumber};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Traces that are acknowledged at least for each kill, so that there is something to be lost.
const TRACES_MIN: usize = 2;

/// Clients that send at the same time.
const CLIENTS: u64 = 4;

/// The longest pause of a client between two requests.
const PAUSE_MS_MAX: u64 = 150;

/// Of so many traces one lacks a span.
const INCOMPLETE_EVERY: u64 = 8;

/// A trace that was acknowledged whole.
struct Sent {
    trace: TraceNumber,
    spans: BTreeSet<String>,
    /// A parent that is named and never sent.
    missing: Option<u64>,
}

/// Sends one request until it is acknowledged; nothing if the test is over before.
fn send(address: &str, agent: &ureq::Agent, body: &[u8], over: &AtomicBool) -> Option<()> {
    while !over.load(Ordering::Relaxed) {
        let answer = agent
            .post(format!("http://{address}/v1/traces"))
            .content_type("application/x-protobuf")
            .send(body);
        match answer {
            Ok(answer) if answer.status() == 200 => return Some(()),
            // Down, starting, or the answer was lost: the spans may be there or not. Send them again.
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    }
    None
}

/// Sends traces, each cut into several requests that are interleaved with those of the next.
fn client(number: u64, address: &str, over: &AtomicBool, sent: &Mutex<Vec<Sent>>) {
    let mut dice = SmallRng::seed_from_u64(number);
    let agent: ureq::Agent = ureq::Agent::config_builder()
        .proxy(None)
        .http_status_as_error(false)
        .timeout_global(Some(Duration::from_secs(2)))
        .build()
        .into();
    for round in 1u64.. {
        let trace = TraceNumber::from(number) << 64 | TraceNumber::from(round);
        let count = dice.random_range(3..16);
        let missing = (round % INCOMPLETE_EVERY == 0).then_some(1);
        let all: Vec<spans::Span> = (1..=count)
            .map(|span| {
                spans::span(
                    trace,
                    span,
                    if span == 1 {
                        0
                    } else {
                        dice.random_range(1..span)
                    },
                )
            })
            .collect();
        let ids = |span: &spans::Span| u64::from_be_bytes(span.span_id[..].try_into().unwrap());
        // The root is what is never sent, and every span below it waits for it in vain.
        let mut left: Vec<spans::Span> = all
            .into_iter()
            .filter(|span| Some(ids(span)) != missing)
            .collect();
        let spans = left
            .iter()
            .map(|span| format!("{:016x}", ids(span)))
            .collect();
        while !left.is_empty() {
            std::thread::sleep(Duration::from_millis(dice.random_range(0..PAUSE_MS_MAX)));
            let part = left.split_off(left.len().saturating_sub(dice.random_range(1..6)));
            if send(address, &agent, &spans::request("crashes", part), over).is_none() {
                return;
            }
        }
        sent.lock().unwrap().push(Sent {
            trace,
            spans,
            missing,
        });
    }
}

#[simulated]
async fn what_was_acknowledged_before_kills_is_there_once_and_sealed() {
    survives(12).await;
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_of_fifty_kills() {
    survives(50).await;
}

async fn survives(kills: usize) {
    let mut collector = Collector::start().await;
    let over = Arc::new(AtomicBool::new(false));
    let sent = Arc::new(Mutex::new(Vec::new()));
    let clients: Vec<_> = (1..=CLIENTS)
        .map(|number| {
            let (over, sent) = (Arc::clone(&over), Arc::clone(&sent));
            let address = collector.http.clone();
            std::thread::spawn(move || client(number, &address, &over, &sent))
        })
        .collect();
    let mut dice = SmallRng::seed_from_u64(chance::seed());
    for _ in 0..kills {
        // Sometimes before it has read back what it had.
        tokio::time::sleep(Duration::from_millis(dice.random_range(20..900))).await;
        collector.kill();
        collector.launch();
    }
    collector.ready().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    over.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().unwrap();
    }

    let sent = std::mem::take(&mut *sent.lock().unwrap());
    assert!(
        sent.len() > TRACES_MIN * kills,
        "only {} traces were acknowledged",
        sent.len()
    );
    let mut incomplete = 0;
    for Sent {
        trace,
        spans,
        missing,
    } in sent.iter()
    {
        let found = collector.sealed(&spans::hex(*trace)).await;
        let ids: Vec<String> = found["spans"]
            .as_array()
            .unwrap()
            .iter()
            .map(|span| span["spanId"].as_str().unwrap().to_owned())
            .collect();
        let distinct: BTreeSet<String> = ids.iter().cloned().collect();
        assert_eq!(&distinct, spans, "trace {}", spans::hex(*trace));
        assert_eq!(
            ids.len(),
            spans.len(),
            "a span of {} is there twice",
            spans::hex(*trace)
        );
        let completeness = &found["summary"]["completeness"];
        match missing {
            None => assert_eq!(completeness["verdict"], "complete", "{completeness}"),
            Some(parent) => {
                incomplete += 1;
                assert_eq!(completeness["verdict"], "incomplete", "{completeness}");
                assert_eq!(completeness["missing"][0], format!("{parent:016x}"));
            }
        }
    }
    assert!(
        incomplete > kills / 5,
        "only {incomplete} traces lacked their root"
    );
    println!("{} traces, {incomplete} of them incomplete", sent.len());
}

#[simulated]
async fn a_failed_sync_of_an_exports_queue_loses_no_trace() {
    let backend = Collector::start().await;
    let sections = format!(
        "[assembly]\nquiet = '300ms'\ndeadline = '2s'\n[forward]\nendpoint = 'http://{}'\n",
        backend.grpc
    );
    let mut collector = Collector::with(&sections).await;
    // The next sync is that of the queue, unless the collector happens to probe its disk first.
    for trace in 1..=3 {
        let request = spans::request("shop", vec![spans::span(trace, 1, 0)]);
        assert_eq!(collector.send(&request).unwrap(), 200);
        tokio::time::sleep(Duration::from_millis(250)).await;
        collector.host().fail_next_sync(true);
        tokio::time::sleep(Duration::from_millis(1100)).await;
        if collector.has_failed() {
            assert_eq!(collector.ended().await.code, Some(74));
            collector.run().await;
        }
        backend.sealed(&spans::hex(trace)).await;
    }
    let log = collector.log_text().unwrap();
    let is_of_queue = |line: &str| line.contains("forward/queue") && line.contains("os error 5");
    assert!(log.lines().any(is_of_queue), "{log}");
}

#[simulated]
async fn a_trace_is_not_stored_before_the_queue_of_an_export_has_it() {
    let backend = Collector::start().await;
    let sections = format!("[forward]\nendpoint = 'http://{}'\n", backend.grpc);
    let collector = Collector::with(&sections).await;
    let request = spans::request("shop", vec![spans::span(1, 1, 0)]);
    assert_eq!(collector.send(&request).unwrap(), 200);
    collector.host().slow_disk(Duration::MAX);
    collector.says("the queue of [forward] has waited").await;
    collector.host().slow_disk(Duration::ZERO);
    collector.sealed(&spans::hex(1)).await;
    backend.sealed(&spans::hex(1)).await;
}
