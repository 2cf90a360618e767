//! Log compaction: a short list of records that produces the same ledger as the whole log.
//!
//! The order of the records determines the order of delivery, so a compaction is written in one step, with no other
//! record in between. That step is usually small, because stable and consumed messages are discarded. If a member has
//! to keep many messages, a compaction gains little, because they make up most of its log.

use crate::{Batch, Clock, Ledger, Payload, Record};
use quorate_machine::NodeId;
use std::sync::Arc;

/// The payload size at which a compaction begins a new record. The last batch of a record may take it beyond this size.
const RECORD_BYTES: usize = 1 << 20;

impl<P: Payload> Ledger<P> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact). Returns all records, or only those after `last` for
    /// a peer that has fetched a part of them. If `last` is no longer one of the records, the peer receives all of them
    /// again.
    pub(crate) fn compacted_after(&self, last: Option<&Record<P>>) -> Vec<Record<P>> {
        if last.is_some_and(|last| last.batches.is_empty() && last.causes.is_empty()) {
            // Only the final record has neither batches nor causes.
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
            // A restored member has a position before it has any message.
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
        // Applying the records delivers the consumed batches again. The first record lowers the position by their
        // number of messages, so that the unconsumed batches get their old positions.
        let again = consumed.iter().map(|batch| batch.payloads.len() as u64);
        let again: u64 = again.sum();
        let forgotten = self.discarded();
        let mut records = vec![Record {
            causes: senders
                .iter()
                .map(|one| (*one, self.causes_before(*one)))
                .collect(),
            lost: self.lost().clone(),
            ..Record::without_batches(&forgotten, self.consumed().saturating_sub(again))
        }];
        // The order of the batches reproduces the delivery order of the unconsumed ones. The order among the consumed
        // batches does not matter, because the application never sees them again.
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
            bytes += batch.size_bytes();
            if let Some(record) = records.last_mut() {
                record.batches.push(batch.clone());
            }
        }
        records.push(Record::without_batches(self.stable(), self.consumed()));
        records
    }

    /// Returns the accumulated causes of the batches of `sender`, up to its first unconsumed batch.
    fn causes_before(&self, sender: NodeId) -> Clock {
        let mut unconsumed = self.unconsumed();
        let first = unconsumed.find(|delivery| delivery.batch.sender == sender);
        let Some(first) = first else {
            return self.causes(sender);
        };
        // This clock includes the causes of the unconsumed batch itself. That is harmless, because its delivery adds
        // them anyway.
        let mut causes = first.clock.clone();
        causes.set(sender, 0);
        causes
    }
}
