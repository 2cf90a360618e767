//! Outputs that end a request without an answer, such as refusals and timeouts.
//!
//! Such an output may fit several open requests, and trying each choice would take exponential time. So a request counts as
//! ended only once it is closed under every choice. Until then it can explain an answer, and the verdict says so if that
//! answer fits another request too.

use super::pairing::{Fits, Operations};
use super::{LinearizabilityError, is_decided_ok, judge, refute};
use crate::{History, Seen};
use quorate_machine::Machine;
use std::hash::Hash;

/// A history in which some outputs end their requests. [`History::ending_requests`] returns it.
pub struct EndedHistory<'a, M: Machine> {
    seen: Vec<Seen<M>>,
    ends: Box<Fits<'a, M>>,
}

impl<M: Machine> History<M> {
    /// Declares the outputs that end a request without answering it, such as refusals and timeouts, for a test of
    /// linearizability. `ends` says whether an output can end a request.
    ///
    /// An ended request may take effect at any later time, or never, but it gets no later answer. So it cannot explain a
    /// stale answer to the next request, as it could after [`History::without_outputs`]. A late answer that fits no open
    /// request is ignored, as a client would ignore it.
    ///
    /// Each such output ends one open request to its own node, or else one to another node. If it fits several, they stay
    /// open until each of them must have been answered or ended.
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
        }
    }
}

impl<M: Machine> EndedHistory<'_, M> {
    /// See [`History::is_linearizable`].
    ///
    /// # Panics
    ///
    /// If the result is [undecided](LinearizabilityError::Undecided).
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
    /// If no pairing of answers with requests is linearizable, or if the search gives up.
    pub fn check_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        let all = Operations::new(&self.seen, &answers, Some(&*self.ends));
        judge(&self.seen, &all, &object, &execute, &|| false)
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
        let all = Operations::new(&self.seen, &answers, Some(&*self.ends));
        let has_no_order = || refute::has_no_order(&all, &object, &execute);
        judge(&self.seen, &all, &object, &execute, &has_no_order)
    }
}

/// Finds the requests that are answered or ended in every pairing: if `n` outputs each close one of the same `n` requests,
/// none of those is open any more.
#[derive(Default)]
pub(super) struct Closing {
    /// The requests that are open in some pairing, in ascending order.
    open: Vec<usize>,
    /// The outputs that may have closed one of those.
    claims: Vec<Claim>,
}

struct Claim {
    /// The candidates of the output, in ascending order.
    requests: Vec<usize>,
    /// False if all of them may have been closed before the output, which then closes none.
    is_certain: bool,
}

impl Closing {
    pub(super) fn open(&mut self, request: usize) {
        self.open.push(request);
    }

    /// Takes the next output, and returns the requests that cannot be open after it, but could be before.
    pub(super) fn close(
        &mut self,
        fits: &dyn Fn(usize) -> bool,
        is_local: &dyn Fn(usize) -> bool,
    ) -> Vec<usize> {
        let all = Vec::from_iter(self.open.iter().copied().filter(|it| fits(*it)));
        let local = Vec::from_iter(all.iter().copied().filter(|it| is_local(*it)));
        let requests = if self.has_open(&local) { local } else { all };
        if requests.is_empty() {
            return requests;
        }
        self.claims.push(Claim {
            is_certain: self.has_open(&requests),
            requests: requests.clone(),
        });
        let is_inside = |claim: &Claim| claim.requests.iter().all(|it| contains(&requests, *it));
        let certain = self.claims.iter().filter(|claim| claim.is_certain);
        if certain.filter(|claim| is_inside(claim)).count() < requests.len() {
            return Vec::new();
        }
        self.claims.retain(|claim| !is_inside(claim));
        self.open.retain(|request| !contains(&requests, *request));
        requests
    }

    /// Whether the outputs so far are too few to close all of `requests`.
    fn has_open(&self, requests: &[usize]) -> bool {
        let may_close = |it: &&Claim| it.requests.iter().any(|it| contains(requests, *it));
        self.claims.iter().filter(may_close).count() < requests.len()
    }
}

fn contains(sorted: &[usize], request: usize) -> bool {
    sorted.binary_search(&request).is_ok()
}
