//! Queries over a collector cluster. The reference is a single collector that got the same spans.

use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::http;
use quorate_tests::spans::{Span, attribute, failed, hex, request, span};
use quorate_tests::wait::{eventually, until};
use quorate_tests::{chance, simulated};
use rustix::process::Signal;
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};

const SECOND_NS: u64 = 1_000_000_000;

/// The orders, one for each second. The database fails in the second half.
const ORDERS: u128 = 60;

/// The job that ships order `n` is the trace `JOBS + n`. It fails if the order has failed.
const JOBS: u128 = 1000;

/// Keys whose values depend on the time of arrival or on the work that a query took.
const VOLATILE: [&str; 6] = [
    "receivedNs",
    "sealedNs",
    "ageMs",
    "examined",
    "metrics",
    "perSecond",
];

/// The traces of a shop, in the two minutes before now.
struct Shop {
    start_s: u64,
}

impl Shop {
    fn new() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let start_s = now.as_secs() / 60 * 60 - 120;
        Shop { start_s }
    }

    /// A span that lies within those with lower numbers. Consecutive spans are a client and its server.
    fn span(&self, trace: u128, number: u64, name: &str) -> Span {
        let start = (self.start_s + (trace % JOBS) as u64) * SECOND_NS
            + (trace / JOBS) as u64 * 100_000_000;
        Span {
            name: name.to_owned(),
            kind: if number % 2 == 1 { 2 } else { 3 },
            start_time_unix_nano: start + number * 1_000_000,
            end_time_unix_nano: start + (20 - number) * 1_000_000,
            attributes: vec![attribute("customer", &format!("c{}", trace % 7))],
            ..span(trace, number, number - 1)
        }
    }

    /// An order and its job. Every tenth order lacks its root.
    fn order(&self, trace: u128) -> Vec<u8> {
        let one = |trace, number, name| match trace % JOBS > ORDERS / 2 {
            true => failed(self.span(trace, number, name), "no connection"),
            false => self.span(trace, number, name),
        };
        let front = [one(trace, 1, "POST /order"), one(trace, 2, "save")];
        let front = front[usize::from(trace.is_multiple_of(10))..].to_vec();
        let mut job = one(JOBS + trace, 1, "ship");
        job.kind = 5;
        job.links.push(Default::default());
        job.links[0].trace_id = trace.to_be_bytes().to_vec();
        job.links[0].span_id = 3u64.to_be_bytes().to_vec();
        // Concatenated protobuf messages are one message with the resources of all.
        [
            request("front", front),
            request("database", vec![one(trace, 3, "INSERT")]),
            request(&format!("shipping-{}", trace % 5), vec![job]),
        ]
        .concat()
    }

    /// Sends all traces to the nodes in turn and to `single`, and then amends some of them.
    async fn send(&self, cluster: &CollectorCluster, single: Option<&Collector>) {
        let late = |trace| request("audit", vec![self.span(trace, 4, "log")]);
        let first: Vec<_> = (1..=ORDERS).map(|trace| self.order(trace)).collect();
        let second: Vec<_> = (1..=ORDERS).step_by(6).map(late).collect();
        for requests in [first, second] {
            for (request, node) in requests
                .chunks(5)
                .zip(cluster.running().into_iter().cycle())
            {
                cluster.send(node, &request.concat()).await;
            }
            if let Some(single) = single {
                assert_eq!(single.send(&requests.concat()).unwrap(), 200);
                let is_sealed = || single.json("/api/quorate/live").unwrap()["openSpans"] == 0;
                until("the single collector has sealed all traces", is_sealed).await;
            }
            cluster.all_sealed().await;
        }
    }

    /// Questions to every API about all stored traces.
    fn searches(&self) -> Vec<String> {
        let (start, end) = (self.start_s, self.start_s + 120);
        let seconds = format!("start={start}&end={end}");
        let micros = format!("start={start}000000&end={end}000000");
        let traceql = |route: &str, query: &str| {
            let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
            format!("/tempo/api/{route}q={query}&{seconds}")
        };
        let v3 =
            "query.start_time_min=2000-01-01T00:00:00Z&query.start_time_max=2200-01-01T00:00:00Z";
        vec![
            "/api/services".to_owned(),
            "/api/operations?service=front".to_owned(),
            "/api/services/audit/operations".to_owned(),
            format!("/api/traces?service=database&limit=7&{micros}"),
            format!("/api/traces?service=audit&limit=100&{micros}"),
            "/api/v3/services".to_owned(),
            "/api/v3/operations?service=front".to_owned(),
            format!("/api/v3/traces?query.service_name=shipping-2&{v3}"),
            format!("/api/v3/trace-summaries?query.service_name=front&{v3}"),
            "/api/quorate/search?limit=500".to_owned(),
            "/api/quorate/search?limit=9&errors=true&tag=customer%3Dc3".to_owned(),
            "/api/quorate/search?verdict=incomplete".to_owned(),
            format!(
                "/api/quorate/incident?start={}&end={}",
                (start + 31) * SECOND_NS,
                (start + 62) * SECOND_NS
            ),
            traceql(
                "search?limit=11&",
                r#"{ name = "save" } > { status = error }"#,
            ),
            traceql("search?limit=200&", "{} | count() > 3"),
            traceql(
                "metrics/query_range?step=10s&exemplars=0&",
                "{} | count_over_time() by (resource.service.name)",
            ),
            traceql(
                "metrics/query_range?step=60s&exemplars=0&",
                "{} | quantile_over_time(duration, .5, .9) by (span.customer)",
            ),
            traceql("metrics/query?exemplars=0&", "{ status = error } | rate()"),
            format!("/tempo/api/v2/search/tags?{seconds}"),
            format!("/tempo/api/search/tag/customer/values?{seconds}"),
            traceql(
                "v2/search/tag/resource.service.name/values?",
                "{ status = error }",
            ),
        ]
    }
}

/// Questions about what the owners have counted.
fn statistics() -> Vec<String> {
    let paths = [
        "/api/quorate/operations",
        "/api/quorate/service-graph",
        "/api/dependencies",
    ];
    paths.map(str::to_owned).into()
}

/// Questions to every API about single traces: plain, amended and incomplete ones, failed jobs and an unknown one.
fn lookups() -> Vec<String> {
    let routes = [
        "/api/quorate/traces",
        "/api/traces",
        "/api/v3/traces",
        "/tempo/api/v2/traces",
    ];
    let traces = [2, 37, 40, JOBS + 41, JOBS + 42, JOBS + 43, 999];
    let paths = |trace| routes.map(|route| format!("{route}/{}", hex(trace)));
    traces.into_iter().flat_map(paths).collect()
}

#[derive(Debug, PartialEq)]
struct Answer {
    status: u16,
    /// The header by which every API says that its answer is partial.
    warnings: Vec<String>,
    body: Value,
}

fn ask(address: &str, path: &str) -> Answer {
    let request = http::agent()
        .get(format!("http://{address}{path}"))
        .config();
    let request = request.http_status_as_error(false).build();
    let mut response = request.header("accept", "application/json").call().unwrap();
    let warnings = response.headers().get_all("quorate-warning").iter();
    let warnings = warnings.map(|it| it.to_str().unwrap().to_owned()).collect();
    let text = response.body_mut().read_to_string().unwrap();
    let documents = serde_json::Deserializer::from_str(&text).into_iter();
    let documents: Result<Vec<Value>, _> = documents.collect();
    let documents = documents.map(|all| stable(all.into()));
    Answer {
        status: response.status().as_u16(),
        warnings,
        body: documents.unwrap_or(Value::String(text)),
    }
}

/// The value without its [`VOLATILE`] keys.
fn stable(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(stable).collect(),
        Value::Object(fields) => {
            let kept = fields
                .into_iter()
                .filter(|(key, _)| !VOLATILE.contains(&key.as_str()));
            kept.map(|(key, value)| (key, stable(value))).collect()
        }
        other => other,
    }
}

/// The first place at which two values differ.
fn difference(one: &Value, other: &Value, at: &str) -> Option<String> {
    let inner = match (one, other) {
        _ if one == other => return None,
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other).enumerate();
            pairs.find_map(|(index, (one, other))| difference(one, other, &format!("{at}/{index}")))
        }
        (Value::Object(one), Value::Object(_)) => {
            let mut fields = one.iter();
            fields.find_map(|(key, one)| difference(one, &other[key], &format!("{at}/{key}")))
        }
        _ => None,
    };
    inner.or_else(|| {
        Some(format!(
            "at {at}: {:.500} is not {:.500}",
            one.to_string(),
            other.to_string()
        ))
    })
}

/// Checks that a node answers as `single` does. An answer that says that it is partial is asked for again.
async fn assert_same(
    node: &Collector,
    single: &Collector,
    paths: impl IntoIterator<Item = &String>,
) {
    let mut differences = Vec::new();
    for path in paths {
        let expected = ask(&single.query, path);
        assert!(
            expected.status == 200 || path.ends_with(&hex(999)),
            "{path}: {expected:?}"
        );
        let found = eventually(&format!("{path} has a whole answer"), || async {
            Some(ask(&node.query, path)).filter(|it| it.warnings.is_empty() && it.status != 503)
        })
        .await;
        assert_eq!(found.status, expected.status, "{path}");
        differences.extend(difference(&found.body, &expected.body, path));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn assert_partial(node: &Collector, paths: &[String], reason: &str) {
    for path in paths {
        let Answer {
            status,
            warnings,
            body,
        } = ask(&node.query, path);
        // Grafana and Jaeger would show no warning for these.
        let refused = [
            "/tempo/api/search?",
            "/tempo/api/metrics/",
            "/api/traces?",
            "/api/v3/traces?",
            "/api/dependencies",
        ];
        let (expected, said) = match refused.iter().any(|route| path.starts_with(route)) {
            true => (503, body.to_string()),
            false => (200, warnings.join(" ")),
        };
        assert_eq!(status, expected, "{path}: {body}");
        assert!(said.contains(reason), "{path}: {said}");
    }
}

#[simulated]
async fn every_node_answers_as_a_single_collector_does_through_a_join_and_a_kill() {
    let (shop, single) = (Shop::new(), Collector::start().await);
    let mut cluster = CollectorCluster::create(4, SHORT_WINDOWS, "copies = 2\n");
    (0..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    shop.send(&cluster, Some(&single)).await;
    let traces = [shop.searches(), lookups()].concat();
    let all = [traces.clone(), statistics()].concat();

    // The reference has something to say, so that equal answers mean something.
    let found = single.json("/api/quorate/search?limit=500").unwrap();
    assert_eq!(
        found["traces"].as_array().unwrap().len() as u128,
        2 * ORDERS
    );
    let job = single
        .json(&format!("/api/quorate/traces/{}", hex(JOBS + 41)))
        .unwrap();
    assert!(job["rootCauses"].to_string().contains(&hex(41)), "{job}");
    for node in 0..3 {
        assert_same(&cluster.nodes[node], &single, chance::share(&all, node, 3)).await;
    }

    // A node joins. The others keep outdated copies of the slots that move to it.
    cluster.launch(3);
    cluster
        .until("the fourth node is known", |it| it["nodes"][3].is_object())
        .await;
    assert_same(&cluster.nodes[0], &single, chance::share(&all, 0, 2)).await;
    cluster.settled().await;
    assert_same(&cluster.nodes[3], &single, chance::share(&all, 1, 2)).await;

    // The first of these queries runs into the dead node.
    let dead = format!("node {} has counted", cluster.id(1));
    cluster.nodes[1].kill();
    for (turn, node) in [0, 2].into_iter().enumerate() {
        assert_same(
            &cluster.nodes[node],
            &single,
            chance::share(&traces, turn, 2),
        )
        .await;
    }
    assert_partial(&cluster.nodes[3], &statistics(), &dead);
}

#[simulated]
async fn answers_say_what_is_missing_while_the_only_copy_is_unreachable() {
    let (shop, cluster) = (Shop::new(), CollectorCluster::start(3, 1).await);
    shop.send(&cluster, None).await;
    let (asked, absent) = (&cluster.nodes[0], cluster.id(2));

    // A paused process leaves calls without an answer, as a host that is cut off does.
    cluster.nodes[2].signal(Signal::STOP);
    assert_partial(
        asked,
        &shop.searches(),
        &format!("Node {absent} did not answer"),
    );
    assert_partial(asked, &statistics(), &format!("node {absent} has counted"));
    let path = |route: &str, trace| format!("{route}/{}", hex(trace));
    let own = |trace| ask(&asked.query, &path("/api/quorate/traces", trace));
    let missing: Vec<u128> = (1..=ORDERS)
        .filter(|trace| own(*trace).status != 200)
        .collect();
    assert!((5..40).contains(&missing.len()), "{missing:?}");
    for route in [
        "/api/quorate/traces",
        "/api/traces",
        "/api/v3/traces",
        "/tempo/api/traces",
        "/tempo/api/v2/traces",
    ] {
        for trace in &missing {
            assert_eq!(
                ask(&asked.query, &path(route, *trace)).status,
                503,
                "{route}"
            );
        }
    }

    // The cause of a failed job is in its order, which cannot be read.
    let failed = missing.iter().filter(|trace| **trace > ORDERS / 2);
    let job = failed
        .map(|order| own(JOBS + order))
        .find(|job| job.status == 200);
    let job = job.expect("some job is on another node than its order");
    assert!(job.warnings.join(" ").contains("linked trace"), "{job:?}");

    cluster.nodes[2].signal(Signal::CONT);
    cluster.settled().await;
    eventually("all traces can be read again", || async {
        let is_whole = |it: Answer| it.status == 200 && it.warnings.is_empty();
        missing
            .iter()
            .all(|trace| is_whole(own(*trace)))
            .then_some(())
    })
    .await;
}

#[simulated]
async fn open_traces_are_found_at_any_node_and_survive_their_owner() {
    let patient = "[assembly]\nquiet = \"100ms\"\ndeadline = \"10min\"\n";
    let mut cluster = CollectorCluster::with(3, patient, "copies = 2\n").await;
    let orphans = (1..=30).map(|trace| span(trace, 2, 1)).collect();
    cluster.send(0, &request("cart", orphans)).await;
    let is_open_at = |node: &Collector, trace| {
        let answer = ask(&node.query, &format!("/api/quorate/traces/{}", hex(trace)));
        assert_ne!(answer.status, 404, "trace {trace} was acknowledged");
        answer.status == 200 && answer.body[0]["phase"] != "sealed"
    };
    let listed_at = |node: &Collector| {
        let found = node.json("/api/quorate/search?verdict=open").unwrap();
        found["traces"].as_array().unwrap().len()
    };
    for node in [1, 2] {
        let asked = &cluster.nodes[node];
        until("all traces are open", || {
            (1..=30).all(|trace| is_open_at(asked, trace))
        })
        .await;
        until("all open traces are listed", || listed_at(asked) == 30).await;
        cluster.nodes[0].kill();
    }
}

#[simulated]
async fn nodes_that_are_busy_with_queries_still_answer_each_other() {
    let cluster = CollectorCluster::start(3, 2).await;
    Shop::new().send(&cluster, None).await;
    // Twice as many clients for each node as it runs queries at once.
    let addresses = cluster.nodes.iter().map(|node| node.query.as_str());
    let answers: Vec<Answer> = std::thread::scope(|scope| {
        let clients = addresses.cycle().take(48).map(|address| {
            scope.spawn(move || [(); 2].map(|()| ask(address, "/api/quorate/search?limit=3")))
        });
        let clients: Vec<_> = clients.collect();
        clients
            .into_iter()
            .flat_map(|client| client.join().unwrap())
            .collect()
    });
    // Nodes that wait for each other would fail most of the queries.
    for answer in &answers {
        assert!(
            answer.status == 200 && answer.warnings.is_empty(),
            "{answer:?}"
        );
        assert_eq!(answer.body, answers[0].body);
    }
}
