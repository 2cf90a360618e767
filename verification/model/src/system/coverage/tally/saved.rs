//! The counters of a search as a checkpoint stores them.

use super::{OfShape, Shape, ShapeId, Tally, add};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

/// Counts by the names of bounds.
type ByBound = BTreeMap<String, u64>;

/// The sums of a [`Tally`] over all threads.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SavedTally {
    shapes: Vec<(Shape, [u64; 8], ByBound)>,
    held: ByBound,
    /// The kind and the count of each timer that was held back, by its hash.
    timers: BTreeMap<u64, (String, u64)>,
}

fn add_all(sums: &mut ByBound, counts: &[(&'static str, u64)]) {
    for (bound, count) in counts {
        *sums.entry((*bound).to_owned()).or_default() += count;
    }
}

/// The name of a bound with the lifetime that the counters need. Each distinct name is allocated once, and never freed.
fn interned(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let name = (names.get(name).copied()).unwrap_or_else(|| name.to_owned().leak());
    names.insert(name);
    name
}

impl Tally {
    pub(crate) fn saved(&self) -> SavedTally {
        let mut saved = SavedTally::default();
        for (shape, counts) in self.totals() {
            let known = saved.shapes.iter().position(|(other, ..)| *other == shape);
            let at = known.unwrap_or_else(|| {
                saved.shapes.push((shape, [0; 8], ByBound::new()));
                saved.shapes.len() - 1
            });
            let (_, taken, cut) = &mut saved.shapes[at];
            for (sum, count) in taken.iter_mut().zip(counts.taken) {
                *sum += count;
            }
            add_all(cut, &counts.cut);
        }
        for stripe in &self.stripes {
            let counts = stripe.lock();
            add_all(&mut saved.held, &counts.held);
            for (hash, kind, count) in &counts.timers {
                saved.timers.entry(*hash).or_insert((kind.clone(), 0)).1 += count;
            }
        }
        saved
    }

    /// Adds the saved counts to a tally that has counted nothing yet.
    pub(crate) fn restore(&self, saved: &SavedTally) {
        let mut shapes = self.shapes.write().unwrap_or_else(PoisonError::into_inner);
        let mut counts = self.own().lock();
        for (shape, taken, cut) in &saved.shapes {
            let cut = cut.iter().map(|(bound, count)| (interned(bound), *count));
            *counts.of(ShapeId(shapes.list.len() as u32)) = OfShape {
                taken: *taken,
                cut: cut.collect(),
            };
            shapes.list.push(shape.clone());
        }
        for (bound, count) in &saved.held {
            add(&mut counts.held, interned(bound), *count);
        }
        let timers = saved.timers.iter();
        let timers = timers.map(|(hash, (kind, count))| (*hash, kind.clone(), *count));
        counts.timers.extend(timers);
    }
}
