//! The bounds of a liveness configuration.

use quorate_model::Bounds;
use quorate_raft::Durable;

/// The limits and options of one liveness configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of commands that clients submit. Each command has its own client.
    pub commands: u8,
    /// The number of leadership transfers that an operator requests.
    pub hand_overs: u8,
    /// Whether all `HandOver` messages may be lost, so that the leader must abandon the transfer.
    pub hand_overs_fail: bool,
    /// Whether the leader requests leases. The model simplifies the leader's side: its lease is granted once and never
    /// expires. That is enough, because a lease delays progress only by stopping followers from voting. The model drops
    /// replies to lease renewals, because the leader would otherwise record ever higher request numbers.
    pub leases: bool,
    /// The number of nodes that are not initial members and may join later. They have the highest node ids.
    pub joins: u32,
    /// The voters that an operator requests. The list is empty if the members do not change.
    pub change: Vec<u32>,
    /// The maximum number of crashes, for all nodes together. 255 means no limit.
    pub crashes: u8,
    /// Whether crashed nodes restart. If not, the others must make progress without them, and clients submit commands
    /// only while nothing is in flight.
    pub restarts: bool,
    /// The maximum number of lost messages.
    pub losses: u8,
    /// The maximum number of premature timeouts, such as an election timeout while the leader is working normally.
    pub untimely: u8,
    /// Whether candidates run a pre-vote.
    pub pre_vote: bool,
    /// Whether a leader steps down when no quorum answers it (check-quorum).
    pub check_quorum: bool,
    /// The initial contents of the disks, if they are not empty.
    pub disks: Vec<Durable<u8>>,
    /// The maximum difference between the highest and the lowest current term of any node, disk or message. The search
    /// does not explore states with a larger difference.
    pub spread: u64,
    /// The maximum number of entries in a log. The search does not explore states with a longer log.
    pub entries: u64,
    /// The maximum number of messages in flight. The search does not explore states with more.
    pub in_flight: usize,
    /// The maximum number of steps per node whose records are not durable yet. This number also limits the messages and
    /// outputs that wait for a node's disk. The search does not explore states that exceed either limit.
    pub unsynced: usize,
}

impl Default for Limits {
    /// The default has three nodes with empty disks, and no faults. Elections follow the paper, without pre-vote and
    /// check-quorum.
    fn default() -> Self {
        Limits {
            nodes: 3,
            commands: 0,
            hand_overs: 0,
            hand_overs_fail: false,
            leases: false,
            joins: 0,
            change: Vec::new(),
            crashes: 0,
            restarts: true,
            losses: 0,
            untimely: 0,
            pre_vote: false,
            check_quorum: false,
            disks: Vec::new(),
            spread: 4,
            entries: 4,
            in_flight: 12,
            unsynced: 4,
        }
    }
}

impl Limits {
    /// Whether a leadership transfer must succeed: the configuration requests one, and allows no faults.
    pub(super) fn hand_over_succeeds(&self) -> bool {
        let faults = [self.crashes, self.losses, self.untimely];
        self.hand_overs > 0 && !self.hand_overs_fail && faults == [0; 3]
    }
}

pub(super) fn bounds(limits: &Limits) -> Bounds {
    Bounds {
        crashes: limits.crashes,
        duplications: 0,
        in_flight: limits.in_flight,
        unsynced: limits.unsynced,
        own: vec![
            ("losses", limits.losses.into()),
            ("premature timeouts", limits.untimely.into()),
            ("commands", limits.commands.into()),
            ("leader hand-overs", limits.hand_overs.into()),
            ("changes of members", (!limits.change.is_empty()).into()),
            ("difference between terms", limits.spread),
            ("log entries", limits.entries),
            ("pre-vote", limits.pre_vote.into()),
            ("check-quorum", limits.check_quorum.into()),
        ],
    }
}
