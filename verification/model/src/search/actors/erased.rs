//! The actor system of an [`AnyProtocol`], as stateright's search and explorer take it.

use super::{ActorNetwork, ActorState, ActorSystem};
use crate::hash::fixed_hash;
use crate::search::check::{Example, Watched};
use crate::search::state_text::violation;
use crate::system::any::{AnyMachine, AnyProtocol};
use crate::system::properties::{self, Judge};
use crate::text::Spelling;
use crate::{Action, Protocol, System, Trace, Verdict};
use stateright::Model;
use std::collections::HashSet;
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The words between a node's name and all its fields, in the debug output of a state.
pub(crate) const IN_FULL: &str = " in full: ";

/// An [`ActorSystem`] whose states and steps have texts for stateright's page. The page shows this type's name.
#[derive(Clone)]
pub(crate) struct QuorateProtocol {
    actors: Arc<ActorSystem<AnyProtocol>>,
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

/// A state that refers to its system, because stateright's explorer shows a state's debug output.
#[derive(Clone)]
pub(crate) struct AnyState {
    state: ActorState<AnyProtocol>,
    actors: Arc<ActorSystem<AnyProtocol>>,
}

type Steps = Vec<(AnyState, Option<Action<AnyMachine>>)>;

impl QuorateProtocol {
    pub(crate) fn new(system: System<AnyProtocol>, network: ActorNetwork) -> Self {
        QuorateProtocol {
            actors: Arc::new(ActorSystem::of(system, network)),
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
        &self.actors.system
    }

    /// Whether the model runs on another network than the protocol's own.
    pub(crate) fn is_on_foreign_network(&self) -> bool {
        self.actors.network() != ActorNetwork::of(self.actors.system.protocol())
    }

    /// The reason why a check would not accept stateright's `verdict` on `property`, if it would not.
    pub(crate) fn objection(&self, property: &str, verdict: Verdict) -> Option<String> {
        let foreign = Some(self.actors.network()).filter(|_| self.is_on_foreign_network());
        let of_network = foreign.and_then(|network| network.objection(property, verdict));
        of_network.or_else(|| match verdict {
            Verdict::Holds => self.watched().outcome().vacuity(property),
            _ => None,
        })
    }

    /// See [`System::example`].
    pub(crate) fn example(
        &self,
        slot: usize,
        path: Steps,
        shortens: bool,
    ) -> (&'static str, Example) {
        let system = &self.actors.system;
        let views = path
            .into_iter()
            .map(|(at, by)| (at.state.view().clone(), by));
        // Shortening takes steps of Quorate's model, which the other networks may not allow.
        let shortens = shortens && !self.is_on_foreign_network();
        system.example(slot, views.collect(), shortens)
    }

    /// stateright's sequence diagram of `path`.
    pub(crate) fn draw(&self, path: Steps) -> Option<String> {
        let path = path.into_iter().map(|(at, by)| (at.state, by));
        self.actors.diagram(path.collect())
    }

    fn state(&self, state: ActorState<AnyProtocol>) -> AnyState {
        let actors = Arc::clone(&self.actors);
        AnyState { state, actors }
    }

    fn spelled(&self, text: &str) -> String {
        Spelling(self.actors.system.protocol().spellings()).of(text)
    }
}

impl Model for QuorateProtocol {
    type State = AnyState;
    type Action = Action<AnyMachine>;

    fn init_states(&self) -> Vec<AnyState> {
        let states = self.actors.init_states().into_iter();
        states.map(|state| self.state(state)).collect()
    }

    fn actions(&self, of: &AnyState, actions: &mut Vec<Self::Action>) {
        if let Some(reached) = &self.reached {
            let nodes = fixed_hash(&of.state.view().nodes);
            reached.lock().insert(nodes);
        }
        self.actors.actions(&of.state, actions);
    }

    fn next_state(&self, from: &AnyState, action: Self::Action) -> Option<AnyState> {
        Some(self.state(self.actors.next_state(&from.state, action)?))
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        properties::of(&self.watched().listed(), &self.actors.system.watched())
    }

    fn format_action(&self, action: &Self::Action) -> String {
        self.spelled(&self.actors.format_action(action))
    }

    fn format_step(&self, from: &AnyState, action: Self::Action) -> Option<String> {
        let after = self.next_state(from, action.clone())?;
        let step = Trace::step(self.actors.system.protocol(), from.state.view(), &action);
        let effects = step.effects.iter().map(|effect| format!("\n  {effect}"));
        let step = self.spelled(&(step.headline() + &String::from_iter(effects)));
        Some(format!("{step}\n\n{}", after.describe(false).ok()?))
    }
}

impl Judge for QuorateProtocol {
    fn condition(&self, slot: usize, of: &AnyState) -> bool {
        self.actors.condition(slot, &of.state)
    }
}

impl AnyState {
    /// The text of the state. With `in_full`, the debug output of each node follows.
    fn describe(&self, in_full: bool) -> Result<String, fmt::Error> {
        let (system, view) = (&self.actors.system, self.state.view());
        let protocol = system.protocol();
        let mut text = format!("configuration: {}\n", protocol.name());
        if let Some(violation) = violation(&system.judged(view)) {
            writeln!(text, "{violation}\n")?;
        }
        for (index, id) in protocol.nodes().iter().enumerate() {
            writeln!(text, "{id}: {}", system.line(index, view))?;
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
        for sentence in system.limitations(view) {
            writeln!(text, "{sentence}")?;
        }
        for (node, id) in view.nodes().zip(protocol.nodes()).filter(|_| in_full) {
            writeln!(text, "\n{id}{IN_FULL}{node:?}")?;
        }
        Ok(Spelling(protocol.spellings()).of(&text))
    }
}

impl PartialEq for AnyState {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Hash for AnyState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(fixed_hash(&self.state));
    }
}

impl fmt::Debug for AnyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(true)?)
    }
}
