//! `quorate trace` on files, as a script sees it.

use std::io::Write;
use std::process::{Output, Stdio};

use quorate_tests::programs;
use quorate_tests::simulated;
use serde_json::{Value, json};

const TRACE: &str = "5b8efff798038103d269b633813fc60c";

fn quorate(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = programs::command(env!("CARGO_BIN_EXE_quorate"));
    command.arg("trace").args(arguments);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    // It may end without reading.
    let _ = child.stdin.take().expect("piped").write_all(input);
    child.wait_with_output().expect("it ends")
}

/// A call that failed; its parent is there or not.
fn otlp(parent: &str) -> Vec<u8> {
    let span = |id: &str, parent: &str, status: Value| {
        json!({
            "traceId": TRACE, "spanId": id, "parentSpanId": parent, "name": "GET /", "kind": 2,
            "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000250000000",
            "status": status,
        })
    };
    let spans = [
        span("0000000000000001", "", json!({})),
        span("0000000000000002", parent, json!({ "code": 2 })),
    ];
    let message = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] });
    message.to_string().into_bytes()
}

fn lines(output: &Output) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    values.collect::<Result<_, _>>().expect("JSON")
}

#[simulated(or_real_time)]
fn a_check_tells_by_its_status_whether_a_trace_is_whole() {
    for (parent, status) in [("0000000000000001", 0), ("00000000000000ff", 1)] {
        let output = quorate(&["check", "--file", "-", "--format", "json"], &otlp(parent));
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        let [checked] = &lines(&output)[..] else {
            panic!("{output:?}");
        };
        assert_eq!(checked["traceId"], TRACE);
        assert_eq!(checked["holds"], status == 0);
        let missing = checked["missing"].as_array().unwrap();
        assert_eq!(missing.len(), usize::try_from(status).unwrap());
    }
}

#[simulated(or_real_time)]
fn the_last_line_of_a_check_counts_traces_that_were_not_found() {
    let (whole, broken) = (otlp("0000000000000001"), otlp("00000000000000ff"));
    for (ids, file, expected) in [
        (&[TRACE][..], &whole, "1 trace: all hold"),
        (&["71"], &whole, "1 trace: 1 not found"),
        (&[TRACE, "71"], &whole, "2 traces: 1 not found"),
        (
            &[TRACE, "71"],
            &broken,
            "2 traces: 1 with problems, 1 not found",
        ),
    ] {
        let output = quorate(&[&["check", "--file", "-"], ids].concat(), file);
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(text.lines().last(), Some(expected));
        assert_eq!(output.status.success(), expected.ends_with("all hold"));
    }
}

#[simulated(or_real_time)]
fn a_trace_keeps_everything_on_its_way_through_the_forms() {
    let original = otlp("0000000000000001");
    let protobuf = quorate(&["export", "--file", "-", "--format", "otlp"], &original);
    let jaeger = quorate(
        &["export", "-f", "-", "--format", "jaeger-json"],
        &protobuf.stdout,
    );
    let back = quorate(&["export", "-f", "-"], &jaeger.stdout);
    assert_eq!(back.status.code(), Some(0), "{back:?}");
    let [got] = &lines(&quorate(
        &["get", "-f", "-", "--format", "json"],
        &back.stdout,
    ))[..] else {
        panic!("{back:?}");
    };
    assert_eq!(got["summary"]["spans"], 2);
    assert_eq!(got["summary"]["errors"], 1);
    assert_eq!(got["summary"]["durationNs"], 250_000_000);
    assert_eq!(got["otlp"], lines(&back)[0]);
    assert!(!got["faults"].as_array().unwrap().is_empty(), "{got}");
}

#[simulated(or_real_time)]
fn what_cannot_be_done_has_its_own_status() {
    let file = otlp("");
    for (arguments, status) in [
        (&["get"][..], 2),
        (&["get", "no-id"], 2),
        (&["get", "--from", "https://127.0.0.1", TRACE], 2),
        (&["get", "--file", "/no/such/file"], 4),
        (&["import", "--to", "http://127.0.0.1:1", "-"], 3),
        (&["get", "--file", "-", &"a".repeat(32)], 1),
        (&["search", "--file", "-", "--service", "nobody"], 1),
        (&["root-cause", "--file", "-"], 0),
    ] {
        let output = quorate(arguments, &file);
        assert_eq!(
            output.status.code(),
            Some(status),
            "{arguments:?}: {output:?}"
        );
        assert_eq!(
            output.stderr.is_empty(),
            status == 0,
            "{arguments:?}: {output:?}"
        );
    }
}

#[simulated(or_real_time)]
fn errors_omit_the_password_of_an_address() {
    let dir = tempfile::tempdir().expect("a directory can be created");
    let address = "ftp://user:horse@127.0.0.1";
    let config = dir.path().join("collector.toml");
    std::fs::write(&config, format!("[forward]\nendpoint = '{address}'")).expect("it is writable");
    let mut collector = programs::command(env!("CARGO_BIN_EXE_quorate"));
    collector
        .args(["collector", "--config"])
        .arg(config)
        .current_dir(&dir);
    let collector = collector.output().expect("the binary runs");
    for output in [quorate(&["search", "--from", address], b""), collector] {
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("ftp://") && !said.contains("horse"), "{said}");
    }
}

#[simulated(or_real_time)]
fn every_command_reads_a_cut_file_and_warns() {
    let line = otlp("0000000000000001");
    let file = [&line[9..], b"\n", &line, b"\n", &line[..40]].concat();
    for command in ["search", "get", "check", "root-cause", "export"] {
        let output = quorate(&[command, "--file", "-"], &file);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("GET /") || command == "check");
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(
            warnings.contains("line 1: left out") && warnings.contains("line 3: left out"),
            "{warnings}"
        );
    }
}

#[simulated(or_real_time)]
fn a_search_says_when_it_has_reached_its_limit() {
    for (limit, is_reached) in [("1", true), ("2", false)] {
        let arguments = ["search", "--file", "-", "--limit", limit];
        let output = quorate(&arguments, &otlp("0000000000000001"));
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.contains("may match too"), is_reached, "{said}");
    }
}

#[simulated(or_real_time)]
fn an_analysis_says_when_it_has_not_followed_all_links() {
    for (count, is_partial) in [(8, false), (9, true)] {
        let link = |id| json!({ "traceId": format!("{id:032x}"), "spanId": "0000000000000001" });
        let mut message: Value = serde_json::from_slice(&otlp("0000000000000001")).unwrap();
        message["resourceSpans"][0]["scopeSpans"][0]["spans"][0]["links"] =
            (1..=count).map(link).collect();
        let input = message.to_string();
        let output = quorate(&["root-cause", "--file", "-"], input.as_bytes());
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.contains("first 8 linked traces"), is_partial, "{said}");
    }
}

#[simulated(or_real_time)]
fn a_file_that_is_not_one_of_patterns_is_not_quoted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "headers = { key = 's3cret' }").unwrap();
    let path = file.path().to_str().unwrap();
    let output = quorate(&["root-cause", "--file", "-", "--patterns", path], b"");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.contains("line 1") && !said.contains("s3cret"),
        "{said}"
    );
}

#[simulated(or_real_time)]
fn an_incident_says_when_its_answer_is_weak() {
    // One request a second makes a call, except for those from `first_changed` on. The last 100 of 400 are the incident.
    let answer = |first_changed: u64| {
        let span = |second: u64, id: u64| {
            let start_ns = (1_700_000_000 + second) * 1_000_000_000;
            json!({
                "traceId": format!("{second:032x}"), "spanId": format!("{id:016x}"), "name": format!("step{id}"),
                "parentSpanId": if id == 1 { "" } else { "0000000000000001" },
                "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + if id == 1 { 1_000 } else { 1 }).to_string(),
            })
        };
        let roots = (1..=400).map(|second| span(second, 1));
        let spans = Vec::from_iter(roots.chain((1..first_changed).map(|second| span(second, 2))));
        let file = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string();
        let output = quorate(&["incident", "-f", "-", "--last", "100s"], file.as_bytes());
        String::from_utf8(output.stdout).unwrap()
    };
    let notes = |text: String| {
        ["choose a shorter time", "All scores are low", "early-end"].map(|note| text.contains(note))
    };
    assert_eq!(notes(answer(401)), [true, false, false]);
    assert_eq!(notes(answer(391)), [false, true, true]);
    assert_eq!(notes(answer(301)), [false, false, true]);
}
