//! Outputs that end a request without an answer, such as refusals and timeouts, and the retries that follow them.

use super::pairing::{Fits, Rules};
use super::{LinearizabilityError, is_decided_ok, judge, refute};
use crate::{History, Seen};
use quorate_machine::Machine;
use std::hash::Hash;

/// A history in which some outputs end their requests. [`History::ending_requests`] returns it.
pub struct EndedHistory<'a, M: Machine> {
    seen: Vec<Seen<M>>,
    ends: Box<Fits<'a, M>>,
    merges_retries: bool,
}

impl<M: Machine> History<M> {
    /// Declares the outputs that end a request without answering it, such as refusals and timeouts, for a test of
    /// linearizability. `ends` says whether an output can end a request.
    ///
    /// An ended request may take effect at any later time, or never, but it gets no later answer. A late answer that fits
    /// no open request is ignored, as a client would ignore it.
    ///
    /// Each such output ends one open request to its own node, or else one to another node. If it fits several, they all
    /// stay open.
    ///
    /// ```
    /// # use quorate_machine::Machine;
    /// # use quorate_model::History;
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # enum Output { Previous(u8), TimedOut }
    /// # fn test<M: Machine<Command = u8, Output = Output>>(history: &History<M>) -> bool {
    /// let swap = |cell: &mut u8, new: &u8| Output::Previous(std::mem::replace(cell, *new));
    /// let history = history.ending_requests(|_command, output| *output == Output::TimedOut);
    /// history.is_linearizable(0, swap, |_command, output| matches!(output, Output::Previous(_)))
    /// # }
    /// ```
    #[must_use]
    pub fn ending_requests<'a>(
        &self,
        ends: impl Fn(&M::Command, &M::Output) -> bool + 'a,
    ) -> EndedHistory<'a, M> {
        EndedHistory {
            seen: self.seen().to_vec(),
            ends: Box::new(ends),
            merges_retries: false,
        }
    }

    /// Declares that a client which repeats a command retries its request, for a test of linearizability. The request then
    /// lasts from its first attempt to its first answer, and takes effect at most once.
    ///
    /// Use this only if each command has the id of its request. Otherwise two reads would count as one, which hides stale answers.
    #[must_use]
    pub fn merging_retries<'a>(&self) -> EndedHistory<'a, M> {
        self.ending_requests(|_, _| false).merging_retries()
    }
}

impl<M: Machine> EndedHistory<'_, M> {
    /// See [`History::merging_retries`]. A retry opens an ended request again.
    #[must_use]
    pub fn merging_retries(mut self) -> Self {
        self.merges_retries = true;
        self
    }

    /// See [`History::is_linearizable`].
    ///
    /// # Panics
    ///
    /// If the search [gives up](LinearizabilityError::Undecided).
    pub fn is_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> bool {
        is_decided_ok(self.check_linearizable(object, execute, answers))
    }

    /// See [`History::check_linearizable`].
    ///
    /// # Errors
    ///
    /// See [`LinearizabilityError`].
    pub fn check_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        judge(
            &self.seen,
            &self.rules(&answers),
            &object,
            &execute,
            |_, _, _| false,
        )
    }

    /// See [`History::check_linearizable_hashed`].
    ///
    /// # Errors
    ///
    /// Those of [`EndedHistory::check_linearizable`].
    pub fn check_linearizable_hashed<O: Clone + Eq + Hash>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        judge(
            &self.seen,
            &self.rules(&answers),
            &object,
            &execute,
            refute::has_no_order,
        )
    }

    fn rules<'a>(&'a self, answers: &'a Fits<'a, M>) -> Rules<'a, M> {
        Rules {
            answers,
            ends: &*self.ends,
            merges_retries: self.merges_retries,
        }
    }
}
