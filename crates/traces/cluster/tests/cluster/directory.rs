//! The identity of a node's directory.

use quorate_cluster::NodeId;
use quorate_cluster::internals::{Identity, Joined, MARKED};
use std::collections::BTreeMap;
use std::fs;

#[test]
fn an_emptied_log_or_store_is_refused() {
    for emptied in MARKED {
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
        assert_eq!(Identity::read(dir.path()).unwrap().unwrap().node, NodeId(2));
        fs::remove_dir_all(dir.path().join(emptied)).unwrap();
        let error = Identity::read(dir.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("`{emptied}` of node 2")), "{error}");
    }
}
