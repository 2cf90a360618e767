//! Errors of a node and its groups.

use crate::{GroupId, NodeId};
use quorate_storage::OpenError;
use std::io;

/// Why a node did not open.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node's id is not among the configured members.
    #[error("invalid configuration: {0} is not among the members of the cluster")]
    NotAMember(NodeId),
    /// Two members have the same address.
    #[error("invalid configuration: members {0} and {1} have the same address {2}")]
    SameAddress(NodeId, NodeId, String),
    /// This node's address cannot be listened on: it is in use, belongs to another machine, or is beyond loopback without
    /// [TLS](super::Network::tls) or [`plain_text`](super::Network::plain_text).
    #[error("cannot listen for peers on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The record log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
}

/// Why a node does not take part in a group.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The group already runs on this node.
    #[error("{0} runs on this node already")]
    Runs(GroupId),
    /// A running group has a number with the same lower 60 bits, and one of the two is a replica, a feed or a group of registers.
    /// Those use the highest four bits for the kinds of their messages.
    #[error(
        "{group} cannot run beside {running}: the numbers of two groups must differ in their lower 60 bits"
    )]
    Collides {
        /// The group that was to start.
        group: GroupId,
        /// The group that runs.
        running: GroupId,
    },
    /// The node was shut down.
    #[error("the node has stopped")]
    Stopped,
    /// The group's records cannot be read, or are not this machine's; or its event log cannot be created.
    #[error(transparent)]
    Driver(#[from] quorate_driver::StartError),
}
