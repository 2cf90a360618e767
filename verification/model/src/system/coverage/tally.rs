//! The counters of a running search.

mod saved;

pub(crate) use saved::SavedTally;

use super::kind::{Cause, Outline};
use super::{Category, Coverage, Shape, ShapeId, name};
use crate::Spent;
use crate::system::links::has_separated_copies;
use crate::system::protocol::IN_FLIGHT;
use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};

/// The beginning of the name under which the timers that a protocol holds back are counted.
pub const TIMER_RULE: &str = "the rule for timer ";

/// Sets of counters. Threads take them in turn, so up to this many workers never wait for each other.
const STRIPES: usize = 256;

/// Counts the transitions of a search by their shapes.
pub(crate) struct Tally {
    shapes: RwLock<Shapes>,
    stripes: Vec<Stripe>,
}

struct Shapes {
    list: Vec<Shape>,
    by_key: HashMap<u64, ShapeId, ahash::RandomState>,
}

/// Aligned so that two threads never write to one cache line.
#[derive(Default)]
#[repr(align(128))]
struct Stripe {
    counts: Mutex<Counts>,
    /// States whose actions were listed. A thread holds the lock during a step, which may never end, so this has none.
    expanded: AtomicUsize,
}

#[derive(Default)]
struct Counts {
    shapes: Vec<OfShape>,
    /// Actions that were not offered, by bound.
    held: Vec<(&'static str, u64)>,
    /// Armed timers: the timer's hash, its kind, and how often the protocol did not let it fire.
    timers: Vec<(u64, String, u64)>,
}

/// The counts of one shape.
#[derive(Clone, Default)]
pub(super) struct OfShape {
    /// Transitions that stay within the bounds, indexed by [`faults`].
    taken: [u64; 8],
    /// Transitions that leave the bounds, by bound.
    pub(super) cut: Vec<(&'static str, u64)>,
}

impl OfShape {
    pub(super) fn taken(&self) -> u64 {
        self.taken.iter().sum()
    }
}

/// One bit for each of [`Category::AFTER_FAULTS`].
fn faults(spent: Spent) -> usize {
    usize::from(spent.crashes > 0)
        | usize::from(spent.duplications > 0) << 1
        | usize::from(spent.lost_disks > 0) << 2
}

fn add(counts: &mut Vec<(&'static str, u64)>, bound: &'static str, count: u64) {
    let is_same = |name: &str| std::ptr::eq(name, bound) || name == bound;
    match counts.iter_mut().find(|(name, _)| is_same(name)) {
        Some((_, sum)) => *sum += count,
        None => counts.push((bound, count)),
    }
}

/// Steps that the bounds withhold in a state.
#[derive(Clone, PartialEq, Hash)]
pub(crate) enum Withheld<T> {
    /// The name of the bound, and the number of steps.
    Steps(&'static str, usize),
    /// An armed timer with its hash.
    Timer(u64, T),
}

/// The counters of one thread.
pub(crate) struct Counter<'a>(MutexGuard<'a, Counts>);

impl Counter<'_> {
    /// Counts transitions to a state that has spent these faults.
    #[inline]
    pub(crate) fn taken(&mut self, shape: ShapeId, spent: Spent, count: usize) {
        self.0.of(shape).taken[faults(spent)] += count as u64;
    }

    /// Counts a transition that exceeds `bound`.
    pub(crate) fn cut(&mut self, shape: ShapeId, bound: &'static str) {
        add(&mut self.0.of(shape).cut, bound, 1);
    }

    /// Counts a cut if an overfull network with these messages has losses that a search cannot choose.
    #[inline]
    pub(crate) fn omitted_losses<T: PartialEq>(&mut self, is_ordered: bool, messages: &[T]) {
        if is_ordered && has_separated_copies(messages) {
            self.cut(ShapeId::LOSS, IN_FLIGHT);
        }
    }

    /// Counts actions that `bound` keeps from being offered.
    pub(crate) fn withhold(&mut self, bound: &'static str, actions: usize) {
        if actions > 0 {
            add(&mut self.0.held, bound, actions as u64);
        }
    }

    pub(crate) fn add<T: Debug>(&mut self, withheld: &Withheld<T>) {
        match withheld {
            Withheld::Steps(bound, count) => self.withhold(bound, *count),
            Withheld::Timer(hash, timer) => {
                let timers = &mut self.0.timers;
                match timers.iter_mut().find(|(other, ..)| other == hash) {
                    Some((.., sum)) => *sum += 1,
                    None => timers.push((*hash, name(timer), 1)),
                }
            }
        }
    }
}

impl Counts {
    fn of(&mut self, shape: ShapeId) -> &mut OfShape {
        let index = shape.0 as usize;
        if self.shapes.len() <= index {
            self.shapes.resize(index + 1, OfShape::default());
        }
        &mut self.shapes[index]
    }
}

impl Stripe {
    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    pub(crate) fn new() -> Self {
        Tally {
            shapes: RwLock::new(Shapes {
                list: vec![Shape::loss()],
                by_key: HashMap::default(),
            }),
            stripes: (0..STRIPES).map(|_| Stripe::default()).collect(),
        }
    }

    fn own(&self) -> &Stripe {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        &self.stripes[STRIPE.with(|stripe| *stripe)]
    }

    /// The counters of this thread, which must not ask for them again while it has them.
    pub(crate) fn counter(&self) -> Counter<'_> {
        Counter(self.own().lock())
    }

    pub(crate) fn shape(&self, outline: &Outline<'_>) -> ShapeId {
        let key = outline.key();
        let shapes = self.shapes.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(id) = shapes.by_key.get(&key) {
            return *id;
        }
        drop(shapes);
        let shape = outline.shape();
        let mut shapes = self.shapes.write().unwrap_or_else(PoisonError::into_inner);
        let Shapes { list, by_key } = &mut *shapes;
        *by_key.entry(key).or_insert_with(|| {
            list.push(shape);
            ShapeId(list.len() as u32 - 1)
        })
    }

    /// Corrects the count of a transition that this thread has counted as taken, but that exceeds `bound`.
    pub(crate) fn cut_after_all(&self, shape: ShapeId, spent: Spent, bound: &'static str) {
        let mut counts = self.own().lock();
        let counts = counts.of(shape);
        let taken = &mut counts.taken[faults(spent)];
        *taken = taken.saturating_sub(1);
        add(&mut counts.cut, bound, 1);
    }

    /// [`Tally::counter`] for a state whose actions are listed, which this counts.
    pub(crate) fn expand(&self) -> Counter<'_> {
        let stripe = self.own();
        stripe.expanded.fetch_add(1, Ordering::Relaxed);
        Counter(stripe.lock())
    }

    /// The number of states whose actions were listed.
    pub(crate) fn expanded(&self) -> usize {
        let stripes = self.stripes.iter();
        stripes
            .map(|stripe| stripe.expanded.load(Ordering::Relaxed))
            .sum()
    }

    /// Every shape with the counts of all threads.
    pub(super) fn totals(&self) -> Vec<(Shape, OfShape)> {
        let shapes = self.shapes.read().unwrap_or_else(PoisonError::into_inner);
        let list = shapes.list.iter().cloned();
        let mut totals: Vec<_> = list.map(|shape| (shape, OfShape::default())).collect();
        // A thread can add a shape while it has its counters.
        drop(shapes);
        for stripe in &self.stripes {
            for ((_, total), counts) in totals.iter_mut().zip(&stripe.lock().shapes) {
                for (total, taken) in total.taken.iter_mut().zip(counts.taken) {
                    *total += taken;
                }
                for (bound, count) in &counts.cut {
                    add(&mut total.cut, bound, *count);
                }
            }
        }
        totals
    }

    pub(super) fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::default();
        for (shape, counts) in self.totals() {
            cover(&mut coverage, &shape, &counts);
        }
        for stripe in &self.stripes {
            let counts = stripe.lock();
            for (bound, count) in &counts.held {
                coverage.add(Category::CutOff, bound, *count);
            }
            for (_, timer, count) in &counts.timers {
                if *count > 0 {
                    coverage.add(Category::CutOff, &format!("{TIMER_RULE}{timer}"), *count);
                }
                coverage.add(Category::Timer, timer, 0);
            }
        }
        coverage
    }
}

fn cover(coverage: &mut Coverage, shape: &Shape, counts: &OfShape) {
    let taken = counts.taken();
    if taken == 0 && counts.cut.is_empty() {
        return;
    }
    coverage.add(Category::Step, shape.cause.text(), taken);
    for (kind, receivers) in &shape.sends {
        coverage.add(Category::Sent, kind, taken * *receivers as u64);
        coverage.add(Category::Delivered, kind, 0);
    }
    for (bound, count) in &counts.cut {
        coverage.add(Category::CutOff, bound, *count);
    }
    let category = match shape.cause {
        Cause::Request => Category::Request,
        Cause::Delivery | Cause::Duplication => Category::Delivered,
        Cause::Timer => Category::Timer,
        _ => return,
    };
    coverage.add(category, &shape.kind, taken);
    for (bit, after) in Category::AFTER_FAULTS.iter().enumerate() {
        let indexed = counts.taken.iter().enumerate();
        let with_fault = indexed.filter(|(faults, _)| faults >> bit & 1 == 1);
        let count: u64 = with_fault.map(|(_, count)| count).sum();
        if count > 0 {
            coverage.add(*after, &shape.step(), count);
        }
    }
}
