//! Evidence that the features of a protocol were searched together.
//!
//! Bounds that allow two features do not show that any run has both. So a configuration lists its features, and gets a
//! `sometimes` property for each pair: in some state, both are in progress. `check --gaps` reads these properties from
//! the results, and lists the pairs that no search has found.

use crate::Run;
use quorate_model::{Node, Property, Protocol, State, Verdict};
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The name of a pair's property is `PREFIX`, and the features in alphabetical order with `SEPARATOR` between them.
const PREFIX: &str = "features overlap: ";
const SEPARATOR: &str = " and ";

/// An activity of a protocol, or a fault, that lasts for some steps.
#[non_exhaustive]
pub struct Feature<P: Protocol> {
    name: &'static str,
    is_active: fn(&State<P>, &P) -> bool,
}

impl<P: Protocol> Feature<P> {
    /// A node has crashed, and has not restarted yet.
    pub const CRASH: Self = Feature::new("a crash", |state, _| {
        state.nodes().any(|node| matches!(node, Node::Down { .. })) && state.spent().crashes > 0
    });

    /// The records of two steps wait for one node's disk.
    pub const TWO_UNSYNCED: Self = Feature::new("two unsynced batches", |state, _| {
        let mut running = state.nodes().filter_map(Node::up);
        // A single step can write several batches.
        running.any(|up| up.unsynced.len() > 1 + up.gate().later_batches().count())
    });

    /// A feature that is in progress in the states for which `is_active` is true. The name must not contain " and ".
    pub const fn new(name: &'static str, is_active: fn(&State<P>, &P) -> bool) -> Self {
        Feature { name, is_active }
    }
}

/// Returns a `sometimes` property for every two of `features`, which requires a state in which both are in progress.
pub fn overlaps<P: Protocol>(features: &[Feature<P>]) -> Vec<Property<P>> {
    let mut features = Vec::from_iter(features.iter().map(|one| (one.name, one.is_active)));
    features.sort_by_key(|(name, _)| *name);
    let properties = pairs(&features).map(|((one, is_one), (other, is_other))| {
        let name = intern(format!("{PREFIX}{one}{SEPARATOR}{other}"));
        Property::sometimes(name, move |state, model| {
            is_one(state, model) && is_other(state, model)
        })
    });
    properties.collect()
}

/// Returns the pairs of features for which none of `runs` has found an overlap, in alphabetical order. A feature is known
/// only if one of the runs has a property of [`overlaps`] for it.
pub fn missing_overlaps<'a>(runs: impl Iterator<Item = &'a Run>) -> Vec<(&'a str, &'a str)> {
    let (mut features, mut found) = (BTreeSet::new(), BTreeSet::new());
    for finding in runs.flat_map(|run| &run.findings) {
        let names = finding.property.strip_prefix(PREFIX);
        if let Some((one, other)) = names.and_then(|names| names.split_once(SEPARATOR)) {
            features.extend([one, other]);
            found.extend((finding.verdict == Verdict::Found).then_some((one, other)));
        }
    }
    let features = Vec::from_iter(features);
    Vec::from_iter(pairs(&features).filter(|pair| !found.contains(pair)))
}

fn pairs<T: Copy>(items: &[T]) -> impl Iterator<Item = (T, T)> {
    let firsts = items.iter().enumerate();
    firsts.flat_map(|(at, one)| items[at + 1..].iter().map(|other| (*one, *other)))
}

/// The names of properties are static. A model builds its properties many times, so each name is leaked only once.
fn intern(name: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let known = names.get(name.as_str()).copied();
    let name = known.unwrap_or_else(|| name.leak());
    names.insert(name);
    name
}
