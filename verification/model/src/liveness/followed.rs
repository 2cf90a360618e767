//! Liveness properties tracked along one run, for engines that see only some runs.

use super::{Liveness, Promise};
use crate::{Protocol, State};
use quorate_fair::Form;

/// The properties of a [`Liveness`], tracked along a run that ends without faults: all must be satisfied by its end.
pub struct Followed<P: Protocol> {
    /// Each with whether it is open: what it waits for has not come yet.
    promises: Vec<(Promise<P>, bool)>,
}

impl<P: Protocol> Followed<P> {
    /// Tracks all properties, starting before the first state; none if the configuration must fail.
    pub fn new(liveness: &Liveness<P>) -> Self {
        let promises = liveness.promises.iter().filter(|_| !liveness.fails);
        let open = |promise: &Promise<P>| (promise.cloned(), promise.form != Form::LeadsTo);
        Followed {
            promises: promises.map(open).collect(),
        }
    }

    /// Updates the properties with the run's next state.
    pub fn see(&mut self, state: &State<P>, protocol: &P) {
        for (promise, open) in &mut self.promises {
            let p = (promise.p)(state, protocol);
            *open = match (&promise.q, promise.form) {
                (Some(q), _) => (*open || p) && !q(state, protocol),
                (None, Form::Eventually) => *open && !p,
                (None, _) => !p,
            };
        }
    }

    /// The name of an *eventually always* property, if there is one. A single state does not satisfy it.
    pub fn lasting(&self) -> Option<&str> {
        let mut promises = self.promises.iter().map(|(promise, _)| promise);
        Some(
            &promises
                .find(|promise| promise.form == Form::EventuallyAlways)?
                .name,
        )
    }

    /// The name of a property that is not satisfied yet, if any.
    pub fn open(&self) -> Option<&str> {
        let mut promises = self.promises.iter();
        let (promise, _) = promises.find(|(_, open)| *open)?;
        Some(&promise.name)
    }
}
