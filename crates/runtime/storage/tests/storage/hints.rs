//! Hint files are durable soon, and an unreadable one stops nothing.

use crate::support::*;
use quorate_lockstep::{Host, simulate};
use quorate_storage::{HintFile, is_unreadable};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

/// Makes each read of `path` fail with `EIO`. No process has memory at the address 0.
fn make_unreadable(path: &Path) {
    fs::remove_file(path).unwrap();
    std::os::unix::fs::symlink("/proc/self/mem", path).unwrap();
    assert!(is_unreadable(&fs::read(path).unwrap_err()));
}

#[test]
fn an_unreadable_hint_is_ignored_and_replaced() {
    if !quorate_skip::has_file("/proc/self/mem", "an unreadable hint") {
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let (path, batches) = (temp.path().join("log-end"), [batch(1, "record")]);
    Probe::open(temp.path()).append_all(&batches);
    make_unreadable(&path);
    assert_eq!(HintFile::<2>::read(&path).unwrap(), None);
    assert!(holds(&reopen(temp.path()).unwrap(), &batches));
    assert!(HintFile::<2>::read(&path).unwrap().is_some());
}

#[quorate_test_macros::uses_simulation]
#[test]
fn the_end_of_a_busy_log_survives_a_power_failure_two_seconds_later() {
    simulate(3, || {
        let (host, root) = (Host::named("node"), std::env::temp_dir());
        let (dir, copy) = (root.join("data"), root.join("copy"));
        let mut probe = host.run(|| Probe::open(&dir));
        let mut write_for_two_seconds = || {
            for _ in 0..40 {
                probe.append_all(&[batch(1, "record")]);
                thread::sleep(Duration::from_millis(50));
            }
            probe.log.rounds()
        };
        let earlier = write_for_two_seconds();
        let syncs = host.syncs();
        let rounds = write_for_two_seconds() - earlier;
        assert!((rounds + 1..=rounds + 3).contains(&(host.syncs() - syncs)));
        host.copy_files(&dir, &copy, true);
        let [_, round] = HintFile::read(&copy.join("log-end")).unwrap().unwrap();
        assert!(round >= earlier, "{round} < {earlier}");
    });
}
