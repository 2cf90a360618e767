//! Removal of the steps that an example or counterexample does not need.
//!
//! Even a shortest path of the search has such steps. The search must lose messages to stay within the bound on messages
//! in flight, but in a real network they can simply stay undelivered, and a step may be there only because it saves a loss.

use crate::system::properties::CRASH_LOSES;
use crate::system::record::PathStep;
use crate::{Action, Expectation, Protocol, State, System};

/// The work is quadratic in the length, so longer paths are left as they are.
const STEPS_MAX: usize = 400;

type Actions<P> = Vec<Action<<P as Protocol>::Machine>>;

impl<P: Protocol> System<P> {
    /// A path that decides the property in `slot` as `path` does, and from which no single step can be removed. Each sync
    /// directly follows its write where that is possible, so that a trace can show both as one step.
    pub(crate) fn shortened(&self, slot: usize, path: Vec<PathStep<P>>) -> Vec<PathStep<P>> {
        if path.len() > STEPS_MAX {
            return path;
        }
        let mut path = path;
        let mut kept = actions(&path);
        kept.retain(|action| !matches!(action, Action::Lose(_)));
        path = self.deciding(slot, &path[0].0, kept).unwrap_or(path);
        // A duplicate takes no more steps than a delivery, so the search finds one just as soon.
        for at in 0..path.len() {
            if let Some((_, Some(Action::Duplicate(message)))) = path.get(at) {
                let mut plain = actions(&path);
                plain[at] = Action::Deliver(message.clone());
                path = self.deciding(slot, &path[0].0, plain).unwrap_or(path);
            }
        }
        let mut at = path.len() - 1;
        while at > 0 {
            at -= 1;
            let mut fewer = actions(&path);
            fewer.remove(at);
            if let Some(shorter) = self.deciding(slot, &path[0].0, fewer) {
                path = shorter;
                at = path.len() - 1;
            }
        }
        for at in 1..path.len() - 1 {
            if let Some(earlier) = self.with_earlier_sync(slot, &path, at) {
                path = earlier;
            }
        }
        path
    }

    /// The path with the sync at index `at` moved to just after the previous step of its node.
    fn with_earlier_sync(
        &self,
        slot: usize,
        path: &[PathStep<P>],
        at: usize,
    ) -> Option<Vec<PathStep<P>>> {
        let Some(Action::Sync(node)) = path.get(at)?.1 else {
            return None;
        };
        let mut moved = actions(path);
        let is_own = |action: &Action<_>| action.node(self.protocol()) == Some(node);
        let previous = moved[..at].iter().rposition(is_own)?;
        if previous + 1 == at {
            return None;
        }
        moved[previous + 1..=at].rotate_right(1);
        self.deciding(slot, &path[0].0, moved)
    }

    /// Takes those of `actions` that are possible, until the property is decided; `None` if it never is, or if a step
    /// exceeds a bound other than that on messages in flight.
    fn deciding(
        &self,
        slot: usize,
        start: &State<P>,
        actions: Actions<P>,
    ) -> Option<Vec<PathStep<P>>> {
        let property = &self.slots[slot].property;
        let wanted = property.expectation == Expectation::Sometimes;
        let mut path = Vec::new();
        let mut state = start.clone();
        for action in actions {
            let mut offered = Vec::new();
            self.unbounded_actions(&state, &mut offered);
            let next = offered
                .contains(&action)
                .then(|| self.successor(&state, &action));
            let Some(next) = next.flatten() else {
                continue;
            };
            if self.leaves_out(&state, &action) {
                return None;
            }
            path.push((std::mem::replace(&mut state, next), Some(action)));
            // Only the last state of a counterexample may be beyond the bounds.
            let is_within = self.exceeded(&state).is_none();
            if (is_within || !wanted) && property.holds(&state, self.protocol()) == wanted {
                path.push((state, None));
                return Some(path);
            }
            if !is_within {
                return None;
            }
        }
        None
    }

    /// Appends the crash to an example of [`CRASH_LOSES`], whose condition is true of the state before the crash.
    pub(crate) fn complete_example(&self, name: &str, path: &mut Vec<PathStep<P>>) {
        let Some((last, action)) = path.last_mut().filter(|_| name == CRASH_LOSES) else {
            return;
        };
        let writing = last.nodes().enumerate();
        let writing =
            writing.filter(|(_, node)| node.up().is_some_and(|up| !up.unsynced.is_empty()));
        let mut crashes = writing.filter_map(|(index, _)| {
            let crash = Action::Crash(index);
            let next = self.successor(last, &crash)?;
            self.exceeded(&next).is_none().then_some((crash, next))
        });
        let found = crashes.next();
        drop(crashes);
        if let Some((crash, next)) = found {
            *action = Some(crash);
            path.push((next, None));
        }
    }
}

fn actions<P: Protocol>(path: &[PathStep<P>]) -> Actions<P> {
    let actions = path.iter().filter_map(|(_, action)| action.clone());
    actions.collect()
}
