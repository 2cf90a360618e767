//! The limits of a model configuration, and their names in reports.

use super::{Key, Op};
use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Nodes.
    pub nodes: u32,
    /// The operations of each client, in order.
    pub scripts: Vec<Vec<Op>>,
    /// The node to which each client sends requests. By default the first client uses the first node, and so on.
    pub homes: Vec<u32>,
    /// The highest round.
    pub rounds: u64,
    /// Requests that are retried at another node.
    pub retries: u32,
    /// The number of release commands, each for one more key.
    pub releases: u8,
    /// The number of most recent decisions that are not released.
    pub kept: Key,
    /// Crashes of all nodes together.
    pub crashes: u8,
    /// Disks that are lost.
    pub lost_disks: u8,
    /// Messages that arrive twice.
    pub duplications: u8,
    /// Messages in flight.
    pub in_flight: usize,
    /// Steps whose records are not durable yet, per node.
    pub unsynced: usize,
    /// Whether a waiting proposer resends its requests. Otherwise it retries only after backing off.
    pub repeats: bool,
    /// Whether answers that are too late to count are still delivered, to test that the protocol ignores them.
    /// Otherwise the model assumes this and drops them.
    pub late_answers: bool,
}

impl Default for Limits {
    /// Three nodes, two of which propose, and a network and disks without faults.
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

/// The bounds as reports print them.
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
