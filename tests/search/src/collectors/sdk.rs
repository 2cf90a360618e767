//! The load of OpenTelemetry's Python SDK in a run in real time, and the comparison of the stores that it has filled.

use super::{Collectors, http};
use crate::deployment::Check;
use crate::world::{Node, World};
use quorate_tests::programs;
use quorate_trace_store::{EmbeddedStore, Summary, TraceStore};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const TRACES_PER_SECOND: &str = "40";

/// The rate limit keeps about half of the traces that are not marked. Its decisions depend on the time and the node, so two
/// owners that decide on the same trace would often disagree.
pub(super) const RATE_LIMIT: &str =
    "[[sampling.policy]]\nname = 'limited'\ntype = 'rate_limiting'\nspans_per_second = 12\n";

/// The span ids of each trace.
type Spans = BTreeMap<String, BTreeSet<String>>;

#[derive(Default)]
pub(super) struct Sdk {
    /// The SDK's process in this round.
    process: Option<Child>,
    acknowledged: Spans,
    /// The revisions that any store has been seen to have.
    revisions: BTreeMap<(String, u32), (Summary, BTreeSet<String>)>,
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../sdk/python")
        .join(name)
}

/// Installs the SDK in a run's temporary directory. The run itself cannot reach PyPI.
pub(crate) fn install_sdk(directory: &Path) {
    let run = |command: &mut Command| {
        let is_done = command.status().is_ok_and(|it| it.success());
        assert!(is_done, "{command:?} has failed");
    };
    run(programs::command("python3")
        .args(["-m", "venv"])
        .arg(directory));
    let mut pip = programs::command(directory.join("bin/pip"));
    run(pip
        .args(["install", "--quiet", "--requirement"])
        .arg(source("requirements.txt")));
}

fn output(world: &World) -> PathBuf {
    world.directory().join("acknowledged")
}

impl Collectors {
    /// Starts this round's load, unless it runs. Outboxes may lose spans, so there is none in AP mode.
    pub(super) fn start_sdk(&self) {
        let mut sdk = self.sdk.lock();
        if sdk.process.is_some() || self.settings.lock().is_ap {
            return;
        }
        let url = |node: Node| match node % 2 {
            0 => format!("grpc://{}", http::address(node, http::GRPC_PORT)),
            _ => format!("http://{}", http::address(node, http::INTAKE_PORT)),
        };
        let mut python = programs::command(std::env::temp_dir().join("bin/python"));
        python.arg(source("cluster_load.py")).arg(TRACES_PER_SECOND);
        python.args(self.world.nodes().into_iter().map(url));
        python.envs([("no_proxy", "*"), ("no_grpc_proxy", "*")]);
        python.env_remove("http_proxy").env_remove("https_proxy");
        python.stdout(File::create(output(self.world)).expect("the test's host has no faults"));
        let process = python.stdin(Stdio::piped()).stderr(Stdio::null()).spawn();
        sdk.process = Some(process.expect("the SDK is installed"));
    }

    /// Ends this round's load. The nodes must answer with each acknowledged span of the marked traces exactly once.
    pub(super) fn check_sdk(&self) {
        let Some(mut process) = self.sdk.lock().process.take() else {
            return;
        };
        assert!(
            process.wait().is_ok_and(|it| it.success()),
            "the SDK has failed"
        );
        let (mut sent, mut marked) = (Spans::new(), BTreeSet::new());
        let lines = fs::read_to_string(output(self.world)).expect("the file has been created");
        for line in lines.lines() {
            let [trace, span, keep] = Vec::from_iter(line.split(' '))[..] else {
                panic!("the SDK's program has printed {line:?}");
            };
            sent.entry(trace.to_owned())
                .or_default()
                .insert(span.to_owned());
            marked.extend((keep == "yes").then_some(trace));
        }
        for (trace, node) in marked
            .into_iter()
            .zip(self.world.nodes().into_iter().cycle())
        {
            self.world
                .eventually(Check::Durability, "a trace of the SDK is whole", || {
                    let answer = self.api.json(node, &format!("/api/traces/{trace}"))?;
                    let spans = answer["data"][0]["spans"].as_array().into_iter().flatten();
                    let mut spans =
                        Vec::from_iter(spans.filter_map(|span| span["spanID"].as_str()));
                    spans.sort_unstable();
                    let is_whole = spans.iter().eq(&sent[trace]);
                    is_whole
                        .then_some(())
                        .ok_or_else(|| format!("{trace} has {spans:?} of {:?}", sent[trace]))
                });
        }
        self.sdk.lock().acknowledged.extend(sent);
    }

    /// Reads the store of a stopped node, and compares its revisions with those of other stores. Dropped traces are included.
    pub(super) fn compare_store(&self, node: Node) -> Spans {
        let compare = || -> Result<Spans, Box<dyn Error>> {
            let store = EmbeddedStore::open(&self.world.data(node).join("store"))?;
            let (mut traces, mut next) = (BTreeSet::new(), Some(0));
            while let Some(from) = next {
                let page = store.changes(from..u64::MAX, &|_| true)?;
                traces.extend(page.traces.into_iter().map(|(trace, _)| trace));
                next = page.next;
            }
            let mut stored = Spans::new();
            for trace in traces {
                let fragments = store
                    .copy(trace)?
                    .ok_or("a listed trace is missing")?
                    .fragments;
                let ids = fragments.iter().flat_map(|fragment| &fragment.ids);
                let spans = BTreeSet::from_iter(ids.clone().map(|(key, _)| key.id.to_string()));
                let summary = fragments.last().ok_or("a trace is empty")?.summary.clone();
                let (key, own) = (
                    (trace.to_string(), summary.revision),
                    (summary, spans.clone()),
                );
                let other = self.sdk.lock().revisions.insert(key, own.clone());
                if ids.count() != spans.len() || other.as_ref().is_some_and(|it| *it != own) {
                    return Err(format!(
                        "a span is stored twice, or revisions differ: {own:?}, {other:?}"
                    )
                    .into());
                }
                stored.insert(trace.to_string(), spans);
            }
            Ok(stored)
        };
        let finding = |error| format!("in the store of {}, {error}", self.world.name(node));
        compare().unwrap_or_else(|error| self.world.fail(Check::History, &finding(error)))
    }

    /// Stops all nodes, and requires that each trace of the SDK has all its copies.
    pub(super) fn check_stores(&self) {
        let nodes = self.world.nodes();
        for &node in &nodes {
            self.world.wait_for("all traces are sealed", || {
                match self.metric(node, "quorate_open_spans")? {
                    0 => Ok(()),
                    count => Err(format!("{count} spans are open")),
                }
            });
        }
        self.world.wait_until_green();
        nodes
            .iter()
            .for_each(|it| self.world.stop(*it, Signal::KILL));
        let stores = Vec::from_iter(nodes.iter().map(|node| self.compare_store(*node)));
        let (sdk, copies) = (self.sdk.lock(), usize::from(self.settings.lock().copies));
        for (trace, spans) in &sdk.acknowledged {
            if stores
                .iter()
                .filter(|it| it.get(trace) == Some(spans))
                .count()
                < copies
            {
                self.world.fail(
                    Check::Durability,
                    &format!("{trace} has fewer than {copies} whole copies"),
                );
            }
        }
        let all = 0..self.world.state().machines.len();
        if all.into_iter().any(|it| {
            self.world
                .whole_log(it)
                .contains("other spans than the stored one")
        }) {
            self.world
                .fail(Check::History, "two owners have sealed one revision");
        }
        let has =
            |is_wanted: fn(&Summary) -> bool| sdk.revisions.values().any(|(it, _)| is_wanted(it));
        if !(has(|it| it.revision > 1)
            && has(|it| !it.decision.is_kept())
            && has(|it| it.decision.policy() == "limited"))
        {
            self.world
                .skip_check("no trace was amended, dropped or decided by the rate limit");
        }
    }
}
