//! The limits of a model configuration, and their names in reports.

use super::Op;
use quorate_model::{Bound, Bounds};
use quorate_raft::{Durable, Term};

pub(super) const TERMS: &str = "terms";
pub(super) const ENTRIES: &str = "log entries";
pub(super) const WAITING: &str = "waiting promises per node";

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The highest term that a node may reach.
    pub terms: u64,
    /// The maximum number of entries in a log.
    pub entries: u64,
    /// The maximum number of retries of client requests.
    pub retries: u8,
    /// The maximum number of crashes, for all nodes together.
    pub crashes: u8,
    /// The maximum number of disks that are lost.
    pub lost_disks: u8,
    /// The maximum number of messages that are delivered twice.
    pub duplications: u8,
    /// The maximum number of messages in flight.
    pub in_flight: usize,
    /// The maximum number of steps per node whose records are not durable yet.
    pub unsynced: usize,
    /// The maximum number of messages and outputs that wait for a node's disk. Without this bound, a node with a
    /// stalled disk could queue requests for ever.
    pub waiting: usize,
    /// The number of nodes that may start an election. Nodes 1 to `candidates` may do so, and the others only vote.
    pub candidates: u32,
    /// The maximum number of entries in one AppendEntries request.
    pub batch: usize,
    /// The initial contents of the disks, if they are not empty.
    pub disks: Vec<Durable<u8>>,
    /// For each disk in `disks`, the last log index that its initial snapshot covers; 0 if it has no snapshot.
    pub saved: Vec<u64>,
    /// For each entry that is already committed on the initial disks, in log order, the term in which it was committed.
    pub committed: Vec<Term>,
    /// Whether candidates run a pre-vote.
    pub pre_vote: bool,
    /// Whether a leader steps down when no quorum answers it (check-quorum).
    pub check_quorum: bool,
    /// Whether the model delivers replies that are too late to have an effect, to test that Raft ignores them. If
    /// false, the model drops those replies.
    pub late_answers: bool,
    /// Whether the heartbeat timer fires.
    pub heartbeats: bool,
    /// Whether clients open their sessions themselves. If true, the state machine keeps only one session, so opening a
    /// second session expires the first.
    pub open_sessions: bool,
    /// The maximum number of leadership transfers. An operator may request one at any moment.
    pub hand_overs: u8,
    /// The maximum number of lease requests per leader. 0 disables leases.
    pub leases: u64,
    /// The number of nodes that are not initial members and may join later. They have the highest node ids.
    pub joins: u32,
    /// The membership changes that an operator requests, in order. Each change lists the ids of the new voters.
    pub changes: Vec<Vec<u32>>,
    /// Whether a leader may abandon a membership change while it waits for the new members. If true, the timeout for that
    /// wait can fire at any moment.
    pub gives_up: bool,
    /// The maximum number of snapshots. A node may take one at any moment.
    pub snapshots: u8,
    /// The size of a snapshot part, in bytes.
    pub part_bytes: usize,
    /// The operations of each client, in order.
    pub scripts: Vec<Vec<Op>>,
}

impl Default for Limits {
    /// The default has three nodes, two terms and one command, and no crashes, duplicates or lost disks.
    fn default() -> Self {
        Limits {
            nodes: 3,
            terms: 2,
            entries: 3,
            retries: 0,
            crashes: 0,
            lost_disks: 0,
            duplications: 0,
            in_flight: 3,
            unsynced: 1,
            waiting: 6,
            candidates: 2,
            batch: 2,
            disks: Vec::new(),
            saved: Vec::new(),
            committed: Vec::new(),
            pre_vote: false,
            check_quorum: false,
            late_answers: false,
            heartbeats: false,
            open_sessions: false,
            hand_overs: 0,
            leases: 0,
            joins: 0,
            changes: Vec::new(),
            gives_up: false,
            snapshots: 0,
            part_bytes: usize::MAX,
            scripts: vec![vec![Op::Append(1)]],
        }
    }
}

impl Limits {
    /// Sets the limit called `name` to `limit`. The names are those that reports print. Returns false if the name is
    /// unknown or the value is not allowed.
    pub(super) fn set(&mut self, name: &str, limit: u64) -> bool {
        let flag = |field: &mut bool| {
            *field = limit == 1;
            limit <= 1
        };
        let names_nodes = !self.disks.is_empty() || !self.changes.is_empty();
        match name {
            "nodes" if !names_nodes && (1..=9).contains(&limit) => {
                Bound::assign(&mut self.nodes, limit)
            }
            "crashes" => Bound::assign(&mut self.crashes, limit),
            "duplications" => Bound::assign(&mut self.duplications, limit),
            "messages in flight" => Bound::assign(&mut self.in_flight, limit),
            "unsynced batches a node" => Bound::assign(&mut self.unsynced, limit),
            TERMS => Bound::assign(&mut self.terms, limit),
            ENTRIES => Bound::assign(&mut self.entries, limit),
            WAITING => Bound::assign(&mut self.waiting, limit),
            "retries" => Bound::assign(&mut self.retries, limit),
            "lost disks" => Bound::assign(&mut self.lost_disks, limit),
            "candidates" => Bound::assign(&mut self.candidates, limit),
            "entries in an append" if limit > 0 => Bound::assign(&mut self.batch, limit),
            "leader hand-overs" => Bound::assign(&mut self.hand_overs, limit),
            "lease requests" => Bound::assign(&mut self.leases, limit),
            "snapshots" => Bound::assign(&mut self.snapshots, limit),
            "pre-vote" => flag(&mut self.pre_vote),
            "check-quorum" => flag(&mut self.check_quorum),
            "heartbeats" => flag(&mut self.heartbeats),
            "late answers delivered" => flag(&mut self.late_answers),
            _ => false,
        }
    }
}

/// Converts the limits to the bounds that reports print.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    let mut bounds = Bounds {
        crashes: limits.crashes,
        duplications: limits.duplications,
        in_flight: limits.in_flight,
        unsynced: limits.unsynced,
        own: vec![
            (TERMS, limits.terms),
            (ENTRIES, limits.entries),
            ("clients", limits.scripts.len() as u64),
            (
                "operations",
                limits.scripts.iter().map(Vec::len).sum::<usize>() as u64,
            ),
            ("retries", limits.retries.into()),
            ("lost disks", limits.lost_disks.into()),
            (WAITING, limits.waiting as u64),
            ("candidates", limits.candidates.into()),
            ("entries in an append", limits.batch as u64),
            ("pre-vote", limits.pre_vote.into()),
            ("check-quorum", limits.check_quorum.into()),
            ("heartbeats", limits.heartbeats.into()),
            ("late answers delivered", limits.late_answers.into()),
        ],
    };
    if limits.hand_overs > 0 {
        let times = limits.hand_overs.into();
        bounds.own.push(("leader hand-overs", times));
    }
    if limits.leases > 0 {
        let asks = "lease requests";
        bounds.own.push((asks, limits.leases));
    }
    if !limits.changes.is_empty() {
        let changes = limits.changes.len() as u64;
        bounds.own.push(("changes of members", changes));
        bounds.own.push(("nodes that join", limits.joins.into()));
        bounds
            .own
            .push(("adding members may be abandoned", limits.gives_up.into()));
    }
    if limits.snapshots > 0 {
        bounds.own.push(("snapshots", limits.snapshots.into()));
    }
    bounds
}
