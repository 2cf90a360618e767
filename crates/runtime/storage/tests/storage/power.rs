//! Power failures in the simulation, which also undoes unsynced changes of directories.

use crate::support::*;
use quorate_lockstep::{Host, simulate};
use quorate_storage::write_journal_anew;
use quorate_test_macros::uses_simulation;
use std::fs::{self, File};
use std::thread;
use std::time::Duration;

#[uses_simulation]
#[test]
fn a_log_opens_after_a_power_failure_during_any_sync_of_its_creation() {
    simulate(4, || {
        let host = Host::named("node");
        for syncs in 0.. {
            let root = std::env::temp_dir().join(format!("{syncs}"));
            let (dir, copy) = (root.join("data"), root.with_extension("copy"));
            fs::create_dir(&root).unwrap();
            host.slow_disk(Duration::from_secs(1));
            let open = move || reopen(&dir).unwrap().close().unwrap();
            let opening = host.run(|| thread::spawn(open));
            thread::sleep(Duration::from_millis(1000 * syncs + 500));
            if opening.is_finished() {
                return assert!(syncs > 5, "{syncs}");
            }
            host.copy_files(&root, &copy, true);
            host.slow_disk(Duration::ZERO);
            opening.join().unwrap();
            let log = reopen(&copy.join("data")).unwrap();
            assert!(holds(&log, &[]));
            log.close().unwrap();
        }
    });
}

#[uses_simulation]
#[test]
fn a_journal_that_was_written_anew_is_durable() {
    for has_failed_sync in [false, true] {
        simulate(5, || {
            let (host, dir) = (Host::named("node"), std::env::temp_dir());
            let journal = dir.join("0.jnl");
            host.run(|| {
                fs::write(&journal, "batch").unwrap();
                File::open(&dir).unwrap().sync_all().unwrap();
                if has_failed_sync {
                    host.fail_next_sync(true);
                    File::open(&journal).unwrap().sync_all().unwrap_err();
                }
                write_journal_anew(&dir).unwrap();
            });
            host.lose_power();
            assert_eq!(fs::read(&journal).unwrap(), b"batch");
        });
    }
}
