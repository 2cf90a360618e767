//! The batches of a group without an owner are moved to the end of the log, all or none of them.

use crate::support::*;
use quorate_storage::{DiskError, GroupId, Move, Options};

const UNUSED: GroupId = GroupId(1);

/// A closed log with three batches of the unused group, of which the first is released.
fn prepare(dir: &std::path::Path) -> Vec<Batch> {
    let batches = ["old", "vote", "entry"].map(|record| batch(1, record));
    let mut probe = Probe::open(dir);
    probe.append_all(&batches);
    probe.log.release(UNUSED, 1);
    probe.log.close().unwrap();
    batches[1..].to_vec()
}

#[test]
fn a_moved_group_keeps_its_records_and_holds_back_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let kept = prepare(temp.path());
    let options = Options {
        segment_bytes: 4096,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    probe.append_all(&vec![batch(2, &"x".repeat(4096)); 8]);
    probe.log.release(GroupId(2), 8);
    let held_back = probe.log.held_back_bytes(UNUSED);
    assert_eq!(probe.log.holding_back(4096), [(UNUSED, held_back)]);
    assert_eq!(probe.log.groups(), [UNUSED]);

    assert_eq!(
        probe.log.move_if_unused(UNUSED, 10).unwrap(),
        Move::TooLarge
    );
    let moved = probe.log.move_if_unused(UNUSED, 4096).unwrap();
    assert!(matches!(moved, Move::Done(_)), "{moved:?}");
    assert_eq!(probe.log.holding_back(1), []);
    assert!(holds(&probe.log, &kept));
    probe.log.close().unwrap();
    assert!(segments(temp.path()).len() <= 2);
    assert!(holds(&reopen(temp.path()).unwrap(), &kept));
}

#[test]
fn a_group_that_was_read_or_appended_to_stays_until_its_owner_stops() {
    let temp = tempfile::tempdir().unwrap();
    prepare(temp.path());
    let mut probe = Probe::open(temp.path());
    replay(&probe.log, 1);
    probe.append_all(&[batch(2, "new")]);
    for group in [UNUSED, GroupId(2)] {
        let attempt = || probe.log.move_if_unused(group, 4096).unwrap();
        assert_eq!(attempt(), Move::Skipped);
        probe.log.set_unused(group);
        assert!(matches!(attempt(), Move::Done(_)));
    }
}

#[test]
fn a_torn_move_leaves_each_record_once() {
    let temp = tempfile::tempdir().unwrap();
    let kept = prepare(temp.path());
    let probe = Probe::open(temp.path());
    probe.faults.fail_sync(1, DiskError::Io);
    assert_eq!(
        probe.log.move_if_unused(UNUSED, 4096).unwrap(),
        Move::Skipped
    );
    probe.failures.recv().unwrap();
    let segment = newest_segment(temp.path());
    let unsynced = probe.faults.unsynced_bytes(&segment).unwrap();
    drop(probe);

    let length = end_of_rounds(&segment);
    for keep in cuts(unsynced) {
        let copied = tempfile::tempdir().unwrap();
        copy(temp.path(), copied.path());
        let mut options = std::fs::File::options();
        let file = options.write(true).open(newest_segment(copied.path()));
        file.unwrap().set_len(length - unsynced + keep).unwrap();
        for _ in 0..2 {
            assert!(holds(&reopen(copied.path()).unwrap(), &kept), "{keep}");
        }
    }
}
