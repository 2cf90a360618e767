//! The limits of a model configuration, and their names in reports.

use super::{Key, Op, Options};
use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The operations of each client, in order.
    pub scripts: Vec<Vec<Op>>,
    /// For each client, the node to which it first sends a request. By default the first client uses the first node,
    /// the second client the second node, and so on.
    pub homes: Vec<u32>,
    /// The highest round that a ballot may have.
    pub rounds: u64,
    /// The maximum number of requests that clients retry at another node.
    pub retries: u32,
    /// The maximum number of `Release` commands. Each goes to one node. The first command releases key 1, the second
    /// releases keys 1 and 2, and so on.
    pub releases: u8,
    /// Delays `Release` commands, so that recent keys stay available. Key `k` may be released once the highest decided
    /// key is at least `k + kept - 1`. With `kept = 2`, key 1 may be released once key 2 is decided. With `kept = 0`, a
    /// key may be released before it is decided.
    pub kept: Key,
    /// The maximum number of crashes, summed over all nodes.
    pub crashes: u8,
    /// The maximum number of lost disks.
    pub lost_disks: u8,
    /// The maximum number of duplicated messages.
    pub duplications: u8,
    /// The maximum number of messages in flight.
    pub in_flight: usize,
    /// The maximum number of writes per node that wait for a disk sync. All records of one step count as one write.
    pub unsynced: usize,
    /// Whether a proposer resends an unanswered `Prepare` or `Accept`. If false, the retry timer fires only when a
    /// preempted proposer is waiting to try a higher ballot.
    pub repeats: bool,
    /// Whether the model delivers obsolete answers, such as a promise for an abandoned ballot, to check that the
    /// protocol ignores them. If false, the model drops them.
    pub late_answers: bool,
}

impl Default for Limits {
    /// Three nodes and two proposers, without crashes, duplicates or lost disks.
    fn default() -> Self {
        Limits {
            nodes: 3,
            scripts: vec![vec![Op::Propose(1, 1)], vec![Op::Propose(1, 2)]],
            homes: Vec::new(),
            rounds: 2,
            retries: 0,
            releases: 0,
            kept: 0,
            crashes: 0,
            lost_disks: 0,
            duplications: 0,
            in_flight: 3,
            unsynced: 1,
            repeats: false,
            late_answers: false,
        }
    }
}

/// Converts the limits and options to the bounds that the checker enforces and reports.
pub(super) fn bounds(limits: &Limits, options: &Options) -> Bounds {
    let operations = limits.scripts.iter().map(Vec::len).sum::<usize>();
    let mut bounds = Bounds {
        crashes: limits.crashes,
        duplications: limits.duplications,
        in_flight: limits.in_flight,
        unsynced: limits.unsynced,
        own: vec![
            ("rounds", limits.rounds),
            ("clients", limits.scripts.len() as u64),
            ("operations", operations as u64),
            ("retries at another node", limits.retries.into()),
            ("releases", limits.releases.into()),
            ("lost disks", limits.lost_disks.into()),
            ("retransmissions", limits.repeats.into()),
            ("late answers delivered", limits.late_answers.into()),
        ],
    };
    bounds.own.extend(options.bounds());
    bounds
}
