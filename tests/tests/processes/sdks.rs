//! OpenTelemetry SDKs, unchanged and from their registries, each sending a trace to a collector.
//!
//! The programs are in `tests/sdk`; where they send to is in the environment variables that OpenTelemetry
//! defines. What arrived is read through Jaeger's API. They need PyPI, npm, crates.io and Go's
//! module proxy, so they run when asked for:
//!
//! ```text
//! cargo test -p quorate-cli --test processes sdks -- --ignored
//! ```
//!
//! The tests run in real time, because the SDKs' runtimes and installers make system calls that are not simulated.

use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::collector::Collector;
use quorate_tests::process::{Process, free_addresses};
use quorate_tests::{binary, programs};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The folder of a language's program.
pub(crate) fn program(language: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/sdk")
        .join(language)
}

/// Runs a command to its success; what it printed.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the command can be run");
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{words}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a program that sends to `endpoint`; checks what arrived.
async fn check(collector: &Collector, service: &str, program: &mut Command, endpoint: &str) {
    program
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{endpoint}"))
        .env("OTEL_SERVICE_NAME", service);
    let printed = run(program);
    let trace = printed.trim();

    let found = collector.sealed(trace).await;
    let verdict = &found["summary"]["completeness"]["verdict"];
    assert_eq!(verdict, "complete", "{service}");
    let answer = collector.json(&format!("/api/traces/{trace}")).unwrap();
    let trace = &answer["data"][0];
    let spans = trace["spans"].as_array().unwrap();
    assert_eq!(spans.len(), 2, "{service}: {trace:#}");
    let named = |name: &str| {
        let span = spans.iter().find(|span| span["operationName"] == name);
        span.unwrap_or_else(|| panic!("no span {name}: {trace:#}"))
    };
    check_root(trace, service, named("checkout"));
    check_child(named("charge card"), named("checkout"));
}

fn check_root(trace: &Value, service: &str, root: &Value) {
    let tags = &root["tags"];
    assert_eq!(tag(tags, "customer"), "Zoë");
    assert_eq!(tag(tags, "items"), 3);
    assert_eq!(tag(tags, "total"), 12.5);
    assert_eq!(tag(tags, "gift"), true);
    let skus: Value = serde_json::from_str(tag(tags, "skus").as_str().unwrap()).unwrap();
    assert_eq!(skus, json!(["a-1", "b-2"]));
    assert_eq!(tag(tags, "span.kind"), "server");
    assert_eq!(tag(tags, "otel.scope.name"), "shop");
    assert_eq!(tag(tags, "otel.scope.version"), "1.2.3");
    let link = &root["references"][0];
    assert_eq!(link["refType"], "FOLLOWS_FROM");
    assert_eq!(link["traceID"], "0af7651916cd43dd8448eb211c80319c");
    assert_eq!(link["spanID"], "b7ad6b7169203331");
    let process = &trace["processes"][root["processID"].as_str().unwrap()];
    assert_eq!(process["serviceName"], service);
    assert!(tag(&process["tags"], "telemetry.sdk.language").is_string());
}

fn check_child(child: &Value, root: &Value) {
    let parent = &child["references"][0];
    assert_eq!(parent["refType"], "CHILD_OF");
    assert_eq!(parent["spanID"], root["spanID"]);
    let tags = &child["tags"];
    assert_eq!(tag(tags, "span.kind"), "client");
    assert_eq!(tag(tags, "otel.status_code"), "ERROR");
    assert_eq!(tag(tags, "otel.status_description"), "card declined");
    let fields = &child["logs"][0]["fields"];
    assert_eq!(tag(fields, "event"), "retry");
    assert_eq!(tag(fields, "attempt"), 2);
    let begins = |span: &Value| span["startTime"].as_u64().unwrap();
    assert!(begins(root) <= begins(child));
}

fn tag<'a>(tags: &'a Value, key: &str) -> &'a Value {
    let mut tags = tags.as_array().unwrap().iter();
    let found = tags.find(|tag| tag["key"] == key);
    &found.unwrap_or_else(|| panic!("no tag {key}"))["value"]
}

/// An interpreter that has the SDK, and its folder.
fn python_with_sdk() -> (PathBuf, TempDir) {
    let folder = TempDir::new().unwrap();
    run(programs::command("python3")
        .args(["-m", "venv"])
        .arg(folder.path()));
    let python = folder.path().join("bin").join("python");
    let requirements = program("python").join("requirements.txt");
    run(programs::command(&python)
        .args(["-m", "pip", "install", "--quiet", "--requirement"])
        .arg(requirements));
    (python, folder)
}

/// The OpenTelemetry Collector, which prints all that it receives.
pub(crate) fn start_otelcol(grpc: &str, http: &str, log: &Path) -> Process {
    let pipeline = json!({"receivers": ["otlp"], "exporters": ["debug"]});
    let config = json!({
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": grpc}, "http": {"endpoint": http}}}},
        "exporters": {"debug": {"verbosity": "detailed", "sampling_initial": 1_000}},
        "service": {
            "pipelines": {"metrics": pipeline, "logs": pipeline, "traces": pipeline},
            "telemetry": {"metrics": {"level": "none"}, "logs": {"sampling": {"enabled": false}}},
        },
    });
    let mut otelcol = programs::command("otelcol");
    otelcol
        .arg("--config=env:CONFIG")
        .env("CONFIG", config.to_string());
    Process::start(&mut otelcol, log)
}

#[tokio::test]
#[ignore = "needs PyPI, and otelcol from `.ci/install otelcol`"]
async fn metrics_and_logs_reach_an_opentelemetry_collector_behind_ours() {
    let (python, folder) = python_with_sdk();
    let [[grpc, http]] = free_addresses();
    let log = folder.path().join("otelcol.log");
    let _otelcol = start_otelcol(&grpc, &http, &log);
    for (onward, address, gzip) in [
        ("grpc", &grpc, false),
        ("grpc", &grpc, true),
        ("http", &http, false),
        ("http", &http, true),
    ] {
        let keys =
            format!("endpoint = \"http://{address}\"\nprotocol = \"{onward}\"\ngzip = {gzip}");
        let sections = format!(
            "[assembly]\nquiet = \"300ms\"\n[relay.metrics]\n{keys}\n[relay.logs]\n{keys}\n"
        );
        let collector = Collector::with(&sections).await;
        let printed = async |text: &str| {
            let has_text = || async {
                std::fs::read_to_string(&log)
                    .unwrap()
                    .contains(text)
                    .then_some(())
            };
            collector
                .eventually(&format!("otelcol prints {text}"), has_text)
                .await;
        };
        printed("Everything is ready").await;
        for (protocol, endpoint) in [("grpc", &collector.grpc), ("http", &collector.http)] {
            let service = format!("{protocol}-{onward}-{gzip}");
            let trace = run(programs::command(&python)
                .arg(program("python").join("signals.py"))
                .arg(protocol)
                .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{endpoint}"))
                .env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")
                .env("OTEL_SERVICE_NAME", &service));
            collector.sealed(trace.trim()).await;
            printed(&format!("Name: orders.{service}")).await;
            printed(&format!("Body: Str(an order of {service})")).await;
            printed(&format!("Trace ID: {}", trace.trim())).await;
        }
        let (_, metrics) = collector.get("/metrics").unwrap();
        let relayed = metrics
            .lines()
            .filter(|line| line.starts_with("quorate_requests_relayed_total"));
        let counted: Vec<_> = relayed.filter(|line| !line.ends_with(" 0")).collect();
        assert!(
            counted.len() == 2 && counted.iter().all(|line| line.contains("accepted")),
            "{counted:?}"
        );
    }
}

#[tokio::test]
#[ignore = "needs PyPI"]
async fn python_over_grpc_and_http() {
    let (python, _folder) = python_with_sdk();
    let collector = Collector::start().await;
    let shop = |protocol: &str| {
        let mut command = programs::command(&python);
        command.arg(program("python").join("shop.py")).arg(protocol);
        command
    };
    let (grpc, http) = (&collector.grpc, &collector.http);
    check(&collector, "python-grpc", &mut shop("grpc"), grpc).await;
    check(&collector, "python-http", &mut shop("http"), http).await;
    let compressed = |protocol: &str| {
        let mut command = shop(protocol);
        command.env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip");
        command
    };
    check(
        &collector,
        "python-grpc-gzip",
        &mut compressed("grpc"),
        grpc,
    )
    .await;
    check(
        &collector,
        "python-http-gzip",
        &mut compressed("http"),
        http,
    )
    .await;
    // The ports of the two protocols mistaken for each other.
    check(&collector, "python-swapped", &mut shop("grpc"), http).await;
    check(&collector, "python-swapped-too", &mut shop("http"), grpc).await;
}

#[tokio::test]
#[ignore = "needs PyPI"]
async fn the_rules_of_the_manual_mask_secrets_from_python_and_nothing_else() {
    let manual = include_str!("../../../docs/collector/masking.md");
    let rules = manual
        .split("```toml\n")
        .find(|it| it.starts_with("[mask]"));
    let rules = rules.unwrap().split("```").next().unwrap();
    let (python, _folder) = python_with_sdk();
    let collector = Collector::with(&format!("[assembly]\nquiet = \"300ms\"\n{rules}")).await;
    let endpoint = format!("http://{}", collector.http);
    let printed = run(programs::command(&python)
        .arg(program("python").join("masked.py"))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint));
    let (trace, harmless) = printed.split_once('\n').unwrap();
    collector.sealed(trace).await;

    let answer = collector.json(&format!("/api/traces/{trace}")).unwrap();
    let text = answer.to_string();
    for secret in ["opaque", "4111111111111111"] {
        assert!(!text.contains(secret), "{answer:#}");
    }
    let span = &answer["data"][0]["spans"][0];
    for (key, value) in serde_json::from_str::<Value>(harmless)
        .unwrap()
        .as_object()
        .unwrap()
    {
        assert_eq!(tag(&span["tags"], key), value, "{key}");
    }
    let exception = tag(&span["logs"][0]["fields"], "exception.stacktrace");
    for message in [exception, tag(&span["tags"], "otel.status_description")] {
        let message = message.as_str().unwrap();
        assert!(
            message.contains("/cb?**** (Connection refused)"),
            "{message}"
        );
    }
}

#[tokio::test]
#[ignore = "needs npm"]
async fn javascript_over_http() {
    let folder = TempDir::new().unwrap();
    for file in ["package.json", "package-lock.json", "shop.js"] {
        let from = program("javascript").join(file);
        std::fs::copy(from, folder.path().join(file)).unwrap();
    }
    run(programs::command("npm")
        .args(["ci", "--no-audit", "--no-fund"])
        .current_dir(&folder));
    let collector = Collector::start().await;
    for format in ["protobuf", "json"] {
        let mut shop = programs::command("node");
        shop.arg("shop.js").arg(format).current_dir(&folder);
        let service = format!("javascript-{format}");
        check(&collector, &service, &mut shop, &collector.http).await;
        shop.env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip");
        let service = format!("{service}-gzip");
        check(&collector, &service, &mut shop, &collector.http).await;
    }
}

#[tokio::test]
#[ignore = "needs crates.io"]
async fn rust_over_grpc() {
    let folder = TempDir::new().unwrap();
    run(programs::command(env!("CARGO"))
        .args(["build", "--locked", "--quiet", "--manifest-path"])
        .arg(program("rust").join("Cargo.toml"))
        .arg("--target-dir")
        .arg(folder.path()));
    let collector = Collector::start().await;
    let mut shop = programs::command(folder.path().join("debug").join("quorate-sdk-test"));
    check(&collector, "rust-grpc", &mut shop, &collector.grpc).await;
}

#[tokio::test]
#[ignore = "needs Go and its module proxy"]
async fn a_survived_failure_is_not_the_root_cause_with_otelgrpc() {
    let collector = Collector::with("[assembly]\nquiet = \"1s\"\n").await;
    let endpoint = format!("http://{}", collector.grpc);
    // Optimisation would take longer than the test.
    let printed = run(programs::command("go")
        .args(["run", "-gcflags=all=-N -l", "."])
        .current_dir(program("go"))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint));
    collector.sealed(printed.trim()).await;
    let report = run(programs::command(binary::quorate())
        .args([
            "trace",
            "root-cause",
            printed.trim(),
            "--format",
            "json",
            "--from",
        ])
        .arg(format!("http://{}", collector.query)));
    let report: Value = serde_json::from_str(&report).unwrap();
    let causes = report["rootCauses"].as_array().unwrap().iter();
    let services = Vec::from_iter(causes.map(|cause| &cause["service"]));
    assert_eq!(services, ["payments", "cache"], "{report:#}");
}
