//! The graph of which transaction must precede which, and the proof of a violation that a cycle in it gives.

mod closure;
mod latest;
mod sources;
mod suspects;
mod visibility;

use std::collections::VecDeque;

use crate::Level;
use crate::budget::{Budget, Exhausted};
use crate::encoded::{Key, Names};
use crate::transaction::{Transaction, sessions};

pub(crate) use sources::{Ambiguity, Sources};
pub(crate) use suspects::suspects;

/// Why one node precedes another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Initial,
    Session,
    RealTime,
    ReadFrom(Key),
    /// A list that `reader` read shows the two writes in this order.
    Listed {
        key: Key,
        reader: usize,
    },
    /// The later append is missing from the longest list, which ends with the earlier one.
    Unlisted(Key),
    /// `reader` read the later write although the earlier one was visible to it.
    Visible {
        key: Key,
        reader: usize,
    },
    /// The earlier node read the version of `source`, which the later node overwrote.
    Overwritten {
        key: Key,
        source: usize,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Edge {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) reason: Reason,
}

/// The proof of a violation. The numbers are nodes of the graph.
#[derive(Clone, Debug)]
pub(crate) enum Anomaly {
    /// A read contradicts the writes of its own transaction.
    Internal {
        reader: usize,
        key: Key,
    },
    /// No other transaction left the value behind that read number `read` returned.
    Unwritten {
        reader: usize,
        read: usize,
    },
    /// Two lists cannot be versions of the same key.
    Diverged {
        readers: [usize; 2],
        key: Key,
    },
    Cycle(Vec<Edge>),
}

/// Nodes `0..n` are the transactions, node `n` is the initial state, and further nodes are points in time.
#[derive(Clone, Debug)]
pub(crate) struct Graph {
    pub(crate) nodes: usize,
    pub(crate) edges: Vec<Edge>,
}

/// The edges of a graph, sorted by their start.
pub(crate) struct Successors {
    offsets: Vec<usize>,
    edges: Vec<Edge>,
}

impl Successors {
    pub(crate) fn of(&self, node: usize) -> &[Edge] {
        &self.edges[self.offsets[node]..self.offsets[node + 1]]
    }
}

impl Graph {
    /// Returns the order that `level` demands regardless of values: real time, or else the order of sessions.
    pub(crate) fn new(transactions: &[Transaction], level: Level) -> Self {
        let mut graph = Graph {
            nodes: transactions.len() + 1,
            edges: Vec::new(),
        };
        if level == Level::Linearizable {
            graph.add_real_time(transactions);
            return graph;
        }
        for session in sessions(transactions) {
            let mut previous = None;
            for index in session {
                if let Some(previous) = previous {
                    graph.add(previous, index, Reason::Session);
                }
                if transactions[index].is_committed {
                    previous = Some(index);
                }
            }
        }
        graph
    }

    /// Real time relates quadratically many pairs. A chain of points in time expresses it with linearly many edges.
    fn add_real_time(&mut self, transactions: &[Transaction]) {
        let mut by_end: Vec<usize> = (0..transactions.len()).collect();
        by_end.sort_by_key(|&index| transactions[index].end);
        let mut by_end = by_end.into_iter().peekable();
        let mut point = None;
        for (index, transaction) in transactions.iter().enumerate() {
            let has_ended = |other: &usize| transactions[*other].end < transaction.start;
            if by_end.peek().is_some_and(has_ended) {
                let next = self.nodes;
                self.nodes += 1;
                let ended = std::iter::from_fn(|| by_end.next_if(has_ended));
                for earlier in ended.chain(point.replace(next)) {
                    self.add(earlier, next, Reason::RealTime);
                }
            }
            if let Some(point) = point {
                self.add(point, index, Reason::RealTime);
            }
        }
    }

    fn add(&mut self, from: usize, to: usize, reason: Reason) {
        self.edges.push(Edge { from, to, reason });
    }

    /// Accounts for `work`, and for the edges, of which [`Successors`] holds a second copy.
    fn charge(&self, work: usize, budget: &mut Budget) -> Result<(), Exhausted> {
        budget.hold(2 * self.edges.len() * size_of::<Edge>())?;
        budget.spend(work)
    }

    pub(crate) fn successors(&self) -> Successors {
        let mut offsets = vec![0; self.nodes + 1];
        for edge in &self.edges {
            offsets[edge.from] += 1;
        }
        for node in 1..=self.nodes {
            offsets[node] += offsets[node - 1];
        }
        let mut edges = self.edges.clone();
        for edge in self.edges.iter().rev() {
            offsets[edge.from] -= 1;
            edges[offsets[edge.from]] = *edge;
        }
        Successors { offsets, edges }
    }

    /// Returns the nodes in topological order, or a cycle.
    fn sort(&self, successors: &Successors) -> Result<Vec<usize>, Anomaly> {
        let mut waiting = vec![0_usize; self.nodes];
        for edge in &self.edges {
            waiting[edge.to] += 1;
        }
        let mut order: Vec<usize> = (0..self.nodes).filter(|&node| waiting[node] == 0).collect();
        let mut next = 0;
        while let Some(&node) = order.get(next) {
            next += 1;
            for edge in successors.of(node) {
                waiting[edge.to] -= 1;
                if waiting[edge.to] == 0 {
                    order.push(edge.to);
                }
            }
        }
        let Some(mut node) = waiting.iter().position(|&count| count > 0) else {
            return Ok(order);
        };
        // Every remaining node has a remaining predecessor, so a long enough walk backwards ends on a cycle.
        let mut predecessor = vec![0; self.nodes];
        for edge in self.edges.iter().filter(|edge| waiting[edge.from] > 0) {
            predecessor[edge.to] = edge.from;
        }
        for _ in 0..self.nodes {
            node = predecessor[node];
        }
        Err(Anomaly::Cycle(self.shortest_cycle(node, successors)))
    }

    fn shortest_cycle(&self, start: usize, successors: &Successors) -> Vec<Edge> {
        let mut reached_by: Vec<Option<Edge>> = vec![None; self.nodes];
        let mut queue = VecDeque::from([start]);
        while let (None, Some(node)) = (reached_by[start], queue.pop_front()) {
            for edge in successors.of(node) {
                if reached_by[edge.to].is_none() {
                    reached_by[edge.to] = Some(*edge);
                    queue.push_back(edge.to);
                }
            }
        }
        let back = |edge: &Edge| reached_by[edge.from].filter(|_| edge.from != start);
        let mut cycle: Vec<Edge> = std::iter::successors(reached_by[start], back).collect();
        cycle.reverse();
        cycle
    }
}

/// The result of [`analyse`].
pub(crate) enum Analysis {
    Violated(Anomaly),
    /// The graph has no cycle. Unless the level needs a legal order or there is an ambiguity, the level holds.
    Acyclic(Graph, Option<Ambiguity>),
}

/// Derives the order that `level` forces on the transactions. Reads whose source is ambiguous are left out.
pub(crate) fn analyse(
    transactions: &[Transaction],
    names: &Names,
    level: Level,
    budget: &mut Budget,
) -> Result<Analysis, Exhausted> {
    let sources = match Sources::find(transactions, names) {
        Ok(sources) => sources,
        Err(anomaly) => return Ok(Analysis::Violated(anomaly)),
    };
    let mut graph = Graph::new(transactions, level);
    for (reader, reads) in sources.reads.iter().enumerate() {
        graph.add(sources.initial, reader, Reason::Initial);
        for read in reads {
            // A legal order has the writers of a list in sequence, so the edge from the last one suffices.
            let skipped = if level.needs_legal_order() {
                read.writers.len() - 1
            } else {
                0
            };
            for &writer in &read.writers[skipped..] {
                graph.add(writer, reader, Reason::ReadFrom(read.key));
            }
        }
    }
    graph.charge(graph.edges.len(), budget)?;
    let mut anomaly = None;
    match level {
        Level::Linearizable | Level::Sequential => {}
        Level::Causal => {
            anomaly = closure::add_edges(&mut graph, transactions, &sources, level, budget)?
        }
        _ => visibility::add_edges(&mut graph, transactions, &sources, level, budget)?,
    }
    // The order of versions is added only now, because it does not make a write visible.
    graph.edges.extend(&sources.versions);
    while level.needs_legal_order() && anomaly.is_none() {
        let before = graph.edges.len();
        anomaly = closure::add_edges(&mut graph, transactions, &sources, level, budget)?;
        if graph.edges.len() == before {
            break;
        }
    }
    Ok(
        match anomaly.or_else(|| graph.sort(&graph.successors()).err()) {
            Some(anomaly) => Analysis::Violated(anomaly),
            None => Analysis::Acyclic(graph, sources.ambiguity),
        },
    )
}
