//! A sample of the states that a search has expanded, by which a later run recognises the model.
//!
//! Properties, bounds and clients are closures, and a configuration has no hash, so two models cannot be compared. Their
//! behaviour can: each run evaluates the model on these states, and must get the result that the checkpoint has.
//!
//! The run compares the steps and successors of these states and of a few fixed walks, and the values of the properties,
//! premises and bounds in them. A change that affects 1 % of the states is missed with a probability of 3 in 100 000, but one
//! that affects a single state of a million is almost always missed. A stored violation is not sampled; its steps are taken
//! again.
//!
//! The executable's size and checksum, the scope, the bounds, the program's own arguments, the nodes, the network, the
//! symmetric groups and the names and kinds of the properties are compared exactly.

use super::Fingerprint;
use super::queue::ActionIndex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The paths to the sampled states.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(in crate::search::check) struct Probes {
    /// The states of the lowest [`rank`], which are a uniform sample of all.
    uniform: BTreeMap<u64, Vec<ActionIndex>>,
    /// The latest state. It is one of the deepest, where counters have their highest values.
    latest: Vec<ActionIndex>,
}

/// A random number for each state, which is the same in every run.
fn rank(fingerprint: Fingerprint) -> u64 {
    (fingerprint >> 32) as u64
}

impl Probes {
    /// The highest rank that a sample of `count` states still accepts.
    pub(super) fn rank_max(&self, count: usize) -> u64 {
        let last = self.uniform.keys().next_back();
        *last
            .filter(|_| self.uniform.len() >= count)
            .unwrap_or(&u64::MAX)
    }

    pub(super) fn offer(&mut self, fingerprint: Fingerprint, path: &[ActionIndex], rank_max: u64) {
        if rank(fingerprint) <= rank_max {
            self.uniform.insert(rank(fingerprint), path.to_vec());
        }
        path.clone_into(&mut self.latest);
    }

    /// Adds the sample of later states, and keeps `count` of all.
    pub(super) fn merge(&mut self, later: Probes, count: usize) {
        self.uniform.extend(later.uniform);
        while self.uniform.len() > count {
            self.uniform.pop_last();
        }
        self.latest = later.latest;
    }

    /// The paths in an order in which neighbours share most steps.
    pub(super) fn paths(&self) -> Vec<&[ActionIndex]> {
        let paths = self.uniform.values().chain([&self.latest]);
        let mut paths = Vec::from_iter(paths.map(Vec::as_slice));
        paths.sort_unstable();
        paths
    }
}
