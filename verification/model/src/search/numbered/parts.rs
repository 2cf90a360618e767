//! The numbered parts of states: nodes, messages, and values of the clients.

use super::numbers::{Entry, Id, Numbers};
use super::{Machine, Numbered};
use crate::hash::{fixed_hash, mix};
use crate::system::any::AnyValue;
use crate::system::step::node_index;
use crate::{Cached, Envelope, Node, Protocol};
use quorate_machine::NodeId;
use std::sync::OnceLock;

/// The weights of this many permutations are added at once. Three interchangeable nodes have six.
pub(super) const LANES: usize = 6;

pub(super) type NodePart = Part<Node<Machine>, Seat>;
pub(super) type Message = Part<Envelope<Machine>, Route>;
pub(super) type Clients = Part<AnyValue, ()>;

/// A part of a state, with the `facts` that steps need of it.
pub(super) struct Part<T, F> {
    pub(super) value: Cached<T>,
    pub(super) facts: F,
    /// A hash of the value and of its place in a state. A state's fingerprint comes from the sum of these.
    pub(super) weight: u64,
    /// Set before a state with this part is searched, if the search uses [symmetry](super::symmetry).
    pub(super) images: OnceLock<Images>,
}

/// The images of a part under each permutation.
pub(super) struct Images {
    pub(super) ids: Box<[Id]>,
    /// The last block is filled with the weight of the part itself.
    pub(super) weights: Box<[[u64; LANES]]>,
}

/// The facts of a node.
pub(super) struct Seat {
    /// A node that is down does not contain its id, so equal nodes at different indexes are different parts.
    pub(super) index: usize,
    pub(super) is_busy: bool,
    /// Whether the node runs, and is not busy.
    pub(super) takes_events: bool,
    /// A hash of the disk, and of whether it is being restored.
    pub(super) disk: u64,
}

/// The facts of a message.
pub(super) struct Route {
    /// The indexes of the sender and of the receiver, if the protocol has these nodes.
    pub(super) from: Option<usize>,
    pub(super) to: Option<usize>,
    pub(super) link: (NodeId, NodeId),
    pub(super) hash: u64,
}

impl<T, F> Numbers<Part<T, F>> {
    /// The [pool](crate::system::pool) gives unequal values different hashes, so values need no comparison here.
    fn part(
        &self,
        place: usize,
        value: &Cached<T>,
        facts: impl FnOnce() -> F,
    ) -> &Entry<Part<T, F>> {
        let weight = mix(fixed_hash(&(place, value.cached_hash())));
        let make = || Part {
            value: value.clone(),
            facts: facts(),
            weight,
            images: OnceLock::new(),
        };
        self.number(weight, |_| true, make)
    }
}

impl Numbered {
    pub(super) fn number_node(
        &self,
        index: usize,
        node: &Cached<Node<Machine>>,
    ) -> &Entry<NodePart> {
        self.nodes.part(2 + index, node, || {
            let is_busy = self.system.protocol().is_node_busy(node);
            Seat {
                index,
                is_busy,
                takes_events: node.up().is_some() && !is_busy,
                disk: mix(fixed_hash(&(node.is_lost(), node.hashed_durable()))),
            }
        })
    }

    pub(super) fn number_message(&self, sent: &Cached<Envelope<Machine>>) -> &Entry<Message> {
        self.messages.part(1, sent, || Route {
            from: node_index(self.system.protocol(), sent.from),
            to: node_index(self.system.protocol(), sent.to),
            link: (sent.from, sent.to),
            hash: sent.cached_hash(),
        })
    }

    pub(super) fn number_clients(&self, clients: &Cached<AnyValue>) -> &Entry<Clients> {
        self.clients.part(0, clients, || ())
    }
}
