//! The statistics of a shard. They follow each change of a trace, so that reading them visits no trace.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::lifecycle::{Lifecycle, Phase};
use crate::{Figures, Millis};

#[derive(Default)]
pub(crate) struct Tally {
    active: usize,
    collecting: usize,
    sealing: usize,
    spans: usize,
    /// The number of traces that began at each time.
    began: BTreeMap<Millis, usize>,
}

impl Tally {
    /// Runs `change`, and counts its effect. Every change of a trace's spans or phase must pass through this function.
    pub(crate) fn track<S, R>(
        &mut self,
        life: &mut Lifecycle<S>,
        change: impl FnOnce(&mut Lifecycle<S>) -> R,
    ) -> R {
        let before = (!life.is_empty()).then(|| life.began());
        *self.traces_in(life.phase()) -= usize::from(before.is_some());
        self.spans -= life.len();
        let result = change(life);
        let after = (!life.is_empty()).then(|| life.began());
        *self.traces_in(life.phase()) += usize::from(after.is_some());
        self.spans += life.len();
        if before != after {
            self.move_beginning(before, after);
        }
        result
    }

    fn traces_in(&mut self, phase: Phase) -> &mut usize {
        match phase {
            Phase::Active => &mut self.active,
            Phase::Collecting => &mut self.collecting,
            Phase::Sealing => &mut self.sealing,
        }
    }

    fn move_beginning(&mut self, from: Option<Millis>, to: Option<Millis>) {
        if let Some(Entry::Occupied(mut traces)) = from.map(|from| self.began.entry(from)) {
            *traces.get_mut() -= 1;
            if *traces.get() == 0 {
                traces.remove();
            }
        }
        if let Some(to) = to {
            *self.began.entry(to).or_default() += 1;
        }
    }

    pub(crate) fn add_to(&self, now: Millis, figures: &mut Figures) {
        figures.active += self.active;
        figures.collecting += self.collecting;
        figures.sealing += self.sealing;
        figures.spans += self.spans;
        if let Some((began, _)) = self.began.first_key_value() {
            figures.oldest_ms = figures.oldest_ms.max(now.since(*began));
        }
    }
}
