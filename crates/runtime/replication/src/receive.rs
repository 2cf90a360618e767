//! Applying the batches of other outboxes, once and in order.

use crate::state::OWN;
use crate::{Batch, Outbox, Position};
use bytes::Bytes;
use quorate_machine::{Event, NodeId};
use quorate_outbox::{Command, Message};
use tokio::sync::oneshot;

/// Why a batch is not acknowledged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiveError<E> {
    /// The function that applies items has failed.
    #[error("{0}")]
    Apply(E),
    /// No outbox sends such a batch.
    #[error("the batch is empty, or has an invalid source or position")]
    Invalid,
    /// An earlier batch of the same source is being applied.
    #[error("an earlier batch of this source is still being applied")]
    Busy,
    /// The outbox was closed.
    #[error("the outbox is closed")]
    Closed,
}

/// What to do with a batch that has arrived.
enum Arrival {
    /// Its items after this position are new.
    New(Position),
    /// The batch has already been applied. It is acknowledged once its position is on disk.
    Duplicate(oneshot::Receiver<()>),
    Busy,
}

/// Tells the machine if applying ends without success, also when the future is dropped.
struct Applying<'o>(Option<(&'o Outbox, NodeId)>);

impl Drop for Applying<'_> {
    fn drop(&mut self) {
        if let Some((outbox, source)) = self.0 {
            outbox.step(
                &mut outbox.shared.state.lock(),
                Event::Command(Command::Failed { source }),
            );
        }
    }
}

impl Outbox {
    /// Calls `apply` with the items of `batch` that were not applied before, and returns when the batch may be
    /// acknowledged. `apply` must make their effect durable. After its failure, or a crash, it may get them again.
    ///
    /// # Errors
    ///
    /// See [`ReceiveError`].
    pub async fn receive<F, E>(
        &self,
        mut batch: Batch,
        apply: impl FnOnce(Vec<Bytes>) -> F,
    ) -> Result<(), ReceiveError<E>>
    where
        F: Future<Output = Result<(), E>>,
    {
        let (source, after) = (NodeId(batch.source), batch.after);
        let last = after.checked_add(batch.items.len() as u64);
        let last = last
            .filter(|last| *last > after && source != OWN)
            .ok_or(ReceiveError::Invalid)?;
        let receipt = match self.arrive(source, after, last) {
            Arrival::Busy => return Err(ReceiveError::Busy),
            Arrival::Duplicate(receipt) => receipt,
            Arrival::New(applied) => {
                let mut applying = Applying(Some((self, source)));
                let new = batch.items.split_off((applied - after) as usize);
                apply(new).await.map_err(ReceiveError::Apply)?;
                applying.0 = None;
                let (tell, receipt) = oneshot::channel();
                let mut state = self.shared.state.lock();
                state.pending.receipts.push_back(tell);
                self.step(&mut state, Event::Command(Command::Applied { source }));
                receipt
            }
        };
        receipt.await.map_err(|_| ReceiveError::Closed)
    }

    fn arrive(&self, from: NodeId, after: Position, last: Position) -> Arrival {
        let mut state = self.shared.state.lock();
        let (tell, receipt) = oneshot::channel();
        let is_duplicate = last <= state.machine().state().applied(from);
        if is_duplicate && !state.is_closed {
            state.pending.receipts.push_back(tell);
        }
        let message = Message::Batch { after, last };
        self.step(&mut state, Event::Receive { from, message });
        match state.pending.apply_after.take() {
            Some(applied) => Arrival::New(applied),
            None if is_duplicate => Arrival::Duplicate(receipt),
            None => Arrival::Busy,
        }
    }
}
