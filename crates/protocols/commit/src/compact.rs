//! Log compaction: records that rebuild the durable state, one transaction at a time.
//!
//! The machine continues to run during a compaction. Open transactions are written before ended ones, so the compaction
//! cannot miss a transaction that ends in the meantime. If the node forgets a transaction before the compaction reaches
//! it, the compaction writes no record for it.

use crate::{Commit, Mode, Phase, Record, Stage, TxnId, Work};
use quorate_machine::NodeId;
use std::ops::Bound;

/// The parts of the state, in the order in which a compaction writes them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The coordinator's epoch and latest forgotten transaction, and the participant's marks (`Durable::latest`).
    Marks,
    /// The open transactions that have a `Committed` record.
    Committed,
    Ended,
    Votes,
    Consensus,
}

const PARTS: [Part; 5] = [
    Part::Marks,
    Part::Committed,
    Part::Ended,
    Part::Votes,
    Part::Consensus,
];

impl<W: Work> Commit<W> {
    /// Returns the next records of a log compaction, given the `last` record that the compaction has written. See
    /// [`Machine::compact`](quorate_machine::Machine::compact).
    pub(crate) fn compacted_after(&self, last: Option<&Record>) -> Vec<Record> {
        let (part, txn) = match last {
            None => (Part::Marks, None),
            Some(Record::Committed { txn, .. }) => (Part::Committed, Some(txn)),
            Some(Record::Ended { txn, forgets: None }) => (Part::Ended, Some(txn)),
            Some(Record::Voted { txn, .. } | Record::Decided { txn, .. }) => {
                (Part::Votes, Some(txn))
            }
            Some(Record::Consensus(_)) => (Part::Consensus, None),
            // Continue with `Part::Committed`. Any other record belongs to `Part::Marks`, and the previous call has
            // returned all records of that part.
            Some(_) => (Part::Committed, None),
        };
        let parts = PARTS.iter().filter(|one| **one >= part);
        let records = parts.map(|one| {
            let txn = txn.filter(|_| *one == part);
            let after = txn.map_or(Bound::Unbounded, |txn| Bound::Excluded(*txn));
            match one {
                Part::Marks => self.marks(),
                Part::Committed => self.next_committed(after),
                Part::Ended => self.next_ended(after),
                Part::Votes => self.next_vote(after),
                Part::Consensus => self.next_consensus(last),
            }
        });
        let mut records = records.filter(|records| !records.is_empty());
        records.next().unwrap_or_default()
    }

    fn marks(&self) -> Vec<Record> {
        let epoch = Some(self.coordinator().epoch()).filter(|epoch| *epoch > 0);
        let forgotten = self.coordinator().forgotten();
        let forgotten = forgotten.map(|txn| Record::Ended {
            txn,
            forgets: Some(txn),
        });
        let latest = self.participant().latest().values();
        let records = epoch.map(Record::Epoch).into_iter().chain(forgotten);
        records
            .chain(latest.copied().map(Record::Refused))
            .collect()
    }

    fn next_committed(&self, after: Bound<TxnId>) -> Vec<Record> {
        let mut open = self.coordinator().open_after(after);
        let committed = open.find(|(_, open)| !matches!(open.stage, Stage::Voting(_)));
        let record = committed.map(|(txn, open)| Record::Committed {
            txn,
            mode: open.mode,
            request: open.request,
            participants: open.participants.clone(),
        });
        record.into_iter().collect()
    }

    fn next_ended(&self, after: Bound<TxnId>) -> Vec<Record> {
        let mut ended = self.coordinator().ended().range((after, Bound::Unbounded));
        let Some((&txn, &request)) = ended.next() else {
            return Vec::new();
        };
        // A `Committed` record needs a mode and participants, but the coordinator keeps only the request id of an ended
        // transaction. So use placeholders for both.
        let committed = Record::Committed {
            txn,
            mode: Mode::Blocking,
            request,
            participants: Vec::new(),
        };
        let forgets = None;
        vec![committed, Record::Ended { txn, forgets }]
    }

    fn next_vote(&self, after: Bound<TxnId>) -> Vec<Record> {
        let mut joined = self.participant().joined_after(after);
        let voted = joined.find(|(_, part)| part.phase != Phase::Preparing);
        let Some((txn, part)) = voted else {
            return Vec::new();
        };
        let mut records = vec![Record::Voted {
            txn,
            mode: part.mode,
            participants: part.participants.clone(),
        }];
        if let Phase::Decided { decision, .. } = part.phase {
            records.push(Record::Decided { txn, decision });
        }
        records
    }

    fn next_consensus(&self, last: Option<&Record>) -> Vec<Record> {
        let last = match last {
            Some(Record::Consensus(last)) => Some(last),
            _ => None,
        };
        let first = last.map_or(NodeId(0), |last| last.key().coordinator);
        let mut parts = self
            .consensus()
            .filter(|(coordinator, _)| *coordinator >= first);
        let records = parts.find_map(|(coordinator, part)| {
            let last = last.filter(|_| coordinator == first);
            Some(part.state().compact(last)).filter(|records| !records.is_empty())
        });
        let records = records.into_iter().flatten();
        records.map(Record::Consensus).collect()
    }
}
