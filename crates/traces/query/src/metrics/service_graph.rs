//! The service graph: edges between services, from the spans of whole traces.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;

use ahash::AHashMap;
use parking_lot::Mutex;
use quorate_trace::wire::Span;
use serde::Serialize;

use super::calls::{Call, Seen, calls, calls_of_amended};
use super::histogram::Histogram;
use super::saved::{SavedEdge, SavedServiceGraph};
use super::{Label, OTHER, bounded};

/// The number of hours for which calls are counted separately, so that a window can be queried.
const HOURS: usize = 48;
const HOUR_NS: u64 = 3_600_000_000_000;

/// Calls between services, with errors and durations.
///
/// A call is a span whose parent is a span of another service, or a client or producer span without
/// children whose attributes name what it calls (a database, say).
///
/// [Saved](ServiceGraph::saved) counts appear in the report and the links again once they are restored. The Prometheus
/// counters reset at a restart.
pub struct ServiceGraph {
    state: Mutex<State>,
    edges_max: usize,
}

#[derive(Default)]
struct State {
    /// By caller and callee; a look-up needs no owned key.
    callers: AHashMap<Box<str>, AHashMap<Box<str>, usize>>,
    edges: Vec<Edge>,
    /// Kinds of what makes no spans of its own.
    peers: Peers,
}

type Peers = AHashMap<Box<str>, &'static str>;

#[derive(Clone, Default)]
struct Edge {
    /// Since the start of the process.
    counts: Counts,
    /// Before the start of the process.
    before: Option<Counts>,
    /// Hour since 1970 and calls in it, ascending.
    hours: VecDeque<(u64, u64)>,
}

#[derive(Clone, Default)]
struct Counts {
    calls: u64,
    errors: u64,
    /// As the caller sees them.
    durations: Histogram,
    /// As the callee sees them.
    served: Histogram,
}

/// Services and the calls between them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServiceGraphReport {
    /// All callers and callees.
    pub nodes: Vec<GraphNode>,
    /// One edge for each pair of caller and callee.
    pub edges: Vec<GraphEdge>,
}

/// A service, or a database, queue or host that a service calls.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GraphNode {
    /// The node's name.
    pub service: String,
    /// `service`; or `database`, `queue` or `host` for a callee that emits no spans.
    pub kind: &'static str,
    /// Incoming calls.
    pub calls: u64,
    /// Incoming calls that failed.
    pub errors: u64,
}

/// Calls of one service by another.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GraphEdge {
    /// The calling service.
    pub caller: String,
    /// The called service, database, queue or host.
    pub callee: String,
    /// Calls, those before the last start of the process included.
    pub calls: u64,
    /// Calls with an error status on either side.
    pub errors: u64,
    /// Median call duration in milliseconds, as the caller sees it.
    pub p50_ms: f64,
    /// 95th percentile of the call duration, in milliseconds.
    pub p95_ms: f64,
    /// 99th percentile of the call duration, in milliseconds.
    pub p99_ms: f64,
}

/// Calls between two services within a time window: Jaeger's dependency link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Link {
    /// The calling service.
    pub parent: String,
    /// The called service, database, queue or host.
    pub child: String,
    /// Number of calls.
    pub call_count: u64,
}

impl Default for ServiceGraph {
    /// A graph of at most 5 000 edges: about 9 MB when full, and as much again for restored counts.
    fn default() -> Self {
        ServiceGraph::new(5_000)
    }
}

impl ServiceGraph {
    /// A graph of at most `edges_max` edges. Calls on further edges are counted as from [`OTHER`] to [`OTHER`].
    pub fn new(edges_max: usize) -> Self {
        ServiceGraph {
            state: Mutex::default(),
            edges_max,
        }
    }

    /// Number of edges: distinct pairs of caller and callee.
    pub fn edges_count(&self) -> usize {
        self.state.lock().edges.len()
    }

    /// Counts the calls among the spans of one trace; `now_ns`, since 1970, says in which hour.
    pub fn observe(&self, spans: &[Span<'_>], now_ns: u64) {
        let calls = calls(spans);
        if !calls.is_empty() {
            let mut state = self.state.lock();
            for call in &calls {
                state.count(call, now_ns / HOUR_NS, self.edges_max);
            }
        }
    }

    /// Counts the calls that `new` spans add to a trace of which the `earlier` ones were counted.
    pub fn observe_amended(&self, new: &[Span<'_>], earlier: &[Span<'_>], now_ns: u64) {
        let calls = calls_of_amended(new, earlier);
        let mut state = self.state.lock();
        for Seen { call, earlier } in &calls {
            match earlier {
                Some(earlier) => state.correct(call, earlier),
                None => state.count(call, now_ns / HOUR_NS, self.edges_max),
            }
        }
    }

    /// A snapshot of all counts, to be [restored](ServiceGraph::restore) after a restart.
    pub fn saved(&self) -> SavedServiceGraph {
        let (edges, peers) = self.edges();
        let edges = edges.into_iter().map(|(caller, callee, edge)| {
            let counts = edge.all();
            SavedEdge {
                peer: peers.get(&*callee).map(|kind| (*kind).to_owned()),
                caller,
                callee,
                calls: counts.calls,
                errors: counts.errors,
                durations: counts.durations,
                served: counts.served,
                hours: edge.hours,
            }
        });
        SavedServiceGraph {
            edges: edges.collect(),
        }
    }

    /// Restores the counts of an earlier process. Call this before any trace is observed.
    pub fn restore(&self, saved: SavedServiceGraph) {
        let mut state = self.state.lock();
        for saved in saved.edges.into_iter().take(self.edges_max) {
            let peer = saved.peer();
            let (caller, callee) = (bounded(&saved.caller), bounded(&saved.callee));
            let found = state.find(caller, callee);
            let at = found.unwrap_or_else(|| state.add(caller, callee, peer));
            let edge = &mut state.edges[at];
            edge.hours = saved.hours;
            edge.before = Some(Counts {
                calls: saved.calls,
                errors: saved.errors,
                durations: saved.durations,
                served: saved.served,
            });
        }
    }

    /// All nodes and edges, sorted by name.
    pub fn report(&self) -> ServiceGraphReport {
        let (edges, peers) = self.edges();
        let edges = edges.into_iter();
        let edges: Vec<(String, String, Counts)> = edges
            .map(|(caller, callee, edge)| (caller, callee, edge.all()))
            .collect();
        let mut nodes: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (caller, callee, edge) in &edges {
            nodes.entry(caller).or_default();
            let (calls, errors) = nodes.entry(callee).or_default();
            *calls += edge.calls;
            *errors += edge.errors;
        }
        let node = |(service, (calls, errors)): (&str, (u64, u64))| GraphNode {
            service: service.to_owned(),
            kind: peers.get(service).copied().unwrap_or("service"),
            calls,
            errors,
        };
        let nodes = nodes.into_iter().map(node).collect();
        let edge = |(caller, callee, edge): (String, String, Counts)| GraphEdge {
            caller,
            callee,
            calls: edge.calls,
            errors: edge.errors,
            p50_ms: edge.durations.quantile_ms(0.5),
            p95_ms: edge.durations.quantile_ms(0.95),
            p99_ms: edge.durations.quantile_ms(0.99),
        };
        ServiceGraphReport {
            nodes,
            edges: edges.into_iter().map(edge).collect(),
        }
    }

    /// Calls counted from `from_ns` to `to_ns` (nanoseconds since 1970), widened to whole hours. Each edge keeps its
    /// last 48 hours with calls.
    pub fn links(&self, from_ns: u64, to_ns: u64) -> Vec<Link> {
        let hours = from_ns / HOUR_NS..=to_ns / HOUR_NS;
        let link = |(parent, child, edge): (String, String, Edge)| Link {
            parent,
            child,
            call_count: edge
                .hours
                .iter()
                .filter(|(hour, _)| hours.contains(hour))
                .map(|(_, calls)| calls)
                .sum(),
        };
        let links = self.edges().0.into_iter().map(link);
        links.filter(|link| link.call_count > 0).collect()
    }

    /// All metrics in Prometheus's text format: `traces_service_graph_request_total`, `…_request_failed_total` and the
    /// histograms `…_request_client_seconds` and `…_request_server_seconds`, of which Grafana's service graph reads the
    /// second.
    pub fn prometheus(&self) -> String {
        let labelled: Vec<_> = self
            .edges()
            .0
            .into_iter()
            .filter(|(_, _, edge)| edge.counts.calls > 0)
            .map(|(caller, callee, edge)| {
                let labels = format!(
                    "client=\"{}\",server=\"{}\"",
                    Label(&caller),
                    Label(&callee)
                );
                (labels, edge.counts)
            })
            .collect();
        let name = "traces_service_graph_request";
        let mut out = format!(
            "# HELP {name}_total Calls between services since the start of the process\n\
             # TYPE {name}_total counter\n"
        );
        for (labels, edge) in &labelled {
            // Writing to a String cannot fail.
            let _ = writeln!(out, "{name}_total{{{labels}}} {}", edge.calls);
        }
        let _ = writeln!(
            out,
            "# HELP {name}_failed_total Failed calls between services"
        );
        let _ = writeln!(out, "# TYPE {name}_failed_total counter");
        for (labels, edge) in &labelled {
            let _ = writeln!(out, "{name}_failed_total{{{labels}}} {}", edge.errors);
        }
        for side in ["client", "server"] {
            let name = format!("{name}_{side}_seconds");
            let _ = writeln!(out, "# HELP {name} Duration of calls at the {side}");
            let _ = writeln!(out, "# TYPE {name} histogram");
            for (labels, edge) in &labelled {
                let durations = match side {
                    "client" => &edge.durations,
                    _ => &edge.served,
                };
                let _ = durations.render(&mut out, &name, labels);
            }
        }
        out
    }

    /// A copy in order of the names, so that nothing is sorted or rendered under the lock.
    fn edges(&self) -> (Vec<(String, String, Edge)>, Peers) {
        let state = self.state.lock();
        let mut edges = Vec::with_capacity(state.edges.len());
        for (caller, callees) in &state.callers {
            for (callee, at) in callees {
                edges.push((
                    caller.to_string(),
                    callee.to_string(),
                    state.edges[*at].clone(),
                ));
            }
        }
        let peers = state.peers.clone();
        drop(state);
        edges.sort_by(|a, b| (&a.0, &a.1).cmp(&(&b.0, &b.1)));
        (edges, peers)
    }
}

impl Edge {
    /// Since it was first seen.
    fn all(&self) -> Counts {
        let mut all = self.counts.clone();
        if let Some(before) = &self.before {
            all.calls += before.calls;
            all.errors += before.errors;
            all.durations.add(&before.durations);
            all.served.add(&before.served);
        }
        all
    }
}

impl Counts {
    /// Counts what is known of the duration of a call.
    fn record(&mut self, duration: Option<u64>, served: Option<u64>) {
        if let Some(duration) = duration {
            self.durations.record(duration);
        }
        if let Some(served) = served {
            self.served.record(served);
        }
    }
}

impl State {
    fn count(&mut self, call: &Call<'_>, hour: u64, edges_max: usize) {
        let (caller, callee) = (bounded(call.caller), bounded(call.callee));
        let at = match self.find(caller, callee) {
            Some(at) => at,
            None if self.edges.len() < edges_max => self.add(caller, callee, call.peer),
            None => {
                let found = self.find(OTHER, OTHER);
                found.unwrap_or_else(|| self.add(OTHER, OTHER, None))
            }
        };
        let edge = &mut self.edges[at];
        edge.counts.calls += 1;
        edge.counts.errors += u64::from(call.is_error);
        edge.counts.record(call.duration, call.served);
        match edge.hours.back_mut() {
            Some((latest, calls)) if *latest >= hour => *calls += 1,
            _ => {
                if edge.hours.len() == HOURS {
                    edge.hours.pop_front();
                }
                edge.hours.push_back((hour, 1));
            }
        }
    }

    /// Adds what is known of a call since it was counted: that it failed, or how long it took.
    fn correct(&mut self, call: &Call<'_>, earlier: &Call<'_>) {
        let found = self.find(bounded(call.caller), bounded(call.callee));
        let Some(edge) = found.map(|at| &mut self.edges[at].counts) else {
            return;
        };
        edge.errors += u64::from(call.is_error && !earlier.is_error);
        edge.record(
            call.duration.filter(|_| earlier.duration.is_none()),
            call.served.filter(|_| earlier.served.is_none()),
        );
    }

    fn find(&self, caller: &str, callee: &str) -> Option<usize> {
        self.callers.get(caller)?.get(callee).copied()
    }

    fn add(&mut self, caller: &str, callee: &str, peer: Option<&'static str>) -> usize {
        let callees = self.callers.entry(caller.into()).or_default();
        callees.insert(callee.into(), self.edges.len());
        self.edges.push(Edge::default());
        match peer {
            Some(kind) => {
                self.peers.entry(callee.into()).or_insert(kind);
            }
            // It has spans after all.
            None => {
                self.peers.remove(callee);
            }
        }
        self.edges.len() - 1
    }
}
