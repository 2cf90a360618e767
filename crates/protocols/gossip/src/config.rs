//! The configuration of a replica.

use quorate_machine::{NodeId, Ticks};

/// The identity, the timing and the limits of a replica. The default durations assume ticks of 10 ms.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// The members at the start. [`Command::Members`](crate::Command::Members) replaces them. Without
    /// members, a replica refuses writes, and sends only answers.
    pub members: Vec<NodeId>,
    /// A random number, drawn anew at each start. It becomes part of the [`Actor`](crate::Actor) if the disk is empty.
    pub disk_id: u64,
    /// The time between two rounds of digests.
    pub round_ticks: Ticks,
    /// How long a write of a client waits for others, so that peers receive and sync them together.
    pub push_ticks: u32,
    /// How long a pull waits for the next part before another peer is tried.
    pub pull_timeout_ticks: u32,
    /// The number of reachable peers that receive a digest in each round. One unreachable peer also does.
    pub fanout: usize,
    /// The size at which a part of a delta or of a compaction ends. Its last version may exceed it.
    pub part_bytes: usize,
    /// The longest key.
    pub key_bytes_max: usize,
    /// The largest value.
    pub value_bytes_max: usize,
    /// Local writes may not grow the data beyond this size. Writes of peers are always applied.
    pub size_bytes_max: u64,
    /// A write with a context may not leave a key with more siblings than this.
    pub siblings_max: usize,
    /// The number of requests that can wait for their tokens.
    pub waiting_max: usize,
    /// A timestamp that is further ahead of the local clock affects only later writes of its own key.
    pub clock_ahead_max_ms: u64,
}

impl Config {
    /// Returns the default configuration of node `id`. `disk_id` must be [random](Config::disk_id).
    pub fn new(id: NodeId, members: impl IntoIterator<Item = NodeId>, disk_id: u64) -> Self {
        Config {
            id,
            members: members.into_iter().collect(),
            disk_id,
            round_ticks: 20..=20,
            push_ticks: 0,
            pull_timeout_ticks: 40,
            fanout: 4,
            part_bytes: 256 << 10,
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            size_bytes_max: 1 << 30,
            siblings_max: 32,
            waiting_max: 1024,
            clock_ahead_max_ms: 60_000,
        }
    }
}
