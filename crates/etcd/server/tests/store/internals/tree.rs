//! Scans of the tree on disk.

use quorate_etcd::internals::Tree;
use quorate_etcd_core::{Table, TableMut, Visitor};

fn present(table: &dyn Table) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let visit: Visitor<'_> = &mut |key, _| {
        keys.push(key.to_vec());
        Ok(true)
    };
    table.scan_present(b"a", b"b", visit).unwrap();
    keys
}

#[test]
fn scans_seek_over_deleted_keys_and_find_those_that_are_added_later() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, key) = (Tree::open(dir.path()).unwrap(), |number: u32| {
        format!("a{number:05}").into_bytes()
    });
    let mut transaction = tree.reader().begin();
    transaction.put(key(0), b"");
    // No machine steps over so many entries within `SLOW`.
    (1..50_000).for_each(|number| transaction.remove(key(number)));
    transaction.commit().unwrap();
    let before = tree.reader();
    assert_eq!([present(&before), present(&before)], [[key(0)], [key(0)]]);
    let known = tree.gaps.lock().within(&key(1), b"b", before.generation());
    assert_eq!(known, [([key(0), vec![0]].concat(), b"b".to_vec())]);

    let mut transaction = before.begin();
    transaction.put(key(7), b"");
    assert_eq!(present(&transaction), [key(0), key(7)]);
    transaction.commit().unwrap();
    assert_eq!(present(&tree.reader()), [key(0), key(7)]);
    assert_eq!(present(&before), [key(0)]);
}
