//! A cluster grows, fails in every way and shrinks, while the Python SDK sends traces to it.
//!
//! The test runs in real time, for the SDK and to check the simulator's assumptions against the kernel's TCP.
//!
//! One round takes about two minutes. With `QUORATE_TEST_MINUTES`, rounds follow each other for that long:
//!
//! ```text
//! QUORATE_TEST_MINUTES=30 cargo test --release -p quorate-cli --test processes collector_cluster::chaos -- --ignored --nocapture
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_tests::chance;
use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::namespaces::Namespaces;
use quorate_tests::wait::until;
use quorate_trace_store::{EmbeddedStore, Summary, TraceStore};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::sleep;

const TRACES_PER_SECOND: &str = "40";

/// The rate limit keeps about half of the traces that the first policy does not. Its decisions depend on the time and
/// the node, so two owners that decide on the same trace would often disagree.
const SECTIONS: &str = r#"
[assembly]
quiet = "500ms"
deadline = "3s"
[[sampling.policy]]
name = "marked"
type = "string_attribute"
key = "keep"
values = ["yes"]
[[sampling.policy]]
name = "limited"
type = "rate_limiting"
spans_per_second = 12
"#;

/// The SDK's process. It is killed when this is dropped.
struct Load {
    process: Child,
    acknowledged: PathBuf,
    _dir: TempDir,
}

/// The acknowledged spans of a trace, and whether sampling must keep it.
#[derive(Default)]
struct Sent {
    spans: BTreeSet<String>,
    is_marked: bool,
}

impl Load {
    fn start(cluster: &CollectorCluster) -> Self {
        let dir = TempDir::new().unwrap();
        let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/sdk/python");
        let python = dir.path().join("bin/python");
        let run = |command: &mut Command| assert!(command.status().unwrap().success());
        run(Command::new("python3").args(["-m", "venv"]).arg(dir.path()));
        let install = ["-m", "pip", "install", "--quiet", "--requirement"];
        run(Command::new(&python)
            .args(install)
            .arg(sdk.join("requirements.txt")));
        let addresses = cluster
            .nodes
            .iter()
            .enumerate()
            .map(|(at, node)| match at % 2 {
                0 => format!("grpc://{}", node.grpc),
                _ => format!("http://{}", node.http),
            });
        let acknowledged = dir.path().join("acknowledged");
        let process = Command::new(python)
            .arg(sdk.join("cluster_load.py"))
            .arg(TRACES_PER_SECOND)
            .args(addresses)
            .envs([("no_proxy", "*"), ("no_grpc_proxy", "*")])
            .env_remove("http_proxy")
            .env_remove("https_proxy")
            .stdin(Stdio::piped())
            .stdout(File::create(&acknowledged).unwrap())
            .stderr(Stdio::null())
            .spawn();
        Load {
            process: process.unwrap(),
            acknowledged,
            _dir: dir,
        }
    }

    /// Waits until about a hundred more spans are acknowledged, so that every step happens under load.
    async fn continues(&self) {
        let bytes = || fs::metadata(&self.acknowledged).unwrap().len();
        let before = bytes();
        until("more spans are acknowledged", || bytes() > before + 5_000).await;
    }

    fn finish(mut self) -> BTreeMap<String, Sent> {
        drop(self.process.stdin.take());
        assert!(self.process.wait().unwrap().success());
        let mut traces = BTreeMap::<String, Sent>::new();
        for line in fs::read_to_string(&self.acknowledged).unwrap().lines() {
            let [trace, span, keep] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("the SDK's program printed {line:?}");
            };
            let sent = traces.entry(trace.to_owned()).or_default();
            sent.spans.insert(span.to_owned());
            sent.is_marked = keep == "yes";
        }
        traces
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // These fail only if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The revisions that any store has been seen to have, to compare those of other stores with.
#[derive(Default)]
struct Revisions {
    seen: BTreeMap<(String, u32), (Summary, BTreeSet<String>)>,
    comparisons: usize,
}

impl Revisions {
    /// Reads the store of a node that does not run. Returns the span ids of each trace, dropped ones included.
    fn compare(&mut self, data: &Path) -> BTreeMap<String, BTreeSet<String>> {
        let store = EmbeddedStore::open(&data.join("store")).unwrap();
        let (mut traces, mut next) = (BTreeSet::new(), Some(0));
        while let Some(from) = next {
            let page = store.changes(from..u64::MAX, &|_| true).unwrap();
            traces.extend(page.traces.into_iter().map(|(trace, _)| trace));
            next = page.next;
        }
        let mut stored = BTreeMap::new();
        for trace in traces {
            let fragments = store.copy(trace).unwrap().unwrap().fragments;
            let ids = fragments.iter().flat_map(|fragment| &fragment.ids);
            let ids: Vec<String> = ids.map(|(key, _)| key.id.to_string()).collect();
            let spans: BTreeSet<String> = ids.iter().cloned().collect();
            assert_eq!(spans.len(), ids.len(), "trace {trace} has a span twice");
            let summary = fragments.last().unwrap().summary.clone();
            let key = (trace.to_string(), summary.revision);
            let own = (summary, spans.clone());
            if let Some(other) = self.seen.insert(key, own.clone()) {
                assert_eq!(own, other, "one revision has two contents");
                self.comparisons += 1;
            }
            stored.insert(trace.to_string(), spans);
        }
        stored
    }
}

struct Run {
    cluster: CollectorCluster,
    load: Load,
    dice: StdRng,
    revisions: Revisions,
    begun: Instant,
}

impl Run {
    fn pick(&mut self, step: &str) -> usize {
        let node = *self.cluster.running().choose(&mut self.dice).unwrap();
        println!(
            "{:6.1} s  {step}: node {node}",
            self.begun.elapsed().as_secs_f64()
        );
        node
    }

    async fn pause(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.dice.random_range(0..most_ms))).await;
    }

    async fn round(&mut self) {
        let running = self.cluster.running();
        for node in (0..5).filter(|node| !running.contains(node)) {
            self.cluster.launch(node);
            self.load.continues().await;
        }
        self.cluster.settled().await;

        // The next kill may come during the hand-over of the previous one.
        for _ in 0..4 {
            let node = self.pick("kill -9");
            self.cluster.nodes[node].kill();
            self.pause(2_500).await;
            self.cluster.launch(node);
            self.pause(2_000).await;
        }
        self.cluster.settled().await;
        self.load.continues().await;

        let node = self.pick("partition");
        let other = (node + 1) % 5;
        let is_missed = |status: Value| {
            let mut nodes = status["nodes"].as_array().unwrap().iter();
            nodes.any(|node| node["ownedSlots"] == 0) && status["notReady"].is_null()
        };
        self.cluster.partition(node, true);
        until("the others take over", || {
            self.cluster.status(other).is_some_and(is_missed)
        })
        .await;
        self.load.continues().await;
        self.cluster.partition(node, false);

        println!(
            "{:6.1} s  rolling restart",
            self.begun.elapsed().as_secs_f64()
        );
        for node in 0..5 {
            self.cluster.stop(node).await;
            self.cluster.launch(node);
            self.cluster.nodes[node].ready().await;
        }
        self.cluster.settled().await;
        self.load.continues().await;

        let node = self.pick("deleted data directory");
        self.cluster.nodes[node].kill();
        self.revisions.compare(&self.cluster.nodes[node].data());
        self.cluster.lose_disk(node);
        self.cluster.launch(node);
        self.cluster.settled().await;

        for _ in 0..2 {
            let node = self.pick("removal");
            self.cluster.remove(node).await;
            self.load.continues().await;
        }
        self.cluster.settled().await;
    }
}

/// Checks that the nodes answer with each acknowledged span of the marked traces exactly once.
fn check_answers(cluster: &CollectorCluster, sent: &BTreeMap<String, Sent>) {
    let marked = sent.iter().filter(|(_, sent)| sent.is_marked);
    for ((trace, sent), node) in marked.zip(cluster.running().into_iter().cycle()) {
        let answer = cluster.nodes[node]
            .get(&format!("/api/traces/{trace}"))
            .unwrap();
        assert_eq!(answer.0, 200, "trace {trace}: {}", answer.1);
        let answer: Value = serde_json::from_str(&answer.1).unwrap();
        let spans = answer["data"][0]["spans"].as_array().unwrap().iter();
        let mut spans: Vec<&str> = spans.map(|span| span["spanID"].as_str().unwrap()).collect();
        spans.sort_unstable();
        assert_eq!(spans, Vec::from_iter(&sent.spans), "trace {trace}");
    }
}

#[tokio::test]
#[ignore = "needs PyPI"]
async fn no_acknowledged_span_is_lost_or_doubled_and_no_revision_is_decided_twice() {
    let network = Namespaces::create_many(5, "partitions (nodes are paused instead)");
    let mut cluster = CollectorCluster::create_in(5, SECTIONS, "copies = 2\n", network);
    (0..3).for_each(|node| cluster.launch(node));
    cluster.settled().await;
    let mut run = Run {
        load: Load::start(&cluster),
        cluster,
        dice: StdRng::seed_from_u64(chance::seed()),
        revisions: Revisions::default(),
        begun: Instant::now(),
    };
    run.load.continues().await;
    let mut rounds = 0;
    while rounds == 0 || run.begun.elapsed() < chance::duration() {
        run.round().await;
        rounds += 1;
    }
    let Run {
        mut cluster,
        load,
        mut revisions,
        ..
    } = run;
    let sent = load.finish();
    cluster.all_sealed().await;
    cluster.settled().await;
    check_answers(&cluster, &sent);

    let running = cluster.running();
    running.iter().for_each(|node| cluster.nodes[*node].kill());
    let stores = running
        .iter()
        .map(|node| revisions.compare(&cluster.nodes[*node].data()));
    let stores: Vec<_> = stores.collect();
    for (trace, sent) in &sent {
        let whole = stores
            .iter()
            .filter(|store| store.get(trace) == Some(&sent.spans));
        assert!(
            whole.count() >= 2,
            "trace {trace} has fewer than two whole copies"
        );
    }
    for node in &cluster.nodes {
        let log = node.log_text().unwrap();
        assert!(
            !log.contains("other spans than the stored one"),
            "two owners sealed one revision"
        );
    }

    let summaries = || revisions.seen.values().map(|(summary, _)| summary);
    let amended = summaries().filter(|summary| summary.revision > 1).count();
    let dropped = summaries()
        .filter(|summary| !summary.decision.is_kept())
        .count();
    let limited = summaries()
        .filter(|summary| summary.decision.policy() == "limited")
        .count();
    let spans: usize = sent.values().map(|sent| sent.spans.len()).sum();
    println!(
        "{rounds} rounds: {spans} spans of {} traces; {amended} amended, {dropped} dropped, {limited} decided by the rate \
         limit; {} revisions compared",
        sent.len(),
        revisions.comparisons
    );
    assert!(amended > 0 && dropped > 0 && limited > 0 && revisions.comparisons >= sent.len());
}
