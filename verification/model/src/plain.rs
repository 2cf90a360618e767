//! Any stateright `Model`, checked as it is: without nodes, disks or a network of Quorate's.

mod explore;
mod liveness;
mod original;
mod replay;
mod safety;
mod search;
mod trace;

use crate::{Bound, CheckError, Counterexample, Covered, Declared, LivenessCheck, LivenessReport};
use crate::{Explorable, Options, Replay, ReplayMismatch, Report, Tuning};
use quorate_fair::{Fairness, Form};
use stateright::{Expectation, Model};
use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

/// The name of the bound on the steps of a path.
pub const DEPTH: &str = "depth";

/// A stateright `Model` with the traits that stateright's own checker and reports need.
pub trait SharedModel:
    Model<State: Hash + Debug + Send + Sync, Action: Debug> + Send + Sync + 'static
{
}

impl<M> SharedModel for M where
    M: Model<State: Hash + Debug + Send + Sync, Action: Debug> + Send + Sync + 'static
{
}

/// A stateright `Model` of any kind, for Quorate's safety and liveness checks, reports and replay.
///
/// The model keeps its meaning: its states are those that stateright visits. Two things are stricter. Invariants are
/// also evaluated one step outside `within_boundary`, and an `Eventually` property is decided on all fair behaviours,
/// so a cycle is a counterexample too.
///
/// The model and its states must be `Send` and `Sync`, the states also `Hash` and `Debug`, and the actions `Debug`. These
/// limits apply:
///
/// - `within_boundary` is trusted even if it removes a whole kind of step.
/// - Liveness is undecided if a bound cuts off every path from some state to the goal.
/// - The search is breadth first and has no symmetry reduction.
/// - Only a sample of the steps is tested for two results, and of the states for an incomplete `Hash`.
/// - A panic in `init_states`, `within_boundary`, a liveness condition or a fairness selector leaves the properties
///   undecided.
///
/// ```
/// use quorate_model::{LivenessCheck, ModelScenario, Options};
/// use stateright::Model;
///
/// struct Clock;
///
/// impl Model for Clock {
///     type State = u8;
///     type Action = ();
///     fn init_states(&self) -> Vec<u8> { vec![0] }
///     fn actions(&self, _: &u8, actions: &mut Vec<()>) { actions.push(()) }
///     fn next_state(&self, hour: &u8, (): ()) -> Option<u8> { Some((hour + 1) % 24) }
/// }
///
/// let day = ModelScenario::new("one day", Clock).always_eventually("it is noon", |_, hour| *hour == 12);
/// assert!(Box::new(day).check_liveness(Options::default())?.passed());
/// # Ok::<(), quorate_model::CheckError>(())
/// ```
pub struct ModelScenario<M: Model> {
    name: String,
    model: Arc<M>,
    /// The model's `Always` and `Sometimes` properties.
    properties: Vec<StateProperty<M>>,
    promises: Vec<Promise<M>>,
    rules: Vec<FairnessRule<M>>,
    depth: Option<usize>,
    continues: bool,
    stays_within: bool,
    /// Further conditions of the boundary.
    limits: Vec<Condition<M>>,
    /// The name and the value of such a condition, if reports must mention it.
    added_limit: Option<String>,
    /// Whether states are also told apart by their debug output, because their `Hash` omits a field.
    uses_text: bool,
}

type Condition<M> = Arc<dyn Fn(&M, &<M as Model>::State) -> bool + Send + Sync>;
type IsAction<M> = Arc<dyn Fn(&<M as Model>::Action) -> bool + Send + Sync>;

/// The hashes of states.
type Keys = HashSet<u64, ahash::RandomState>;

struct StateProperty<M: Model> {
    name: &'static str,
    expectation: crate::Expectation,
    condition: Condition<M>,
}

/// A liveness property. Only *leads to* has a `cause`.
struct Promise<M: Model> {
    name: &'static str,
    form: Form,
    cause: Option<Condition<M>>,
    goal: Condition<M>,
}

struct FairnessRule<M: Model> {
    name: &'static str,
    fairness: Fairness,
    matches: IsAction<M>,
    /// Whether each distinct action is a class of its own.
    is_for_each: bool,
}

impl<M: SharedModel> ModelScenario<M> {
    /// Takes `model` with its properties and its boundary. `name` is the name of the configuration in reports.
    pub fn new(name: impl Into<String>, model: M) -> Self {
        Self::shared(name.into(), Arc::new(model))
    }

    fn shared(name: String, model: Arc<M>) -> Self {
        let (mut properties, mut promises) = (Vec::new(), Vec::new());
        for property in model.properties() {
            let (name, condition) = (property.name, property.condition);
            let expectation = match property.expectation {
                Expectation::Always => crate::Expectation::Always,
                Expectation::Sometimes => crate::Expectation::Sometimes,
                Expectation::Eventually => {
                    promises.push(Promise::new(name, Form::Eventually, condition));
                    continue;
                }
            };
            properties.push(StateProperty {
                name,
                expectation,
                condition: Arc::new(condition),
            });
        }
        ModelScenario {
            name,
            model,
            properties,
            promises,
            rules: Vec::new(),
            depth: None,
            continues: false,
            stays_within: false,
            limits: Vec::new(),
            added_limit: None,
            uses_text: false,
        }
    }

    /// Explores only the states that at most `steps` steps lead to, whatever the number of threads. On one
    /// thread, stateright's `target_max_depth(steps + 1)` counts the same states. If the limit cuts off a step, the verdict says so.
    #[must_use]
    pub fn max_depth(mut self, steps: usize) -> Self {
        self.depth = Some(steps);
        self
    }

    /// Adds the invariant that every state which no step changes satisfies `is_final`. A step that leaves the boundary or
    /// exceeds the depth counts as a step.
    #[must_use]
    pub fn no_deadlock(
        mut self,
        is_final: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        // The steps of a state outside the boundary are never taken.
        let condition = move |model: &M, state: &M::State| {
            is_final(model, state)
                || !model.within_boundary(state)
                || search::has_step(model, state)
        };
        self.properties.push(StateProperty {
            name: crate::NO_DEADLOCK,
            expectation: crate::Expectation::Always,
            condition: Arc::new(condition),
        });
        self
    }

    /// Adds a liveness property: whenever `cause` is true, `effect` must be true in the same state or a later one.
    #[must_use]
    pub fn leads_to(
        mut self,
        name: &'static str,
        cause: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
        effect: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.promises.push(Promise {
            cause: Some(Arc::new(cause)),
            ..Promise::new(name, Form::LeadsTo, effect)
        });
        self
    }

    /// Adds a liveness property: `condition` is true again and again.
    #[must_use]
    pub fn always_eventually(
        mut self,
        name: &'static str,
        condition: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        let promise = Promise::new(name, Form::AlwaysEventually, condition);
        self.promises.push(promise);
        self
    }

    /// Adds a liveness property: from some state on, `condition` stays true.
    #[must_use]
    pub fn eventually_always(
        mut self,
        name: &'static str,
        condition: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        let promise = Promise::new(name, Form::EventuallyAlways, condition);
        self.promises.push(promise);
        self
    }

    /// Assumes `fairness` of the actions that `matches` selects, taken together: any one of them satisfies it. No earlier
    /// assumption may select one of these actions; otherwise the liveness properties are undecided.
    ///
    /// A model without any assumption takes some step whenever it can, as in stateright. With one, only the selected
    /// actions ever have to happen, as in TLA+.
    #[must_use]
    pub fn fair(
        self,
        name: &'static str,
        fairness: Fairness,
        matches: impl Fn(&M::Action) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.rule(name, fairness, Arc::new(matches), false)
    }

    /// Like [`ModelScenario::fair`], but for each selected action alone. Actions are told apart by `format_action`. Those that
    /// an earlier assumption selects are left out.
    #[must_use]
    pub fn fair_each(
        self,
        name: &'static str,
        fairness: Fairness,
        matches: impl Fn(&M::Action) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.rule(name, fairness, Arc::new(matches), true)
    }

    fn rule(
        mut self,
        name: &'static str,
        fairness: Fairness,
        matches: IsAction<M>,
        is_for_each: bool,
    ) -> Self {
        self.rules.push(FairnessRule {
            name,
            fairness,
            matches,
            is_for_each,
        });
        self
    }

    /// Where the boundary or the depth cuts off every path to a goal, accepts one fair run that reaches it beyond them;
    /// see [`Liveness::continue_beyond_bounds`](crate::Liveness::continue_beyond_bounds).
    #[must_use]
    pub fn continue_beyond_bounds(mut self) -> Self {
        self.continues = true;
        self
    }

    /// Assumes that no livelock leaves the boundary or the depth; see
    /// [`Liveness::assume_within_bounds`](crate::Liveness::assume_within_bounds).
    #[must_use]
    pub fn assume_within_bounds(mut self) -> Self {
        self.stays_within = true;
        self
    }

    /// The safety check, without the model's types.
    #[doc(hidden)]
    pub fn for_safety(&self) -> Box<dyn PlainCheck> {
        Box::new(self.clone())
    }

    /// The same model with only the states whose hashes are `keys`.
    fn restricted(mut self, keys: Keys) -> Self {
        let key = self.key();
        let is_listed = move |_: &M, state: &M::State| keys.contains(&key(state));
        self.limits.push(Arc::new(is_listed));
        self
    }

    /// The function that computes the hash by which a state is known.
    fn key(&self) -> fn(&M::State) -> u64 {
        match self.uses_text {
            true => |state| search::key(state) ^ crate::hash::text_hash(state),
            false => search::key,
        }
    }

    /// Whether `state` is inside the boundary, whatever its depth.
    fn is_within(&self, state: &M::State) -> bool {
        let model = &*self.model;
        model.within_boundary(state) && self.limits.iter().all(|limit| limit(model, state))
    }

    fn bounds(&self) -> Vec<Bound> {
        let bound = |steps| Bound {
            name: DEPTH.to_owned(),
            limit: steps as u64,
        };
        Vec::from_iter(self.depth.map(bound))
    }
}

impl<M: Model> Promise<M> {
    fn new(
        name: &'static str,
        form: Form,
        goal: impl Fn(&M, &M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        Promise {
            name,
            form,
            cause: None,
            goal: Arc::new(goal),
        }
    }
}

impl<M: SharedModel> LivenessCheck for ModelScenario<M> {
    fn title(&self) -> &str {
        &self.name
    }

    fn limits(&self) -> Vec<Bound> {
        self.bounds()
    }

    fn declared(&self) -> Declared {
        Declared {
            safety: Vec::from_iter(self.properties.iter().map(|one| one.name.to_owned())),
            liveness: Vec::from_iter(self.promises.iter().map(|one| one.name.to_owned())),
            ..Declared::default()
        }
    }

    fn check_liveness_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<LivenessReport>, CheckError> {
        liveness::check(*self, options, tuning).map(Covered::from)
    }

    fn liveness_explorable(self: Box<Self>) -> Explorable {
        explore::for_liveness(*self)
    }

    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        _: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        replay::liveness(*self, counterexample)
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        let steps = usize::try_from(limit).ok().filter(|_| name == DEPTH);
        self.depth = steps.or(self.depth);
        steps.is_some()
    }
}

/// The safety check of a [`ModelScenario`]. Its name, bounds and properties are those of its liveness check.
#[doc(hidden)]
pub trait PlainCheck: LivenessCheck + Send {
    fn check_safety(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError>;

    fn replay_safety(
        self: Box<Self>,
        counterexample: &Counterexample,
    ) -> Result<Replay, ReplayMismatch>;

    /// The model with its properties of states, for the explorer.
    fn safety_explorable(self: Box<Self>) -> Option<Explorable> {
        None
    }
}

impl<M: SharedModel> PlainCheck for ModelScenario<M> {
    fn check_safety(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError> {
        safety::check(*self, options, tuning)
    }

    fn replay_safety(
        self: Box<Self>,
        counterexample: &Counterexample,
    ) -> Result<Replay, ReplayMismatch> {
        replay::safety(*self, counterexample)
    }

    fn safety_explorable(self: Box<Self>) -> Option<Explorable> {
        Some(explore::for_safety(*self))
    }
}

// A derived implementation would require `Clone` of the model.
impl<M: Model> Clone for ModelScenario<M> {
    fn clone(&self) -> Self {
        let promise = |one: &Promise<M>| Promise {
            cause: one.cause.clone(),
            goal: Arc::clone(&one.goal),
            ..*one
        };
        let property = |one: &StateProperty<M>| StateProperty {
            condition: Arc::clone(&one.condition),
            ..*one
        };
        let rule = |one: &FairnessRule<M>| FairnessRule {
            matches: Arc::clone(&one.matches),
            ..*one
        };
        ModelScenario {
            name: self.name.clone(),
            model: Arc::clone(&self.model),
            properties: self.properties.iter().map(property).collect(),
            promises: self.promises.iter().map(promise).collect(),
            rules: self.rules.iter().map(rule).collect(),
            limits: self.limits.clone(),
            added_limit: self.added_limit.clone(),
            ..*self
        }
    }
}
