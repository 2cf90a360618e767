//! Log compaction: a short list of records that produces the same ledger as the whole log.
//!
//! All records of a compaction are written in one step, because another record between them could change the order of
//! delivery. A compacted log is usually small, because it omits the messages that are both stable and consumed.
//! Compaction saves little space while the member still has to keep most of the messages in its log.

use crate::{Batch, Clock, Ledger, Payload, Record};
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A compaction begins a new record once the batches in the current one have reached this size. Batches are not split,
/// so a record can be larger. `quorate-views` needs two records to fit into one message.
const RECORD_BYTES: usize = 1 << 20;

/// Upper bounds for the encoding of a batch's fixed fields, of one entry of its clock, and of the length of one payload.
const HEADER_BYTES: usize = 64;
const CLOCK_ENTRY_BYTES: usize = 15;
const LENGTH_BYTES: usize = 5;

/// An upper bound for the size of `batch` in a record, if [`Payload::size_bytes`] is one for each payload.
fn stored_bytes<P: Payload>(batch: &Batch<P>) -> usize {
    let clock = batch.after.iter().count() * CLOCK_ENTRY_BYTES;
    let overhead = HEADER_BYTES + clock + batch.payloads.len() * LENGTH_BYTES;
    batch.size_bytes().saturating_add(overhead)
}

impl<P: Payload> Ledger<P> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact). Returns the records of a compacted log.
    ///
    /// To continue a compaction, pass the last record returned so far as `last`. The result then has only the records
    /// after `last`. If a change to the ledger has removed `last` from the compacted log, the result has all records.
    pub(crate) fn compacted_after(&self, last: Option<&Record<P>>) -> Vec<Record<P>> {
        if last.is_some_and(|last| last.batches.is_empty() && last.causes.is_empty()) {
            // Only the final record of a compaction has neither batches nor causes. So `last` is the final record, and
            // none remain.
            return Vec::new();
        }
        let mut records = self.compact();
        let known = records.iter().position(|record| Some(record) == last);
        records.drain(..known.map_or(0, |at| at + 1));
        records
    }

    /// Returns all records of a compaction. An empty ledger needs none.
    fn compact(&self) -> Vec<Record<P>> {
        let senders: Vec<NodeId> = self.received().iter().map(|(sender, _)| sender).collect();
        if senders.is_empty() {
            // Keep the delivery position: after a restore, it can be nonzero without any messages.
            let position = Some(self.position()).filter(|position| *position > 0);
            return Vec::from_iter(
                position.map(|position| Record::without_batches(self.stable(), position)),
            );
        }
        let kept = || senders.iter().flat_map(|one| self.kept_after(*one, 0));
        let is_consumed = |batch: &&Arc<Batch<P>>| {
            let consumed = self.consumed_of_each().get(batch.sender);
            batch.first <= consumed
        };
        let is_pending = |batch: &&Arc<Batch<P>>| {
            let delivered = self.delivered().get(batch.sender);
            batch.first > delivered
        };
        let consumed: Vec<_> = kept().filter(is_consumed).collect();
        // Keep the original positions of the unconsumed batches. The compacted log still has `again` messages that are
        // consumed but not yet stable, and replaying them advances the delivery position. To compensate, the first record
        // sets the position to the last consumed position minus `again`.
        let again = consumed.iter().map(|batch| batch.payloads.len() as u64);
        let again: u64 = again.sum();
        let (mut forgotten, mut skips) = self.skips();
        let mut records = vec![Record {
            causes: (self.discarded_causes().chain(self.returns().entries())).collect(),
            lost: self.lost().clone(),
            ..Record::without_batches(&forgotten, self.consumed().saturating_sub(again))
        }];
        // Write the consumed batches, then the unconsumed ones in their delivery order, and then the pending ones. The
        // order among the consumed batches does not matter, because the application never sees them again.
        let delivered = self.unconsumed().map(|delivery| &delivery.batch);
        let mut bytes = RECORD_BYTES;
        for batch in consumed
            .into_iter()
            .chain(delivered)
            .chain(kept().filter(is_pending))
        {
            if bytes >= RECORD_BYTES {
                bytes = 0;
                records.push(Record::without_batches(&forgotten, 0));
            }
            bytes = bytes.saturating_add(stored_bytes(batch));
            if let Some(record) = records.last_mut() {
                record.batches.push(batch.clone());
                if let Some(count) = skips.remove(&(batch.sender, batch.first)) {
                    // A record skips messages after it has applied its batches, so it must end here.
                    forgotten.set(batch.sender, count);
                    (record.floor, bytes) = (forgotten.clone(), RECORD_BYTES);
                }
            }
        }
        records.push(Record::without_batches(self.stable(), self.consumed()));
        records
    }

    /// Returns the messages that a compacted log skips at its start, and the count to which it skips after certain batches.
    ///
    /// A restore copies from one peer after another, so it can deliver a batch and then skip later messages of the same
    /// sender. That batch is no longer kept, but a restart must deliver it again until it is consumed.
    fn skips(&self) -> (Clock, BTreeMap<(NodeId, u64), u64>) {
        let (mut start, mut later) = (self.discarded(), BTreeMap::new());
        let batches = Vec::from_iter(self.unconsumed().map(|delivery| &delivery.batch));
        for batch in batches.into_iter().rev() {
            let count = start.get(batch.sender);
            if batch.first <= count {
                if batch.last() != Some(count) {
                    later.insert((batch.sender, batch.first), count);
                }
                start.set(batch.sender, batch.first.saturating_sub(1));
            }
        }
        (start, later)
    }
}
