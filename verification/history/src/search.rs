//! The search for a legal order that respects a graph.
//!
//! The search is depth-first over the transactions whose predecessors are placed (Wing and Gong, "Testing and verifying
//! concurrent objects", 1993), and does not visit a configuration twice (Lowe, "Testing for linearizability", 2017).
//! These reductions keep it small without changing the verdict:
//!
//! - All values that no remaining transaction can observe are one state.
//! - A transaction whose reads fit, and whose writes nobody can notice, is placed without trying alternatives.
//! - A value is not overwritten while a remaining transaction must read it and none can write it again.
//! - A transaction of unknown outcome is placed only when a transaction that could follow it observes the change.
//! - A configuration is skipped if it was visited before with a subset of those transactions placed.

mod problem;
mod visited;

use crate::budget::{Budget, Exhausted};
use crate::encoded::Names;
use crate::graph::Graph;
use crate::transaction::Transaction;
use problem::{Problem, State, UNOBSERVED};
use visited::{Visited, fingerprint};

/// Returns whether the committed transactions and some of the others have a legal order that respects `graph`.
pub(crate) fn has_legal_order(
    transactions: &[Transaction],
    names: &Names,
    graph: &Graph,
    budget: &mut Budget,
) -> Result<bool, Exhausted> {
    budget.spend(graph.nodes + graph.edges.len())?;
    match Problem::new(transactions, names, graph) {
        Some(problem) => Search::new(&problem).run(budget),
        None => Ok(false),
    }
}

/// A change that backtracking reverts.
enum Undo {
    Placed(usize),
    Changed { key: usize, old: State },
}

/// A point at which the search has alternatives.
struct Choice {
    trail_length: usize,
    /// The nodes below this one have been tried.
    next: usize,
}

struct Search<'a> {
    problem: &'a Problem,
    states: Vec<State>,
    /// The unplaced nodes whose predecessors are placed, in ascending order.
    ready: Vec<usize>,
    /// For each node, its unplaced predecessors.
    waiting: Vec<usize>,
    required_left: usize,
    /// A bit for each optional node that is placed.
    optional_placed: Vec<u64>,
    /// For each state, the unplaced required reads of it.
    demand: Vec<usize>,
    /// For each ending, the unplaced nodes that can produce a state with it.
    supply: Vec<usize>,
    /// For each state, the ready nodes that read it.
    ready_readers: Vec<usize>,
    /// For each key, the ready nodes that append to it or have a negated read of it.
    ready_users: Vec<usize>,
    /// The fingerprint of `states` and of the required nodes that are placed.
    hash: u128,
    trail: Vec<Undo>,
    work: usize,
}

impl<'a> Search<'a> {
    fn new(problem: &'a Problem) -> Self {
        let mut search = Search {
            problem,
            states: problem.keys.iter().map(|key| key.initial).collect(),
            ready: Vec::new(),
            waiting: problem.nodes.iter().map(|node| node.predecessors).collect(),
            required_left: problem.required,
            optional_placed: vec![0; (problem.nodes.len() - problem.required).div_ceil(64)],
            demand: problem.states.iter().map(|state| state.demand).collect(),
            supply: problem.supply.clone(),
            ready_readers: vec![0; problem.states.len()],
            ready_users: vec![0; problem.keys.len()],
            hash: 0,
            trail: Vec::new(),
            work: 0,
        };
        for node in 0..problem.nodes.len() {
            if search.waiting[node] == 0 {
                search.set_ready(node, true);
            }
        }
        search
    }

    fn run(mut self, budget: &mut Budget) -> Result<bool, Exhausted> {
        let mut visited = Visited::default();
        self.place_harmless();
        let mut choices = vec![self.choice()];
        while self.required_left > 0 {
            budget.spend(1 + std::mem::take(&mut self.work))?;
            let Some(choice) = choices.last_mut() else {
                return Ok(false);
            };
            self.undo(choice.trail_length);
            let untried = &self.ready[self.ready.partition_point(|&it| it < choice.next)..];
            let found = untried.iter().position(|&node| self.is_candidate(node));
            self.work += found.unwrap_or(untried.len());
            let Some(node) = found.map(|index| untried[index]) else {
                choices.pop();
                continue;
            };
            choice.next = node + 1;
            if !self.place(node) {
                continue;
            }
            self.place_harmless();
            if visited.insert(self.hash, &self.optional_placed, &mut self.work) {
                budget.hold(visited.size_bytes())?;
                choices.push(self.choice());
            }
        }
        Ok(true)
    }

    fn choice(&self) -> Choice {
        Choice {
            trail_length: self.trail.len(),
            next: 0,
        }
    }

    fn reads_fit(&self, node: usize) -> bool {
        let reads = &self.problem.nodes[node].reads;
        reads
            .iter()
            .all(|read| (self.states[read.key] == read.state) != read.is_negated)
    }

    fn is_candidate(&self, index: usize) -> bool {
        let (problem, node) = (self.problem, &self.problem.nodes[index]);
        if !self.reads_fit(index) {
            return false;
        }
        if index < problem.required {
            return true;
        }
        // Equal optional nodes are interchangeable, so only the first that is ready is tried.
        if node
            .twin
            .is_some_and(|twin| self.ready.binary_search(&twin).is_ok())
        {
            return false;
        }
        let mut useful = node.changes.iter().filter_map(|change| {
            let old = self.states[change.key];
            let new = problem.apply(change, old);
            let is_noticed = new != UNOBSERVED || problem.keys[change.key].has_negated_read;
            (new != old && is_noticed).then_some((change.key, new))
        });
        // A node with a single key can be delayed until just before the next node that uses that key.
        useful.any(|(key, new)| {
            !node.has_one_key || self.ready_readers[new] > 0 || self.ready_users[key] > 0
        })
    }

    /// Places the required nodes that can be moved to the front of any legal order of the remaining nodes.
    fn place_harmless(&mut self) {
        let (problem, mut index) = (self.problem, 0);
        while let Some(&node) = self.ready.get(index).filter(|&&it| it < problem.required) {
            self.work += 1;
            let is_harmless = problem.nodes[node].changes.iter().all(|change| {
                let is_unnoticed =
                    change.is_never_read && !problem.keys[change.key].has_negated_read;
                is_unnoticed && self.states[change.key] == UNOBSERVED
            });
            if is_harmless && self.reads_fit(node) {
                self.place(node);
                index = 0;
            } else {
                index += 1;
            }
        }
    }

    /// Appends a node whose reads fit to the order. Returns false if a required read has become impossible.
    fn place(&mut self, index: usize) -> bool {
        let (problem, node) = (self.problem, &self.problem.nodes[index]);
        self.set_placed(index, true);
        self.trail.push(Undo::Placed(index));
        self.work += node.reads.len() + node.changes.len() + node.successors.len();
        for change in &node.changes {
            let old = self.states[change.key];
            let new = problem.apply(change, old);
            let is_lost =
                new != old && self.demand[old] > 0 && self.supply[problem.states[old].ending] == 0;
            if is_lost || (new == UNOBSERVED && change.must_be_read) {
                return false;
            }
            self.change(change.key, new);
        }
        for read in &node.reads {
            self.change(read.key, self.states[read.key]);
        }
        true
    }

    fn change(&mut self, key: usize, new: State) {
        let is_observable = self.demand[new] > 0 || self.problem.states[new].stays_observable;
        let new = if is_observable { new } else { UNOBSERVED };
        if new != self.states[key] {
            self.trail.push(Undo::Changed {
                key,
                old: self.states[key],
            });
            self.set_state(key, new);
        }
    }

    fn undo(&mut self, trail_length: usize) {
        while self.trail.len() > trail_length {
            match self.trail.pop() {
                Some(Undo::Placed(node)) => self.set_placed(node, false),
                Some(Undo::Changed { key, old }) => self.set_state(key, old),
                None => {}
            }
        }
    }

    fn set_state(&mut self, key: usize, new: State) {
        // Every state but `UNOBSERVED` belongs to one key, so the key need not be hashed.
        let hash = |state| {
            if state == UNOBSERVED {
                0
            } else {
                fingerprint(2 * state)
            }
        };
        self.hash ^= hash(self.states[key]) ^ hash(new);
        self.states[key] = new;
    }

    fn set_placed(&mut self, index: usize, is_placed: bool) {
        let node = &self.problem.nodes[index];
        self.set_ready(index, !is_placed);
        for &successor in &node.successors {
            let was_ready = self.waiting[successor] == 0;
            count(&mut self.waiting[successor], !is_placed);
            if was_ready || self.waiting[successor] == 0 {
                self.set_ready(successor, is_placed);
            }
        }
        for change in &node.changes {
            count(&mut self.supply[change.ending], !is_placed);
        }
        if let Some(optional) = index.checked_sub(self.problem.required) {
            self.optional_placed[optional / 64] ^= 1 << (optional % 64);
            return;
        }
        self.hash ^= fingerprint(2 * index + 1);
        count(&mut self.required_left, !is_placed);
        for read in node.reads.iter().filter(|read| !read.is_negated) {
            count(&mut self.demand[read.state], !is_placed);
        }
    }

    fn set_ready(&mut self, index: usize, is_ready: bool) {
        let position = self.ready.partition_point(|&it| it < index);
        match is_ready {
            true => self.ready.insert(position, index),
            false => _ = self.ready.remove(position),
        }
        let node = &self.problem.nodes[index];
        for read in &node.reads {
            match read.is_negated {
                true => count(&mut self.ready_users[read.key], is_ready),
                false => count(&mut self.ready_readers[read.state], is_ready),
            }
        }
        for change in node.changes.iter().filter(|change| change.is_append()) {
            count(&mut self.ready_users[change.key], is_ready);
        }
    }
}

fn count(counter: &mut usize, up: bool) {
    *counter = if up { *counter + 1 } else { *counter - 1 };
}
