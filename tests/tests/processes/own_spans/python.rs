//! The Python client with OpenTelemetry's SDK and its instrumentation of gRPC. They need real time.

use super::{Trace, collector, start_exporting, variables};
use crate::python_client::{Example, run};
use crate::sdks::{program, start_otelcol};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::free_addresses;
use std::collections::HashSet;

#[tokio::test]
#[ignore = "needs PyPI, and otelcol from `.ci/install otelcol`"]
async fn a_write_through_a_follower_is_one_trace_in_our_collector_and_in_otelcol() {
    let example = Example::install();
    let pip = ["-m", "pip", "install", "--quiet", "--requirement"];
    let folder = program("python");
    run(example
        .python()
        .args(pip)
        .arg(folder.join("requirements.txt")));
    let write = async |endpoint: &str, protocol| {
        // An election on a busy machine would add attempts to the trace.
        let setup = Setup {
            election_ticks: [300, 600],
            ..Setup::default()
        };
        let cluster = start_exporting(Cluster::create(setup), &variables(endpoint, protocol), "");
        let follower = cluster.others(cluster.leader().await.id)[0];
        let mut python = example.python();
        python.arg(folder.join("traced_put.py"));
        python.arg(cluster.client_address(follower));
        let id = run(python
            .env("PYTHONPATH", ".")
            .envs(variables(endpoint, protocol)));
        cluster.finish().await;
        id.trim().to_owned()
    };

    let collector = collector().await;
    let id = write(&collector.grpc, "grpc").await;
    let trace = Trace::complete(&collector, &id).await;
    trace.assert_stages_of_write("put > /quorate.kv.v1.Kv/Write > quorate.kv.v1.Kv/Write");
    trace.assert_stages_of_write("quorate.kv.v1.Kv/OpenSession");
    // The follower has redirected the first call.
    let mut codes = trace.values("quorate.kv.v1.Kv/OpenSession", "rpc.grpc.status_code");
    codes.sort();
    assert_eq!(codes, ["0", "14"]);

    let expected = names(trace.0.iter().map(|(_, span)| {
        let parent = span["references"][0]["spanID"].as_str().unwrap_or("");
        (parent, span["operationName"].as_str().unwrap())
    }));
    let [[grpc, http]] = free_addresses();
    let log = collector.dir().join("otelcol.log");
    let otelcol = start_otelcol(&grpc, &http, &log);
    let printed = || std::fs::read_to_string(&log).unwrap();
    let is_ready = || printed().contains("Everything is ready");
    otelcol.until("otelcol listens", is_ready).await;
    for (endpoint, protocol) in [(&grpc, "grpc"), (&http, "http/protobuf")] {
        let id = write(endpoint, protocol).await;
        let has_all = || names(printed_spans(&printed(), &id)) == expected;
        let what = format!("otelcol has printed the spans {expected:?} of trace {id}");
        otelcol.until(&what, has_all).await;
    }
}

/// The parent's id and the name of each span of trace `id` in the output of otelcol's debug exporter.
fn printed_spans<'a>(output: &'a str, id: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let spans = output.split("Span #").filter(move |it| it.contains(id));
    spans.filter_map(|span| {
        let mut fields = span.lines().filter_map(|line| line.split_once(": "));
        let mut field = |wanted| Some(fields.find(|(name, _)| name.trim() == wanted)?.1);
        Some((field("Parent ID")?, field("Name")?))
    })
}

/// The sorted names of `spans`, with one `sync` for each write. Whether a write has a second one depends on the disks' speed.
fn names<'a>(spans: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    let mut synced = HashSet::new();
    let spans = spans.filter(|(parent, name)| *name != "sync" || synced.insert(*parent));
    let mut names = Vec::from_iter(spans.map(|(_, name)| name));
    names.sort();
    names
}
