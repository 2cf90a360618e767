//! Recovery of a member that has lost its disk.
//!
//! A leader may have committed entries because this member acknowledged them, and the member's vote may have elected a
//! leader. The member recovers a safe state from the disks of all other members:
//!
//! - **Log.** A leader counts acknowledgements only for entries that it has itself. So every committed entry is in
//!   another member's log, and therefore in the most up-to-date of those logs (section 5.4.1). The member copies that
//!   log, with the snapshot that precedes it.
//! - **Term and vote.** A candidate persists its term before it requests votes. So the lost vote cannot be for a term
//!   above the highest term of the other members. The member adopts that term and records a vote for itself, without
//!   becoming a candidate. It therefore cannot vote a second time in that term, and can be a candidate only in later
//!   terms.

use crate::replication::batch;
use crate::{Config, Durable, Record, StateMachine};

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<S: StateMachine>(
    config: &Config<S>,
    durable: &Durable<S::Command>,
    peer: &Durable<S::Command>,
) -> Vec<Record<S::Command>> {
    let mut records = Vec::new();
    let (mut term, mut vote) = (durable.term, durable.vote);
    if peer.term > term {
        (term, vote) = (peer.term, Some(config.id));
        records.push(Record::Vote { term, vote });
    }
    if peer.log.last() > durable.log.last() {
        let at = peer.log.base();
        let mut from = at.index.max(durable.log.base().index);
        if !durable.log.contains(at)
            && let Some(snapshot) = &peer.saved.snapshot
        {
            let own = false;
            records.push(Record::SnapshotBegun {
                at,
                own,
                term,
                vote,
            });
            let parts = (0..).map_while(|number| snapshot.part(number));
            records.extend(parts.map(|part| Record::SnapshotPart(Box::new(part))));
            records.push(Record::SnapshotComplete);
            from = at.index;
        }
        let both = durable.log.after(from).zip(peer.log.after(from));
        let shared = both.take_while(|(ours, theirs)| ours.term == theirs.term);
        let mut after = from.plus(shared.count());
        while after < peer.log.last().index {
            let entries = batch(config, peer.log.after(after), usize::MAX);
            let next = after.plus(entries.len());
            records.push(Record::Append { after, entries });
            after = next;
        }
    }
    records
}
