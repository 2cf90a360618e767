//! The identity of a node's directory.

use quorate_cluster::NodeId;
use quorate_cluster::internals::{Identity, Joined, MARKED};
use std::collections::BTreeMap;
use std::fs;
use tempfile::TempDir;

use crate::bad_disk::{on_a_bad_disk, spoil};

/// The directory of node 2.
fn member() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for folder in MARKED {
        fs::create_dir(dir.path().join(folder)).unwrap();
    }
    assert!(Identity::read(dir.path()).unwrap().is_none());
    let joined = Joined {
        cluster: "c".to_owned(),
        node: NodeId(2),
        members: BTreeMap::new(),
    };
    Identity::create(dir.path(), joined, Vec::new()).unwrap();
    dir
}

#[test]
fn an_emptied_log_or_store_is_refused() {
    for emptied in MARKED {
        let dir = member();
        assert_eq!(Identity::read(dir.path()).unwrap().unwrap().node, NodeId(2));
        fs::remove_dir_all(dir.path().join(emptied)).unwrap();
        let error = Identity::read(dir.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("`{emptied}` of node 2")), "{error}");
    }
}

#[test]
fn a_running_member_replaces_the_seed_that_had_its_address() {
    let seeds = |all: &[(u32, &str)]| all.iter().map(|(id, it)| (*id, it.to_string())).collect();
    let dir = member();
    let read = || Identity::read(dir.path()).unwrap().unwrap();
    let record = |running| read().move_seeds(dir.path(), seeds(running)).unwrap();
    assert!(record(&[(3, "a:1"), (4, "b:1")]));

    // Node 1 was no seed. Node 4 does not answer, and may return.
    assert!(record(&[(1, "a:1")]));
    assert_eq!(read().seeds, seeds(&[(1, "a:1"), (4, "b:1")]));
    assert!(
        !record(&[(1, "a:1")]),
        "the node would start again for ever"
    );

    // One seed moves to the address of another.
    assert!(record(&[(4, "a:1")]));
    assert_eq!(read().seeds, seeds(&[(4, "a:1")]));
}

#[test]
fn one_file_with_a_bad_sector_is_restored_from_the_other_two() {
    let Some(outage) = on_a_bad_disk() else {
        return;
    };
    let dir = member();
    fs::create_dir(dir.path().join("member")).unwrap();
    fs::write(dir.path().join("member/identity"), "").unwrap();
    for name in ["cluster.json", "log/node", "store/node"] {
        let path = dir.path().join(name);
        spoil(&path, 0);
        assert!(fs::read(&path).is_err());
        assert_eq!(Identity::read(dir.path()).unwrap().unwrap().node, NodeId(2));
        assert!(fs::read(&path).is_ok(), "{name}");
    }
    // A disk that fails as a whole may come back, so the operator is not told to give up the directory.
    fs::write(&outage, "").unwrap();
    let error = Identity::read(dir.path()).unwrap_err().to_string();
    fs::remove_file(&outage).unwrap();
    assert!(error.starts_with("reading "), "{error}");
}
