//! One protocol's side of the comparison: the Rust machine within the specification's bounds.

use crate::Value;
use quorate_model::{Action, Protocol, State, System};
use std::fmt::Display;
use std::hash::{Hash, Hasher};

/// A Rust model that claims to be what a specification describes. A protocol to be compared adds one; the
/// comparison itself knows nothing of any.
///
/// A state is a state of the [`System`] and a [`History`](Subject::History): what the specification remembers
/// and the system does not, such as what was ever committed, or how often a bounded thing has happened. A
/// history may be read by nobody but the abstraction and the bounds (Abadi and Lamport, *The existence of
/// refinement mappings*, 1991, call it a history variable).
pub trait Subject {
    /// The protocol that runs the machine. Its clients' value may record outputs for [`Subject::follow`]; that value is
    /// not part of the state.
    type Protocol: Protocol;
    /// The history variables: state that the specification has and the system does not.
    type History: Clone + Eq + Hash;
    /// Why a state has no counterpart.
    type Error: Display;

    /// The system that is explored.
    fn system(&self) -> &System<Self::Protocol>;

    /// The history of the initial state.
    fn history(&self) -> Self::History;

    /// Adds to `out` the actions enabled within the bounds, each with the name of the specification's action that it
    /// should be. The order must be the same for equal states.
    fn actions(
        &self,
        state: &State<Self::Protocol>,
        history: &Self::History,
        out: &mut Vec<Move<Self::Protocol>>,
    );

    /// Hashes the identity of a state. Two states with the same hash are explored as one, so data that is left out must
    /// affect neither the possible steps, now or later, nor the abstraction.
    fn identify(
        &self,
        state: &State<Self::Protocol>,
        history: &Self::History,
        hasher: &mut impl Hasher,
    );

    /// The history after a step, which may have changed nothing else.
    fn follow(
        &self,
        before: &State<Self::Protocol>,
        history: &Self::History,
        step: &Move<Self::Protocol>,
        after: &State<Self::Protocol>,
    ) -> Self::History;

    /// The corresponding state of the specification: a record of its variables.
    ///
    /// # Errors
    ///
    /// If the state has no counterpart.
    fn abstraction(
        &self,
        state: &State<Self::Protocol>,
        history: &Self::History,
    ) -> Result<Value, Self::Error>;
}

/// An enabled action, and its name in the specification.
pub struct Move<P: Protocol> {
    /// The action of the Rust model.
    pub action: Action<P::Machine>,
    /// The name of the specification's action.
    pub name: &'static str,
}
