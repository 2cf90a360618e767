//! The store on a member. These functions have no type parameters, so Raft and the server are compiled once, in this crate.

use crate::{KvService, Map};
use quorate::replica::{Reads, StartError};
use quorate::{GroupId, Node, Replica, Tuning};
use tonic::service::Routes;

/// Starts this member's replica of the store on Raft. [`Protocol::start`](crate::Protocol::start) offers the other protocols.
///
/// # Errors
///
/// As [`Replica::start_with`].
pub fn start(
    node: &Node,
    group: GroupId,
    tuning: Tuning,
    reads: Reads,
) -> Result<Replica<Map>, StartError> {
    Replica::start_with(node, group, tuning, reads, Map::new())
}

/// The gRPC services of a replica, for [`quorate::node::serve_clients`].
pub fn routes(replica: Replica<Map>) -> Routes {
    KvService::new(replica).into_routes()
}
