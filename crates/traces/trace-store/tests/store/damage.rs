//! Damage costs the damaged traces, which the store names and takes back.

use crate::support::{Trace, build_index, trace_id};
use quorate_trace::TraceId;
use quorate_trace_store::{
    Bookmark, EmbeddedStore, Fragment, Next, Partial, Retention, Scan, StoreError, TraceStore,
};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The large puts have their values in a file of their own, and the small one has them in a table.
const PUTS: [std::ops::Range<u64>; 4] = [1..41, 41..81, 81..121, 121..122];
const AMENDED: std::ops::Range<u64> = 30..50;
pub const TRACES: usize = 121;

fn put(store: &EmbeddedStore) {
    for numbers in PUTS {
        let fragments = numbers.map(|n| Trace::new(n, 2, n).fragment(1));
        store.put(&Vec::from_iter(fragments)).unwrap();
    }
    let late = AMENDED.map(|n| {
        let mut late = Trace::new(n, 3, n).without_first(2).fragment(2);
        (late.completeness.spans, late.summary.completeness.spans) = (3, 3);
        late
    });
    store.put(&Vec::from_iter(late)).unwrap();
}

pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let mut files = Vec::from_iter(paths.flat_map(|path| match path.is_dir() {
        true => files_in(&path),
        false => vec![path],
    }));
    files.sort();
    files
}

/// Fills a store, and returns its file of values. The journal no longer matters for these traces.
pub fn fill(dir: &Path) -> PathBuf {
    let store = EmbeddedStore::open(dir).unwrap();
    put(&store);
    drop(store);
    let store = EmbeddedStore::open(dir).unwrap();
    build_index(&store);
    let retention = Retention {
        max_age: Duration::from_secs(1 << 30),
        max_bytes: store.figures().stored_bytes,
    };
    store.expire(&retention).unwrap();
    let begun = Instant::now();
    while store.figures().buffered_bytes > 50_000 {
        assert!(begun.elapsed().as_secs() < 60, "nothing is flushed");
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(store);
    let mut values = files_in(dir);
    values.retain(|path| path.parent().unwrap().ends_with("blobs"));
    values.remove(0)
}

fn flip(path: &Path, at: impl FnOnce(&[u8]) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(&bytes);
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// A position within the first value whose key begins with `prefix`.
pub fn value_of(prefix: &'static [u8]) -> impl FnOnce(&[u8]) -> usize {
    const HEADER_BYTES: usize = 38;
    move |bytes| {
        let is_wanted =
            |it: &[u8]| it.starts_with(b"BLOB") && it[HEADER_BYTES..].starts_with(prefix);
        bytes.windows(64).position(is_wanted).unwrap() + 100
    }
}

pub fn verify(store: &EmbeddedStore) -> Result<(), StoreError> {
    let mut next = Some(Bookmark::default());
    while let Some(from) = next {
        next = store.verify(&from)?;
    }
    Ok(())
}

/// The bytes of each trace that a scan visits, and why it is partial.
pub fn scan(store: &EmbeddedStore) -> (BTreeMap<TraceId, usize>, Option<Partial>) {
    let mut found = BTreeMap::new();
    let scanned = store.scan_traces(&Scan::default(), &mut |candidate| {
        let bytes = candidate.spans()?.len();
        assert_eq!(found.insert(candidate.summary().trace_id, bytes), None);
        Ok(Next::Continue)
    });
    (found, scanned.unwrap().partial)
}

fn whole_store(dir: &Path) -> EmbeddedStore {
    let store = EmbeddedStore::open(dir).unwrap();
    put(&store);
    store
}

fn restore(store: &EmbeddedStore, whole: &EmbeddedStore) {
    let lost = store.damage().traces.into_iter();
    let copies = lost.map(|it| whole.copy(it.trace).unwrap().unwrap().fragments);
    store
        .restore(&Vec::<Vec<Fragment>>::from_iter(copies))
        .unwrap();
}

#[test]
fn a_damaged_part_names_its_traces_and_is_overwritten() {
    let other = tempfile::tempdir().unwrap();
    let whole = whole_store(other.path());
    let expected = scan(&whole);
    for (key, lost) in [(&b"c"[..], 40), (b"s", 40), (b"j", 0)] {
        let temp = tempfile::tempdir().unwrap();
        flip(&fill(temp.path()), value_of(key));
        let store = EmbeddedStore::open(temp.path()).unwrap();
        if key == b"c" {
            let (found, partial) = scan(&store);
            assert_eq!(
                (found.len(), partial),
                (TRACES - lost, Some(Partial::Damaged))
            );
        } else {
            verify(&store).unwrap();
        }
        drop(store);

        let store = EmbeddedStore::open(temp.path()).unwrap();
        assert_eq!(store.damage().traces.len(), lost);
        assert_eq!(store.may_lack(trace_id(1)), lost > 0);
        assert!(!store.may_lack(trace_id(41)));
        for _ in ["without an index", "with one"] {
            // The traces 30 to 40 keep their second revisions.
            let (found, partial) = scan(&store);
            assert_eq!(found.len(), if lost > 0 { TRACES - 29 } else { TRACES });
            assert_eq!(partial.is_some(), lost > 0);
            build_index(&store);
        }
        restore(&store, &whole);
        assert_eq!(scan(&store), expected);
        assert_eq!(store.figures().traces, TRACES as u64);
        drop(store);

        let store = EmbeddedStore::open(temp.path()).unwrap();
        build_index(&store);
        verify(&store).unwrap();
        assert!(store.damage().is_none());
        assert_eq!(scan(&store), expected);
        assert_eq!(store.figures().traces, TRACES as u64);
    }
}

#[test]
fn a_damaged_trace_takes_late_spans_and_keeps_them_when_it_is_restored() {
    let (temp, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    flip(&fill(temp.path()), value_of(b"c"));
    let store = EmbeddedStore::open(temp.path()).unwrap();
    let late = Trace::new(1, 3, 1).without_first(2).fragment(1);
    assert!(store.known(late.trace_id, &late.ids).unwrap().is_none());
    store.put(&[late]).unwrap();
    restore(&store, &whole_store(other.path()));
    assert_eq!(store.base(trace_id(1)).unwrap().unwrap().ids.len(), 3);
    let (found, partial) = scan(&store);
    assert_eq!((found.len(), partial), (TRACES, None));
}

#[test]
fn a_bit_in_any_file_costs_at_most_one_put_and_is_reported() {
    let (original, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (expected, _) = scan(&whole_store(other.path()));
    fill(original.path());
    let files = files_in(original.path());
    // The journal is long, and ends with zeros.
    let mut contents = Vec::from_iter(files.iter().map(|path| fs::read(path).unwrap()));
    contents
        .iter_mut()
        .for_each(|bytes| bytes.truncate(1 << 20));
    let mut rebuilds = 0;
    for (damaged, bytes) in files.iter().zip(&contents) {
        let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else {
            continue;
        };
        let temp = tempfile::tempdir().unwrap();
        let copy = |path: &Path| {
            temp.path()
                .join(path.strip_prefix(original.path()).unwrap())
        };
        for (path, bytes) in files.iter().zip(&contents) {
            fs::create_dir_all(copy(path).parent().unwrap()).unwrap();
            fs::write(copy(path), bytes).unwrap();
        }
        flip(&copy(damaged), |_| last / 8);
        let opened = EmbeddedStore::open(temp.path()).ok();
        let store = opened.filter(|it| verify(it).is_ok()).unwrap_or_else(|| {
            rebuilds += 1;
            EmbeddedStore::rebuild(temp.path()).unwrap()
        });
        let (found, partial) = scan(&store);
        let is_whole = |(trace, bytes): &(_, &usize)| found.get(*trace) == Some(*bytes);
        let intact = expected.iter().filter(is_whole).count();
        let name = damaged.display();
        assert!(intact >= TRACES - 40, "{name}: {intact}");
        assert!(intact == TRACES || partial.is_some(), "{name}");
        assert!(!temp.path().join("damaged").exists(), "{name}");
    }
    assert!(rebuilds >= 10, "{rebuilds}");
}

#[test]
fn a_rebuild_continues_behind_damage_in_the_journal() {
    let temp = tempfile::tempdir().unwrap();
    let position = whole_store(temp.path()).position();
    // The tree would cut the journal at this tag of an item.
    let key = |it: &[u8]| it == b"c\0\0\0\0\0\0\0\x02\0\0\0\0";
    let tag = |bytes: &[u8]| bytes.windows(13).position(key).unwrap() - 21;
    flip(&temp.path().join("0.jnl"), tag);
    assert!(EmbeddedStore::open(temp.path()).is_err());
    fs::write(temp.path().join("rebuild"), "").unwrap();
    let store = EmbeddedStore::open(temp.path()).unwrap();
    let damage = store.damage();
    // The second revisions of the traces 41 to 49 show that their first ones are missing.
    assert_eq!((damage.traces.len(), damage.has_unnamed), (9, true));
    assert_eq!(scan(&store).0.len(), TRACES - 40 + 9);
    assert!(store.position() > position);
}

#[test]
fn a_missing_list_of_files_is_refused_and_costs_nothing() {
    // The keyspaces have the others' names, the heads, the services, and the first partition.
    for (keyspace, is_flushed) in [(0, true), (1, true), (2, true), (3, true), (3, false)] {
        let temp = tempfile::tempdir().unwrap();
        match is_flushed {
            true => drop(fill(temp.path())),
            false => drop(whole_store(temp.path())),
        }
        fs::remove_file(temp.path().join(format!("keyspaces/{keyspace}/current"))).unwrap();
        let opened = EmbeddedStore::open(temp.path());
        assert!(
            matches!(opened, Err(StoreError::Damaged { .. })),
            "{keyspace}: {opened:?}"
        );
        let (found, partial) = scan(&EmbeddedStore::rebuild(temp.path()).unwrap());
        assert_eq!((found.len(), partial), (TRACES, None), "{keyspace}");
    }
}

#[test]
fn a_missing_folder_of_the_catalog_or_the_names_is_refused_and_costs_nothing() {
    for keyspace in ["keyspaces/0", "keyspaces/2"] {
        let temp = tempfile::tempdir().unwrap();
        fill(temp.path());
        fs::remove_dir_all(temp.path().join(keyspace)).unwrap();
        let opened = EmbeddedStore::open(temp.path());
        assert!(
            matches!(opened, Err(StoreError::Damaged { .. })),
            "{keyspace}: {opened:?}"
        );
        let (found, partial) = scan(&EmbeddedStore::rebuild(temp.path()).unwrap());
        assert_eq!((found.len(), partial), (TRACES, None), "{keyspace}");
    }
}

#[test]
fn an_interrupted_removal_of_a_partition_is_not_damage() {
    let temp = tempfile::tempdir().unwrap();
    let values = fill(temp.path());
    let bytes = fs::read(&values).unwrap();
    let store = EmbeddedStore::open(temp.path()).unwrap();
    let nothing = Retention {
        max_age: Duration::from_secs(1 << 30),
        max_bytes: 0,
    };
    assert_eq!(store.expire(&nothing).unwrap().traces, TRACES as u64);
    drop(store);
    let _ = fs::remove_file(temp.path().join("keyspaces/3/current"));
    fs::create_dir_all(values.parent().unwrap()).unwrap();
    fs::write(&values, bytes).unwrap();
    assert!(EmbeddedStore::open(temp.path()).unwrap().damage().is_none());
    assert!(!values.exists());
}

#[test]
fn an_emptied_journal_is_refused_even_if_the_partition_was_flushed() {
    let temp = tempfile::tempdir().unwrap();
    fill(temp.path());
    fs::write(temp.path().join("0.jnl"), "").unwrap();
    let opened = EmbeddedStore::open(temp.path());
    assert!(
        matches!(opened, Err(StoreError::Damaged { .. })),
        "{opened:?}"
    );
    let store = EmbeddedStore::rebuild(temp.path()).unwrap();
    assert_eq!(scan(&store).0.len(), TRACES);
    assert!(store.get(trace_id(1)).unwrap().is_some());
}

#[test]
fn a_vanished_directory_is_reported_until_the_store_is_verified() {
    let temp = tempfile::tempdir().unwrap();
    let [dir, away] = ["store", "away"].map(|name| temp.path().join(name));
    fill(&dir);
    let store = EmbeddedStore::open(&dir).unwrap();
    fs::rename(&dir, &away).unwrap();
    assert!(store.get(trace_id(1)).is_err());
    assert!(verify(&store).is_err());
    fs::rename(&away, &dir).unwrap();
    assert!(store.damage().read_error.is_some());
    verify(&store).unwrap();
    assert_eq!(store.damage(), Default::default());
}

#[test]
fn a_file_that_is_deleted_while_the_store_runs_is_damage() {
    let (temp, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let values = fill(temp.path());
    let store = EmbeddedStore::open(temp.path()).unwrap();
    fs::remove_file(values).unwrap();
    assert_eq!(scan(&store).1, Some(Partial::Damaged));
    verify(&store).unwrap();
    // Only the small put is in a table.
    assert_eq!(store.damage().traces.len(), TRACES - 1);
    let whole = whole_store(other.path());
    restore(&store, &whole);
    assert_eq!(scan(&store), scan(&whole));
}

#[test]
fn a_rebuild_continues_from_any_step_without_its_request() {
    let names = ["0.jnl", "keyspaces", "version", "last-block"];
    // The number of files that have moved, whether that is recorded, and whether the new tree exists.
    let moving = (0..=names.len()).map(|moved| (moved, false, false));
    let later = [(4, true, false), (4, true, true), (4, false, true)];
    for state @ (moved, is_recorded, has_new_tree) in moving.chain(later) {
        let temp = tempfile::tempdir().unwrap();
        let (dir, held) = (temp.path(), temp.path().join("held"));
        drop(whole_store(dir));
        fs::create_dir(&held).unwrap();
        for name in &names[..moved] {
            fs::rename(dir.join(name), held.join(name)).unwrap();
        }
        if is_recorded {
            fs::write(held.join("moved"), "").unwrap();
        }
        if has_new_tree {
            drop(EmbeddedStore::open(dir).unwrap());
        }
        fs::rename(held, dir.join("damaged")).unwrap();
        let (found, partial) = scan(&EmbeddedStore::open(dir).unwrap());
        assert_eq!((found.len(), partial), (TRACES, None), "{state:?}");
        for name in ["damaged", "rebuild", "rebuilt"] {
            assert!(!dir.join(name).exists(), "{state:?}: {name}");
        }
    }
}

#[test]
fn a_rebuild_continues_although_its_new_tree_is_damaged() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, held) = (&temp.path().join("store"), temp.path().join("held"));
    drop(whole_store(&held));
    fs::write(held.join("moved"), "").unwrap();
    // This trace stands for a partition that is copied already.
    let copied = Trace::new(9999, 2, 1).fragment(1);
    let new_tree = EmbeddedStore::open(dir).unwrap();
    new_tree.put(&[copied]).unwrap();
    drop(new_tree);
    fs::rename(held, dir.join("damaged")).unwrap();
    fs::remove_file(dir.join("version")).unwrap();
    let (found, partial) = scan(&EmbeddedStore::open(dir).unwrap());
    assert_eq!((found.len(), partial), (TRACES + 1, None));
    assert!(!dir.join("damaged-earlier").exists());
}

#[test]
fn a_missing_folder_of_values_is_refused_like_its_missing_files() {
    let results = [fs::remove_dir_all, |dir: PathBuf| {
        files_in(&dir).iter().try_for_each(fs::remove_file)
    }]
    .map(|delete| {
        let temp = tempfile::tempdir().unwrap();
        delete(fill(temp.path()).parent().unwrap().to_owned()).unwrap();
        let error = EmbeddedStore::open(temp.path()).unwrap_err();
        assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
        let (found, partial) = scan(&EmbeddedStore::rebuild(temp.path()).unwrap());
        assert!(found.len() == TRACES || partial.is_some());
        found
    });
    assert_eq!(results[0], results[1]);
}

#[test]
fn a_deleted_partition_is_refused_and_an_expired_one_is_not() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, away) = (&temp.path().join("store"), temp.path().join("away"));
    fill(dir);
    let oldest = dir.join("keyspaces/3");
    fs::rename(&oldest, &away).unwrap();
    let error = EmbeddedStore::open(dir).unwrap_err();
    assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
    assert!(!oldest.exists());

    fs::rename(&away, &oldest).unwrap();
    let store = EmbeddedStore::open(dir).unwrap();
    let retention = Retention {
        max_age: Duration::from_secs(3600),
        max_bytes: 0,
    };
    assert!(store.expire(&retention).unwrap().traces > 0);
    drop(store);
    assert!(EmbeddedStore::open(dir).unwrap().damage().is_none());
    assert!(!oldest.exists());
}

#[test]
fn the_remains_of_a_complete_rebuild_cost_nothing() {
    // Release 0.5 deleted the folder under its first name, and its files in any order.
    for remains in [
        "rebuilt/0.jnl",
        "damaged/moved",
        "damaged/0.jnl",
        "damaged/7.jnl",
    ] {
        let temp = tempfile::tempdir().unwrap();
        drop(whole_store(temp.path()));
        let file = temp.path().join(remains);
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(&file, "").unwrap();
        let (found, partial) = scan(&EmbeddedStore::open(temp.path()).unwrap());
        assert_eq!((found.len(), partial), (TRACES, None), "{remains}");
        assert!(!file.parent().unwrap().exists(), "{remains}");
    }
}
