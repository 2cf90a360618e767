//! A disk that fills up: clients can be refused before, and writes wait until there is space.

use crate::support::*;
use quorate_lockstep::{Host, simulate};
use quorate_storage::{Faults, GroupId, Options};
use quorate_test_macros::uses_simulation;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

/// A log on a disk with so much space, of which 4000 bytes should stay free and 1000 are allocated ahead.
fn open(dir: &Path, free_bytes: u64) -> Probe {
    let faults = Faults::new();
    faults.set_free_bytes(free_bytes);
    let options = Options {
        spare_bytes: 4000,
        ..Options::default()
    };
    Probe::open_on(dir, options, faults)
}

fn reserved(dir: &Path) -> u64 {
    dir.join("reserve").metadata().unwrap().len()
}

/// Waits until the log has looked at its disk.
fn until(what: &str, holds: impl Fn() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < Duration::from_secs(120), "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_shortage_is_told_before_the_disk_is_full_and_ends_by_itself() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = open(temp.path(), 10_000);
    assert_eq!(probe.log.shortage(), None);
    assert_eq!(reserved(temp.path()), 1000);

    probe.append_all(&[batch(1, &"x".repeat(6000))]);
    until("a shortage", || probe.log.shortage().is_some());
    let shortage = probe.log.shortage().unwrap();
    assert!(shortage.free_bytes < 3000, "{shortage:?}");
    assert_eq!(shortage.needed_bytes, 4000);
    // Records of requests accepted before the shortage are written all the same.
    probe.append_all(&[batch(1, "accepted before")]);

    probe.faults.set_free_bytes(4000);
    until("no shortage", || probe.log.shortage().is_none());
}

#[test]
fn a_shortage_asks_for_one_rewrite_of_a_small_group_in_a_sealed_file_of_garbage() {
    let (temp, small) = (tempfile::tempdir().unwrap(), GroupId(1));
    let mut probe = open(temp.path(), 100_000);
    let log = probe.log.clone();
    let held_back = || log.held_back_bytes(small);
    probe.append_all(&[batch(1, "a vote"), batch(2, &"x".repeat(6000))]);
    log.release(GroupId(2), 1);
    probe.faults.set_free_bytes(3000);
    until("a shortage", || log.shortage().is_some());
    assert_eq!(held_back(), 0, "a copy would go to the same file");

    log.delete_released();
    until("the sealed file counts", || held_back() > 6000);
    probe.faults.set_free_bytes(100_000);
    until("no shortage", || log.shortage().is_none());
    assert_eq!(held_back(), 0);
    probe.faults.set_free_bytes(3000);
    until("the file counts again", || held_back() > 6000);

    // The next file is as large and is sealed too, but it has only copies that are needed.
    let room = log.room(Some(GroupId(2)));
    room.set(6000);
    probe.faults.set_free_bytes(9500);
    probe.append_all(&[batch(1, "a vote"), batch(2, &"x".repeat(6000))]);
    let first = segments(temp.path()).remove(0);
    log.release(small, 1);
    log.delete_released();
    until("the first file is deleted", || !first.exists());
    until("the room counts", || {
        log.shortage().is_some_and(|it| it.needed_bytes >= 10_000)
    });
    assert_eq!(held_back(), 0);
    drop(room);
    until("garbage counts", || held_back() > 6000);
}

#[test]
fn writes_on_a_full_disk_take_the_reserve_and_then_wait() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = open(temp.path(), 10_000);
    probe.faults.set_free_bytes(0);
    let small = batch(1, "a vote");
    probe.append_all(std::slice::from_ref(&small));
    assert_eq!(reserved(temp.path()), 0);
    assert!(probe.log.shortage().is_some());

    let large = batch(1, &"x".repeat(2000));
    let done = probe.append(&large);
    let waited = done.recv_timeout(Duration::from_millis(1500));
    assert_eq!(waited, Err(RecvTimeoutError::Timeout));
    probe.faults.set_free_bytes(10_000);
    done.recv().unwrap();
    until("the reserve is back", || reserved(temp.path()) == 1000);
    assert_eq!(probe.log.shortage(), None);
    assert!(probe.failures.try_recv().is_err());
    assert!(holds(&probe.log, &[small, large]));
}

#[test]
fn a_log_opens_on_a_full_disk() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = open(temp.path(), 10_000);
    let batches = [batch(1, "before"), batch(1, "on a full disk")];
    probe.append_all(&batches[..1]);
    probe.log.close().unwrap();

    let mut probe = open(temp.path(), 0);
    assert!(probe.log.shortage().is_some());
    probe.append_all(&batches[1..]);
    assert!(holds(&probe.log, &batches));
    probe.log.close().unwrap();
}

#[uses_simulation]
#[test]
fn a_sparse_reserve_is_allocated_again_as_soon_as_there_is_space() {
    for is_full in [false, true] {
        simulate(1, || {
            let (host, temp) = (Host::named("node"), tempfile::tempdir().unwrap());
            let reserve = temp.path().join("reserve");
            let occupied = || reserve.metadata().unwrap().blocks() * 512;
            let open = || {
                let options = Options {
                    spare_bytes: 1 << 20,
                    ..Options::default()
                };
                let disk = quorate_storage::Disk::real();
                quorate_storage::RecordLog::open(temp.path(), options, disk).unwrap()
            };
            host.limit_disk(Some(100 << 20));
            host.run(open).close().unwrap();
            assert_eq!(occupied(), 256 << 10);

            // `rsync --sparse` leaves such a file.
            let hole = std::fs::File::create(&reserve).unwrap();
            hole.set_len(256 << 10).unwrap();
            host.limit_disk(Some(if is_full { 0 } else { 100 << 20 }));
            let log = host.run(open);
            if is_full {
                assert_eq!(log.shortage().unwrap().needed_bytes, 1280 << 10);
                host.limit_disk(Some(100 << 20));
                until("no shortage", || log.shortage().is_none());
            }
            assert_eq!(occupied(), 256 << 10);
        });
    }
}

/// Like ZFS, a simulated disk without a limit answers `fallocate` with a sparse file.
#[uses_simulation]
#[test]
fn a_reserve_without_blocks_is_not_kept() {
    simulate(1, || {
        let (host, temp) = (Host::named("node"), tempfile::tempdir().unwrap());
        let open = || {
            let disk = quorate_storage::Disk::real();
            quorate_storage::RecordLog::open(temp.path(), Options::default(), disk).unwrap()
        };
        let log = host.run(open);
        assert_eq!((reserved(temp.path()), log.shortage()), (0, None));
    });
}

#[test]
fn a_log_that_waits_for_space_can_be_closed() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = open(temp.path(), 300);
    assert_eq!(reserved(temp.path()), 0);
    let done = probe.append(&batch(1, &"x".repeat(2000)));
    let error = probe.log.clone().close().unwrap_err();
    assert_eq!(error.source.raw_os_error(), Some(28));
    assert!(done.recv().is_err());
}

#[test]
fn clients_leave_the_room_for_a_copy_free_and_a_claim_may_use_it() {
    let temp = tempfile::tempdir().unwrap();
    let probe = open(temp.path(), 21_000);
    let needed = || probe.log.shortage().map(|it| it.needed_bytes);
    let (first, second) = (probe.log.room(None), probe.log.room(None));
    first.set(10_000);
    second.set(7000);
    until("both rooms are needed", || needed() == Some(21_000));

    let mut claim = first.claim(10_000).unwrap();
    let refusal = second.claim(9500).unwrap_err();
    assert_eq!(refusal.needed_bytes, 20_500);
    claim.wrote(6000);
    probe.faults.set_free_bytes(14_000);
    until("the copy is counted once", || needed() == Some(15_000));
    drop((claim, first));
    until("no shortage", || needed().is_none());
    assert!(second.claim(9500).is_ok());
}
