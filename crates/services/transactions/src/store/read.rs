//! Reads of the embedded store.
//!
//! A caller learns of a commit before the stores do, but every store has prepared the transaction by then. So a read waits
//! for the transactions that are prepared when it begins and that write its keys. It ignores later ones, which cannot have
//! been reported before it began, so that a busy key does not starve it.

use super::state::Changes;
use super::{Read, Store, StoreError};
use bytes::Bytes;
use fjall::Readable;
use quorate::spans::{CANCELLED, TIMED_OUT, wait_span};
use quorate_commit::TxnId;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;
use tokio::time::timeout;

/// The size at which a page ends.
const PAGE_BYTES: usize = 1 << 20;

type Item = (Bytes, Bytes);
type Range = (Bound<Bytes>, Bound<Bytes>);

/// The keys from `start` to before `end`. An empty `end` means to the last key.
fn range(start: &Bytes, end: &Bytes) -> Range {
    let end = match end.is_empty() {
        true => Bound::Unbounded,
        false => Bound::Excluded(end.max(start).clone()),
    };
    (Bound::Included(start.clone()), end)
}

impl Store {
    /// Reads `key`. The value includes every transaction that was reported as committed before this call.
    ///
    /// # Errors
    ///
    /// [`StoreError::InDoubt`] if a prepared transaction writes the key, and its outcome does not arrive within `max_wait`.
    /// [`StoreError::NotFounded`] if the cluster is not founded within `max_wait`. Other errors mean that the files cannot be read.
    pub async fn read(&self, key: &Bytes, max_wait: Duration) -> Result<Read, StoreError> {
        self.check_cluster(max_wait).await?;
        let mut writers = Vec::from_iter(self.state().writer_of(key));
        self.await_outcomes(&mut writers, max_wait).await;
        let id = writers.first().and_then(|txn| self.state().caller_id(*txn));
        match id.map(|id| (id, key.clone())) {
            Some((id, key)) => Err(StoreError::InDoubt { key, id }),
            None => self.peek(key),
        }
    }

    /// Inspects `key` without waiting. If it is locked, the transaction that locks it may have committed; use
    /// [`Store::read`] for a value that includes every reported commit.
    ///
    /// # Errors
    ///
    /// If the files cannot be read.
    pub fn peek(&self, key: &Bytes) -> Result<Read, StoreError> {
        let state = self.state();
        Ok(Read {
            value: state.get(key).inspect_err(|it| self.0.note_failure(it))?,
            locked_by: state.locked_by(key),
        })
    }

    /// Reads up to `limit` keys from `start` to before `end`, an empty `end` meaning to the last key, and returns whether there
    /// are more. The keys are of one moment, and include every transaction that was reported as committed before this call.
    ///
    /// # Errors
    ///
    /// As [`Store::read`], for any key of the range.
    pub async fn list(
        &self,
        start: &Bytes,
        end: &Bytes,
        limit: usize,
        max_wait: Duration,
    ) -> Result<(Vec<(Bytes, Bytes)>, bool), StoreError> {
        self.check_cluster(max_wait).await?;
        let mut snapshot = self.scan(start, end, max_wait).await;
        snapshot
            .doubt
            .take()
            .map_or_else(|| snapshot.page(limit), Err)
    }

    async fn check_cluster(&self, max_wait: Duration) -> Result<(), StoreError> {
        match timeout(max_wait, self.0.transport.wait_to_serve()).await {
            Ok(true) => Ok(()),
            _ => Err(StoreError::NotFounded),
        }
    }

    /// The keys from `start` to before `end`, as this member has applied them now.
    pub(crate) fn snapshot(&self, start: &Bytes, end: &Bytes) -> Snapshot {
        let (state, range) = (self.state(), range(start, end));
        let older = state.leaving.range(range.clone());
        let changes = older.chain(state.recent.range(range.clone()));
        let changes = changes.map(|(key, value)| (key.clone(), value.clone()));
        Snapshot {
            store: self.clone(),
            changes: changes.collect(),
            // A keyspace's own range would see later checkpoints. There are none once the participant has ended.
            files: match self.0.db.upgrade() {
                Some(db) => db.snapshot().range(&state.files, range),
                None => state.files.range(range),
            },
            next_in_files: None,
            doubt: None,
        }
    }

    /// A snapshot that includes every transaction that was reported as committed before this call. It omits the keys that are
    /// still in doubt after `max_wait`.
    pub(crate) async fn scan(&self, start: &Bytes, end: &Bytes, max_wait: Duration) -> Snapshot {
        let range = range(start, end);
        let is_read = |key: &Bytes| range.contains(key);
        let mut writers = self.state().writers_of(range.clone());
        self.await_outcomes(&mut writers, max_wait).await;
        // A writer that ends after this lookup only makes the snapshot fail needlessly.
        let in_doubt = self.state().written_by(&writers);
        let mut snapshot = self.snapshot(start, end);
        for (key, id) in in_doubt.into_iter().filter(|(key, _)| is_read(key)) {
            snapshot.changes.insert(key.clone(), None);
            let doubt = StoreError::InDoubt { key, id };
            snapshot.doubt.get_or_insert(doubt);
        }
        snapshot
    }

    /// Removes each of `writers` when its outcome has been applied, until none is left or `max_wait` has passed.
    async fn await_outcomes(&self, writers: &mut Vec<TxnId>, max_wait: Duration) {
        if writers.is_empty() {
            return;
        }
        let mut span = wait_span!("wait for lock");
        span.failure = Some(CANCELLED);
        let applied = timeout(max_wait, async {
            loop {
                let unlocked = self.0.unlocked.notified();
                writers.retain(|txn| self.state().prepared.contains_key(txn));
                if writers.is_empty() {
                    break;
                }
                unlocked.await;
            }
        });
        span.failure = applied.await.is_err().then_some(TIMED_OUT);
    }
}

/// A range of keys at one moment.
pub(crate) struct Snapshot {
    store: Store,
    /// The changes that hide the contents of the files.
    changes: Changes,
    files: fjall::Iter,
    next_in_files: Option<Item>,
    /// The error about the first key that was omitted.
    pub(crate) doubt: Option<StoreError>,
}

impl Snapshot {
    /// Takes the next items, at most `limit`, and returns whether there are more.
    pub(crate) fn page(&mut self, limit: usize) -> Result<(Vec<Item>, bool), StoreError> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while let Some((key, value)) = self.take_first()? {
            let Some(value) = value else { continue };
            if items.len() >= limit || bytes > PAGE_BYTES {
                self.changes.insert(key, Some(value));
                return Ok((items, true));
            }
            bytes += key.len() + value.len();
            items.push((key, value));
        }
        Ok((items, false))
    }

    /// Takes the lowest key, with its value unless it was deleted.
    fn take_first(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, StoreError> {
        if self.next_in_files.is_none()
            && let Some(item) = self.files.next()
        {
            let item = item.into_inner();
            let (key, value) = item.inspect_err(|it| self.store.0.note_failure(it))?;
            let copy = Bytes::copy_from_slice;
            self.next_in_files = Some((copy(&key), copy(&value)));
        }
        let changed = self.changes.keys().next();
        let is_reached = |(key, _): &mut Item| changed.is_none_or(|changed| *key <= *changed);
        Ok(match self.next_in_files.take_if(is_reached) {
            Some((key, value)) if changed != Some(&key) => Some((key, Some(value))),
            _ => self.changes.pop_first(),
        })
    }
}
