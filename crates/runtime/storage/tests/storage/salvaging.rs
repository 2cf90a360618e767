//! Damage costs the damaged batches and no more, and the log says which they are.

use crate::damage::position_of;
use crate::support::*;
use bytes::Bytes;
use quorate_machine::Piece;
use quorate_storage::{Disk, Faults, GroupId, Options, RecordLog, Scrub};
use quorate_test_macros::uses_simulation;
use std::fs;
use std::path::Path;

/// Six rounds. Group 3 writes only once, early, so that no later batch shows its loss.
pub(crate) fn six_rounds(dir: &Path) -> (Probe, Vec<Batch>) {
    let batches = (1..).zip([1, 3, 2, 1, 2, 1]);
    let batches = Vec::from_iter(batches.map(|(n, group)| batch(group, &format!("record {n}"))));
    let mut probe = Probe::open(dir);
    probe.append_all(&batches);
    (probe, batches)
}

pub(crate) fn salvage(dir: &Path) -> RecordLog {
    let options = Options {
        spare_bytes: 0,
        ..Options::default()
    };
    RecordLog::open_or_salvage(dir, options, Disk::real())
        .unwrap()
        .0
}

pub(crate) fn pieces(log: &RecordLog, group: u64) -> Vec<Piece<Bytes>> {
    let mut pieces = Vec::new();
    let mut each = |piece| {
        pieces.push(piece);
        Ok(())
    };
    log.pieces(GroupId(group), &mut each).unwrap();
    pieces
}

pub(crate) fn record(text: &'static str) -> Piece<Bytes> {
    Piece::Record(Bytes::from(text))
}

pub(crate) fn flip(dir: &Path, batch: &Batch) {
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
    let length = end_of_rounds(&newest_segment(dir));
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
    let end = end_of_rounds(&newest_segment(temp.path())) as usize;
    probe.append_all(&[batch(2, &"long".repeat(500))]);
    probe.lose_power(0);
    fs::remove_file(temp.path().join("log-end")).unwrap();
    flip(temp.path(), &batches[0]);
    let whole = fs::read(newest_segment(temp.path())).unwrap();
    let mut with_hole = whole.clone();
    with_hole[end.next_multiple_of(512) + 512..][..512].fill(0);
    let last = end_of_rounds(&newest_segment(temp.path())) as usize;
    let mut without_end = whole.clone();
    without_end[(last - 100) / 512 * 512..].fill(0);
    for torn in [
        &whole[..last - 100],
        &whole[..end + 100],
        &with_hole,
        &without_end,
    ] {
        let copied = tempfile::tempdir().unwrap();
        copy(temp.path(), copied.path());
        fs::write(newest_segment(copied.path()), torn).unwrap();
        assert_eq!(check(&salvage(copied.path()), &batches, "torn"), (1, 1));
    }
}

#[uses_simulation]
#[test]
fn a_salvage_on_a_full_disk_asks_for_space_and_succeeds_with_it() {
    quorate_lockstep::simulate(1, || {
        let temp = tempfile::tempdir().unwrap();
        let (probe, batches) = six_rounds(temp.path());
        probe.log.close().unwrap();
        flip(temp.path(), &batches[0]);
        let host = quorate_lockstep::Host::named("node");
        let open = || RecordLog::open_or_salvage(temp.path(), Options::default(), Disk::real());
        // The disk becomes full while the new log is created, or while it is written.
        for free_bytes in [0, 100, 300] {
            host.limit_disk(Some(free_bytes));
            let error = host.run(open).err().unwrap().to_string();
            assert!(error.contains("Free twice as much space as"), "{error}");
        }
        host.limit_disk(None);
        let log = host.run(|| salvage(temp.path()));
        assert_eq!(check(&log, &batches, "with space"), (1, 1));
    });
}

#[uses_simulation]
#[test]
fn an_unreadable_end_is_damage_and_may_have_held_batches_of_any_group() {
    quorate_lockstep::simulate(1, || {
        quorate_lockstep::intercept_reads();
        let host = quorate_lockstep::Host::named("node");
        // The last sector begins at different places of the last rounds.
        for padding in (0..512).step_by(scaled(53, 7)) {
            let temp = tempfile::tempdir().unwrap();
            let mut probe = Probe::open(temp.path());
            let padded = batch(3, &"x".repeat(600 + padding));
            let last = "\0".repeat(1 + padding % 2 * 1500);
            let batches = [padded, batch(1, "a"), batch(2, "b"), batch(1, &last)];
            probe.append_all(&batches);
            probe.lose_power(0);
            fs::remove_file(temp.path().join("log-end")).unwrap();
            let file = newest_segment(temp.path());
            assert!(host.make_unreadable(&file, end_of_rounds(&file) - 1));
            let log = host.run(|| salvage(temp.path()));
            for (group, batches) in [(1, 2), (2, 1), (3, 1)] {
                log.suspect(GroupId(group)).unwrap();
                let found = pieces(&log, group);
                let is_honest = found.contains(&Piece::Gap) || found.len() == batches;
                assert!(is_honest, "padding {padding}, group {group}: {found:?}");
            }
        }
    });
}

#[test]
fn a_flipped_bit_beside_zeros_is_damage_and_a_missing_sector_is_torn() {
    let temp = tempfile::tempdir().unwrap();
    let (mut probe, mut batches) = six_rounds(temp.path());
    let file = newest_segment(temp.path());
    let start = end_of_rounds(&file) as usize;
    let mut value = [vec![1; 1100], vec![0; 1100], vec![0; 1100], vec![0; 600]];
    value[2][550] = 4;
    batches.push((2, vec![value.concat()]));
    probe.append_all(&batches[6..]);
    probe.lose_power(0);
    fs::remove_file(temp.path().join("log-end")).unwrap();
    let (whole, first) = (
        fs::read(&file).unwrap(),
        position_of(temp.path(), &batches[6]),
    );
    let open = |change: &dyn Fn(&mut [u8])| {
        let (copied, mut bytes) = (tempfile::tempdir().unwrap(), whole.clone());
        copy(temp.path(), copied.path());
        change(&mut bytes);
        fs::write(newest_segment(copied.path()), bytes).unwrap();
        (salvage(copied.path()), copied)
    };

    let end = end_of_rounds(&file) as usize;
    let around = (start..first).chain(end - 20..end);
    let within = [first, first + 1650, first + 3800];
    for byte in around.step_by(scaled(5, 1)).chain(within) {
        let (log, _dir) = open(&|bytes| bytes[byte] ^= 1 << (byte % 8));
        // This fails if the batch is gone without a gap.
        check(&log, &batches, &format!("byte {byte}"));
    }
    // The second of these sectors has only one bit that is not zero.
    for byte in [first + 550, first + 2750, end - 1] {
        let sector = byte / 512 * 512..whole.len().min(byte / 512 * 512 + 512);
        let (log, _dir) = open(&|bytes| bytes[sector.clone()].fill(0));
        assert_eq!(check(&log, &batches[..6], "torn"), (0, 0), "byte {byte}");
    }
}

/// Writes 20 batches of group 1 into several files, and then copies a sector with the batch `from` into the batch `to`.
fn misdirect(dir: &Path, from: usize, to: usize) -> (Probe, Vec<Batch>) {
    let value = |n| format!("record {n}.{}", "x".repeat(if n == to { 1500 } else { 10 }));
    let batches = Vec::from_iter((0..20).map(|n| batch(1, &value(n))));
    let options = Options {
        segment_bytes: 2000,
        ..Options::default()
    };
    let mut probe = Probe::open_with(dir, options);
    probe.append_all(&batches);
    let find = |n: usize| {
        let (record, mut files) = (&batches[n].1[0], segments(dir).into_iter());
        let found = files.find_map(|path| {
            let bytes = fs::read(&path).unwrap();
            let at = bytes.windows(record.len()).position(|it| it == record)?;
            Some((path, bytes, at))
        });
        found.unwrap()
    };
    let ((_, source, from), (path, mut target, to)) = (find(from), find(to));
    let source = quorate_storage::without_zeros_ahead(&source);
    let sector = &source[from - 100..source.len().min(from + 412)];
    target[to + 500..][..sector.len()].copy_from_slice(sector);
    fs::write(path, target).unwrap();
    (probe, batches)
}

#[test]
fn a_misdirected_sector_costs_only_the_batch_that_it_overwrites() {
    for (from, to) in [(15, 2), (2, 15), (19, 12)] {
        let temp = tempfile::tempdir().unwrap();
        let (probe, batches) = misdirect(temp.path(), from, to);
        let records = records_of(&batches, 1).into_iter();
        let mut expected = Vec::from_iter(records.map(|it| Piece::Record(it.into())));
        expected[to] = Piece::Gap;
        assert_eq!(pieces(&probe.log, 1), expected, "{from} over {to}, running");
        probe.lose_power(0);
        fs::remove_file(temp.path().join("log-end")).unwrap();
        assert_eq!(
            pieces(&salvage(temp.path()), 1),
            expected,
            "{from} over {to}"
        );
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

/// Replaces `file` by a copy, as some tools for backups do.
fn replace_by_copy(file: &Path) {
    let copy = file.with_extension("copy");
    fs::copy(file, &copy).unwrap();
    fs::rename(copy, file).unwrap();
}

#[uses_simulation(or_real_time)]
#[test]
fn files_that_are_replaced_by_copies_get_no_further_writes_even_without_scrubbing() {
    quorate_lockstep::simulate(1, || {
        let temp = tempfile::tempdir().unwrap();
        let mut probe = Probe::open(temp.path());
        let (old, end) = (newest_segment(temp.path()), temp.path().join("log-end"));
        replace_by_copy(&old);
        replace_by_copy(&end);
        while newest_segment(temp.path()) == old {
            probe.append_all(&[batch(1, "unsafe")]);
            assert!(probe.log.rounds() < 1000, "no new file");
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        probe.log.release(GroupId(1), u64::MAX);
        probe.append_all(&[batch(1, "safe")]);
        let rounds = probe.log.rounds();
        probe.log.close().unwrap();
        let [_, recorded] = quorate_storage::HintFile::read(&end).unwrap().unwrap();
        assert_eq!(recorded, rounds);
        assert_eq!(replay(&salvage(temp.path()), 1), [b"safe"]);
    });
}

#[test]
fn scrubbing_finds_a_deleted_or_replaced_file_and_the_log_continues_in_a_new_one() {
    continue_after(|file| fs::remove_file(file).unwrap());
    continue_after(replace_by_copy);
}

fn continue_after(detach: fn(&Path)) {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    probe.append_all(&[batch(1, "old")]);
    detach(&newest_segment(temp.path()));
    probe.log.scrub(&mut Scrub::default());
    assert_eq!(probe.log.unreadable(), [(GroupId(1), 1)]);

    // The new file begins after the next round.
    probe.append_all(&[batch(1, "early"), batch(1, "restated")]);
    probe.log.release(GroupId(1), 2);
    probe.log.close().unwrap();
    assert_eq!(replay(&salvage(temp.path()), 1), [b"restated"]);
}
