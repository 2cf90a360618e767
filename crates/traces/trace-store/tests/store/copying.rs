//! Copying traces from one store to another.

use std::time::{Duration, SystemTime};

use quorate_trace::TraceId;
use quorate_trace_store::{EmbeddedStore, Fragment, Query, Retention, TraceStore};

use crate::storing::dropped;
use crate::support::{Trace, trace_id};

const HOUR: Duration = Duration::from_secs(3600);

fn hours(count: u32) -> Retention {
    Retention {
        max_age: HOUR * count,
        max_bytes: u64::MAX,
    }
}

fn fragment(number: u64, revision: u32) -> Fragment {
    let first = 2 * (revision as usize - 1);
    Trace::new(number, first + 2, number + 1)
        .without_first(first)
        .fragment(revision)
}

#[test]
fn changes_come_in_pages_in_the_order_of_their_puts() {
    let temp = tempfile::tempdir().unwrap();
    let store = EmbeddedStore::open(temp.path()).unwrap();
    let template = dropped(fragment(0, 1));
    let numbered = |number| Fragment {
        trace_id: trace_id(number),
        ..template.clone()
    };
    store
        .put(&(0..5000).map(numbered).collect::<Vec<_>>())
        .unwrap();
    let middle = store.position();
    // The amendment goes into an earlier partition than the trace before it.
    store
        .expire(&Retention {
            max_bytes: 4 << 20,
            ..hours(1)
        })
        .unwrap();
    store
        .put_copies(&[fragment(6000, 1)], SystemTime::now() - HOUR / 2)
        .unwrap();
    store.put(&[fragment(2, 2)]).unwrap();

    let is_even = |trace: TraceId| trace.bytes()[15].is_multiple_of(2);
    let first = store.changes(0..middle, &is_even).unwrap();
    let second = store
        .changes(first.next.unwrap()..middle, &is_even)
        .unwrap();
    assert_eq!(second.next, None);
    let expected: Vec<_> = (0..5000).step_by(2).map(|n| (trace_id(n), 1)).collect();
    assert_eq!([first.traces, second.traces].concat(), expected);
    let rest = store.changes(middle..u64::MAX, &is_even).unwrap();
    assert_eq!(rest.traces, [(trace_id(6000), 1), (trace_id(2), 2)]);
}

#[test]
fn the_position_survives_a_restart_after_everything_has_expired() {
    let temp = tempfile::tempdir().unwrap();
    let store = EmbeddedStore::open(temp.path()).unwrap();
    let before = store.position();
    store.put(&[fragment(1, 1)]).unwrap();
    let position = store.position();
    assert!(position > before);
    assert_eq!(store.expire(&hours(0)).unwrap().traces, 1);
    drop(store);
    let store = EmbeddedStore::open(temp.path()).unwrap();
    assert_eq!(store.position(), position);
}

#[test]
fn copies_are_listed_when_the_retention_reaches_back_before_1970() {
    let temp = tempfile::tempdir().unwrap();
    let store = EmbeddedStore::open(temp.path()).unwrap();
    store.expire(&hours(1000 * 365 * 24)).unwrap();
    for (number, stored_at) in [(1, SystemTime::now() - HOUR), (2, SystemTime::UNIX_EPOCH)] {
        store.put_copies(&[fragment(number, 1)], stored_at).unwrap();
    }
    let listed = store.changes(0..u64::MAX, &|_| true).unwrap();
    assert_eq!(listed.traces, [(trace_id(1), 1), (trace_id(2), 1)]);
}

#[test]
fn a_copy_has_the_spans_and_the_decisions_of_all_revisions() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [source, target] = [0, 1].map(|at| EmbeddedStore::open(dirs[at].path()).unwrap());
    for revision in 1..=20 {
        let kept_late = if revision < 3 { dropped } else { |kept| kept };
        let fragments = [
            fragment(1, revision),
            dropped(fragment(2, revision)),
            kept_late(fragment(3, revision)),
        ];
        source.put(&fragments).unwrap();
    }
    for (number, fragments) in [(1, 1), (2, 1), (3, 2)] {
        let trace = trace_id(number);
        let copy = source.copy(trace).unwrap().unwrap();
        assert_eq!(copy.fragments.len(), fragments);
        target.put_copies(&copy.fragments, copy.stored_at).unwrap();
        // The copy has a gap in its revisions, and can still be amended.
        let [original, copied] = [&source, &target].map(|store| {
            store.put(&[fragment(number, 21)]).unwrap();
            let mut base = store.base(trace).unwrap().unwrap();
            base.ids.sort();
            (base, store.get(trace).unwrap().unwrap().spans)
        });
        assert_eq!(original.0.ids.len(), 42);
        assert_eq!(original, copied);
    }
    assert!(source.copy(trace_id(4)).unwrap().is_none());
}

#[test]
fn copies_in_a_new_store_expire_by_their_original_age() {
    let temp = tempfile::tempdir().unwrap();
    let mut store = EmbeddedStore::open(temp.path()).unwrap();
    store.expire(&hours(80)).unwrap();
    store.put(&[fragment(0, 1)]).unwrap();
    for age in [25, 75, 45] {
        let stored_at = SystemTime::now() - HOUR * age;
        store
            .put_copies(&[fragment(age.into(), 1)], stored_at)
            .unwrap();
    }
    let left_after = |store: &EmbeddedStore, max_age| {
        store.expire(&hours(max_age)).unwrap();
        let found = store.search(&Query::default()).unwrap().summaries;
        found.iter().map(|one| one.start_ns - 1).collect::<Vec<_>>()
    };
    assert_eq!(left_after(&store, 76), [75, 45, 25, 0]);
    assert_eq!(left_after(&store, 55), [45, 25, 0]);
    drop(store);
    store = EmbeddedStore::open(temp.path()).unwrap();
    assert_eq!(left_after(&store, 35), [25, 0]);
    // The numbers of expired partitions are not used again, so expired traces stay away.
    store
        .put_copies(&[fragment(70, 1)], SystemTime::now() - HOUR * 70)
        .unwrap();
    assert!(store.get(trace_id(45)).unwrap().is_none());
    assert_eq!(left_after(&store, 15), [0]);
}
