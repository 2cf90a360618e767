//! Power failures in the simulation, which also undoes unsynced changes of directories.

use crate::support::*;
use quorate_lockstep::{Host, simulate};
use quorate_storage::write_journal_anew;
use std::fs::{self, File};
use std::thread;
use std::time::Duration;

#[test]
fn a_log_opens_after_a_power_failure_during_any_sync_of_its_creation() {
    simulate(8, || {
        let (host, root) = (Host::named("node"), std::env::temp_dir().join("root"));
        fs::create_dir(&root).unwrap();
        host.slow_disk(Duration::from_secs(1));
        let dir = root.join("data");
        let opening = host.run(|| thread::spawn(move || reopen(&dir).unwrap().close().unwrap()));
        let mut copies = 0;
        while !opening.is_finished() {
            thread::sleep(Duration::from_millis(900));
            copies += 1;
            let copy = root.with_extension(copies.to_string());
            host.copy_files(&root, &copy, true);
            let log = reopen(&copy.join("data")).unwrap();
            assert!(holds(&log, &[]));
            log.close().unwrap();
        }
        assert!(copies > 5, "{copies}");
    });
}

#[test]
fn a_journal_that_was_written_anew_after_a_failed_sync_is_durable() {
    simulate(5, || {
        let (host, dir) = (Host::named("node"), std::env::temp_dir());
        let journal = dir.join("0.jnl");
        host.run(|| {
            fs::write(&journal, "batch").unwrap();
            File::open(&dir).unwrap().sync_all().unwrap();
            host.fail_next_sync(true);
            File::open(&journal).unwrap().sync_all().unwrap_err();
            write_journal_anew(&dir).unwrap();
        });
        host.lose_power();
        assert_eq!(fs::read(&journal).unwrap(), b"batch");
    });
}
