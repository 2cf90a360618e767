//! The ledgers' entries in the record log.

use bytes::Bytes;
use quorate::protocol::storage::{Disk, Options, RecordLog};
use quorate_cluster::internals::{Journal, PART_BYTES};
use quorate_ledger::{Kind, LedgerId, Position, Record};

#[test]
fn entries_of_any_length_survive_a_restart_until_they_are_released() {
    let dir = tempfile::tempdir().unwrap();
    let open = || RecordLog::open(dir.path(), Options::default(), Disk::real()).unwrap();
    let ledger = LedgerId(3);
    let mut long = vec![7; PART_BYTES + 5];
    long[PART_BYTES] = 8;
    let contents = [Bytes::from("first"), long.into(), Bytes::new()];
    let log = open();
    let (mut journal, _) = Journal::open(log.clone()).unwrap();
    for (position, bytes) in (1..).map(Position).zip(&contents) {
        let kind = Kind::Spans;
        let entry = Record::Entry {
            ledger,
            position,
            kind,
        };
        journal.write(entry, bytes, Box::new(|| {})).unwrap();
    }
    let (stored, released) = (Position(2), Position(1));
    let marks = Record::Marks {
        ledger,
        stored,
        released,
    };
    journal
        .write(marks, &Bytes::new(), Box::new(|| {}))
        .unwrap();
    drop(journal);
    log.close().unwrap();

    let log = open();
    let (journal, durable) = Journal::open(log.clone()).unwrap();
    assert_eq!(durable.ledgers[&ledger].last, Position(3));
    let read = |position| {
        Some(
            journal
                .locate(ledger, Position(position))?
                .read(&log)
                .unwrap(),
        )
    };
    assert_eq!(read(1), None);
    assert!(read(2).as_ref() == Some(&contents[1]));
    assert_eq!(read(3), Some(Bytes::new()));
}
