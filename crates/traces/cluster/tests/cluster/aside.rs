//! Record logs with a bad sector.

use quorate::protocol::storage::{Disk, Options, RecordLog};
use quorate_cluster::{is_damage, open_log, open_queue};
use std::fs;

use crate::bad_disk::{on_a_bad_disk, spoil};

#[test]
fn a_log_or_queue_with_a_bad_sector_is_set_aside_only_on_a_node() {
    if on_a_bad_disk().is_none() {
        return;
    }
    let options = Options {
        spare_bytes: 0,
        ..Options::default()
    };
    for folder in ["log", "outbox"] {
        for file in ["log-id", "segments/0000000000000001.raftlog"] {
            let temp = tempfile::tempdir().unwrap();
            let (dir, path) = (temp.path(), temp.path().join(folder));
            let plain = || RecordLog::open(&path, options.clone(), Disk::real());
            let open = || match folder {
                "log" => open_log(dir, &options).map(drop),
                _ => open_queue(dir, folder, plain).map(drop),
            };
            open().unwrap();
            spoil(&path.join(file), 0);
            let error = open().unwrap_err();
            assert!(is_damage(&error), "{error}");
            assert!(!dir.join("set-aside").exists());

            fs::write(dir.join("cluster.json"), "").unwrap();
            open().unwrap();
            assert_eq!(fs::read_dir(dir.join("set-aside")).unwrap().count(), 1);
            // The node must not pass its empty log for a copy of its ledgers.
            assert_eq!(dir.join("inventory.json").exists(), folder == "log");
        }
    }
}
