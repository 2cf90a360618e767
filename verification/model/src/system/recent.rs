//! A cache of the latest turns of nodes, for the engines that keep whole states: liveness, the explorers and replay.
//!
//! States that are searched one after the other differ in one node, so the others take the same turns again. A machine is
//! deterministic: the same node, action and clients give the same result.

use crate::hash::fixed_hash;
use crate::system::state::Node;
use crate::system::step::Played;
use crate::{Action, Cached, Protocol};
use std::sync::{Arc, Mutex, PoisonError};

/// Under three megabytes when all are in use.
const SLOTS: usize = 1 << 14;

type Slot<P> = Mutex<Option<Arc<Played<P>>>>;

/// Turns by their hashes; a new one replaces the one in its slot.
pub(crate) struct Recent<P: Protocol>(Vec<Slot<P>>);

impl<P: Protocol> Recent<P> {
    pub(crate) fn new() -> Self {
        Recent((0..SLOTS).map(|_| Mutex::new(None)).collect())
    }

    /// The cached turn, or the one that `play` makes.
    pub(crate) fn get_or_play(
        &self,
        node: &Cached<Node<P::Machine>>,
        clients: &Cached<P::Clients>,
        action: &Action<P::Machine>,
        play: impl FnOnce() -> Option<Played<P>>,
    ) -> Option<Arc<Played<P>>> {
        if !action.is_local() {
            return play().map(Arc::new);
        }
        let slot = &self.0[fixed_hash(&(node, clients, action)) as usize % SLOTS];
        let lock = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(played) = &*lock()
            && played.before.0.is(node)
            && played.before.1.is(clients)
            && played.action == *action
        {
            return Some(played.clone());
        }
        let played = Arc::new(play()?);
        *lock() = Some(played.clone());
        Some(played)
    }
}
