//! Finds the keys on which an anomaly probably rests, so that the minimisation of a long history can begin with them.

use std::collections::{HashSet, VecDeque};

use super::{Anomaly, Edge, Graph, Reason, Sources};
use crate::Level;
use crate::encoded::{Key, Names};
use crate::transaction::Transaction;

/// Bounds the searches of the whole graph that one anomaly causes.
const PATHS_MAX: usize = 16;

/// Returns the keys that the anomaly names, and those through which its writes became visible to its readers.
///
/// This is a guess: the accesses to these keys need not violate the level by themselves.
pub(crate) fn suspects(
    anomaly: &Anomaly,
    transactions: &[Transaction],
    names: &Names,
) -> HashSet<Key> {
    let cycle = match *anomaly {
        Anomaly::Internal { key, .. } | Anomaly::Diverged { key, .. } => {
            return HashSet::from([key]);
        }
        Anomaly::Unwritten { reader, read } => {
            return HashSet::from([transactions[reader].reads[read].key]);
        }
        Anomaly::Cycle(ref cycle) => cycle,
    };
    let mut keys: HashSet<Key> = cycle.iter().filter_map(key_of).collect();
    let Ok(sources) = Sources::find(transactions, names) else {
        return keys;
    };
    let mut graph = Graph::new(transactions, Level::Causal);
    for (reader, reads) in sources.reads.iter().enumerate() {
        for read in reads {
            for &writer in &read.writers {
                graph.add(writer, reader, Reason::ReadFrom(read.key));
            }
        }
    }
    let successors = graph.successors();
    let paths = cycle.iter().filter_map(|edge| match edge.reason {
        Reason::Visible { reader, .. } => Some((edge.from, reader)),
        Reason::Overwritten { source, .. } => Some((source, edge.to)),
        _ => None,
    });
    for (from, to) in paths.take(PATHS_MAX) {
        // Edges within a session are followed first, so the path has the fewest reads.
        let mut reached_by: Vec<Option<Edge>> = vec![None; graph.nodes];
        let mut queue: VecDeque<Edge> = VecDeque::new();
        let mut next = Some(from);
        while let Some(node) = next.filter(|&node| node != to) {
            for &edge in successors.of(node) {
                match edge.reason {
                    Reason::Session => queue.push_front(edge),
                    _ => queue.push_back(edge),
                }
            }
            let is_new = |edge: &Edge| edge.to != from && reached_by[edge.to].is_none();
            next = std::iter::from_fn(|| queue.pop_front())
                .find(is_new)
                .map(|edge| {
                    reached_by[edge.to] = Some(edge);
                    edge.to
                });
        }
        let path = std::iter::successors(reached_by[to], |edge| reached_by[edge.from]);
        keys.extend(path.filter_map(|edge| key_of(&edge)));
    }
    keys
}

fn key_of(edge: &Edge) -> Option<Key> {
    match edge.reason {
        Reason::Initial | Reason::Session | Reason::RealTime => None,
        Reason::ReadFrom(key)
        | Reason::Unlisted(key)
        | Reason::Listed { key, .. }
        | Reason::Visible { key, .. }
        | Reason::Overwritten { key, .. } => Some(key),
    }
}
