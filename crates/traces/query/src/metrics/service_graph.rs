//! The service graph: edges between services, from the spans of whole traces.
//!
//! | a call is | edge |
//! |---|---|
//! | a span whose parent is in another service | from the parent's service |
//! | a client or producer span with at most internal spans below it | to the service, database, queue or host that its attributes name |
//! | a link of a consumer span, or a consumer span without parent and links | from the queue that the span names |
//! | a link of a consumer span that names no queue | from the producer's service, if this collector seals the two spans within about 8000 messages of each other |
//!
//! Late spans can [change a call](super::amendment) that was counted, which is then withdrawn. A Prometheus counter must
//! never fall, because that reads as a restart. So a call that was scraped stays in its series, and only the reports move it.

use std::time::Duration;

use ahash::{AHashMap, RandomState};
use parking_lot::Mutex;
use quorate_analysis::{LastUse, SpanIndex, quota};
use quorate_trace::wire::{Span, SpanKind};
use serde::Serialize;

use super::OVERFLOW_SHARE;
use super::amendment::changes;
use super::calls::{Call, Caller, Outcome, calls};
use super::counts::{Counts, HOUR_NS};
use super::links::Links;
use super::node::Node;
use super::saved::{Loss, SavedEdge, SavedServiceGraph};

/// Calls between services, with errors and durations.
///
/// A call is one of these:
///
/// - a span whose parent is a span of another service;
/// - a client or producer span with at most internal spans below it, whose attributes name what it calls (a database, for example);
/// - a message that a consumer span links to. It comes from the queue that the span names, or else from the producer's
///   service.
///
/// A sampled call counts with its [adjusted count](Span::adjusted_count). [Saved](ServiceGraph::saved) counts appear in
/// the report and the links again once they are restored. The Prometheus counters reset at a restart.
pub struct ServiceGraph {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    edges: Vec<Edge>,
    edges_max: usize,
    /// Positions of edges, by a keyed hash of their nodes, so that a look-up needs no owned key.
    positions: AHashMap<u64, usize>,
    hasher: RandomState,
    /// The number of edges that each service has.
    owners: AHashMap<Node<'static>, usize>,
    links: Links,
    /// Calls that the counters keep although they were withdrawn. As many late calls stay out of the counters.
    surplus: f64,
    loss: Option<Loss>,
    /// Whether no other graph is added to this one.
    is_alone: bool,
    changes: u64,
}

struct Edge {
    caller: Node<'static>,
    callee: Node<'static>,
    /// The counters as they were at the last scrape.
    scraped: Option<Counts>,
    /// The growth of the counters since then.
    fresh: Counts,
    /// Counts that the query APIs show and `/metrics` does not: those of earlier processes, and changes to scraped calls.
    uncounted: Option<Counts>,
    used: LastUse,
}

impl Edge {
    fn total(&self) -> Counts {
        let mut all = self.fresh.clone();
        let others = self.scraped.iter().chain(&self.uncounted);
        others.for_each(|counts| all.add(counts));
        all
    }

    /// Whether all calls were withdrawn before a scrape.
    fn is_empty(&self) -> bool {
        self.scraped.is_none() && self.uncounted.is_none() && self.fresh.is_zero()
    }

    fn count_in_reports(&mut self, outcome: Outcome, hour: u64) {
        self.used = LastUse::RECENT;
        self.uncounted.get_or_insert_default().count(outcome, hour);
    }

    /// Adds to the counters what has become known of a scraped call: that it failed, or how long it took.
    fn complete(&mut self, before: Outcome, now: Outcome) {
        let more = Outcome {
            weight: before.weight,
            is_error: now.is_error && !before.is_error,
            duration: now.duration.filter(|_| before.duration.is_none()),
            served: now.served.filter(|_| before.served.is_none()),
        };
        self.fresh.record(more);
        let uncounted = self.uncounted.get_or_insert_default();
        uncounted.record(more.negated());
    }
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
    /// The node's name. If several nodes have one name, it is qualified: `shop/cart` for a service in a namespace,
    /// `stock (postgresql)` or `0 (redis at carts)` for a database.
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
    /// The calling service, or the queue from which a consumer receives.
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
    /// A graph of at most 5 000 edges: about 15 MB when full, and as much again each for scraped and restored counts.
    fn default() -> Self {
        ServiceGraph::new(5_000)
    }
}

impl ServiceGraph {
    /// A graph of about `edges_max` edges, of which each service gets [a share](quota). A service's further peers are
    /// counted as [`OTHER`](super::OTHER), which can add a tenth to the number of edges.
    pub fn new(edges_max: usize) -> Self {
        ServiceGraph {
            state: Mutex::new(State {
                edges_max,
                ..State::default()
            }),
        }
    }

    /// Number of edges: distinct pairs of caller and callee.
    pub fn edges_count(&self) -> usize {
        self.state.lock().edges.len()
    }

    /// Declares that no other collector has counted the earlier spans of an amendment.
    #[doc(hidden)]
    pub fn set_alone(&self) {
        self.state.lock().is_alone = true;
    }

    /// A number that grows whenever a count changes.
    #[doc(hidden)]
    pub fn changes(&self) -> u64 {
        self.state.lock().changes
    }

    /// Counts the calls among the spans of one trace; `now_ns`, since 1970, says in which hour.
    pub fn observe(&self, spans: &[Span<'_>], now_ns: u64) {
        self.observe_indexed(spans, &SpanIndex::new(spans), now_ns);
    }

    /// Like [`ServiceGraph::observe`], for a caller that already has the index of the spans.
    #[doc(hidden)]
    pub fn observe_indexed(&self, spans: &[Span<'_>], index: &SpanIndex, now_ns: u64) {
        let calls = calls(spans, index);
        if !calls.is_empty() || spans.iter().any(is_producer) {
            let mut state = self.state.lock();
            state.note_producers(spans, now_ns / HOUR_NS);
            for call in &calls {
                state.count_call(call, now_ns / HOUR_NS);
            }
        }
    }

    /// Updates the calls of a trace that has got `new` spans. Its `earlier` ones were counted, perhaps by another collector.
    pub fn observe_amended(&self, new: &[Span<'_>], earlier: &[Span<'_>], now_ns: u64) {
        let (changes, hour) = (changes(new, earlier), now_ns / HOUR_NS);
        let mut state = self.state.lock();
        state.note_producers(new, hour);
        for change in &changes {
            match change {
                (Some(before), now) => state.replace(before, now.as_ref(), hour),
                (None, Some(call)) => state.count_late(call, hour),
                (None, None) => {}
            }
        }
    }

    /// A snapshot of all counts, to be [restored](ServiceGraph::restore) after a restart or
    /// [merged](SavedServiceGraph::merge) with those of other collectors.
    pub fn saved(&self) -> SavedServiceGraph {
        let mut saved = self.snapshot(|edge| edge.total());
        saved.edges.retain(|edge| !edge.counts.is_zero());
        saved
    }

    /// Restores the counts of an earlier process. Call this before any trace is observed.
    pub fn restore(&self, saved: SavedServiceGraph) {
        let mut state = self.state.lock();
        state.loss = saved.loss.or(state.loss);
        for saved in saved.edges {
            let edge = state.edge(&saved.caller, &saved.callee);
            edge.used = match edge.uncounted {
                Some(_) => edge.used.later(saved.used),
                None => saved.used,
            };
            edge.uncounted.get_or_insert_default().add(&saved.counts);
        }
    }

    /// Removes the edges that have had no call for `max_age`, and the producers and consumers of that age. See [`LastUse`].
    #[doc(hidden)]
    pub fn expire(&self, now_ns: u64, max_age: Duration) {
        let state = &mut *self.state.lock();
        state.links.expire(now_ns, max_age);
        (state.loss).take_if(|loss| !loss.noticed.survives(now_ns, max_age));
        let edges = &mut state.edges;
        edges.retain_mut(|edge| edge.used.survives(now_ns, max_age) && !edge.is_empty());
        if edges.len() < state.positions.len() {
            state.index_again();
        }
    }

    /// All nodes and edges, sorted by name.
    pub fn report(&self) -> ServiceGraphReport {
        self.saved().report()
    }

    /// Calls counted from `from_ns` to `to_ns` (nanoseconds since 1970), widened to whole hours. Each edge keeps its
    /// last 48 hours with calls.
    pub fn links(&self, from_ns: u64, to_ns: u64) -> Vec<Link> {
        self.saved().links(from_ns, to_ns)
    }

    /// All metrics in Prometheus's text format: `traces_service_graph_request_total`, `…_request_failed_total` and the
    /// histograms `…_request_client_seconds` and `…_request_server_seconds`, of which Grafana's service graph reads the
    /// second.
    pub fn prometheus(&self) -> String {
        let counters = self.snapshot(|edge| {
            if !edge.fresh.is_zero() {
                let fresh = std::mem::take(&mut edge.fresh);
                edge.scraped.get_or_insert_default().add(&fresh);
            }
            edge.scraped.clone().unwrap_or_default()
        });
        counters.prometheus()
    }

    /// Copies the edges, so that nothing is sorted or rendered under the lock.
    fn snapshot(&self, counts: impl Fn(&mut Edge) -> Counts) -> SavedServiceGraph {
        let mut state = self.state.lock();
        let edges = state.edges.iter_mut().filter(|edge| !edge.is_empty());
        let edges = edges.map(|edge| SavedEdge {
            counts: counts(edge),
            caller: edge.caller.clone(),
            callee: edge.callee.clone(),
            used: edge.used,
        });
        SavedServiceGraph {
            edges: edges.collect(),
            loss: state.loss,
        }
    }
}

fn is_producer(span: &Span<'_>) -> bool {
    span.kind == SpanKind::Producer
}

impl State {
    /// Remembers the producer spans, and counts the messages that consumers were waiting to attribute to them.
    fn note_producers(&mut self, spans: &[Span<'_>], hour: u64) {
        for span in spans.iter().filter(|span| is_producer(span)) {
            let producer = Node::service(span);
            let waiting = self
                .links
                .produced((span.trace_id, span.span_id), &producer);
            for (consumer, outcome) in waiting {
                self.count(&producer, &consumer, outcome, hour);
            }
        }
    }

    fn count_call(&mut self, call: &Call<'_>, hour: u64) {
        let (callee, outcome) = (&call.callee, call.outcome);
        match &call.caller {
            Caller::Known(caller) => self.count(caller, callee, outcome, hour),
            Caller::Linked(trace, span) => {
                if let Some(producer) = self.links.consumed((*trace, *span), callee, outcome) {
                    self.count(&producer, callee, outcome, hour);
                }
            }
        }
    }

    fn count(&mut self, caller: &Node<'_>, callee: &Node<'_>, outcome: Outcome, hour: u64) {
        let edge = self.edge(caller, callee);
        edge.used = LastUse::RECENT;
        edge.fresh.count(outcome, hour);
    }

    fn count_late(&mut self, call: &Call<'_>, hour: u64) {
        match &call.caller {
            Caller::Known(caller) if self.surplus >= call.outcome.weight => {
                self.surplus -= call.outcome.weight;
                let edge = self.edge(caller, &call.callee);
                edge.count_in_reports(call.outcome, hour);
            }
            _ => self.count_call(call, hour),
        }
    }

    /// Withdraws a call, and counts the form that it has `now`, if any.
    fn replace(&mut self, before: &Call<'_>, now: Option<&Call<'_>>, hour: u64) {
        // The edge of a message from another trace is not known, so the message stays as it was counted.
        let Caller::Known(caller) = &before.caller else {
            return;
        };
        if self.is_lost(caller, &before.callee) {
            now.into_iter().for_each(|now| self.count_call(now, hour));
            return;
        }
        let edge = self.edge(caller, &before.callee);
        if edge.fresh.try_withdraw(before.outcome, hour) {
            now.into_iter().for_each(|now| self.count_call(now, hour));
            return;
        }
        edge.count_in_reports(before.outcome.negated(), hour);
        let Some(now) = now else {
            self.surplus += before.outcome.weight;
            return;
        };
        edge.complete(before.outcome, now.outcome);
        if let Caller::Known(caller) = &now.caller {
            let edge = self.edge(caller, &now.callee);
            edge.count_in_reports(now.outcome, hour);
        }
    }

    /// Whether a crash has left no call between these nodes. A withdrawal would then cancel a later call.
    fn is_lost(&self, caller: &Node<'_>, callee: &Node<'_>) -> bool {
        let other = Node::other();
        let has_calls = |(caller, callee)| {
            let found = self.find(caller, callee);
            found.is_some_and(|at| self.edges[at].total().calls.rounded() > 0)
        };
        let places = [
            (caller, callee),
            (caller, &other),
            (&other, callee),
            (&other, &other),
        ];
        self.is_alone && self.loss.is_some() && !places.into_iter().any(has_calls)
    }

    /// The edge that counts calls from `caller` to `callee`.
    fn edge(&mut self, caller: &Node<'_>, callee: &Node<'_>) -> &mut Edge {
        self.changes += 1;
        let found = self.find(caller, callee);
        let at = found.unwrap_or_else(|| self.admit(caller, callee));
        &mut self.edges[at]
    }

    /// Adds an edge if its service has room for one, and otherwise finds the edge for the overflow.
    fn admit(&mut self, caller: &Node<'_>, callee: &Node<'_>) -> usize {
        let other = Node::other();
        // A consumer answers for the edges from its queues, which may have generated names.
        let (owner, overflow) = match caller.is_service() {
            true => (caller.to_static(), (caller, &other)),
            false => (callee.to_static(), (&other, callee)),
        };
        let own = self.owners.get(&owner).copied().unwrap_or(0);
        if quota::admits(own, self.edges.len(), self.edges_max) {
            self.owners.insert(owner, own + 1);
            return self.add(caller, callee);
        }
        if let Some(at) = self.find(overflow.0, overflow.1) {
            return at;
        }
        if self.edges.len()
            < self
                .edges_max
                .saturating_add(self.edges_max / OVERFLOW_SHARE)
        {
            tracing::warn!(
                service = ?owner.name,
                edges = own,
                "a service has too many peers for the service graph; further ones are counted as (other)"
            );
            return self.add(overflow.0, overflow.1);
        }
        let found = self.find(&other, &other);
        found.unwrap_or_else(|| self.add(&other, &other))
    }

    fn index_again(&mut self) {
        self.positions.clear();
        self.owners.clear();
        let other = Node::other();
        for (at, Edge { caller, callee, .. }) in self.edges.iter().enumerate() {
            self.positions
                .insert(self.hasher.hash_one((caller, callee)), at);
            if *caller != other && *callee != other {
                let owner = if caller.is_service() { caller } else { callee };
                *self.owners.entry(owner.clone()).or_default() += 1;
            }
        }
    }

    fn find(&self, caller: &Node<'_>, callee: &Node<'_>) -> Option<usize> {
        let hash = self.hasher.hash_one((caller, callee));
        self.positions.get(&hash).copied()
    }

    fn add(&mut self, caller: &Node<'_>, callee: &Node<'_>) -> usize {
        let hash = self.hasher.hash_one((caller, callee));
        self.positions.insert(hash, self.edges.len());
        self.edges.push(Edge {
            caller: caller.to_static(),
            callee: callee.to_static(),
            scraped: None,
            fresh: Counts::default(),
            uncounted: None,
            used: LastUse::RECENT,
        });
        self.edges.len() - 1
    }
}
