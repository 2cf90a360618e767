//! The search for an order of the requests that explains their answers.
//!
//! The search is depth-first (Wing and Gong, "Testing and verifying concurrent objects", 1993). Each move executes one request on
//! a copy of the object, and compares the output with its answer. Only the requests before the first unexplained answer, the *frontier*, can
//! be executed. An order that any [`Strategy`] finds has thus been executed, and proves that the history is linearizable.
//!
//! A search of a long history must not visit a configuration twice (Lowe, "Testing for linearizability", 2017), but the user's
//! object cannot be compared. The pruning strategies therefore judge an object by its *profile*: the remaining answers that it
//! would give now. Different objects can have the same profile, so only the exhaustive strategy can prove that there is no order.
//!
//! `quorate-history` has similar reductions. Its search cannot be used here, because it needs to know what each request reads
//! and writes.

use super::pairing::Operations;
use crate::hash::fixed_hash;
use quorate_machine::Machine;
use std::cell::Cell;
use std::collections::HashMap;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Strategy {
    /// Tries every order.
    Exhaustive,
    /// Skips a configuration if it has visited one whose object gives the same answers.
    Merging,
    /// Also assumes that one request can restore any value, as in a register or a map:
    ///
    /// - A value is not overwritten while a remaining answer needs it and no remaining request can write it again.
    /// - A request that gives its answer and has no visible effect is executed without trying alternatives.
    /// - A request without an answer is executed only if an answer can then use its effect.
    Overwriting,
}

pub(super) enum Outcome {
    /// The requests in their order.
    Found(Vec<usize>),
    /// The strategy has no more moves.
    NotFound,
    LimitReached,
}

/// For each answer, whether it is unexplained and the object would give it. The exhaustive strategy leaves this empty.
type Profile = Vec<bool>;

/// A configuration on the present path.
struct Frame<O> {
    /// The request that has led here.
    reached_by: Option<usize>,
    object: O,
    profile: Profile,
    /// The depth before the latest move that added an answer to the profile.
    before_gain: Option<usize>,
    /// The hash of the set of explained answers.
    hash: u64,
    frontier: usize,
    /// The untried requests, the best one last.
    moves: Vec<usize>,
    /// Moves that do not explain the frontier are listed only after the others have failed.
    has_listed_all: bool,
}

pub(super) struct Search<'a, M: Machine, O> {
    all: &'a Operations<'a, M>,
    execute: &'a dyn Fn(&mut O, &M::Command) -> M::Output,
    strategy: Strategy,
    /// The calls of `execute` so far.
    calls: Cell<usize>,
    /// The moves before the first frame, which are never reverted.
    fixed: Vec<usize>,
    path: Vec<Frame<O>>,
    /// For each request, whether it is executed.
    is_placed: Vec<bool>,
    /// For each hash of a configuration, the sets of requests without an answer with which it was visited.
    visited: HashMap<u64, Vec<Vec<usize>>>,
    /// The requests of the frames that have no answer.
    unanswered: Vec<usize>,
}

impl<'a, M: Machine, O: Clone> Search<'a, M, O> {
    pub(super) fn new(
        all: &'a Operations<'a, M>,
        execute: &'a dyn Fn(&mut O, &M::Command) -> M::Output,
        strategy: Strategy,
    ) -> Self {
        Search {
            all,
            execute,
            strategy,
            calls: Cell::new(0),
            fixed: Vec::with_capacity(all.requests.len()),
            path: Vec::new(),
            is_placed: vec![false; all.requests.len()],
            visited: HashMap::new(),
            unanswered: Vec::new(),
        }
    }

    /// Searches for an order that begins with the moves `first`, with about `calls_max` further calls of `execute` at most.
    pub(super) fn run(mut self, mut object: O, first: &[usize], calls_max: usize) -> Outcome {
        let Some(frontier) = self.repeat(&mut object, first) else {
            return Outcome::NotFound;
        };
        self.path.push(Frame {
            reached_by: None,
            profile: self.profile(&object, frontier),
            object,
            before_gain: None,
            hash: 0,
            frontier,
            moves: self.first_move(frontier),
            has_listed_all: false,
        });
        while let Some(frame) = self.path.last_mut() {
            if frame.frontier == self.all.answers.len() {
                let moves = self.path.iter().filter_map(|frame| frame.reached_by);
                self.fixed.extend(moves);
                return Outcome::Found(self.fixed);
            }
            if self.calls.get() > calls_max {
                return Outcome::LimitReached;
            }
            if let Some(next) = frame.moves.pop() {
                self.try_move(next);
            } else if !std::mem::replace(&mut frame.has_listed_all, true) {
                let depth = self.path.len() - 1;
                self.path[depth].moves = self.other_moves(&self.path[depth]);
            } else if let Some(last) = self.path.pop().and_then(|frame| frame.reached_by) {
                self.revert(last);
            }
        }
        Outcome::NotFound
    }

    /// Executes requests that were ordered for an earlier part of the history, and checks them again. Returns the
    /// frontier, or `None` if they do not fit.
    fn repeat(&mut self, object: &mut O, requests: &[usize]) -> Option<usize> {
        let all = self.all;
        let mut newest = None;
        for &request in requests {
            let output = (self.execute)(object, all.requests.get(request)?.command);
            newest = newest.max(Some(request));
            let answer = all.requests[request].answer.map(|it| &all.answers[it]);
            if answer.is_some_and(|it| *it.output != output || newest >= Some(it.invoked)) {
                return None;
            }
            self.is_placed[request] = true;
            self.fixed.push(request);
        }
        let frontier = self.next_frontier(0);
        let answer = all.answers.get(frontier);
        (answer.is_none_or(|it| newest < Some(it.invoked))).then_some(frontier)
    }

    /// Extends the path by `request`, unless that move is wrong or is pruned.
    fn try_move(&mut self, request: usize) {
        let depth = self.path.len() - 1;
        let (object, output) = self.after(&self.path[depth].object, request);
        match self.all.requests[request].answer {
            Some(answer) if *self.all.answers[answer].output != output => return,
            Some(_) => {}
            None => self.unanswered.push(request),
        }
        self.is_placed[request] = true;
        match self.frame_after(depth, request, object) {
            Some(frame) if self.is_first_visit(&frame) => self.path.push(frame),
            _ => self.revert(request),
        }
    }

    fn revert(&mut self, request: usize) {
        self.is_placed[request] = false;
        if self.all.requests[request].answer.is_none() {
            self.unanswered.pop();
        }
    }

    fn frame_after(&self, depth: usize, request: usize, object: O) -> Option<Frame<O>> {
        let (parent, answer) = (&self.path[depth], self.all.requests[request].answer);
        let frontier = self.next_frontier(parent.frontier);
        let mut frame = Frame {
            reached_by: Some(request),
            profile: self.profile(&object, frontier),
            object,
            before_gain: parent.before_gain,
            hash: (parent.hash).wrapping_add(answer.map_or(0, |it| fixed_hash(&(it + 1)))),
            frontier,
            moves: self.first_move(frontier),
            has_listed_all: false,
        };
        if self.strategy == Strategy::Overwriting {
            let is_changed = |it: &usize| parent.profile[*it] != frame.profile[*it];
            let changed = self.unexplained(frontier).filter(is_changed);
            let (gained, lost): (Vec<_>, Vec<_>) = changed.partition(|it| frame.profile[*it]);
            let is_useful =
                answer.is_some() || gained.iter().any(|it| self.is_invoked(*it, frontier));
            if !is_useful || !lost.iter().all(|it| self.can_restore(&frame.object, *it)) {
                return None;
            }
            if !gained.is_empty() {
                frame.before_gain = Some(depth);
            }
        }
        Some(frame)
    }

    /// The first unexplained answer from `first` on, or the number of answers if there is none.
    fn next_frontier(&self, first: usize) -> usize {
        (self.unexplained(first).next()).unwrap_or(self.all.answers.len())
    }

    /// The request that explains the frontier, unless the order is complete.
    fn first_move(&self, frontier: usize) -> Vec<usize> {
        Vec::from_iter(self.all.answers.get(frontier).map(|it| it.request))
    }

    /// The moves that do not explain the frontier. Of equal requests without an answer, only the newest is tried.
    fn other_moves(&self, frame: &Frame<O>) -> Vec<usize> {
        let (all, frontier) = (self.all, &self.all.answers[frame.frontier]);
        let mut moves = Vec::new();
        for request in (0..frontier.invoked).filter(|it| !self.is_placed[*it]) {
            let Some(answer) = all.requests[request].answer else {
                moves.retain(|older: &usize| {
                    let older = &all.requests[*older];
                    older.answer.is_some() || older.command != all.requests[request].command
                });
                moves.push(request);
                continue;
            };
            let (object, output) = self.after(&frame.object, request);
            if answer != frame.frontier && *all.answers[answer].output == output {
                if self.is_harmless(frame, answer, &object) {
                    return vec![request];
                }
                moves.push(request);
            }
        }
        moves
    }

    fn unexplained(&self, first: usize) -> impl Iterator<Item = usize> {
        let answers = &self.all.answers;
        (first..answers.len()).filter(move |it| !self.is_placed[answers[*it].request])
    }

    /// The object after `request`, and its output.
    fn after(&self, object: &O, request: usize) -> (O, M::Output) {
        self.calls.set(self.calls.get() + 1);
        let mut object = object.clone();
        let output = (self.execute)(&mut object, self.all.requests[request].command);
        (object, output)
    }
}

/// The reductions of the pruning strategies.
impl<M: Machine, O: Clone> Search<'_, M, O> {
    fn profile(&self, object: &O, frontier: usize) -> Profile {
        if self.strategy == Strategy::Exhaustive {
            return Vec::new();
        }
        let mut profile = vec![false; self.all.answers.len()];
        for answer in self.unexplained(frontier) {
            profile[answer] = self.gives(object, answer);
        }
        profile
    }

    fn gives(&self, object: &O, answer: usize) -> bool {
        let answer = &self.all.answers[answer];
        self.after(object, answer.request).1 == *answer.output
    }

    /// Records the configuration. An earlier visit covers this one if it has used no other requests without an answer.
    fn is_first_visit(&mut self, frame: &Frame<O>) -> bool {
        let outputs = match self.strategy {
            Strategy::Exhaustive => return true,
            Strategy::Merging => self.later_outputs(frame),
            Strategy::Overwriting => 0,
        };
        let hash = fixed_hash(&(frame.hash, &frame.profile, outputs));
        let sets = self.visited.entry(hash).or_default();
        let is_subset = |set: &Vec<usize>| set.iter().all(|it| self.unanswered.contains(it));
        let is_first = !sets.iter().any(is_subset);
        if is_first {
            sets.push(self.unanswered.clone());
        }
        is_first
    }

    /// The hash of the outputs if the remaining answers' requests are executed one after the other. It shows contents that no
    /// single request does, such as the order of a queue.
    fn later_outputs(&self, frame: &Frame<O>) -> u64 {
        let (mut object, mut hash) = (frame.object.clone(), 0);
        for answer in self.unexplained(frame.frontier) {
            let (next, output) = self.after(&object, self.all.answers[answer].request);
            (object, hash) = (next, fixed_hash(&(hash, output)));
        }
        hash
    }

    /// Whether one remaining request can make `object` give `answer`.
    fn can_restore(&self, object: &O, answer: usize) -> bool {
        let earlier = (0..self.all.answers[answer].invoked).rev();
        let mut remaining = earlier.filter(|request| !self.is_placed[*request]);
        remaining.any(|request| self.gives(&self.after(object, request).0, answer))
    }

    /// Whether the request of `answer` precedes the frontier.
    fn is_invoked(&self, answer: usize, frontier: usize) -> bool {
        self.all.answers[answer].request < self.all.answers[frontier].invoked
    }

    /// Whether the request of `answer`, which leads to `object`, can be moved to the front of any order of the remaining requests.
    fn is_harmless(&self, frame: &Frame<O>, answer: usize, object: &O) -> bool {
        let (Strategy::Overwriting, Some(before_gain)) = (self.strategy, frame.before_gain) else {
            return false;
        };
        let older = &self.path[before_gain];
        let others = || self.unexplained(frame.frontier).filter(|it| *it != answer);
        if others().any(|other| self.gives(object, other) != frame.profile[other]) {
            return false;
        }
        // A write of the present value has no visible effect, but may be needed later. An older object reveals such a write.
        let (changed, _) = self.after(&older.object, self.all.answers[answer].request);
        let mut gained = others().filter(|it| frame.profile[*it] && !older.profile[*it]);
        !gained.any(|other| self.gives(&changed, other))
    }
}
