//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{
    Liveness, LivenessCheck, Protocol, Scenario, Scope, liveness_checks, search_mutant,
    search_mutant_with_liveness,
};
use quorate_machine::Machine;
use std::process::ExitCode;

// A trait cannot have a type alias.
#[deprecated(since = "0.3.0", note = "renamed to `LivenessCheck`")]
pub use crate::LivenessCheck as Lively;

// A type alias would not allow `use Misfit::*`.
#[deprecated(since = "0.3.0", note = "renamed to `ReplayMismatch`")]
pub use crate::ReplayMismatch as Misfit;

/// The former name of [`liveness_checks`].
#[deprecated(since = "0.3.0", note = "renamed to `liveness_checks`")]
pub fn lively<P: Protocol>(configurations: Vec<P>) -> Vec<Box<dyn LivenessCheck>> {
    liveness_checks(configurations)
}

/// The former name of [`search_mutant`].
#[deprecated(since = "0.3.0", note = "renamed to `search_mutant`")]
pub fn hunt<P: Protocol>(configurations: fn(Scope) -> Vec<P>) -> ExitCode {
    search_mutant(configurations)
}

/// The former name of [`search_mutant_with_liveness`].
#[deprecated(since = "0.3.0", note = "renamed to `search_mutant_with_liveness`")]
pub fn hunt_with_liveness<P: Protocol>(
    configurations: fn(Scope) -> Vec<P>,
    liveness: fn(Scope) -> Vec<Box<dyn LivenessCheck>>,
) -> ExitCode {
    search_mutant_with_liveness(configurations, liveness)
}

impl<M: Machine> Scenario<M> {
    /// The former name of [`Scenario::with_liveness`].
    #[deprecated(since = "0.3.0", note = "renamed to `with_liveness`")]
    pub fn lively(self, change: impl FnOnce(Liveness<Self>) -> Liveness<Self>) -> Self {
        self.with_liveness(change)
    }
}
