//! A log that is not what was acknowledged is refused, never shortened.

use crate::support::*;
use quorate_storage::HintFile;
use quorate_storage::{Faults, OpenError, Options, without_zeros_ahead};
use std::path::Path;
use std::time::{Duration, Instant};

/// A log of five rounds, over three groups.
fn five_rounds(dir: &Path) -> (Probe, Vec<Batch>) {
    let batches: Vec<Batch> = (0..5)
        .map(|n| batch(n % 3, &format!("record {n}")))
        .collect();
    let mut probe = Probe::open(dir);
    probe.append_all(&batches);
    (probe, batches)
}

/// Where in the newest file the record of `batch` is.
pub(crate) fn position_of(dir: &Path, batch: &Batch) -> usize {
    let bytes = std::fs::read(newest_segment(dir)).unwrap();
    let record = batch.1[0].as_slice();
    let found = bytes.windows(record.len()).position(|part| part == record);
    found.unwrap()
}

/// Flips one bit at a time: in each record and in every seventh byte, or in every byte in `.ci/release`. Returns for each
/// byte whether a flip made the log be refused. A log that opens holds everything.
fn refused(dir: &Path, batches: &[Batch]) -> Vec<bool> {
    let length = end_of_rounds(&newest_segment(dir));
    let flip = |byte: u64| {
        let copied = tempfile::tempdir().unwrap();
        copy(dir, copied.path());
        let file = newest_segment(copied.path());
        Faults::flip_bit(&file, byte * 8 + byte % 8).unwrap();
        let before = std::fs::read(&file).unwrap();
        match reopen(copied.path()) {
            Ok(log) => {
                assert!(holds(&log, batches), "byte {byte}: batches are gone");
                false
            }
            Err(error) => {
                assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
                assert_eq!(
                    std::fs::read(&file).unwrap(),
                    before,
                    "byte {byte}: changed"
                );
                true
            }
        }
    };
    let records = Vec::from_iter(batches.iter().map(|it| position_of(dir, it) as u64));
    let is_chosen = |byte: u64| byte.is_multiple_of(scaled(7, 1)) || records.contains(&byte);
    (0..length)
        .map(|byte| is_chosen(byte) && flip(byte))
        .collect()
}

#[test]
fn a_flipped_bit_anywhere_in_a_closed_log_loses_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    probe.log.close().unwrap();
    let refused = refused(temp.path(), &batches);
    assert!(
        batches
            .iter()
            .all(|it| refused[position_of(temp.path(), it)])
    );
}

/// Waits until the idle writer has recorded its last round, and then crashes.
pub(crate) fn crash_when_idle(probe: Probe, dir: &Path) {
    let end = dir.join("log-end");
    let began = Instant::now();
    while HintFile::read(&end).unwrap().map(|[_, round]| round) != Some(probe.log.rounds()) {
        assert!(began.elapsed() < Duration::from_secs(60), "never recorded");
        std::thread::sleep(Duration::from_millis(10));
    }
    probe.lose_power(0);
}

#[test]
fn a_flipped_bit_in_the_last_write_before_a_crash_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    crash_when_idle(probe, temp.path());
    let refused = refused(temp.path(), &batches);
    assert!(
        batches
            .iter()
            .all(|it| refused[position_of(temp.path(), it)])
    );
}

#[test]
fn without_the_record_of_the_end_a_flipped_bit_is_not_taken_for_a_torn_write() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    probe.lose_power(0);
    std::fs::remove_file(temp.path().join("log-end")).unwrap();
    assert!(refused(temp.path(), &batches).contains(&true));
}

#[test]
fn a_log_that_was_cut_short_is_refused() {
    for (sync, is_closed) in [(true, true), (true, false), (false, true)] {
        let temp = tempfile::tempdir().unwrap();
        let options = Options {
            sync,
            ..Options::default()
        };
        let batches = [batch(1, "first"), batch(2, "second"), batch(1, "last")];
        let mut probe = Probe::open_with(temp.path(), options);
        probe.append_all(&batches);
        let acknowledged = std::fs::read(newest_segment(temp.path())).unwrap();
        let acknowledged = without_zeros_ahead(&acknowledged);
        match is_closed {
            true => probe.log.close().unwrap(),
            false => crash_when_idle(probe, temp.path()),
        }
        let file = newest_segment(temp.path());
        for length in cuts(acknowledged.len() as u64 - 1) {
            std::fs::write(&file, &acknowledged[..length as usize]).unwrap();
            let error = reopen(temp.path()).unwrap_err();
            assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
            assert_eq!(file.metadata().unwrap().len(), length, "changed");
        }
        std::fs::write(&file, acknowledged).unwrap();
        assert!(holds(&reopen(temp.path()).unwrap(), &batches));
    }
}

#[test]
fn a_log_without_its_newest_files_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let options = Options {
        segment_bytes: 1,
        ..Options::default()
    };
    let mut probe = Probe::open_with(temp.path(), options);
    probe.append_all(&[batch(1, "first")]);
    let older = segments(temp.path()).len();
    probe.append_all(&[batch(1, "second"), batch(1, "last")]);
    probe.log.close().unwrap();
    for newer in &segments(temp.path())[older..] {
        std::fs::remove_file(newer).unwrap();
    }
    let error = reopen(temp.path()).unwrap_err().to_string();
    assert!(error.contains("the end of the log is missing"), "{error}");
}

#[test]
fn a_torn_record_of_the_end_does_not_prevent_the_start() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    probe.log.close().unwrap();
    Faults::flip_bit(&temp.path().join("log-end"), 100).unwrap();
    assert!(holds(&reopen(temp.path()).unwrap(), &batches));
}

#[test]
fn a_log_with_fewer_batches_than_the_table_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let (mut probe, _) = five_rounds(temp.path());
    let file = newest_segment(temp.path());
    let older = std::fs::read(&file).unwrap();
    probe.append_all(&[batch(1, "last")]);
    probe.log.close().unwrap();
    std::fs::write(&file, older).unwrap();
    // Only the table after this number is intact.
    Faults::flip_bit(&temp.path().join("log-end"), 100).unwrap();
    let error = reopen(temp.path()).unwrap_err();
    assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
}

#[test]
fn the_message_names_the_file_and_the_place() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    probe.log.close().unwrap();
    let file = newest_segment(temp.path());
    let byte = position_of(temp.path(), &batches[2]);
    Faults::flip_bit(&file, byte as u64 * 8).unwrap();
    let message = reopen(temp.path()).unwrap_err().to_string();
    assert!(message.contains(file.to_str().unwrap()), "{message}");
    assert!(message.contains("a batch is missing"), "{message}");
}

#[test]
fn a_missing_file_is_noticed_wherever_it_was() {
    let temp = tempfile::tempdir().unwrap();
    let options = Options {
        segment_bytes: 300,
        ..Options::default()
    };
    let batches: Vec<Batch> = (0..20).map(|n| batch(n % 3, "record")).collect();
    let mut probe = Probe::open_with(temp.path(), options);
    probe.append_all(&batches);
    probe.log.close().unwrap();

    let count = segments(temp.path()).len();
    assert!(count > 3);
    for missing in 0..count - 1 {
        let copied = tempfile::tempdir().unwrap();
        copy(temp.path(), copied.path());
        std::fs::remove_file(&segments(copied.path())[missing]).unwrap();
        let error = reopen(copied.path()).unwrap_err();
        assert!(error.to_string().contains("is missing"), "{error}");
    }
}

#[test]
fn a_directory_whose_files_or_id_are_gone_is_refused() {
    for gone in ["segments", "log-id"] {
        let temp = tempfile::tempdir().unwrap();
        let (probe, _) = five_rounds(temp.path());
        probe.log.close().unwrap();
        let path = temp.path().join(gone);
        if path.is_dir() {
            std::fs::remove_dir_all(path).unwrap();
        } else {
            std::fs::remove_file(path).unwrap();
        }
        let error = reopen(temp.path()).unwrap_err();
        assert!(error.to_string().contains("missing"), "{error}");
    }
}

#[test]
fn garbage_after_the_end_is_cut_off_and_an_old_round_there_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let (probe, batches) = five_rounds(temp.path());
    probe.log.close().unwrap();
    let file = newest_segment(temp.path());
    let intact = std::fs::read(&file).unwrap();

    std::fs::write(&file, [intact.as_slice(), &[7; 100]].concat()).unwrap();
    let log = reopen(temp.path()).unwrap();
    assert!(holds(&log, &batches));
    drop(log);

    let old = &intact[position_of(temp.path(), &batches[1]) - 100..];
    std::fs::write(&file, [intact.as_slice(), old].concat()).unwrap();
    let error = reopen(temp.path()).unwrap_err();
    assert!(error.to_string().contains("out of place"), "{error}");
}
