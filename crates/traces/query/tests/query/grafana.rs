//! What Grafana's Tempo data source and Traces Drilldown send, and what their code relies on in the answers.

use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use prost::Message;
use quorate_trace::json::otlp_from_json;
use serde_json::{Value, json};

use crate::double::{CHECKOUT, Double, otlp};
use crate::nodes::{Node, call, json, router_of, rpc, send};

const RANGE: &str = "/tempo/api/metrics/query_range";
const TIMES: [(&str, &str); 2] = [("start", "1699999990"), ("end", "1700000010")];

async fn ask(path: &str, q: &str) -> Value {
    let parameters = [
        ("q", q),
        TIMES[0],
        TIMES[1],
        ("step", "10s"),
        ("spss", "20"),
    ];
    json(&Double::new().router(), path, &parameters).await
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().unwrap().iter()
}

/// The value of a label or an attribute, without its type.
fn value<'a>(pairs: &'a Value, key: &str) -> &'a Value {
    let pair = items(pairs).find(|pair| pair["key"] == key);
    let value = pair.and_then(|pair| pair["value"].as_object()?.values().next());
    value.unwrap_or(&Value::Null)
}

/// The values of an instant query, by one label.
async fn instant(q: &str, label: &str) -> Value {
    let answer = ask("/tempo/api/metrics/query", q).await;
    let pair = |series: &Value| json!([value(&series["labels"], label), series["value"]]);
    items(&answer["series"]).map(pair).collect()
}

/// Grafana decodes searches and instant queries with `jsonpb`, which fails on a field that Tempo's messages lack.
fn assert_has_only_tempos_fields(value: &Value) {
    const FIELDS: &str = "traces metrics traceID rootServiceName rootTraceName startTimeUnixNano durationMs spanSet \
        spanSets serviceStats spans matched attributes spanID name durationNanos key value stringValue intValue boolValue \
        doubleValue inspectedTraces inspectedBytes completedJobs totalJobs series labels samples exemplars timestampMs";
    match value {
        Value::Array(all) => all.iter().for_each(assert_has_only_tempos_fields),
        Value::Object(fields) => {
            for (name, inner) in fields.iter().filter(|(name, _)| *name != "serviceStats") {
                assert!(FIELDS.split(' ').any(|known| known == name), "{name}");
                assert_has_only_tempos_fields(inner);
            }
        }
        other => assert!(!other.is_null()),
    }
}

#[tokio::test]
async fn grafanas_queries_are_answered_with_tempos_fields() {
    let lines = include_str!("../grafana/queries.txt").lines();
    for q in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let is_metrics = ["rate(", "_over_time(", "compare("]
            .iter()
            .any(|name| q.contains(name));
        let asked: &[_] = match is_metrics {
            true => &[(RANGE, "series"), ("/tempo/api/metrics/query", "series")],
            false => &[("/tempo/api/search", "traces")],
        };
        for (path, list) in asked {
            let answer = ask(path, q).await;
            assert!(items(&answer[*list]).next().is_some(), "{path} {q}");
            assert_has_only_tempos_fields(&answer);
        }
    }
}

#[tokio::test]
async fn the_structure_view_gets_one_span_set_with_nested_set_numbers() {
    let q = "({nestedSetParent<0 && status=error} &>> {kind=server}) || ({nestedSetParent<0 && status=error}) \
             | select(nestedSetParent, nestedSetLeft, nestedSetRight, span:childCount)";
    let sets = ask("/tempo/api/search", q).await["traces"][0]["spanSets"].take();
    assert_eq!(items(&sets).count(), 1);
    let numbers = items(&sets[0]["spans"]).map(|span| {
        let keys = [
            "nestedSetParent",
            "nestedSetLeft",
            "nestedSetRight",
            "span:childCount",
        ];
        keys.map(|key| value(&span["attributes"], key).as_str().unwrap())
    });
    assert!(numbers.eq([["-1", "1", "8", "1"], ["2", "3", "6", "1"]]));
}

#[tokio::test]
async fn groups_and_aggregates_are_attributes_of_span_sets() {
    let q = "{status=error} | by(resource.service.name) | avg(duration) > 860ms | count() = 2";
    let sets = ask("/tempo/api/search", q).await["traces"][0]["spanSets"].take();
    let expected = json!([
        {"key": "by(resource.service.name)", "value": {"stringValue": "shop"}},
        {"key": "avg(duration)", "value": {"stringValue": "890ms"}},
        {"key": "count()", "value": {"intValue": "2"}},
    ]);
    assert_eq!(
        (&sets[0]["attributes"], &sets[1]),
        (&expected, &Value::Null)
    );
}

#[tokio::test]
async fn histograms_and_quantiles_are_in_seconds_with_tempos_buckets() {
    let histogram = instant("{} | histogram_over_time(duration)", "__bucket").await;
    assert_eq!(
        histogram,
        json!([[0.033554432, 1.0], [0.134217728, 1.0], [1.073741824, 4.0]])
    );
    // The fourth of six spans is the second of four in its bucket.
    let quantiles = instant("{} | quantile_over_time(duration, 1, 0.6, 0)", "p").await;
    let interpolated = 1_073_741_824.0 * (-0.5f64).exp2() / 1e9;
    let extreme = async |function: &str| {
        let answer = ask(
            "/tempo/api/metrics/query",
            &format!("{{}} | {function}(duration)"),
        )
        .await;
        answer["series"][0]["value"].clone()
    };
    assert_eq!(quantiles[0], json!([0.0, 0.033554432]));
    assert!((quantiles[1][1].as_f64().unwrap() - interpolated).abs() < 1e-12);
    assert_eq!(quantiles[2], json!([1.0, extreme("max_over_time").await]));
}

#[tokio::test]
async fn series_are_ranked_filtered_and_combined() {
    let count = "count_over_time() by (resource.service.name)";
    for (q, expected) in [
        (format!("{{}} | {count} | topk(1)"), json!([["shop", 3.0]])),
        (
            format!("{{}} | {count} | bottomk(1)"),
            json!([["search", 1.0]]),
        ),
        (
            format!("{{}} | {count} > 1 | bottomk(1)"),
            json!([["payment", 2.0]]),
        ),
        (
            format!("300 * ({{status=error}} | {count}) / ({{}} | {count})"),
            json!([["payment", 300.0], ["shop", 200.0]]),
        ),
        (
            format!("({{kind=internal}} | {count}) / ({{kind=client}} | count_over_time())"),
            json!([["search", 0.5]]),
        ),
        (
            "{} | max_over_time(duration) by (resource.service.name) < 2 * 50ms".to_owned(),
            json!([["search", 0.03]]),
        ),
    ] {
        assert_eq!(instant(&q, "resource.service.name").await, expected, "{q}");
    }
}

#[tokio::test]
async fn a_comparison_has_the_top_values_and_the_totals_of_both_sides() {
    let sides = async |q| {
        let answer = ask("/tempo/api/metrics/query", q).await;
        let of_kind = items(&answer["series"]).filter(|one| one["labels"][1]["key"] == "kind");
        let of_kind = of_kind.map(|one| {
            let labels = &one["labels"];
            json!([
                value(labels, "__meta_type"),
                value(labels, "kind"),
                one["value"]
            ])
        });
        of_kind.collect::<Value>()
    };
    let expected = json!([
        ["baseline", "server", 3.0],
        ["baseline_total", "nil", 4.0],
        ["selection", "client", 2.0],
        ["selection_total", "nil", 2.0],
    ]);
    assert_eq!(sides("{} | compare({kind = client}, 1)").await, expected);
    let in_window = sides("{} | compare({}, 1, 1700000005010000000, 1700000006000000000)").await;
    assert_eq!(in_window[2], json!(["selection", "internal", 1.0]));
}

#[tokio::test]
async fn exemplars_name_a_trace_and_lie_on_their_series() {
    let exemplar = |value: f64| {
        let id = json!({"stringValue": format!("{CHECKOUT:032x}")});
        json!([{"labels": [{"key": "trace:id", "value": id}], "value": value, "timestampMs": "1700000000010"}])
    };
    for (function, expected) in [
        ("rate()", exemplar(0.2)),
        ("quantile_over_time(duration, 0.9)", exemplar(0.88)),
        ("rate() with(exemplars=false)", Value::Null),
    ] {
        let answer = ask(RANGE, &format!("{{kind=client}} | {function}")).await;
        assert_eq!(answer["series"][0]["exemplars"], expected, "{function}");
    }
}

#[tokio::test]
async fn tags_are_listed_for_all_scopes_and_for_unfinished_queries() {
    let router = Double::new().router();
    let tags = "/tempo/api/v2/search/tags";
    let all = json(&router, tags, &[("limit", "5000")]).await;
    assert_eq!(
        all["scopes"][2],
        json!({"name": "event", "tags": ["exception.type"]})
    );
    let of_links = json(&router, tags, &[("scope", "link")]).await;
    assert_eq!(
        of_links["scopes"],
        json!([{"name": "link", "tags": ["why"]}])
    );
    let filtered = json(&router, tags, &[("scope", "span"), ("q", "{name=`pay`}")]).await;
    assert_eq!(filtered["scopes"][0]["tags"], json!([]));
    for q in [
        r#"{resource.service.name="search"}"#,
        r#"{ resource.service.name="search" && name= }"#,
        r#"{ resource.service.name="search" && span. }"#,
        r#"{ resource.service.name="search" && na"#,
        r#"{ resource.service.name="search" && name = "qu"#,
        r#"{ resource.service.name="search" && } | rate()"#,
        r#"{ resource.service.name="search" } | rate() by ("#,
    ] {
        let values = json(&router, "/tempo/api/v2/search/tag/name/values", &[("q", q)]).await;
        assert_eq!(
            values["tagValues"],
            json!([{"type": "string", "value": "query"}]),
            "{q}"
        );
    }
    for (tag, kind, value) in [
        ("span.sharded", "bool", "true"),
        (".ratio", "float", "0.5"),
        // The name is `.ra"\x74i"o`.
        (".ra%22%5Cx74i%22o", "float", "0.5"),
        ("event:name", "string", "exception"),
        ("link.why", "string", "order"),
        ("instrumentation:version", "string", "1.2"),
    ] {
        let values = json(
            &router,
            &format!("/tempo/api/v2/search/tag/{tag}/values"),
            &[],
        )
        .await;
        assert_eq!(
            values["tagValues"],
            json!([{"type": kind, "value": value}]),
            "{tag}"
        );
    }
}

/// The field numbers are those of Tempo's `tempo.proto`.
#[tokio::test]
async fn metrics_and_tags_are_streamed() {
    #[derive(Message)]
    struct Query {
        #[prost(string, tag = "1")]
        text: String,
        #[prost(uint64, tag = "2")]
        start: u64,
        #[prost(uint64, tag = "3")]
        end: u64,
    }
    #[derive(Message)]
    struct List {
        #[prost(bytes = "bytes", repeated, tag = "1")]
        items: Vec<Bytes>,
    }
    let router = Double::new().router();
    let rate = "{} | rate() by (resource.service.name)";
    let (start, end) = (1_699_999_990_000_000_000, 1_700_000_010_000_000_000);
    for (method, text, (start, end), count) in [
        ("MetricsQueryRange", rate, (start, end), 3),
        ("MetricsQueryInstant", rate, (start, end), 3),
        ("SearchTags", "resource", (0, 0), 2),
        ("SearchTagsV2", "", (0, 0), 6),
        ("SearchTagValues", "service.name", (0, 0), 3),
        ("SearchTagValuesV2", "name", (0, 0), 6),
    ] {
        let text = text.to_owned();
        let path = format!("/tempopb.StreamingQuerier/{method}");
        let (_, message) = rpc(&router, &path, &Query { text, start, end }).await;
        assert_eq!(
            List::decode(message).unwrap().items.len(),
            count,
            "{method}"
        );
    }
}

/// Grafana reads `span.Status`, the scope and the resource without a check for nil, and skips a resource without attributes.
#[tokio::test]
async fn spans_have_a_status_a_scope_and_a_resource() {
    #[derive(Message)]
    struct Fields {
        #[prost(bytes = "bytes", repeated, tag = "1")]
        first: Vec<Bytes>,
        #[prost(bytes = "bytes", repeated, tag = "2")]
        second: Vec<Bytes>,
        #[prost(bytes = "bytes", repeated, tag = "15")]
        status: Vec<Bytes>,
    }
    let read = |message: &Bytes| Fields::decode(message.clone()).unwrap();
    let span =
        json!({"traceId": format!("{:032x}", 7), "spanId": "0000000000000001", "name": "bare"});
    let bare = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    let router = Double::new()
        .with(otlp_from_json(bare.to_string().as_bytes()).unwrap())
        .router();
    for version in ["", "v2/"] {
        let request = Request::get(format!("/tempo/api/{version}traces/7"));
        let request = request.header("accept", "application/protobuf");
        let mut trace = send(&router, request.body(Body::empty()).unwrap())
            .await
            .body;
        if !version.is_empty() {
            trace = read(&trace).first.remove(0);
        }
        let resource_spans = read(&read(&trace).first[0]);
        let attributes = read(&resource_spans.first[0]).first;
        assert_eq!(read(&attributes[0]).first, ["service.name"]);
        let scope_spans = read(&resource_spans.second[0]);
        assert_eq!(scope_spans.first.len(), 1);
        assert_eq!(read(&scope_spans.second[0]).status.len(), 1);
    }
    let answer = json(&router, "/tempo/api/traces/7", &[]).await;
    assert!(answer["resourceSpans"].is_null(), "{answer}");
    let scope_spans = &answer["batches"][0]["scopeSpans"][0];
    assert_eq!(
        (&scope_spans["scope"], &scope_spans["spans"][0]["status"]),
        (&json!({}), &json!({}))
    );
}

#[tokio::test]
async fn a_value_is_found_by_the_text_that_is_shown_for_it() {
    let text = |text: &str| json!({"stringValue": text});
    let attributes = json!([
        {"key": "roles", "value": {"arrayValue": {"values": [text("ops"), text("dev")]}}},
        {"key": "map", "value": {"kvlistValue": {"values": [{"key": "a", "value": {"intValue": "1"}}]}}},
        {"key": "raw", "value": {"bytesValue": "+/8="}},
        {"key": "whole", "value": {"doubleValue": 2.0}},
        {"key": "huge", "value": {"doubleValue": 1e300}},
        {"key": "big", "value": {"intValue": "9007199254740993"}},
        {"key": "app.io/name", "value": text("a \"b\" \\")},
    ]);
    let trace = otlp(
        1,
        &[(
            "shop",
            "x",
            2,
            1,
            0,
            0,
            1,
            json!({ "attributes": attributes }),
        )],
    );
    let router = router_of(Node::with([trace]));
    let shown = json(&router, "/api/traces/1", &[]).await["data"][0]["spans"][0]["tags"].take();
    for tag in items(&shown) {
        let key = tag["key"].as_str().unwrap();
        let text = tag["value"]
            .as_str()
            .map_or(tag["value"].to_string(), str::to_owned);
        let (object, pair) = (json!({ key: text }).to_string(), format!("{key}={text}"));
        let (logfmt, q) = (
            format!("{key}={text:?}"),
            format!("{{ .{key} = {text:?} }}"),
        );
        let is_attribute = items(&attributes).any(|attribute| attribute["key"] == key);
        for (path, parameter, list) in [
            ("/api/traces", ("tags", &*object), "data"),
            ("/api/quorate/search", ("tag", &pair), "traces"),
            ("/tempo/api/search", ("tags", &logfmt), "traces"),
            (
                "/tempo/api/search",
                ("q", if is_attribute { &q } else { "" }),
                "traces",
            ),
        ] {
            let found = json(&router, path, &[("service", "shop"), parameter]).await;
            assert_eq!(items(&found[list]).count(), 1, "{path} {parameter:?}");
        }
    }
    let values = json(
        &router,
        "/tempo/api/search/tag/span.app.io/name/values",
        &[],
    )
    .await;
    assert_eq!(values["tagValues"], json!(["a \"b\" \\"]));
}

#[tokio::test]
async fn resources_whose_first_key_is_empty_keep_their_own_service() {
    let resource = |service: &str, id: u64| {
        let attributes = json!([{"key": "", "value": {"stringValue": "x"}},
            {"key": "service.name", "value": {"stringValue": service}}]);
        let span = json!({"traceId": format!("{:032x}", 7), "spanId": format!("{id:016x}"), "name": service});
        json!({"resource": {"attributes": attributes}, "scopeSpans": [{"spans": [span]}]})
    };
    let message = json!({"resourceSpans": [resource("cart", 1), resource("bank", 2)]});
    let double = Double::new().with(otlp_from_json(message.to_string().as_bytes()).unwrap());
    let trace = json(&double.router(), "/api/traces/7", &[]).await["data"][0].take();
    let services = items(&trace["spans"])
        .map(|span| trace["processes"][span["processID"].as_str().unwrap()]["serviceName"].clone());
    assert_eq!(services.collect::<Vec<_>>(), ["cart", "bank"]);
}

/// *Save & test* runs before a new collector has any traces.
#[tokio::test]
async fn the_health_checks_pass_on_an_empty_store() {
    use quorate_query::tempopb::{SearchRequest, SearchResponse};
    let router = router_of(Node::new());
    assert_eq!(call(&router, "/tempo/api/echo", &[]).await.status, 200);
    assert_eq!(json(&router, "/api/services", &[]).await["data"], json!([]));
    let services = json(&router, "/api/v3/services", &[]).await;
    assert_eq!(services["services"], json!([]));
    let request = SearchRequest {
        query: "{}".to_owned(),
        start: 1_699_999_100,
        end: 1_700_000_000,
        limit: 1,
        ..SearchRequest::default()
    };
    let (_, message) = rpc(&router, "/tempopb.StreamingQuerier/Search", &request).await;
    let found = SearchResponse::decode(message).unwrap();
    assert!(found.traces.is_empty() && found.metrics.is_some());
}

/// Jaeger's data source sends milliseconds here, although its searches have microseconds.
#[tokio::test]
async fn a_trace_is_found_with_the_time_range_of_a_dashboard() {
    let router = Double::new().router();
    let range = [("start", "1699999990000"), ("end", "1700000010000")];
    let found = json(&router, &format!("/api/traces/{CHECKOUT:032x}"), &range).await;
    assert_eq!(found["data"][0]["traceID"], format!("{CHECKOUT:032x}"));
    // The data source does not escape the plus sign.
    let range = "start_time=2023-11-14T23:13:10+01:00&end_time=2023-11-14T23:13:30+01:00";
    let request = Request::get(format!("/api/v3/traces/{CHECKOUT:032x}?{range}"));
    let answer = send(&router, request.body(Body::empty()).unwrap()).await;
    assert!(answer.json()["result"]["resourceSpans"][0].is_object());
}

/// Drilldown's tab *Comparison* sends such a step.
#[tokio::test]
async fn a_step_as_long_as_the_range_covers_exactly_the_range() {
    let router = Double::new().router();
    // The six spans begin in the first seconds after 1700000000, which is 800 seconds after a multiple of the step.
    for (start, end, count) in [
        ("1699998210", "1700000010", 6.0),
        ("1699998209.6", "1700000010", 6.0),
        ("1699998190", "1699999990", 0.0),
    ] {
        let q = ("q", "{} | count_over_time()");
        let parameters = [q, ("start", start), ("end", end), ("step", "1800s")];
        let answer = json(&router, RANGE, &parameters).await;
        let samples = &answer["series"][0]["samples"];
        assert_eq!(
            samples[0]["value"].as_f64().unwrap_or(0.0),
            count,
            "{answer}"
        );
        assert!(
            samples[1].is_null() && answer["message"].is_null(),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn the_operations_of_a_service_with_a_slash_are_listed() {
    let span = ("team/stock", "count", 2, 1, 0, 0, 9, json!({}));
    let router = Double::new().with(otlp(7, &[span])).router();
    for service in ["team/stock", "team%2Fstock"] {
        let answer = json(&router, &format!("/api/services/{service}/operations"), &[]).await;
        assert_eq!(answer["data"], json!(["count"]));
    }
    assert_eq!(call(&router, "/api/services/shop", &[]).await.status, 404);
}

#[tokio::test]
async fn a_large_streamed_answer_comes_in_several_messages() {
    use quorate_query::tempopb::{SearchRequest, SearchResponse};
    let failure = |trace: u128| {
        let value = json!({"stringValue": "x".repeat(200_000)});
        let stack = json!({"attributes": [{"key": "stack", "value": value}]});
        otlp(trace, &[("shop", "pay", 2, 1, 0, 0, 9, stack)])
    };
    let request = SearchRequest {
        query: "{} | select(span.stack)".to_owned(),
        limit: 100,
        ..SearchRequest::default()
    };
    let router = router_of(Node::with((1..=12).map(failure)));
    let (answer, _) = rpc(&router, "/tempopb.StreamingQuerier/Search", &request).await;
    let (mut rest, mut traces) = (&answer.body[..], Vec::new());
    while let Some(([_, length @ ..], after)) = rest.split_first_chunk::<5>() {
        let (message, after) = after.split_at(u32::from_be_bytes(*length) as usize);
        assert!(message.len() <= 2 << 20);
        traces.push(SearchResponse::decode(message).unwrap().traces.len());
        rest = after;
    }
    assert!(
        traces.len() > 1 && traces.iter().sum::<usize>() == 12,
        "{traces:?}"
    );
}
