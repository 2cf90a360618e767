//! The edges that follow from paths in the graph.
//!
//! If `r` reads a key from `w`, and another writer `v` of that key has a path to `r`, then `v` precedes `w`. One round
//! of this rule decides causal consistency. A legal order also demands that `r` precedes `v` if `w` has a path to `v`.
//!
//! The transactions are divided into chains, such as sessions, and only the nearest `v` of each chain is considered.
//! That takes O(n·k) time for k chains (Møldrup and Pavlogiannis, "AWDIT", PLDI 2025). Handling one chain at a time
//! keeps the memory linear. With many chains, [`latest`] usually decides causal consistency with less work.

use std::collections::{BTreeMap, HashMap};

use super::{Anomaly, Graph, Reason, Sources, Successors, latest};
use crate::Level;
use crate::budget::{Budget, Exhausted};
use crate::encoded::Key;
use crate::transaction::{Transaction, sessions};

/// Up to this number of chains, [`latest`] is not tried.
const FEW_CHAINS: usize = 32;

/// Adds one round of edges. Returns a cycle instead if the graph already has one.
pub(super) fn add_edges(
    graph: &mut Graph,
    transactions: &[Transaction],
    sources: &Sources,
    level: Level,
    budget: &mut Budget,
) -> Result<Option<Anomaly>, Exhausted> {
    let successors = graph.successors();
    let order = match graph.sort(&successors) {
        Ok(order) => order,
        Err(cycle) => return Ok(Some(cycle)),
    };
    let chains = chains(transactions, sources, level);
    if level == Level::Causal && chains.len() > FEW_CHAINS {
        // An attempt that fails costs a fraction of the passes that follow it.
        let work_max = chains.len() * (graph.nodes + graph.edges.len()) / 4;
        if latest::add_edges(graph, &successors, transactions, sources, work_max, budget)? {
            return Ok(None);
        }
    }
    let sorted = (&successors, &order[..]);
    add_by_chains(graph, sorted, chains, transactions, sources, level, budget)?;
    Ok(None)
}

/// Passes over the whole graph for each chain. `order` is topological.
pub(super) fn add_by_chains(
    graph: &mut Graph,
    (successors, order): (&Successors, &[usize]),
    chains: Vec<Vec<usize>>,
    transactions: &[Transaction],
    sources: &Sources,
    level: Level,
    budget: &mut Budget,
) -> Result<(), Exhausted> {
    let mut reads: HashMap<Key, Vec<(usize, usize)>> = HashMap::new();
    for (reader, sources) in sources.reads.iter().enumerate() {
        for source in sources {
            reads
                .entry(source.key)
                .or_default()
                .push((reader, source.writer()));
        }
    }
    let work = graph.nodes + graph.edges.len();
    for chain in chains {
        graph.charge(work, budget)?;
        let mut writers: BTreeMap<Key, Vec<usize>> = BTreeMap::new();
        let mut positions = vec![None; graph.nodes];
        for (position, &node) in chain.iter().enumerate() {
            positions[node] = Some(position);
            for effect in &transactions[node].effects {
                writers.entry(effect.key).or_default().push(position);
            }
        }
        // `chain[..past[n]]` has paths to node `n`, and `n` has paths to `chain[future[n]..]`.
        let (mut past, mut future) = (vec![0; graph.nodes], vec![chain.len(); graph.nodes]);
        for &node in order {
            let reach = positions[node].map_or(past[node], |position| position + 1);
            for edge in successors.of(node) {
                past[edge.to] = past[edge.to].max(reach);
            }
        }
        if level.needs_legal_order() {
            for edge in order.iter().rev().flat_map(|&node| successors.of(node)) {
                future[edge.from] =
                    future[edge.from].min(positions[edge.to].unwrap_or(future[edge.to]));
            }
        }
        for (key, writers) in writers {
            for &(reader, source) in reads.get(&key).into_iter().flatten() {
                let before = &writers[..writers.partition_point(|&it| it < past[reader])];
                if let Some(&last) = before
                    .last()
                    .filter(|&&it| chain[it] != source && it >= past[source])
                {
                    graph.add(chain[last], source, Reason::Visible { key, reader });
                }
                let after = &writers[writers.partition_point(|&it| it < future[source])..];
                if let Some(&first) = after
                    .first()
                    .filter(|&&it| chain[it] != reader && it < future[reader])
                {
                    graph.add(reader, chain[first], Reason::Overwritten { key, source });
                }
            }
        }
    }
    Ok(())
}

/// Divides the writers that took effect into sequences in which each has a path to the next.
pub(super) fn chains(
    transactions: &[Transaction],
    sources: &Sources,
    level: Level,
) -> Vec<Vec<usize>> {
    let is_writer =
        |index: &usize| sources.took_effect[*index] && !transactions[*index].effects.is_empty();
    let groups = match level {
        Level::Linearizable => vec![(0..transactions.len()).collect()],
        _ => sessions(transactions),
    };
    let mut chains: Vec<Vec<usize>> = Vec::new();
    for group in groups {
        // The chains that can be continued, as the end time of their last member and their index.
        let mut open = std::collections::BTreeSet::new();
        for index in group.into_iter().filter(is_writer) {
            let transaction = &transactions[index];
            let continues =
                |&(end, _): &(u64, usize)| level != Level::Linearizable || end < transaction.start;
            let chain = match open.first().copied().filter(continues) {
                Some(first) => {
                    open.remove(&first);
                    first.1
                }
                None => {
                    chains.push(Vec::new());
                    chains.len() - 1
                }
            };
            chains[chain].push(index);
            if transaction.is_committed {
                open.insert((transaction.end, chain));
            }
        }
    }
    chains
}
