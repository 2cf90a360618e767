//! The bounds of a configuration of liveness.

use quorate_model::Bounds;
use quorate_raft::Durable;

/// The limits and options of one liveness configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Nodes.
    pub nodes: u32,
    /// Commands, each of a client of its own.
    pub commands: u8,
    /// Leadership hand-overs that are requested.
    pub hand_overs: u8,
    /// Whether every request to take over may be lost, so that the leader has to go on.
    pub hand_overs_fail: bool,
    /// Whether followers promise their votes for a lease. Only a promise can hold anything up, so a lease is granted once and does
    /// not expire: answers to its renewals are lost, or their numbers would grow for ever.
    pub leases: bool,
    /// The number of nodes, at the end of the list, that are not members at first.
    pub joins: u32,
    /// The voters that an operator asks for, if any.
    pub change: Vec<u32>,
    /// Crashes of all nodes together; 255 for any number.
    pub crashes: u8,
    /// Messages that are lost.
    pub losses: u8,
    /// Timers that fire prematurely.
    pub untimely: u8,
    /// Whether candidates run a pre-vote.
    pub pre_vote: bool,
    /// Whether a leader steps down when no quorum answers it (check-quorum).
    pub check_quorum: bool,
    /// The initial contents of the disks, if they are not empty.
    pub disks: Vec<Durable<u8>>,
    /// Runs in which the terms of nodes and messages are further apart are cut off.
    pub spread: u64,
    /// Runs with longer logs are cut off.
    pub entries: u64,
    /// Runs with more messages in flight are cut off.
    pub in_flight: usize,
    /// Runs with more unsynced steps, or promises waiting, of a node are cut off.
    pub unsynced: usize,
}

impl Default for Limits {
    /// Three nodes on empty disks, no crash, no loss, every timer in time; elections as in the paper.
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
    /// Whether a leader hands over, and no fault gets in its way.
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
