//! The Python client with OpenTelemetry's SDK and its instrumentation of gRPC. They need real time.

use super::{Trace, collector, exporting_members, variables};
use crate::python_client::{Example, run};
use crate::sdks::{program, start_otelcol};
use quorate_tests::process::free_addresses;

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
        let cluster = exporting_members(&variables(endpoint, protocol));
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

    let [[grpc, http]] = free_addresses();
    let log = collector.dir().join("otelcol.log");
    let otelcol = start_otelcol(&grpc, &http, &log);
    let printed = || std::fs::read_to_string(&log).unwrap();
    let is_ready = || printed().contains("Everything is ready");
    otelcol.until("otelcol listens", is_ready).await;
    for (endpoint, protocol) in [(&grpc, "grpc"), (&http, "http/protobuf")] {
        let id = write(endpoint, protocol).await;
        let has_all = || printed().matches(&id).count() == trace.0.len();
        otelcol
            .until("otelcol has printed all spans", has_all)
            .await;
    }
}
