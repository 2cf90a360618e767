//! Fragments as bytes, for sending them to another store.
//!
//! ```text
//! for each fragment, in postcard:  its row, as in a block
//!                                  the ids of its spans, if it is kept (the row has those of a dropped one)
//!                                  the length of its spans, which follow
//! ```

use bytes::Bytes;
use quorate_trace::{SpanId, SpanKey};

use super::row::{Row, RowToWrite};
use crate::{Fragment, StoreError};

/// A span, the digest of its content, and its parent; zeros for none.
type Ids = ([u8; 8], [u8; 8], [u8; 8]);

/// Encodes all that a store would keep of these fragments.
pub fn encode_fragments(fragments: &[Fragment]) -> Bytes {
    let size = |one: &Fragment| 512 + one.spans.len() + one.ids.len() * size_of::<Ids>();
    let mut out = Vec::with_capacity(fragments.iter().map(size).sum());
    for fragment in fragments {
        let kept = fragment.ids.iter().filter(|_| fragment.decision.is_kept());
        let ids = kept.map(|(key, parent)| {
            let parent = parent.map_or([0; 8], |parent| *parent.bytes());
            (*key.id.bytes(), key.content.to_le_bytes(), parent)
        });
        let head = (
            RowToWrite::new(fragment, &[]),
            ids.collect::<Vec<Ids>>(),
            fragment.spans.len(),
        );
        // Writing these types to a vector cannot fail.
        out = postcard::to_extend(&head, out).unwrap_or_default();
        out.extend_from_slice(&fragment.spans);
    }
    out.into()
}

/// The fragments that [`encode_fragments`] has encoded. Their spans are slices of `bytes`.
///
/// # Errors
///
/// If the bytes are not such an encoding.
pub fn decode_fragments(bytes: Bytes) -> Result<Vec<Fragment>, StoreError> {
    let damaged = || StoreError::damaged("a copy of some traces cannot be read");
    let (mut fragments, mut rest) = (Vec::new(), &bytes[..]);
    while !rest.is_empty() {
        let head = postcard::take_from_bytes::<(Row<'_>, Vec<Ids>, usize)>(rest);
        let ((row, kept, length), after) = head.map_err(|_| damaged())?;
        let spans;
        (spans, rest) = after.split_at_checked(length).ok_or_else(damaged)?;
        let kept = kept.into_iter().filter_map(|(id, content, parent)| {
            let (id, content) = (SpanId::new(id)?, u64::from_le_bytes(content));
            Some((SpanKey { id, content }, SpanId::new(parent)))
        });
        let summary = row.summary()?;
        fragments.push(Fragment {
            trace_id: summary.trace_id,
            revision: summary.revision,
            completeness: summary.completeness.clone(),
            decision: summary.decision.clone(),
            ids: row.dropped_ids().chain(kept).collect(),
            spans: bytes.slice_ref(spans),
            summary,
        });
    }
    Ok(fragments)
}
