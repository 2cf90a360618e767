//! The digests by which regions compare traces.

use quorate_collector::internals::{digest, fingerprint};
use quorate_trace::{SpanId, SpanKey};

fn digest_of(spans: &[(u8, u64)]) -> u64 {
    digest(spans.iter().map(|(id, content)| {
        let id = SpanId::new([*id; 8]).unwrap();
        fingerprint(SpanKey {
            id,
            content: *content,
        })
    }))
}

#[test]
fn a_digest_depends_on_ids_contents_and_repetitions_but_not_on_order() {
    let both = digest_of(&[(1, 10), (2, 20)]);
    assert_eq!(both, digest_of(&[(2, 20), (1, 10)]));
    assert_ne!(both, digest_of(&[(1, 10), (3, 20)]));
    assert_ne!(both, digest_of(&[(1, 10), (2, 21)]));
    assert_ne!(both, digest_of(&[(1, 20), (2, 10)]));
    assert_ne!(both, digest_of(&[(1, 10), (2, 20), (3, 30), (3, 30)]));
}
