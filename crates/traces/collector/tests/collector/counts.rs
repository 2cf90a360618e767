//! Limits on the work for each span, from the socket to the store.
//!
//! The counts do not depend on the machine's speed or load. The clock is paused, so no periodic work runs and nothing
//! times out. One request is sent at a time, and the test itself runs the sealer's rounds.
//!
//! `cargo test -p quorate-collector --test collector counts::` prints the counts.

mod load;
mod meter;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use quorate_collector::internals::round;
use quorate_collector::{Collector, Settings};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use load::Load;
use meter::{Counts, Meter};

const CONFIG: &str = r#"
listen = { grpc = "127.0.0.1:0", http = "127.0.0.1:0", query = "127.0.0.1:0" }
assembly = { quiet = "1ms", memory = "1GiB" }
telemetry = { traces_per_minute = 0 }
"#;

/// Long enough for all traces to become due, and too short for periodic work.
const QUIET: Duration = Duration::from_millis(2);

const POLL: Duration = Duration::from_millis(100);

/// The traces that fill the tables of names and open the connections, and the traces that are counted.
const WARM_UP: std::ops::Range<u64> = 0..64;
const COUNTED: std::ops::Range<u64> = 64..1064;

/// Collectors in this process whose sealer threads have ended, and a client of the first.
struct Nodes {
    collectors: Vec<Collector>,
    client: TcpStream,
    copies: u64,
    _runtime: Runtime,
    _dir: TempDir,
}

impl Nodes {
    /// Starts one collector, or a cluster with two copies, and pauses the clock.
    fn start(count: usize, meter: &Meter) -> Nodes {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).enable_all().build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (mut collectors, mut seeds) = (Vec::new(), Vec::new());
        for number in 0..count {
            let mut settings = toml::from_str::<Settings>(CONFIG).unwrap();
            settings.data.dir = dir.path().join(number.to_string());
            if count > 1 {
                let peer = quorate_process::ports::reserve().unwrap().to_string();
                settings.cluster.join = seeds.iter().take(1).cloned().collect();
                settings.cluster.peer = Some(peer.clone());
                seeds.push(peer);
            }
            let mut collector = runtime.block_on(Collector::start_with(settings)).unwrap();
            collector.stop_sealers();
            collectors.push(collector);
        }
        let is_settled = || {
            let mut statuses = collectors
                .iter()
                .filter_map(|it| Some(it.cluster()?.status()));
            statuses.all(|status| status.settled && status.nodes.len() == count)
        };
        until(is_settled);
        meter.advance_clock(QUIET);
        // On a busy machine the cluster may have begun another change just before the pause.
        while !is_settled() {
            meter.advance_clock(POLL);
            std::thread::sleep(POLL);
        }
        let load = Load::new(WARM_UP);
        let nodes = Nodes {
            client: TcpStream::connect(collectors[0].addresses().http).unwrap(),
            copies: count.min(2) as u64,
            collectors,
            _runtime: runtime,
            _dir: dir,
        };
        nodes.store(&load, || meter.advance_clock(QUIET));
        nodes
    }

    /// Sends the load, calls `wait`, and seals. Returns when all copies are stored.
    fn store(&self, load: &Load, wait: impl FnOnce()) {
        let pipelines = || self.collectors.iter().map(Collector::pipeline);
        let stored = || pipelines().map(|it| it.store.figures().traces).sum::<u64>();
        let expected = stored() + load.traces * self.copies;
        let logs = Vec::from_iter(pipelines().map(|it| &it.log));
        let running = Arc::new(());
        let is_running = Arc::downgrade(&running);
        std::thread::scope(|scope| {
            let _running = running;
            // The timers that end an entry's wait for a shared sync are paused too.
            scope.spawn(|| {
                while is_running.strong_count() > 0 {
                    logs.iter().for_each(|log| log.hurry());
                    std::thread::sleep(POLL / 10);
                }
            });
            for request in &load.requests {
                self.send(request);
            }
            wait();
            for pipeline in pipelines() {
                while round(pipeline).unwrap() > 0 {}
            }
            until(|| stored() == expected);
        });
    }

    fn send(&self, request: &[u8]) {
        (&self.client).write_all(request).unwrap();
        let (mut answer, mut length) = ([0; 1024], 0);
        while !answer[..length].ends_with(b"\r\n\r\n") {
            let more = (&self.client).read(&mut answer[length..]).unwrap();
            assert!(more > 0, "the collector has closed the connection");
            length += more;
        }
        let answer = std::str::from_utf8(&answer[..length]).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}

fn until(is_true: impl Fn() -> bool) {
    while !is_true() {
        std::thread::sleep(POLL);
    }
}

/// Counts the work for the load, if the sealers begin `delay` after the last request.
fn measure(nodes: usize, delay: Duration) -> Option<(Counts, Load)> {
    let meter = Meter::in_own_process()?;
    let (nodes, load) = (Nodes::start(nodes, &meter), Load::new(COUNTED));
    let counts = meter.count(|| nodes.store(&load, || meter.advance_clock(delay)));
    // Stopping needs a clock that runs. The process ends with the test, and its parent deletes the files.
    std::mem::forget(nodes);
    Some((counts, load))
}

/// Prints each count with its limit, and fails if one is exceeded.
fn assert_at_most(rows: &[(&str, f64, f64)]) {
    for (name, count, limit) in rows {
        eprintln!("{name}: {count:.3} (limit {limit})");
    }
    let exceeded = Vec::from_iter(rows.iter().filter(|(_, count, limit)| count > limit));
    assert!(exceeded.is_empty(), "{exceeded:?}");
}

#[test]
fn work_of_one_node() {
    let Some((counts, load)) = measure(1, QUIET) else {
        return;
    };
    assert!(
        (430.0..450.0).contains(&(load.bytes / load.spans)),
        "{}",
        load.bytes / load.spans
    );
    assert!(
        counts.logged_bytes >= load.bytes && counts.copied_bytes >= load.bytes,
        "the meter misses calls: {counts:?}"
    );
    assert_at_most(&[
        ("parses per span", counts.parsed_spans / load.spans, 1.0),
        (
            "span indexes per trace",
            counts.span_indexes / load.traces as f64,
            1.0,
        ),
        // More than half of these are the names and lists that a `Summary` owns.
        ("allocations per span", counts.allocations / load.spans, 3.0),
        (
            "comparisons of empty strings per span",
            counts.empty_comparisons / load.spans,
            0.0,
        ),
        (
            "copied bytes per received byte",
            counts.copied_bytes / load.bytes,
            7.0,
        ),
        (
            "logged bytes per received byte",
            counts.logged_bytes / load.bytes,
            1.01,
        ),
    ]);
}

#[test]
fn work_of_a_sealer_that_is_behind() {
    let Some((counts, load)) = measure(1, Duration::from_secs(2)) else {
        return;
    };
    assert_at_most(&[
        ("parses per span", counts.parsed_spans / load.spans, 1.0),
        ("allocations per span", counts.allocations / load.spans, 3.0),
        (
            "copied bytes per received byte",
            counts.copied_bytes / load.bytes,
            7.0,
        ),
    ]);
}

#[test]
fn work_of_three_nodes_with_two_copies() {
    let Some((counts, load)) = measure(3, QUIET) else {
        return;
    };
    assert!(
        counts.logged_bytes >= 2.0 * load.bytes && counts.sent_bytes >= load.bytes,
        "the meter misses calls: {counts:?}"
    );
    assert_at_most(&[
        ("parses per span", counts.parsed_spans / load.spans, 3.0),
        ("allocations per span", counts.allocations / load.spans, 7.0),
        (
            "copied bytes per received byte",
            counts.copied_bytes / load.bytes,
            20.0,
        ),
        (
            "logged bytes per received byte",
            counts.logged_bytes / load.bytes,
            2.8,
        ),
        (
            "bytes between nodes per received byte",
            counts.sent_bytes / load.bytes,
            2.2,
        ),
        // No request opens a call. A few of the periodic ones may be due at the moment at which the clock is paused.
        (
            "gRPC calls between nodes per request",
            counts.opened_calls / load.requests.len() as f64,
            0.3,
        ),
    ]);
}
