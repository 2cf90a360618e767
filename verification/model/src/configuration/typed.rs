//! A configuration whose liveness search is compiled for its own types in every build.

use crate::liveness::decide_typed;
use crate::{Bound, CheckError, Counterexample, Covered, Declared, Explorable};
use crate::{LivenessCheck, LivenessReport, Options, Protocol, Replay, ReplayMismatch, Tuning};

/// A protocol with a long liveness search. Without this wrapper, an unoptimised build uses the slower one that all protocols
/// share.
pub struct Typed<P>(pub P);

impl<P: Protocol> LivenessCheck for Typed<P> {
    fn title(&self) -> &str {
        self.0.name()
    }

    fn limits(&self) -> Vec<Bound> {
        LivenessCheck::limits(&self.0)
    }

    fn declared(&self) -> Declared {
        Declared::of(&self.0)
    }

    fn check_liveness(self: Box<Self>, options: Options) -> Result<LivenessReport, CheckError> {
        decide_typed(self.0, options, &Tuning::default()).map(|covered| covered.report)
    }

    fn check_liveness_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<LivenessReport>, CheckError> {
        decide_typed(self.0, options, tuning)
    }

    fn liveness_explorable(self: Box<Self>) -> Option<Explorable> {
        Some(Explorable::for_liveness(self.0))
    }

    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        Box::new(self.0).replay_liveness(counterexample, tuning)
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.0.set_bound(name, limit)
    }
}
