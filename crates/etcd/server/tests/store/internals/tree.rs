//! The tree on disk: its scans, and the files that list its tables.

use quorate::stored::{Damaged, Store};
use quorate_etcd::disk::Disk;
use quorate_etcd::internals::Tree;
use quorate_etcd_core::{Table, TableMut, Visitor};
use std::fs;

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

#[test]
fn a_flush_that_fails_returns_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let tree = Tree::open(dir.path()).unwrap();
    let mut transaction = tree.reader().begin();
    transaction.put(b"a".to_vec(), b"");
    transaction.commit().unwrap();
    fs::remove_dir(dir.path().join("keyspaces/1/tables")).unwrap();
    assert!(!tree.reader().flush().unwrap_err().is_damage());
}

#[test]
fn a_missing_or_changed_file_current_is_damage_and_costs_no_other_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let mut transaction = Tree::open(&store).unwrap().reader().begin();
    transaction.put(b"a".to_vec(), b"");
    transaction.commit().unwrap();
    drop(transaction);
    let open = || Disk::open(dir.path()).unwrap().reader();
    for keyspace in ["0", "1"] {
        let current = store.join("keyspaces").join(keyspace).join("current");
        let intact = fs::read(&current).unwrap();
        let flipped = |at: usize| {
            let mut bytes = intact.clone();
            bytes[at] ^= 1;
            Some(bytes)
        };
        for damaged in [None, Some(Vec::new()), flipped(0), flipped(1), flipped(8)] {
            match &damaged {
                None => fs::remove_file(&current).unwrap(),
                Some(bytes) => fs::write(&current, bytes).unwrap(),
            }
            assert!(
                open().is_err_and(|it| it.is::<Damaged>()),
                "{keyspace}: {damaged:?}"
            );
            fs::write(&current, &intact).unwrap();
        }
    }
    assert_eq!(present(&open().unwrap()), [b"a"]);
}

#[test]
fn a_new_tree_has_small_filter_blocks() {
    let dir = tempfile::tempdir().unwrap();
    drop(Tree::open(dir.path()).unwrap());
    let database = fjall::Database::builder(dir.path()).open().unwrap();
    let table = database.keyspace("table", || unreachable!()).unwrap();
    assert_eq!(*table.config.filter_block_partitioning_policy, [true]);
}

#[test]
fn a_missing_file_or_folder_is_damage_unless_it_is_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let (store, away) = (dir.path().join("store"), dir.path().join("away"));
    let mut transaction = Tree::open(&store).unwrap().reader().begin();
    transaction.put(b"a".to_vec(), b"");
    transaction.commit().unwrap();
    drop(transaction);
    let open = || Disk::open(dir.path()).unwrap().reader();
    for missing in ["version", "keyspaces", "keyspaces/0", "keyspaces/1"] {
        fs::rename(store.join(missing), &away).unwrap();
        assert!(open().is_err_and(|it| it.is::<Damaged>()), "{missing}");
        fs::rename(&away, store.join(missing)).unwrap();
    }
    fs::remove_file(store.join("lock")).unwrap();
    assert_eq!(present(&open().unwrap()), [b"a"]);
}

#[test]
fn a_file_that_vanishes_from_an_open_tree_is_damage_but_a_vanished_directory_is_not() {
    let [dir, image] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (store, away) = (dir.path().join("store"), dir.path().join("away"));
    let mut transaction = Tree::open(&store).unwrap().reader().begin();
    transaction.put(b"a".to_vec(), &[0; 1000]);
    transaction.commit().unwrap();
    drop(transaction);
    // The import moves the value to a file of its own, which the tree opens at the first read.
    let mut disk = Disk::open(dir.path()).unwrap();
    Disk::export(&disk.reader().unwrap(), image.path()).unwrap();
    disk.import(image.path()).unwrap();
    let reader = disk.reader().unwrap();
    let are_damage = || {
        let scanned = reader.scan(b"a", b"b", &mut |_, _| Ok(true));
        [reader.get(b"a").map(drop), scanned].map(|it| it.unwrap_err().is_damage())
    };

    fs::rename(&store, &away).unwrap();
    assert_eq!(are_damage(), [false; 2]);
    fs::rename(&away, &store).unwrap();
    fs::remove_dir_all(store.join("keyspaces/1/blobs")).unwrap();
    assert_eq!(are_damage(), [true; 2]);
}
