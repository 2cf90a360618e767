//! Files as programs and people leave them: whole, cut, and with odd values.

use flate2::{Compression, read::GzEncoder};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_trace::wire::{SpanKind, StatusCode};
use serde_json::{Value, json};

use super::*;

fn parse(content: &[u8]) -> TraceFile {
    let shown = content.escape_ascii();
    TraceFile::parse(content.to_vec()).unwrap_or_else(|error| panic!("{error}: {shown}"))
}

fn whole(content: &[u8]) -> Batch {
    let file = parse(content);
    assert_eq!(file.warnings, [""; 0]);
    file.batch
}

fn error(content: &[u8]) -> String {
    TraceFile::parse(content.to_vec()).unwrap_err().to_string()
}

fn names(batch: &Batch) -> Vec<&str> {
    batch.spans().map(|span| span.name).collect()
}

/// One `ResourceSpans` with one span.
fn resource(name: &str) -> String {
    let ids = format!(r#""traceId":"{:032x}","spanId":"{:016x}""#, 1, 1);
    format!("{{\"scopeSpans\":[{{\"spans\":[\r\n{{{ids},\"name\":\"{name}\"}}]}}]}}")
}

fn message(name: &str) -> String {
    format!("{{\"resourceSpans\":[{}]}}\r\n", resource(name))
}

#[test]
fn traces_are_read_as_shells_and_exporters_save_them() {
    const NAME: &str = "größer 📈";
    let text = message(NAME);
    let marked = format!("\u{feff}{text}");
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    let mut gzip = Vec::new();
    let mut encoder = GzEncoder::new(marked.as_bytes(), Compression::fast());
    std::io::copy(&mut encoder, &mut gzip).unwrap();
    let zstd = zstd::encode_all(text.as_bytes(), 1).unwrap();
    let cut = error(&gzip[..gzip.len() / 2]);
    assert!(cut.contains("damaged or incomplete"), "{cut}");
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let unmarked = error(&utf_16(&text, bytes));
        assert!(unmarked.contains("save as UTF-8"), "{unmarked}");
    }
    for file in [
        utf_16(&marked, u16::to_le_bytes),
        utf_16(&marked, u16::to_be_bytes),
        marked.clone().into_bytes(),
        gzip,
        // opentelemetry-collector-contrib#44077, #38250
        [&(zstd.len() as u32).to_be_bytes()[..], &zstd].concat(),
        zstd,
        // opentelemetry-java#6749
        resource(NAME).into_bytes(),
        format!(
            r#"{{"batches":[{0}],"resourceSpans":[{0}]}}"#,
            resource(NAME)
        )
        .into_bytes(),
    ] {
        let shown = file.escape_ascii().to_string();
        let batch = whole(&file);
        let names: Vec<_> = batch.spans().map(|span| span.name).collect();
        assert_eq!(names, [NAME], "{shown}");
    }
}

#[test]
fn protobuf_that_begins_like_json_is_read() {
    let protobuf = |length| whole(message(&"x".repeat(length)).as_bytes());
    let mut files = (1..128).map(|length| protobuf(length).body().to_vec());
    let file = files.find(|file| file.starts_with(b"\n{")).unwrap();
    assert_eq!(whole(&file).len(), 1);
}

fn jaeger(name: &str) -> Value {
    let span = |id: &str| {
        json!({"traceID": "a", "spanID": id, "operationName": name, "startTime": 1000, "duration": 9,
        "processID": "p", "tags": [{"key": "n", "type": "int64", "value": 1}], "logs": [{"timestamp": 1, "fields": []}],
        "references": [{"refType": "CHILD_OF", "traceID": "a", "spanID": "9"}]})
    };
    json!({"data": [{"spans": [span("1"), span("2")], "processes": {"p": {"serviceName": "shop"}}}]})
}

fn zipkin(name: &str) -> Value {
    json!([
        {"traceId": "ab", "id": "1", "name": name, "kind": "CLIENT", "timestamp": 1000, "duration": 90,
         "localEndpoint": {"serviceName": "shop", "ipv4": "10.0.0.1"}, "remoteEndpoint": {"serviceName": "cart", "port": 80},
         "annotations": [{"timestamp": 1001, "value": "ws"}], "tags": {"http.path": "/cart"}},
        {"traceId": "ab", "id": "1", "name": name, "kind": "SERVER", "shared": true, "timestamp": 1010, "duration": 50,
         "localEndpoint": {"serviceName": "cart"}},
        {"traceId": "ab", "id": "1", "localEndpoint": {"serviceName": "cart"}, "tags": {"error": "no stock"}},
    ])
}

#[test]
fn whole_lines_are_read_wherever_the_first_or_last_is_cut() {
    let otlp = |name: &str| serde_json::from_str::<Value>(&message(name)).unwrap();
    let tempo = |name: &str| json!({"trace": otlp(name)});
    for format in [&otlp as &dyn Fn(&str) -> Value, &tempo, &jaeger, &zipkin] {
        let lines = ["one", "twö", "three"].map(|name| format!("{}\n", format(name)));
        let all = lines.concat().into_bytes();
        let distinct = |file: &TraceFile| {
            let mut names = names(&file.batch);
            names.dedup();
            names.join(" ")
        };
        assert_eq!(distinct(&parse(&all)), "one twö three");
        for cut in 1..lines[0].len() - 1 {
            let file = parse(&all[cut..]);
            assert_eq!(
                distinct(&file),
                "twö three",
                "{}",
                all[cut..].escape_ascii()
            );
            assert_eq!(
                file.warnings,
                ["line 1: left out, because the JSON is cut or damaged"]
            );
        }
        for cut in 2..lines[2].len() {
            let file = parse(&all[..all.len() - cut]);
            assert_eq!(distinct(&file), "one twö");
            assert_eq!(
                file.warnings,
                ["line 3: left out, because the JSON is cut or damaged"]
            );
        }
    }
}

#[test]
fn damage_between_indented_documents_is_named_by_its_lines() {
    let [one, two, three] = ["one", "two", "three"].map(|name| format!("{:#}\n", zipkin(name)));
    let file = parse(format!("\0\0\0\0\0{one}{}\n{three}", &two[..30]).as_bytes());
    assert_eq!(names(&file.batch), ["one", "one", "three", "three"]);
    let first = one.lines().count() + 1;
    let place = format!(
        "lines {first} to {}:",
        first + two[..30].trim_end().lines().count() - 1
    );
    assert!(file.warnings[0].starts_with(&place), "{:?}", file.warnings);
    assert!(error(&one.as_bytes()[..one.len() - 9]).contains("at line"));
}

#[test]
fn whole_messages_of_cut_binary_files_are_read() {
    let messages = ["one", "two"].map(|name| whole(message(name).as_bytes()).body().to_vec());
    let framed = messages
        .each_ref()
        .map(|message| [&(message.len() as u32).to_be_bytes()[..], message].concat());
    let lines = format!("{}{}", message("one"), message("two"));
    let marked = format!("\u{feff}{lines}");
    let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    let mut gzip = Vec::new();
    let mut encoder = GzEncoder::new(lines.as_bytes(), Compression::none());
    std::io::copy(&mut encoder, &mut gzip).unwrap();
    let zstd =
        [message("one"), message("two")].map(|line| zstd::encode_all(line.as_bytes(), 1).unwrap());
    for content in [
        messages.concat(),
        framed.concat(),
        utf_16,
        gzip,
        zstd.concat(),
    ] {
        let file = parse(&content[..content.len() - 21]);
        assert_eq!(names(&file.batch), ["one"], "{}", content.escape_ascii());
        assert!(!file.warnings.is_empty());
    }
}

#[test]
fn decompression_stops_at_its_limit() {
    let packed = zstd::encode_all(&vec![b' '; 2 << 20][..], 1).unwrap();
    let error = TraceFile::parse_within(packed, 1 << 20).unwrap_err();
    assert!(error.to_string().contains("more than 1 MiB"), "{error}");
}

#[test]
fn odd_values_in_a_jaeger_file_are_read() {
    let with = |field: &str, value: Value| {
        let mut file = jaeger("get");
        file["data"][0]["spans"][1][field] = value;
        whole(file.to_string().replace("HALF", "\\ud83d").as_bytes())
    };
    assert_eq!(with("duration", json!(12.5)).span(1).duration(), 12_500);
    assert_eq!(with("duration", json!("12")).span(1).duration(), 12_000);
    assert_eq!(with("duration", json!(-5)).span(1).end, 995_000);
    assert_eq!(with("operationName", Value::Null).span(1).name, "");
    assert_eq!(
        with("operationName", json!("a HALF")).span(1).name,
        "a \u{fffd}"
    );
    assert_eq!(
        with("logs", json!([{"fields": null}]))
            .span(1)
            .events()
            .count(),
        1
    );
    let tags = with("tags", json!({"n": 1, "error": true}));
    assert_eq!(tags.span(1).status, StatusCode::Error);
    let one_trace = json!({"data": jaeger("get")["data"][0]});
    assert_eq!(whole(one_trace.to_string().as_bytes()).len(), 2);
}

#[test]
fn a_span_that_cannot_be_read_is_named_and_the_others_are_read() {
    let (mut of_jaeger, mut of_zipkin) = (jaeger("get"), zipkin("get"));
    of_jaeger["data"][0]["spans"][1]["duration"] = json!("long");
    of_zipkin[1]["duration"] = json!("long");
    for document in [of_jaeger, of_zipkin] {
        let text = format!("{document:#}");
        let file = parse(text.as_bytes());
        assert_eq!(file.batch.len(), 1);
        let line = text.lines().position(|line| line.contains("long")).unwrap();
        let place = format!("span 2 at line {line}: duration is \"long\"");
        assert!(file.warnings[0].contains(&place), "{:?}", file.warnings);
    }
    assert!(error(b"{\"data\":\n[1]}").contains("line 2"));
}

#[test]
fn zipkin_spans_keep_their_sides_endpoints_and_errors() {
    for document in [zipkin("get"), json!([zipkin("get")])] {
        let batch = whole(document.to_string().as_bytes());
        let [client, server] = Vec::from_iter(batch.spans())[..] else {
            panic!("{} spans", batch.len());
        };
        assert_eq!(client.trace_id.to_string(), format!("{:032x}", 0xab));
        assert_eq!(
            (client.service, client.kind, client.start, client.duration()),
            ("shop", SpanKind::Client, 1_000_000, 90_000)
        );
        let attribute = |key| client.attribute(key).unwrap().to_text().unwrap();
        let attributes = [
            "http.path",
            "peer.service",
            "network.peer.port",
            "network.local.address",
        ];
        assert_eq!(
            attributes.map(attribute),
            ["/cart", "cart", "80", "10.0.0.1"]
        );
        assert_eq!(client.events().next().unwrap().name, "ws");
        assert_eq!((server.service, server.span_id), ("cart", client.span_id));
        assert_eq!(
            (server.status, server.status_message()),
            (StatusCode::Error, "no stock")
        );
    }
    let old = json!([{"traceId": "1", "id": "1", "binaryAnnotations": []}]);
    assert!(error(old.to_string().as_bytes()).contains("version 1"));
    let received = json!({"timestamp": 1, "value": "sr", "endpoint": {"serviceName": "shop"}});
    let untagged = json!([{"traceId": "1", "id": "1", "annotations": [received]}]);
    assert!(error(untagged.to_string().as_bytes()).contains("version 1"));
}

/// A document in each format, on one line, with spans of this name.
fn in_every_format(name: &str) -> [Value; 7] {
    let otlp = serde_json::from_str::<Value>(&message(name)).unwrap();
    [
        otlp["resourceSpans"][0].clone(),
        json!({"trace": otlp}),
        json!({"batches": otlp["resourceSpans"]}),
        otlp,
        jaeger(name),
        zipkin(name),
        zipkin(name)[0].clone(),
    ]
}

#[test]
fn each_line_is_read_in_its_own_format() {
    for first in in_every_format("one") {
        for second in in_every_format("two") {
            for before in ["", "{}\n", "[]\n", "{\"resourceLogs\":[]}\n"] {
                let file = format!("{before}{first}\n{second}\n");
                let batch = whole(file.as_bytes());
                let mut names = names(&batch);
                names.dedup();
                assert_eq!(names, ["one", "two"], "{file}");
            }
        }
    }
}

#[test]
fn otlp_with_invalid_json_does_not_hide_another_format() {
    let odd = message("odd").replace("\r\n{", "{\"x\":NaN,");
    let otlp = format!("{odd}{}", message("one"));
    assert_eq!(names(&whole(otlp.as_bytes())), ["odd", "one"]);
    let file = parse(format!("{otlp}{}", jaeger("two")).as_bytes());
    assert_eq!(names(&file.batch), ["one", "two", "two"]);
    assert!(file.warnings[0].starts_with("line 1: left out"));
}

#[test]
fn documents_of_an_unknown_format_are_reported() {
    let unknown = json!({"name": "two", "context": {"span_id": "0x1"}});
    for known in in_every_format("one") {
        let file = parse(format!("{unknown}\n{known}").as_bytes());
        assert_eq!(
            file.warnings,
            ["line 1: left out, because its format is not known"]
        );
        // Zipkin's reader takes the document for a span with an invalid id.
        let file = parse(format!("{known}\n{unknown}").as_bytes());
        assert_eq!(
            file.warnings.len() + file.batch.refused().total() as usize,
            1,
            "{known}"
        );
    }
    let list = format!("[{},{}]", message("one"), jaeger("two"));
    assert!(parse(list.as_bytes()).warnings[0].starts_with("1 of the 2 values"));
}

/// Replaces the value at a position, in the order in which the values are written.
fn replace(value: &mut Value, position: &mut usize, with: &Value) {
    *position = position.wrapping_sub(1);
    match value {
        _ if *position == 0 => *value = with.clone(),
        Value::Array(values) => values
            .iter_mut()
            .for_each(|value| replace(value, position, with)),
        Value::Object(values) => values
            .values_mut()
            .for_each(|value| replace(value, position, with)),
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn mutated_files_are_read_or_refused(
        is_jaeger: bool,
        values in prop::collection::vec((1..45_usize, 0..12_usize), 0..4),
        bytes in prop::collection::vec((any::<prop::sample::Index>(), "[\\\\\"{}\\[\\],\n\0é]|\\\\ud83d|1e999"), 0..3),
    ) {
        let odd = json!([null, true, -1, 1e300, u64::MAX, "", "é", "NaN", [], [[1]], {}, {"key": {}}]);
        let mut document = if is_jaeger { jaeger("get") } else { zipkin("get") };
        for (mut position, which) in values {
            replace(&mut document, &mut position, &odd[which]);
        }
        let mut content = format!("{document}\n").into_bytes();
        for (at, text) in bytes {
            let at = at.index(content.len());
            content.splice(at..at, text.bytes());
        }
        if let Err(error) = TraceFile::parse(content.clone()) {
            prop_assert!(!error.to_string().is_empty());
        }
        // However a line is damaged, the line after it is read.
        content.extend(format!("\n{}\n", if is_jaeger { jaeger("next") } else { zipkin("next") }).bytes());
        if let Ok(file) = TraceFile::parse(content) {
            prop_assert!(names(&file.batch).contains(&"next") || !file.warnings.is_empty());
        }
    }
}

#[test]
fn a_syntax_error_in_jaegers_json_is_reported_with_its_place() {
    let span = r#"{"traceID": "a", "spanID": "b", "process": {"serviceName": "s"}, "duration": 1}"#;
    let otlp = r#"{"resourceSpans": [{"scopeSpans": [{"spans": [{"traceId": "0000000000000000000000000000000a", "spanId": "000000000000000b"}]}]}]}"#;
    for damaged in [span.replace("1}", "NaN}"), span.replace("1}", "1,}")] {
        for start in [r#"{"data""#, r#"{"total": 1, "data""#] {
            let file = format!("{start}: [{{\"spans\": [\n  {damaged}]}}]}}");
            let error = TraceFile::parse(file.into()).unwrap_err().to_string();
            assert!(error.contains("at line 2 column"), "{error}");
        }
        let mixed = TraceFile::parse(format!("{otlp}\n{damaged}").into()).unwrap();
        assert_eq!(mixed.batch.len(), 1);
        assert!(mixed.warnings[0].starts_with("line 2"), "{mixed:?}");
    }
}
