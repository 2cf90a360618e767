//! The parts of the product that only some seeds use, because they cost much CPU time.

use clap::ValueEnum;
use fastrand::Rng;
use std::fmt;

/// The number of features that draw from the generator of the settings and the plan. The others have their own, so that a new
/// feature does not change the runs of `.ci/run`.
const SHARED_DRAWS: usize = 10;

/// A setting, a workload or a procedure that is rare. The documentation of a variant is its help on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Feature {
    /// One round writes enough for a checkpoint of the stores (members, etcd).
    BulkLoad,
    /// A client keeps its sessions in files (members).
    SessionFile,
    /// Traces are forwarded to a backend that refuses some of them (collectors).
    Forward,
    /// Traces are archived in a local directory, which needs a build with `parquet` (collectors).
    Archive,
    /// One round makes a new cluster from the data directories of the old one (collectors, etcd).
    LostMajority,
    /// A client renews a lease through all members (etcd).
    Leases,
    /// The data includes locks, sagas, the feed, keys that expire, and each kind of key space (members).
    Services,
    /// As `services`, with TLS and access rules. One round replaces a token and the CA (members).
    Secure,
    /// The members are a program with a state machine of its own (members).
    Application,
    /// Sampling drops some traces (collectors).
    Sampling,
    /// One round gives the volumes unequal free space, and fills them (members, groups, etcd).
    UnequalVolumes,
    /// One round overloads a service whose leases are renewed meanwhile (members, groups, etcd).
    Overload,
    /// One round moves a node, and starts copies of the cluster beside it.
    Copies,
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no feature is skipped");
        f.write_str(value.get_name())
    }
}

impl Feature {
    /// One seed in this many has the feature.
    fn rarity(self) -> u32 {
        match self {
            // Each of these doubles the CPU time of a run.
            Feature::BulkLoad | Feature::Secure => 16,
            Feature::Leases => 2,
            Feature::UnequalVolumes | Feature::Overload | Feature::Copies => 4,
            _ => 8,
        }
    }
}

/// Draws the features of a seed.
pub(crate) fn draw(rng: &mut Rng) -> Vec<Feature> {
    let mut side = rng.clone().fork();
    let is_drawn = |feature: &Feature| {
        let rng = match *feature as usize >= SHARED_DRAWS {
            true => &mut side,
            false => &mut *rng,
        };
        rng.u32(0..feature.rarity()) == 0
    };
    let all = Feature::value_variants().iter().copied();
    all.filter(is_drawn).collect()
}
