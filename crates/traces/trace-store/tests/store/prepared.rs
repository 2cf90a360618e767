//! Puts with work that the caller has done store the same as plain puts.

use std::path::Path;

use quorate_analysis::SpanIndex;
use quorate_trace::wire::{Batch, Limits};
use quorate_trace_store::{
    EmbeddedStore, Fragment, Prepared, Preparer, Query, TraceStore, decode_fragments,
    encode_fragments,
};

use crate::storing::dropped;
use crate::support::{Trace, trace_id};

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

/// Encodes the spans as the collector does. A few fragments keep their own, like those that sampling has changed.
fn with_parsed_spans(fragments: Vec<Fragment>) -> Prepared {
    let mut preparer = Preparer::default();
    for (at, fragment) in fragments.into_iter().enumerate() {
        let received = Batch::scan(fragment.spans.clone(), &Limits::NONE).unwrap();
        let spans = Vec::from_iter(received.spans());
        match at % 50 {
            25 => preparer.add(fragment),
            _ => preparer.add_with_spans(fragment, &spans, &SpanIndex::new(&spans)),
        }
    }
    preparer.finish()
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

#[test]
fn packed_fragments_are_stored_like_plain_ones() {
    let amendment = |number| {
        Trace::new(number, 16, 1 + number)
            .without_first(14)
            .fragment(2)
    };
    let tiny = |number| Trace::new(number, 1, 1 + number).fragment(1);
    let puts = [
        first_revisions(0..40),
        // A chunk with a stored trace, amendments of stored and of new traces, and a trace twice in one chunk.
        [
            first_revisions(39..100),
            vec![amendment(3), amendment(70)],
            first_revisions(100..102),
            first_revisions(101..130),
        ]
        .concat(),
        // More fragments than a block takes, chunks without spans, and a trace that is longer than a chunk.
        (130..430)
            .map(tiny)
            .chain((430..1000).map(tiny).map(dropped))
            .collect(),
        vec![
            tiny(1000),
            Trace::new(1001, 400, 1002).fragment(1),
            tiny(1002),
            amendment(131),
        ],
    ];
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let open = |at: usize| EmbeddedStore::open(dirs[at].path()).unwrap();
    let [plain, owner, holder, alone] = [0, 1, 2, 3].map(open);
    for fragments in puts {
        let mut prepared = with_parsed_spans(fragments);
        prepared.compress_new_traces().unwrap();
        alone.put_prepared(&prepared).unwrap();
        let packed = prepared.pack().unwrap();
        let unpacked = encode_fragments(&decode_fragments(packed.clone()).unwrap());
        assert!(unpacked == encode_fragments(prepared.fragments()));
        plain.put(prepared.fragments()).unwrap();
        owner.put_prepared(&prepared).unwrap();
        holder
            .put_prepared(&Prepared::decode(&packed).unwrap())
            .unwrap();
    }
    let describe = |store: &EmbeddedStore| {
        let traces = (0..=1002).map(|number| {
            let stored = store.get(trace_id(number)).unwrap().unwrap();
            (
                stored.summary,
                stored.spans,
                store.base(trace_id(number)).unwrap(),
            )
        });
        let query = Query {
            limit: 1000,
            ..Query::default()
        };
        let figures = store.figures();
        let counts = [
            figures.traces,
            figures.amendments,
            figures.dropped,
            figures.spans,
            figures.raw_bytes,
        ];
        (
            Vec::from_iter(traces),
            store.search(&query).unwrap().summaries,
            store.services(),
            counts,
        )
    };
    let expected = describe(&plain);
    assert!(describe(&owner) == expected);
    assert!(describe(&alone) == expected);
    drop(holder);
    let holder = open(2);
    assert!(describe(&holder) == expected);
    let mut next = Some(Default::default());
    while let Some(from) = next {
        next = holder.verify(&from).unwrap();
    }
}

#[test]
fn damaged_or_later_packed_fragments_are_refused() {
    let packed = Prepared::from(first_revisions(0..3)).pack().unwrap();
    for length in 18..packed.len() {
        assert!(
            Prepared::decode(&packed.slice(..length)).is_err(),
            "{length}"
        );
    }
    let mut later = packed.to_vec();
    later[16] += 1;
    let error = Prepared::decode(&later.into()).unwrap_err();
    assert!(error.to_string().contains("later release"), "{error}");
}
