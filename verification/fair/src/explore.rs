//! The walk over a model's whole graph, breadth first.

use crate::bits::Bits;
use crate::fairness::Fairness;
use crate::graph::{Edge, Graph, NO_STATE, OUTSIDE, UNLABELLED};
use crate::property::{Form, Property};
use crate::report::{Size, Stop};
use ahash::RandomState;
use hashbrown::{HashMap, HashTable};
use stateright::Model;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::hash::Hash;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// More states than this are not explored, whatever is asked for: marks of components, at most three
/// per state, must fit into 31 bits.
const MOST_STATES: usize = 1 << 29;
/// Edges are counted in 32 bits.
const MOST_EDGES: usize = u32::MAX as usize - 1;
/// The number of states between two calls of the progress callback.
const STATES_PER_PROGRESS: u32 = 1 << 10;

/// To which class an action belongs in a state.
pub(crate) type Classify<'m, M, C> =
    Box<dyn Fn(&<M as Model>::State, &<M as Model>::Action) -> Option<C> + 'm>;

/// The steps of a state that a bound withholds, each with the state that it leads to.
pub(crate) type HeldBack<'m, M> =
    Box<dyn Fn(&<M as Model>::State) -> Vec<(<M as Model>::Action, <M as Model>::State)> + 'm>;

/// The classes that an action restarts in a state.
pub(crate) type Restarts<'m, M, C> =
    Box<dyn Fn(&<M as Model>::State, &<M as Model>::Action) -> Vec<C> + 'm>;

/// Whether cutting off a step of a class to a state beyond the boundary may hide a livelock.
type Suspect<'m, M, C> = Box<dyn Fn(&C, &<M as Model>::State) -> bool + 'm>;

/// The states beyond the boundary into which a run may be continued.
pub(crate) type Beyond<'m, M> = Box<dyn Fn(&<M as Model>::State) -> bool + 'm>;

type OnProgress<'m> = Box<dyn FnMut(Progress) -> ControlFlow<()> + 'm>;

/// Builder of an exploration: a model, the classes of its actions, and properties.
pub struct Explorer<'m, M: Model, C> {
    model: &'m M,
    class: Classify<'m, M, C>,
    held_back: HeldBack<'m, M>,
    restarts: Restarts<'m, M, C>,
    is_suspect: Suspect<'m, M, C>,
    beyond: Option<Beyond<'m, M>>,
    properties: Vec<Property<M>>,
    max_states: usize,
    progress: OnProgress<'m>,
}

/// The progress of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// States found so far.
    pub states: usize,
    /// Of these, states whose successors are known.
    pub expanded: usize,
    /// Edges so far.
    pub edges: usize,
}

/// Why a graph cannot be built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExploreError {
    /// More than 65535 classes: an edge stores the number of its class in 16 bits.
    #[error("the actions are of more than 65535 classes")]
    TooManyClasses,
}

/// The graph of a model, with its properties evaluated in every state: ready to be judged under any
/// fairness.
pub struct Explored<'m, M: Model, C> {
    pub(crate) model: &'m M,
    pub(crate) properties: Vec<Property<M>>,
    /// The bits of each property's predicates.
    pub(crate) truths: Vec<Vec<Bits>>,
    /// For each property, the [suspect](Explorer::suspecting) steps that do not end a wait for its goal, as sources and labels.
    pub(crate) cuts: Vec<Vec<(u32, u16)>>,
    pub(crate) graph: Graph,
    pub(crate) class: Classify<'m, M, C>,
    pub(crate) held_back: HeldBack<'m, M>,
    pub(crate) restarts: Restarts<'m, M, C>,
    pub(crate) beyond: Option<Beyond<'m, M>>,
    progress: RefCell<OnProgress<'m>>,
    /// The class of each label, from label 1.
    pub(crate) classes: Vec<C>,
    pub(crate) bounded: bool,
    pub(crate) stop: Option<Stop>,
    pub(crate) size: Size,
    pub(crate) time: Duration,
}

impl<'m, M: Model, C: Clone + Eq + Hash> Explorer<'m, M, C>
where
    M::State: Hash,
{
    /// An exploration of `model`, whose actions belong to classes as `class` says; no fairness is assumed for an action
    /// without a class.
    pub fn new(
        model: &'m M,
        class: impl Fn(&M::State, &M::Action) -> Option<C> + 'm,
    ) -> Explorer<'m, M, C> {
        Explorer {
            model,
            class: Box::new(class),
            held_back: Box::new(|_| Vec::new()),
            restarts: Box::new(|_, _| Vec::new()),
            is_suspect: Box::new(|_, _| false),
            beyond: None,
            properties: Vec::new(),
            max_states: MOST_STATES,
            progress: Box::new(|_| ControlFlow::Continue(())),
        }
    }

    /// Adds steps that the model does not offer only because of a bound, each with the state that it leads to.
    /// They count as steps that leave the boundary, so a state is no dead end because of them.
    pub fn held_back(
        mut self,
        steps: impl Fn(&M::State) -> Vec<(M::Action, M::State)> + 'm,
    ) -> Self {
        let earlier = self.held_back;
        self.held_back =
            Box::new(move |state| earlier(state).into_iter().chain(steps(state)).collect());
        self
    }

    /// Names the classes that an action restarts, as arming a timer again does. A weakly fair class need not be taken
    /// if it is restarted again and again, although it stays enabled.
    pub fn restarting(mut self, classes: impl Fn(&M::State, &M::Action) -> Vec<C> + 'm) -> Self {
        self.restarts = Box::new(classes);
        self
    }

    /// Selects, by their class and the state that they lead to, the steps beyond the boundary that may continue a livelock.
    /// A property is undecided if one is cut off while a run waits for the goal, whatever the fairness of its class.
    ///
    /// A livelock that raises a bounded counter has no cycle, and the goal may stay reachable from all its states.
    pub fn suspecting(mut self, is_suspect: impl Fn(&C, &M::State) -> bool + 'm) -> Self {
        self.is_suspect = Box::new(is_suspect);
        self
    }

    /// Where the boundary cuts off every path to a goal, accepts one fair run that reaches the goal beyond it. The run
    /// stays in states that `allows` is true of, and may take steps that are [held back](Explorer::held_back).
    ///
    /// One run cannot show a livelock that needs a particular schedule. So do not lift the bound on a counter that grows
    /// in every round of a possible livelock.
    pub fn continuing(mut self, allows: impl Fn(&M::State) -> bool + 'm) -> Self {
        self.beyond = Some(Box::new(allows));
        self
    }

    /// Adds a property.
    pub fn property(mut self, property: Property<M>) -> Self {
        self.properties.push(property);
        self
    }

    /// Adds properties.
    pub fn properties(mut self, properties: impl IntoIterator<Item = Property<M>>) -> Self {
        self.properties.extend(properties);
        self
    }

    /// Explores at most `states` states, and never more than 2^29.
    pub fn max_states(mut self, states: usize) -> Self {
        self.max_states = states.min(MOST_STATES);
        self
    }

    /// Calls `progress` periodically; the exploration ends early if it returns `Break`.
    pub fn progress(mut self, progress: impl FnMut(Progress) -> ControlFlow<()> + 'm) -> Self {
        self.progress = Box::new(progress);
        self
    }

    /// Builds the state graph, breadth first.
    pub fn explore(mut self) -> Result<Explored<'m, M, C>, ExploreError> {
        let start = Instant::now();
        let mut walk = Walk::new(self.model, self.max_states);
        walk.cuts.resize(self.properties.len(), Vec::new());
        let none = |property: &Property<M>| vec![Bits::default(); property.predicates().len()];
        let mut truths: Vec<Vec<Bits>> = self.properties.iter().map(none).collect();
        let mut expanded: u32 = 0;
        let mut levels = Levels::new(walk.graph.states());
        while let Some(state) = walk.frontier.pop_front() {
            for (property, bits) in self.properties.iter().zip(&mut truths) {
                for (predicate, bits) in property.predicates().iter().zip(bits) {
                    bits.push(predicate(&state));
                }
            }
            walk.expand(expanded, &state, &self)?;
            expanded += 1;
            levels.expanded(expanded, walk.graph.states());
            if walk.graph.targets.len() > MOST_EDGES {
                // The state's own edges may not all be counted: it is forgotten too.
                expanded -= 1;
                walk.graph.offsets.pop();
                walk.stop = Some(Stop::MaxEdges);
                break;
            }
            if expanded.is_multiple_of(STATES_PER_PROGRESS)
                && (self.progress)(walk.progress(expanded)).is_break()
            {
                walk.stop = Some(Stop::Interrupted);
                break;
            }
        }
        walk.finish(expanded);
        let mut explored = Explored {
            model: self.model,
            properties: self.properties,
            size: Size::default(),
            truths,
            cuts: walk.cuts,
            graph: walk.graph,
            class: self.class,
            held_back: self.held_back,
            restarts: self.restarts,
            beyond: self.beyond,
            progress: RefCell::new(self.progress),
            classes: walk.classes,
            bounded: walk.bounded,
            stop: walk.stop,
            time: start.elapsed(),
        };
        explored.size = explored.measure(levels.depth, walk.widest);
        Ok(explored)
    }
}

impl<M: Model, C> Explored<'_, M, C> {
    /// The size of the graph.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Whether states outside of the boundary were left out.
    pub fn bounded(&self) -> bool {
        self.bounded
    }

    /// Why the exploration ended early, if it did.
    pub fn stop(&self) -> Option<Stop> {
        self.stop
    }

    /// The classes that occur, in the order in which they were found.
    pub fn classes(&self) -> &[C] {
        &self.classes
    }

    /// Whether the progress callback asks to end the work on the finished graph.
    pub(crate) fn is_interrupted(&self) -> bool {
        let progress = Progress {
            states: self.size.states,
            expanded: self.size.states,
            edges: self.size.edges,
        };
        (self.progress.borrow_mut())(progress).is_break()
    }

    /// The fairness of each label.
    pub(crate) fn labels(&self, fairness: impl Fn(&C) -> Fairness) -> Vec<Fairness> {
        let labelled = self.classes.iter().map(fairness);
        std::iter::once(Fairness::None).chain(labelled).collect()
    }

    fn measure(&self, depth: usize, widest: usize) -> Size {
        let bits = self.truths.iter().flatten().map(Bits::bytes);
        Size {
            states: self.graph.fingerprints.len(),
            edges: self.graph.targets.len(),
            depth,
            widest_frontier: widest,
            state_bytes: self.graph.state_bytes() + bits.sum::<usize>(),
            edge_bytes: self.graph.edge_bytes(),
        }
    }
}

/// Counts the levels of the search, as TLC counts the depth of a graph.
struct Levels {
    depth: usize,
    /// Where the current level ends.
    end: u32,
}

impl Levels {
    fn new(initial: u32) -> Self {
        Levels {
            depth: usize::from(initial > 0),
            end: initial,
        }
    }

    fn expanded(&mut self, expanded: u32, states: u32) {
        if expanded == self.end && states > self.end {
            self.depth += 1;
            self.end = states;
        }
    }
}

/// The search as it goes.
struct Walk<'m, M: Model, C> {
    model: &'m M,
    graph: Graph,
    hasher: RandomState,
    /// The states' numbers, by hash.
    numbers: HashTable<u32>,
    /// The states that are not expanded yet, in the order of their numbers.
    frontier: VecDeque<M::State>,
    widest: usize,
    labels: HashMap<C, u16, RandomState>,
    classes: Vec<C>,
    max_states: usize,
    bounded: bool,
    stop: Option<Stop>,
    actions: Vec<M::Action>,
    edges: Vec<Edge>,
    /// See [`Explored::cuts`].
    cuts: Vec<Vec<(u32, u16)>>,
}

impl<'m, M: Model, C: Clone + Eq + Hash> Walk<'m, M, C>
where
    M::State: Hash,
{
    fn new(model: &'m M, max_states: usize) -> Self {
        let mut walk = Walk {
            model,
            graph: Graph::default(),
            hasher: hasher(),
            numbers: HashTable::new(),
            frontier: VecDeque::new(),
            widest: 0,
            labels: HashMap::with_hasher(hasher()),
            classes: Vec::new(),
            max_states,
            bounded: false,
            stop: None,
            actions: Vec::new(),
            edges: Vec::new(),
            cuts: Vec::new(),
        };
        for state in model.init_states() {
            let fingerprint = walk.hasher.hash_one(&state);
            // An initial state beyond the boundary is left out.
            let _ = walk.number(fingerprint, state, NO_STATE);
        }
        walk.graph.initial = walk.graph.states();
        walk.graph.offsets.push(0);
        walk
    }

    /// Finds the edges of a state, and the states to which they lead.
    fn expand(
        &mut self,
        number: u32,
        state: &M::State,
        explorer: &Explorer<'m, M, C>,
    ) -> Result<(), ExploreError> {
        let (class, mut restarts) = (&explorer.class, Vec::new());
        let own = self.graph.fingerprints[number as usize];
        let mut actions = std::mem::take(&mut self.actions);
        self.model.actions(state, &mut actions);
        for action in actions.drain(..) {
            let (class, restarted) = (class(state, &action), (explorer.restarts)(state, &action));
            let Some(next) = self.model.next_state(state, action) else {
                continue;
            };
            let fingerprint = self.hasher.hash_one(&next);
            if fingerprint == own {
                // A stuttering step, which every state has anyhow.
                restarts.extend(restarted.into_iter().map(|class| (number, class)));
                continue;
            }
            let label = class.map_or(Ok(UNLABELLED), |class| self.label(class))?;
            let target = self
                .number(fingerprint, next, number)
                .unwrap_or_else(|beyond| {
                    self.cut(number, label, &beyond, explorer);
                    OUTSIDE
                });
            if target != OUTSIDE || label != UNLABELLED {
                self.edges.push(Edge::new(target, label));
            }
            if target != OUTSIDE {
                restarts.extend(restarted.into_iter().map(|class| (target, class)));
            }
        }
        for (action, next) in (explorer.held_back)(state) {
            let class = class(state, &action).filter(|_| self.hasher.hash_one(&next) != own);
            if let Some(class) = class {
                let (target, label) = (OUTSIDE, self.label(class)?);
                self.edges.push(Edge::new(target, label));
                self.cut(number, label, &next, explorer);
                self.bounded = true;
            }
        }
        self.actions = actions;
        self.edges.sort_unstable();
        self.edges.dedup();
        for (target, class) in restarts {
            let is_enabled = |label: &u16| self.edges.iter().any(|edge| edge.label == *label);
            if let Some(label) = self.labels.get(&class).copied().filter(is_enabled) {
                let restarts = true;
                let edge = Edge {
                    target,
                    label,
                    restarts,
                };
                self.graph.restarts.push((number, edge));
            }
        }
        for edge in self.edges.drain(..) {
            self.graph.targets.push(edge.target);
            self.graph.labels.push(edge.label);
        }
        // Truncated only when the search is about to end because of it.
        self.graph.offsets.push(self.graph.targets.len() as u32);
        self.widest = self.widest.max(self.frontier.len());
        Ok(())
    }

    /// Records a step that the boundary cuts off, if it is suspect.
    fn cut(&mut self, from: u32, label: u16, next: &M::State, explorer: &Explorer<'m, M, C>) {
        let class = label
            .checked_sub(1)
            .map(|at| &self.classes[usize::from(at)]);
        if class.is_some_and(|class| (explorer.is_suspect)(class, next)) {
            for (property, cuts) in explorer.properties.iter().zip(&mut self.cuts) {
                let ends_wait = property.form() != Form::EventuallyAlways && property.is_goal(next);
                cuts.extend((!ends_wait).then_some((from, label)));
            }
        }
    }

    /// The number of a state, which is new if it was not seen yet. A state beyond the boundary is returned as the error.
    fn number(
        &mut self,
        fingerprint: u64,
        state: M::State,
        predecessor: u32,
    ) -> Result<u32, M::State> {
        let fingerprints = &self.graph.fingerprints;
        let same = |number: &u32| fingerprints[*number as usize] == fingerprint;
        if let Some(number) = self.numbers.find(fingerprint, same) {
            return Ok(*number);
        }
        if !self.model.within_boundary(&state) {
            self.bounded = true;
            return Err(state);
        }
        if fingerprints.len() >= self.max_states {
            self.stop = Some(Stop::MaxStates);
            return Ok(OUTSIDE);
        }
        let number = self.graph.states();
        let hash = |number: &u32| fingerprints[*number as usize];
        self.numbers.insert_unique(fingerprint, number, hash);
        self.graph.fingerprints.push(fingerprint);
        self.graph.predecessors.push(predecessor);
        self.frontier.push_back(state);
        Ok(number)
    }

    fn label(&mut self, class: C) -> Result<u16, ExploreError> {
        if let Some(label) = self.labels.get(&class) {
            return Ok(*label);
        }
        let label =
            u16::try_from(self.classes.len() + 1).map_err(|_| ExploreError::TooManyClasses)?;
        self.classes.push(class.clone());
        self.labels.insert(class, label);
        Ok(label)
    }

    fn progress(&self, expanded: u32) -> Progress {
        Progress {
            states: self.graph.fingerprints.len(),
            expanded: expanded as usize,
            edges: self.graph.targets.len(),
        }
    }

    /// Leaves what is expanded, and forgets what only served the search.
    fn finish(&mut self, expanded: u32) {
        self.numbers = HashTable::new();
        if expanded < self.graph.states() {
            let edges = self.graph.offsets.last().copied().unwrap_or(0) as usize;
            self.graph.targets.truncate(edges);
            self.graph.labels.truncate(edges);
            self.graph.truncate(expanded);
        }
        self.graph.shrink();
    }
}

/// The seeds are fixed, so that a state has the same hash when a path to it is walked again.
pub(crate) fn hasher() -> RandomState {
    RandomState::with_seeds(1, 2, 3, 4)
}
