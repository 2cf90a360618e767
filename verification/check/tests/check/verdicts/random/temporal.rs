//! The reference for liveness: fair cycles and stalls, found by plain reachability.

use super::graph::{Class, Edge, Graph, Target};
use super::properties::{Condition, Form};
use quorate_model::Fairness;
use std::collections::BTreeSet;

type States = BTreeSet<usize>;

/// A liveness property in a graph.
pub(super) struct Temporal<'a> {
    graph: &'a Graph,
    predecessors: Vec<Vec<usize>>,
    goal: States,
    /// The states in which a behaviour that violates the property can stay.
    waiting: States,
}

impl<'a> Temporal<'a> {
    pub(super) fn new(graph: &'a Graph, form: &Form, goal: &Condition) -> Self {
        let all = || 0..graph.views.len();
        let of = |condition: &Condition| -> States {
            all()
                .filter(|at| condition.is_true(&graph.views[*at]))
                .collect()
        };
        let goal = of(goal);
        let starts = match form {
            Form::Eventually => States::from([0]),
            Form::LeadsTo(cause) => of(cause),
            Form::AlwaysEventually | Form::EventuallyAlways => all().collect(),
        };
        let allowed =
            all().filter(|at| matches!(form, Form::EventuallyAlways) || !goal.contains(at));
        let waiting = closure(starts, &allowed.collect(), |at| successors(graph, at));
        let mut predecessors = vec![Vec::new(); graph.views.len()];
        for from in all() {
            for to in successors(graph, from) {
                predecessors[to].push(from);
            }
        }
        Temporal {
            graph,
            predecessors,
            goal,
            waiting,
        }
    }

    /// Whether a fair behaviour within the bounds violates the property.
    pub(super) fn is_violated(&self) -> bool {
        self.has_fair_cycle(self.waiting.clone())
    }

    /// Whether a state waits for the goal, and fair steps cannot lead to it without exceeding the bound on counts.
    pub(super) fn has_stall(&self) -> bool {
        let mut hopeful = self.goal.clone();
        loop {
            let helps = |edge: &Edge| match edge.target {
                _ if edge.fairness == Fairness::None => false,
                Target::Inside(next) => hopeful.contains(&next),
                Target::BeyondGeneral => true,
                Target::BeyondCount => false,
            };
            let open = self.waiting.difference(&hopeful).copied();
            let more = Vec::from_iter(open.filter(|at| self.graph.edges[*at].iter().any(helps)));
            if more.is_empty() {
                return !self.waiting.is_subset(&hopeful);
            }
            hopeful.extend(more);
        }
    }

    fn has_fair_cycle(&self, mut states: States) -> bool {
        while let Some(&last) = states.last() {
            let ahead = closure([last], &states, |at| successors(self.graph, at));
            let component = closure([last], &ahead, |at| self.predecessors[at].clone());
            if self.is_fair_within(&component) {
                return true;
            }
            states.retain(|at| !component.contains(at));
        }
        false
    }

    /// Whether a fair behaviour can stay in a strongly connected component, and miss the goal again and again. A single
    /// state counts, since a behaviour may stutter.
    fn is_fair_within(&self, component: &States) -> bool {
        let edges = || component.iter().flat_map(|at| &self.graph.edges[*at]);
        let stays =
            |edge: &&Edge| matches!(edge.target, Target::Inside(to) if component.contains(&to));
        let taken: BTreeSet<Class> = edges().filter(stays).map(|edge| edge.class).collect();
        let is_enabled =
            |class, at: usize| self.graph.edges[at].iter().any(|one| one.class == class);
        let is_restarted = |class| {
            let mut restarts = component.iter().flat_map(|at| &self.graph.restarts[*at]);
            restarts.any(|(other, to)| *other == class && component.contains(to))
        };
        for edge in edges().filter(|edge| !taken.contains(&edge.class)) {
            let disabled = || component.iter().filter(|at| !is_enabled(edge.class, **at));
            match edge.fairness {
                Fairness::Strong => return self.has_fair_cycle(disabled().copied().collect()),
                Fairness::Weak if disabled().next().is_none() && !is_restarted(edge.class) => {
                    return false;
                }
                _ => {}
            }
        }
        !component.is_subset(&self.goal)
    }
}

fn successors(graph: &Graph, at: usize) -> Vec<usize> {
    let targets = graph.edges[at].iter().filter_map(|edge| match edge.target {
        Target::Inside(next) => Some(next),
        Target::BeyondCount | Target::BeyondGeneral => None,
    });
    targets.collect()
}

/// The states on all paths that begin in `starts` and stay in `within`.
fn closure(
    starts: impl IntoIterator<Item = usize>,
    within: &States,
    next: impl Fn(usize) -> Vec<usize>,
) -> States {
    let (mut reached, mut open) = (States::new(), Vec::from_iter(starts));
    while let Some(at) = open.pop() {
        if within.contains(&at) && reached.insert(at) {
            open.extend(next(at));
        }
    }
    reached
}
