//! The description of a configuration: its replicas, its scripts and its faults.

use crate::Anomaly;
use quorate_gossip::{Config, Policy};
use quorate_machine::NodeId;
use quorate_model::Bounds;

/// A timestamp that is further ahead of a client's clock than this comes from a wrong clock.
pub(crate) const CLOCK_AHEAD_MAX_MS: u64 = 100;

/// The tokens that a client sends with its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// No tokens.
    Eventual,
    /// Reads wait for the session's writes.
    ReadYourWrites,
    /// Reads wait for the session's reads.
    MonotonicReads,
    /// Writes wait for the session's writes.
    MonotonicWrites,
    /// Writes wait for the session's reads.
    WritesFollowReads,
    /// All four.
    Causal,
}

impl Level {
    /// Returns whether this level includes the session guarantee `other`.
    pub(crate) fn includes(self, other: Level) -> bool {
        self == other || self == Level::Causal
    }
}

/// An operation of a client. Keys are single letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Writes a unique value, which replaces all siblings on the replica.
    Put(u8),
    /// Writes a unique value, with the tokens of the session's reads as its context.
    Update(u8),
    /// Deletes the key.
    Delete(u8),
    /// Reads the key.
    Get(u8),
    /// Sets the replica's members.
    Members(Vec<u32>),
    /// Sets the peers that the replica's failure detector suspects.
    Unreachable(Vec<u32>),
}

/// One line of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The replica that receives the request.
    pub node: u32,
    /// The operation.
    pub action: Action,
    /// The replica's clock at that moment.
    pub now_ms: u64,
}

/// The content and the bounds of a configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of replicas.
    pub nodes: u32,
    /// The members that each replica knows at a start. If this is empty, all replicas know all.
    pub members: Vec<Vec<u32>>,
    /// One script for each client. A client waits for each answer.
    pub scripts: Vec<Vec<Step>>,
    /// The level of all clients.
    pub level: Level,
    /// The conflict policy.
    pub policy: Policy,
    /// The maximum lag of every write.
    pub max_lag: Option<u64>,
    /// Whether a client may cancel its request and continue.
    pub cancels: bool,
    /// Whether every part of a delta has only one version.
    pub small_parts: bool,
    /// The number of peers that receive a digest in a round.
    pub fanout: usize,
    /// The replicas that run rounds, in which they send digests and purge.
    pub rounds: Vec<u32>,
    /// Whether pulls time out.
    pub timeouts: bool,
    /// See [`Bounds::in_flight`].
    pub in_flight: usize,
    /// See [`Bounds::unsynced`].
    pub unsynced: usize,
    /// See [`Bounds::crashes`].
    pub crashes: u8,
    /// See [`Bounds::duplications`].
    pub duplications: u8,
    /// The disks that can be lost.
    pub lost_disks: u8,
    /// The messages that can be lost in a check of liveness.
    pub losses: u8,
    /// Whether the simulator runs the configuration, and not a search.
    pub is_simulated: bool,
    /// Whether a simulated run may repair damaged records, which needs no answer from any peer. The history then
    /// takes the disk with which a replica returns for the result of a repair.
    pub is_repaired: bool,
    /// The `sometimes` properties that must be reached.
    pub reaches: &'static [&'static str],
    /// The anomalies that the level must allow.
    pub shows: &'static [Anomaly],
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            nodes: 2,
            members: Vec::new(),
            scripts: Vec::new(),
            level: Level::Eventual,
            policy: Policy::LastWriterWins,
            max_lag: None,
            cancels: false,
            small_parts: false,
            fanout: 3,
            rounds: vec![1, 2],
            timeouts: false,
            in_flight: 1,
            unsynced: 1,
            crashes: 0,
            duplications: 0,
            lost_disks: 0,
            losses: 0,
            is_simulated: false,
            is_repaired: false,
            reaches: &[],
            shows: &[],
        }
    }
}

impl Limits {
    pub(crate) fn bounds(&self) -> Bounds {
        let operations = self.scripts.iter().map(Vec::len).sum::<usize>();
        Bounds {
            crashes: self.crashes,
            duplications: self.duplications,
            in_flight: self.in_flight,
            unsynced: self.unsynced,
            own: vec![
                ("operations", operations as u64),
                ("lost disks", self.lost_disks.into()),
                ("nodes that run rounds", self.rounds.len() as u64),
                ("pulls time out", self.timeouts.into()),
            ],
        }
    }

    pub(crate) fn config(&self, id: NodeId, disk_id: u64) -> Config {
        let members = self.members.get(id.0 as usize - 1).cloned();
        let members = members.unwrap_or_else(|| (1..=self.nodes).collect());
        let mut config = Config::new(id, members.into_iter().map(NodeId), disk_id);
        // Slow rounds let replicas differ for longer in the simulator.
        config.round_ticks = 150..=250;
        config.pull_timeout_ticks *= 10;
        config.clock_ahead_max_ms = CLOCK_AHEAD_MAX_MS;
        config.fanout = self.fanout;
        if self.small_parts {
            config.part_bytes = 1;
        }
        config
    }

    /// Returns whether every replica always knows all others as members, and keeps its disk.
    pub(crate) fn has_fixed_members(&self) -> bool {
        let mut steps = self.scripts.iter().flatten();
        let changes = steps.any(|step| matches!(step.action, Action::Members(_)));
        !changes && self.members.is_empty() && self.lost_disks == 0
    }
}
