//! The requests and outputs of a history, and which output can answer which request.

use super::ending::Closing;
use crate::Seen;
use quorate_machine::{Machine, NodeId};

/// A user's function that says whether an output can belong to a request.
pub(super) type Fits<'a, M> =
    dyn Fn(&<M as Machine>::Command, &<M as Machine>::Output) -> bool + 'a;

pub(super) struct Request<'a, M: Machine> {
    pub(super) node: NodeId,
    pub(super) command: &'a M::Command,
    pub(super) pairing: Pairing,
    /// The first answer that comes too late for this request; `usize::MAX` if there is none.
    pub(super) closed_at: usize,
}

/// The answer of a request, as far as the history determines it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pairing {
    Unanswered,
    Certain(usize),
    /// The search decides which output answers the request, if any does.
    Uncertain,
}

pub(super) struct Answer<'a, M: Machine> {
    pub(super) node: NodeId,
    pub(super) output: &'a M::Output,
    /// The number of requests before this output.
    pub(super) invoked: usize,
    /// The request that this output most probably answers.
    pub(super) likely: Option<usize>,
    /// Whether the output answers that request in every pairing.
    pub(super) is_certain: bool,
}

/// Both lists are in the order of the history, and a request or an answer is named by its index.
pub(super) struct Operations<'a, M: Machine> {
    pub(super) requests: Vec<Request<'a, M>>,
    pub(super) answers: Vec<Answer<'a, M>>,
    /// Whether some answer has several candidates.
    pub(super) is_ambiguous: bool,
    can_answer: &'a Fits<'a, M>,
}

impl<'a, M: Machine> Operations<'a, M> {
    /// The outputs that `can_end` a request are no answers.
    pub(super) fn new(
        history: &'a [Seen<M>],
        can_answer: &'a Fits<'a, M>,
        can_end: Option<&Fits<'_, M>>,
    ) -> Self {
        let mut all = Operations {
            requests: Vec::with_capacity(history.len()),
            answers: Vec::with_capacity(history.len()),
            is_ambiguous: false,
            can_answer,
        };
        let mut closing = Closing::default();
        // The requests that are no answer's likely request so far, and those that have no certain answer so far.
        let (mut open, mut unsettled) = (Vec::new(), Vec::new());
        for seen in history {
            match seen {
                Seen::Asked { node, command, .. } => {
                    open.push(all.requests.len());
                    if can_end.is_some() {
                        closing.open(all.requests.len());
                    }
                    unsettled.push(all.requests.len());
                    all.requests.push(Request {
                        node: *node,
                        command,
                        pairing: Pairing::Unanswered,
                        closed_at: usize::MAX,
                    });
                }
                Seen::Told { node, output } => {
                    let ending = can_end
                        .filter(|ends| all.requests.iter().any(|it| ends(it.command, output)));
                    if ending.is_none() {
                        all.answers.push(Answer {
                            node: *node,
                            output,
                            invoked: all.requests.len(),
                            likely: None,
                            is_certain: false,
                        });
                        all.pair_latest(&mut open, &mut unsettled);
                    }
                    if can_end.is_some() {
                        let fits = |request: usize| {
                            let command = all.requests[request].command;
                            ending.map_or_else(
                                || can_answer(command, output),
                                |ends| ends(command, output),
                            )
                        };
                        let is_local = |request: usize| all.requests[request].node == *node;
                        for request in closing.close(&fits, &is_local) {
                            all.requests[request].closed_at = all.answers.len();
                        }
                    }
                }
            }
        }
        all
    }

    fn pair_latest(&mut self, open: &mut Vec<usize>, unsettled: &mut Vec<usize>) {
        let answer = self.answers.len() - 1;
        let candidates = self.candidates(answer, open.iter().copied());
        self.is_ambiguous |= candidates.len() > 1;
        // Requests that were lost stay open for ever, so the newest one is the best guess.
        let likely = candidates.last().copied();
        open.retain(|request| Some(*request) != likely);
        self.answers[answer].likely = likely;

        let is_contested = |&request: &usize| {
            self.requests[request].pairing == Pairing::Uncertain && self.matches(request, answer)
        };
        if let [request] = candidates[..]
            && !unsettled.iter().any(is_contested)
        {
            self.requests[request].pairing = Pairing::Certain(answer);
            self.answers[answer].is_certain = true;
            unsettled.retain(|other| *other != request);
            return;
        }
        for &request in &*unsettled {
            if self.requests[request].pairing == Pairing::Unanswered
                && self.matches(request, answer)
            {
                self.requests[request].pairing = Pairing::Uncertain;
            }
        }
    }

    /// Whether `answer` fits `request`, and does not come too late for it.
    pub(super) fn matches(&self, request: usize, answer: usize) -> bool {
        answer < self.requests[request].closed_at && self.fits(request, answer)
    }

    fn fits(&self, request: usize, answer: usize) -> bool {
        (self.can_answer)(self.requests[request].command, self.answers[answer].output)
    }

    pub(super) fn is_local(&self, request: usize, answer: usize) -> bool {
        self.requests[request].node == self.answers[answer].node
    }

    /// The `open` requests that `answer` can answer: those to its own node, or those to other nodes if there are none.
    pub(super) fn candidates(
        &self,
        answer: usize,
        open: impl Iterator<Item = usize> + Clone,
    ) -> Vec<usize> {
        let local = open.clone().filter(|it| self.is_local(*it, answer));
        let mut found = Vec::from_iter(local.filter(|it| self.matches(*it, answer)));
        if found.is_empty() {
            found.extend(open.filter(|it| self.matches(*it, answer)));
        }
        found
    }

    /// Whether an output without candidates may be an answer that the user's function has overlooked. An output that
    /// fits an earlier request is a repeated or a late answer.
    pub(super) fn is_unmatched(
        &self,
        answer: usize,
        mut open: impl Iterator<Item = usize>,
    ) -> bool {
        open.any(|it| self.is_local(it, answer) && answer < self.requests[it].closed_at)
            && !(0..self.answers[answer].invoked).any(|request| self.fits(request, answer))
    }

    /// The first unmatched output if each output answers its oldest candidate.
    pub(super) fn first_unmatched(&self) -> Option<&Answer<'a, M>> {
        let mut is_open = vec![true; self.requests.len()];
        for (index, answer) in self.answers.iter().enumerate() {
            let open = (0..answer.invoked).filter(|request| is_open[*request]);
            match self.candidates(index, open.clone()).first() {
                Some(&oldest) => is_open[oldest] = false,
                None if self.is_unmatched(index, open) => return Some(answer),
                None => {}
            }
        }
        None
    }
}
