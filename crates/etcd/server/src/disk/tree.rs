//! The core's table in fjall, an LSM tree. All data is in one keyspace, so a crash leaves a prefix of the batches.

use super::lookups::Lookups;
use bytes::Bytes;
use fjall::config::CompressionPolicy;
use fjall::{
    AbstractTree, Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, PersistMode,
    Readable, Slice, Snapshot,
};
use parking_lot::Mutex;
use quorate::storage::{open_fjall, sync_keyspaces, write_journal_anew};
use quorate_etcd_core::{Error, Result, Table, TableMut, Visitor};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::path::Path;
use std::sync::Arc;

const MEMTABLE_BYTES: u64 = 8 << 20;
const CACHE_BYTES: u64 = 32 << 20;
/// fjall's minimum. A start reads the journal, so this bounds its time.
const JOURNAL_BYTES: u64 = 64 << 20;
/// Longer values are written to files of their own, which compactions of the tree do not copy.
const SEPARATED_BYTES: u32 = 256;
/// fjall's limit. The core stores only shorter keys, but clients may ask for longer ones.
const KEY_BYTES_MAX: usize = u16::MAX as usize;

fn failed(error: fjall::Error) -> Error {
    Error::Io(match error {
        fjall::Error::Io(error) => error,
        other => std::io::Error::other(other),
    })
}

#[derive(Clone)]
pub(super) struct Tree {
    database: Database,
    keyspace: Keyspace,
    /// Only for the one open [`Transaction`], as readers see older states.
    lookups: Arc<Mutex<Lookups>>,
}

impl Tree {
    /// A journal may be cut anywhere, because the replica catches up from its log or from an image.
    pub(super) fn open(dir: &Path) -> Result<Self> {
        open_fjall(dir, || Tree::open_once(dir))?
    }

    fn open_once(dir: &Path) -> Result<Self> {
        let database = Database::builder(dir)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES)
            // The first worker only flushes. It spins while a request for compaction finds no other worker idle.
            .worker_threads(3);
        let database = database.open().map_err(failed)?;
        write_journal_anew(dir)?;
        let options = || {
            let separation = KvSeparationOptions::default()
                .separation_threshold(SEPARATED_BYTES)
                .age_cutoff(1.0);
            KeyspaceCreateOptions::default()
                .data_block_compression_policy(CompressionPolicy::disabled())
                .with_kv_separation(Some(separation))
        };
        let keyspace = database.keyspace("table", options).map_err(failed)?;
        sync_keyspaces(dir)?;
        Ok(Tree {
            database,
            keyspace,
            lookups: Arc::default(),
        })
    }

    pub(super) fn reader(&self) -> Reader {
        Reader {
            snapshot: self.database.snapshot(),
            tree: self.clone(),
        }
    }

    pub(super) fn begin(&self) -> Transaction {
        Transaction {
            base: self.reader(),
            changes: BTreeMap::new(),
            changed_bytes: 0,
        }
    }

    pub(super) fn sync(&self) -> Result<()> {
        (self.database.persist(PersistMode::SyncData)).map_err(failed)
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

/// The table after some batch.
pub struct Reader {
    snapshot: Snapshot,
    tree: Tree,
}

impl Reader {
    /// The length of the tree's files, without its journal.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.tree.keyspace.disk_space()
    }

    /// Writes the memtable to a file. Only then does the tree delete the files that no reader needs.
    pub(crate) fn flush(&self) -> Result<()> {
        (self.tree.keyspace.rotate_memtable_and_wait()).map_err(failed)
    }

    /// Rewrites the tree without its deleted entries. Batches and reads continue meanwhile.
    pub(crate) fn defragment(&self) -> Result<()> {
        let keyspace = &self.tree.keyspace;
        self.flush()?;
        // The first pass finds the dead values, and the second one rewrites their files.
        keyspace.major_compact().map_err(failed)?;
        keyspace.major_compact().map_err(failed)
    }
}

impl Table for Reader {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let value = self.snapshot.get(&self.tree.keyspace, key);
        Ok(value.map_err(failed)?.map(Bytes::from_owner))
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        let [first, end] = [first, end].map(|key| &key[..key.len().min(KEY_BYTES_MAX)]);
        for entry in self.snapshot.range(&self.tree.keyspace, first..end) {
            let (key, value) = entry.into_inner().map_err(failed)?;
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }
}

/// The changes of one batch, on top of the table before it.
pub(crate) struct Transaction {
    base: Reader,
    changes: BTreeMap<Vec<u8>, Option<Slice>>,
    changed_bytes: u64,
}

impl Transaction {
    /// Writes the changes atomically, so that they survive the process, but not a power failure.
    pub(super) fn commit(&mut self) -> Result<()> {
        let Tree {
            database,
            keyspace,
            lookups,
        } = &self.base.tree;
        // fjall would ask its workers for a new memtable after every further write, and can deadlock when their queue is
        // full. So the memtable is replaced here, long before fjall's own limit.
        if keyspace.tree.active_memtable().size() > MEMTABLE_BYTES {
            keyspace.rotate_memtable().map_err(failed)?;
        }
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
}

impl Table for Transaction {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone().map(Bytes::from_owner)),
            None => (self.base.tree.lookups.lock()).get(key, || self.base.get(key)),
        }
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        let bounds = (Included(first), Excluded(end));
        let mut changes = self.changes.range::<[u8], _>(bounds).peekable();
        let mut continues = true;
        let mut offer = |key: &[u8], value: Option<&[u8]>| -> Result<bool> {
            if let Some(value) = value.filter(|_| continues) {
                continues = visit(key, value)?;
            }
            Ok(continues)
        };
        self.base.scan(first, end, &mut |key, value| {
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
            *self = self.base.tree.begin();
        }
        Ok(())
    }
}
