//! Stalls that the boundary hides from the search for fair cycles.
//!
//! A node that retries for ever and counts its retries has no cycle: all its behaviours leave the boundary. So a property
//! without a fair cycle holds only if the goal can be reached from every state that waits for it. Where the boundary
//! cuts off every path, one fair run may be [continued](crate::Explorer::continuing) beyond it.

use crate::bad::Bad;
use crate::components::Components;
use crate::cycle::Cycles;
use crate::explore::{Beyond, Explored, hasher};
use crate::fairness::Fairness;
use crate::graph::OUTSIDE;
use crate::lasso::Lasso;
use crate::property::{Form, Property};
use crate::reach::Reach;
use crate::replay::CheckError;
use crate::stem::{self, Outline};
use ahash::RandomState;
use hashbrown::{HashMap, HashSet};
use stateright::Model;
use std::fmt::{self, Debug};
use std::hash::Hash;

/// The longest run that is continued beyond the boundary.
const CONTINUED_STEPS_MAX: usize = 2_000;
/// For *eventually always*, the goal must hold in this many consecutive states of a continued run.
const LASTING_STEPS: usize = 200;
/// This many stuck states are tried in the order of their depth, so that the path to a stall is short. The others are
/// tried deepest first, because one run then settles all states that lead to its start.
const SHALLOW_STATES: usize = 32;

/// The reason why the boundary leaves a property undecided, with the behaviour that shows it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Stall<S, A, C> {
    /// The kind of stall.
    pub kind: StallKind<C>,
    /// The path to the stuck state, or the lasso.
    pub path: Lasso<S, A, C>,
}

/// The kinds of [`Stall`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StallKind<C> {
    /// No fair steps lead from the last state to the goal.
    Stuck,
    /// The cycle avoids the goal, and is fair to all classes but these, whose steps the boundary cuts off.
    Cycle(Vec<C>),
    /// The last state waits for the goal, and the boundary cuts off a [suspect](crate::Explorer::suspecting) step of this class.
    CutOff(C),
}

impl<C: Debug> fmt::Display for StallKind<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StallKind::Stuck => {
                f.write_str("after these steps, no run reaches the goal within the bounds")
            }
            StallKind::CutOff(class) => write!(
                f,
                "after these steps, the bounds cut off a run that may never reach the goal ({class:?})"
            ),
            StallKind::Cycle(classes) => {
                let classes = Vec::from_iter(classes.iter().map(|class| format!("{class:?}")));
                write!(
                    f,
                    "this cycle never reaches the goal, and is unfair only to steps that the bounds cut off ({})",
                    classes.join(", ")
                )
            }
        }
    }
}

/// The result of looking for a stall.
pub(crate) enum Progressing<S, A, C> {
    Yes,
    No(Box<Stall<S, A, C>>),
    Interrupted,
}

type Checked<M, C> = Result<Progressing<<M as Model>::State, <M as Model>::Action, C>, CheckError>;

impl<M: Model, C: Clone + Eq + Hash + Ord> Explored<'_, M, C>
where
    M::State: Hash,
    M::Action: Debug,
{
    /// Looks for a stall of a property that has no fair cycle. `labels` is `fairness` for the classes of the graph.
    pub(crate) fn progresses(
        &self,
        property: usize,
        bad: &Bad<'_>,
        labels: &[Fairness],
        fairness: &dyn Fn(&C) -> Fairness,
    ) -> Checked<M, C> {
        let (cuts, property) = (&self.cuts[property], &self.properties[property]);
        let stalled = |kind, outline: &Outline| {
            let path = self.replay(outline, labels)?;
            Ok(Progressing::No(Box::new(Stall { kind, path })))
        };
        let mut reach = Reach::new(bad, labels);
        if let Some((outline, blocked)) = hidden_cycle(&reach, bad, labels) {
            let blocked = blocked.iter().filter_map(|label| self.class_of(*label));
            return stalled(StallKind::Cycle(blocked.cloned().collect()), &outline);
        }
        if property.form() == Form::EventuallyAlways {
            reach.require_lasting_goal();
        }
        let states = || 0..self.graph.states();
        let shallow = states().filter(|state| reach.is_stuck(*state));
        let shallow: Vec<u32> = shallow.take(SHALLOW_STATES).collect();
        let mut released = HashSet::with_hasher(hasher());
        for state in shallow.into_iter().chain(states().rev()) {
            if !reach.is_stuck(state) {
                continue;
            }
            if self.is_interrupted() {
                return Ok(Progressing::Interrupted);
            }
            let outline = Outline {
                stem: reach.path_to(state),
                cycle: Vec::new(),
            };
            let mut path = self.replay(&outline, labels)?;
            let start = path.steps.pop().map_or(path.initial, |step| step.state);
            if !self.continues(start, property, fairness, &mut released) {
                return stalled(StallKind::Stuck, &outline);
            }
            reach.release(state);
        }
        let mut waiting = cuts.iter().filter(|(state, _)| reach.waits(*state));
        let first = waiting.find_map(|&(state, label)| Some((state, self.class_of(label)?)));
        let Some((state, class)) = first else {
            return Ok(Progressing::Yes);
        };
        let (stem, cycle) = (reach.path_to(state), Vec::new());
        stalled(StallKind::CutOff(class.clone()), &Outline { stem, cycle })
    }

    /// Whether one fair run from `state` reaches the goal beyond the boundary. `released` has the hashes of the states on
    /// earlier runs that did.
    fn continues(
        &self,
        mut state: M::State,
        property: &Property<M>,
        fairness: &dyn Fn(&C) -> Fairness,
        released: &mut HashSet<u64, RandomState>,
    ) -> bool {
        let Some(beyond) = &self.beyond else {
            return false;
        };
        let needed = match property.form() {
            Form::EventuallyAlways => LASTING_STEPS,
            _ => 1,
        };
        let mut scheduler = Scheduler {
            beyond,
            fairness,
            last_taken: HashMap::with_hasher(hasher()),
            has_skipped: false,
        };
        let mut lasted = 0;
        let mut run = Vec::new();
        for step in 1..=CONTINUED_STEPS_MAX {
            let hash = hasher().hash_one(&state);
            lasted = usize::from(property.is_goal(&state)) * (lasted + 1);
            let is_known = released.contains(&hash);
            let is_open = lasted < needed && !is_known;
            let next = is_open.then(|| scheduler.step(self, &state, step));
            let Some(next) = next.flatten() else {
                // A step that the run had to skip might end a goal that must last.
                let is_released =
                    (is_known || lasted > 0) && (needed == 1 || !scheduler.has_skipped);
                released.extend(run.into_iter().filter(|_| is_released));
                return is_released;
            };
            run.push(hash);
            state = next;
        }
        false
    }
}

/// Chooses the steps of a continued run.
struct Scheduler<'a, M: Model, C> {
    beyond: &'a Beyond<'a, M>,
    fairness: &'a dyn Fn(&C) -> Fairness,
    last_taken: HashMap<C, usize, RandomState>,
    /// Whether a bound that also applies to the continued run has prevented a step.
    has_skipped: bool,
}

impl<M: Model<State: Hash>, C: Eq + Hash> Scheduler<'_, M, C> {
    /// Takes a step of the fair class that has waited longest; `None` if no fair step is possible.
    fn step(
        &mut self,
        explored: &Explored<'_, M, C>,
        state: &M::State,
        number: usize,
    ) -> Option<M::State> {
        let mut actions = Vec::new();
        explored.model.actions(state, &mut actions);
        let offered = actions.into_iter().map(|action| (action, None));
        let held = (explored.held_back)(state).into_iter();
        let mut fair = Vec::new();
        for (action, held) in offered.chain(held.map(|(action, next)| (action, Some(next)))) {
            match (explored.class)(state, &action) {
                Some(class) if (self.fairness)(&class) != Fairness::None => {
                    fair.push((class, action, held));
                }
                _ => {}
            }
        }
        // The rotation varies the choice among the actions of one class.
        let rotation = number % fair.len().max(1);
        fair.rotate_left(rotation);
        let own = hasher().hash_one(state);
        loop {
            let longest = (0..fair.len()).min_by_key(|at| self.last_taken.get(&fair[*at].0))?;
            let (class, action, held) = fair.swap_remove(longest);
            let next = held.or_else(|| explored.model.next_state(state, action));
            let Some(next) = next.filter(|next| hasher().hash_one(next) != own) else {
                continue;
            };
            if (self.beyond)(&next) {
                self.last_taken.insert(class, number);
                return Some(next);
            }
            self.has_skipped = true;
        }
    }
}

/// A cycle that only blocked classes make unfair, with their labels.
fn hidden_cycle(
    reach: &Reach<'_>,
    bad: &Bad<'_>,
    fairness: &[Fairness],
) -> Option<(Outline, Vec<u16>)> {
    let relaxed = reach.without_blocked_classes()?;
    let in_relaxed = bad.in_graph(&relaxed);
    let outline = stem::shortest(&Cycles {
        bad: &in_relaxed,
        components: &Components::search(&in_relaxed, fairness),
        fairness,
    })?;
    let states = outline.cycle.iter().map(|edge| edge.target);
    let edges = states.flat_map(|state| bad.graph.edges(state).zip(relaxed.edges(state)));
    let blocked = edges.filter(|(edge, relaxed)| {
        edge.target == OUTSIDE
            && edge.label != relaxed.label
            && fairness[usize::from(edge.label)] != Fairness::None
    });
    let mut blocked: Vec<u16> = blocked.map(|(edge, _)| edge.label).collect();
    blocked.sort_unstable();
    blocked.dedup();
    Some((outline, blocked))
}
