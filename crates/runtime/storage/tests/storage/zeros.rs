//! Zeros ahead of the last round: when they are written, and that they hide no damage.

use crate::damage::crash_when_idle;
use crate::salvaging::{pieces, record, salvage};
use crate::support::*;
use quorate_lockstep::{Host, simulate};
use quorate_storage::{
    Disk, DiskError, Faults, GroupId, OpenError, Options, RecordLog, without_zeros_ahead,
};
use quorate_test_macros::uses_simulation;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const SECTOR: usize = 512;

fn filled(bytes: usize) -> Batch {
    (1, vec![vec![7; bytes]])
}

fn length(file: &Path) -> u64 {
    file.metadata().unwrap().len()
}

fn zeros_in(file: &Path) -> u64 {
    length(file) - end_of_rounds(file)
}

fn zeros(dir: &Path) -> u64 {
    zeros_in(&newest_segment(dir))
}

fn open(dir: &Path, segment_bytes: u64) -> Result<RecordLog, OpenError> {
    let options = Options {
        spare_bytes: 0,
        segment_bytes,
        ..Options::default()
    };
    RecordLog::open(dir, options, Disk::real())
}

#[test]
fn most_short_rounds_leave_the_length_of_the_file_alone() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    let file = newest_segment(temp.path());
    assert_eq!(zeros_in(&file), 0);
    probe.append_all(&[filled(10)]);
    assert_eq!(length(&file), 4096, "a quiet log stays small");

    let mut lengths = vec![length(&file)];
    for _ in 0..70 {
        probe.append_all(&[filled(10_000)]);
        lengths.push(length(&file));
    }
    lengths.dedup();
    assert!(lengths.len() < 10, "{lengths:?}");
    let longest = lengths.windows(2).map(|it| it[1] - it[0]).max().unwrap();
    assert!((250_000..275_000).contains(&longest), "{lengths:?}");
}

#[test]
fn long_rounds_and_unsynced_ones_are_appended() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    for _ in 0..3 {
        probe.append_all(&[filled(40_000)]);
        assert_eq!(zeros(temp.path()), 0);
        probe.append_all(&[filled(5000)]);
        assert!((5000..10_000).contains(&zeros(temp.path())));
    }
    drop(probe);
    let options = Options {
        sync: false,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    probe.append_all(&[filled(10)]);
    assert_eq!(zeros(temp.path()), 0);
}

#[test]
fn a_tmpfs_gets_no_zeros() {
    let is_tmpfs = rustix::fs::statfs("/dev/shm").is_ok_and(|it| it.f_type == 0x0102_1994);
    if !is_tmpfs {
        return quorate_skip::skip("a log on a tmpfs", "/dev/shm is none");
    }
    let temp = tempfile::tempdir_in("/dev/shm").unwrap();
    let log = open(temp.path(), 1 << 20).unwrap();
    append(&log, &filled(10));
    assert_eq!(zeros(temp.path()), 0);
}

#[test]
fn only_the_newest_file_of_a_running_log_has_zeros() {
    let temp = tempfile::tempdir().unwrap();
    let options = Options {
        segment_bytes: 10_000,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    let batches = vec![filled(1000); 22];
    probe.append_all(&batches);
    // This begins a new file although the last one is not full.
    assert!(zeros(temp.path()) > 0);
    let (left, files) = (newest_segment(temp.path()), segments(temp.path()).len());
    probe.log.release(GroupId(1), 10);
    while newest_segment(temp.path()) == left {
        probe.append_all(&[batch(2, "")]);
    }
    probe.append_all(&[batch(2, "")]);
    assert!(files > 2 && length(&left) < 10_000);
    let with_zeros = || {
        Vec::from_iter(
            segments(temp.path())
                .into_iter()
                .filter(|it| zeros_in(it) > 0),
        )
    };
    assert_eq!(with_zeros(), [newest_segment(temp.path())]);
    // The other handle keeps the files open.
    probe.log.clone().close().unwrap();
    assert!(with_zeros().is_empty());
}

#[test]
fn a_failed_zeroing_neither_stops_the_log_nor_is_repeated_at_once() {
    for error in [DiskError::Io, DiskError::NoSpace] {
        let temp = tempfile::tempdir().unwrap();
        let mut probe = Probe::open(temp.path());
        probe.faults.fail_zeroing(error);
        let batches = vec![filled(20_000); 16];
        probe.append_all(&batches[..10]);
        assert_eq!((probe.faults.zeroings(), zeros(temp.path())), (1, 0));
        assert_eq!(length(&temp.path().join("reserve")), 16 << 20);
        assert_eq!(probe.log.shortage(), None);

        probe.faults.heal();
        probe.append_all(&batches[10..]);
        assert!(zeros(temp.path()) > 0);
        probe.log.close().unwrap();
        assert!(holds(&reopen(temp.path()).unwrap(), &batches));
    }
}

#[test]
fn zeros_do_not_cause_a_shortage() {
    let temp = tempfile::tempdir().unwrap();
    let faults = Faults::new();
    // The reserve takes 16 MiB, and 64 MiB must stay free.
    faults.set_free_bytes((80 << 20) + 30_000);
    let mut probe = Probe::open_on(temp.path(), Options::default(), faults);
    probe.append_all(&[filled(20_000)]);
    assert!(probe.log.free_bytes().unwrap() >= 64 << 20);
    assert_eq!(zeros(temp.path()), 0);
}

#[test]
fn zeros_do_not_take_the_space_of_a_reserve_that_was_given_up() {
    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    // An exhausted quota refuses a write although the file system reports free space.
    probe.faults.fail_write(1, 0, DiskError::NoSpace);
    probe.append_all(&[filled(10)]);
    assert_eq!(probe.faults.zeroings(), 0);
}

/// Counts the warnings and errors of the current thread.
struct Warnings(Arc<AtomicUsize>);

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() <= tracing::Level::WARN
    }
    fn event(&self, _: &tracing::Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::Id {
        tracing::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::Id, _: &tracing::Id) {}
    fn enter(&self, _: &tracing::Id) {}
    fn exit(&self, _: &tracing::Id) {}
}

/// The simulation runs this in a process of its own, so the subscriber can be global and see the threads of the engine.
#[uses_simulation]
#[test]
fn a_start_removes_the_zeros_and_warns_only_of_a_torn_write() {
    simulate(1, || {
        let warnings = Arc::new(AtomicUsize::new(0));
        tracing::subscriber::set_global_default(Warnings(Arc::clone(&warnings))).unwrap();
        let temp = tempfile::tempdir().unwrap();
        let mut probe = Probe::open(temp.path());
        probe.append_all(&[filled(20_000)]);
        probe.lose_power(0);
        assert!(zeros(temp.path()) > 20_000);

        let mut probe = Probe::open(temp.path());
        assert_eq!(
            (warnings.load(Ordering::Relaxed), zeros(temp.path())),
            (0, 0)
        );
        assert!(probe.log.retained_bytes() < 21_000);
        probe.append_all(&[filled(5000)]);
        probe.faults.fail_write(1, 1000, DiskError::Io);
        probe.append(&filled(2000));
        probe.failures.recv().unwrap();
        drop(probe);
        let log = reopen(temp.path()).unwrap();
        assert!(holds(&log, &[filled(20_000), filled(5000)]));
        assert_eq!(warnings.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn zeros_in_an_older_file_are_no_damage() {
    let temp = tempfile::tempdir().unwrap();
    let log = open(temp.path(), 1000).unwrap();
    let batches = vec![filled(1000); 3];
    batches.iter().for_each(|batch| append(&log, batch));
    log.close().unwrap();
    let older = &segments(temp.path())[1];
    let file = fs::File::options().write(true).open(older).unwrap();
    file.set_len(8192).unwrap();
    assert!(holds(&open(temp.path(), 1000).unwrap(), &batches));
}

/// A log after a crash, whose last round has overwritten zeros.
struct Crash {
    dir: tempfile::TempDir,
    batches: [Batch; 2],
    /// The newest file.
    bytes: Vec<u8>,
    round: Range<usize>,
}

impl Crash {
    fn new(first_bytes: usize, last_bytes: usize, is_end_recorded: bool) -> Crash {
        let dir = tempfile::tempdir().unwrap();
        let batches = [filled(first_bytes), filled(last_bytes)];
        let mut probe = Probe::open(dir.path());
        let file = newest_segment(dir.path());
        probe.append_all(&batches[..1]);
        let start = end_of_rounds(&file) as usize;
        probe.append_all(&batches[1..]);
        if is_end_recorded {
            crash_when_idle(probe, dir.path());
        } else {
            probe.lose_power(0);
            fs::remove_file(dir.path().join("log-end")).unwrap();
        }
        assert!(zeros_in(&file) > 2 * SECTOR as u64);
        Crash {
            bytes: fs::read(&file).unwrap(),
            round: start..end_of_rounds(&file) as usize,
            dir,
            batches,
        }
    }

    /// The number of batches with which the log opens after a change to its file, or `None` if it is refused.
    fn recovered(&self, change: impl FnOnce(&mut Vec<u8>)) -> Option<usize> {
        let (dir, mut bytes) = (tempfile::tempdir().unwrap(), self.bytes.clone());
        change(&mut bytes);
        copy(self.dir.path(), dir.path());
        let file = newest_segment(dir.path());
        fs::write(&file, &bytes).unwrap();
        match open(dir.path(), 1 << 20) {
            Ok(log) => (0..=2)
                .find(|it| holds(&log, &self.batches[..*it]))
                .or(Some(usize::MAX)),
            Err(OpenError::Damaged { .. }) => {
                assert!(
                    fs::read(file).unwrap() == bytes,
                    "a refused log has changed"
                );
                None
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_round_that_lacks_any_of_its_sectors_is_cut_off() {
    let start = Crash::new(200, 600, false).round.start;
    // The header of the round has 16 bytes, and is divided between two sectors in several ways.
    for offset in scaled(
        vec![0, 497, 505, 506],
        Vec::from_iter((490..512).chain([0, 1, 100])),
    ) {
        let crash = Crash::new(
            200 + (offset + SECTOR - start % SECTOR) % SECTOR,
            600,
            false,
        );
        let Range { start, end } = crash.round;
        assert_eq!(start % SECTOR, offset);
        let sectors = Vec::from_iter(start / SECTOR..end.div_ceil(SECTOR));
        for lost in 1..1 << sectors.len() {
            let mut torn = crash.bytes.clone();
            for (bit, sector) in sectors.iter().enumerate() {
                if lost >> bit & 1 == 1 {
                    torn[start.max(sector * SECTOR)..(sector + 1) * SECTOR].fill(0);
                }
            }
            let expected = match (offset, lost) {
                _ if torn == crash.bytes => Some(2),
                // Only a byte of the length is missing, as after a flipped bit. The start restores it.
                (506, 1) => Some(2),
                _ => Some(1),
            };
            let found = crash.recovered(|bytes| *bytes = torn);
            assert_eq!(found, expected, "offset {offset}, sectors {lost:b}");
        }
    }
}

#[test]
fn a_wrong_length_or_end_of_the_last_round_is_not_taken_for_a_torn_write() {
    let crash = Crash::new(200, 300, false);
    let Range { start, end } = crash.round;
    // These lengths end within the round, among the zeros and beyond the file.
    for bit in 4 * 8..7 * 8 {
        let found = crash.recovered(|bytes| bytes[start + bit / 8] ^= 1 << (bit % 8));
        assert_eq!(found, None, "bit {bit}");
    }
    assert!(end % SECTOR > 20);
    assert_eq!(crash.recovered(|bytes| bytes[end - 20..end].fill(0)), None);
}

#[test]
fn a_checksum_may_end_with_zeros() {
    // The checksum of the index depends on the lengths in it, but not on the log's id.
    let temp = tempfile::tempdir().unwrap();
    let options = Options {
        spare_bytes: 0,
        sync: false,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    let file = newest_segment(temp.path());
    let (mut batches, mut start) = (Vec::new(), 0);
    while batches.is_empty() || fs::read(&file).unwrap().last() != Some(&0) {
        assert!(batches.len() < 3000);
        start = length(&file);
        batches.push(filled(batches.len() % 7));
        probe.append_all(&batches[batches.len() - 1..]);
    }
    let rounds = fs::read(&file).unwrap();
    probe.log.close().unwrap();
    fs::remove_file(temp.path().join("log-end")).unwrap();
    let crashed = [rounds.as_slice(), &[0; 4096]].concat();
    assert_eq!(without_zeros_ahead(&crashed).len(), rounds.len());

    fs::write(&file, &crashed).unwrap();
    Faults::flip_bit(&file, (start + 5) * 8 + 2).unwrap();
    assert!(matches!(
        reopen(temp.path()),
        Err(OpenError::Damaged { .. })
    ));
    fs::write(&file, &crashed).unwrap();
    assert!(holds(&reopen(temp.path()).unwrap(), &batches));
}

#[test]
fn acknowledged_rounds_that_read_as_zeros_are_missed() {
    for is_end_recorded in [true, false] {
        let crash = Crash::new(1200, 300, is_end_recorded);
        let start = crash.round.start;
        assert_eq!(crash.recovered(|_| ()), Some(2));
        assert_eq!(
            crash.recovered(|bytes| bytes[SECTOR..2 * SECTOR].fill(0)),
            None
        );
        // Without the record, nothing shows that the round was written. That is also so if the file ends before it.
        let expected = (!is_end_recorded).then_some(1);
        assert_eq!(crash.recovered(|bytes| bytes[start..].fill(0)), expected);
        assert_eq!(crash.recovered(|bytes| bytes.truncate(start)), expected);
    }
}

#[test]
fn garbage_among_the_zeros_is_cut_off_and_an_old_round_there_is_refused() {
    let crash = Crash::new(200, 300, false);
    let Range { start, end } = crash.round;
    assert_eq!(crash.recovered(|bytes| bytes[end + 1000] = 1), Some(2));
    assert_eq!(
        crash.recovered(|bytes| bytes.copy_within(..start, end + 1000)),
        None
    );
}

#[uses_simulation]
#[test]
fn a_bad_sector_among_the_zeros_costs_no_batch() {
    simulate(1, || {
        quorate_lockstep::intercept_reads();
        let (host, crash) = (Host::named("node"), Crash::new(200, 300, false));
        let (dir, bad) = (crash.dir.path(), crash.round.end + 2 * SECTOR);
        assert!(host.make_unreadable(&newest_segment(dir), bad as u64));
        let log = host.run(|| salvage(dir));
        assert!(!log.has_unknown_damage() && holds(&log, &crash.batches));
    });
}

#[uses_simulation]
#[test]
fn a_bad_sector_where_the_next_round_would_begin_may_hide_it() {
    simulate(1, || {
        quorate_lockstep::intercept_reads();
        let (host, temp) = (Host::named("node"), tempfile::tempdir().unwrap());
        let mut probe = Probe::open(temp.path());
        let file = newest_segment(temp.path());
        probe.append_all(&[batch(1, "first"), filled(200)]);
        let start = end_of_rounds(&file) as usize;
        probe.append_all(&[filled(200)]);
        let (end, around) = (
            end_of_rounds(&file) as usize,
            end_of_rounds(&file) as usize - start - 200,
        );
        // The last round begins with a sector.
        probe.append_all(&[filled(2 * SECTOR - (end + around) % SECTOR)]);
        let last = end_of_rounds(&file);
        assert_eq!(last % SECTOR as u64, 0);
        probe.append_all(&[batch(1, "hidden")]);
        probe.lose_power(0);
        fs::remove_file(temp.path().join("log-end")).unwrap();
        assert!(host.make_unreadable(&file, last));
        let found = pieces(&host.run(|| salvage(temp.path())), 1);
        assert_eq!(found[0], record("first"));
        assert_eq!(found.last(), Some(&quorate_machine::Piece::Gap));
    });
}

#[test]
fn injected_power_failures_revert_whole_sectors_and_drop_unsynced_zeros() {
    // Returns the end of the rounds and the length of the file after the last sync, and after the power failure.
    let crash = |bytes, keep| {
        let temp = tempfile::tempdir().unwrap();
        let mut probe = Probe::open(temp.path());
        let file = newest_segment(temp.path());
        probe.append_all(&[filled(100)]);
        let synced = (end_of_rounds(&file), length(&file));
        // The failure comes after the last byte, so the round is written and not synced.
        probe.faults.fail_write(1, usize::MAX, DiskError::Io);
        probe.append(&filled(bytes));
        probe.failures.recv().unwrap();
        probe.lose_power(keep);
        let left = fs::read(&file).unwrap();
        assert!(holds(&reopen(temp.path()).unwrap(), &[filled(100)]));
        (
            synced,
            (
                left.iter().rposition(|it| *it != 0).unwrap() as u64 + 1,
                left.len() as u64,
            ),
        )
    };
    assert_eq!(crash(2000, 1000).1, (1024, 4096));
    let (synced, left) = crash(9000, 5000);
    assert_eq!(left, (synced.0 + 5000, synced.0 + 5000));

    let temp = tempfile::tempdir().unwrap();
    let mut probe = Probe::open(temp.path());
    let file = newest_segment(temp.path());
    let synced = length(&file);
    probe.faults.fail_sync(1, DiskError::Io);
    probe.append(&filled(100));
    probe.failures.recv().unwrap();
    assert_eq!(length(&file), 4096);
    probe.lose_power(0);
    assert_eq!(length(&file), synced);
}

fn append(log: &RecordLog, (group, records): &Batch) {
    let (tell, durable) = std::sync::mpsc::channel();
    let records = records.iter().cloned().map(Into::into).collect();
    let done = Box::new(move || tell.send(()).unwrap());
    log.append(GroupId(*group), records, done).unwrap();
    durable.recv().unwrap();
}

#[uses_simulation]
#[test]
fn a_power_failure_during_any_sync_keeps_the_batches_and_no_zeros_in_older_files() {
    simulate(scaled(2, 30), || {
        let (host, temp) = (Host::named("node"), tempfile::tempdir().unwrap());
        let dir = temp.path().join("data");
        let log = host.run(|| open(&dir, 20_000).unwrap());
        let batches = vec![filled(1500); 5];
        let acknowledged = Arc::new(AtomicUsize::new(0));
        host.slow_disk(Duration::from_secs(1));
        let writer = std::thread::spawn({
            let (batches, acknowledged) = (batches.clone(), Arc::clone(&acknowledged));
            move || {
                for (number, batch) in batches.iter().enumerate() {
                    append(&log, batch);
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                    if number == 2 {
                        // This begins a new file. The first batch is not released, so no file is deleted.
                        log.delete_released();
                    }
                }
                log.close().unwrap();
            }
        });
        let (mut with_zeros, mut files) = (0, 0);
        std::thread::sleep(Duration::from_millis(500));
        while !writer.is_finished() {
            let (copy, least) = (
                tempfile::tempdir().unwrap(),
                acknowledged.load(Ordering::Relaxed),
            );
            host.copy_files(&dir, copy.path(), true);
            let mut older = segments(copy.path());
            files = older.len();
            with_zeros += usize::from(zeros_in(&older.pop().unwrap()) > 1000);
            assert!(older.iter().all(|file| zeros_in(file) == 0));
            let log = open(copy.path(), 20_000).unwrap();
            assert!((least..=5).any(|count| holds(&log, &batches[..count])));
            std::thread::sleep(Duration::from_secs(1));
        }
        writer.join().unwrap();
        assert!(with_zeros > 0 && files > 1, "{with_zeros} {files}");
    });
}
