//! Steps that each take effect by themselves, and are undone in reverse order if one of them cannot be done.
//!
//! A [`Saga`] records the progress. Its executor keeps it durably, asks a participant for what comes
//! [next](Saga::next), again and again until there is an answer, and notes the answer before anything else is asked.
//! Another executor can resume from there.
//!
//! Requests are repeated and can be late, so each participant keeps a [`Part`] for every step, together with the step's
//! effect. Two things go wrong without it: a step that is done twice, and a step that arrives after its own
//! compensation. The compensation finds nothing to undo, the saga ends, and then the step takes effect.

mod invariants;

use serde::{Deserialize, Serialize};

/// The progress of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Saga {
    steps: u32,
    at: At,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum At {
    /// All steps before this one are done.
    Doing(u32),
    /// All steps after this one are undone.
    Undoing(u32),
    Done,
    Undone,
}

/// The next action of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Next {
    /// This step is to be done.
    Do(u32),
    /// This step is to be undone, whether it has been done or not.
    Undo(u32),
}

/// How a saga has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum End {
    /// All steps are done.
    Done,
    /// No step has an effect.
    Undone,
}

impl Saga {
    /// A saga of `steps` steps, none of which is done.
    pub fn new(steps: u32) -> Self {
        Saga {
            steps,
            at: match steps {
                0 => At::Done,
                _ => At::Doing(0),
            },
        }
    }

    /// The next action to request from a participant.
    ///
    /// # Errors
    ///
    /// The outcome, if the saga has ended.
    pub fn next(&self) -> Result<Next, End> {
        match self.at {
            At::Doing(step) => Ok(Next::Do(step)),
            At::Undoing(step) => Ok(Next::Undo(step)),
            At::Done => Err(End::Done),
            At::Undone => Err(End::Undone),
        }
    }

    /// The participant has done what was asked for. An answer to anything but what comes next changes nothing.
    pub fn succeeded(&mut self, what: Next) {
        if self.next() != Ok(what) {
            return;
        }
        self.at = match what {
            Next::Do(step) if step + 1 == self.steps => At::Done,
            Next::Do(step) => At::Doing(step + 1),
            Next::Undo(0) => At::Undone,
            Next::Undo(step) => At::Undoing(step - 1),
        };
    }

    /// The participant cannot do a step, now or ever. It is undone like those before it: another request for it may
    /// still be in flight, and succeed. A compensation cannot be refused: it is asked for until it succeeds.
    pub fn refused(&mut self, step: u32) {
        if self.at == At::Doing(step) {
            self.at = At::Undoing(step);
        }
    }

    /// The number of steps.
    pub fn steps(&self) -> u32 {
        self.steps
    }
}

/// A participant's state for one step, stored durably and together with the step's effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Part {
    /// Nothing was asked for, or nothing had an effect.
    #[default]
    Open,
    /// The step is done.
    Done,
    /// The step was undone, or is never to be done.
    Undone,
}

impl Part {
    /// Asks for the step. True if it is to take effect now; see [`Part::is_done`] for what to answer.
    pub fn ask(&mut self) -> bool {
        let takes_effect = *self == Part::Open;
        if takes_effect {
            *self = Part::Done;
        }
        takes_effect
    }

    /// Asks for the compensation. True if there is an effect to be undone now. The answer is yes in any case.
    pub fn undo(&mut self) -> bool {
        std::mem::replace(self, Part::Undone) == Part::Done
    }

    /// Whether the step is done. If it is not after [`Part::ask`], it was undone before it came, and is refused.
    pub fn is_done(self) -> bool {
        self == Part::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_done_in_order_and_undone_from_the_one_that_was_refused() {
        let mut saga = Saga::new(3);
        saga.succeeded(Next::Do(0));
        saga.succeeded(Next::Do(0)); // late
        assert_eq!(saga.next(), Ok(Next::Do(1)));
        saga.refused(1);
        saga.succeeded(Next::Do(1)); // late
        for step in [1, 0] {
            assert_eq!(saga.next(), Ok(Next::Undo(step)));
            saga.succeeded(Next::Undo(step));
        }
        assert_eq!(saga.next(), Err(End::Undone));
        assert_eq!(Saga::new(0).next(), Err(End::Done));
    }

    #[test]
    fn a_step_that_comes_after_its_compensation_has_no_effect() {
        let mut part = Part::default();
        assert!(!part.undo());
        assert!(!part.ask() && !part.is_done());
        let mut part = Part::default();
        assert!(part.ask() && !part.ask() && part.is_done());
        assert!(part.undo() && !part.undo());
    }
}
