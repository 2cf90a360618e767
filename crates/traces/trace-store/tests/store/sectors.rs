//! A bad sector costs what a wrong bit costs, and a disk that fails as a whole costs nothing.

use quorate_trace_store::{EmbeddedStore, Partial, StoreError, TraceStore};
use std::fs;
use std::path::Path;

use crate::bad_disk::{on_a_bad_disk, spoil};
use crate::damage::{TRACES, files_in, fill, scan, value_of, verify};
use crate::support::{Trace, trace_id};

/// Fills a store, and spoils a sector in the spans of its first put.
fn fill_and_spoil(dir: &Path) {
    let values = fill(dir);
    spoil(&values, value_of(b"c")(&fs::read(&values).unwrap()));
}

#[test]
fn a_bad_sector_is_cut_out_by_any_reader() {
    if on_a_bad_disk().is_none() {
        return;
    }
    let late = Trace::new(1, 3, 1).without_first(2).fragment(2);
    let readers: [&dyn Fn(&EmbeddedStore); 4] = [
        &|store| assert_eq!(scan(store).0.len(), TRACES - 40),
        &|store| verify(store).unwrap(),
        &|store| assert!(store.get(trace_id(1)).unwrap().is_none()),
        &|store| assert!(store.known(late.trace_id, &late.ids).unwrap().is_none()),
    ];
    for read in readers {
        let temp = tempfile::tempdir().unwrap();
        fill_and_spoil(temp.path());
        let store = EmbeddedStore::open(temp.path()).unwrap();
        read(&store);
        let damage = store.damage();
        assert_eq!((damage.traces.len(), damage.read_error), (40, None));
        assert_eq!(scan(&store).1, Some(Partial::Damaged));
    }
}

#[test]
fn a_rebuild_skips_bad_sectors_in_every_kind_of_file() {
    if on_a_bad_disk().is_none() {
        return;
    }
    for kind in ["blobs/", "3/tables/", "0/tables/", ".jnl", "last-block"] {
        let temp = tempfile::tempdir().unwrap();
        fill(temp.path());
        let mut files = files_in(temp.path()).into_iter();
        let file = files.rfind(|it| it.to_str().unwrap().contains(kind));
        let file = file.unwrap();
        spoil(&file, 10);
        if matches!(kind, "0/tables/" | ".jnl") {
            let error = EmbeddedStore::open(temp.path()).unwrap_err();
            assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
            assert!(
                error.to_string().contains(file.to_str().unwrap()),
                "{error}"
            );
        }
        let (found, partial) = scan(&EmbeddedStore::rebuild(temp.path()).unwrap());
        assert!(found.len() >= TRACES - 40, "{kind}: {}", found.len());
        assert!(found.len() == TRACES || partial.is_some(), "{kind}");
    }
}

#[test]
fn an_outage_of_the_whole_disk_costs_nothing() {
    let Some(outage) = on_a_bad_disk() else {
        return;
    };
    let temp = tempfile::tempdir().unwrap();
    fill(temp.path());
    let store = EmbeddedStore::open(temp.path()).unwrap();
    fs::write(&outage, "").unwrap();
    assert!(matches!(store.get(trace_id(1)), Err(StoreError::Io { .. })));
    assert!(store.damage().is_none() && store.damage().read_error.is_some());
    drop(store);
    let error = EmbeddedStore::rebuild(temp.path()).unwrap_err().to_string();
    assert!(error.contains("damaged/keyspaces/3/blobs"), "{error}");

    fs::remove_file(outage).unwrap();
    let (found, partial) = scan(&EmbeddedStore::open(temp.path()).unwrap());
    assert_eq!((found.len(), partial), (TRACES, None));
}
