//! A block, which one put writes into a partition: chunks of spans, a table of summaries, and an entry of the index.
//!
//! Traces are not stored one by one. Neighbours share most of their text, so compressed together they
//! are smaller than alone and cost less; and a block is a dozen writes into the tree instead of
//! thousands. A trace is read by decompressing the one chunk that it is in.

use std::ops::Range;

use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch, UserValue};
use serde::{Deserialize, Serialize};

use super::head::Location;
use super::merge::Earlier;
use super::reader::Reader;
use super::row::{Row, RowToWrite};
use crate::{Fragment, StoreError, Summary};

/// A chunk is closed when it has this much before compression: enough for the compression to find what
/// repeats, little enough to be decompressed for one trace.
pub(crate) const CHUNK_BYTES: usize = 128 << 10;
/// The most bytes in memory at once when a trace is read.
pub(crate) const FRAGMENT_BYTES_MAX: usize = 1 << 30;
/// The level at which zstd takes a fifth less time than lz4, and a tenth less space.
const COMPRESSION_LEVEL: i32 = -4;

/// The counts of a block, and the bounds that let a scan skip it while it is not indexed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) block: u64,
    pub(crate) min_start: u64,
    pub(crate) max_start: u64,
    pub(crate) max_duration: u64,
    /// Unused, but part of the stored encoding.
    services: u128,
    /// Of the worst fault.
    pub(crate) severity: u8,
    /// One bit for each verdict.
    pub(crate) verdicts: u8,
    pub(crate) has_errors: bool,
    /// Rows that are the first of their trace.
    pub(crate) new_traces: u32,
    pub(crate) amendments: u32,
    pub(crate) dropped: u32,
    pub(crate) spans: u64,
    pub(crate) raw_bytes: u64,
    pub(crate) stored_bytes: u64,
}

impl Entry {
    fn empty(block: u64) -> Entry {
        Entry {
            block,
            min_start: u64::MAX,
            max_start: 0,
            max_duration: 0,
            services: 0,
            severity: 0,
            verdicts: 0,
            has_errors: false,
            new_traces: 0,
            amendments: 0,
            dropped: 0,
            spans: 0,
            raw_bytes: 0,
            stored_bytes: 0,
        }
    }

    /// No trace in the block ends later.
    pub(crate) fn end_max(&self) -> u64 {
        self.max_start.saturating_add(self.max_duration)
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        postcard::to_stdvec(self).map_err(|error| StoreError::damaged(error.to_string()))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Entry, StoreError> {
        postcard::from_bytes(bytes)
            .map_err(|_| StoreError::damaged("an entry of the index cannot be read"))
    }

    fn count(&mut self, row: &RowToWrite<'_>, raw_bytes: usize, spans: usize, is_first: bool) {
        if is_first {
            self.new_traces += 1;
        } else {
            self.amendments += 1;
        }
        if !row.kept {
            // Not found by any query.
            self.dropped += 1;
            return;
        }
        self.min_start = self.min_start.min(row.start_ns);
        self.max_start = self.max_start.max(row.start_ns);
        self.max_duration = self.max_duration.max(row.duration_ns());
        self.severity = self.severity.max(row.severity());
        self.verdicts |= 1 << row.verdict();
        self.has_errors |= row.errors() > 0;
        self.spans += spans as u64;
        self.raw_bytes += raw_bytes as u64;
    }
}

/// The [kept spans](kept_spans) of consecutive fragments, compressed before they reach a store.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The number of fragments.
    pub(crate) fragments: usize,
    pub(crate) compressed: UserValue,
}

/// The bytes that a store keeps of a fragment's spans.
pub(crate) fn kept_spans(fragment: &Fragment) -> &[u8] {
    match fragment.decision.is_kept() {
        true => &fragment.spans,
        false => &[],
    }
}

/// A block that is being put together.
pub(crate) struct Builder<'a> {
    entry: Entry,
    rows: Vec<RowToWrite<'a>>,
    /// The chunk that is being filled.
    chunk: Vec<u8>,
    chunks: Vec<UserValue>,
}

pub(crate) const LENGTH_BYTES: usize = 4;

/// Compresses parts of blocks; keeps its tables and its buffer for the next one.
pub(crate) struct Compressor {
    zstd: zstd::bulk::Compressor<'static>,
    out: Vec<u8>,
}

impl Compressor {
    pub(crate) fn new() -> Result<Compressor, StoreError> {
        Ok(Compressor {
            zstd: zstd::bulk::Compressor::new(COMPRESSION_LEVEL)?,
            out: Vec::new(),
        })
    }

    /// The length of `part` in 4 bytes little-endian, and a zstd frame.
    pub(crate) fn compress(&mut self, part: &[u8]) -> Result<UserValue, StoreError> {
        let room = LENGTH_BYTES + zstd::zstd_safe::compress_bound(part.len());
        if self.out.len() < room {
            self.out.resize(room, 0);
        }
        let (length, frame) = self.out.split_at_mut(LENGTH_BYTES);
        length.copy_from_slice(&(part.len() as u32).to_le_bytes());
        let written = self.zstd.compress_to_buffer(part, frame)?;
        let compressed = UserValue::from(&self.out[..LENGTH_BYTES + written]);
        // A long trace must not keep its buffer for ever.
        self.out.truncate(4 * CHUNK_BYTES);
        self.out.shrink_to_fit();
        Ok(compressed)
    }
}

impl<'a> Builder<'a> {
    pub(crate) fn new(block: u64) -> Builder<'a> {
        Builder {
            entry: Entry::empty(block),
            rows: Vec::new(),
            chunk: Vec::new(),
            chunks: Vec::new(),
        }
    }

    /// Adds a fragment, with what is written anew together with it; says where it will be.
    pub(crate) fn add(
        &mut self,
        fragment: &'a Fragment,
        earlier: &Earlier,
        is_first: bool,
        compressor: &mut Compressor,
    ) -> Result<Location, StoreError> {
        let spans = kept_spans(fragment);
        if spans.len() > FRAGMENT_BYTES_MAX {
            let bytes = spans.len();
            return Err(StoreError::TooLarge { bytes });
        }
        let length = spans.len() + earlier.spans.iter().map(Bytes::len).sum::<usize>();
        if !self.chunk.is_empty() && self.chunk.len() + length > CHUNK_BYTES {
            self.close_chunk(compressor)?;
        }
        let location = self.add_row(
            fragment,
            earlier,
            is_first,
            self.chunk.len()..self.chunk.len() + length,
        );
        if length > 0 && self.chunk.capacity() == 0 {
            self.chunk.reserve(CHUNK_BYTES);
        }
        for spans in &earlier.spans {
            self.chunk.extend_from_slice(spans);
        }
        self.chunk.extend_from_slice(spans);
        Ok(location)
    }

    /// Adds the first revisions of some traces with the chunk that has their spans, and returns their locations.
    pub(crate) fn add_chunk(
        &mut self,
        fragments: &'a [Fragment],
        chunk: &Chunk,
        compressor: &mut Compressor,
    ) -> Result<Vec<Location>, StoreError> {
        if !self.chunk.is_empty() {
            self.close_chunk(compressor)?;
        }
        let mut end = 0;
        let locations = Vec::from_iter(fragments.iter().map(|fragment| {
            let start = end;
            end += kept_spans(fragment).len();
            self.add_row(fragment, &Earlier::default(), true, start..end)
        }));
        if end > 0 {
            self.entry.stored_bytes += chunk.compressed.len() as u64;
            self.chunks.push(chunk.compressed.clone());
        }
        Ok(locations)
    }

    /// Adds the row of a fragment whose spans are at `place` in the next chunk.
    fn add_row(
        &mut self,
        fragment: &'a Fragment,
        earlier: &Earlier,
        is_first: bool,
        place: Range<usize>,
    ) -> Location {
        let row = RowToWrite::new(fragment, &earlier.ids);
        self.entry.count(
            &row,
            kept_spans(fragment).len(),
            fragment.ids.len(),
            is_first,
        );
        self.rows.push(row);
        Location {
            revision: fragment.revision,
            block: self.entry.block,
            row: self.rows.len() as u32 - 1,
            chunk: self.chunks.len() as u32,
            offset: place.start as u32,
            length: place.len() as u32,
        }
    }

    fn close_chunk(&mut self, compressor: &mut Compressor) -> Result<(), StoreError> {
        let compressed = compressor.compress(&self.chunk)?;
        self.entry.stored_bytes += compressed.len() as u64;
        self.chunks.push(compressed);
        self.chunk.clear();
        Ok(())
    }

    /// Adds the block to a batch of writes; returns its entry.
    pub(crate) fn finish(
        mut self,
        batch: &mut OwnedWriteBatch,
        keyspace: &Keyspace,
        compressor: &mut Compressor,
    ) -> Result<Entry, StoreError> {
        if !self.chunk.is_empty() {
            self.close_chunk(compressor)?;
        }
        let rows = postcard::to_stdvec(&self.rows)
            .map_err(|error| StoreError::damaged(error.to_string()))?;
        let rows = compressor.compress(&rows)?;
        self.entry.stored_bytes += rows.len() as u64;
        let block = self.entry.block;
        for (number, chunk) in (0..).zip(self.chunks) {
            batch.insert(keyspace, chunk_key(block, number), chunk);
        }
        batch.insert(keyspace, key(Kind::Rows, block), rows);
        batch.insert(keyspace, key(Kind::Entry, block), self.entry.encode()?);
        Ok(self.entry)
    }
}

/// The kind of a key in a partition: its first byte.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Kind {
    Chunk = b'c',
    Entry = b'i',
    Rows = b's',
}

pub(crate) fn key(kind: Kind, block: u64) -> [u8; 9] {
    let mut key = [kind as u8; 9];
    key[1..].copy_from_slice(&block.to_be_bytes());
    key
}

pub(crate) fn chunk_key(block: u64, chunk: u32) -> [u8; 13] {
    let mut whole = [0; 13];
    whole[..9].copy_from_slice(&key(Kind::Chunk, block));
    whole[9..].copy_from_slice(&chunk.to_be_bytes());
    whole
}

/// The summaries in `table`.
pub(crate) fn rows(table: &[u8]) -> Result<Vec<Row<'_>>, StoreError> {
    postcard::from_bytes(table).map_err(|_| StoreError::damaged("summaries cannot be read"))
}

/// The summary of this number in `table`.
pub(crate) fn row(table: &[u8], number: u32) -> Result<Row<'_>, StoreError> {
    let damaged = |_| StoreError::damaged("summaries cannot be read");
    let (count, mut rest) = postcard::take_from_bytes::<u32>(table).map_err(damaged)?;
    if number >= count {
        return Err(StoreError::damaged("a summary is missing"));
    }
    for _ in 0..number {
        (_, rest) = postcard::take_from_bytes::<Row<'_>>(rest).map_err(damaged)?;
    }
    let (row, _) = postcard::take_from_bytes(rest).map_err(damaged)?;
    Ok(row)
}

/// Reads summaries of neighbouring traces without decompressing and parsing their block's rows each time.
#[derive(Default)]
pub(crate) struct RowCache {
    block: Option<u64>,
    table: Bytes,
    /// The position of each row in `table`.
    offsets: Vec<usize>,
}

impl RowCache {
    pub(crate) fn summary(
        &mut self,
        reader: &Reader,
        keyspace: &Keyspace,
        location: Location,
    ) -> Result<Summary, StoreError> {
        let damaged = |_| StoreError::damaged("summaries cannot be read");
        if self.block != Some(location.block) {
            self.table = reader.read_once(keyspace, location.rows())?;
            let (_, rest) = postcard::take_from_bytes::<u32>(&self.table).map_err(damaged)?;
            self.offsets = vec![self.table.len() - rest.len()];
            self.block = Some(location.block);
        }
        let take = |offset: usize| postcard::take_from_bytes::<Row<'_>>(&self.table[offset..]);
        while self.offsets.len() <= location.row as usize {
            let (_, rest) = take(self.offsets[self.offsets.len() - 1]).map_err(damaged)?;
            self.offsets.push(self.table.len() - rest.len());
        }
        let (row, _) = take(self.offsets[location.row as usize]).map_err(damaged)?;
        row.summary()
    }
}
