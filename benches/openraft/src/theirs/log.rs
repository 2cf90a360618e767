//! openraft's log. Entries are read from memory, as Quorate's are. A thread also writes them to
//! raft-engine, with one sync for all that wait. A run neither restarts from those files nor deletes them.

use super::{Types, encoding};
use crate::Result;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, RaftLogReader};
use protobuf::well_known_types::BytesValue;
use raft_engine::{Engine, LogBatch, MessageExt, ReadableSize};
use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use tokio::sync::oneshot;

#[derive(Clone)]
pub(super) struct LogStore {
    memory: Arc<Mutex<Memory>>,
    disk: mpsc::Sender<(Record, Done)>,
    syncs: Arc<AtomicU64>,
}

#[derive(Default)]
struct Memory {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: VecDeque<EntryOf<Types>>,
}

impl Memory {
    /// The number of entries before `index`.
    fn before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        (index.saturating_sub(first) as usize).min(self.entries.len())
    }
}

/// A later record of entries replaces those from its first index on, so a truncation needs no record.
enum Record {
    Vote(VoteOf<Types>),
    Entries(Vec<EntryOf<Types>>),
}

type Done = Box<dyn FnOnce() + Send>;

/// An entry of raft-engine: its number, and then a record.
struct Numbered;

impl MessageExt for Numbered {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        u64::from_le_bytes(entry.value[..8].try_into().unwrap())
    }
}

impl LogStore {
    pub(super) fn open(data: &Path) -> Result<Self> {
        let engine = Engine::open(raft_engine::Config {
            dir: data.display().to_string(),
            batch_compression_threshold: ReadableSize(0),
            enable_log_recycle: false,
            ..Default::default()
        })?;
        let (sender, records) = mpsc::channel();
        let store = LogStore {
            memory: Arc::default(),
            disk: sender,
            syncs: Arc::default(),
        };
        let syncs = store.syncs.clone();
        std::thread::spawn(move || write(&engine, &records, &syncs).expect("a working disk"));
        Ok(store)
    }

    pub(super) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }
}

fn write(engine: &Engine, records: &mpsc::Receiver<(Record, Done)>, syncs: &AtomicU64) -> Result {
    let (mut numbers, mut batch, mut waiting) = (1_u64.., LogBatch::default(), Vec::new());
    while let Ok(first) = records.recv() {
        for ((record, done), number) in [first]
            .into_iter()
            .chain(records.try_iter())
            .zip(&mut numbers)
        {
            let mut entry = BytesValue::new();
            entry.value.extend(number.to_le_bytes());
            entry.value.push(matches!(record, Record::Vote(_)).into());
            match record {
                Record::Vote(vote) => entry.value.extend(postcard::to_stdvec(&vote)?),
                Record::Entries(entries) => {
                    entry.value.reserve(encoding::entries_bytes(&entries));
                    encoding::write_entries(&entries, &mut entry.value)?;
                }
            }
            batch.add_entries::<Numbered>(1, &[entry])?;
            waiting.push(done);
        }
        engine.write(&mut batch, true)?;
        syncs.fetch_add(1, Ordering::Relaxed);
        waiting.drain(..).for_each(|done| done());
    }
    Ok(())
}

fn stopped<E>(_: E) -> io::Error {
    io::Error::other("the disk's thread has stopped")
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let memory = self.memory.lock().unwrap();
        let start = match range.start_bound() {
            Bound::Included(index) => memory.before(*index),
            Bound::Excluded(index) => memory.before(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => memory.before(index + 1),
            Bound::Excluded(index) => memory.before(*index),
            Bound::Unbounded => memory.entries.len(),
        };
        Ok(memory
            .entries
            .range(start..end.max(start))
            .cloned()
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.memory.lock().unwrap().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let memory = self.memory.lock().unwrap();
        Ok(LogState {
            last_purged_log_id: memory.purged,
            last_log_id: memory
                .entries
                .back()
                .map(|entry| entry.log_id)
                .or(memory.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.memory.lock().unwrap().vote = Some(*vote);
        let (sender, durable) = oneshot::channel();
        let done: Done = Box::new(move || sender.send(()).unwrap_or_default());
        self.disk
            .send((Record::Vote(*vote), done))
            .map_err(stopped)?;
        durable.await.map_err(stopped)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let entries = Vec::from_iter(entries);
        self.memory
            .lock()
            .unwrap()
            .entries
            .extend(entries.iter().cloned());
        let done: Done = Box::new(move || flushed.io_completed(Ok(())));
        self.disk
            .send((Record::Entries(entries), done))
            .map_err(stopped)
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut memory = self.memory.lock().unwrap();
        let kept = last.map_or(0, |last| memory.before(last.index + 1));
        memory.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let mut memory = self.memory.lock().unwrap();
        let purged = memory.before(last.index + 1);
        memory.entries.drain(..purged);
        memory.purged = Some(last);
        Ok(())
    }
}
