//! The limits of a model configuration, and their names in reports.

use super::{Key, Op};
use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The operations of each client, in order.
    pub scripts: Vec<Vec<Op>>,
    /// The node to which each client sends requests. By default the first client uses the first node, and so on.
    pub homes: Vec<u32>,
    /// The highest round that a ballot may have.
    pub rounds: u64,
    /// The maximum number of requests that clients retry at another node.
    pub retries: u32,
    /// The maximum number of release commands. Each raises the bound of the released keys by one.
    pub releases: u8,
    /// How far releases lag behind decisions. Key `k` may be released once the highest decided key is at least
    /// `k + kept - 1`. With 0, a key may be released before it is decided.
    pub kept: Key,
    /// The maximum number of crashes, summed over all nodes.
    pub crashes: u8,
    /// The maximum number of lost disks.
    pub lost_disks: u8,
    /// The maximum number of duplicated messages.
    pub duplications: u8,
    /// The maximum number of messages in flight.
    pub in_flight: usize,
    /// The maximum number of steps per node whose records are not durable yet.
    pub unsynced: usize,
    /// Whether a waiting proposer resends its requests. Otherwise it retries only after backing off.
    pub repeats: bool,
    /// Whether the model delivers obsolete answers, to check that the protocol ignores them. If false, the model drops
    /// them.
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

/// Converts the limits to the bounds that the checker enforces and reports.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    let operations = limits.scripts.iter().map(Vec::len).sum::<usize>();
    Bounds {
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
    }
}
