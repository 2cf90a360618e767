//! States beyond the bounds: they are not explored, but they are reachable, so their invariants must hold.

use crate::cached::fixed_hash;
use crate::coverage::ShapeId;
use crate::{Expectation, Protocol, State, System};
use std::sync::atomic::{AtomicU64, Ordering};

/// Half a megabyte.
const SLOTS: usize = 1 << 16;

/// The hashes of recent states beyond the bounds that satisfy all invariants. The search does not remember such
/// states, and reaches most of them several times.
pub(crate) struct Harmless(Vec<AtomicU64>);

impl Harmless {
    pub(crate) fn new() -> Self {
        Harmless((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }

    fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.0[hash as usize % SLOTS]
    }
}

impl<P: Protocol> System<P> {
    /// Counts the step of this shape to `next`, and returns whether the search must visit `next`: it is within the
    /// bounds, or it violates an invariant.
    pub(crate) fn admits(&self, next: &State<P>, shape: ShapeId) -> bool {
        let exceeded = self.exceeded(next);
        match (&self.tally, exceeded) {
            (Some(tally), Some(bound)) => tally.cut(shape, bound),
            (Some(tally), None) => tally.taken(shape, next.spent),
            (None, _) => {}
        }
        if exceeded.is_none() {
            return true;
        }
        let hash = fixed_hash(&(&next.nodes, &next.network, &next.clients, next.spent));
        if self.harmless.slot(hash).load(Ordering::Relaxed) == hash {
            return false;
        }
        if self.violates_invariant(next) {
            return true;
        }
        if let Some(mirror) = &self.mirror {
            mirror.audit_cut(self, next);
        }
        self.harmless.slot(hash).store(hash, Ordering::Relaxed);
        false
    }

    pub(crate) fn violates_invariant(&self, state: &State<P>) -> bool {
        let slots = self.slots.iter().filter(|slot| !slot.is_of_steps);
        let mut properties = slots.map(|slot| &slot.property);
        properties.any(|property| {
            property.expectation == Expectation::Always && !property.holds(state, self.protocol())
        })
    }
}
