//! The points at which an observer and its member serve a [store](crate::stored).

use super::format::{Reply, Request};
use super::{Observer, ObserverStatus, Shared};
use crate::{Bytes, Index, Malformed, NodeId, StateMachine};
use quorate_replicated::Output;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The properties of a member's store that accompany each answer to a pull.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(in crate::replica) struct StoreFacts {
    #[prost(fixed64, tag = "1")]
    pub(in crate::replica) cluster: u64,
    /// Identifies the backup that the group has begun with.
    #[prost(uint64, tag = "2")]
    pub(in crate::replica) origin: u64,
    /// The last command that the members have rejected, or 0. The log still has it.
    #[prost(uint64, tag = "3")]
    pub(in crate::replica) rejected: u64,
}

/// The store of a member that serves observers.
pub(in crate::replica) trait ObservedStore: Send + Sync {
    /// The last entry that an observer may get. Waits for up to `wait` for one beyond `after`.
    fn settled(&self, after: Index, wait: Duration) -> BoxFuture<'_, Index>;

    /// Call it after [`ObservedStore::settled`]. The error is the reason why the member cannot serve.
    fn facts(&self) -> Result<StoreFacts, String>;

    /// Answers a question about an image.
    fn transfer(&self, question: Bytes) -> BoxFuture<'_, Result<Bytes, Malformed>>;
}

/// The store of an observer.
pub(in crate::replica) trait KeptStore<S: StateMachine>: Send + Sync {
    /// Whether the store takes the entries of a member with these facts.
    fn accepts(&self, facts: StoreFacts) -> bool;

    fn observe(&self, output: &Output<S>);

    /// Whether the observer may pull more entries.
    fn has_room(&self) -> bool;
}

/// An observer's way to ask for images. It does not keep the observer running.
pub(in crate::replica) struct Transfers<S: StateMachine> {
    shared: Arc<Shared<S>>,
    status: watch::Receiver<ObserverStatus>,
    timeout: Duration,
    task: AbortHandle,
}

impl<S: StateMachine> Observer<S> {
    pub(in crate::replica) fn transfers(&self) -> Transfers<S> {
        Transfers {
            shared: self.0.shared.clone(),
            status: self.0.status.clone(),
            timeout: self.0.source_timeout,
            task: self.0.task.clone(),
        }
    }
}

impl<S: StateMachine> Transfers<S> {
    /// The member that the observer follows, and all members.
    pub(in crate::replica) fn members(&self) -> (NodeId, Vec<NodeId>) {
        (self.status.borrow().source, self.shared.client.members())
    }

    pub(in crate::replica) async fn call(
        &self,
        to: NodeId,
        question: Bytes,
    ) -> Result<Bytes, String> {
        let request = Request::Transfer(question).into_bytes();
        let reply = timeout(self.timeout, self.shared.client.call(to, request, false)).await;
        let reply = reply.map_err(|_| "it does not answer")?;
        match self
            .shared
            .receive(reply.map_err(|error| format!("it {error}"))?)
        {
            Ok((Reply::Transfer(reply), _)) => Ok(reply),
            Ok((Reply::Unavailable(why), _)) => Err(why),
            _ => Err("its reply is invalid".to_owned()),
        }
    }

    pub(in crate::replica) fn stop_observer(&self) {
        self.task.abort();
    }
}
