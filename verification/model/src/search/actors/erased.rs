//! An actor system without the types of its protocol, so that stateright's search and explorer are compiled only once.

use super::{ActorNetwork, ActorState, ActorSystem};
use crate::hash::fixed_hash;
use crate::search::check::{Example, Watched};
use crate::search::state_text::violation;
use crate::system::erased::Part;
use crate::system::properties::{self, Judge};
use crate::text::Spelling;
use crate::{Action, Protocol, System, Trace};
use stateright::Model;
use std::collections::HashSet;
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The words between a node's name and all its fields, in the debug output of a state.
pub(crate) const IN_FULL: &str = " in full: ";

/// Any [`ActorSystem`].
pub(crate) struct QuorateProtocol {
    typed: Arc<dyn Typed>,
    reached: Option<Arc<NodeStates>>,
}

/// The hashes of the nodes, with their disks, in the states that a search has expanded.
#[derive(Default)]
pub(crate) struct NodeStates(Mutex<HashSet<u64>>);

impl NodeStates {
    fn lock(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn take(&self) -> HashSet<u64> {
        std::mem::take(&mut self.lock())
    }
}

/// A state of any actor system. It refers to its system, because stateright's explorer shows a state's debug output.
#[derive(Clone)]
pub(crate) struct AnyState {
    part: Part,
    system: Arc<dyn Typed>,
}

type Steps = Vec<(AnyState, Option<Part>)>;

/// The operations that depend on the protocol's types.
trait Typed: Send + Sync {
    fn watched(&self) -> &dyn Watched;
    fn slots(&self) -> Vec<usize>;
    fn initial(&self) -> Vec<Part>;
    fn offers(&self, state: &Part) -> Vec<Part>;
    fn after(&self, state: &Part, action: &Part) -> Option<Part>;
    fn judge(&self, slot: usize, state: &Part) -> bool;
    fn nodes_hash(&self, state: &Part) -> u64;
    fn example(&self, slot: usize, path: Steps, shortens: bool) -> (&'static str, Example);
    fn describe_action(&self, action: &Part) -> String;
    fn describe_effects(&self, state: &Part, action: &Part) -> String;
    fn describe_state(&self, state: &Part, in_full: bool) -> Result<String, fmt::Error>;
    fn draw(&self, path: Steps) -> Option<String>;
}

impl QuorateProtocol {
    pub(crate) fn new<P: Protocol>(system: System<P>, network: ActorNetwork) -> Self {
        QuorateProtocol {
            typed: Arc::new(ActorSystem::of(system, network)),
            reached: None,
        }
    }

    /// The same system, adding the states that it expands to `reached`.
    pub(crate) fn recording(self, reached: Arc<NodeStates>) -> Self {
        QuorateProtocol {
            reached: Some(reached),
            ..self
        }
    }

    pub(crate) fn watched(&self) -> &dyn Watched {
        self.typed.watched()
    }

    /// See [`System::example`].
    pub(crate) fn example(
        &self,
        slot: usize,
        path: Steps,
        shortens: bool,
    ) -> (&'static str, Example) {
        self.typed.example(slot, path, shortens)
    }

    /// stateright's sequence diagram of `path`.
    pub(crate) fn draw(&self, path: Steps) -> Option<String> {
        self.typed.draw(path)
    }

    fn state(&self, part: Part) -> AnyState {
        let system = Arc::clone(&self.typed);
        AnyState { part, system }
    }
}

impl Model for QuorateProtocol {
    type State = AnyState;
    type Action = Part;

    fn init_states(&self) -> Vec<AnyState> {
        let parts = self.typed.initial().into_iter();
        parts.map(|part| self.state(part)).collect()
    }

    fn actions(&self, state: &AnyState, actions: &mut Vec<Part>) {
        if let Some(reached) = &self.reached {
            let nodes = self.typed.nodes_hash(&state.part);
            reached.lock().insert(nodes);
        }
        actions.append(&mut self.typed.offers(&state.part));
    }

    fn next_state(&self, state: &AnyState, action: Part) -> Option<AnyState> {
        Some(self.state(self.typed.after(&state.part, &action)?))
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        properties::of(&self.watched().listed(), &self.typed.slots())
    }

    fn format_action(&self, action: &Part) -> String {
        self.typed.describe_action(action)
    }

    fn format_step(&self, state: &AnyState, action: Part) -> Option<String> {
        let after = self.typed.after(&state.part, &action)?;
        let effects = self.typed.describe_effects(&state.part, &action);
        Some(format!(
            "{effects}\n\n{}",
            self.typed.describe_state(&after, false).ok()?
        ))
    }
}

impl Judge for QuorateProtocol {
    fn condition(&self, slot: usize, state: &AnyState) -> bool {
        self.typed.judge(slot, &state.part)
    }
}

fn state<P: Protocol>(part: &Part) -> &ActorState<P> {
    part.get().expect("a state of this system")
}

fn action<P: Protocol>(part: &Part) -> &Action<P::Machine> {
    part.get().expect("an action of this system")
}

fn typed<P: Protocol>(
    path: &Steps,
) -> impl Iterator<Item = (&ActorState<P>, Option<Action<P::Machine>>)> {
    path.iter().map(|(at, by)| {
        let by = by.as_ref().map(|by| action::<P>(by).clone());
        (state::<P>(&at.part), by)
    })
}

impl<P: Protocol> Typed for ActorSystem<P> {
    fn watched(&self) -> &dyn Watched {
        &self.system
    }

    fn slots(&self) -> Vec<usize> {
        self.system.watched()
    }

    fn initial(&self) -> Vec<Part> {
        self.init_states().into_iter().map(Part::new).collect()
    }

    fn offers(&self, of: &Part) -> Vec<Part> {
        let mut actions = Vec::new();
        self.actions(state::<P>(of), &mut actions);
        actions.into_iter().map(Part::new).collect()
    }

    fn after(&self, from: &Part, by: &Part) -> Option<Part> {
        let after = self.next_state(state::<P>(from), action::<P>(by).clone());
        after.map(Part::new)
    }

    fn judge(&self, slot: usize, of: &Part) -> bool {
        self.condition(slot, state::<P>(of))
    }

    fn nodes_hash(&self, of: &Part) -> u64 {
        fixed_hash(&state::<P>(of).view().nodes)
    }

    fn example(&self, slot: usize, path: Steps, shortens: bool) -> (&'static str, Example) {
        let views = typed::<P>(&path).map(|(at, by)| (at.view().clone(), by));
        // Shortening takes steps of Quorate's model, which the other networks may not allow.
        let shortens = shortens && self.network() == ActorNetwork::of(self.system.protocol());
        self.system.example(slot, views.collect(), shortens)
    }

    fn describe_action(&self, of: &Part) -> String {
        Spelling(self.system.protocol().spellings()).of(&self.format_action(action::<P>(of)))
    }

    fn describe_effects(&self, from: &Part, by: &Part) -> String {
        let view = state::<P>(from).view();
        let step = Trace::step(self.system.protocol(), view, action::<P>(by));
        let effects = step.effects.iter().map(|effect| format!("\n  {effect}"));
        Spelling(self.system.protocol().spellings())
            .of(&(step.headline() + &String::from_iter(effects)))
    }

    fn describe_state(&self, of: &Part, in_full: bool) -> Result<String, fmt::Error> {
        let view = state::<P>(of).view();
        let protocol = self.system.protocol();
        let mut text = format!("configuration: {}\n", protocol.name());
        if let Some(violation) = violation(&self.system.judged(view)) {
            writeln!(text, "{violation}\n")?;
        }
        for (index, id) in protocol.nodes().iter().enumerate() {
            writeln!(text, "{id}: {}", self.system.line(index, view))?;
        }
        let clients = protocol.display_clients(view.clients());
        if !clients.is_empty() {
            writeln!(text, "clients: {clients}")?;
        }
        for sent in view.network() {
            writeln!(
                text,
                "in flight: {} → {}: {:?}",
                sent.from, sent.to, sent.message
            )?;
        }
        for sentence in self.system.limitations(view) {
            writeln!(text, "{sentence}")?;
        }
        for (node, id) in view.nodes().zip(protocol.nodes()).filter(|_| in_full) {
            writeln!(text, "\n{id}{IN_FULL}{node:?}")?;
        }
        Ok(Spelling(protocol.spellings()).of(&text))
    }

    fn draw(&self, path: Steps) -> Option<String> {
        self.diagram(typed::<P>(&path).map(|(at, by)| (at.clone(), by)).collect())
    }
}

impl PartialEq for AnyState {
    fn eq(&self, other: &Self) -> bool {
        self.part == other.part
    }
}

impl Hash for AnyState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.part.hash(hasher);
    }
}

impl fmt::Debug for AnyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.system.describe_state(&self.part, true)?)
    }
}
