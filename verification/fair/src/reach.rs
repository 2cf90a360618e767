//! Which states that wait for a property's goal can still reach it inside the boundary.
//!
//! Only steps of fair classes count. If a property holds, such steps alone lead to its goal from every state that waits
//! for it, because a scheduler that takes them in turn and nothing else produces a fair behaviour.

use crate::bad::Bad;
use crate::components::Components;
use crate::fairness::Fairness;
use crate::graph::{Graph, NO_STATE, OUTSIDE, UNLABELLED};
use hashbrown::HashSet;

/// The states that wait for the goal, and those among them that are known to reach it.
pub(crate) struct Reach<'a> {
    bad: &'a Bad<'a>,
    fairness: &'a [Fairness],
    /// For a waiting state, its predecessor on a path that waits all the time, or itself where the wait begins.
    /// [`NO_STATE`] for other states.
    parents: Vec<u32>,
    /// The sources of the fair edges into state `s` are `sources[offsets[s]..offsets[s + 1]]`.
    offsets: Vec<u32>,
    sources: Vec<u32>,
    reaches: Vec<bool>,
}

impl<'a> Reach<'a> {
    pub(crate) fn new(bad: &'a Bad<'a>, fairness: &'a [Fairness]) -> Self {
        let states = bad.graph.states();
        let mut reach = Reach {
            bad,
            fairness,
            parents: waiting(bad),
            offsets: Vec::new(),
            sources: Vec::new(),
            reaches: Vec::new(),
        };
        reach.reverse_edges();
        reach.reaches = reach.leading_to((0..states).filter(|state| bad.is_goal(*state)));
        reach
    }

    pub(crate) fn waits(&self, state: u32) -> bool {
        self.parents[state as usize] != NO_STATE
    }

    /// The targets of the fair edges of a waiting state, [`OUTSIDE`] included.
    fn fair_targets(&self, state: u32) -> impl Iterator<Item = u32> {
        let edges = self.bad.graph.edges(state);
        let fair = edges.filter(move |edge| {
            self.waits(state) && self.fairness[usize::from(edge.label)] != Fairness::None
        });
        fair.map(|edge| edge.target)
    }

    fn reverse_edges(&mut self) {
        let states = self.bad.graph.states();
        let inner = |state| self.fair_targets(state).filter(|target| *target != OUTSIDE);
        let mut offsets = vec![0_u32; states as usize + 1];
        for target in (0..states).flat_map(inner) {
            offsets[target as usize] += 1;
        }
        let mut total = 0;
        for offset in &mut offsets {
            total += *offset;
            *offset = total;
        }
        // Each offset is now the end of its range, and moves to the start as the range is filled.
        let mut sources = vec![0; total as usize];
        for state in 0..states {
            for target in inner(state) {
                offsets[target as usize] -= 1;
                sources[offsets[target as usize] as usize] = state;
            }
        }
        (self.offsets, self.sources) = (offsets, sources);
    }

    /// For each state, whether fair edges lead from it to one of `targets`.
    fn leading_to(&self, targets: impl Iterator<Item = u32>) -> Vec<bool> {
        let mut leads = vec![false; self.parents.len()];
        targets.for_each(|target| self.spread(&mut leads, target));
        leads
    }

    fn spread(&self, leads: &mut [bool], target: u32) {
        if std::mem::replace(&mut leads[target as usize], true) {
            return;
        }
        let mut open = vec![target];
        while let Some(state) = open.pop() {
            let (start, end) = (
                self.offsets[state as usize],
                self.offsets[state as usize + 1],
            );
            for source in &self.sources[start as usize..end as usize] {
                if !std::mem::replace(&mut leads[*source as usize], true) {
                    open.push(*source);
                }
            }
        }
    }

    /// For *eventually always*: counts only goal states from which fair steps neither leave the goal nor the boundary.
    pub(crate) fn require_lasting_goal(&mut self) {
        let states = || 0..self.bad.graph.states();
        let is_unsettled = |state: &u32| {
            !self.bad.is_goal(*state) || self.fair_targets(*state).any(|to| to == OUTSIDE)
        };
        let unsettled = self.leading_to(states().filter(is_unsettled));
        self.reaches = self.leading_to(states().filter(|state| !unsettled[*state as usize]));
    }

    /// Whether `state` waits for the goal and is not known to reach it.
    pub(crate) fn is_stuck(&self, state: u32) -> bool {
        self.waits(state) && !self.reaches[state as usize]
    }

    /// Records that `state` reaches the goal beyond the boundary, and so does every state that leads to it.
    pub(crate) fn release(&mut self, state: u32) {
        let mut reaches = std::mem::take(&mut self.reaches);
        self.spread(&mut reaches, state);
        self.reaches = reaches;
    }

    /// The states from an initial one to a waiting state, on a path that ends in the wait.
    pub(crate) fn path_to(&self, mut state: u32) -> Vec<u32> {
        let mut waiting = Vec::new();
        while self.parents[state as usize] != state {
            waiting.push(state);
            state = self.parents[state as usize];
        }
        let mut path = self.bad.graph.path_to(state);
        path.extend(waiting.into_iter().rev());
        path
    }

    /// The graph without the fairness of classes that the boundary blocks throughout a component, in the states that can
    /// reach the goal without them; `None` if there are no such classes.
    ///
    /// A counter that has nothing to do with the property and has reached its bound would otherwise make every cycle
    /// unfair, and so hide a livelock.
    pub(crate) fn without_blocked_classes(&self) -> Option<Graph> {
        let graph = self.bad.graph;
        let components = Components::search(self.bad, &vec![Fairness::None; self.fairness.len()]);
        let is_cut = |state: u32| self.fair_targets(state).any(|to| to == OUTSIDE);
        let is_in_cycle = |state: u32| {
            let mut edges = graph.inner_edges(state);
            edges.any(|edge| components.fair(edge.target) == components.fair(state))
        };
        let candidates = (0..graph.states())
            .filter(|state| self.reaches[*state as usize] && is_cut(*state) && is_in_cycle(*state));
        let candidates: Vec<u32> = candidates.collect();
        let affected: HashSet<_, ahash::RandomState> = (candidates.iter())
            .map(|state| components.fair(*state))
            .collect();
        let mut possible = HashSet::<_, ahash::RandomState>::default();
        for state in 0..graph.states() {
            let component = components.fair(state);
            if affected.contains(&component) {
                possible.extend(graph.inner_edges(state).map(|edge| (component, edge.label)));
            }
        }
        let mut relaxed: Option<Graph> = None;
        for state in candidates {
            let (start, end) = graph.range(state);
            for edge in start as usize..end as usize {
                if !possible.contains(&(components.fair(state), graph.labels[edge])) {
                    relaxed.get_or_insert_with(|| graph.clone()).labels[edge] = UNLABELLED;
                }
            }
        }
        relaxed
    }
}

/// See [`Reach::parents`].
fn waiting(bad: &Bad<'_>) -> Vec<u32> {
    let states = 0..bad.graph.states();
    let mut parents = vec![NO_STATE; states.len()];
    let mut found: Vec<u32> = states.filter(|state| bad.entry(*state)).collect();
    for state in &found {
        parents[*state as usize] = *state;
    }
    let mut next = 0;
    while let Some(&state) = found.get(next) {
        for edge in bad.graph.inner_edges(state) {
            if parents[edge.target as usize] == NO_STATE && bad.allowed(edge.target) {
                parents[edge.target as usize] = state;
                found.push(edge.target);
            }
        }
        next += 1;
    }
    parents
}
