//! Delta debugging of a [`Walk`]: each change that keeps the violation and saves steps is kept.

use super::walk::{Step, Walk, Walker};
use crate::Action;

/// The steps that all attempts may take together. The limit is no time, so that a seed always has the same result.
pub(super) const STEPS_MAX: usize = 300_000;
/// The work for removing pairs of steps is cubic, so it is done only in a walk of at most this length.
const PAIRS_LENGTH_MAX: usize = 100;

/// A change of the first steps of a list, whose number is given.
type Edit = fn(&mut Vec<Step>, usize);

pub(super) fn reduce(walker: &mut Walker<'_>, walk: Walk, steps_max: usize) -> Walk {
    let mut search = Search {
        walker,
        walk,
        steps_max,
    };
    loop {
        let before = search.walk.steps.len();
        search.sweep(sync_at_once);
        for substitutes in [false, true] {
            search.walker.substitutes = substitutes;
            if search.walker.clocks.is_some() {
                search.sweep(remove_with_time);
            }
            search.sweep(remove);
        }
        if search.walk.steps.len() == before {
            search.remove_pairs();
        }
        if search.walk.steps.len() == before {
            search.remove_duplications();
            return search.walk;
        }
    }
}

fn remove(steps: &mut Vec<Step>, count: usize) {
    steps.drain(..count);
}

/// The later steps move forward in time, so that periodic timers need not fill the gap.
fn remove_with_time(steps: &mut Vec<Step>, count: usize) {
    let gap = steps
        .get(count)
        .map_or(0, |next| next.at.saturating_sub(steps[0].at));
    remove(steps, count);
    steps
        .iter_mut()
        .for_each(|step| step.at = step.at.saturating_sub(gap));
}

/// The separate syncs of these steps then have nothing to do, and disappear.
#[allow(clippy::ptr_arg, reason = "the signature is that of `Edit`")]
fn sync_at_once(steps: &mut Vec<Step>, count: usize) {
    steps[..count].iter_mut().for_each(|step| step.syncs = true);
}

struct Search<'a, 'b> {
    walker: &'a mut Walker<'b>,
    walk: Walk,
    steps_max: usize,
}

impl Search<'_, '_> {
    fn has_steps_left(&self) -> bool {
        self.walker.steps_taken < self.steps_max
    }

    /// Replaces the steps after the first `kept` with `rest`, if the violation still occurs within `length_max` steps.
    fn attempt(&mut self, kept: usize, rest: Vec<Step>, length_max: usize) -> bool {
        if !self.has_steps_left() {
            return false;
        }
        let varied = self.walker.vary(&self.walk, kept, rest, length_max);
        varied.map(|varied| self.walk = varied).is_some()
    }

    /// Applies `edit` to ever smaller ranges of steps. Each pass begins at the end, where an attempt is cheapest.
    fn sweep(&mut self, edit: Edit) {
        let mut size = self.walk.steps.len();
        while size > 0 {
            let mut end = self.walk.steps.len();
            while end > 0 && self.has_steps_left() {
                let (start, length) = (end.saturating_sub(size), self.walk.steps.len());
                let mut rest = self.walk.steps[start..].to_vec();
                edit(&mut rest, end - start);
                let syncing = |steps: &[Step]| steps.iter().filter(|step| step.syncs).count();
                let is_changed = start + rest.len() < length
                    || syncing(&rest) > syncing(&self.walk.steps[start..]);
                if is_changed {
                    self.attempt(start, rest, length);
                }
                end = start.min(self.walk.steps.len());
            }
            size = size.min(self.walk.steps.len()) / 2;
        }
    }

    /// Some steps can only be removed together, such as two elections whose terms must stay in the same order.
    fn remove_pairs(&mut self) {
        let length = self.walk.steps.len();
        for first in (0..length).rev().filter(|_| length <= PAIRS_LENGTH_MAX) {
            for second in first + 1..length {
                let mut rest = self.walk.steps[first + 1..].to_vec();
                rest.remove(second - first - 1);
                if self.attempt(first, rest, length) {
                    return;
                }
            }
        }
    }

    /// Turns duplications into deliveries where no later step needs the copy.
    fn remove_duplications(&mut self) {
        for place in (0..self.walk.steps.len()).rev() {
            if !self.has_steps_left() {
                return;
            }
            let mut rest = self.walk.steps.get(place..).unwrap_or_default().to_vec();
            if let Some(first) = rest.first_mut()
                && let Action::Duplicate(message) = &first.action
            {
                first.action = Action::Deliver(message.clone());
                self.attempt(place, rest, self.walk.steps.len());
            }
        }
    }
}
