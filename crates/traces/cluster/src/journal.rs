//! The ledgers of a node in its record log.
//!
//! All ledgers share one group of the log. A batch has a header and, for an entry, a part of its bytes. An entry that
//! is longer than [`PART_BYTES`] takes several consecutive batches, and counts only if all of them are there.

use crate::peers::{decode, encode};
use bytes::Bytes;
use quorate::GroupId;
use quorate::protocol::Machine;
use quorate::protocol::storage::{AppendError, ReadError, RecordLog};
use quorate_ledger::{Durable, Kind, LedgerId, Ledgers, Position, Record};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

/// Group 1 has the requests of a single collector.
const GROUP: GroupId = GroupId(2);

/// A longer entry is written in several parts.
pub const PART_BYTES: usize = 16 << 20;

/// The record log of a cluster node must take records of this length.
pub const RECORD_BYTES_MIN: usize = PART_BYTES;

#[derive(Serialize, Deserialize)]
struct Header {
    record: Record,
    /// The number of this part, from 0.
    part: u64,
    parts: u64,
}

/// Where an entry is.
#[derive(Clone, Debug)]
pub struct Location {
    pub(crate) position: Position,
    pub(crate) kind: Kind,
    batches: RangeInclusive<u64>,
}

/// The log, and the entries in it that are not released.
pub struct Journal {
    log: RecordLog,
    entries: BTreeMap<LedgerId, VecDeque<Location>>,
    last_batch: u64,
}

impl Journal {
    /// Reads the log; blocks.
    pub fn open(log: RecordLog) -> Result<(Journal, Durable), ReadError> {
        let mut journal = Journal {
            log: log.clone(),
            entries: BTreeMap::new(),
            last_batch: 0,
        };
        let mut durable = Durable::default();
        // The first batch of the latest record whose beginning was found.
        let mut first = None;
        log.replay_batches(GROUP, &mut |batch, bytes| {
            if std::mem::replace(&mut journal.last_batch, batch) == batch {
                return Ok(());
            }
            let header: Header = decode(&bytes).map_err(|error| error.to_string())?;
            if header.part == 0 {
                first = Some(batch);
            }
            if let Some(first) = first.filter(|_| header.part + 1 == header.parts) {
                Ledgers::apply(&mut durable, &header.record);
                journal.index(&header.record, first..=batch);
            }
            Ok(())
        })?;
        let entries = &mut journal.entries;
        entries.retain(|ledger, _| durable.ledgers.contains_key(ledger));
        for (ledger, extent) in &durable.ledgers {
            journal.release(*ledger, extent.released);
        }
        Ok((journal, durable))
    }

    /// Writes a record, with `bytes` if it is an entry. `done` runs when it is durable, which may take
    /// until after the next [`Journal::hurry`].
    pub fn write(
        &mut self,
        record: Record,
        bytes: &Bytes,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<(), AppendError> {
        let header = |part, parts| {
            encode(&Header {
                record,
                part,
                parts,
            })
        };
        if !matches!(record, Record::Entry { .. }) {
            self.last_batch = self.log.append_lazily(GROUP, vec![header(0, 1)], done)?;
            return Ok(());
        }
        let parts = bytes.len().div_ceil(PART_BYTES).max(1) as u64;
        let mut rest = bytes.clone();
        for part in 0..parts - 1 {
            let records = vec![header(part, parts), rest.split_to(PART_BYTES)];
            self.log.append(GROUP, records, Box::new(|| {}))?;
        }
        let records = vec![header(parts - 1, parts), rest];
        self.last_batch = self.log.append_lazily(GROUP, records, done)?;
        self.index(&record, self.last_batch + 1 - parts..=self.last_batch);
        Ok(())
    }

    fn index(&mut self, record: &Record, batches: RangeInclusive<u64>) {
        if let Record::Entry {
            ledger,
            position,
            kind,
        } = *record
        {
            let entries = self.entries.entry(ledger).or_default();
            entries.push_back(Location {
                position,
                kind,
                batches,
            });
        }
    }

    /// Has the log sync all written records.
    pub(crate) fn hurry(&self) {
        self.log.hurry();
    }

    /// Lets the log delete the entries of a ledger up to a position.
    pub(crate) fn release(&mut self, ledger: LedgerId, up_to: Position) {
        if let Some(entries) = self.entries.get_mut(&ledger) {
            entries.drain(..entries.partition_point(|entry| entry.position <= up_to));
        }
        self.entries.retain(|_, entries| !entries.is_empty());
        self.release_unneeded();
    }

    /// Lets the log delete all records before the first entry that is not released.
    pub(crate) fn release_unneeded(&self) {
        let first = self.entries.values().filter_map(VecDeque::front);
        let needed = first.map(|entry| *entry.batches.start()).min();
        let up_to = needed.map_or(self.last_batch, |batch| batch - 1);
        self.log.release(GROUP, up_to);
    }

    /// The places of all entries that are not released, in the order of their ledgers.
    pub(crate) fn locations(&self) -> impl Iterator<Item = &Location> {
        self.entries.values().flatten()
    }

    /// The place of an entry that is not released.
    pub fn locate(&self, ledger: LedgerId, position: Position) -> Option<Location> {
        let entries = self.entries.get(&ledger)?;
        let at = entries.binary_search_by_key(&position, |entry| entry.position);
        entries.get(at.ok()?).cloned()
    }
}

impl Location {
    /// The bytes of the entry; blocks.
    pub fn read(&self, log: &RecordLog) -> Result<Bytes, ReadError> {
        let mut parts = Vec::new();
        for batch in self.batches.clone() {
            parts.extend(log.read_batch(GROUP, batch)?.into_iter().skip(1));
        }
        Ok(match <[Bytes; 1]>::try_from(parts) {
            Ok([whole]) => whole,
            Err(parts) => parts.concat().into(),
        })
    }
}
