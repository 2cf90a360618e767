//! The settings of a node, and why it may fail to start.

use quorate_tls::Tls;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The settings of one node of a collector cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The collector's data directory.
    pub dir: PathBuf,
    /// The address at which other nodes reach this one, `host:port`.
    pub peer: String,
    /// The address to listen on, if it differs from `peer`.
    pub listen: Option<String>,
    /// The seeds: peer addresses of nodes of the cluster, or names with several such addresses. Without any, a new
    /// directory founds a cluster. Nodes that are all new and all among their common seeds found one together.
    pub join: Vec<String>,
    /// The name of the cluster. A node with a name joins no cluster with another one.
    pub name: Option<String>,
    /// How many new nodes found a cluster together. By default the number of seeds, or 3 if that is one name.
    pub initial_nodes: Option<usize>,
    /// The group of nodes that may fail together with this one. The copies of a slot are in different zones if possible.
    pub zone: Option<String>,
    /// The age at which the store deletes traces.
    pub max_age: Duration,
    /// The pause between comparisons of the store with the other holders.
    pub compare_interval: Duration,
    /// Whether the node acknowledges spans that are only in its own outbox.
    pub has_outbox: bool,
    /// The values of the settings that all nodes should share, by their keys. The status reports differences.
    pub shared_settings: BTreeMap<String, String>,
    /// The number of copies of a new cluster; 2 by default.
    pub copies: Option<u8>,
    /// How long a node may be down before others copy its traces. The value of the Raft leader applies.
    pub repair_delay: Duration,
    /// The most bytes per second that this node copies from others.
    pub repair_bytes_per_second: u64,
    /// Mutual TLS between nodes. Each certificate must name the host of its node's `peer` address.
    pub tls: Option<Tls>,
    /// Whether the node may listen beyond loopback without TLS.
    pub plain_text: bool,
    /// A directory in which to record the steps of the protocols, for `quorate conform`.
    pub event_log: Option<PathBuf>,
    /// Whether the node reports its part in hand-overs as traces.
    pub trace_hand_overs: bool,
}

impl Options {
    /// The defaults for the node at `peer` with its data in `dir`.
    pub fn new(dir: PathBuf, peer: String) -> Self {
        Options {
            dir,
            peer,
            listen: None,
            join: Vec::new(),
            name: None,
            zone: None,
            initial_nodes: None,
            max_age: Duration::from_secs(7 * 24 * 3600),
            compare_interval: Duration::from_secs(600),
            has_outbox: false,
            shared_settings: BTreeMap::new(),
            copies: None,
            repair_delay: Duration::from_secs(600),
            repair_bytes_per_second: 32 << 20,
            tls: None,
            plain_text: false,
            event_log: None,
            trace_hand_overs: false,
        }
    }
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// An operation on a file or a socket failed.
    #[error("{attempt}: {source}")]
    Io {
        /// The operation that failed.
        attempt: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The data directory cannot be used for this cluster.
    #[error("{0}")]
    Directory(String),
    /// The cluster refused this node, or could not be reached.
    #[error("cannot join the cluster at {address}: {reason}")]
    Join {
        /// The node that was asked last.
        address: String,
        /// Its answer, or why there was none.
        reason: String,
    },
}

impl StartError {
    pub(crate) fn io(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let attempt = attempt.into();
        move |source| StartError::Io { attempt, source }
    }

    pub(crate) fn directory(problem: impl ToString) -> Self {
        StartError::Directory(problem.to_string())
    }
}
