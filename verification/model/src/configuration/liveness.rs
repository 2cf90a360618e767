//! Configurations for the liveness search, and the choice between its two forms.
//!
//! The search that all protocols share builds several times faster than one that is compiled for a protocol's own types, but it
//! is slower. A protocol that is used as a [`LivenessCheck`] directly gets its own search only in an optimised build.

use crate::liveness::{decide_any, decide_typed};
use crate::system::actor_obstacle::ActorObstacle;
use crate::system::any::AnyProtocol;
use crate::{Bound, CheckError, Counterexample, Covered, Declared, Explorable, LivenessReport};
use crate::{Options, Protocol, Replay, ReplayMismatch, Tuning, check_liveness_covered};
use std::sync::Arc;

type Decided = Result<Covered<LivenessReport>, CheckError>;

/// A [`Protocol`] or a [plain model](crate::ModelScenario) whose liveness is decided, without its types.
pub trait LivenessCheck {
    /// See [`Protocol::name`].
    fn title(&self) -> &str;
    /// The bounds, as in [`LivenessReport::bounds`].
    fn limits(&self) -> Vec<Bound>;
    /// The properties that the configuration declares, also those for the safety search.
    fn declared(&self) -> Declared;
    /// See [`Protocol::set_bound`].
    fn change_bound(&mut self, name: &str, limit: u64) -> bool;
    /// See [`check_liveness`](crate::check_liveness).
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check_liveness(self: Box<Self>, options: Options) -> Result<LivenessReport, CheckError> {
        let covered = self.check_liveness_covered(options, &Tuning::default());
        covered.map(|covered| covered.report)
    }
    /// See [`check_liveness_covered`].
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check_liveness_covered(self: Box<Self>, options: Options, tuning: &Tuning) -> Decided;
    /// See [`Explorable::for_liveness`].
    fn liveness_explorable(self: Box<Self>) -> Explorable;
    /// Looks for the violation of a liveness property along the steps of `counterexample` and around them.
    ///
    /// # Errors
    ///
    /// See [`ReplayMismatch`].
    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch>;
}

impl<P: Protocol> LivenessCheck for P {
    fn title(&self) -> &str {
        self.name()
    }

    fn limits(&self) -> Vec<Bound> {
        self.resolved_bounds().list(self.nodes().len())
    }

    fn declared(&self) -> Declared {
        Declared {
            actor_obstacle: ActorObstacle::of_liveness(self),
            ..Declared::of(self)
        }
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.set_bound(name, limit)
    }

    fn check_liveness_covered(self: Box<Self>, options: Options, tuning: &Tuning) -> Decided {
        check_liveness_covered(*self, options, tuning)
    }

    fn liveness_explorable(self: Box<Self>) -> Explorable {
        Explorable::for_liveness(*self)
    }

    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        let protocol = AnyProtocol::undamaged(Arc::new(*self));
        crate::liveness::replay(protocol, counterexample, tuning)
    }
}

/// A protocol with the form of the liveness search that it uses in every build.
#[doc(hidden)]
pub struct LivenessSearch<P> {
    protocol: P,
    decide: fn(P, Options, &Tuning) -> Decided,
}

impl<P: Protocol> LivenessSearch<P> {
    /// Compiles the search for the types of `P`, which suits long searches.
    pub fn typed(protocol: P) -> Self {
        let decide = decide_typed;
        LivenessSearch { protocol, decide }
    }
}

/// Configurations of one protocol, for the liveness search that all protocols share.
pub fn liveness_checks<P: Protocol>(configurations: Vec<P>) -> Vec<Box<dyn LivenessCheck>> {
    let boxed = |protocol: P| -> Box<dyn LivenessCheck> {
        Box::new(LivenessSearch {
            protocol,
            decide: |protocol, options, tuning| {
                decide_any(AnyProtocol::undamaged(Arc::new(protocol)), options, tuning)
            },
        })
    };
    configurations.into_iter().map(boxed).collect()
}

impl<P: Protocol> LivenessCheck for LivenessSearch<P> {
    fn title(&self) -> &str {
        self.protocol.title()
    }

    fn limits(&self) -> Vec<Bound> {
        self.protocol.limits()
    }

    fn declared(&self) -> Declared {
        self.protocol.declared()
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.protocol.change_bound(name, limit)
    }

    fn check_liveness_covered(self: Box<Self>, options: Options, tuning: &Tuning) -> Decided {
        (self.decide)(self.protocol, options, tuning)
    }

    fn liveness_explorable(self: Box<Self>) -> Explorable {
        Explorable::for_liveness(self.protocol)
    }

    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        Box::new(self.protocol).replay_liveness(counterexample, tuning)
    }
}
