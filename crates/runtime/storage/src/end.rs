//! The file `log-end`: the last round that is known to be durable, and how far each group had come.
//!
//! The log's own files cannot show that their end is missing or damaged: that looks like a last write that was torn.
//! The last round is therefore recorded outside them, after its sync. The file is written at most every [`INTERVAL`] and
//! synced only at the close and by a probe, so after a crash it may name an earlier round, which is still a lower bound.
//!
//! The [`Table`] follows the round. Releases up to 0.4 neither read nor write it.
//!
//! ```text
//! offset  bytes  all numbers little-endian
//!      0     20  the log's id, the round, and their CRC-32
//!     20     24  the log's id, the round that the table describes, and the number of groups
//!     44     72  for each group: its number, the last batch released, the last batch written, the batch that its
//!                outline follows or 0, and the outline
//!             4  the CRC-32 of the table
//! ```

use crate::directory::Directory;
use crate::log::LogId;
use crate::{HintFile, OpenError};
use quorate_machine::Outline;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

pub(crate) const FILE: &str = "log-end";

const TABLE_OFFSET: usize = 20;

/// A table is not written again before so much time for each of its groups has passed, which limits it to 72 kB/s.
const INTERVAL_PER_GROUP: Duration = Duration::from_millis(1);

/// The least time between two writes while the log runs. A write after every round would double the log's writes.
const INTERVAL: Duration = Duration::from_millis(100);

fn path(directory: &Directory) -> PathBuf {
    directory.path().join(FILE)
}

/// The last round of the log `id` that is known to have been durable; 0 if none is known, as with release 0.2.
pub(crate) fn read(directory: &Directory, id: LogId) -> Result<u64, OpenError> {
    let path = path(directory);
    match HintFile::read(&path).map_err(OpenError::io("reading", &path))? {
        Some([log, round]) if log == u64::from_le_bytes(id.0) => Ok(round),
        _ => Ok(0),
    }
}

/// The progress of all groups after one round. It names what is lost if the log is damaged up to that round.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) round: u64,
    pub(crate) groups: BTreeMap<u64, Entry>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) released: u64,
    pub(crate) written: u64,
    /// The latest outline, with the batch that it follows.
    pub(crate) outline: Option<(u64, Outline)>,
}

impl Table {
    /// The table of the log `id`; an empty one if it is missing, torn or damaged.
    pub(crate) fn read(directory: &Directory, id: LogId) -> Table {
        let bytes = fs::read(path(directory)).unwrap_or_default();
        let table = bytes
            .get(TABLE_OFFSET..)
            .and_then(|it| Table::decode(it, id));
        table.unwrap_or_default()
    }

    fn decode(bytes: &[u8], id: LogId) -> Option<Table> {
        let ([log, round, count], rest) = bytes.as_chunks::<8>().0.split_first_chunk()?;
        let count = usize::try_from(u64::from_le_bytes(*count)).ok()?;
        let entries = rest.as_chunks::<9>().0.get(..count)?;
        let (content, sum) = bytes.split_at(24 + 72 * count);
        if *log != id.0 || !sum.starts_with(&crc32fast::hash(content).to_le_bytes()) {
            return None;
        }
        let groups = entries.iter().map(|entry| {
            let [group, released, written, batch, outline @ ..] = entry.map(u64::from_le_bytes);
            let entry = Entry {
                released,
                written,
                outline: (batch > 0).then_some((batch, outline)),
            };
            (group, entry)
        });
        Some(Table {
            round: u64::from_le_bytes(*round),
            groups: groups.collect(),
        })
    }

    fn encode(&self, id: LogId) -> Vec<u8> {
        let mut numbers = vec![
            u64::from_le_bytes(id.0),
            self.round,
            self.groups.len() as u64,
        ];
        for (group, entry) in &self.groups {
            let (batch, outline) = entry.outline.unwrap_or_default();
            numbers.extend([*group, entry.released, entry.written, batch]);
            numbers.extend(outline);
        }
        let mut bytes = Vec::from_iter(numbers.into_iter().flat_map(u64::to_le_bytes));
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }
}

/// The writer of the file. Its failures do not stop the log, which must open and continue on a full disk.
pub(crate) struct End {
    path: PathBuf,
    id: LogId,
    file: Option<HintFile<2>>,
    has_warned: bool,
    /// A durable round that the file does not have yet.
    unrecorded: Option<u64>,
    next_write: Instant,
    /// The round that the table in the file describes.
    table_round: u64,
    next_table: Instant,
}

impl End {
    pub(crate) fn new(directory: &Directory, id: LogId) -> End {
        End {
            path: path(directory),
            id,
            file: None,
            has_warned: false,
            unrecorded: None,
            next_write: Instant::now(),
            table_round: 0,
            next_table: Instant::now(),
        }
    }

    /// Records that `round` is durable.
    pub(crate) fn record(&mut self, round: u64) {
        let numbers = [u64::from_le_bytes(self.id.0), round];
        self.with_file(|file| file.write(numbers));
    }

    /// Leaves `round`, which is durable, to [`End::record_if_due`].
    pub(crate) fn record_soon(&mut self, round: u64) {
        self.unrecorded = Some(round);
    }

    /// Records the round that waits, or returns the time until that is due.
    pub(crate) fn record_if_due(&mut self) -> Option<Duration> {
        let (round, now) = (self.unrecorded?, Instant::now());
        if now < self.next_write {
            return Some(self.next_write - now);
        }
        (self.unrecorded, self.next_write) = (None, now + INTERVAL);
        self.record(round);
        None
    }

    /// Whether the table in the file is older than `round`, and may be replaced now.
    pub(crate) fn is_table_due(&self, round: u64) -> bool {
        self.table_round < round && Instant::now() >= self.next_table
    }

    /// Makes the table due although no round was written.
    pub(crate) fn outdate_table(&mut self) {
        self.table_round = 0;
    }

    /// Records `table`, whose round is durable.
    pub(crate) fn record_table(&mut self, table: &Table) {
        let pause = INTERVAL_PER_GROUP * table.groups.len() as u32;
        (self.table_round, self.next_table) = (table.round, Instant::now() + pause);
        let bytes = table.encode(self.id);
        self.with_file(|file| file.write_after(&bytes));
    }

    /// Makes the recorded round survive a power failure.
    pub(crate) fn sync(&mut self) {
        self.with_file(HintFile::sync);
    }

    fn with_file(&mut self, action: impl FnOnce(&HintFile<2>) -> io::Result<()>) {
        let file = self.file.take();
        let file = file.map_or_else(|| HintFile::open(&self.path), Ok);
        if let Err(error) = file.and_then(|file| action(self.file.insert(file)))
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(file = %self.path.display(), %error, "cannot record the end of the log");
        }
    }
}
