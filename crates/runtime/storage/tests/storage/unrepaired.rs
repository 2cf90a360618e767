//! A group awaits its repair until it is repaired, whatever happens to the folder `damaged`.

use crate::damage::position_of;
use crate::salvaging::{flip, pieces, record, salvage, six_rounds};
use crate::support::*;
use quorate_machine::Piece;
use quorate_storage::{Faults, GroupId, Options, RecordLog};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

const GROUP: GroupId = GroupId(1);

/// A salvaged log in which [`GROUP`] has lost a batch.
fn awaiting() -> (TempDir, Vec<Batch>) {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = six_rounds(temp.path());
    probe.log.close().unwrap();
    flip(temp.path(), &batches[3]);
    assert_eq!(salvage(temp.path()).damaged_groups(), [GROUP]);
    (temp, batches)
}

fn delete_remains(dir: &Path) {
    fs::remove_dir_all(dir.join("damaged")).unwrap();
}

fn assert_has_lost_everything(log: &RecordLog) {
    assert_eq!(log.damaged_groups(), [GROUP]);
    assert!(log.replay(GROUP, &mut |_| Ok(())).is_err());
    assert_eq!(pieces(log, GROUP.0), [Piece::Gap]);
    let file = quorate_storage::pieces::read(&log.damaged_dir(), GROUP);
    assert!(file.unwrap().eq([Piece::Gap]));
}

fn repair(dir: &Path) -> Probe {
    let mut probe = Probe::open(dir);
    probe.append_all(&[batch(GROUP.0, "repaired")]);
    probe.log.set_repaired(GROUP, None).unwrap();
    probe
}

#[test]
fn a_group_whose_remains_are_deleted_has_lost_everything_and_can_be_repaired() {
    let (temp, batches) = awaiting();
    let (dir, log) = (temp.path(), reopen(temp.path()).unwrap());
    delete_remains(dir);
    assert_has_lost_everything(&log);
    // A repair creates the folder again for the records of other members.
    fs::create_dir(log.damaged_dir()).unwrap();
    assert_has_lost_everything(&log);
    drop(log);

    fs::remove_file(dir.join("log-end")).unwrap();
    assert_has_lost_everything(&reopen(dir).unwrap());
    flip(dir, &batches[1]);
    fs::remove_file(dir.join("log-end")).unwrap();
    let log = salvage(dir);
    log.set_repaired(GroupId(3), None).unwrap();
    assert_has_lost_everything(&log);
    drop(log);

    repair(dir).lose_power(0);
    assert_eq!(replay(&reopen(dir).unwrap(), GROUP.0), [b"repaired"]);
}

#[test]
fn a_group_still_awaits_its_repair_after_the_first_file_is_deleted() {
    let (temp, _) = awaiting();
    let first = newest_segment(temp.path());
    let options = Options {
        segment_bytes: 1,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    probe.log.discard(GroupId(2));
    probe.log.discard(GroupId(3));
    probe.append_all(&[batch(2, "one"), batch(2, "two")]);
    probe.log.close().unwrap();
    assert!(!first.exists());
    delete_remains(temp.path());
    assert_has_lost_everything(&reopen(temp.path()).unwrap());
}

#[test]
fn the_damaged_files_cannot_take_the_place_of_the_salvaged_ones() {
    let (temp, _) = awaiting();
    let dir = temp.path();
    delete_remains(dir);
    fs::remove_dir_all(dir.join("segments")).unwrap();
    fs::rename(dir.join("segments.damaged"), dir.join("segments")).unwrap();
    assert_has_lost_everything(&salvage(dir));
}

#[test]
fn unknown_damage_outlasts_the_folder() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, mut probe) = (temp.path(), Probe::open(temp.path()));
    let batches = [batch(GROUP.0, "only"), batch(2, "later")];
    probe.append_all(&batches);
    probe.log.close().unwrap();
    // Neither the table nor the header of its frame names the group then.
    fs::remove_file(dir.join("log-end")).unwrap();
    let (file, at) = (newest_segment(dir), position_of(dir, &batches[0]));
    let mut bytes = fs::read(&file).unwrap();
    bytes[at - 56..at].fill(0);
    fs::write(file, bytes).unwrap();
    drop(salvage(dir));
    delete_remains(dir);
    let log = reopen(dir).unwrap();
    log.suspect(GROUP).unwrap();
    log.set_all_suspected().unwrap();
    drop(log);
    delete_remains(dir);
    let log = reopen(dir).unwrap();
    assert!(!log.has_unknown_damage());
    assert_has_lost_everything(&log);
}

#[test]
fn the_log_takes_over_the_files_of_release_0_5() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, (probe, _)) = (temp.path(), six_rounds(temp.path()));
    probe.log.close().unwrap();
    // That release writes no list after the table. The group's batches are those of an interrupted repair.
    let end = fs::read(dir.join("log-end")).unwrap();
    fs::write(dir.join("log-end"), &end[..end.len() - 12]).unwrap();
    fs::create_dir(dir.join("damaged")).unwrap();
    for name in ["1", "unknown"] {
        fs::write(dir.join("damaged").join(name), []).unwrap();
    }
    drop(reopen(dir).unwrap());
    delete_remains(dir);
    let log = reopen(dir).unwrap();
    assert!(log.has_unknown_damage());
    assert_has_lost_everything(&log);
}

#[test]
fn old_remains_do_not_replace_a_repaired_group() {
    let (temp, _) = awaiting();
    let file = temp.path().join("damaged/1");
    let remains = fs::read(&file).unwrap();
    drop(repair(temp.path()));
    fs::write(&file, remains).unwrap();
    let log = reopen(temp.path()).unwrap();
    assert_eq!(pieces(&log, GROUP.0), [record("repaired")]);
    assert!(!file.exists());
}

#[test]
fn damage_to_the_mark_of_a_repair_does_not_undo_it() {
    let (temp, _) = awaiting();
    let probe = repair(temp.path());
    let file = newest_segment(temp.path());
    // The mark is the last frame, which the checksum and the index of its round follow.
    let byte = end_of_rounds(&file) - 50;
    drop(probe);
    Faults::flip_bit(&file, byte * 8).unwrap();
    assert!(reopen(temp.path()).is_err());
    assert_eq!(replay(&salvage(temp.path()), GROUP.0), [b"repaired"]);
}
