//! Read access to the private state of a replica, for the comparison with its specification. Not a stable interface.

pub use crate::peers::Peer;

use crate::{Gossip, Item, Token};
use quorate_machine::NodeId;

/// Returns the state of the exchange with `id`.
pub fn peer(replica: &Gossip, id: NodeId) -> Peer {
    replica.peers.states.get(&id).cloned().unwrap_or_default()
}

/// Returns the peer whose delta is awaited.
pub fn pulling(replica: &Gossip) -> Option<NodeId> {
    replica.pulling
}

/// Returns the vector before the first local write that is not pushed yet.
pub fn unpushed(replica: &Gossip) -> Option<&Token> {
    replica.unpushed.as_ref()
}

/// Returns the versions that `from` has sent of an incomplete delta.
pub fn staged(replica: &Gossip, from: NodeId) -> impl Iterator<Item = &Item> {
    let staged = replica.store.staged.get(&from);
    staged.into_iter().flat_map(|staged| staged.values())
}
