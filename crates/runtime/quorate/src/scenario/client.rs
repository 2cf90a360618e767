//! `ReplicaScenario::client`, which uses the encoding of the commands if they have one.
//!
//! Generic code cannot test for a trait, but the lookup of a method can. It follows `Deref` from the scenario to [`Encoded`] and
//! then to [`Setup`], and takes the first `client` whose bounds hold. The scenario's own `client` has no `self`, so the lookup
//! passes over it.
//!
//! While the type of the state is not yet inferred, the lookup assumes that every bound holds. No order of the methods avoids
//! that and still encodes the commands that can be encoded, so [`Encodable`] puts the remedy into the compiler's error.

use super::{ReplicaScenario, Setup, replay};
use crate::{StateMachine, Wire};
use std::ops::{Deref, DerefMut};

impl<S: StateMachine> ReplicaScenario<S> {
    /// One more client, which submits these commands in order to whichever member leads.
    ///
    /// Write `scenario.client(commands)`. In that form, commands that are known to implement [`Wire`] pass through their
    /// encoding. Otherwise they do not, and the bounds in the verdict say so.
    ///
    /// For commands without `Wire`, the type of the state must be known before this call: pass `MyState::default()` to
    /// [`new`](Self::new) instead of `Default::default()`.
    #[must_use]
    pub fn client(scenario: Self, commands: impl IntoIterator<Item = S::Command>) -> Self {
        Setup::client(&scenario, commands)
    }
}

/// The same as [`Wire`], with another error message.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "the type of the scenario's state must be known before the call of `client`",
    label = "name the type here, as in `ReplicaScenario::<MyState>::new`",
    note = "it can be inferred later only if `{Self}` implements `Wire`"
)]
pub trait Encodable: Wire {}

#[diagnostic::do_not_recommend]
impl<C: Wire> Encodable for C {}

#[doc(hidden)]
pub struct Encoded<S: StateMachine>(Setup<S>);

impl<S: StateMachine<Command: Encodable>> Encoded<S> {
    #[must_use]
    pub fn client(&self, commands: impl IntoIterator<Item = S::Command>) -> ReplicaScenario<S> {
        let mut setup = self.0.clone();
        setup.transmit = Some(replay::transmit);
        setup.client(commands)
    }
}

impl<S: StateMachine> Setup<S> {
    #[must_use]
    pub fn client(&self, commands: impl IntoIterator<Item = S::Command>) -> ReplicaScenario<S> {
        let mut setup = self.clone();
        setup.scripts.push(commands.into_iter().collect());
        setup.into_scenario()
    }

    pub(super) fn into_scenario(self) -> ReplicaScenario<S> {
        ReplicaScenario(Encoded(self)).configured()
    }
}

#[doc(hidden)]
impl<S: StateMachine> Deref for ReplicaScenario<S> {
    type Target = Encoded<S>;

    fn deref(&self) -> &Encoded<S> {
        &self.0
    }
}

#[doc(hidden)]
impl<S: StateMachine> DerefMut for ReplicaScenario<S> {
    fn deref_mut(&mut self) -> &mut Encoded<S> {
        &mut self.0
    }
}

impl<S: StateMachine> Deref for Encoded<S> {
    type Target = Setup<S>;

    fn deref(&self) -> &Setup<S> {
        &self.0
    }
}

impl<S: StateMachine> DerefMut for Encoded<S> {
    fn deref_mut(&mut self) -> &mut Setup<S> {
        &mut self.0
    }
}
