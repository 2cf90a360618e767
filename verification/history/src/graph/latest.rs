//! The edges of causal consistency, in time that does not depend on the number of sessions.
//!
//! If `r` reads a key from `w`, and another writer `v` of that key has a path to `r`, then `v` precedes `w`. That edge is
//! implied if `v` is *superseded* at `r`: some path from `v` to `r` passes a transaction that writes the key, or reads it
//! from another writer. That writer follows `v` and has a path to `r` too, so the rule orders it before `w`.
//!
//! A sweep follows 64 writes through the graph, one in each bit, and ends as soon as they are superseded everywhere or
//! their keys have no further reader. Joining sessions to longer chains would not help: a session's first write often has
//! no predecessor, and its last one no reader, so the graph is about as wide as there are sessions.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Graph, Reason, Sources, Successors};
use crate::budget::{Budget, Exhausted};
use crate::encoded::Key;
use crate::transaction::Transaction;

/// A write, with the rank of its transaction in the topological order.
#[derive(Clone, Copy)]
struct Write {
    rank: usize,
    key: Key,
}

/// The writes of a sweep that have a path to a node, as bits.
#[derive(Clone, Copy, Default)]
struct Past {
    visible: u64,
    superseded: u64,
}

impl Past {
    fn latest(self) -> u64 {
        self.visible & !self.superseded
    }
}

struct Sweeps<'a> {
    successors: &'a Successors,
    transactions: &'a [Transaction],
    sources: &'a Sources,
    order: Vec<usize>,
    /// For each key, the rank of its last reader.
    last_reads: Vec<usize>,
    /// For each key, its writes in the present sweep.
    bits_of_key: Vec<u64>,
    /// For each node, its writes in the present sweep.
    bits_of_node: Vec<u64>,
    /// For each node, its past in the present sweep.
    pasts: Vec<Past>,
}

/// Adds the edges to an acyclic graph. Returns false, and adds none, if that takes more than `work_max` units.
pub(super) fn add_edges(
    graph: &mut Graph,
    successors: &Successors,
    transactions: &[Transaction],
    sources: &Sources,
    work_max: usize,
    budget: &mut Budget,
) -> Result<bool, Exhausted> {
    let keys = transactions.iter().flat_map(Transaction::keys);
    let keys = keys.max().map_or(0, |last| last + 1);
    let mut sweeps = Sweeps {
        successors,
        transactions,
        sources,
        order: order_by_start(graph, successors),
        last_reads: vec![0; keys],
        bits_of_key: vec![0; keys],
        bits_of_node: vec![0; graph.nodes],
        pasts: vec![Past::default(); graph.nodes],
    };
    sweeps.order.retain(|&node| node != sources.initial);
    let mut writes = Vec::new();
    for (rank, &node) in sweeps.order.iter().enumerate() {
        for read in &sources.reads[node] {
            sweeps.last_reads[read.key] = rank;
        }
        if sources.took_effect[node] {
            let effects = transactions[node].effects.iter();
            writes.extend(effects.map(|it| Write { rank, key: it.key }));
        }
    }
    writes.retain(|write| write.rank < sweeps.last_reads[write.key]);
    let (edges, mut spent) = (graph.edges.len(), 0);
    for writes in writes.chunks(u64::BITS as usize) {
        let work = sweeps.sweep(graph, writes);
        graph.charge(work, budget)?;
        spent += work;
        if spent > work_max {
            graph.edges.truncate(edges);
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the topological order that prefers transactions which started earlier. It keeps a write close to its readers.
fn order_by_start(graph: &Graph, successors: &Successors) -> Vec<usize> {
    let mut waiting = vec![0_usize; graph.nodes];
    for edge in &graph.edges {
        waiting[edge.to] += 1;
    }
    let ready = (0..graph.nodes).filter(|&node| waiting[node] == 0);
    let mut ready: BinaryHeap<_> = ready.map(Reverse).collect();
    let mut order = Vec::with_capacity(graph.nodes);
    while let Some(Reverse(node)) = ready.pop() {
        order.push(node);
        for edge in successors.of(node) {
            waiting[edge.to] -= 1;
            if waiting[edge.to] == 0 {
                ready.push(Reverse(edge.to));
            }
        }
    }
    order
}

impl Sweeps<'_> {
    /// Adds the edges that begin at `writes`, which are sorted by rank. Returns the work.
    fn sweep(&mut self, graph: &mut Graph, writes: &[Write]) -> usize {
        let mut last_read = 0;
        for (bit, write) in writes.iter().enumerate() {
            self.bits_of_key[write.key] |= 1 << bit;
            self.bits_of_node[self.order[write.rank]] |= 1 << bit;
            last_read = last_read.max(self.last_reads[write.key]);
        }
        let (first_write, last_write) = (writes[0].rank, writes[writes.len() - 1].rank);
        // `open` counts the nodes ahead at which some write is visible and not superseded.
        let (mut reached, mut open, mut work) = (Vec::new(), 0, 0);
        for rank in first_write..=last_read {
            if open == 0 && rank > last_write {
                break;
            }
            let node = self.order[rank];
            work += 1;
            if self.pasts[node].visible | self.bits_of_node[node] == 0 {
                continue;
            }
            open -= usize::from(self.pasts[node].latest() != 0);
            let after = self.visit(graph, node, writes);
            for edge in self.successors.of(node) {
                let past = &mut self.pasts[edge.to];
                if past.visible == 0 {
                    reached.push(edge.to);
                }
                open -= usize::from(past.latest() != 0);
                past.visible |= after.visible;
                past.superseded |= after.superseded;
                open += usize::from(past.latest() != 0);
            }
            work += self.successors.of(node).len() + self.transactions[node].effects.len();
        }
        for node in reached {
            self.pasts[node] = Past::default();
        }
        for write in writes {
            self.bits_of_key[write.key] = 0;
            self.bits_of_node[self.order[write.rank]] = 0;
        }
        work
    }

    /// Adds the edges that the reads of `node` demand. Returns the past that it gives to its successors.
    fn visit(&self, graph: &mut Graph, node: usize, writes: &[Write]) -> Past {
        let before = self.pasts[node];
        let mut touched = 0;
        for read in &self.sources.reads[node] {
            let (key, source) = (read.key, read.writer());
            let others = self.bits_of_key[key] & !self.bits_of_node[source];
            touched |= others;
            let mut latest = before.latest() & others;
            while latest != 0 {
                let writer = self.order[writes[latest.trailing_zeros() as usize].rank];
                graph.add(writer, source, Reason::Visible { key, reader: node });
                latest &= latest - 1;
            }
        }
        if self.sources.took_effect[node] {
            for effect in &self.transactions[node].effects {
                touched |= self.bits_of_key[effect.key];
            }
        }
        Past {
            visible: before.visible | self.bits_of_node[node],
            superseded: before.superseded | (before.visible & touched),
        }
    }
}

#[cfg(test)]
mod tests;
