//! The system of an [`AnyProtocol`] with one type for its states and actions, as the replay uses it.

use crate::hash::fixed_hash;
use crate::system::any::AnyProtocol;
use crate::{Action, Expectation, Protocol, State, System, Trace};
use stateright::Model;
use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A system whose states and actions are [`Part`]s.
pub(crate) struct Erased {
    system: System<AnyProtocol>,
    listed: Vec<(&'static str, Expectation)>,
}

/// A state or an action of any system.
#[derive(Clone)]
pub(crate) struct Part(Arc<dyn AnyPart>);

/// The state that `part` is. Parts never leave the system that made them.
fn state(part: &Part) -> &State<AnyProtocol> {
    part.get().expect("a state of this system")
}

fn action(part: &Part) -> &Action<<AnyProtocol as Protocol>::Machine> {
    part.get().expect("an action of this system")
}

impl Erased {
    pub(crate) fn new(system: System<AnyProtocol>) -> Self {
        Erased {
            listed: system.listed(),
            system,
        }
    }

    pub(crate) fn listed(&self) -> &[(&'static str, Expectation)] {
        &self.listed
    }

    pub(crate) fn trace(&self, path: Vec<(Part, Option<Part>)>) -> Trace {
        let steps = path.iter();
        let steps = steps.map(|(at, by)| (state(at).clone(), by.as_ref().map(action).cloned()));
        Trace::new(self.system.protocol(), &Vec::from_iter(steps))
    }

    pub(crate) fn reason(&self, name: &str, of: &Part) -> Option<String> {
        self.system.reason(name, state(of))
    }

    /// Actions that are possible in a state; unless `bounded`, also those beyond the bounds.
    pub(crate) fn offers(&self, of: &Part, bounded: bool) -> Vec<Part> {
        let mut offers = Vec::new();
        match bounded {
            true => self.system.actions(state(of), &mut offers),
            false => self.system.unbounded_actions(state(of), &mut offers),
        }
        // A rule that makes timers wait is an assumption, and no bound.
        let protocol = self.system.protocol();
        offers.retain(|action| match action {
            Action::Timeout(node, timer) if !protocol.timer_waits().is_empty() => {
                protocol.fires(state(of), protocol.nodes()[*node], *timer)
            }
            _ => true,
        });
        offers.into_iter().map(Part::new).collect()
    }

    /// See [`Action::leaves_batches`].
    pub(crate) fn leaves_batches(&self, by: &Part, after: &Part) -> bool {
        action(by).leaves_batches(state(after))
    }

    /// Whether the condition of property `slot` is true of a state.
    pub(crate) fn is_true(&self, slot: usize, of: &Part) -> bool {
        let property = &self.system.slots[slot].property;
        property.holds(state(of), self.system.protocol())
    }
}

impl Model for Erased {
    type State = Part;
    type Action = Part;

    fn init_states(&self) -> Vec<Part> {
        self.system
            .init_states()
            .into_iter()
            .map(Part::new)
            .collect()
    }

    fn actions(&self, of: &Part, actions: &mut Vec<Part>) {
        actions.extend(self.offers(of, true));
    }

    fn next_state(&self, from: &Part, by: Part) -> Option<Part> {
        let next = self.system.next_state(state(from), action(&by).clone());
        next.map(Part::new)
    }

    fn within_boundary(&self, of: &Part) -> bool {
        self.system.within_boundary(state(of))
    }

    fn format_action(&self, of: &Part) -> String {
        self.system.format_action(action(of))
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
