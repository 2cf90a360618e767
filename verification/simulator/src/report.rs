//! The results of one run or of many.

use crate::fault::{Injected, Kind};
use crate::journal::LoggedEvent;
use crate::{Time, Violation};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

/// The beginning of the names of the coverage counters for the runs that have satisfied a liveness property.
const PROGRESS_PREFIX: &str = "progress: ";

/// The name of the coverage counter of a liveness property.
pub(crate) fn progress_counter(property: &str) -> &'static str {
    counter(&format!("{PROGRESS_PREFIX}{property}"))
}

/// The name of a coverage counter. Such names must be static, so each is leaked once.
pub(crate) fn counter(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.get(name).copied().unwrap_or_else(|| {
        let name: &str = name.to_owned().leak();
        names.insert(name);
        name
    })
}

/// The liveness property whose runs the coverage counter of this name counts, if any.
pub fn liveness_of(counter: &str) -> Option<&str> {
    counter.strip_prefix(PROGRESS_PREFIX)
}

/// Fault and message counters of one run or of many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Faults that began, by kind.
    pub faults: BTreeMap<Kind, u64>,
    /// Node crashes.
    pub crashes: u64,
    /// Nodes restored after losing their disk.
    pub restored: u64,
    /// Steps whose unsynced records were lost in a crash.
    pub lost_writes: u64,
    /// Messages sent.
    pub messages: u64,
    /// Messages lost by chance.
    pub lost: u64,
    /// Those of them that a fault has taken from a link between two nodes.
    #[doc(hidden)]
    pub lost_between_nodes: u64,
    /// Messages dropped by a partition, one-way or ring fault.
    pub cut: u64,
    /// Messages that came twice.
    pub duplicated: u64,
    /// Messages that came again much later.
    pub replayed: u64,
    /// Messages and requests for a node that was down or full.
    pub undelivered: u64,
    /// Time from the end of faults until the run settled; for many runs, the longest.
    pub settled: Time,
}

impl Counts {
    /// All faults together.
    pub fn total_faults(&self) -> u64 {
        self.faults.values().sum()
    }

    pub(crate) fn add_fault(&mut self, kind: Kind) {
        *self.faults.entry(kind).or_default() += 1;
    }

    /// Sets the count of faults that had no effect to zero.
    pub(crate) fn discount(&mut self, kind: Kind) {
        self.faults.entry(kind).and_modify(|count| *count = 0);
    }

    /// The kinds of faults that have not occurred. Those of the network count only if a message was sent.
    #[doc(hidden)]
    pub fn left_out(&self) -> Vec<Kind> {
        let mut kinds = Kind::ALL.to_vec();
        let has_begun = |kind| self.faults.get(&kind).is_some_and(|count| *count > 0);
        kinds.retain(|kind| !has_begun(*kind) || self.has_missed(*kind));
        kinds.retain(|kind| self.messages > 0 || !kind.needs_network());
        kinds
    }

    /// Whether faults of this kind have begun and messages were sent, but no message was lost or repeated by them.
    #[doc(hidden)]
    pub fn has_missed(&self, kind: Kind) -> bool {
        let affected = match kind {
            Kind::Loss => self.lost_between_nodes + self.cut,
            Kind::Duplication => self.duplicated + self.replayed,
            _ => return false,
        };
        affected == 0 && self.messages > 0 && self.faults.contains_key(&kind)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Counts) {
        for (kind, count) in &other.faults {
            *self.faults.entry(*kind).or_default() += count;
        }
        self.crashes += other.crashes;
        self.restored += other.restored;
        self.lost_writes += other.lost_writes;
        self.messages += other.messages;
        self.lost += other.lost;
        self.lost_between_nodes += other.lost_between_nodes;
        self.cut += other.cut;
        self.duplicated += other.duplicated;
        self.replayed += other.replayed;
        self.undelivered += other.undelivered;
        self.settled = self.settled.max(other.settled);
    }
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunReport {
    /// The run's seed.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The nodes.
    pub ids: Vec<NodeId>,
    /// The run's duration in virtual time.
    pub lasted: Time,
    /// The number of steps of all machines.
    pub steps: u64,
    /// Fault and message counters.
    pub counts: Counts,
    /// The protocol's own coverage counters.
    pub coverage: Vec<(&'static str, u64)>,
    /// The faults that were to be injected.
    pub faults: Vec<Injected>,
    /// The log, as far as it was kept.
    pub log: Vec<String>,
    /// The latest events, if there is a log.
    pub events: Vec<LoggedEvent>,
    /// The digest of the whole log, if there was one.
    pub digest: Option<u64>,
    /// The violation that ended the run, if any.
    pub failure: Option<Failure>,
}

impl RunReport {
    /// The run's outcome in one line.
    pub fn outcome(&self) -> String {
        let RunReport { seed, steps, .. } = self;
        match &self.failure {
            Some(Failure {
                violation,
                step,
                at,
            }) => format!(
                "seed {seed}, step {step}, at {at:?}: {} ({})",
                violation.property, violation.reason
            ),
            None => format!("seed {seed}: everything held, {steps} steps"),
        }
    }
}

/// A violation, with its step and time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Which property, and how it was violated.
    pub violation: Violation,
    /// The number of steps up to the violation.
    pub step: u64,
    /// The virtual time of the violation.
    pub at: Time,
}
