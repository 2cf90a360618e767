//! Damage costs the damaged batches and no more, and the log says which they are.

use crate::damage::position_of;
use crate::support::*;
use bytes::Bytes;
use quorate_machine::Piece;
use quorate_storage::{Disk, Faults, GroupId, Options, RecordLog, Scrub};
use std::fs;
use std::path::Path;

/// Six rounds. Group 3 writes only once, early, so that no later batch shows its loss.
fn six_rounds(dir: &Path) -> (Probe, Vec<Batch>) {
    let batches = (1..).zip([1, 3, 2, 1, 2, 1]);
    let batches = Vec::from_iter(batches.map(|(n, group)| batch(group, &format!("record {n}"))));
    let mut probe = Probe::open(dir);
    probe.append_all(&batches);
    (probe, batches)
}

fn salvage(dir: &Path) -> RecordLog {
    let options = Options {
        spare_bytes: 0,
        ..Options::default()
    };
    RecordLog::open_or_salvage(dir, options, Disk::real())
        .unwrap()
        .0
}

fn pieces(log: &RecordLog, group: u64) -> Vec<Piece<Bytes>> {
    let mut pieces = Vec::new();
    let mut each = |piece| {
        pieces.push(piece);
        Ok(())
    };
    log.pieces(GroupId(group), &mut each).unwrap();
    pieces
}

fn record(text: &'static str) -> Piece<Bytes> {
    Piece::Record(Bytes::from(text))
}

fn flip(dir: &Path, batch: &Batch) {
    Faults::flip_bit(&newest_segment(dir), position_of(dir, batch) as u64 * 8).unwrap();
}

/// Checks that at most one batch is missing, with a gap in its place. Returns the number of damaged groups, and of lost batches.
fn check(log: &RecordLog, batches: &[Batch], context: &str) -> (usize, usize) {
    let mut lost = 0;
    for group in 1..=3 {
        let written = records_of(batches, group);
        log.suspect(GroupId(group)).unwrap();
        if !log.is_damaged(GroupId(group)) {
            assert_eq!(replay(log, group), written, "{context}");
            continue;
        }
        assert!(log.replay(GroupId(group), &mut |_| Ok(())).is_err());
        let mut found = pieces(log, group).into_iter().peekable();
        for record in written {
            if found.next_if_eq(&Piece::Record(record.into())).is_none() {
                assert_eq!(found.next(), Some(Piece::Gap), "{context}");
                lost += 1;
            }
        }
        assert!(found.all(|piece| piece == Piece::Gap), "{context}");
    }
    assert!(lost <= 1, "{context}");
    (log.damaged_groups().len(), lost)
}

/// Flips a bit in every `step`th byte in turn, and returns the results of [`check`].
fn flip_each(dir: &Path, batches: &[Batch], step: usize) -> Vec<(usize, usize)> {
    let length = newest_segment(dir).metadata().unwrap().len();
    let results = (0..length).step_by(step).map(|byte| {
        let copied = tempfile::tempdir().unwrap();
        copy(dir, copied.path());
        Faults::flip_bit(&newest_segment(copied.path()), byte * 8 + byte % 8).unwrap();
        let context = format!("byte {byte}");
        let result = check(&salvage(copied.path()), batches, &context);
        assert_eq!(
            check(&reopen(copied.path()).unwrap(), batches, &context),
            result
        );
        result
    });
    results.collect()
}

#[test]
fn a_flipped_bit_costs_one_batch_of_one_group() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = six_rounds(temp.path());
    probe.log.close().unwrap();
    let results = flip_each(temp.path(), &batches, scaled(21, 7));
    assert!(results.iter().all(|(damaged, lost)| damaged == lost));
    assert!(results.contains(&(0, 0)) && results.contains(&(1, 1)));
}

#[test]
fn without_the_table_the_damaged_header_names_the_group_or_all_are_suspected() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = six_rounds(temp.path());
    probe.lose_power(0);
    fs::remove_file(temp.path().join("log-end")).unwrap();
    let results = flip_each(temp.path(), &batches, scaled(13, 7));
    assert!(results.contains(&(1, 1)) && results.contains(&(3, 1)));
}

#[test]
fn a_torn_write_after_damage_is_no_gap() {
    let temp = tempfile::tempdir().unwrap();
    let (mut probe, batches) = six_rounds(temp.path());
    let end = newest_segment(temp.path()).metadata().unwrap().len() as usize;
    probe.append_all(&[batch(2, &"long".repeat(500))]);
    probe.lose_power(0);
    fs::remove_file(temp.path().join("log-end")).unwrap();
    flip(temp.path(), &batches[0]);
    let whole = fs::read(newest_segment(temp.path())).unwrap();
    let mut with_hole = whole.clone();
    with_hole[end.next_multiple_of(512) + 512..][..512].fill(0);
    for torn in [&whole[..whole.len() - 100], &whole[..end + 100], &with_hole] {
        let copied = tempfile::tempdir().unwrap();
        copy(temp.path(), copied.path());
        fs::write(newest_segment(copied.path()), torn).unwrap();
        assert_eq!(check(&salvage(copied.path()), &batches, "torn"), (1, 1));
    }
}

#[test]
fn released_batches_are_not_missed_and_the_others_keep_their_numbers() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = six_rounds(temp.path());
    probe.log.release(GroupId(1), 2);
    probe.log.close().unwrap();
    flip(temp.path(), &batches[3]);
    drop(salvage(temp.path()));
    let log = reopen(temp.path()).unwrap();
    assert_eq!(log.damaged_groups(), []);
    assert_eq!(pieces(&log, 1), [record("record 6")]);
    assert_eq!(log.read_batch(GroupId(1), 3).unwrap(), ["record 6"]);
}

#[test]
fn the_outline_survives_the_loss_of_its_batch_and_a_restart() {
    let temp = tempfile::tempdir().unwrap();
    let log = reopen(temp.path()).unwrap();
    for (text, number) in [("first", 1), ("second", 2)] {
        let (records, outline) = (vec![text.into()], Some([number; 5]));
        log.append_outlined(GroupId(1), records, outline, Box::new(|| ()))
            .unwrap();
    }
    drop(log);
    drop(reopen(temp.path()).unwrap());
    flip(temp.path(), &batch(1, "second"));
    let expected = [record("first"), Piece::Gap, Piece::Outline([2; 5])];
    assert_eq!(pieces(&salvage(temp.path()), 1), expected);
}

#[test]
fn scrubbing_finds_a_lost_batch_which_holds_back_the_log_until_it_is_released() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = six_rounds(temp.path());
    let log = &probe.log;
    let scrub = || {
        let mut pass = Scrub::default();
        std::iter::from_fn(|| log.scrub(&mut pass)).count()
    };
    scrub();
    assert_eq!(log.unreadable(), []);

    flip(temp.path(), &batches[3]);
    scrub();
    assert_eq!(log.unreadable(), [(GroupId(1), 2)]);
    assert_eq!(log.holding_back(1 << 40), [(GroupId(1), u64::MAX)]);
    assert_eq!(
        pieces(log, 1),
        [record("record 1"), Piece::Gap, record("record 6")]
    );

    log.release(GroupId(1), 2);
    scrub();
    assert_eq!(
        (log.unreadable(), log.held_back_bytes(GroupId(1))),
        (vec![], 0)
    );
}

#[test]
fn scrubbing_finds_a_deleted_file_and_the_log_continues_in_a_new_one() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    probe.append_all(&[batch(1, "old")]);
    fs::remove_file(newest_segment(temp.path())).unwrap();
    probe.log.scrub(&mut Scrub::default());
    assert_eq!(probe.log.unreadable(), [(GroupId(1), 1)]);

    // The new file begins after the next round.
    probe.append_all(&[batch(1, "early"), batch(1, "restated")]);
    probe.log.release(GroupId(1), 2);
    probe.log.close().unwrap();
    assert_eq!(replay(&salvage(temp.path()), 1), [b"restated"]);
}
