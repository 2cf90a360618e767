//! The search for an order of the requests that explains their answers.
//!
//! The search is depth-first (Wing and Gong, "Testing and verifying concurrent objects", 1993). Each move executes one request on
//! a copy of the object, and assigns an answer to it. Only the requests before the first unexplained answer, the *frontier*, can
//! be executed. An order that any [`Strategy`] finds has thus been executed, and proves that the history is linearizable.
//!
//! A search of a long history must not visit a configuration twice (Lowe, "Testing for linearizability", 2017), but the user's
//! object cannot be compared. The pruning strategies therefore judge an object by its *profile*: the remaining answers that it
//! would give now. Different objects can have the same profile, so only the exhaustive strategy can prove that there is no order.
//!
//! `quorate-history` has similar reductions. Its search cannot be used here, because it needs to know what each request reads
//! and writes, and which answer is its own.

use super::pairing::{Operations, Pairing};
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

/// The request that is tried first if several could have an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefer {
    /// Usually right, because lost requests stay open.
    Newest,
    /// Often right when a backlog is worked off.
    Oldest,
}

pub(super) enum Outcome {
    Found(Vec<Move>),
    /// The strategy has no more moves.
    NotFound,
    LimitReached,
}

#[derive(Clone, Copy)]
pub(super) struct Move {
    request: usize,
    answer: Option<usize>,
}

impl Move {
    /// Whether this move's answer, if it has one, is an index into the answers of `all`. An output that ends a request is no
    /// answer, so a move of an earlier order can be out of range.
    pub(super) fn is_of<M: Machine>(self, all: &Operations<'_, M>) -> bool {
        self.answer.is_none_or(|answer| answer < all.answers.len())
    }
}

/// For each answer, whether it is unassigned and the object would give it. The exhaustive strategy leaves this empty.
type Profile = Vec<bool>;

/// A configuration on the present path.
struct Frame<O> {
    /// The move that has led here.
    reached_by: Option<Move>,
    object: O,
    profile: Profile,
    /// The depth before the latest move that added an answer to the profile.
    before_gain: Option<usize>,
    /// The hash of the set of moves that have an answer.
    hash: u64,
    frontier: usize,
    /// The untried moves, the best one last.
    moves: Vec<Move>,
    /// Moves that do not explain the frontier are listed only after the others have failed.
    has_listed_all: bool,
}

pub(super) struct Search<'a, M: Machine, O> {
    all: &'a Operations<'a, M>,
    execute: &'a dyn Fn(&mut O, &M::Command) -> M::Output,
    strategy: Strategy,
    prefer: Prefer,
    /// The calls of `execute` so far.
    calls: Cell<usize>,
    /// The moves before the first frame, which are never reverted.
    fixed: Vec<Move>,
    path: Vec<Frame<O>>,
    /// For each request, its move on the path.
    placed: Vec<Option<Move>>,
    /// For each answer, the request that the path has assigned to it.
    assigned: Vec<Option<usize>>,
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
        prefer: Prefer,
    ) -> Self {
        Search {
            all,
            execute,
            strategy,
            prefer,
            calls: Cell::new(0),
            fixed: Vec::with_capacity(all.requests.len()),
            path: Vec::new(),
            placed: vec![None; all.requests.len()],
            assigned: vec![None; all.answers.len()],
            visited: HashMap::new(),
            unanswered: Vec::new(),
        }
    }

    /// Searches for an order that begins with the moves `first`, with about `calls_max` further calls of `execute` at most.
    pub(super) fn run(mut self, mut object: O, first: &[Move], calls_max: usize) -> Outcome {
        let Some((frontier, moves)) = self.repeat(&mut object, first) else {
            return Outcome::NotFound;
        };
        self.path.push(Frame {
            reached_by: None,
            profile: self.profile(&object, frontier),
            object,
            before_gain: None,
            hash: 0,
            frontier,
            moves,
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

    /// Executes moves that were found for an earlier part of the history, and checks them again. Returns the
    /// [next frontier](Self::next_frontier), or `None` if they do not fit.
    fn repeat(&mut self, object: &mut O, moves: &[Move]) -> Option<(usize, Vec<Move>)> {
        let all = self.all;
        let first_new = (moves.iter().filter_map(|it| it.answer).max()).map_or(0, |it| it + 1);
        let mut newest = None;
        for &Move { request, answer } in moves {
            let output = (self.execute)(object, all.requests[request].command);
            let is_given = |answer: &usize| *all.answers[*answer].output == output;
            let answer = match all.requests[request].pairing {
                Pairing::Unanswered => None,
                Pairing::Certain(answer) => Some(answer),
                Pairing::Uncertain => answer
                    .filter(|it| !all.answers[*it].is_certain)
                    .or_else(|| self.possible(request, first_new).find(is_given)),
            };
            newest = newest.max(Some(request));
            if let Some(answer) = answer {
                if !is_given(&answer) || newest >= Some(all.answers[answer].invoked) {
                    return None;
                }
                self.assigned[answer] = Some(request);
            }
            self.placed[request] = Some(Move { request, answer });
            self.fixed.push(Move { request, answer });
        }
        let (frontier, moves) = self.next_frontier(0)?;
        let answer = all.answers.get(frontier);
        (answer.is_none_or(|it| newest < Some(it.invoked))).then_some((frontier, moves))
    }

    /// Extends the path by `next`, unless that move is wrong or is pruned.
    fn try_move(&mut self, next: Move) {
        let depth = self.path.len() - 1;
        let (object, output) = self.after(&self.path[depth].object, next.request);
        let is_wrong = |answer: usize| *self.all.answers[answer].output != output;
        if next.answer.is_some_and(is_wrong) {
            return;
        }
        self.placed[next.request] = Some(next);
        match next.answer {
            Some(answer) => self.assigned[answer] = Some(next.request),
            None => self.unanswered.push(next.request),
        }
        match self.frame_after(depth, next, object) {
            Some(frame) if self.is_first_visit(&frame) => self.path.push(frame),
            _ => self.revert(next),
        }
    }

    fn revert(&mut self, last: Move) {
        self.placed[last.request] = None;
        match last.answer {
            Some(answer) => self.assigned[answer] = None,
            None => _ = self.unanswered.pop(),
        }
    }

    fn frame_after(&self, depth: usize, last: Move, object: O) -> Option<Frame<O>> {
        let parent = &self.path[depth];
        let (frontier, moves) = self.next_frontier(parent.frontier)?;
        let mut frame = Frame {
            reached_by: Some(last),
            profile: self.profile(&object, frontier),
            object,
            before_gain: parent.before_gain,
            hash: parent.hash,
            frontier,
            moves,
            has_listed_all: false,
        };
        if self.strategy == Strategy::Exhaustive {
            return Some(frame);
        }
        let mut is_visible = true;
        if self.strategy == Strategy::Overwriting {
            let is_changed = |it: &usize| parent.profile[*it] != frame.profile[*it];
            let changed = self.unassigned(frontier).filter(is_changed);
            let (gained, lost): (Vec<_>, Vec<_>) = changed.partition(|it| frame.profile[*it]);
            let is_useful =
                last.answer.is_some() || gained.iter().any(|it| self.may_be_invoked(*it, frontier));
            if !is_useful || !lost.iter().all(|it| self.can_restore(&frame.object, *it)) {
                return None;
            }
            is_visible = !gained.is_empty();
            if is_visible {
                frame.before_gain = Some(depth);
            }
        }
        if let Some(answer) = last.answer {
            // The pairs do not matter, but only which answers and which kinds of request are used up.
            let command = is_visible.then(|| {
                let request = &self.all.requests[last.request];
                fixed_hash(&(request.node, request.command))
            });
            let hash = fixed_hash(&answer).wrapping_add(command.unwrap_or(0));
            frame.hash = frame.hash.wrapping_add(hash);
        }
        Some(frame)
    }

    /// The first answer from `first` on that needs a request, with the moves that could explain it. Returns `None` if the
    /// path contradicts the rules for pairing.
    fn next_frontier(&self, first: usize) -> Option<(usize, Vec<Move>)> {
        for (index, answer) in self.all.answers.iter().enumerate().skip(first) {
            let open = (0..answer.invoked).filter(|request| {
                let answered_by = self.placed[*request].and_then(|it| it.answer);
                answered_by.is_none_or(|other| other >= index)
            });
            let candidates = match (answer.is_certain, self.assigned[index]) {
                (true, Some(_)) => continue,
                (true, None) => Vec::from_iter(answer.likely),
                (false, _) => self.all.candidates(index, open.clone()),
            };
            match self.assigned[index] {
                Some(request) if candidates.contains(&request) => {}
                Some(_) => return None,
                None if candidates.is_empty() && self.all.is_unmatched(index, open) => return None,
                None if candidates.is_empty() => {}
                None => {
                    let answer = Some(index);
                    let moves = self.distinct_unplaced(candidates).into_iter();
                    let mut moves = Vec::from_iter(moves.map(|request| Move { request, answer }));
                    if self.prefer == Prefer::Oldest {
                        moves.reverse();
                    }
                    return (!moves.is_empty()).then_some((index, moves));
                }
            }
        }
        Some((self.all.answers.len(), Vec::new()))
    }

    /// Keeps the requests that are not on the path, and of interchangeable ones only the newest.
    fn distinct_unplaced(&self, mut requests: Vec<usize>) -> Vec<usize> {
        requests.retain(|request| self.placed[*request].is_none());
        for index in (1..requests.len()).rev() {
            let request = &self.all.requests[requests[index - 1]];
            let is_twin = |newer: &usize| {
                let newer = &self.all.requests[*newer];
                (newer.node, newer.pairing, newer.command)
                    == (request.node, request.pairing, request.command)
                    && (newer.closed_at == request.closed_at
                        || newer.pairing == Pairing::Unanswered)
            };
            if requests[index..].iter().any(is_twin) {
                requests.remove(index - 1);
            }
        }
        requests
    }

    /// The moves that do not explain the frontier.
    fn other_moves(&self, frame: &Frame<O>) -> Vec<Move> {
        let invoked = Vec::from_iter(0..self.all.answers[frame.frontier].invoked);
        let mut moves = Vec::new();
        for request in self.distinct_unplaced(invoked) {
            let (object, output) = self.after(&frame.object, request);
            let pairing = self.all.requests[request].pairing;
            let is_given = |answer: &usize| *self.all.answers[*answer].output == output;
            let first = moves.len();
            let mut add = |answer| moves.push(Move { request, answer });
            match pairing {
                Pairing::Unanswered => add(None),
                Pairing::Certain(answer) if is_given(&answer) => add(Some(answer)),
                Pairing::Certain(_) => {}
                Pairing::Uncertain => {
                    let mut answers = self.possible(request, frame.frontier).filter(is_given);
                    if self.strategy == Strategy::Exhaustive {
                        add(None);
                        answers.for_each(|answer| add(Some(answer)));
                    } else {
                        add(answers.next());
                    }
                }
            }
            if let [only] = moves[first..] {
                if only.answer == Some(frame.frontier) {
                    moves.pop();
                } else if self.is_harmless(frame, only, &object) {
                    return vec![only];
                }
            }
        }
        moves.retain(|it| it.answer != Some(frame.frontier));
        moves
    }

    /// The unassigned answers that a request with an uncertain pairing could get. The pruning strategies omit those of other
    /// nodes that have a request of their own.
    fn possible(&self, request: usize, frontier: usize) -> impl Iterator<Item = usize> {
        self.unassigned(frontier).filter(move |&index| {
            let (all, answer) = (self.all, &self.all.answers[index]);
            let is_plausible = self.strategy == Strategy::Exhaustive
                || all.is_local(request, index)
                || answer.likely.is_some_and(|it| !all.is_local(it, index));
            !answer.is_certain && is_plausible && all.matches(request, index)
        })
    }

    fn unassigned(&self, first: usize) -> impl Iterator<Item = usize> {
        (first..self.assigned.len()).filter(|answer| self.assigned[*answer].is_none())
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
        let mut profile = vec![false; self.assigned.len()];
        for answer in self.unassigned(frontier) {
            profile[answer] = self.gives(object, answer);
        }
        profile
    }

    fn gives(&self, object: &O, answer: usize) -> bool {
        let answer = &self.all.answers[answer];
        (answer.likely).is_some_and(|request| self.after(object, request).1 == *answer.output)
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
        for answer in self.unassigned(frame.frontier) {
            if let Some(request) = self.all.answers[answer].likely {
                let (next, output) = self.after(&object, request);
                (object, hash) = (next, fixed_hash(&(hash, output)));
            }
        }
        hash
    }

    /// Whether one remaining request can make `object` give `answer`.
    fn can_restore(&self, object: &O, answer: usize) -> bool {
        let earlier = (0..self.all.answers[answer].invoked).rev();
        let mut remaining = earlier.filter(|request| self.placed[*request].is_none());
        remaining.any(|request| self.gives(&self.after(object, request).0, answer))
    }

    /// Whether the request of `answer` may precede the frontier.
    fn may_be_invoked(&self, answer: usize, frontier: usize) -> bool {
        let answer = &self.all.answers[answer];
        !answer.is_certain || answer.likely < Some(self.all.answers[frontier].invoked)
    }

    /// Whether `next`, which leads to `object`, can be moved to the front of any order of the remaining requests.
    fn is_harmless(&self, frame: &Frame<O>, next: Move, object: &O) -> bool {
        let (Strategy::Overwriting, Some(answer), Some(before_gain)) =
            (self.strategy, next.answer, frame.before_gain)
        else {
            return false;
        };
        let older = &self.path[before_gain];
        // An earlier answer may need the request, but that does not help if this answer has no later chance.
        let is_next = || self.possible(next.request, frame.frontier).next() == Some(answer);
        let is_last_chance = || !older.profile[answer] && !self.can_restore(&older.object, answer);
        if !(self.all.answers[answer].is_certain || is_next() || is_last_chance()) {
            return false;
        }
        let others = || self.unassigned(frame.frontier).filter(|it| *it != answer);
        if others().any(|other| self.gives(object, other) != frame.profile[other]) {
            return false;
        }
        // A write of the present value has no visible effect, but may be needed later. An older object reveals such a write.
        let (changed, _) = self.after(&older.object, next.request);
        let mut gained = others().filter(|it| frame.profile[*it] && !older.profile[*it]);
        !gained.any(|other| self.gives(&changed, other))
    }
}
