//! Invariants between a saga and its participants.

use crate::{End, Next, Part, Saga};

impl Saga {
    /// Whether the steps have the effects that the saga's progress says.
    ///
    /// # Errors
    ///
    /// A description of the mismatch.
    pub fn check(&self, parts: &[Part]) -> Result<(), String> {
        let done = parts.iter().filter(|part| part.is_done()).count();
        match self.next() {
            Err(End::Done) if done < parts.len() => Err(format!(
                "the saga is done, but only {done} of {} steps are done",
                parts.len()
            )),
            Err(End::Undone) if done > 0 => Err(format!(
                "the saga was undone, and {done} of its steps have an effect"
            )),
            Ok(Next::Do(step)) if parts.iter().take(step as usize).any(|part| !part.is_done()) => {
                Err(format!(
                    "step {step} is requested, but an earlier step is not done"
                ))
            }
            _ => Ok(()),
        }
    }
}
