//! A cache of the latest turns of nodes, for the engines that keep whole states: liveness, the explorers and replay.
//!
//! States that are searched one after the other differ in one node, so the others take the same turns again. A machine is
//! deterministic: the same node, action and clients give the same result.

use crate::hash::fixed_hash;
use crate::system::state::Node;
use crate::system::step::TurnOutcome;
use crate::{Action, Cached, Protocol};
use std::sync::{Arc, Mutex, PoisonError};

/// Under three megabytes when all are in use.
const SLOTS: usize = 1 << 14;

type Slot<P> = Mutex<Option<Arc<TurnOutcome<P>>>>;

/// Turns by their hashes; a new one replaces the one in its slot.
pub(crate) struct Recent<P: Protocol>(Vec<Slot<P>>);

impl<P: Protocol> Recent<P> {
    pub(crate) fn new() -> Self {
        Recent((0..SLOTS).map(|_| Mutex::new(None)).collect())
    }

    /// The cached turn, or else the result of `compute`.
    pub(crate) fn get_or_compute(
        &self,
        node: &Cached<Node<P::Machine>>,
        clients: &Cached<P::Clients>,
        action: &Action<P::Machine>,
        compute: impl FnOnce() -> Option<TurnOutcome<P>>,
    ) -> Option<Arc<TurnOutcome<P>>> {
        if !action.is_local() {
            return compute().map(Arc::new);
        }
        let slot = &self.0[fixed_hash(&(node, clients, action)) as usize % SLOTS];
        let lock = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = &*lock()
            && outcome.before.0.is(node)
            && outcome.before.1.is(clients)
            && outcome.action == *action
        {
            return Some(outcome.clone());
        }
        let outcome = Arc::new(compute()?);
        *lock() = Some(outcome.clone());
        Some(outcome)
    }
}
