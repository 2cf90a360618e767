//! The state of a simulated run, with the times at which its parts have changed.
//!
//! Many events change nothing, and most change only one node. A function of the state is called again only if a part
//! that it has [read](quorate_model::reads) has changed.

use quorate_model::reads::{Reads, track};
use quorate_model::{Cached, Envelope, Node, Protocol, State};
use std::ops::Deref;

/// A state that counts its changes.
pub(super) struct Tracked<P: Protocol> {
    state: State<P>,
    changes: u64,
    /// Each part with the number of its latest change.
    changed: [(Reads, u64); 4],
}

/// The latest call of one function of the state.
#[derive(Clone, Copy)]
pub(super) struct Call {
    reads: Reads,
    /// The number of changes before the call.
    changes: u64,
}

impl Call {
    /// The value for a function that has not been called yet.
    pub(super) const NEVER: Call = Call {
        reads: Reads::ALL,
        changes: 0,
    };

    pub(super) fn has_read(&self, part: Reads) -> bool {
        self.reads != Reads::ALL && self.reads.overlaps(part)
    }
}

impl<P: Protocol> Deref for Tracked<P> {
    type Target = State<P>;

    fn deref(&self) -> &State<P> {
        &self.state
    }
}

impl<P: Protocol> Tracked<P> {
    pub(super) fn new(state: State<P>) -> Self {
        Tracked {
            state,
            changes: 1,
            changed: [Reads::NODES, Reads::DISKS, Reads::NETWORK, Reads::CLIENTS]
                .map(|part| (part, 1)),
        }
    }

    /// Calls `function`, unless it would do the same as in its `latest` call.
    pub(super) fn call<R>(
        &self,
        latest: &mut Call,
        function: impl FnOnce(&State<P>) -> R,
    ) -> Option<R> {
        let is_news =
            |(part, at): &(Reads, u64)| *at > latest.changes && latest.reads.overlaps(*part);
        if !self.changed.iter().any(is_news) {
            return None;
        }
        let (result, reads) = track(|| function(&self.state));
        // A function that seems to read nothing must have another source.
        latest.reads = if reads == Reads::NONE {
            Reads::ALL
        } else {
            reads
        };
        latest.changes = self.changes;
        Some(result)
    }

    fn change(&mut self, parts: Reads) -> &mut State<P> {
        self.changes += 1;
        for (part, at) in &mut self.changed {
            if part.overlaps(parts) {
                *at = self.changes;
            }
        }
        &mut self.state
    }

    pub(super) fn set_node(&mut self, place: usize, node: Node<P::Machine>) {
        self.change(Reads::NODES | Reads::DISKS)
            .set_node(place, node);
    }

    /// [`Tracked::set_node`] for a node whose disk is unchanged.
    pub(super) fn set_memory(&mut self, place: usize, node: Node<P::Machine>) {
        self.change(Reads::NODES).set_node(place, node);
    }

    pub(super) fn note_crash(&mut self) {
        self.change(Reads::NODES).note_crash();
    }

    pub(super) fn set_clients(&mut self, clients: P::Clients) {
        self.change(Reads::CLIENTS).set_clients(clients);
    }

    pub(super) fn clients_mut(&mut self) -> &mut P::Clients {
        self.change(Reads::CLIENTS).clients_mut()
    }

    pub(super) fn network_mut(&mut self) -> &mut Vec<Cached<Envelope<P::Machine>>> {
        self.change(Reads::NETWORK).network_mut()
    }
}
