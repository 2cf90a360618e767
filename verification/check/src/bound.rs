//! Changing the bounds of checks by name, as the option `--bound` does.

use crate::write::slug;
use crate::{Checks, Engine, Run};
use quorate_model::DEPTH;

/// Short names of general bounds.
const ALIASES: [(&str, &str); 2] = [
    ("in-flight", "messages-in-flight"),
    ("unsynced", "unsynced-batches-a-node"),
];

/// The reason why a bound cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BoundError {
    /// No configuration has the bound.
    #[error("no selected configuration has a bound called {name:?}; known: {}", known.join(", "))]
    Unknown {
        /// The name that was given.
        name: String,
        /// The names of the bounds that the configurations have.
        known: Vec<String>,
    },
    /// A configuration has the bound, but its model does not accept the limit.
    #[error(
        "the bound `{name}` of {protocol}, configuration `{configuration}`, cannot be set to {limit}: the limit is out \
         of range, or the model fixes it (see `Scenario::at_most` and `Protocol::set_bound`)"
    )]
    Refused {
        /// The bound's name.
        name: String,
        /// The limit that was given.
        limit: u64,
        /// The protocol.
        protocol: String,
        /// The configuration.
        configuration: String,
    },
}

/// Sets the bound `name` in every task that has it. Case and punctuation in the name are ignored, and `in-flight` and
/// `unsynced` stand for the general bounds that contain these words.
///
/// # Errors
///
/// See [`BoundError`]. Some tasks may have been changed by then.
pub fn set_bound(all: &mut [Checks], name: &str, limit: u64) -> Result<(), BoundError> {
    change_bound(all, name, &|_| limit)
}

/// [`set_bound`] with a limit that depends on each task's present one.
pub fn change_bound(
    all: &mut [Checks],
    name: &str,
    change: &dyn Fn(u64) -> u64,
) -> Result<(), BoundError> {
    let wanted = slug(name);
    let (mut known, mut is_set) = (Vec::new(), false);
    for checks in all {
        let protocol = checks.name().to_owned();
        let searches = checks.tasks_mut().iter_mut();
        for task in searches.filter(|task| task.simulation().is_none()) {
            // A plain model lists its depth only once that has a limit.
            if wanted == DEPTH && task.within().is_empty() {
                task.set_bound(DEPTH, change(u64::MAX));
            }
            for bound in task.within() {
                let short = slug(&bound.name);
                if is_name_of(&wanted, &short) {
                    let limit = change(bound.limit);
                    if bound.limit != limit && !task.set_bound(&bound.name, limit) {
                        return Err(BoundError::Refused {
                            name: bound.name,
                            limit,
                            protocol,
                            configuration: task.part().to_owned(),
                        });
                    }
                    is_set = true;
                } else if !known.contains(&short) {
                    known.push(short);
                }
            }
        }
    }
    let name = name.to_owned();
    is_set
        .then_some(())
        .ok_or(BoundError::Unknown { name, known })
}

/// Whether `run` is a search with the bound that [`set_bound`] calls `name`.
pub fn has_bound(run: &Run, name: &str) -> bool {
    let (wanted, mut bounds) = (slug(name), run.within.iter());
    run.engine != Engine::Simulation && bounds.any(|bound| is_name_of(&wanted, &slug(&bound.name)))
}

/// Both arguments are slugs.
fn is_name_of(name: &str, bound: &str) -> bool {
    name == bound || ALIASES.contains(&(name, bound))
}
