//! The summary of a trace does not depend on how the trace was divided.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use prost::Message;
use quorate_collector::Settings;
use quorate_collector::internals::{Pipeline, round};
use quorate_trace::wire::{Batch, Limits};
use quorate_trace::{TraceId, Verdict};
use quorate_trace_store::{Severity, Summary};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tempfile::TempDir;

use super::requests::pipeline_with;

const KEEP_ERRORS: &str =
    r#"[{"name": "errors", "type": "status_code", "status_codes": ["ERROR"]}]"#;

/// A span. Its depth gives its service and its name, and a parent of 0 is none.
#[derive(Clone, Copy, Default)]
struct Step {
    id: u64,
    parent: u64,
    depth: u64,
    has_failed: bool,
    has_ended: bool,
    filler_bytes: usize,
}

impl Step {
    fn root() -> Step {
        Step {
            id: 1,
            has_ended: true,
            ..Step::default()
        }
    }

    fn child(self, id: u64) -> Step {
        Step {
            id,
            parent: self.id,
            depth: self.depth + 1,
            ..Step::root()
        }
    }

    /// Steps of one depth take equally long, so that none is unusually slow.
    fn encode(&self, trace: u128) -> ResourceSpans {
        let start = 1_700_000_000_000_000_000 + self.depth * 10_000 + self.id;
        let span = Span {
            trace_id: trace.to_be_bytes().to_vec(),
            span_id: self.id.to_be_bytes().to_vec(),
            parent_span_id: self.parent.to_be_bytes()[..8 * usize::from(self.parent > 0)].to_vec(),
            name: format!("step{}", self.depth),
            trace_state: "x".repeat(self.filler_bytes),
            start_time_unix_nano: start,
            end_time_unix_nano: u64::from(self.has_ended)
                * (start + 1_000_000 - self.depth * 20_000),
            status: self.has_failed.then(|| Status {
                code: 2,
                ..Status::default()
            }),
            ..Span::default()
        };
        let service = KeyValue {
            key: "service.name".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue(format!("service{}", self.depth % 3))),
            }),
            ..KeyValue::default()
        };
        ResourceSpans {
            resource: Some(Resource {
                attributes: vec![service],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }
    }
}

/// A collector without ports, which seals each request before it takes the next.
struct Node {
    pipeline: Arc<Pipeline>,
    policies: &'static str,
    dir: TempDir,
    requests: u64,
}

impl Node {
    fn start(dir: TempDir, policies: &'static str) -> Node {
        let mut config = Settings::default();
        config.data.dir = dir.path().to_owned();
        config.assembly.quiet = Duration::from_millis(1);
        config.assembly.deadline = Duration::from_millis(1);
        config.sampling.policy = serde_json::from_str(policies).unwrap();
        Node {
            pipeline: pipeline_with(config),
            policies,
            dir,
            requests: 0,
        }
    }

    fn restart(self) -> Node {
        drop(self.pipeline);
        Node::start(self.dir, self.policies)
    }

    fn seal(&mut self, trace: u128, steps: &[Step]) -> Summary {
        let resource_spans = steps.iter().map(|step| step.encode(trace)).collect();
        let message = TracesData { resource_spans }.encode_to_vec();
        let (pipeline, batch) = (&self.pipeline, Batch::scan(message.into(), &Limits::NONE));
        let lane = pipeline.assembly.local(&pipeline.log);
        self.requests += 1;
        pipeline.assemble(
            &lane,
            batch.unwrap(),
            lane.positions.ticket(self.requests, 0),
        );
        while pipeline.assembly.figures(pipeline.now()).spans > 0 {
            round(pipeline).unwrap();
        }
        let stored = pipeline.store.get_part(id(trace), 0).unwrap();
        stored.unwrap().summary
    }
}

fn id(trace: u128) -> TraceId {
    TraceId::new(trace.to_be_bytes()).unwrap()
}

/// A tree in some order of arrival. Some trees lack their root or another span, and some have failures or a span that
/// was also exported at its start.
fn random_trace(random: &mut StdRng) -> Vec<Step> {
    let size = [3, 60, 990, 1_400, 2_400][random.random_range(0..5)];
    let mut steps = vec![Step::root()];
    for id in 2..=size {
        let parent = steps[random.random_range(0..steps.len().min(20))];
        steps.push(parent.child(id));
    }
    for _ in 0..random.random_range(0..4) {
        let among = [steps.len(), steps.len().min(20)][random.random_range(0..2)];
        steps[random.random_range(0..among)].has_failed = true;
    }
    if random.random_bool(0.3) {
        steps.remove(random.random_range(0..3));
    }
    if random.random_bool(0.3) {
        steps.push(Step {
            has_ended: false,
            has_failed: false,
            ..steps[steps.len() - 1]
        });
    }
    match random.random_range(0..3) {
        0 => steps.reverse(),
        1 => steps.shuffle(random),
        _ => {}
    }
    steps
}

fn random_pieces<'s>(random: &mut StdRng, steps: &'s [Step]) -> Vec<&'s [Step]> {
    let mut cuts = vec![0, steps.len() - 1, steps.len()];
    cuts.extend((0..random.random_range(1..5)).map(|_| random.random_range(0..steps.len())));
    cuts.sort_unstable();
    cuts.dedup();
    cuts.windows(2).map(|cut| &steps[cut[0]..cut[1]]).collect()
}

/// The summary without the parts that follow the order of arrival.
fn comparable(mut summary: Summary) -> (Summary, Option<(String, String)>) {
    let top = summary
        .services
        .first()
        .filter(|_| summary.completeness.roots == 0);
    let top = top.map(|top| (top.service.clone(), top.operations[0].0.clone()));
    (summary.trace_id, summary.revision) = (id(1), 0);
    summary.services.sort_by_key(|it| it.service.clone());
    for service in &mut summary.services {
        service.operations.sort();
    }
    (summary, top)
}

#[test]
fn a_trace_has_the_same_summary_at_once_and_in_pieces() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let mut large_parts = 0;
    for policies in ["[]", KEEP_ERRORS] {
        let mut node = Node::start(TempDir::new().unwrap(), policies);
        for seed in 1..=40 {
            let mut random = StdRng::seed_from_u64(seed);
            let steps = random_trace(&mut random);
            let (divided, undivided) = (u128::from(2 * seed), u128::from(2 * seed + 1));
            let pieces = random_pieces(&mut random, &steps);
            let mut last = None;
            for piece in &pieces {
                last = Some(node.seal(divided, piece));
                if random.random_bool(0.1) {
                    // The log may still have spans that are sealed.
                    node = node.restart();
                    assert_eq!(Some(node.seal(divided, piece)), last, "seed {seed}");
                }
            }

            // Sampling keeps the pieces from the first failure on.
            let has_failure = |piece: &&[Step]| piece.iter().any(|step| step.has_failed);
            let first_kept = pieces.iter().position(has_failure);
            let first_kept = first_kept.filter(|_| policies == KEEP_ERRORS).unwrap_or(0);
            let kept = pieces[first_kept..].concat();
            let mut expected = node.seal(undivided, &kept);
            let dropped = steps.len() - kept.len();
            if dropped > 0 {
                expected.completeness.verdict = Verdict::Incomplete;
                large_parts += usize::from(steps.len() > 1_000);
            }
            let mut last = last.unwrap();
            if expected.decision.is_kept() {
                let counted = node.pipeline.store.dropped_spans(id(divided)).unwrap();
                assert_eq!(counted as usize, dropped, "seed {seed}");
            } else if steps.iter().any(|step| !step.has_ended) {
                // Without its spans, the two exports of one span cannot be matched.
                last.spans -= u32::from(last.spans > expected.spans);
            }
            if steps.len() > 1_000 && last.root_cause.is_some() {
                // A large trace keeps the cause from an earlier piece, which can have counted other attempts.
                last.root_cause = expected.root_cause.clone().or(last.root_cause);
            }
            assert_eq!(
                comparable(last),
                comparable(expected),
                "seed {seed}, {policies}"
            );
        }
    }
    assert!(
        large_parts >= 3,
        "only {large_parts} large traces lost spans"
    );
}

#[test]
fn a_late_root_is_joined_to_the_children_of_a_large_trace() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    // The second trace is larger than the excerpt that is analysed.
    for (filler_bytes, calls) in [(0, 1_100..=1_100), (5_000, 700..=1_000)] {
        let mut node = Node::start(TempDir::new().unwrap(), "[]");
        let child = |id| Step {
            has_failed: id == 1_050,
            filler_bytes,
            ..Step::root().child(id)
        };
        let alone = node.seal(1, &Vec::from_iter((2..=1_101).map(child)));
        assert_eq!(alone.severity(), Some(Severity::Critical));
        let joined = node.seal(1, &[Step::root()]);
        assert_eq!(joined.severity(), Some(Severity::Warning));
        assert_eq!(
            (joined.spans, joined.errors, joined.faults.len()),
            (1_101, 1, 1)
        );
        let links = node.pipeline.service_graph.links(0, u64::MAX);
        assert!(calls.contains(&links[0].call_count), "{links:?}");
    }
}

#[test]
fn only_a_collector_that_runs_alone_counts_its_stored_traces() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let mut node = Node::start(TempDir::new().unwrap(), "[]");
    node.seal(1, &[Step::root(), Step::root().child(2)]);
    let Node { pipeline, dir, .. } = node.restart();
    assert_eq!(pipeline.service_graph.links(0, u64::MAX)[0].call_count, 1);
    drop(pipeline);
    let mut config: Settings = toml::from_str("[cluster]\npeer = \"127.0.0.1:7401\"").unwrap();
    config.data.dir = dir.path().to_owned();
    assert_eq!(pipeline_with(config).service_graph.links(0, u64::MAX), []);
}
