//! An actor model whose search can be paused.
//!
//! stateright's explorer has only one search. Ending it by withholding actions would make the page claim that all states were seen.

use crate::search::actors::QuorateProtocol;
use crate::system::properties::{self, Judge};
use stateright::{Model, Path, Property};
use std::sync::{Arc, RwLock};

type State = <QuorateProtocol as Model>::State;
type Action = <QuorateProtocol as Model>::Action;

pub(super) struct Pausable {
    pub(super) model: QuorateProtocol,
    /// No state is expanded while the write lock is held.
    pub(super) gate: Arc<RwLock<()>>,
}

impl Model for Pausable {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.model.init_states()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // The lock is released first, so that a step that never returns cannot block the server.
        drop(self.gate.read());
        self.model.actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.model.next_state(state, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A violation does not end this search, so it watches every slot.
        let listed = self.model.watched().listed();
        properties::of(&listed, &Vec::from_iter(0..listed.len()))
    }

    fn format_action(&self, action: &Action) -> String {
        self.model.format_action(action)
    }

    fn format_step(&self, state: &State, action: Action) -> Option<String> {
        self.model.format_step(state, action)
    }

    fn as_svg(&self, path: Path<State, Action>) -> Option<String> {
        self.model.as_svg(path)
    }
}

impl Judge for Pausable {
    fn condition(&self, slot: usize, state: &State) -> bool {
        self.model.condition(slot, state)
    }
}
