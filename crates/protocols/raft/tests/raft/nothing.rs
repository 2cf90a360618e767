//! A state machine for tests that are not about one.

use quorate_raft::{Index, StateMachine};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Nothing;

impl StateMachine for Nothing {
    type Command = ();
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, (): &()) {}

    fn query(&self, (): &()) {}
}
