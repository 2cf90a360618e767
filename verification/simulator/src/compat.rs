//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{Scenario, Time};
use quorate_machine::Machine;

impl<M: Machine> Scenario<M> {
    /// The former name of [`Scenario::liveness_timeout`].
    #[deprecated(since = "0.3.0", note = "renamed to `liveness_timeout`")]
    pub fn patience(self, time: Time) -> Self {
        self.liveness_timeout(time)
    }
}
