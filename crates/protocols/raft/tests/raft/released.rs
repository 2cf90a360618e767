//! Tests of recovery while the records from before a snapshot are only partly deleted.
//!
//! The records before a complete snapshot are deleted oldest first, and a crash can interrupt the deletion. Recovery
//! must reach the same durable state however many of them remain. In particular, it must not restore entries that a
//! later record has truncated (etcd-io/etcd#22442).

use crate::nothing::Nothing;
use quorate_machine::Machine;
use quorate_raft::{Durable, Entry, Index, Log, Part, Payload, Position, Raft, Record, Term};

const TERMS: u64 = 3;

fn read(records: &[Record<()>]) -> Durable<()> {
    let mut disk = Durable::default();
    for record in records {
        Raft::<Nothing>::apply(&mut disk, record);
    }
    disk
}

/// Returns all records that append one to three entries of a single term, after any index of `log`.
fn appends(log: &Log<()>) -> Vec<Record<()>> {
    let mut all = Vec::new();
    for after in 0..=log.last().index.0 {
        let floor = log.position(Index(after)).term.0.max(1);
        for (term, count) in (floor..=TERMS).flat_map(|term| (1..=3).map(move |n| (term, n))) {
            let entry = Entry {
                term: Term(term),
                payload: Payload::Noop,
            };
            all.push(Record::Append {
                after: Index(after),
                entries: vec![entry; count],
            });
        }
    }
    all
}

/// Returns one list of records for each snapshot that a node with `log` could write. The node can take its own snapshot
/// at any of its entries, or install a leader's snapshot at a position that `log` lacks.
fn snapshots(log: &Log<()>) -> Vec<Vec<Record<()>>> {
    let positions = (1..=log.last().index.0 + 1).flat_map(|index| {
        (1..=TERMS).map(move |term| Position {
            term: Term(term),
            index: Index(index),
        })
    });
    let snapshot = |at: Position| {
        let own = log.contains(at);
        let mut records = vec![Record::SnapshotBegun {
            at,
            own,
            term: Term(TERMS),
            vote: None,
        }];
        let entries: Vec<_> = log.after(at.index).cloned().collect();
        if own && !entries.is_empty() {
            let after = at.index;
            records.push(Record::Append { after, entries });
        }
        records.push(Record::SnapshotPart(Box::new(Part {
            at,
            number: 0,
            last: true,
            data: Default::default(),
        })));
        records.push(Record::SnapshotComplete);
        records
    };
    positions.map(snapshot).collect()
}

#[test]
fn released_records_do_not_restore_truncated_entries() {
    let mut histories = vec![Vec::new()];
    let mut checked = 0;
    for _ in 0..3 {
        let longer = histories.iter().flat_map(|history: &Vec<Record<()>>| {
            let next = appends(&read(history).log).into_iter();
            next.map(|append| [history.as_slice(), &[append]].concat())
        });
        histories = longer.collect();
        for history in &histories {
            for snapshot in snapshots(&read(history).log) {
                let records = [history.as_slice(), &snapshot].concat();
                let whole = read(&records);
                for first in 1..=history.len() {
                    let rest = &records[first..];
                    assert_eq!(read(rest), whole, "from record {first} of {records:#?}");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 100_000, "{checked}");
}
