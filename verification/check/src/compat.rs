//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::SimulatedModel;
use quorate_model::Protocol;
use quorate_simulator::Time;

/// The former name of [`SimulatedModel`].
#[deprecated(since = "0.3.0", note = "renamed to `SimulatedModel`")]
pub type Described<P> = SimulatedModel<P>;

impl<P: Protocol> SimulatedModel<P> {
    /// The former name of [`SimulatedModel::liveness_timeout`].
    #[deprecated(since = "0.3.0", note = "renamed to `liveness_timeout`")]
    #[must_use]
    pub fn patience(self, patience: Time) -> Self {
        self.liveness_timeout(patience)
    }
}
