//! Log compaction: records that produce the same state as all before them.
//!
//! Deliveries follow from the order of the records, so these are one step: no other record may stand between them. What is
//! kept must be little, therefore. Usually it is, as every member has the rest; as long as it is not, the log is not much more
//! than what is kept.

use crate::{Batch, Clock, Ledger, Payload, Record};
use quorate_machine::NodeId;
use std::sync::Arc;

/// One record has so many of them, to which its last batch may add.
const RECORD_BYTES: usize = 1 << 20;

impl<P: Payload> Ledger<P> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact): all at once, or what follows on `last`, for another member that has got
    /// only a part. If that record is not there any more, it gets all once again.
    pub(crate) fn compacted_after(&self, last: Option<&Record<P>>) -> Vec<Record<P>> {
        if last.is_some_and(|last| last.batches.is_empty() && last.causes.is_empty()) {
            return Vec::new(); // as the last of them is
        }
        let mut records = self.compact();
        let known = records.iter().position(|record| Some(record) == last);
        records.drain(..known.map_or(0, |at| at + 1));
        records
    }

    /// All of them; none if there is nothing.
    fn compact(&self) -> Vec<Record<P>> {
        let senders: Vec<NodeId> = self.received().iter().map(|(sender, _)| sender).collect();
        if senders.is_empty() {
            // A restored member has a position before it has any message.
            let position = Some(self.position()).filter(|position| *position > 0);
            return Vec::from_iter(position.map(|position| Record::about(self.stable(), position)));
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
        // They will be delivered once more, up to where they were.
        let again = consumed.iter().map(|batch| batch.payloads.len() as u64);
        let again: u64 = again.sum();
        let forgotten = self.forgotten();
        let mut records = vec![Record {
            causes: senders
                .iter()
                .map(|one| (*one, self.causes_before(*one)))
                .collect(),
            lost: self.lost().clone(),
            ..Record::about(&forgotten, self.consumed().saturating_sub(again))
        }];
        // Delivered in this order, whatever the order was among those that nobody will ask for again.
        let delivered = self.unconsumed().map(|delivery| &delivery.batch);
        let mut bytes = RECORD_BYTES;
        for batch in consumed
            .into_iter()
            .chain(delivered)
            .chain(kept().filter(is_pending))
        {
            if bytes >= RECORD_BYTES {
                bytes = 0;
                records.push(Record::about(&forgotten, 0));
            }
            bytes += batch.size_bytes();
            if let Some(record) = records.last_mut() {
                record.batches.push(batch.clone());
            }
        }
        records.push(Record::about(self.stable(), self.consumed()));
        records
    }

    /// The causes that the messages of `sender` had before the first one that is not consumed.
    fn causes_before(&self, sender: NodeId) -> Clock {
        let mut unconsumed = self.unconsumed();
        let first = unconsumed.find(|delivery| delivery.batch.sender == sender);
        let Some(first) = first else {
            return self.causes(sender);
        };
        // With those of its own, which it adds anyway.
        let mut causes = first.clock.clone();
        causes.set(sender, 0);
        causes
    }
}
