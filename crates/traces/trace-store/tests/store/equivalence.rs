//! A property test: indexed searches and metrics agree with a plain scan of everything that was put.
//!
//! Each seed makes a history of puts, amendments, sampling decisions, restarts, partial indexing and removals of the index.
//! Set `QUORATE_SEEDS` to run more seeds than the default.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use quorate_analysis::{Faults, Parent, SpanIndex, times};
use quorate_trace::wire::{Batch, Limits, Span, Value};
use quorate_trace::{Completeness, TraceId};
use quorate_trace_store::{
    Condition, EmbeddedStore, FaultSummary, Fragment, Next, Query, Retention, Scan, Scopes,
    Summary, Test, Text, TraceStore, is_shown_as,
};

use crate::random::{Dice, KEYS, SEVERITIES, VERDICTS};
use crate::storing::dropped;
use crate::support::{build_index, remove_index, trace_id};

/// Starts a new partition every few puts, and removes nothing.
const RETENTION: Retention = Retention {
    max_age: Duration::from_secs(1 << 30),
    max_bytes: 400_000,
};

/// A trace as the test put it.
struct Expected {
    /// The summary of the highest revision.
    summary: Summary,
    is_kept: bool,
    /// The spans of the kept revisions, in the order of their puts.
    batch: Batch,
    /// A revision that is sealed and will be put after a later one.
    delayed: Option<Fragment>,
    revisions: u32,
}

impl Expected {
    /// The spans without unfinished copies, each with whether it is a root.
    fn spans(&self) -> Vec<(Span<'_>, bool)> {
        let spans: Vec<_> = self.batch.spans().collect();
        let index = SpanIndex::new(&spans);
        let counted = (0..).zip(&spans).filter(|(at, _)| index.contains(*at));
        counted
            .map(|(at, span)| (*span, index.parent(&spans, at) == Parent::Root))
            .collect()
    }
}

fn parse(parts: &[&[u8]]) -> Batch {
    Batch::scan(parts.concat().into(), &Limits::default()).unwrap()
}

#[derive(Default)]
struct Model(BTreeMap<TraceId, Expected>);

impl Model {
    /// Makes the next revision of a trace, and returns the fragments to put.
    fn revise(&mut self, number: u64, dice: &mut Dice) -> Vec<Fragment> {
        let trace = trace_id(number);
        let before = self.0.remove(&trace);
        let revision =
            before.as_ref().map_or(0, |before| before.revisions) + dice.pick(&[1, 1, 1, 1, 1, 2]);
        let (stored, delayed) = before.map_or((Bytes::new(), None), |before| {
            (before.batch.body().clone(), before.delayed)
        });
        let late = delayed
            .as_ref()
            .map_or(Bytes::new(), |late| late.spans.clone());
        let mut fragment = seal(number, revision, &[&stored, &late], dice);
        if dice.one_in(12) {
            fragment = dropped(fragment);
        }
        let mut expected = Expected {
            summary: fragment.summary.clone(),
            is_kept: fragment.decision.is_kept(),
            batch: parse(&[&stored, &fragment.spans, &late]),
            delayed: None,
            revisions: revision,
        };
        // The next revision is sealed now, and put after the one that follows it.
        if delayed.is_none() && dice.one_in(25) {
            expected.revisions += 1;
            expected.delayed = Some(seal(number, revision + 1, &[expected.batch.body()], dice));
        }
        self.0.insert(trace, expected);
        [fragment].into_iter().chain(delayed).collect()
    }

    fn kept(&self) -> impl Iterator<Item = &Expected> {
        self.0.values().filter(|trace| trace.is_kept)
    }
}

/// A fragment of new spans, with a summary that includes the `earlier` spans.
fn seal(number: u64, revision: u32, earlier: &[&[u8]], dice: &mut Dice) -> Fragment {
    let resource_spans = (0..=dice.below(3)).map(|_| dice.span(number)).collect();
    let new = parse(&[&TracesData { resource_spans }.encode_to_vec()]);
    let whole = parse(&[&earlier.concat(), new.body()]);
    let spans: Vec<_> = whole.spans().collect();
    let completeness = Completeness {
        verdict: dice.pick(&VERDICTS),
        spans: spans.len() as u32,
        roots: 1,
        missing: Vec::new(),
        missing_count: 0,
    };
    let mut summary = Summary::of_open(
        trace_id(number),
        &spans,
        completeness.clone(),
        &Faults::default(),
        0,
    );
    summary.revision = revision;
    summary.faults = dice.some(1, |dice| FaultSummary {
        kind: String::new(),
        severity: dice.pick(&SEVERITIES),
        service: String::new(),
        operation: String::new(),
        message: String::new(),
    });
    Fragment {
        trace_id: summary.trace_id,
        revision,
        completeness,
        decision: summary.decision.clone(),
        summary,
        ids: new.spans().map(|span| (span.key(), span.parent)).collect(),
        spans: new.body().clone(),
    }
}

fn attributes<'a>(span: &Span<'a>) -> Vec<(Scopes, &'a str, Value<'a>)> {
    let mut all = Vec::new();
    let mut add = |scope, found: &mut dyn Iterator<Item = (&'a str, Value<'a>)>| {
        all.extend(found.map(|(key, value)| (scope, key, value)));
    };
    add(Scopes::SPAN, &mut span.attributes());
    add(Scopes::RESOURCE, &mut span.resource_attributes());
    add(Scopes::INSTRUMENTATION, &mut span.scope_attributes());
    add(Scopes::EVENT, &mut span.events().flat_map(|e| e.attributes));
    add(Scopes::LINK, &mut span.links().flat_map(|l| l.attributes));
    let fields = [
        ("otel.scope.name", span.scope().0),
        ("otel.status_description", span.status_message()),
        ("w3c.tracestate", span.trace_state()),
    ];
    let fields = span.events().map(|e| ("event", e.name)).chain(fields);
    let fields = fields.filter(|(_, text)| !text.is_empty());
    add(
        Scopes::FIELD,
        &mut fields.map(|(key, text)| (key, Value::String(text))),
    );
    all
}

fn scalars(value: Value<'_>) -> Vec<Value<'_>> {
    match value {
        Value::Array(elements) => elements.flat_map(scalars).collect(),
        value => Vec::from_iter(value.to_text().map(|_| value)),
    }
}

fn passes(value: Value<'_>, test: &Test) -> bool {
    match test {
        Test::Text(Text::Equals(text)) => is_shown_as(&value, text),
        Test::Text(text) => scalars(value)
            .iter()
            .any(|one| text.accepts(&one.to_text().unwrap())),
        Test::Number(range) => scalars(value).iter().any(|one| match one {
            Value::Int(number) => range.contains(&(*number as f64)),
            Value::Double(number) => range.contains(number),
            _ => false,
        }),
        _ => true,
    }
}

/// The exact meaning of a condition.
fn meets(condition: &Condition, summary: &Summary, spans: &[(Span<'_>, bool)]) -> bool {
    let any = |test: &dyn Fn(&Span<'_>) -> bool| spans.iter().any(|(span, _)| test(span));
    match condition {
        Condition::True => true,
        Condition::All(all) => all.iter().all(|one| meets(one, summary, spans)),
        Condition::Any(all) => all.iter().any(|one| meets(one, summary, spans)),
        Condition::OneSpan(all) => spans
            .chunks(1)
            .any(|span| all.iter().all(|one| meets(one, summary, span))),
        Condition::Service(text) => any(&|span| text.accepts(span.service)),
        Condition::Name(text) => any(&|span| text.accepts(span.name)),
        Condition::Kind(kind) => any(&|span| span.kind == *kind),
        Condition::Status(status) => any(&|span| span.status == *status),
        Condition::IsRoot => spans.iter().any(|(_, is_root)| *is_root),
        Condition::Duration(range) => any(&|span| range.contains(&span.duration())),
        Condition::Attribute { scopes, key, test } => any(&|span| {
            let mut all = attributes(span).into_iter();
            all.any(|(scope, name, value)| {
                scope.intersects(*scopes) && name == key && passes(value, test)
            })
        }),
        Condition::TraceId(trace) => *trace == summary.trace_id,
        Condition::RootService(text) => text.accepts(&summary.root_service),
        Condition::RootName(text) => text.accepts(&summary.root_name),
        Condition::TraceDuration(range) => range.contains(&summary.duration_ns),
        Condition::Verdict(verdict) => *verdict == summary.completeness.verdict,
        Condition::MinSeverity(min) => summary.severity() >= Some(*min),
        Condition::HasError(wanted) => *wanted == (summary.errors > 0),
        other => panic!("the test does not know {other:?}"),
    }
}

/// The number of traces that met the conditions, that did not and were skipped, and that did not and were visited.
#[derive(Debug, Default)]
struct Tally {
    matching: usize,
    skipped: usize,
    false_positives: usize,
}

fn check_scan(store: &EmbeddedStore, model: &Model, scan: &Scan<'_>, tally: &mut Tally) {
    let mut visited = BTreeMap::new();
    let scanned = store.scan_traces(scan, &mut |candidate| {
        let found = (candidate.summary().clone(), candidate.spans()?);
        assert!(visited.insert(found.0.trace_id, found).is_none(), "twice");
        Ok(Next::Continue)
    });
    assert_eq!(scanned.unwrap().partial, None);
    let mut measured = BTreeMap::new();
    let scanned = store.scan_columns(scan, &mut |columns| {
        let counted: usize = columns.traces.iter().map(|trace| trace.spans.len()).sum();
        assert_eq!(counted, columns.class.len());
        for trace in &columns.traces {
            let spans = trace.spans.clone().map(|at| {
                let class = columns.classes[columns.class[at] as usize].clone();
                let times = (columns.start_ns[at], columns.duration_ns[at]);
                (
                    class.service,
                    class.name,
                    class.kind,
                    class.status,
                    class.is_root,
                    class.weight,
                    times,
                )
            });
            let root = columns.roots[trace.root as usize].clone();
            let found = (
                root,
                trace.start_ns,
                trace.duration_ns,
                spans.collect::<Vec<_>>(),
            );
            assert!(measured.insert(trace.trace_id, found).is_none(), "twice");
        }
        Next::Continue
    });
    assert_eq!(scanned.unwrap().partial, None);

    for expected in model.kept() {
        let (summary, spans) = (&expected.summary, expected.spans());
        let (trace, start_ns, duration_ns) =
            (summary.trace_id, summary.start_ns, summary.duration_ns);
        let is_in_time = start_ns <= scan.end_ns && start_ns + duration_ns >= scan.start_ns;
        if !is_in_time || scan.filter.is_some_and(|filter| !filter(trace)) {
            continue;
        }
        let (visit, measure) = (visited.remove(&trace), measured.remove(&trace));
        if meets(&scan.condition, summary, &spans) {
            assert!(
                visit.is_some() && measure.is_some(),
                "{scan:?} misses {summary:?}"
            );
            tally.matching += 1;
        } else {
            tally.skipped += usize::from(visit.is_none());
            tally.false_positives += usize::from(visit.is_some());
        }
        if let Some((found, bytes)) = visit {
            assert_eq!((&found, &bytes), (summary, expected.batch.body()));
        }
        if let Some(found) = measure {
            let spans = spans.iter().map(|(span, is_root)| {
                let times = (times::begin(span), span.duration());
                (
                    span.service.to_owned(),
                    span.name.to_owned(),
                    span.kind,
                    span.status,
                    *is_root,
                    span.adjusted_count(),
                    times,
                )
            });
            let root = (summary.root_service.clone(), summary.root_name.clone());
            assert_eq!(found, (root, start_ns, duration_ns, spans.collect()));
        }
    }
    assert!(
        visited.is_empty() && measured.is_empty(),
        "{scan:?} finds dropped or excluded traces"
    );
}

fn check_search(store: &EmbeddedStore, model: &Model, query: &Query) {
    for of_spans in [false, true] {
        let matches = |trace: &&Expected| {
            let summary = &trace.summary;
            let fits = |(span, _): &(Span<'_>, bool)| {
                query.fits_span(span)
                    && (!of_spans || query.fits_times(times::begin(span), span.duration()))
            };
            (of_spans || query.fits_times(summary.start_ns, summary.duration_ns))
                && query
                    .verdict
                    .is_none_or(|v| v == summary.completeness.verdict)
                && query
                    .has_error
                    .is_none_or(|has| has == (summary.errors > 0))
                && summary.severity() >= query.min_severity
                && trace.spans().iter().any(fits)
        };
        let expected = model.kept().filter(matches);
        let mut expected: Vec<_> = expected.map(|trace| trace.summary.clone()).collect();
        expected.sort_by_key(|summary| Reverse((summary.start_ns, summary.trace_id)));
        expected.truncate(query.limit);
        let found = match of_spans {
            true => store.search_spans(query).unwrap(),
            false => store.search(query).unwrap(),
        };
        assert!(found.complete);
        assert_eq!(found.summaries, expected, "{query:?}");
    }
}

fn check_tags(store: &EmbeddedStore, model: &Model, scopes: Scopes, key: &str) {
    let (mut keys, mut values) = (BTreeSet::new(), BTreeSet::new());
    let scanned = store.scan_keys(&Scan::default(), &mut |scope, key| {
        keys.insert((scope, key.to_owned()));
        Next::Continue
    });
    assert_eq!(scanned.unwrap().partial, None);
    let scanned = store.scan_values(&Scan::default(), scopes, key, &mut |value| {
        values.insert(format!("{value:?}"));
        Next::Continue
    });
    assert_eq!(scanned.unwrap().partial, None);
    // The values of a trace that was dropped later may still be listed.
    let mut unexplained = values.clone();
    for trace in model.0.values() {
        for (scope, name, value) in trace.batch.spans().flat_map(|span| attributes(&span)) {
            assert!(!trace.is_kept || keys.contains(&(scope, name.to_owned())));
            if name == key && scope.intersects(scopes) {
                for value in scalars(value).iter().map(|value| format!("{value:?}")) {
                    assert!(!trace.is_kept || values.contains(&value), "{value}");
                    unexplained.remove(&value);
                }
            }
        }
    }
    assert_eq!(unexplained, BTreeSet::new());
}

fn check(store: &EmbeddedStore, model: &Model, dice: &mut Dice, tally: &mut Tally) {
    for _ in 0..12 {
        let half = |trace: TraceId| trace.bytes()[0] < 128;
        let mut scan = Scan::default();
        scan.condition = dice.condition(2, model.0.len() as u64);
        if dice.one_in(3) {
            scan.start_ns = dice.time();
            scan.end_ns = scan.start_ns + dice.time();
        }
        if dice.one_in(4) {
            scan.filter = Some(&half);
        }
        check_scan(store, model, &scan, tally);
    }
    for _ in 0..5 {
        check_search(store, model, &dice.query());
    }
    check_tags(store, model, dice.scopes(), dice.pick(&KEYS));
}

fn run(seed: u64, tally: &mut Tally) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = EmbeddedStore::open(dir.path()).unwrap();
    let (mut dice, mut model) = (Dice(seed), Model::default());
    for step in 1..=40 {
        let mut fragments = Vec::new();
        for _ in 0..=dice.below(6) {
            let known = model.0.len() as u64;
            // Trace 0 gets enough revisions for them to be merged.
            let any = dice.below(known + 1);
            let number = dice.pick(&[0, any, any, known, known, known]);
            fragments.extend(model.revise(number, &mut dice));
        }
        store.put(&fragments).unwrap();
        match dice.below(12) {
            0 => assert_eq!(store.expire(&RETENTION).unwrap().traces, 0),
            1 => {
                store.build_index(Instant::now()).unwrap();
            }
            action @ 2..=5 => {
                drop(store);
                if action == 2 && dice.one_in(3) {
                    remove_index(dir.path());
                }
                store = EmbeddedStore::open(dir.path()).unwrap();
                if action > 3 {
                    build_index(&store);
                }
            }
            _ => {}
        }
        if step % 10 == 0 {
            check(&store, &model, &mut dice, tally);
        }
    }
}

#[test]
fn indexed_scans_and_searches_agree_with_a_plain_scan() {
    run_seeds(
        std::env::var("QUORATE_SEEDS").map_or(3, |seeds| seeds.parse().unwrap()),
        100,
    );
}

#[test]
#[ignore = "repeats the test above with more seeds"]
fn matrix_of_more_seeds() {
    run_seeds(8, 1000);
}

fn run_seeds(seeds: u64, matching_min: usize) {
    let mut tally = Tally::default();
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        run(seed, &mut tally);
    }
    // Conditions did match, and the index did skip most of the traces that do not.
    assert!(
        tally.matching > matching_min && tally.skipped > tally.false_positives,
        "{tally:?}"
    );
}
