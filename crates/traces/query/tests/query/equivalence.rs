//! Property: the engine's answers equal those of a plain scan of the [model](crate::model), over random traces and queries.
//!
//! Each query is asked of one collector and of a cluster of three, in which every trace has two copies. The stores are
//! partly indexed, some traces have a second revision, and some are still open.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use axum::Router;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_trace::TraceId;
use serde_json::{Value as Json, json};

use crate::double::START;
use crate::model::{self, MS, Spans, Trace, Value};
use crate::nodes::{self, Cluster, Node, fragment, router_of, scan};

const TRACES: usize = 72;
const STEP_MS: u64 = 5_000;

struct World {
    /// Newest first.
    traces: Vec<Trace>,
    routers: [Router; 2],
    runtime: tokio::runtime::Runtime,
}

static WORLD: LazyLock<World> = LazyLock::new(World::new);

/// `EQUIVALENCE_SEED` chooses other traces and queries, and `PROPTEST_CASES` more of them.
fn runner(cases: u32) -> TestRunner {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u32>().unwrap())
    };
    let seed = number("EQUIVALENCE_SEED")
        .unwrap_or(1)
        .to_le_bytes()
        .repeat(8);
    let config = Config {
        cases: number("PROPTEST_CASES").unwrap_or(cases),
        failure_persistence: None,
        max_shrink_iters: 200,
        ..Config::default()
    };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &seed))
}

fn assigned(trace: TraceId) -> usize {
    usize::from(trace.bytes()[3]) % 3
}

impl World {
    fn new() -> World {
        let traces = prop::collection::vec(model::trace(), TRACES);
        let mut traces = traces.new_tree(&mut runner(1)).unwrap().current();
        // The last node is the single collector.
        let mut nodes: Vec<_> = (0..4).map(|_| Node::new()).collect();
        let mut amendments = vec![Vec::new(); 4];
        for (round, traces) in traces.chunks(12).enumerate() {
            let mut fragments = std::mem::replace(&mut amendments, vec![Vec::new(); 4]);
            for (number, trace) in traces.iter().enumerate() {
                let batch = scan(trace.otlp());
                let spans: Vec<_> = batch.spans().collect();
                let owner = assigned(spans[0].trace_id);
                if number == 0 {
                    nodes[owner].add_open(trace.otlp());
                    nodes[3].add_open(trace.otlp());
                    continue;
                }
                let is_amended = number % 3 == 0 && spans.len() > 1 && round < 5;
                let first = if is_amended {
                    spans.len() / 2
                } else {
                    spans.len()
                };
                for at in [owner, (owner + 1) % 3, 3] {
                    fragments[at].push(fragment(&spans[..first], 0, 1));
                    amendments[at].extend(is_amended.then(|| fragment(&spans, first, 2)));
                }
            }
            for (node, fragments) in nodes.iter().zip(fragments) {
                node.put(&fragments);
                if round < 5 {
                    node.index();
                }
            }
        }
        traces.sort_by_key(|trace| Reverse((trace.start_ms(), trace.id)));
        let single = router_of(nodes.pop().unwrap());
        let cluster = Cluster {
            nodes,
            assignment: assigned,
            unreachable: None,
        };
        World {
            traces,
            routers: [single, cluster.router(Default::default())],
            runtime: tokio::runtime::Runtime::new().unwrap(),
        }
    }

    /// The answers of the single collector and of the cluster.
    fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> [Json; 2] {
        let ask = |router| self.runtime.block_on(nodes::json(router, path, parameters));
        self.routers.each_ref().map(ask)
    }
}

/// `full` if `QUORATE_TEST_SCALE` is above 1, as in `.ci/release`, and otherwise `usual`.
pub(crate) fn scaled<T>(usual: T, full: T) -> T {
    let is_full = std::env::var("QUORATE_TEST_SCALE").is_ok_and(|scale| scale != "1");
    if is_full { full } else { usual }
}

/// Checks a property, which returns whether its query matched anything. Many queries must.
fn check<S: Strategy>(cases: u32, strategy: S, property: impl Fn(S::Value) -> bool) {
    let (all, matched) = (Cell::new(0), Cell::new(0));
    let result = runner(cases).run(&strategy, |value| {
        all.set(all.get() + 1);
        matched.set(matched.get() + u32::from(property(value)));
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    assert!(
        scaled(4, 2) * matched.get() > all.get(),
        "{matched:?} of {all:?}"
    );
}

/// A time range in milliseconds, in whole steps.
fn range() -> impl Strategy<Value = (u64, u64)> {
    (0..4u64, 1..8u64).prop_map(|(first, count)| (first * STEP_MS, (first + count) * STEP_MS))
}

fn seconds(ms: u64) -> String {
    ((START / MS + ms) / 1_000).to_string()
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().unwrap().iter()
}

fn overlapping((start, end): (u64, u64)) -> impl Iterator<Item = &'static Trace> {
    let traces = WORLD.traces.iter();
    traces.filter(move |trace| trace.start_ms() <= end && trace.end_ms() >= start)
}

#[test]
fn traceql_searches_equal_a_plain_scan() {
    let inputs = (model::spans(), range(), select(&[1, 5, 100][..]));
    check(scaled(50, 250), inputs, |(spans, range, limit)| {
        let hits = overlapping(range).map(|trace| (trace.id, spans.select(trace)));
        let expected: Vec<_> = hits
            .filter(|(_, found)| !found.is_empty())
            .take(limit)
            .collect();
        let (q, start, end) = (spans.text(), seconds(range.0), seconds(range.1));
        let limit = limit.to_string();
        let parameters = [
            ("q", &*q),
            ("start", &start),
            ("end", &end),
            ("limit", &limit),
            ("spss", "0"),
        ];
        for answer in WORLD.ask("/tempo/api/search", &parameters) {
            let number = |id: &Json| u128::from_str_radix(id.as_str().unwrap(), 16).unwrap();
            let found = items(&answer["traces"]).map(|trace| {
                let spans = items(&trace["spanSet"]["spans"]);
                let mut spans: Vec<_> = spans
                    .map(|span| number(&span["spanID"]) as usize - 1)
                    .collect();
                spans.sort_unstable();
                (number(&trace["traceID"]), spans)
            });
            assert_eq!(found.collect::<Vec<_>>(), expected, "{q}");
            assert_eq!(answer["metrics"]["totalJobs"], 1);
        }
        !expected.is_empty()
    });
}

#[test]
fn the_same_search_finds_the_same_traces_through_every_api() {
    let tag = (select(model::KEYS), select(model::TEXTS));
    let inputs = (
        select(model::SERVICES),
        select(model::NAMES),
        prop::option::of(tag),
    );
    check(scaled(7, 25), inputs, |(service, name, tag)| {
        let fits = |span: &model::Span| {
            let has = |(key, text): (&str, &str)| {
                let mut attributes = span.attributes.iter().flatten();
                attributes.any(|(name, value)| {
                    *name == key && value.texts().iter().any(|one| one == text)
                })
            };
            span.service == service && span.name == name && tag.is_none_or(has)
        };
        let expected = WORLD
            .traces
            .iter()
            .filter(|trace| trace.spans.iter().any(fits));
        let expected: Vec<_> = expected
            .map(|trace| json!(format!("{:032x}", trace.id)))
            .collect();
        let pair = tag.map_or(String::new(), |(key, text)| format!("{key}={text}"));
        let object = json!(BTreeMap::from_iter(tag)).to_string();
        let logfmt = format!("service.name={service} name={name} {pair}");
        let in_any_scope = tag.map_or("true".to_owned(), |(key, text)| {
            format!("span.{key} = {text:?} || resource.{key} = {text:?} || event.{key} = {text:?}")
        });
        let q = format!(
            "{{ ({in_any_scope}) && resource.service.name = {service:?} && name = {name:?} }}"
        );
        let (own, limit) = (
            [("service", service), ("operation", name)],
            ("limit", "100"),
        );
        let v3 = [
            ("query.serviceName", service),
            ("query.operationName", name),
        ];
        for (path, parameters, list, id) in [
            (
                "/api/quorate/search",
                vec![own[0], own[1], ("tag", &pair), limit],
                "traces",
                "traceId",
            ),
            (
                "/api/quorate/search",
                vec![("q", &q), limit],
                "traces",
                "traceId",
            ),
            (
                "/api/traces",
                vec![own[0], own[1], ("tags", &object)],
                "data",
                "traceID",
            ),
            (
                "/api/v3/trace-summaries",
                vec![v3[0], v3[1], ("query.attributes", &object)],
                "summaries",
                "traceId",
            ),
            (
                "/tempo/api/search",
                vec![("tags", &logfmt), limit],
                "traces",
                "traceID",
            ),
            (
                "/tempo/api/search",
                vec![("q", &q), limit],
                "traces",
                "traceID",
            ),
        ] {
            for answer in WORLD.ask(path, &parameters) {
                let found: Vec<_> = items(&answer[list])
                    .map(|trace| trace[id].clone())
                    .collect();
                assert_eq!(found, expected, "{path} {parameters:?}");
            }
        }
        !expected.is_empty()
    });
}

#[test]
fn filtered_tag_values_equal_a_plain_scan() {
    let fields = select(&["name", "rootServiceName", "kind", "span.a", ".b", "event.a"][..]);
    check(
        scaled(20, 60),
        (fields, model::filter(), range()),
        |(field, filter, range)| {
            // Without a filter, the store may add values of neighbouring traces.
            let q = format!("{{ ({}) && duration >= 0 }}", filter.text());
            let mut expected = BTreeSet::new();
            for trace in overlapping(range) {
                let spans = (0..trace.spans.len()).filter(|at| filter.holds(trace, *at));
                expected.extend(
                    spans
                        .filter_map(|at| trace.field(at, field))
                        .flat_map(|one| one.texts()),
                );
            }
            let (start, end) = (seconds(range.0), seconds(range.1));
            let path = format!("/tempo/api/search/tag/{field}/values");
            for answer in WORLD.ask(&path, &[("q", &q), ("start", &start), ("end", &end)]) {
                assert_eq!(answer["tagValues"], json!(expected), "{field} {q}");
            }
            !expected.is_empty()
        },
    );
}

/// Samples by the texts of their labels and the end of their interval. Samples of zero are left out.
type Samples = BTreeMap<(Vec<String>, u64), f64>;

fn samples(answer: &Json) -> Samples {
    assert!(answer["status"].is_null(), "{answer}");
    let mut samples = Samples::new();
    for series in items(&answer["series"]) {
        let labels = items(&series["labels"]).filter(|label| label["key"] != "__name__");
        let labels =
            labels.map(
                |label| match label["value"].as_object().unwrap().values().next() {
                    Some(Json::String(text)) => text.clone(),
                    Some(Json::Number(number)) => format!("{:.9}", number.as_f64().unwrap()),
                    other => other.unwrap().to_string(),
                },
            );
        let labels: Vec<_> = labels.collect();
        for sample in items(&series["samples"]).filter(|sample| sample["value"] != 0.0) {
            let end_ms = sample["timestampMs"]
                .as_str()
                .unwrap()
                .parse::<u64>()
                .unwrap();
            let key = (labels.clone(), end_ms - START / MS);
            assert_eq!(samples.insert(key, sample["value"].as_f64().unwrap()), None);
        }
    }
    samples
}

/// The smallest power of two that is not below a value, or zero.
fn bucket(value: f64) -> f64 {
    if value > 0.0 {
        value.log2().ceil().exp2()
    } else {
        0.0
    }
}

/// A function's result for values with weights. A quantile is the exact value at its rank.
fn aggregate(function: &str, mut values: Vec<(f64, f64)>) -> f64 {
    values.sort_by(|one, other| one.0.total_cmp(&other.0));
    let count: f64 = values.iter().map(|(_, weight)| weight).sum();
    let sum: f64 = values.iter().map(|(value, weight)| value * weight).sum();
    match function {
        "rate" => count * 1_000.0 / STEP_MS as f64,
        "count_over_time" | "histogram_over_time" => count,
        "min_over_time" => values[0].0,
        "max_over_time" => values[values.len() - 1].0,
        "sum_over_time" => sum,
        "avg_over_time" => sum / count,
        _ => {
            let copies = values
                .iter()
                .flat_map(|(value, weight)| vec![*value; *weight as usize]);
            Vec::from_iter(copies)[(count * 0.75).ceil() as usize - 1]
        }
    }
}

#[derive(Clone, Debug)]
struct Metric {
    spans: Spans,
    function: &'static str,
    field: &'static str,
    by: Vec<&'static str>,
    extrapolate: bool,
}

impl Metric {
    fn text(&self) -> String {
        let arguments = match self.function {
            "rate" | "count_over_time" => String::new(),
            "quantile_over_time" => format!("{}, 0.75", self.field),
            _ => self.field.to_owned(),
        };
        let by = match self.by.is_empty() {
            true => String::new(),
            false => format!("by ({})", self.by.join(", ")),
        };
        let (spans, function, extrapolate) = (self.spans.text(), self.function, self.extrapolate);
        format!("{spans} | {function}({arguments}) {by} with(extrapolate={extrapolate})")
    }

    fn expected(&self, (start, end): (u64, u64)) -> Samples {
        let unit = if self.field == "duration" { 1e9 } else { 1.0 };
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for trace in &WORLD.traces {
            for at in self.spans.select(trace) {
                let span = &trace.spans[at];
                let value = match (self.function, trace.field(at, self.field)) {
                    ("rate" | "count_over_time", _) => 0.0,
                    (_, Some(Value::Number(value))) => value,
                    _ => continue,
                };
                let label = |field: &&str| trace.field(at, field).unwrap().texts().concat();
                let mut labels: Vec<_> = self.by.iter().map(label).collect();
                match self.function {
                    "histogram_over_time" => labels.push(format!("{:.9}", bucket(value) / unit)),
                    "quantile_over_time" => labels.push("0.750000000".to_owned()),
                    _ => {}
                }
                if start < span.start_ms && span.start_ms <= end {
                    let weight = if self.extrapolate && span.is_sampled {
                        4.0
                    } else {
                        1.0
                    };
                    let key = (labels, span.start_ms.next_multiple_of(STEP_MS));
                    groups.entry(key).or_default().push((value / unit, weight));
                }
            }
        }
        let groups = groups.into_iter();
        let samples = groups.map(|(key, values)| (key, aggregate(self.function, values)));
        samples.filter(|(_, value)| *value != 0.0).collect()
    }
}

#[test]
fn metrics_equal_a_plain_scan() {
    const FUNCTIONS: &[&str] = &[
        "rate",
        "count_over_time",
        "min_over_time",
        "max_over_time",
        "sum_over_time",
        "avg_over_time",
        "histogram_over_time",
        "quantile_over_time",
    ];
    let by = prop::sample::subsequence(&["resource.service.name", "status", "rootName"][..], 0..3);
    let field = select(&["duration", "duration", "span.a"][..]);
    let metric = (model::spans(), select(FUNCTIONS), field, by, any::<bool>());
    let metric = metric.prop_map(|(spans, function, field, by, extrapolate)| Metric {
        spans,
        function,
        field,
        by,
        extrapolate,
    });
    check(scaled(50, 200), (metric, range()), |(metric, range)| {
        let (q, start, end) = (metric.text(), seconds(range.0), seconds(range.1));
        let parameters = [("q", &*q), ("start", &start), ("end", &end), ("step", "5s")];
        let [single, cluster] = WORLD.ask("/tempo/api/metrics/query_range", &parameters);
        let expected = metric.expected(range);
        let unit = if metric.field == "duration" { 1e9 } else { 1.0 };
        for found in [samples(&single), samples(&cluster)] {
            assert!(
                found.keys().eq(expected.keys()),
                "{q}\n{found:?}\n{expected:?}"
            );
            for (found, exact) in found.values().zip(expected.values()) {
                let is_right = match metric.function {
                    // The estimate is in the bucket of the exact value.
                    "quantile_over_time" => {
                        let unit = unit * exact.signum();
                        bucket(found * unit * 0.999_999) == bucket(exact * unit)
                    }
                    _ => (found - exact).abs() < 1e-9,
                };
                assert!(is_right, "{q}: {found}, not {exact}");
            }
        }
        let exemplars = |answer: &Json| {
            let all = items(&answer["series"]).flat_map(|series| series["exemplars"].as_array());
            Vec::from_iter(all.flatten().map(|exemplar| exemplar["labels"].clone()))
        };
        assert_eq!(exemplars(&single), exemplars(&cluster), "{q}");
        !expected.is_empty()
    });
}

#[test]
fn quantiles_lie_between_the_least_and_the_greatest_value() {
    let ask = |function: &str| {
        let q = format!("{{}} | {function} by (resource.service.name)");
        let (start, end) = (START / 1_000_000_000 - 60, START / 1_000_000_000 + 600);
        let (start, end) = (start.to_string(), end.to_string());
        let parameters = [("q", &*q), ("start", &start), ("end", &end), ("step", "5s")];
        let answers = WORLD.ask("/tempo/api/metrics/query_range", &parameters);
        answers.map(|answer| {
            let samples = items(&answer["series"]).flat_map(|series| items(&series["samples"]));
            Vec::from_iter(samples.map(|sample| sample["value"].as_f64().unwrap_or(0.0)))
        })
    };
    let [least, _] = ask("min_over_time(duration)");
    let [greatest, _] = ask("max_over_time(duration)");
    assert!(!least.is_empty());
    // The repeated query reads the cache.
    for part in [0.0, 0.99, 0.99] {
        for found in ask(&format!("quantile_over_time(duration, {part})")) {
            for ((found, least), greatest) in found.iter().zip(&least).zip(&greatest) {
                assert!(
                    least <= found && found <= greatest,
                    "{least} {found} {greatest}"
                );
            }
            assert_eq!(found.len(), least.len());
        }
    }
}

#[test]
fn comparisons_equal_a_plain_scan() {
    check(
        scaled(7, 20),
        (model::filter(), model::filter()),
        |(filter, selection)| {
            let mut expected = Samples::new();
            for trace in &WORLD.traces {
                let spans = trace.spans.iter().enumerate();
                for (at, span) in
                    spans.filter(|(at, span)| span.start_ms > 0 && filter.holds(trace, *at))
                {
                    let side = if selection.holds(trace, at) {
                        "selection"
                    } else {
                        "baseline"
                    };
                    for labels in [[side, span.service], [&format!("{side}_total"), "nil"]] {
                        *expected
                            .entry((labels.map(str::to_owned).to_vec(), 50_000))
                            .or_default() += 1.0;
                    }
                }
            }
            let q = format!(
                "{{ {} }} | compare({{ {} }})",
                filter.text(),
                selection.text()
            );
            let parameters = [
                ("q", &*q),
                ("start", &seconds(0)),
                ("end", &seconds(50_000)),
                ("step", "50s"),
            ];
            for mut answer in WORLD.ask("/tempo/api/metrics/query_range", &parameters) {
                let series = answer["series"].as_array_mut().unwrap();
                series.retain(|series| series["labels"][1]["key"] == "resource.service.name");
                assert_eq!(samples(&answer), expected, "{q}");
            }
            !expected.is_empty()
        },
    );
}
