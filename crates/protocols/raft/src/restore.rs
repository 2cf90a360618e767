//! Recovery of a member that has lost its disk.
//!
//! Its log had entries that a leader may have committed on its acknowledgement, and its vote may have elected somebody.
//! Both can be known again from all other members:
//!
//! - **Log.** A leader counts an acknowledgement only of entries that it has itself, so each committed entry is in one of
//!   the other logs, and then in the most up-to-date of them (section 5.4.1). What a snapshot has replaced comes with it.
//! - **Term and vote.** The node that the member voted for was a candidate, and had entered the term of its candidacy
//!   before it asked. So the highest term of the others is the last in which the lost vote can count. There the member
//!   votes for itself, without being a candidate: it has no vote to give to another, and stands for election in later
//!   terms only.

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
