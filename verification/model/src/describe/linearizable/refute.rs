//! A proof that a history has no order, for objects that can be compared.
//!
//! Trying all orders takes exponential time. This module follows them all at once, from one answer to the next, and merges the
//! orders that lead to equal objects. A merge keeps only the constraints that all of its orders share, so it can admit impossible
//! orders but never loses a possible one. If no object remains, the history is not linearizable. Otherwise nothing is known.

use super::Execute;
use super::pairing::Operations;
use quorate_machine::Machine;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

/// The number of merges after which the attempt is abandoned.
const MERGES_MAX: usize = 3_000_000;

/// Whether the history is proved to have no order.
pub(super) fn has_no_order<M: Machine, O: Clone + Eq + Hash>(
    all: &Operations<'_, M>,
    object: &O,
    execute: &Execute<'_, M, O>,
) -> bool {
    let mut refutation = Refutation {
        all,
        execute,
        objects: vec![(object.clone(), Orders::empty(all.requests.len()))],
        merges: 0,
    };
    let mut invoked = 0;
    for (index, answer) in all.answers.iter().enumerate() {
        // Without a new request, all that can be executed now could be executed before the previous answer.
        if answer.invoked > invoked && !refutation.execute_open_requests(index) {
            return false;
        }
        invoked = answer.invoked;
        (refutation.objects).retain_mut(|(_, orders)| orders.require(index));
        if refutation.objects.is_empty() {
            return true;
        }
    }
    false
}

struct Refutation<'a, M: Machine, O> {
    all: &'a Operations<'a, M>,
    execute: &'a dyn Fn(&mut O, &M::Command) -> M::Output,
    /// The objects that are possible after the answers so far, each with the orders that lead to it.
    objects: Vec<(O, Orders)>,
    merges: usize,
}

impl<M: Machine, O: Clone + Eq + Hash> Refutation<'_, M, O> {
    /// Adds all that the requests that are open at the answer `next` can lead to. Returns false at the limit.
    fn execute_open_requests(&mut self, next: usize) -> bool {
        let (all, invoked) = (self.all, self.all.answers[next].invoked);
        let is_open = |it: &usize| all.requests[*it].answer.is_none_or(|answer| answer >= next);
        let open = Vec::from_iter((0..invoked).filter(is_open));
        let known = self.objects.iter().map(|(object, _)| object.clone());
        let mut places: HashMap<O, usize> = known.zip(0..).collect();
        let mut changed = VecDeque::from_iter(0..self.objects.len());
        let mut is_queued = vec![true; self.objects.len()];
        while let Some(from) = changed.pop_front() {
            is_queued[from] = false;
            let (object, orders) = self.objects[from].clone();
            for &request in open.iter().filter(|it| orders.any.admits(**it, invoked)) {
                let mut object = object.clone();
                let output = (self.execute)(&mut object, all.requests[request].command);
                let answer = all.requests[request].answer;
                let given = answer.filter(|it| *all.answers[*it].output == output);
                let to = *places.entry(object).or_insert_with_key(|object| {
                    let orders = Orders {
                        any: orders.any.with(request),
                        giving: BTreeMap::new(),
                    };
                    self.objects.push((object.clone(), orders));
                    self.objects.len() - 1
                });
                let is_new = to == is_queued.len();
                is_queued.resize(self.objects.len(), false);
                let has_grown = self.objects[to].1.merge(&orders, request, given, invoked);
                if (is_new || has_grown) && !std::mem::replace(&mut is_queued[to], true) {
                    changed.push_back(to);
                }
                // A new object counts more, which limits the memory.
                self.merges += (1 + orders.giving.len()) * if is_new { 30 } else { 1 };
            }
            if self.merges > MERGES_MAX {
                return false;
            }
        }
        true
    }
}

/// What is known about the orders that lead to one object.
#[derive(Clone)]
struct Orders {
    /// What all of them have executed.
    any: Executed,
    /// For each later answer that some of them have given already, what those have executed.
    giving: BTreeMap<usize, Executed>,
}

impl Orders {
    fn empty(requests: usize) -> Self {
        let any = Executed {
            bits: vec![0; requests.div_ceil(64)],
            count_min: 0,
        };
        let giving = BTreeMap::new();
        Orders { any, giving }
    }

    /// Adds the orders `before`, followed by `request`, whose output is the answer `given`. Returns whether that changes anything.
    fn merge(
        &mut self,
        before: &Orders,
        request: usize,
        given: Option<usize>,
        invoked: usize,
    ) -> bool {
        let mut has_grown = self.any.merge(&before.any, request);
        let earlier = before.giving.iter().map(|(answer, it)| (*answer, it));
        let earlier = earlier.filter(|(_, executed)| executed.admits(request, invoked));
        for (answer, executed) in earlier.chain(given.map(|answer| (answer, &before.any))) {
            if let Some(known) = self.giving.get_mut(&answer) {
                has_grown |= known.merge(executed, request);
            } else {
                self.giving.insert(answer, executed.with(request));
                has_grown = true;
            }
        }
        has_grown
    }

    /// Keeps the orders that have given `answer`. Returns false if there are none.
    fn require(&mut self, answer: usize) -> bool {
        let Some(required) = self.giving.remove(&answer) else {
            return false;
        };
        for executed in self.giving.values_mut().chain([&mut self.any]) {
            for (word, more) in executed.bits.iter_mut().zip(&required.bits) {
                *word |= more;
            }
            executed.count_min = executed.count_min.max(required.count_min);
        }
        true
    }
}

/// The requests that each of several orders contains, and the length of the shortest order.
#[derive(Clone)]
struct Executed {
    bits: Vec<u64>,
    count_min: usize,
}

impl Executed {
    /// Whether one of the orders may continue with `request`, when `invoked` requests have been made.
    fn admits(&self, request: usize, invoked: usize) -> bool {
        self.count_min < invoked && self.bits[request / 64] & (1 << (request % 64)) == 0
    }

    fn with(&self, request: usize) -> Executed {
        let mut next = self.clone();
        next.bits[request / 64] |= 1 << (request % 64);
        next.count_min += 1;
        next
    }

    /// Adds the orders `before`, followed by `request`. Returns whether that changes anything.
    fn merge(&mut self, before: &Executed, request: usize) -> bool {
        let mut is_changed = before.count_min + 1 < self.count_min;
        self.count_min = self.count_min.min(before.count_min + 1);
        for (index, word) in self.bits.iter_mut().enumerate() {
            let own = u64::from(index == request / 64) << (request % 64);
            let shared = *word & (before.bits[index] | own);
            is_changed |= shared != *word;
            *word = shared;
        }
        is_changed
    }
}
