//! The answers to the clients of a scenario, and the state that a query would see.

use super::Callers;
use crate::{Index, StateMachine};
use quorate_machine::Value;
use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

/// The answers that clients of a [`ReplicaScenario`](crate::checking::ReplicaScenario) were given so far, and the state that a
/// query would see: the input of [`always_of_answers`](crate::checking::ReplicaScenario::always_of_answers).
pub struct Answers<'a, S: StateMachine> {
    told: &'a Told<S>,
    scripts: &'a [Vec<S::Command>],
}

/// An answer to a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Answer<'a, S: StateMachine> {
    /// The client, numbered from 0 in the order of [`ReplicaScenario::client`](crate::checking::ReplicaScenario::client).
    pub client: usize,
    /// The place of the command among those of the client, from 0.
    pub number: usize,
    /// The command.
    pub command: &'a S::Command,
    /// The response to it.
    pub response: &'a S::Response,
}

impl<'a, S: StateMachine> Answers<'a, S> {
    pub(super) fn new(told: &'a Told<S>, scripts: &'a [Vec<S::Command>]) -> Self {
        Answers { told, scripts }
    }

    /// Every answer: client by client, and in the order of its commands.
    ///
    /// A command that a client has sent again has one answer, as its response must be the same each time. If it is not, it has
    /// an answer for each different response.
    pub fn iter(&self) -> impl Iterator<Item = Answer<'a, S>> {
        let scripts = self.scripts;
        let responses = self.told.responses.iter();
        responses.map(move |(client, number, response)| Answer {
            client: *client,
            number: *number,
            command: &scripts[*client][*number],
            response,
        })
    }

    /// The state that a query finds: after all commands that were answered, and maybe after some that will be.
    pub fn state(&self) -> &'a S {
        &self.told.state
    }
}

/// The part of [`Callers`] that [`Answers`] are made of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Told<S: StateMachine> {
    /// Client, number and response, sorted by client and number.
    responses: Vec<(usize, usize, S::Response)>,
    /// The latest entry that a member has applied.
    applied: Index,
    /// The state after it.
    state: S,
}

impl<S: StateMachine> Told<S> {
    pub(super) fn new(genesis: S) -> Self {
        Told {
            responses: Vec::new(),
            applied: Index(0),
            state: genesis,
        }
    }

    pub(super) fn has(&self, client: usize, number: usize, response: &S::Response) -> bool {
        let mut responses = self.responses.iter();
        responses.any(|(of, which, one)| (*of, *which, one) == (client, number, response))
    }

    /// A copy with one more response.
    pub(super) fn with(&self, client: usize, number: usize, response: &S::Response) -> Self {
        let mut told = self.clone();
        let place = told
            .responses
            .partition_point(|(of, which, _)| (*of, *which) <= (client, number));
        let response = (client, number, response.clone());
        told.responses.insert(place, response);
        told
    }

    /// A copy with the state after entry `applied`; `None` if it has a newer one.
    pub(super) fn at(&self, applied: Index, state: &S) -> Option<Self> {
        (applied > self.applied).then(|| Told {
            responses: self.responses.clone(),
            applied,
            state: state.clone(),
        })
    }
}

impl Callers {
    pub(super) fn told<S: StateMachine>(&self) -> Option<&Told<S>> {
        let Opaque(value) = self.told.as_ref()?;
        (&**value as &dyn Any).downcast_ref()
    }
}

/// A value of a type that [`Callers`] does not name.
#[derive(Clone)]
pub(super) struct Opaque(Arc<dyn AnyValue>);

// Values are not changed in place, so a panic leaves none half changed.
impl UnwindSafe for Opaque {}
impl RefUnwindSafe for Opaque {}

impl Opaque {
    pub(super) fn new(value: impl Value) -> Self {
        Opaque(Arc::new(value))
    }
}

/// The functions of [`Value`] that need no type.
trait AnyValue: Any + fmt::Debug + Send + Sync {
    fn is(&self, other: &dyn AnyValue) -> bool;
    fn hash_into(&self, hasher: &mut dyn Hasher);
}

impl<T: Value> AnyValue for T {
    fn is(&self, other: &dyn AnyValue) -> bool {
        (other as &dyn Any).downcast_ref::<T>() == Some(self)
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

impl PartialEq for Opaque {
    fn eq(&self, other: &Self) -> bool {
        self.0.is(&*other.0)
    }
}

impl Eq for Opaque {}

impl Hash for Opaque {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
