//! The handle through which the collector writes a ledger that its node owns.

use crate::engine::{Attachment, Engine, OwnRevisions};
use bytes::Bytes;
use quorate_ledger::{Kind, LedgerId, Phase};
use quorate_trace_store::{Fragment, Prepared, encode_fragments};
use std::sync::{Arc, Weak};
use tokio::sync::{Semaphore, oneshot, watch};

/// Entries of revisions that some holder has yet to store. A holder keeps them in memory.
const UNSTORED_MAX: usize = 4;

/// The ledger is closed. Its successors take over what it has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ledger is closed")]
#[non_exhaustive]
pub struct Closed;

/// A ledger that this node owns.
pub struct Writer {
    ledger: LedgerId,
    engine: Weak<Engine>,
    /// `None` once the ledger is closed.
    phase: watch::Sender<Option<Phase>>,
    unstored: Arc<Semaphore>,
}

impl Writer {
    pub(crate) fn new(ledger: LedgerId, engine: Weak<Engine>) -> Self {
        Writer {
            ledger,
            engine,
            phase: watch::Sender::new(Some(Phase::Adopting)),
            unstored: Arc::new(Semaphore::new(UNSTORED_MAX)),
        }
    }

    /// The number of the ledger.
    pub fn ledger(&self) -> LedgerId {
        self.ledger
    }

    /// The phase of the ledger; `None` once it is closed.
    pub fn phase(&self) -> Option<Phase> {
        *self.phase.borrow()
    }

    /// Appends an OTLP message of spans, and returns its number among those of this ledger, from 1. Never waits.
    ///
    /// `committed` runs when all holders have the spans on disk, and must not block. It is dropped if the ledger is
    /// closed first.
    ///
    /// # Errors
    ///
    /// If the ledger is closed.
    pub fn append(&self, spans: Bytes, committed: Box<dyn FnOnce() + Send>) -> Result<u64, Closed> {
        let attachment = Attachment {
            bytes: spans,
            committed: Some(committed),
            ..Attachment::default()
        };
        self.engine()?.append(self.ledger, Kind::Spans, attachment)
    }

    /// Reports that the spans of the messages up to this number are sealed, or committed again in later messages.
    pub fn settle(&self, number: u64) {
        if let Ok(engine) = self.engine() {
            engine.settle(self.ledger, number);
        }
    }

    /// Replicates sealed revisions. Returns when they are committed, and this node has exported and stored them.
    ///
    /// # Errors
    ///
    /// If the ledger is closed first, or is still in the phase [`Phase::Adopting`].
    pub async fn seal(&self, fragments: Arc<[Fragment]>) -> Result<(), Closed> {
        self.seal_prepared(Prepared::new(fragments)).await
    }

    /// Like [`Writer::seal`], with the results of work that this node's store would otherwise repeat.
    #[doc(hidden)]
    pub async fn seal_prepared(&self, mut prepared: Prepared) -> Result<(), Closed> {
        // The store repeats a compression that fails here, and reports the error.
        let packed = prepared.pack();
        let entry = packed.unwrap_or_else(|_| encode_fragments(prepared.fragments()));
        let stored = self.append_revisions(Kind::Sealed, prepared, entry).await?;
        stored.await.map_err(|_| Closed)
    }

    /// Appends revisions, encoded as `entry`, once the holders have room for them. The receiver is notified when
    /// this node has stored them.
    pub(crate) async fn append_revisions(
        &self,
        kind: Kind,
        prepared: Prepared,
        entry: Bytes,
    ) -> Result<oneshot::Receiver<()>, Closed> {
        let permit = Arc::clone(&self.unstored).acquire_owned().await;
        let (stored, is_stored) = oneshot::channel();
        let attachment = Attachment {
            permit: Some(permit.map_err(|_| Closed)?),
            bytes: entry,
            own: Some(OwnRevisions { prepared, stored }),
            committed: None,
        };
        self.engine()?.append(self.ledger, kind, attachment)?;
        Ok(is_stored)
    }

    /// Returns once the ledger is closed.
    pub(crate) async fn closed(&self) {
        // `self` has the sender, so there is no error.
        let _ = self.phase.subscribe().wait_for(Option::is_none).await;
    }

    /// Waits until the ledger is past `phase`, and returns its new phase.
    pub(crate) async fn left(&self, phase: Phase) -> Option<Phase> {
        let mut phases = self.phase.subscribe();
        let next = phases
            .wait_for(|now| now.is_none_or(|now| now > phase))
            .await;
        *next.ok()?
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_replace(Some(phase));
    }

    pub(crate) fn close(&self) {
        self.phase.send_replace(None);
        self.unstored.close();
    }

    fn engine(&self) -> Result<Arc<Engine>, Closed> {
        self.engine.upgrade().ok_or(Closed)
    }
}
