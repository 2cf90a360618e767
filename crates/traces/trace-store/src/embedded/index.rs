//! The search index, with which a scan skips the traces that cannot match. It never decides that a trace matches: the
//! query engine does that, on the spans or on the columns.
//!
//! A *segment* indexes consecutive blocks of one partition. It ends with the block that takes it to 4096 spans or 1024
//! revisions, so its size does not depend on the traffic. Its keys are in the partition's keyspace, so they expire with
//! the blocks and count towards the store's size. A release ignores segments of other versions, and builds its own.
//!
//! ```text
//! j, version, h, first block → header: the blocks, and bounds of times and durations; kept in memory
//! j, version, f, first block → filter: a Bloom filter over attribute values, and a description of each key
//! j, version, c, first block → table: the columns, and the place of each trace
//! j, version, n, first block → notes: the rows that amend a trace, and the rows that are not indexed
//! ```
//!
//! The index is derived data. A block that no segment covers is searched by reading its spans, with the same results. A
//! segment is built in memory, and written in the same atomic batch as its last block. A restart or a failed put
//! therefore loses the unfinished segment, but no traces. `TraceStore::build_index` indexes uncovered blocks, newest
//! partition first; the collector calls it for up to 200 ms each second.
//!
//! An amendment is indexed with all spans of its trace, and its note supersedes the trace's earlier rows. A condition is
//! thus always compared with a whole trace, and a count includes the trace once. Beyond 8 revisions or 1 MiB, that would
//! make a late span as expensive as its trace. The note then says that the row is not indexed, and scans read the trace.
//!
//! No limit of the index changes a result: beyond a limit, scans read more spans. Attributes have no columns, so a
//! metrics query that filters or groups by one reads the spans of all candidates. `tests/store/equivalence.rs` compares
//! the results with a plain evaluation of random histories; `QUORATE_SEEDS` sets their number.

mod backfill;
mod builder;
mod codec;
mod filter;
mod table;

use bytes::Bytes;
use fjall::Keyspace;
use quorate_trace::TraceId;
use serde::{Deserialize, Serialize};

use super::reader::{Part, Reader};
use crate::{Columns, StoreError};
pub(crate) use builder::{NewRow, SegmentBuilder, is_indexable};
pub(crate) use filter::Filter;
pub(crate) use table::{Outcome, Table, TableTrace};

/// The version of the format. Segments of other versions have other keys, so they are ignored and rebuilt.
const VERSION: u8 = 1;

/// A part of a segment: the third byte of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Section {
    Header = b'h',
    Filter = b'f',
    Table = b'c',
    Notes = b'n',
}

impl Section {
    pub(super) const ALL: [Section; 4] = [
        Section::Header,
        Section::Filter,
        Section::Table,
        Section::Notes,
    ];
}

pub(super) fn key(section: Section, first_block: u64) -> [u8; 11] {
    let mut key = [b'j', VERSION, section as u8, 0, 0, 0, 0, 0, 0, 0, 0];
    key[3..].copy_from_slice(&first_block.to_be_bytes());
    key
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) first_block: u64,
    pub(crate) last_block: u64,
    /// Bounds of all kept traces, whether they are indexed or not. Without any, `min_start > max_start`.
    pub(crate) min_start: u64,
    pub(crate) max_start: u64,
    pub(crate) max_end: u64,
    /// Bounds of the indexed traces.
    pub(crate) max_trace_duration: u64,
    pub(crate) max_span_duration: u64,
    pub(crate) max_severity: u8,
    /// One bit for each verdict.
    pub(crate) verdicts: u8,
    pub(crate) has_errors: bool,
    pub(crate) has_notes: bool,
    /// Whether a note has the state [`State::Unindexed`].
    pub(crate) has_unindexed: bool,
    /// The stored size of all parts.
    pub(crate) stored_bytes: u64,
}

/// A row that amends its trace, or that is kept but not indexed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Note {
    trace: [u8; 16],
    pub(crate) block: u64,
    pub(crate) row: u32,
    pub(crate) state: State,
}

/// The state of a trace in the index, as of one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    /// The segment describes the whole trace.
    Indexed,
    /// The trace has to be read.
    Unindexed,
    /// Sampling dropped the latest revision, so searches do not find the trace.
    Dropped,
}

impl Note {
    pub(crate) fn trace(&self) -> Result<TraceId, StoreError> {
        TraceId::new(self.trace).ok_or_else(codec::damaged)
    }
}

impl Segment {
    /// Reads the headers of a partition, in the order of their blocks.
    pub(crate) fn open_all(keyspace: &Keyspace) -> Result<Vec<Segment>, StoreError> {
        let headers = keyspace.range(key(Section::Header, 0)..=key(Section::Header, u64::MAX));
        let decode = |bytes: &[u8]| postcard::from_bytes(bytes).map_err(|_| codec::damaged());
        headers.map(|item| decode(&item.value()?)).collect()
    }

    /// Reads and decompresses a part other than the header.
    pub(crate) fn read(
        &self,
        section: Section,
        reader: &Reader,
        keyspace: &Keyspace,
    ) -> Result<Bytes, StoreError> {
        let block = self.first_block;
        reader.read_once(keyspace, Part::Index { section, block })
    }

    pub(crate) fn notes(
        &self,
        reader: &Reader,
        keyspace: &Keyspace,
    ) -> Result<Vec<Note>, StoreError> {
        if !self.has_notes {
            return Ok(Vec::new());
        }
        let bytes = self.read(Section::Notes, reader, keyspace)?;
        postcard::from_bytes(&bytes).map_err(|_| codec::damaged())
    }
}

pub(super) fn filter(bytes: &[u8]) -> Result<Filter<'_>, StoreError> {
    Filter::decode(bytes).ok_or_else(codec::damaged)
}

/// Decodes a table, and resets `columns` to its dictionaries and no traces.
pub(super) fn table<'a>(bytes: &'a [u8], columns: &mut Columns) -> Result<Table<'a>, StoreError> {
    Table::decode(bytes, columns).ok_or_else(codec::damaged)
}
