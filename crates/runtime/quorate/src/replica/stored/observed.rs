//! The member's side of an [observer with a store](super::StoredObserver).

use super::messages::{Envelope, Reply};
use super::{Store, StoredReplica};
use crate::replica::ObserverAccess;
use crate::replica::observer::{ObservedStore, StoreFacts};
use crate::{Bytes, Index, Malformed};
use prost::Message;
use quorate_stored::origin::Origin;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

impl<S: Store> StoredReplica<S> {
    /// Lets [observers](super::StoredObserver) follow this replica, and fetch its images, through the node's peer port. Call
    /// it on every member. A later call replaces `access`.
    pub fn allow_observers(&self, access: ObserverAccess) {
        let store = Arc::new(self.clone());
        self.log().serve_observers(access, Some(store));
    }
}

impl<S: Store> ObservedStore for StoredReplica<S> {
    /// A command that this store has not passed may still be rejected, so an observer does not get it yet.
    fn settled(
        &self,
        after: Index,
        wait: Duration,
    ) -> Pin<Box<dyn Future<Output = Index> + Send + '_>> {
        Box::pin(async move {
            let (committed, progress) = (self.log().status().applied, &self.0.copy.progress);
            let Ok(last) = self.last_command().await else {
                return Index(0);
            };
            // After the timeout the observer gets nothing, and asks again.
            let _ = timeout(wait, progress.reach(last.min(after.next()))).await;
            let applied = progress.applied().unwrap_or_default();
            if applied >= last { committed } else { applied }
        })
    }

    fn facts(&self) -> Result<StoreFacts, String> {
        self.check_store().map_err(|why| why.to_string())?;
        let progress = &self.0.copy.progress;
        match (self.node().cluster_id(), progress.origin()) {
            (Some(cluster), Origin::Agreed(origin)) => Ok(StoreFacts {
                cluster,
                origin,
                rejected: progress.inspect(|state| state.rejection.last_rejected()).0,
            }),
            _ => Err("its group has not begun yet".to_owned()),
        }
    }

    fn transfer(
        &self,
        question: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, Malformed>> + Send + '_>> {
        Box::pin(async move {
            let asked =
                Envelope::decode(question).map_err(|why| Malformed::new(why.to_string()))?;
            let question = asked
                .question
                .ok_or_else(|| Malformed::new("unknown question about an image"))?;
            let (sender, replied) = oneshot::channel();
            // A full or closed channel drops the sender.
            let _ = self.0.observers.try_send((asked.number, question, sender));
            let busy = |_| Some(Reply::Unavailable("it is busy, or has stopped".to_owned()));
            let envelope = Envelope {
                number: asked.number,
                question: None,
                reply: replied.await.unwrap_or_else(busy),
            };
            Ok(envelope.encode_to_vec().into())
        })
    }
}
