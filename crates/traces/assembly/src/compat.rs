//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::lifecycle::{Lifecycle, Shared};
use crate::{Assembly, Due, Millis};

/// The former name of [`Due`].
#[deprecated(since = "0.3.0", note = "renamed to `Due`")]
pub type Ripe<S> = Due<S>;

impl<S> Assembly<S> {
    /// The former name of [`Assembly::take_due`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_due`")]
    pub fn ripe(&self, now: Millis, max: usize) -> Vec<Due<S>> {
        self.take_due(now, max)
    }

    /// The former name of [`Assembly::take_due_within`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_due_within`")]
    pub fn ripe_within(&self, now: Millis, max: usize, memory_bytes: u64) -> Vec<Due<S>> {
        self.take_due_within(now, max, memory_bytes)
    }
}

impl<S> Lifecycle<S> {
    /// The former name of [`Lifecycle::begin_sealing`].
    #[deprecated(since = "0.3.0", note = "renamed to `begin_sealing`")]
    pub fn ripen(&mut self) -> Option<Shared<S>> {
        self.begin_sealing()
    }
}
