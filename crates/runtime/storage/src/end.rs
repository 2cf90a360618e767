//! The file `log-end`: the last round that is known to be durable, and how far each group had come.
//!
//! The log's own files cannot show that their end is missing or damaged: that looks like a last write that was torn.
//! The last round is therefore recorded outside them, after its sync. The file is written at most every [`INTERVAL`], and another
//! thread syncs it within [`SYNC_DELAY`]. After a crash it may name an earlier round, which is still a lower bound.
//!
//! The [`Table`] follows the round. A file of release 0.4 or earlier has no table, and that of 0.5 ends after its first checksum.
//!
//! ```text
//! offset  bytes  all numbers little-endian
//!      0     20  the log's id, the round, and their CRC-32
//!     20     24  the log's id, the round that the table describes, and the number of groups
//!     44     72  for each group: its number, the last batch released, the last batch written, the batch that its
//!                outline follows or 0, and the outline
//!             4  the CRC-32 of the table
//!             8  the number of groups that await their repair
//!             8  for each of them: its number
//!             4  the CRC-32 of the table and these numbers
//! ```

use crate::directory::Directory;
use crate::log::LogId;
use crate::{GroupId, HintFile, OpenError, read_leniently};
use quorate_machine::Outline;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

pub(crate) const FILE: &str = "log-end";

const TABLE_OFFSET: usize = 20;

/// A table is not written again before so much time for each of its groups has passed, which limits it to 72 kB/s.
const INTERVAL_PER_GROUP: Duration = Duration::from_millis(1);

/// The least time between two writes while the log runs. A write after every round would double the log's writes.
const INTERVAL: Duration = Duration::from_millis(100);

/// The time from a write of the file to its sync. All writes within this time share that sync.
const SYNC_DELAY: Duration = Duration::from_secs(1);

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
    /// The groups that [await](crate::unrepaired) their repair; `None` in a table of release 0.5.
    pub(crate) awaiting: Option<BTreeSet<GroupId>>,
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
        let bytes = read_leniently(&path(directory)).unwrap_or_default();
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
            awaiting: Table::decode_awaiting(content, &sum[4..]),
        })
    }

    fn decode_awaiting(table: &[u8], bytes: &[u8]) -> Option<BTreeSet<GroupId>> {
        let (count, rest) = bytes.as_chunks::<8>().0.split_first()?;
        let groups = rest.get(..usize::try_from(u64::from_le_bytes(*count)).ok()?)?;
        let (numbers, sum) = bytes.split_at(8 + 8 * groups.len());
        let groups = groups.iter().map(|it| GroupId(u64::from_le_bytes(*it)));
        let is_intact = sum.starts_with(&crc32fast::hash(&[table, numbers].concat()).to_le_bytes());
        is_intact.then(|| groups.collect())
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
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes);
        bytes.extend(hasher.clone().finalize().to_le_bytes());
        if let Some(awaiting) = &self.awaiting {
            let start = bytes.len();
            bytes.extend((awaiting.len() as u64).to_le_bytes());
            bytes.extend(awaiting.iter().flat_map(|group| group.0.to_le_bytes()));
            hasher.update(&bytes[start..]);
            bytes.extend(hasher.finalize().to_le_bytes());
        }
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
    /// Wakes the thread that syncs the file. That thread ends when this is dropped.
    syncer: Sender<()>,
    /// Whether that thread was woken, and has not begun its sync yet.
    is_sync_requested: Arc<AtomicBool>,
}

impl End {
    /// Creates the file if it is missing. Its name is durable once the caller has synced the directory.
    pub(crate) fn new(directory: &Directory, id: LogId) -> io::Result<End> {
        let (syncer, requests) = mpsc::channel();
        let mut end = End {
            path: path(directory),
            id,
            file: None,
            has_warned: false,
            unrecorded: None,
            next_write: Instant::now(),
            table_round: 0,
            next_table: Instant::now(),
            syncer,
            is_sync_requested: Arc::default(),
        };
        end.with_file(|_| Ok(()));
        let (path, is_requested) = (end.path.clone(), Arc::clone(&end.is_sync_requested));
        std::thread::Builder::new()
            .name("record-log-end".to_owned())
            .spawn(move || keep_syncing(&path, &requests, &is_requested))?;
        Ok(end)
    }

    /// Makes the next write open the file again, in case it was deleted or replaced, or has a bad sector.
    pub(crate) fn reopen(&mut self) {
        self.file = None;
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
        self.request_sync();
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
        self.request_sync();
    }

    fn request_sync(&self) {
        if !self.is_sync_requested.swap(true, Ordering::SeqCst) {
            // The thread ends only after the sender is dropped, or by a panic. The writer reports that as its own failure.
            let sent = self.syncer.send(());
            assert!(sent.is_ok(), "the thread record-log-end has panicked");
        }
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

/// Syncs the file [`SYNC_DELAY`] after each request. The writer of the log must not wait for that.
fn keep_syncing(path: &Path, requests: &Receiver<()>, is_requested: &AtomicBool) {
    let mut has_warned = false;
    // No other request arrives before the flag is cleared, so only the close of the log ends the delay early.
    while requests.recv().is_ok()
        && requests.recv_timeout(SYNC_DELAY) == Err(RecvTimeoutError::Timeout)
    {
        is_requested.store(false, Ordering::SeqCst);
        if let Err(error) = File::open(path).and_then(|file| file.sync_data())
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(file = %path.display(), %error, "cannot sync the record of the log's end");
        }
    }
}
