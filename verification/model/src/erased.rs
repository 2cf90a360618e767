//! The system of an [`AnyProtocol`] as the explorer and the replay use it.

use crate::actors::{ActorNetwork, AnyActorSystem};
use crate::any::AnyProtocol;
use crate::cached::fixed_hash;
use crate::check::{Example, Watched};
use crate::explore::Look;
use crate::properties::{self, Judge};
use crate::trace::PathStep;
use crate::{Action, Expectation, Protocol, State, System, Trace};
use stateright::{Model, Path};
use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Any system.
#[derive(Clone)]
pub(crate) struct Erased {
    system: Arc<dyn AnySystem>,
    listed: Vec<(&'static str, Expectation)>,
}

/// A state or an action of any system.
#[derive(Clone)]
pub(crate) struct Part(Arc<dyn AnyPart>);

/// A path of such parts.
type Parts = Vec<(Part, Option<Part>)>;

impl Erased {
    pub(crate) fn new(system: System<AnyProtocol>) -> Self {
        Erased {
            listed: system.listed(),
            system: Arc::new(system),
        }
    }

    pub(crate) fn listed(&self) -> &[(&'static str, Expectation)] {
        &self.listed
    }

    pub(crate) fn watched(&self) -> &dyn Watched {
        &*self.system
    }

    /// See [`System::example`].
    pub(crate) fn example(
        &self,
        slot: usize,
        path: Parts,
        shortens: bool,
    ) -> (&'static str, Example) {
        self.system.example(slot, path, shortens)
    }

    /// The same protocol within the same bounds, as an actor model.
    pub(crate) fn actors(&self, network: ActorNetwork) -> AnyActorSystem {
        self.system.actors(network)
    }

    pub(crate) fn trace(&self, path: Parts) -> Trace {
        self.system.trace(path)
    }

    pub(crate) fn look(&self, state: &Part) -> Look {
        self.system.look(state)
    }

    pub(crate) fn reason(&self, name: &str, state: &Part) -> Option<String> {
        self.system.reason(name, state)
    }

    /// Actions that are possible in `state`; unless `bounded`, also those beyond the bounds.
    pub(crate) fn offers(&self, state: &Part, bounded: bool) -> Vec<Part> {
        self.system.offers(state, bounded)
    }

    /// Whether the step from `before` to `after` is beyond the bounds.
    pub(crate) fn exceeds(&self, before: &Part, action: &Part, after: &Part) -> bool {
        self.system.exceeds(before, action, after)
    }

    /// Whether the condition of property `slot` is true of `state`.
    pub(crate) fn is_true(&self, slot: usize, state: &Part) -> bool {
        self.system.is_true(slot, state)
    }
}

impl Model for Erased {
    type State = Part;
    type Action = Part;

    fn init_states(&self) -> Vec<Part> {
        self.system.init_states()
    }

    fn actions(&self, state: &Part, actions: &mut Vec<Part>) {
        self.system.actions(state, actions);
    }

    fn next_state(&self, last_state: &Part, action: Part) -> Option<Part> {
        self.system.next_state(last_state, &action)
    }

    fn within_boundary(&self, state: &Part) -> bool {
        self.system.within_boundary(state)
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        properties::of(&self.listed, &self.system.watched())
    }

    fn format_action(&self, action: &Part) -> String {
        self.system.format_action(action)
    }

    fn format_step(&self, last_state: &Part, action: Part) -> Option<String> {
        self.system.format_step(last_state, &action)
    }

    fn as_svg(&self, path: Path<Part, Part>) -> Option<String> {
        Some(self.trace(path.into_vec()).to_svg())
    }
}

impl Judge for Erased {
    fn condition(&self, slot: usize, state: &Part) -> bool {
        self.system.condition(slot, state)
    }
}

/// [`System`]'s part in it.
trait AnySystem: Watched + Send + Sync {
    fn init_states(&self) -> Vec<Part>;
    fn actions(&self, state: &Part, actions: &mut Vec<Part>);
    fn next_state(&self, state: &Part, action: &Part) -> Option<Part>;
    fn within_boundary(&self, state: &Part) -> bool;
    fn condition(&self, slot: usize, state: &Part) -> bool;
    fn format_action(&self, action: &Part) -> String;
    fn format_step(&self, state: &Part, action: &Part) -> Option<String>;
    fn trace(&self, path: Parts) -> Trace;
    fn look(&self, state: &Part) -> Look;
    fn reason(&self, name: &str, state: &Part) -> Option<String>;
    fn offers(&self, state: &Part, bounded: bool) -> Vec<Part>;
    fn exceeds(&self, before: &Part, action: &Part, after: &Part) -> bool;
    fn is_true(&self, slot: usize, state: &Part) -> bool;
    fn watched(&self) -> Vec<usize>;
    fn actors(&self, network: ActorNetwork) -> AnyActorSystem;
    fn example(&self, slot: usize, path: Parts, shortens: bool) -> (&'static str, Example);
}

/// The state that `part` is. Parts never leave the system that made them.
fn state<P: Protocol>(part: &Part) -> &State<P> {
    part.get().expect("a state of this system")
}

fn action<P: Protocol>(part: &Part) -> &Action<P::Machine> {
    part.get().expect("an action of this system")
}

fn typed<P: Protocol>(path: &Parts) -> Vec<PathStep<P>> {
    let steps = path.iter().map(|(at, by)| {
        let by = by.as_ref().map(|by| action::<P>(by).clone());
        (state::<P>(at).clone(), by)
    });
    steps.collect()
}

impl<P: Protocol> AnySystem for System<P> {
    fn init_states(&self) -> Vec<Part> {
        let states = Model::init_states(self).into_iter();
        states.map(Part::new).collect()
    }

    fn actions(&self, of: &Part, actions: &mut Vec<Part>) {
        actions.extend(AnySystem::offers(self, of, true));
    }

    fn offers(&self, of: &Part, bounded: bool) -> Vec<Part> {
        let mut offers = Vec::new();
        match bounded {
            true => Model::actions(self, state::<P>(of), &mut offers),
            false => self.unbounded_actions(state::<P>(of), &mut offers),
        }
        offers.into_iter().map(Part::new).collect()
    }

    fn exceeds(&self, before: &Part, by: &Part, after: &Part) -> bool {
        System::exceeds(self, state::<P>(before), action::<P>(by), state::<P>(after))
    }

    fn is_true(&self, slot: usize, of: &Part) -> bool {
        let property = &self.slots[slot].property;
        property.holds(state::<P>(of), self.protocol())
    }

    fn next_state(&self, from: &Part, by: &Part) -> Option<Part> {
        Model::next_state(self, state::<P>(from), action::<P>(by).clone()).map(Part::new)
    }

    fn within_boundary(&self, of: &Part) -> bool {
        Model::within_boundary(self, state::<P>(of))
    }

    fn condition(&self, slot: usize, of: &Part) -> bool {
        Judge::condition(self, slot, state::<P>(of))
    }

    fn format_action(&self, of: &Part) -> String {
        Model::format_action(self, action::<P>(of))
    }

    fn format_step(&self, from: &Part, by: &Part) -> Option<String> {
        Model::format_step(self, state::<P>(from), action::<P>(by).clone())
    }

    fn trace(&self, path: Parts) -> Trace {
        Trace::new(self.protocol(), &typed(&path))
    }

    fn look(&self, of: &Part) -> Look {
        System::look(self, state::<P>(of))
    }

    fn reason(&self, name: &str, of: &Part) -> Option<String> {
        System::reason(self, name, state::<P>(of))
    }

    fn actors(&self, network: ActorNetwork) -> AnyActorSystem {
        let system = System::bounded(Arc::clone(&self.protocol), self.bounds.clone());
        AnyActorSystem::new(system, network)
    }

    fn watched(&self) -> Vec<usize> {
        System::watched(self)
    }

    fn example(&self, slot: usize, path: Parts, shortens: bool) -> (&'static str, Example) {
        System::example(self, slot, typed(&path), shortens)
    }
}

/// What searches do with a state or an action.
pub(crate) trait AnyPart: Any + Send + Sync + fmt::Debug {
    fn hash(&self) -> u64;
    fn is(&self, other: &dyn AnyPart) -> bool;
}

impl<T: Any + Send + Sync + fmt::Debug + Hash + PartialEq> AnyPart for T {
    fn hash(&self) -> u64 {
        fixed_hash(self)
    }

    fn is(&self, other: &dyn AnyPart) -> bool {
        (other as &dyn Any).downcast_ref::<T>() == Some(self)
    }
}

impl Part {
    pub(crate) fn new(part: impl AnyPart) -> Self {
        Part(Arc::new(part))
    }

    pub(crate) fn get<T: Any>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }
}

impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        self.0.is(&*other.0)
    }
}

impl Eq for Part {}

impl Hash for Part {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(AnyPart::hash(&*self.0));
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
