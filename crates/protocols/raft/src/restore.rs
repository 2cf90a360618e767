//! Recovery of a member that has lost its disk.
//!
//! The member cannot safely restart with an empty state. A leader may have relied on its acknowledgements to commit
//! entries, or on its vote to win an election. So the member recovers its log, term and vote from the disks of all
//! other members:
//!
//! - **Log.** The member copies the most up-to-date log of the other members, with the snapshot that precedes it. That
//!   log has every committed entry (section 5.4.1). The lost disk never had the only copy, because a leader commits
//!   only entries that are in its own log too.
//! - **Term and vote.** The member adopts the highest term of the other members. Its lost vote cannot be for a later
//!   term, because a candidate persists its term before it requests votes. The member also records a vote for itself,
//!   so that it cannot vote a second time in the adopted term. It does not become a candidate in that term.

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
