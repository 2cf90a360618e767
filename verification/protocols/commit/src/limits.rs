//! The limits of a model configuration, and their names in reports.

use quorate_commit::Mode;
use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The coordinator and the participants of each transaction. Each transaction has its own caller.
    pub transactions: Vec<(u32, Vec<u32>)>,
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// Whether the transactions alternate between blocking and non-blocking mode. The first transaction uses `mode`.
    pub mixes: bool,
    /// The maximum number of votes to abort, summed over all resources.
    pub refusals: u8,
    /// The maximum number of outcome queries, summed over all callers.
    pub questions: u8,
    /// Whether a coordinator may time out before all participants have voted.
    pub impatience: bool,
    /// How many committed transactions a coordinator still remembers after all participants have acknowledged them.
    pub remembered: usize,
    /// The maximum number of crashes, summed over all nodes.
    pub crashes: u8,
    /// The maximum number of lost disks. A node that loses its disk never returns.
    pub lost_disks: u8,
    /// Nodes that never crash.
    pub steady: Vec<u32>,
    /// The maximum number of duplicated messages.
    pub duplications: u8,
    /// The maximum number of messages in flight.
    pub in_flight: usize,
    /// The maximum number of unsynced writes per node. All records from one step of the node count as one write.
    pub unsynced: usize,
    /// The maximum number of messages and outputs per node that may wait for a disk sync before being sent.
    pub promises: usize,
    /// The highest round that a Paxos ballot may have.
    pub rounds: u64,
    /// How far every transaction has progressed in the model's initial state.
    pub begun: Begun,
    /// Nodes that are down in the initial state, and never restart.
    pub away: Vec<u32>,
}

/// How far a transaction has progressed in the model's initial state. The nodes' disks start with the records that the
/// nodes would have written up to that point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begun {
    /// No node knows of the transaction.
    Not,
    /// Every participant has voted yes.
    Voted,
    /// Every participant has voted yes, and the coordinator has proposed to commit. The coordinator and the first
    /// participant have accepted that proposal as Paxos acceptors.
    Proposed,
}

/// The name of the bound that keeps the nodes of [`Limits::away`] down.
pub(super) const RETURNS: &str = "restarts of permanently crashed nodes";

/// Converts the limits to the bounds that the checker enforces and reports.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    let mut own = vec![
        ("transactions", limits.transactions.len() as u64),
        ("votes against", limits.refusals.into()),
        ("outcome queries", limits.questions.into()),
        ("ended transactions remembered", limits.remembered as u64),
        ("retransmissions during a sync", 0),
        ("waiting promises per node", limits.promises as u64),
    ];
    if limits.mode == Mode::NonBlocking {
        own.push(("rounds of consensus", limits.rounds));
        own.push(("consensus retransmissions with messages in flight", 0));
    }
    if limits.begun != Begun::Not {
        own.push(("initially durable votes", voters(limits)));
    }
    own.push(("lost disks", limits.lost_disks.into()));
    if !limits.away.is_empty() {
        own.push(("permanently crashed nodes", limits.away.len() as u64));
        own.push((RETURNS, 0));
    }
    if !limits.steady.is_empty() {
        own.push(("nodes that never crash", limits.steady.len() as u64));
    }
    if !limits.impatience {
        own.push(("timeouts without a crash", 0));
    }
    Bounds {
        crashes: limits.crashes,
        duplications: limits.duplications,
        in_flight: limits.in_flight,
        unsynced: limits.unsynced,
        own,
    }
}

fn voters(limits: &Limits) -> u64 {
    let participants = limits
        .transactions
        .iter()
        .map(|(_, participants)| participants.len() as u64);
    participants.sum()
}
