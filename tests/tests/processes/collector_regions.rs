//! Regions: collectors and clusters that replicate their traces to each other.

use std::fs;
use std::ops::Range;
use std::time::Duration;

use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::links::Links;
use quorate_tests::simulated;
use quorate_tests::spans::{TraceNumber, hex, request, span};
use quorate_tests::wait::{eventually, until};
use serde_json::Value;
use tokio::time::sleep;

const TRACES: Range<TraceNumber> = 1..21;

/// A request with span `number` of each trace. Span 1 is the root, and the parent of the others.
fn spans(service: &str, traces: Range<TraceNumber>, number: u64) -> Vec<u8> {
    request(
        service,
        traces
            .map(|trace| span(trace, number, u64::from(number > 1)))
            .collect(),
    )
}

/// The sections of the region `name`, whose peers are reached at these addresses.
fn region(name: &str, keys: &str, peers: &[(&str, Vec<String>)]) -> String {
    let mut text = format!("[region]\nname = {name:?}\ncompare_after = \"1s\"\n{keys}");
    for (peer, addresses) in peers {
        let endpoints: Vec<String> = addresses.iter().map(|it| format!("http://{it}")).collect();
        text += &format!("[[region.peer]]\nname = {peer:?}\nendpoints = {endpoints:?}\n");
    }
    text
}

fn add_sections(collector: &Collector, sections: &str) {
    let path = collector.dir().join("collector.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap() + sections).unwrap();
}

/// Waits until a trace is sealed as complete with `count` spans, and returns them in the order of their ids.
async fn whole(collector: &Collector, trace: TraceNumber, count: usize) -> Vec<String> {
    let path = format!("/api/quorate/traces/{}", hex(trace));
    let found = eventually(&format!("trace {trace} has {count} spans"), || async {
        let found = collector.json(&path)?;
        let is_complete = found["summary"]["completeness"]["verdict"] == "complete";
        let has_all = found["spans"]
            .as_array()
            .is_some_and(|spans| spans.len() == count);
        (found["phase"] == "sealed" && is_complete && has_all).then_some(found)
    })
    .await;
    assert_eq!(found["summary"]["spans"], count, "{found}");
    let jaeger = collector
        .json(&format!("/api/traces/{}", hex(trace)))
        .unwrap();
    let describe = |span: &Value| {
        let service = &jaeger["data"][0]["processes"][span["processID"].as_str().unwrap()];
        format!(
            "{} {} {} {service}",
            span["spanID"], span["startTime"], span["tags"]
        )
    };
    let mut spans: Vec<String> = jaeger["data"][0]["spans"]
        .as_array()
        .unwrap()
        .iter()
        .map(describe)
        .collect();
    spans.sort();
    spans
}

/// The status of each node of a collector's region.
fn nodes(collector: &Collector) -> Vec<Value> {
    let status = collector.json("/api/quorate/regions").unwrap_or_default();
    status["nodes"].as_array().cloned().unwrap_or_default()
}

fn sum(collector: &Collector, count: impl Fn(&Value) -> &Value) -> u64 {
    nodes(collector)
        .iter()
        .filter_map(|node| count(node).as_u64())
        .sum()
}

/// Waits until all regions have delivered and compared everything, and no byte has passed the link for three times
/// `compare_after`. Spans that travel in a circle would keep that from happening.
async fn falls_silent(link: &Links, regions: &[&Collector]) {
    let is_done = |node: &Value| {
        let is_compared = |peers: &Vec<Value>| peers.iter().all(|peer| peer["compared"] == true);
        node["outboxBytes"] == 0
            && node["problem"].is_null()
            && node["peers"].as_array().is_some_and(is_compared)
    };
    let all_done = || {
        regions
            .iter()
            .map(|it| nodes(it))
            .all(|nodes| !nodes.is_empty() && nodes.iter().all(is_done))
    };
    eventually("the traffic between the regions has stopped", || async {
        until("all traces are compared", all_done).await;
        let before = link.bytes();
        sleep(Duration::from_secs(3)).await;
        (link.bytes() == before && all_done()).then_some(())
    })
    .await;
}

#[simulated]
async fn two_clusters_end_with_the_same_traces_after_a_partition_and_restarts() {
    let mut eu = CollectorCluster::create(3, SHORT_WINDOWS, "");
    let mut us = CollectorCluster::create(2, SHORT_WINDOWS, "");
    for (own, name, other, peer) in [(&eu, "eu", &us, "us"), (&us, "us", &eu, "eu")] {
        let endpoints = other.nodes.iter().map(|node| node.query.clone()).collect();
        let sections = region(name, "", &[(peer, endpoints)]);
        own.nodes
            .iter()
            .for_each(|node| add_sections(node, &sections));
    }
    let hosts =
        |region: &CollectorCluster| Vec::from_iter(region.nodes.iter().map(Collector::host));
    let link = Links::between(&hosts(&eu), &hosts(&us));
    (0..3).for_each(|node| eu.launch(node));
    (0..2).for_each(|node| us.launch(node));
    eu.settled().await;
    us.settled().await;
    eu.send(0, &spans("shop", TRACES, 1)).await;
    for trace in TRACES {
        whole(&us.nodes[0], trace, 1).await;
    }

    // Both regions amend the same traces while they are apart, and are then killed.
    link.cut(true);
    eu.send(1, &spans("cart", TRACES, 2)).await;
    us.send(1, &spans("payment", TRACES, 3)).await;
    for trace in TRACES {
        assert_ne!(
            whole(&eu.nodes[0], trace, 2).await,
            whole(&us.nodes[0], trace, 2).await
        );
    }
    // A request on a cut link fails only after its timeout, but one to a stopped region fails at once.
    us.nodes.iter_mut().for_each(Collector::kill);
    link.reset();
    link.cut(false);
    until("the status reports the peer", || {
        let status = eu.command(0, &["regions"]);
        let text = String::from_utf8_lossy(&status.stdout);
        status.status.code() == Some(3) && text.contains("to us: failing")
    })
    .await;
    link.cut(true);
    for cluster in [&mut eu, &mut us] {
        cluster.nodes.iter_mut().for_each(Collector::kill);
        (0..cluster.nodes.len()).for_each(|node| cluster.launch(node));
    }
    eu.settled().await;
    us.settled().await;

    link.cut(false);
    for trace in TRACES {
        assert_eq!(
            whole(&eu.nodes[2], trace, 3).await,
            whole(&us.nodes[1], trace, 3).await
        );
    }
    falls_silent(&link, &[&eu.nodes[0], &us.nodes[0]]).await;
    for region in [&eu, &us] {
        assert!(sum(&region.nodes[0], |node| &node["concurrentMerges"]) > 0);
        assert!(region.command(0, &["regions"]).status.success());
    }
}

/// Single collectors that do not run yet, each in a region of its own with all the others as peers.
fn mesh<const N: usize>(regions: [(&str, &str); N]) -> [Collector; N] {
    let collectors = regions.map(|_| Collector::create(SHORT_WINDOWS));
    for (own, (name, keys)) in collectors.iter().zip(regions) {
        let others = collectors
            .iter()
            .zip(regions)
            .filter(|(_, (other, _))| *other != name);
        let peers: Vec<_> = others
            .map(|(other, (name, _))| (name, vec![other.query.clone()]))
            .collect();
        add_sections(own, &region(name, keys, &peers));
    }
    collectors
}

#[simulated]
async fn three_regions_get_each_span_once_and_export_only_their_own() {
    // The comparison is late, so that it cannot send a span that is still being sealed.
    let mut regions = mesh([("eu", ""), ("us", ""), ("asia", "")]);
    let backend = Collector::start().await;
    add_sections(
        &regions[0],
        &format!("[forward]\nendpoint = \"http://{}\"\n", backend.grpc),
    );
    for region in &mut regions {
        let path = region.dir().join("collector.toml");
        fs::write(
            &path,
            fs::read_to_string(&path)
                .unwrap()
                .replace("\"1s\"", "\"1h\""),
        )
        .unwrap();
        region.run().await;
    }
    for (number, region) in (1..).zip(&regions) {
        assert_eq!(
            region
                .send(&spans(&format!("service{number}"), TRACES, number))
                .unwrap(),
            200
        );
        for (trace, region) in TRACES.zip(regions.iter().cycle()) {
            whole(region, trace, number as usize).await;
        }
    }
    for (number, region) in (1..).zip(&regions) {
        for trace in TRACES {
            whole(region, trace, 3).await;
        }
        until("the outbox is empty", || {
            sum(region, |node| &node["outboxBytes"]) == 0
        })
        .await;
        let (_, metrics) = region.get("/metrics").unwrap();
        let counts = |other: u64| {
            metrics
                .lines()
                .any(|it| it.contains("calls_total") && it.contains(&format!("service{other}")))
        };
        assert_eq!(
            (1..=3).filter(|other| counts(*other)).collect::<Vec<_>>(),
            [number],
            "{metrics}"
        );
    }
    for region in &regions {
        assert_eq!(sum(region, |node| &node["receivedSpans"]), 40);
    }
    for trace in TRACES {
        whole(&backend, trace, 1).await;
    }
}

#[simulated]
async fn the_comparison_repairs_what_no_outbox_has() {
    let [mut eu, mut us] = mesh([("eu", "outbox = \"1 KiB\"\n"), ("us", "")]);
    let link = Links::between(&[eu.host()], &[us.host()]);
    // This region would drop every trace of its own clients.
    add_sections(
        &us,
        "[[sampling.policy]]\nname = \"none\"\ntype = \"string_attribute\"\nkey = \"keep\"\nvalues = [\"yes\"]\n",
    );
    eu.run().await;
    for number in 1..=2 {
        assert_eq!(eu.send(&spans("shop", TRACES, number)).unwrap(), 200);
        whole(&eu, TRACES.end - 1, number as usize).await;
    }
    assert!(sum(&eu, |node| &node["skippedSpans"]) >= 20);
    us.run().await;
    for trace in TRACES {
        assert_eq!(whole(&eu, trace, 2).await, whole(&us, trace, 2).await);
    }
    falls_silent(&link, &[&eu, &us]).await;
    assert!(sum(&eu, |node| &node["peers"][0]["repairedSpans"]) >= 20);

    // A region that has lost everything gets its own traces back.
    eu.kill();
    fs::remove_dir_all(eu.data()).unwrap();
    eu.run().await;
    for trace in TRACES {
        assert_eq!(whole(&eu, trace, 2).await, whole(&us, trace, 2).await);
    }
    falls_silent(&link, &[&eu, &us]).await;
}

#[simulated(or_real_time)]
async fn a_wrong_peer_is_named_and_gets_nothing() {
    let single = Collector::start().await;
    let asia = Collector::with(&region("asia", "", &[])).await;
    let peers = [
        ("us", vec![asia.query.clone()]),
        ("africa", vec![single.query.clone()]),
    ];
    let eu = Collector::with(&format!("{SHORT_WINDOWS}{}", region("eu", "", &peers))).await;
    assert_eq!(eu.send(&spans("shop", TRACES, 1)).unwrap(), 200);
    until("both problems are reported", || {
        let status = Value::from(nodes(&eu)).to_string();
        let is_waiting = sum(&eu, |node| &node["outboxBytes"]) > 0;
        is_waiting
            && status.contains("is in the region asia, not in us")
            && status.contains("started without --region")
    })
    .await;
    assert_eq!(sum(&asia, |node| &node["receivedSpans"]), 0);
}
