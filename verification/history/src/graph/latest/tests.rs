//! Compares the sweeps with the passes for each chain, and counts their work.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::encoded::Encoded;
use crate::graph::{Analysis, analyse, closure};
use crate::transaction::transactions;
use crate::{History, Level, Limits, Operation, Step};

struct Workload {
    operations: u64,
    keys: usize,
    steps_max: u64,
    /// The share of operations whose outcome is unknown. As in Jepsen, their client continues as a new session.
    timeouts: f64,
    /// The share of reads that return one of the last four versions instead of the last.
    staleness: f64,
}

fn history(workload: &Workload, rng: &mut SmallRng) -> Encoded {
    let mut versions = vec![vec![None]; workload.keys];
    let mut sessions = Vec::from_iter(0..10_u64);
    let mut history = History::new();
    for index in 1..=workload.operations {
        let (now, client) = (10 * index, rng.random_range(0..sessions.len()));
        let is_unknown = rng.random_bool(workload.timeouts);
        let takes_effect = !is_unknown || rng.random_bool(0.5);
        let first_key = rng.random_range(0..workload.keys);
        let mut steps = Vec::new();
        for number in 0..rng.random_range(1..=workload.steps_max) {
            let key = (first_key + number as usize) % workload.keys;
            let age_max = if rng.random_bool(workload.staleness) {
                3
            } else {
                0
            };
            let at = (versions[key].len() - 1).saturating_sub(rng.random_range(0..=age_max));
            let kind = rng.random_range(0..10);
            if kind <= 5 {
                steps.push(Step::read(key, versions[key][at]));
            }
            if kind >= 5 {
                steps.push(Step::write(key, now + number));
                versions[key].extend(takes_effect.then_some(Some(now + number)));
            }
        }
        let operation = Operation::new(sessions[client], steps);
        let start = now - rng.random_range(0..5);
        history.push(match is_unknown {
            true => operation.unknown_since(start),
            false => operation.between(start, now + 1),
        });
        if is_unknown {
            sessions[client] = now;
        }
    }
    Encoded::new(&history)
}

/// For each node, whether it has a path to each other one. Returns `None` for a graph with a cycle.
fn paths(graph: &Graph) -> Option<Vec<[u64; 4]>> {
    let successors = graph.successors();
    let mut paths = vec![[0; 4]; graph.nodes];
    for node in graph.sort(&successors).ok()?.into_iter().rev() {
        for edge in successors.of(node) {
            paths[node] = std::array::from_fn(|word| paths[node][word] | paths[edge.to][word]);
            paths[node][edge.to / 64] |= 1 << (edge.to % 64);
        }
    }
    Some(paths)
}

#[test]
fn sweeps_force_the_same_order_as_chains() {
    let (mut held, budget) = (0, &mut Budget::new(&Limits::default()));
    for seed in 0..200 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let workload = Workload {
            operations: 250,
            keys: rng.random_range(3..30),
            steps_max: rng.random_range(1..=3),
            timeouts: rng.random_range(0.0..0.3),
            staleness: rng.random_range(0.0..0.1),
        };
        let history = history(&workload, rng);
        let transactions = transactions(&history);
        let sources = Sources::find(&transactions, &history.names).unwrap();
        let mut graph = Graph::new(&transactions, Level::Causal);
        for (reader, reads) in sources.reads.iter().enumerate() {
            graph.add(sources.initial, reader, Reason::Initial);
            for read in reads {
                graph.add(read.writer(), reader, Reason::ReadFrom(read.key));
            }
        }
        let successors = graph.successors();
        let mut sweep = |work_max| {
            let mut graph = graph.clone();
            let added = add_edges(
                &mut graph,
                &successors,
                &transactions,
                &sources,
                work_max,
                budget,
            );
            (added.unwrap(), graph)
        };
        let ((is_complete, swept), abandoned) = (sweep(usize::MAX), sweep(0));
        assert!(is_complete && !abandoned.0);
        assert_eq!(abandoned.1.edges.len(), graph.edges.len());

        let (order, level) = (graph.sort(&successors).unwrap(), Level::Causal);
        let chains = closure::chains(&transactions, &sources, level);
        let sorted = (&successors, &order[..]);
        closure::add_by_chains(
            &mut graph,
            sorted,
            chains,
            &transactions,
            &sources,
            level,
            budget,
        )
        .unwrap();
        let expected = paths(&graph);
        assert!(paths(&swept) == expected, "seed {seed}");
        held += usize::from(expected.is_some());
    }
    assert!((30..170).contains(&held), "{held} histories hold");
}

#[test]
fn work_for_each_operation_does_not_grow_with_sessions() {
    let work = |operations| {
        let workload = Workload {
            operations,
            keys: 5,
            steps_max: 1,
            timeouts: 0.05,
            staleness: 0.0,
        };
        let history = history(&workload, &mut SmallRng::seed_from_u64(1));
        let budget = &mut Budget::new(&Limits::default());
        let analysis = analyse(
            &transactions(&history),
            &history.names,
            Level::Causal,
            budget,
        );
        assert!(matches!(analysis, Ok(Analysis::Acyclic(_, None))));
        budget.spent() / operations
    };
    let (short, long) = (work(1_000), work(10_000));
    assert!(long <= 2 * short, "{short}, {long}");
}
