//! The folders that an interrupted recovery leaves behind.

use std::fs;

use quorate_cluster::internals::clean_up_logs;

#[test]
fn the_only_complete_log_is_never_deleted() {
    // The folders, and the one whose contents become the log.
    let states: [(&[&str], _); 4] = [
        (&["log", "log.new"], Some("log")),
        (&["log.old", "log.new"], Some("log.old")),
        (&["log", "log.old"], Some("log")),
        (&["log", "log.old", "log.new"], None),
    ];
    for (folders, expected) in states {
        let dir = tempfile::tempdir().unwrap();
        for folder in folders {
            fs::create_dir(dir.path().join(folder)).unwrap();
            fs::write(dir.path().join(folder).join("was"), folder).unwrap();
        }
        let cleaned = clean_up_logs(dir.path()).ok();
        let log = cleaned.map(|()| fs::read_to_string(dir.path().join("log/was")).unwrap());
        assert_eq!(log.as_deref(), expected);
        let left = fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(left, if log.is_some() { 1 } else { 3 });
    }
}
