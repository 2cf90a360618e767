//! Tempo's interface: what Grafana's data source asks.

use std::time::SystemTime;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use quorate_trace::wire::Batch;
use serde_json::{Value, json};

use crate::double::{Answer, CHECKOUT, Double, GAP, START, ask, get};
use crate::nodes;

async fn protobuf(path: &str) -> Answer {
    let request = Request::get(path).header("accept", "application/protobuf");
    ask(Double::new(), request.body(Body::empty()).unwrap()).await
}

async fn search(parameters: &[(&str, &str)]) -> Value {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(parameters);
    let answer = get(&format!("/tempo/api/search?{}", query.finish())).await;
    assert_eq!(
        answer.status,
        StatusCode::OK,
        "{parameters:?}: {}",
        answer.text()
    );
    answer.json()
}

async fn found(query: &str) -> Vec<String> {
    let found = search(&[("q", query)]).await;
    let ids = found["traces"].as_array().unwrap().iter();
    ids.map(|trace| {
        trace["traceID"]
            .as_str()
            .unwrap()
            .trim_start_matches('0')
            .to_owned()
    })
    .collect()
}

#[tokio::test]
async fn a_trace_by_id_in_both_versions_and_encodings() {
    let path = format!("/tempo/api/traces/{CHECKOUT:x}?start=1&end=2");
    let answer = protobuf(&path).await;
    assert_eq!(answer.headers["content-type"], "application/protobuf");
    assert_eq!(
        Batch::scan(answer.body.clone(), &Default::default())
            .unwrap()
            .len(),
        4
    );
    let json = get(&path).await.json();
    assert_eq!(json["batches"].as_array().unwrap().len(), 2);

    let path = format!("/tempo/api/v2/traces/{CHECKOUT:x}");
    let second = protobuf(&path).await.body;
    // One field, number 1, that holds the trace of the first version.
    assert_eq!(second[0], 0x0a);
    assert!(second.ends_with(&answer.body) && second.len() - answer.body.len() <= 4);
    let trace = json!({ "resourceSpans": json["batches"] });
    assert_eq!(get(&path).await.json(), json!({ "trace": trace }));

    let answer = get("/tempo/api/traces/dead").await;
    assert_eq!(
        (answer.status, answer.text()),
        (StatusCode::NOT_FOUND, "trace not found")
    );
}

#[tokio::test]
async fn a_hit_has_what_grafana_shows() {
    let found = search(&[("q", "{ duration >= 860ms }"), ("spss", "1")]).await;
    let set = json!({"matched": 3, "spans": [{
        "spanID": "0000000000000001", "name": "POST /checkout",
        "startTimeUnixNano": START.to_string(), "durationNanos": "900000000",
        "attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}],
    }]});
    let hit = json!({
        "traceID": format!("{CHECKOUT:032x}"), "rootServiceName": "shop",
        "rootTraceName": "POST /checkout", "startTimeUnixNano": START.to_string(), "durationMs": 900,
        "spanSet": set, "spanSets": [set],
        "serviceStats": {"payment": {"spanCount": 2, "errorCount": 2},
            "shop": {"spanCount": 2, "errorCount": 2}},
    });
    assert_eq!(found["traces"], json!([hit]));
    assert_eq!(found["metrics"]["totalJobs"], json!(1));
}

#[tokio::test]
async fn traceql_selects_spans() {
    let ids = [CHECKOUT, GAP].map(|id| format!("{id:x}"));
    let [checkout, gap] = [0, 1].map(|at| ids[at].as_str());
    for (query, expected) in [
        ("{}", vec![gap, checkout]),
        ("", vec![gap, checkout]),
        ("{ true }", vec![gap, checkout]),
        (
            r#"{ resource.service.name = "payment" && name = "POST /pay" }"#,
            vec![checkout],
        ),
        // Both hold for the trace, but not for one span.
        (
            r#"{ resource.service.name = "shop" && name = "POST /pay" }"#,
            vec![],
        ),
        (
            "{ status = error && kind = client && duration >= 840ms }",
            vec![checkout],
        ),
        ("{ span.http.status_code >= 500 }", vec![checkout]),
        ("{ .http.status_code = 404 }", vec![]),
        (
            r#"{ span.sharded = true && span."db.system" =~ "post.*" }"#,
            vec![checkout],
        ),
        (r#"{ span.db.system =~ "post" }"#, vec![]),
        (r#"{ resource.host.name != "shop-1" }"#, vec![gap, checkout]),
        ("{ rootName = `GET /` }", vec![gap]),
        (
            r#"{ statusMessage = "timed out" && traceDuration > 0.5s }"#,
            vec![checkout],
        ),
        // As people type durations for Tempo. `.5s` must not become an attribute.
        ("{ span.ratio < 0.6 && .5s = 500000μs }", vec![checkout]),
        ("{ span.ratio < 0.6 && span.ratio != nil }", vec![checkout]),
        ("{ .sharded }", vec![checkout]),
    ] {
        assert_eq!(found(query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn traceql_has_alternatives_as_grafana_joins_them() {
    let ids = [CHECKOUT, GAP].map(|id| format!("{id:x}"));
    let [checkout, gap] = [0, 1].map(|at| ids[at].as_str());
    for (query, expected) in [
        // Several values of one field in the search form.
        (
            r#"{(resource.service.name="payment" || resource.service.name="search")}"#,
            vec![gap, checkout],
        ),
        (
            r#"{(resource.service.name="payment" || resource.service.name="search") && kind=client}"#,
            vec![checkout],
        ),
        // From left to right: all of it is for servers.
        (r#"{name="GET /" || name="pay" && kind=server}"#, vec![gap]),
        (
            r#"{name="GET /" || (name="pay" && kind=client)}"#,
            vec![gap, checkout],
        ),
        (
            r#"{!(resource.service.name="shop") && kind=client}"#,
            vec![checkout],
        ),
        (r#"{name="GET /"} || {name="pay"}"#, vec![gap, checkout]),
        ("{false}", vec![]),
    ] {
        assert_eq!(found(query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn traceql_knows_the_place_of_a_span_in_the_tree() {
    let names = async |query: &str| -> Vec<String> {
        let found = search(&[("q", query), ("spss", "9")]).await;
        let traces = found["traces"].as_array().unwrap().iter();
        let spans = traces.flat_map(|trace| trace["spanSet"]["spans"].as_array().unwrap());
        spans
            .map(|span| span["name"].as_str().unwrap().to_owned())
            .collect()
    };
    // Grafana asks for root spans by this condition.
    let roots = ["GET /", "POST /checkout"];
    assert_eq!(names("{nestedSetParent<0 && true}").await, roots);
    assert_eq!(names("{nestedSetParent = 1}").await, ["pay"]);
    assert_eq!(names("{nestedSetParent = 3}").await, ["SELECT accounts"]);
    // Its parent is missing.
    assert_eq!(names("{nestedSetParent = 0}").await, ["query"]);
}

#[tokio::test]
async fn traceql_sees_events_links_and_scopes() {
    let checkout = [format!("{CHECKOUT:x}")];
    for query in [
        r#"{ event.exception.type = "Timeout" }"#,
        r#"{ event:name = "exception" && event:timeSinceStart > 800ms }"#,
        r#"{ link.why = "order" }"#,
        r#"{ instrumentation:name = "lib" && span:id = "0000000000000004" }"#,
    ] {
        assert_eq!(found(query).await, checkout, "{query}");
    }
    for query in [
        r#"{ event.exception.type = "Other" }"#,
        r#"{ span.exception.type = "Timeout" }"#,
        r#"{ event.exception.type != nil && kind = client }"#,
    ] {
        assert!(found(query).await.is_empty(), "{query}");
    }
}

#[tokio::test]
async fn selected_fields_are_in_the_answer() {
    let query = "{ span.sharded = true } | select(status, span.ratio, span.none, nestedSetParent) with(sample=true)";
    let found = search(&[("q", query)]).await;
    let attributes = &found["traces"][0]["spanSet"]["spans"][0]["attributes"];
    let expected = json!([
        {"key": "service.name", "value": {"stringValue": "payment"}},
        {"key": "status", "value": {"stringValue": "error"}},
        {"key": "ratio", "value": {"doubleValue": 0.5}},
        {"key": "nestedSetParent", "value": {"intValue": "3"}},
    ]);
    assert_eq!(*attributes, expected);
}

#[tokio::test]
async fn search_goes_on_behind_candidates_that_do_not_match() {
    let found = search(&[("q", "{ span.sharded = true }"), ("limit", "1")]).await;
    let id = &found["traces"][0]["traceID"];
    assert_eq!(*id, json!(format!("{CHECKOUT:032x}")));
    assert_eq!(found["metrics"]["inspectedTraces"], json!(2));
}

#[tokio::test]
async fn search_by_tags_and_durations() {
    let ids = |found: Value| -> Vec<String> {
        let ids = found["traces"].as_array().unwrap().iter();
        ids.map(|hit| {
            hit["traceID"]
                .as_str()
                .unwrap()
                .trim_start_matches('0')
                .to_owned()
        })
        .collect()
    };
    let checkout = &*format!("{CHECKOUT:x}");
    for tags in [
        "service.name=payment",
        "http.status_code=500 http.method=\"POST\"",
        "error=true",
        "service.name=aymen name=/pa root.name=check root.service.name=ho",
        r#"http.method="O\u0053""#,
    ] {
        assert_eq!(ids(search(&[("tags", tags)]).await), [checkout], "{tags}");
    }
    for tags in ["db.system=post", "name=P.ST", "status=err"] {
        assert!(ids(search(&[("tags", tags)]).await).is_empty(), "{tags}");
    }
    assert_eq!(ids(search(&[("minDuration", "500ms")]).await), [checkout]);
    let end = (START / 1_000_000_000 + 4).to_string();
    assert_eq!(ids(search(&[("end", &end)]).await).len(), 1);
    assert_eq!(ids(search(&[("limit", "1")]).await), [format!("{GAP:x}")]);
}

#[tokio::test]
async fn tags_and_their_values() {
    let tags = get("/tempo/api/search/tags").await.json();
    assert!(
        tags["tagNames"]
            .as_array()
            .unwrap()
            .contains(&json!("db.system"))
    );
    let scoped = get("/tempo/api/v2/search/tags").await.json();
    let names: Vec<_> = scoped["scopes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| &s["name"])
        .collect();
    assert_eq!(names, ["resource", "span", "intrinsic"]);
    assert_eq!(
        scoped["scopes"][0]["tags"],
        json!(["host.name", "service.name"])
    );
    let one = get("/tempo/api/v2/search/tags?scope=span").await.json();
    assert_eq!(one["scopes"].as_array().unwrap().len(), 1);

    let values = get("/tempo/api/search/tag/http.method/values").await.json();
    assert_eq!(values["tagValues"], json!(["POST"]));
    let values = get("/tempo/api/v2/search/tag/resource.service.name/values")
        .await
        .json();
    assert_eq!(
        values["tagValues"][0],
        json!({"type": "string", "value": "payment"})
    );
    let values = get("/tempo/api/v2/search/tag/status/values").await.json();
    assert_eq!(
        values["tagValues"][0],
        json!({"type": "keyword", "value": "error"})
    );
    let values = get("/tempo/api/v2/search/tag/name/values").await.json();
    assert_eq!(values["tagValues"].as_array().unwrap().len(), 6);
}

#[tokio::test]
async fn it_is_taken_for_tempo() {
    assert_eq!(get("/tempo/api/echo").await.text(), "echo");
    assert_eq!(get("/tempo/ready").await.status, StatusCode::OK);
    assert!(get("/tempo/api/status/buildinfo").await.json()["version"].is_string());
}

async fn series(query: &str) -> Value {
    let start = START / 1_000_000_000;
    let (start, end) = ((start - 10).to_string(), (start + 10).to_string());
    let mut encoded = form_urlencoded::Serializer::new(String::new());
    encoded.extend_pairs([
        ("q", query),
        ("start", &start),
        ("end", &end),
        ("step", "10s"),
    ]);
    let answer = get(&format!(
        "/tempo/api/metrics/query_range?{}",
        encoded.finish()
    ))
    .await;
    assert_eq!(answer.status, StatusCode::OK, "{query}: {}", answer.text());
    let mut series = answer.json()["series"].take();
    for one in series.as_array_mut().unwrap() {
        one.as_object_mut().unwrap().remove("exemplars");
    }
    series
}

#[tokio::test]
async fn metrics_count_spans_over_time() {
    let label = |key: &str, text: &str| json!([{"key": key, "value": {"stringValue": text}}]);
    // Each interval by its end; what begins at an end is in the interval before it.
    let samples = |values: [f64; 2]| {
        let ends = [0, 10].map(|after| (START / 1_000_000 + after * 1_000).to_string());
        json!([{"timestampMs": ends[0], "value": values[0]}, {"timestampMs": ends[1], "value": values[1]}])
    };
    assert_eq!(
        series("{nestedSetParent<0 && true} | rate() with(sample=true)").await,
        json!([{"labels": label("__name__", "rate"), "samples": samples([0.1, 0.1])}])
    );
    assert_eq!(
        series("{} | count_over_time() by(resource.service.name)").await,
        json!([
            {"labels": label("resource.service.name", "payment"), "samples": samples([0.0, 2.0])},
            {"labels": label("resource.service.name", "search"), "samples": samples([0.0, 1.0])},
            {"labels": label("resource.service.name", "shop"), "samples": samples([1.0, 2.0])},
        ])
    );
    let in_long_traces = "{traceDuration > 895ms && kind = client} | count_over_time()";
    assert_eq!(
        series(in_long_traces).await,
        json!([{"labels": label("__name__", "count_over_time"), "samples": samples([0.0, 2.0])}])
    );
}

#[tokio::test]
async fn counts_without_groups_are_zero_if_no_span_matches() {
    for query in [
        "{false} | rate()",
        "{name = `none`} | count_over_time()",
        "({span.none = 1} | rate()) / ({} | rate())",
    ] {
        let series = series(query).await;
        let samples = series[0]["samples"].as_array().unwrap().iter();
        assert!(samples.map(|one| &one["value"]).eq(&[0.0; 2]), "{query}");
    }
    for function in ["rate() by (name)", "avg_over_time(duration)"] {
        assert_eq!(series(&format!("{{false}} | {function}")).await, json!([]));
    }
}

#[tokio::test]
async fn names_in_answers_do_not_depend_on_the_spelling_in_the_query() {
    let by = r#"span:name, trace:rootService, span."db.system", ."a b""#;
    let labels = &series(&format!("{{}} | rate() by ({by})")).await[0]["labels"];
    let keys = labels.as_array().unwrap().iter().map(|label| &label["key"]);
    assert!(keys.eq(&["name", "rootServiceName", "span.db.system", r#"."a b""#]));
    let ratio = series("({} | rate() by (span:kind)) / ({} | rate() by (kind))").await;
    assert_eq!(ratio.as_array().unwrap().len(), 3);
    let q = "{} | by( span:kind ) | max( span:duration ) > 0 | select(trace:rootName)";
    let set = &search(&[("q", q)]).await["traces"][0]["spanSet"];
    assert_eq!(set["attributes"][0]["key"], "by(kind)");
    assert_eq!(set["attributes"][1]["key"], "max(duration)");
    assert_eq!(set["spans"][0]["attributes"][1]["key"], "rootName");
}

#[tokio::test]
async fn time_that_has_not_passed_does_not_lower_a_rate() {
    let router = Double::new().router();
    let ask = async |path: &str, start_s: u64, step: &str| {
        let (path, start) = (format!("/tempo/api/metrics/{path}"), start_s.to_string());
        let range = [
            ("q", "{} | rate()"),
            ("start", &start),
            ("end", "9000000000"),
            ("step", step),
        ];
        nodes::json(&router, &path, &range).await
    };
    let now_s = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let (start_s, before_s) = (START / 1_000_000_000 - 10, now_s());
    let (range, instant) = (
        ask("query_range", start_s, "1000000").await,
        ask("query", start_s, "").await,
    );
    let last = range["series"][0]["samples"]
        .as_array()
        .unwrap()
        .last()
        .unwrap();
    let last_s = last["timestampMs"]
        .as_str()
        .unwrap()
        .parse::<u64>()
        .unwrap()
        / 1_000;
    assert!((before_s / 1_000_000..=now_s() / 1_000_000).any(|step| step * 1_000_000 == last_s));
    // The collector has six spans.
    let seconds = 6.0 / instant["series"][0]["value"].as_f64().unwrap();
    assert!((before_s..=now_s() + 1).contains(&(start_s + seconds.round() as u64)));
    let unfinished = ask("query_range", before_s, "8000000000").await;
    assert_eq!(unfinished["series"], json!([]));
    assert!(unfinished["message"].as_str().unwrap().contains("No step"));
}
