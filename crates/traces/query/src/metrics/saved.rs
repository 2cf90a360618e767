//! The serialised form of the service graph, which keeps it across restarts.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::calls::PEERS;
use super::histogram::Histogram;

/// Calls between services, as they are saved. See [`ServiceGraph::saved`](super::ServiceGraph::saved).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SavedServiceGraph {
    pub(super) edges: Vec<SavedEdge>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedEdge {
    pub(super) caller: String,
    pub(super) callee: String,
    /// The kind of a callee that makes no spans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) peer: Option<String>,
    pub(super) calls: u64,
    pub(super) errors: u64,
    pub(super) durations: Histogram,
    pub(super) served: Histogram,
    /// Hour since 1970 and calls in it, ascending.
    pub(super) hours: VecDeque<(u64, u64)>,
}

impl SavedEdge {
    /// The kind of its callee, if that is known to this version.
    pub(super) fn peer(&self) -> Option<&'static str> {
        let wanted = self.peer.as_deref()?;
        let mut kinds = PEERS.iter().map(|(_, kind)| *kind);
        kinds.find(|kind| *kind == wanted)
    }
}
