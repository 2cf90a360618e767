//! Fragments as bytes, for sending them to another store. Numbers and heads are in postcard.
//!
//! ```text
//! head    a fragment's row, as in a block
//!         the ids of its spans, if it is kept (the row has those of a dropped one)
//!         the length of its spans
//! plain   for each fragment: its head, and its spans
//! packed  16 zero bytes, and the number of the format
//!         for each chunk: the number of its fragments, their heads, its length, and the chunk as a block has it
//! ```
//!
//! A row begins with its trace id, which is never zero. So the forms cannot be confused.

use bytes::Bytes;
use quorate_trace::{SpanId, SpanKey};
use zstd::bulk::Decompressor;

use super::BLOCK_FRAGMENTS;
use super::block::{CHUNK_BYTES, Chunk, Compressor, kept_spans};
use super::reader::decompress;
use super::row::{Row, RowToWrite};
use crate::{Fragment, Prepared, StoreError};

const PACKED: [u8; 16] = [0; 16];
const PACKED_FORMAT: u8 = 1;

/// A span, the digest of its content, and its parent; zeros for none.
type Ids = ([u8; 8], [u8; 8], [u8; 8]);

/// Encodes all that a store would keep of these fragments.
pub fn encode_fragments(fragments: &[Fragment]) -> Bytes {
    let size = |one: &Fragment| usual_head_bytes(one) + one.spans.len();
    let mut out = Vec::with_capacity(fragments.iter().map(size).sum());
    for fragment in fragments {
        put_head(&mut out, fragment, fragment.spans.len());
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
    Ok(decode(&bytes)?.0)
}

impl Prepared {
    /// Encodes the fragments with their spans compressed. This store and the receiving ones keep the same chunks, so
    /// the spans are compressed only once.
    ///
    /// # Errors
    ///
    /// If the compression fails.
    pub fn pack(&mut self) -> Result<Bytes, StoreError> {
        self.compress(self.fragments.len())?;
        let chunks = &self.chunks;
        let heads = self.fragments.iter().map(usual_head_bytes);
        let size: usize = heads
            .chain(chunks.iter().map(|it| it.compressed.len()))
            .sum();
        let mut out = Vec::with_capacity(size);
        out.extend_from_slice(&PACKED);
        out.push(PACKED_FORMAT);
        let mut fragments = self.fragments.iter();
        for chunk in chunks {
            put(&mut out, &chunk.fragments);
            for fragment in fragments.by_ref().take(chunk.fragments) {
                put_head(&mut out, fragment, kept_spans(fragment).len());
            }
            put(&mut out, &chunk.compressed.len());
            out.extend_from_slice(&chunk.compressed);
        }
        Ok(out.into())
    }

    /// Compresses the spans of the leading first revisions. The store then neither copies nor compresses them.
    ///
    /// # Errors
    ///
    /// If the compression fails.
    pub fn compress_new_traces(&mut self) -> Result<(), StoreError> {
        let new = self.fragments.iter().take_while(|it| it.revision == 1);
        self.compress(new.count())
    }

    /// Compresses the spans of the first `count` fragments.
    fn compress(&mut self, count: usize) -> Result<(), StoreError> {
        let mut compressor = Compressor::new()?;
        let (mut chunks, mut copy, mut next) = (Vec::new(), Vec::new(), 0);
        while next < count {
            let positions = next..next + chunk_length(&self.fragments[next..count]);
            next = positions.end;
            let fragments = &self.fragments[positions.clone()];
            let plain = match (self.adjacent_spans(positions), fragments) {
                (Some(adjacent), _) => adjacent,
                (None, [only]) => kept_spans(only),
                (None, several) => {
                    copy.clear();
                    several
                        .iter()
                        .for_each(|it| copy.extend_from_slice(kept_spans(it)));
                    &copy
                }
            };
            chunks.push(Chunk {
                fragments: fragments.len(),
                compressed: compressor.compress(plain)?,
            });
        }
        self.chunks = chunks;
        Ok(())
    }

    /// Decodes the result of [`Prepared::pack`] or of [`encode_fragments`].
    ///
    /// # Errors
    ///
    /// If the bytes are not such an encoding.
    pub fn decode(bytes: &Bytes) -> Result<Prepared, StoreError> {
        let (fragments, chunks) = decode(bytes)?;
        let mut prepared = Prepared::from(fragments);
        prepared.chunks = chunks;
        Ok(prepared)
    }
}

/// The number of leading fragments that share a chunk; at least one. A store rewrites a chunk that has amendments, so
/// first revisions get chunks of their own.
fn chunk_length(fragments: &[Fragment]) -> usize {
    let mut bytes = 0;
    let fitting = fragments.iter().take(BLOCK_FRAGMENTS).take_while(|it| {
        bytes += kept_spans(it).len();
        bytes <= CHUNK_BYTES && (it.revision == 1) == (fragments[0].revision == 1)
    });
    fitting.count().max(1)
}

fn usual_head_bytes(fragment: &Fragment) -> usize {
    512 + fragment.ids.len() * size_of::<Ids>()
}

fn put(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    // Writing these types to a vector cannot fail.
    *out = postcard::to_extend(value, std::mem::take(out)).unwrap_or_default();
}

fn put_head(out: &mut Vec<u8>, fragment: &Fragment, span_bytes: usize) {
    let kept = if fragment.decision.is_kept() {
        &fragment.ids[..]
    } else {
        &[]
    };
    put(out, &(RowToWrite::new(fragment, &[]), kept.len()));
    for (key, parent) in kept {
        let parent = parent.map_or([0; 8], |parent| *parent.bytes());
        out.extend_from_slice([*key.id.bytes(), key.content.to_le_bytes(), parent].as_flattened());
    }
    put(out, &span_bytes);
}

/// Decodes either form. Only the packed one has chunks.
fn decode(bytes: &Bytes) -> Result<(Vec<Fragment>, Vec<Chunk>), StoreError> {
    match bytes.strip_prefix(&PACKED) {
        Some([PACKED_FORMAT, rest @ ..]) => decode_packed(rest),
        Some(_) => Err(StoreError::damaged(
            "a copy of some traces has the format of a later release",
        )),
        None => Ok((decode_plain(bytes)?, Vec::new())),
    }
}

fn decode_plain(bytes: &Bytes) -> Result<Vec<Fragment>, StoreError> {
    let (mut fragments, mut rest) = (Vec::new(), &bytes[..]);
    while !rest.is_empty() {
        let (mut fragment, length) = take_head(&mut rest)?;
        fragment.spans = bytes.slice_ref(take_bytes(&mut rest, length)?);
        fragments.push(fragment);
    }
    Ok(fragments)
}

fn decode_packed(mut rest: &[u8]) -> Result<(Vec<Fragment>, Vec<Chunk>), StoreError> {
    let (mut fragments, mut chunks) = (Vec::new(), Vec::new());
    let mut decompressor = Decompressor::new()?;
    while !rest.is_empty() {
        let count: usize = take(&mut rest)?;
        let heads = (0..count).map(|_| take_head(&mut rest));
        let heads: Vec<_> = heads.collect::<Result<_, _>>()?;
        let length = take(&mut rest)?;
        let compressed = take_bytes(&mut rest, length)?;
        let plain = Bytes::from(decompress(compressed, &mut decompressor)?);
        let mut spans = &plain[..];
        for (mut fragment, length) in heads {
            fragment.spans = plain.slice_ref(take_bytes(&mut spans, length)?);
            // A store computes the offsets in the chunk from the kept spans.
            if kept_spans(&fragment).len() != length {
                return Err(damaged());
            }
            fragments.push(fragment);
        }
        if count == 0 || !spans.is_empty() {
            return Err(damaged());
        }
        chunks.push(Chunk {
            fragments: count,
            compressed: compressed.into(),
        });
    }
    Ok((fragments, chunks))
}

fn take<'a, T: serde::Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, StoreError> {
    let value;
    (value, *rest) = postcard::take_from_bytes(rest).map_err(|_| damaged())?;
    Ok(value)
}

fn take_bytes<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], StoreError> {
    rest.split_off(..length).ok_or_else(damaged)
}

/// A fragment without its spans, and their length.
fn take_head(rest: &mut &[u8]) -> Result<(Fragment, usize), StoreError> {
    let (row, kept, length) = take::<(Row<'_>, Vec<Ids>, usize)>(rest)?;
    let mut ids = Vec::with_capacity(kept.len());
    ids.extend(row.dropped_ids());
    ids.extend(kept.into_iter().filter_map(|(id, content, parent)| {
        let (id, content) = (SpanId::new(id)?, u64::from_le_bytes(content));
        Some((SpanKey { id, content }, SpanId::new(parent)))
    }));
    let summary = row.summary()?;
    let fragment = Fragment {
        trace_id: summary.trace_id,
        revision: summary.revision,
        completeness: summary.completeness.clone(),
        decision: summary.decision.clone(),
        ids,
        spans: Bytes::new(),
        summary,
    };
    Ok((fragment, length))
}

fn damaged() -> StoreError {
    StoreError::damaged("a copy of some traces cannot be read")
}
