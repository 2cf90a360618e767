//! The core's table in fjall, an LSM tree. All data is in one keyspace, so a crash leaves a prefix of the batches.

use super::gaps::{Gaps, SLOW};
use super::lookups::Lookups;
use bytes::Bytes;
use fjall::config::CompressionPolicy;
use fjall::{
    AbstractTree, AnyTree, Database, Guard, Keyspace, KeyspaceCreateOptions, KvSeparationOptions,
    PersistMode, Readable, Slice, Snapshot,
};
use parking_lot::Mutex;
use quorate::protocol::storage::lsm::{self, Failure, keyspace_options};
use quorate_etcd_core::{Error, Result, Table, TableMut, Visitor, is_present};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Bound::{Excluded, Included};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const MEMTABLE_BYTES: u64 = 8 << 20;
const CACHE_BYTES: u64 = 32 << 20;
/// fjall's minimum. A start reads the journal, so this bounds its time.
const JOURNAL_BYTES: u64 = 64 << 20;
/// Longer values are written to files of their own, which compactions of the tree do not copy.
const SEPARATED_BYTES: u32 = 256;
/// fjall's limit. The core stores only shorter keys, but clients may ask for longer ones.
const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// fjall stops writes while more memtables than this wait for their flush.
const SEALED_MAX: usize = 3;
const FLUSH_POLL: Duration = Duration::from_millis(10);

/// The number of fjall's threads. Of several, the first one only flushes, so that writes continue during a defragmentation.
///
/// That thread spins without a system call while a request for compaction finds no other one idle. A simulation never
/// preempts such a loop, so simulated members get one thread through the variable `QUORATE_STORE_THREADS`.
fn worker_threads() -> usize {
    let chosen = std::env::var("QUORATE_STORE_THREADS").ok();
    let chosen = chosen.and_then(|it| it.parse().ok());
    chosen.map_or(3, NonZeroUsize::get)
}

/// Distinguishes damaged files, which an image can replace, from a disk that fails.
fn failed(error: fjall::Error) -> Error {
    match lsm::damage(&error) {
        Some(damage) => Error::Corrupt(damage.to_string()),
        None => Error::Io(lsm::into_io(error)),
    }
}

fn options() -> KeyspaceCreateOptions {
    let separation = KvSeparationOptions::default()
        .separation_threshold(SEPARATED_BYTES)
        .age_cutoff(1.0);
    keyspace_options()
        .data_block_compression_policy(CompressionPolicy::disabled())
        .with_kv_separation(Some(separation))
}

#[derive(Clone)]
pub struct Tree {
    database: Database,
    keyspace: Keyspace,
    /// Only for the one open [`Transaction`], as readers see older states.
    lookups: Arc<Mutex<Lookups>>,
    pub gaps: Arc<Mutex<Gaps>>,
    /// Scans with the same first key take turns until their first entry, so that they do not all step over the same gap.
    turns: Arc<[Mutex<()>; 32]>,
}

impl Tree {
    /// A journal may be cut anywhere, because the replica catches up from its log or from an image.
    pub fn open(dir: &Path) -> Result<Self> {
        let configure: lsm::Configure<'_> = &|builder| {
            builder
                .cache_size(CACHE_BYTES)
                .max_journaling_size(JOURNAL_BYTES)
                .worker_threads(worker_threads())
        };
        let opened = lsm::open(
            dir,
            configure,
            [("table", options)],
            |database, [keyspace]| {
                Ok(Tree {
                    database,
                    keyspace,
                    lookups: Arc::default(),
                    gaps: Arc::default(),
                    turns: Arc::default(),
                })
            },
        );
        opened.map_err(failed)
    }

    /// Must not be called during a commit.
    pub fn reader(&self) -> Reader {
        Reader(Arc::new(Moment {
            snapshot: self.database.snapshot(),
            generation: self.gaps.lock().generation(),
            tree: self.clone(),
        }))
    }

    pub(super) fn sync(&self) -> Result<()> {
        (self.database.persist(PersistMode::SyncData)).map_err(failed)
    }

    /// The memtable keeps every value that an entry has had, and scans step over them all. This begins a flush, which drops
    /// them, unless they are too few to be worth a file.
    pub(super) fn drop_overwritten(&self) -> Result<()> {
        if self.keyspace.tree.active_memtable().size() > MEMTABLE_BYTES / 4 {
            self.rotate(SEALED_MAX)?;
        }
        Ok(())
    }

    /// Replaces the memtable, and waits until at most `sealed_max` earlier ones are left to flush. fjall's own waits never end
    /// if a flush fails.
    fn rotate(&self, sealed_max: usize) -> Result<()> {
        self.keyspace.rotate_memtable().map_err(failed)?;
        while self.keyspace.sealed_memtable_count() > sealed_max {
            // This is refused once a worker has failed.
            (self.database.persist(PersistMode::Buffer)).map_err(failed)?;
            std::thread::sleep(FLUSH_POLL);
        }
        Ok(())
    }

    /// Fills an empty tree with the entries that `next` returns, in ascending order.
    pub(super) fn ingest(
        &self,
        mut next: impl FnMut() -> Result<Option<(Vec<u8>, Vec<u8>)>>,
    ) -> Result<()> {
        let mut ingestion = self.keyspace.start_ingestion().map_err(failed)?;
        while let Some((key, value)) = next()? {
            ingestion.write(key, value).map_err(failed)?;
        }
        ingestion.finish().map_err(failed)
    }
}

/// The table after some batch. Cheap to clone.
#[derive(Clone)]
pub struct Reader(Arc<Moment>);

struct Moment {
    snapshot: Snapshot,
    generation: u64,
    tree: Tree,
}

impl Reader {
    /// The number of commits that this reader sees.
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        self.0.generation
    }

    /// The number of entries in the tree now, including overwritten ones.
    #[doc(hidden)]
    pub fn stored_entries(&self) -> usize {
        self.0.tree.keyspace.approximate_len()
    }

    /// Must be called on the latest reader.
    #[doc(hidden)]
    pub fn begin(&self) -> Transaction {
        Transaction {
            base: self.clone(),
            changes: BTreeMap::new(),
            changed_bytes: 0,
        }
    }

    fn entries<'a>(
        &'a self,
        first: &'a [u8],
        end: &'a [u8],
    ) -> impl Iterator<Item = Result<(Slice, Slice)>> {
        let [first, end] = [first, end].map(|key| &key[..key.len().min(KEY_BYTES_MAX)]);
        let keyspace = &self.0.tree.keyspace;
        let entries = move || (self.0.snapshot.range(keyspace, first..end)).map(Guard::into_inner);
        entries().map(move |entry| {
            entry.map_err(|error| {
                // An iterator cannot repeat its step, so a new one must show that a bad sector or a missing file stays so.
                let repeat = || entries().try_for_each(|it| it.map(drop));
                let repeated = error
                    .io()
                    .and_then(|_| lsm::checked(keyspace, repeat).err());
                failed(repeated.unwrap_or(error))
            })
        })
    }

    /// The length of the tree's files, without its journal.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.0.tree.keyspace.disk_space()
    }

    /// Writes the memtable to a file. Only then does the tree delete the files that no reader needs.
    #[doc(hidden)]
    pub fn flush(&self) -> Result<()> {
        self.0.tree.rotate(0)
    }

    /// Rewrites the tables without their deleted entries, and the files of values that are known to have many dead ones.
    pub(crate) fn compact(&self) -> Result<()> {
        self.flush()?;
        self.0.tree.keyspace.major_compact().map_err(failed)
    }

    /// The most that [`Reader::compact`] writes for a history of `history_bytes`: all tables, and the live separated values.
    pub(crate) fn rewrite_bytes(&self, history_bytes: u64) -> u64 {
        let table_bytes = match &self.0.tree.keyspace.tree {
            AnyTree::Blob(tree) => tree.index.disk_space(),
            AnyTree::Standard(tree) => tree.disk_space(),
        };
        (self.file_bytes().max(history_bytes)).min(history_bytes + table_bytes)
    }

    /// The room for a compaction, an image or a snapshot. A snapshot's pages take up to a quarter more than the history.
    pub(crate) fn copy_bytes(&self, history_bytes: u64) -> u64 {
        (self.rewrite_bytes(history_bytes)).max(history_bytes + history_bytes / 4)
    }
}

impl Table for Reader {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let keyspace = &self.0.tree.keyspace;
        let value = lsm::checked(keyspace, || self.0.snapshot.get(keyspace, key));
        Ok(value.map_err(failed)?.map(Bytes::from_owner))
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        for entry in self.entries(first, end) {
            let (key, value) = entry?;
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    /// Seeks over the known `Gaps`, and reports the stretches without a present entry that took long.
    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        let (gaps, generation) = (&self.0.tree.gaps, self.0.generation);
        let turns = &self.0.tree.turns;
        let mut turn = Some(turns[crc32fast::hash(first) as usize % turns.len()].lock());
        let known = gaps.lock().within(first, end, generation);
        let skips = known.iter().map(|(first, end)| (&first[..], &end[..]));
        let report = |last: &Option<Slice>, next: &[u8], since: Instant| {
            if since.elapsed() > SLOW {
                let after = last.as_ref().map(|last| [&last[..], &[0]].concat());
                let first = after.as_deref().unwrap_or(first);
                gaps.lock().report(first, next, generation, since.elapsed());
            }
        };
        let (mut from, mut last, mut since) = (first, None, Instant::now());
        for (until, resume) in skips.chain([(end, end)]) {
            for entry in (from < until)
                .then(|| self.entries(from, until))
                .into_iter()
                .flatten()
            {
                let (key, value) = entry?;
                if !is_present(&key, &value) {
                    continue;
                }
                report(&last, &key, since);
                drop(turn.take());
                if !visit(&key, &value)? {
                    return Ok(());
                }
                (last, since) = (Some(key), Instant::now());
            }
            from = from.max(resume);
        }
        report(&last, end, since);
        Ok(())
    }
}

type Scan = fn(&Reader, &[u8], &[u8], Visitor<'_>) -> Result<()>;

/// The changes of one batch, on top of the table before it.
pub struct Transaction {
    base: Reader,
    changes: BTreeMap<Vec<u8>, Option<Slice>>,
    changed_bytes: u64,
}

impl Transaction {
    /// Writes the changes atomically, so that they survive the process, but not a power failure.
    pub fn commit(&mut self) -> Result<()> {
        let Tree {
            database,
            keyspace,
            lookups,
            gaps,
            ..
        } = &self.base.0.tree;
        // fjall would ask its workers for a new memtable after every further write, and can deadlock when their queue is
        // full. So the memtable is replaced here, long before fjall's own limit.
        if keyspace.tree.active_memtable().size() > MEMTABLE_BYTES {
            self.base.0.tree.rotate(SEALED_MAX)?;
        }
        let is_added = |(key, value): &(&Vec<u8>, &Option<Slice>)| {
            value.as_ref().is_some_and(|it| is_present(key, it))
        };
        (gaps.lock()).begin_commit(
            self.changes
                .iter()
                .filter(is_added)
                .map(|(key, _)| &key[..]),
        );
        let (mut batch, mut lookups) = (database.batch(), lookups.lock());
        for (key, value) in std::mem::take(&mut self.changes) {
            lookups.change(&key, value.as_deref());
            match value {
                Some(value) => batch.insert(keyspace, key, value),
                None => batch.remove(keyspace, key),
            }
        }
        batch.commit().map_err(failed)
    }

    /// Visits the entries that `scan` finds in the table before the batch, with the changes.
    fn merge(&self, scan: Scan, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        let bounds = (Included(first), Excluded(end));
        let mut changes = self.changes.range::<[u8], _>(bounds).peekable();
        let mut continues = true;
        let mut offer = |key: &[u8], value: Option<&[u8]>| -> Result<bool> {
            if let Some(value) = value.filter(|_| continues) {
                continues = visit(key, value)?;
            }
            Ok(continues)
        };
        scan(&self.base, first, end, &mut |key, value| {
            while let Some((changed, value)) = changes.next_if(|(it, _)| it[..] < *key) {
                offer(changed, value.as_deref())?;
            }
            match changes.next_if(|(changed, _)| changed[..] == *key) {
                Some((_, changed)) => offer(key, changed.as_deref()),
                None => offer(key, Some(value)),
            }
        })?;
        for (key, value) in changes {
            if !offer(key, value.as_deref())? {
                break;
            }
        }
        Ok(())
    }
}

impl Table for Transaction {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone().map(Bytes::from_owner)),
            None => (self.base.0.tree.lookups.lock()).get(key, || self.base.get(key)),
        }
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.merge(Reader::scan, first, end, visit)
    }

    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.merge(Reader::scan_present, first, end, visit)
    }
}

impl TableMut for Transaction {
    fn put(&mut self, key: Vec<u8>, value: &[u8]) {
        self.changed_bytes += (key.len() + value.len()) as u64;
        self.changes.insert(key, Some(value.into()));
    }

    fn remove(&mut self, key: Vec<u8>) {
        self.changes.insert(key, None);
    }

    fn spill(&mut self) -> Result<()> {
        if self.changed_bytes > MEMTABLE_BYTES {
            self.commit()?;
            *self = self.base.0.tree.reader().begin();
        }
        Ok(())
    }
}
