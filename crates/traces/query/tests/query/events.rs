//! Answers show the event or link that met the query's conditions, which need not be the first.

use axum::Router;
use serde_json::{Value, json};

use crate::double::otlp;
use crate::nodes::{Node, json, router_of};

/// One span with a log event, two exceptions and two links.
fn router() -> Router {
    let attributes = |kind: &str, number: u8| json!([{"key": "type", "value": {"stringValue": kind}}, {"key": "n", "value": {"intValue": number}}]);
    let exception = |kind, n| json!({"name": "exception", "attributes": attributes(kind, n)});
    let link = |kind, n: u8| json!({"traceId": "1".repeat(32), "spanId": format!("{n:016x}"), "attributes": attributes(kind, n)});
    let parts = json!({
        "events": [{"name": "log"}, exception("Timeout", 1), exception("Refused", 2)],
        "links": [link("batch", 1), link("retry", 2)],
    });
    router_of(Node::with([otlp(
        1,
        &[("shop", "get", 2, 1, 0, 0, 5, parts)],
    )]))
}

async fn ask(router: &Router, path: &str, q: &str) -> Value {
    let parameters = [("q", q), ("start", "1699999990"), ("end", "1700000010")];
    json(router, &format!("/tempo/api/{path}"), &parameters).await
}

/// The value of an attribute or a label; `nil` if it is absent.
fn text(pair: &Value) -> &str {
    let value = &pair["value"];
    let text = value["stringValue"].as_str();
    text.or(value["intValue"].as_str()).unwrap_or("nil")
}

#[tokio::test]
async fn selections_and_groups_take_the_matching_event_or_link() {
    let router = router();
    for (filter, field, expected) in [
        ("true", "event.type", "Timeout"),
        ("event.type = `Refused`", "event.type", "Refused"),
        ("event.type != `Timeout`", "event.n", "2"),
        ("event:name = `exception`", "event:name", "exception"),
        ("event:name = `log`", "event.type", "nil"),
        (
            "event:name = `exception` && event.n > 1",
            "event.type",
            "Refused",
        ),
        ("event.n * 2 = 4", "event.type", "Refused"),
        (
            "(event.n = 1 && name = `put`) || event.n = 2",
            "event.n",
            "2",
        ),
        // Different events meet the two conditions.
        (
            "event.n = 1 && event.type = `Refused`",
            "event.type",
            "Refused",
        ),
        ("event.n = 1 && event.type = `Refused`", "event.n", "1"),
        ("link.type = `retry`", "link:spanID", "0000000000000002"),
        ("link:spanID = `2` && event.n = 1", "link.type", "retry"),
    ] {
        let found = ask(
            &router,
            "search",
            &format!("{{ {filter} }} | select({field})"),
        )
        .await;
        let selected = &found["traces"][0]["spanSet"]["spans"][0]["attributes"][1];
        let found = ask(&router, "search", &format!("{{ {filter} }} | by({field})")).await;
        let group = &found["traces"][0]["spanSet"]["attributes"][0];
        let q = format!("{{ {filter} }} | rate() by ({field})");
        let label = &ask(&router, "metrics/query", &q).await["series"][0]["labels"][0];
        assert_eq!([selected, group, label].map(text), [expected; 3], "{q}");
    }
}

#[tokio::test]
async fn aggregates_comparisons_and_suggestions_take_the_matching_event() {
    let (router, filter) = (router(), "{ event.type = `Refused` }");
    let found = ask(
        &router,
        "search",
        &format!("{filter} | max(event.n + 1) = 3"),
    )
    .await;
    assert_eq!(found["traces"].as_array().unwrap().len(), 1);
    let q = format!("{filter} | sum_over_time(event.n)");
    assert_eq!(
        ask(&router, "metrics/query", &q).await["series"][0]["value"],
        2.0
    );
    let compared = ask(
        &router,
        "metrics/query",
        &format!("{{}} | compare({filter})"),
    )
    .await;
    let series = compared["series"].as_array().unwrap().iter();
    let labels = series.map(|one| &one["labels"][1]);
    let types = labels.filter(|label| label["key"] == "event.type");
    assert!(types.map(text).eq(["Refused", "nil"]), "{compared}");
    let values = ask(&router, "search/tag/event.n/values", filter).await;
    assert_eq!(values["tagValues"], json!(["2"]));
}
