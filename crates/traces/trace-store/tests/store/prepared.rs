//! Puts with work that the caller has done store the same as plain puts.

use std::path::Path;

use quorate_analysis::SpanIndex;
use quorate_trace::wire::{Batch, Limits};
use quorate_trace_store::{EmbeddedStore, Fragment, Parsed, Prepared, TraceStore};

use crate::storing::dropped;
use crate::support::Trace;

/// Enough spans for a segment of the index. Some traces are dropped, and some have each span twice.
fn first_revisions(numbers: std::ops::Range<u64>) -> Vec<Fragment> {
    let fragment = |number: u64| {
        let mut fragment = Trace::new(number, 14, 1 + number).fragment(1);
        if number % 10 == 1 {
            fragment.spans = fragment.spans.repeat(2).into();
        }
        if number % 10 == 2 {
            dropped(fragment)
        } else {
            fragment
        }
    };
    numbers.map(fragment).collect()
}

/// Encodes the spans as the collector does.
fn with_parsed_spans(mut fragments: Vec<Fragment>) -> Prepared {
    let parse = |fragment: &mut Fragment| {
        let received = Batch::scan(fragment.spans.clone(), &Limits::NONE).unwrap();
        let spans = Vec::from_iter(received.spans());
        let batch = Batch::gather(&spans);
        fragment.spans = batch.body().clone();
        Some(Parsed::new(batch, &SpanIndex::new(&spans)))
    };
    let parsed = fragments.iter_mut().map(parse).collect();
    Prepared::new(fragments.into(), parsed)
}

/// The blocks and the index of a closed store.
fn contents(dir: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let db = fjall::Database::builder(dir).open().unwrap();
    let names = db.list_keyspace_names();
    let name = names.iter().find(|name| name.starts_with("partition-"));
    let keyspace = db.keyspace(name.unwrap(), Default::default).unwrap();
    let items = keyspace.iter().map(|item| item.into_inner().unwrap());
    let items = items.filter(|(key, _)| b"cijs".contains(&key[0]));
    items
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

#[test]
fn parsed_spans_give_the_same_blocks_and_index() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let open = |at: usize| EmbeddedStore::open(dirs[at].path()).unwrap();
    let prepared = with_parsed_spans(first_revisions(0..512));
    open(0).put(prepared.fragments()).unwrap();
    open(1).put_prepared(&prepared).unwrap();
    let [plain, parsed] = [0, 1].map(|at| contents(dirs[at].path()));
    assert!(plain.iter().any(|(key, _)| key[0] == b'j'), "no segment");
    assert_eq!(plain.len(), parsed.len());
    for (plain, parsed) in plain.iter().zip(&parsed) {
        assert!(plain == parsed, "{:?}", plain.0);
    }
}
