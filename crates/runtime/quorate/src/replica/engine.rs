//! A running consensus machine with its protocol erased, so that the rest of a replica is compiled once for all protocols.

use crate::replica::{RoleName, Term};
use crate::{Index, NodeId, StateMachine};
use quorate_driver::{Closed, Handle, TrySubmitError};
use quorate_raft::{Command, Consensus, Payload, Raft, Replicated, Role, Snapshot};
use std::any::Any;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

/// The part of a machine's state that every protocol has. See [`Consensus`].
pub(crate) struct MachineView<'a, S: StateMachine> {
    pub(crate) replicated: &'a Replicated<S>,
    pub(crate) commit: Index,
    pub(crate) last_index: Index,
    pub(crate) snapshot: Option<&'a Snapshot>,
    pub(crate) term: Term,
    pub(crate) is_leader: bool,
    /// A copy of [`Consensus::payload`].
    pub(crate) payload: &'a dyn Fn(Index) -> Option<Payload<S::Command>>,
    /// The last entry that each member has durably acknowledged. Empty unless the machine is a leader of Raft.
    pub(crate) acknowledged: &'a dyn Fn() -> BTreeMap<NodeId, Index>,
}

type Look<S> = Box<dyn FnOnce(MachineView<'_, S>) + Send>;
type Condition<S> = Box<dyn Fn(&S, Index) -> bool + Send>;
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The methods of [`Handle`] that a replica uses.
pub(crate) trait Engine<S: StateMachine>: Send + Sync {
    /// [`Consensus::NAME`].
    fn name(&self) -> &'static str;

    /// Whether the protocol takes reads without a query.
    fn has_read_index(&self) -> bool;

    fn submit(&self, command: Command<S>) -> BoxFuture<'_, Result<(), Closed>>;

    /// See [`Handle::try_submit_in_batch`].
    fn try_submit(&self, command: Command<S>) -> Result<(), TrySubmitError>;

    fn inspect(&self, look: Look<S>) -> BoxFuture<'_, Result<(), Closed>>;

    /// Returns once the machine has applied the entry at `index`.
    fn reach(&self, index: Index) -> BoxFuture<'_, Result<(), Closed>>;

    /// Returns once `condition` holds of the state and the last applied entry, at the end of a turn.
    fn wait_until(&self, condition: Condition<S>) -> BoxFuture<'_, Result<(), Closed>>;

    /// Fires [`Consensus::commit_timer`] early, and clears `is_queued` just before.
    fn announce_commit(&self, is_queued: Arc<AtomicBool>) -> Result<(), TrySubmitError>;

    fn shutdown(&self) -> BoxFuture<'_, ()>;

    fn stopped(&self) -> BoxFuture<'_, ()>;
}

/// A shared [`Engine`].
pub(crate) type EngineHandle<S> = Arc<dyn Engine<S>>;

impl<S: StateMachine> dyn Engine<S> {
    /// See [`Handle::look`].
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(MachineView<'_, S>) -> T + Send + 'static,
    ) -> Result<T, Closed> {
        let (sender, seen) = oneshot::channel();
        // An error means that the caller has gone.
        let look: Look<S> = Box::new(move |machine| drop(sender.send(look(machine))));
        self.inspect(look).await?;
        seen.await.map_err(|_| Closed)
    }
}

fn acknowledged<S: StateMachine>(machine: &dyn Any) -> BTreeMap<NodeId, Index> {
    let mut matched = BTreeMap::new();
    if let Some(Role::Leader(leader)) = machine.downcast_ref::<Raft<S>>().map(Raft::role) {
        // `collect` would compile a sort for each `S`.
        for of in leader.progress().iter() {
            matched.insert(of.member, of.matched);
        }
    }
    matched
}

impl<S: StateMachine, M: Consensus<S>> Engine<S> for Handle<M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn has_read_index(&self) -> bool {
        M::HAS_READ_INDEX
    }

    fn submit(&self, command: Command<S>) -> BoxFuture<'_, Result<(), Closed>> {
        Box::pin(Handle::submit(self, command))
    }

    fn try_submit(&self, command: Command<S>) -> Result<(), TrySubmitError> {
        self.try_submit_in_batch(command)
    }

    fn inspect(&self, look: Look<S>) -> BoxFuture<'_, Result<(), Closed>> {
        Box::pin(Handle::look(self, move |machine: &M| {
            look(MachineView {
                replicated: machine.replicated(),
                commit: machine.commit(),
                last_index: machine.last_index(),
                snapshot: machine.snapshot().map(Arc::as_ref),
                term: machine.term(),
                is_leader: machine.role_name() == RoleName::Leader,
                payload: &|index| machine.payload(index).cloned(),
                acknowledged: &|| acknowledged::<S>(machine),
            });
        }))
    }

    fn reach(&self, index: Index) -> BoxFuture<'_, Result<(), Closed>> {
        Engine::wait_until(self, Box::new(move |_, applied| applied >= index))
    }

    fn wait_until(&self, condition: Condition<S>) -> BoxFuture<'_, Result<(), Closed>> {
        let holds = move |machine: &M| condition(&machine.replicated().state, machine.commit());
        Box::pin(Handle::wait_until(self, holds))
    }

    fn announce_commit(&self, is_queued: Arc<AtomicBool>) -> Result<(), TrySubmitError> {
        self.hasten(move |machine| {
            is_queued.store(false, Ordering::Relaxed);
            machine.commit_timer()
        })
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(Handle::shutdown(self.clone()))
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(Handle::stopped(self))
    }
}
