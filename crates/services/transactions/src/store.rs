//! The embedded store: keys and values that transactions change, in a member's own record log and files.
//!
//! ```text
//! prepare ─► locks, record ─┐                                      ┌─► vote, with the vote's own record: one sync
//!                           ├─► node's record log, shared by all ──┤
//! commit ──► change, record ┘                                      └─► done, whenever it is durable
//!                   │
//!                   └─ in memory ─► files, every few MiB ─► the log is released up to there
//! ```
//!
//! **The log is the store.** What the store knows is a fold of its records. A record is appended *lazily*: it makes no
//! sync of its own, but goes with the next batch that anybody on the node appends. The vote's record follows the
//! store's within microseconds, so preparing costs no sync of its own. A commit's record waits for whatever comes
//! next, a few milliseconds at most: nobody waits for it but the coordinator, who wants to forget.
//!
//! **The files are a checkpoint.** Committed changes gather in memory. When there is enough of them they are written to
//! the files (`fjall`) in one atomic batch, with the number of the last batch of the log that is in them and with what
//! is prepared at that moment; what comes before it in the log is released. A restart folds the log after the
//! checkpoint. The files are never ahead of the log: a checkpoint is written when the log is durable up to it.
//!
//! **Locks.** A transaction locks each key that it names until its outcome is known here. One that finds a key locked
//! waits briefly, long enough for a decision in flight to arrive, and is then refused with the holder's id. So neither
//! a transaction in doubt nor a deadlock blocks others for long. Reads take no locks; see `read.rs`.

mod damage;
mod read;
pub(crate) mod retired;
mod scrub;
mod space;
mod state;
mod waiters;

use crate::participant::{Done, Participant, ParticipantError, Voter};
use crate::{TransactionId, Work, proto, work};
use bytes::Bytes;
use fjall::{Database, Keyspace, PersistMode};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use quorate::node::DiskFull;
use quorate::protocol::storage::lsm::{self, keyspace_options};
use quorate::protocol::storage::{AppendError, HintFile, ReadError, RecordLog, Shortage};
use quorate::protocol::transport::Transport;
use quorate::{GroupId, Malformed, Node, NodeId};
use quorate_commit::{Decision, TxnId};
pub(crate) use read::Snapshot;
use scrub::{Files, Scrub};
use space::Space;
use state::{Changes, Prepared, Record, Refused, State};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use waiters::{Parked, Turn, Waiters};

/// Records are handed to the log at the latest when there are so many bytes of them.
const BATCH_BYTES: usize = 4 << 20;
/// A checkpoint is due when so many bytes of changes are in memory only.
const CHECKPOINT_BYTES: usize = 4 << 20;
/// Or when so much of the node's log has to stay because of the store's records: one file.
const HELD_BACK_BYTES_MAX: u64 = 64 << 20;
/// How often the store looks for that.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long a record waits for another one to share a sync with.
const SYNC_DELAY: Duration = Duration::from_millis(20);
/// How long a transaction waits for the locks of another one: a few syncs.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// Transactions that may wait for locks; more are refused at once.
const PARKED_MAX: usize = 1024;
/// In memory of what the files hold; fjall's own default is 32 MiB.
const CACHE_BYTES: u64 = 8 << 20;

/// The files that stay open for reading. The default of 900 exceeds the descriptors that connections leave to files.
const OPEN_FILES_MAX: usize = 16;

/// Where the checkpoint's own data is.
const CHECKPOINT: &str = "checkpoint";

/// An error while opening or reading the embedded store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An operation on the store's files failed.
    #[error("{}", damage::describe(.0))]
    Files(#[from] fjall::Error),
    /// The store's files in `dir` cannot be opened.
    #[error("{}", damage::message(error, &dir.display().to_string()))]
    Open { dir: PathBuf, error: fjall::Error },
    /// The store's records cannot be read.
    #[error("the store's records: {0}")]
    Log(#[from] ReadError),
    /// The store's records cannot be written.
    #[error("the store's records: {0}")]
    Append(#[from] AppendError),
    /// The checkpoint cannot be decoded.
    #[error("the store's checkpoint cannot be read")]
    Checkpoint,
    /// A transaction writes `key`, and this member does not know its outcome. It may have committed.
    #[error(
        "the value of {} depends on transaction {id}, whose outcome this member does not know yet",
        String::from_utf8_lossy(key)
    )]
    InDoubt { key: Bytes, id: TransactionId },
    /// The store may be empty because the member's volume is missing, or belong to a second cluster.
    #[error("this member is not part of a founded cluster, or has the finding second_cluster")]
    NotFounded,
}

/// The embedded store, for reading. Cheap to clone; the clones are one store.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Told whenever locks are given up.
    unlocked: Notify,
    dir: PathBuf,
    transport: Transport,
    /// Weak, so that fjall's threads end with the participant.
    db: Weak<Database>,
    /// See [`Store::damage`].
    damage: OnceLock<String>,
    /// See [`Store::scrubs`].
    scrubs: AtomicU64,
    /// See [`Store::refuse_writes`].
    refusal: OnceLock<&'static str>,
}

impl Shared {
    fn report_damage(&self, message: String) {
        self.damage.get_or_init(|| {
            tracing::error!("{message}");
            message
        });
    }

    /// Records the damage that a failed read has met.
    fn note_failure(&self, error: &fjall::Error) {
        if let Some(message) = damage::of_read(error, &self.dir) {
            self.report_damage(message);
        }
    }
}

/// The value of a key, and the transaction that locks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The last committed value that this member has applied.
    pub value: Option<Bytes>,
    /// The transaction that has locked the key, if one has.
    pub locked_by: Option<TransactionId>,
}

/// A transaction that waits for its outcome here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InDoubt {
    /// The client's id of the transaction.
    pub id: TransactionId,
    /// The keys that the transaction has locked.
    pub keys: Vec<Bytes>,
}

impl Store {
    /// Opens the store of `node`: its records in `group` of the node's log, its files in the node's data directory.
    /// Returns a handle for reading, and the participant for transactions.
    ///
    /// # Errors
    ///
    /// If files or records cannot be read, or are not the store's.
    pub fn open(node: &Node, group: GroupId) -> Result<(Self, EmbeddedStore), StoreError> {
        let dir = node.options().data.join(format!("store-{}", group.0));
        check_not_deleted(&dir, node.log(), group)?;
        let configure: lsm::Configure<'_> = &|builder| {
            builder
                .cache_size(CACHE_BYTES)
                .worker_threads(1)
                .max_cached_files(Some(OPEN_FILES_MAX))
        };
        let keyspaces: [lsm::Named<'_>; 2] =
            [("values", keyspace_options), ("own", keyspace_options)];
        let load = |db, keyspaces| Self::load(&dir, node, group, db, keyspaces);
        lsm::open(&dir, configure, keyspaces, load).map_err(|error| damage::locate(error, &dir))
    }

    /// [`check_checkpoint`] refuses a journal that was cut before the last checkpoint.
    fn load(
        dir: &Path,
        node: &Node,
        group: GroupId,
        db: Database,
        [files, own]: [Keyspace; 2],
    ) -> Result<(Self, EmbeddedStore), StoreError> {
        let mut state = State::new(files.clone());
        let checkpoint = own
            .get(CHECKPOINT)?
            .map(|bytes| Bytes::copy_from_slice(&bytes));
        let done = match checkpoint {
            None => 0,
            Some(bytes) => restore(bytes, &mut state).ok_or(StoreError::Checkpoint)?,
        };
        let last_checkpoint = check_checkpoint(&dir.with_extension("checkpoint"), group, done)?;
        let mut is_empty = true;
        node.log().replay_batches(group, &mut |batch, record| {
            if batch > done {
                is_empty = false;
                state.fold(decode(record)?);
            }
            Ok(())
        })?;
        // An empty batch has no record that could tell its number: this one tells it.
        // Without records it is not needed itself: it must not keep the files of other groups.
        let number = Arc::new(AtomicU64::new(0));
        let (log, told) = (node.log().clone(), number.clone());
        let release = move || {
            if is_empty {
                log.release(group, told.load(Ordering::Acquire));
            }
        };
        let last = node
            .log()
            .append_lazily(group, Vec::new(), Box::new(release))?;
        number.store(last, Ordering::Release);
        let db = Arc::new(db);
        let store = Store(Arc::new(Shared {
            db: Arc::downgrade(&db),
            state: Mutex::new(state),
            unlocked: Notify::new(),
            dir: dir.to_owned(),
            transport: node.transport().clone(),
            damage: OnceLock::new(),
            scrubs: AtomicU64::new(0),
            refusal: OnceLock::new(),
        }));
        let files = Files {
            store: store.0.clone(),
            keyspaces: [files, own.clone()],
            journal_writes: Arc::default(),
        };
        let embedded = EmbeddedStore {
            _scrub: Scrub::start(files.clone(), node.tasks()).map_err(fjall::Error::from)?,
            space: Space::new(node.tasks().clone(), node.log().room(None)),
            member: node.id(),
            files,
            store: store.clone(),
            db,
            own,
            last_checkpoint,
            log: node.log().clone(),
            group,
            collected: Collected::default(),
            parked: Waiters::default(),
            hurry_at: None,
            last,
            // That of the first batch after it.
            durable: Arc::new(AtomicU64::new(0)),
            leaving: None,
            look_at: Instant::now() + LOOK_EVERY,
        };
        Ok((store, embedded))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Makes this member refuse to coordinate or prepare a `put` or an `add`. It still deletes, so that keys can be moved away.
    #[doc(hidden)]
    pub fn refuse_writes(&self, reason: &'static str) {
        self.0.refusal.get_or_init(|| reason);
    }

    /// The reason for which this member refuses writes, if it does.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.0.refusal.get().copied()
    }

    /// The first damage that a read or the background scrub has found in the store's files, with the remedy.
    pub fn damage(&self) -> Option<&str> {
        self.0.damage.get().map(String::as_str)
    }

    /// How often the scrub has read the store's files since the store was opened.
    pub fn scrubs(&self) -> u64 {
        self.0.scrubs.load(Ordering::Relaxed)
    }

    /// The first `limit` transactions that are in doubt here, and the total number.
    pub fn in_doubt(&self, limit: usize) -> (Vec<InDoubt>, usize) {
        let state = self.state();
        let some = state.prepared.values().take(limit);
        let some = some.map(|Prepared { id, locks }| InDoubt {
            id: *id,
            keys: locks.keys().cloned().collect(),
        });
        (some.collect(), state.prepared.len())
    }

    /// The status of a transaction in the store: unknown, open, or its outcome here.
    pub(crate) fn transaction_status(&self, id: TransactionId) -> Option<Option<Decision>> {
        self.state().transaction_status(id)
    }
}

fn decode(record: Bytes) -> Result<Record, Malformed> {
    let record = proto::Record::decode(record).map_err(|why| Malformed::new(why.to_string()))?;
    Record::from_proto(record).ok_or(Malformed::new("a part of a record is missing"))
}

/// Takes what is prepared from a checkpoint; returns up to which batch it goes.
fn restore(bytes: Bytes, state: &mut State) -> Option<u64> {
    let checkpoint = proto::Checkpoint::decode(bytes).ok()?;
    for record in checkpoint.prepared {
        state.fold(Record::from_proto(record)?);
    }
    Some(checkpoint.batch)
}

/// Refuses a store whose files and whose record of the last checkpoint are both gone, unless the log still has all its
/// records. This must precede the opening, which would create empty files.
fn check_not_deleted(dir: &Path, log: &RecordLog, group: GroupId) -> Result<(), StoreError> {
    let released = log.released(group);
    let has_files = dir
        .join("keyspaces")
        .try_exists()
        .map_err(fjall::Error::from)?;
    if has_files || released == 0 {
        return Ok(());
    }
    // A checkpoint at 0 shows that the released batches were empty.
    match HintFile::read(&dir.with_extension("checkpoint")).map_err(fjall::Error::from)? {
        Some([0]) => Ok(()),
        _ => Err(missing_files(dir, group, released)),
    }
}

fn missing_files(dir: &Path, group: GroupId, batch: u64) -> StoreError {
    let problem = format!(
        "the files in {} are missing or older than the last checkpoint. Move the data directory away and recover it from \
         the other members: quorate member restore",
        dir.display()
    );
    StoreError::Log(ReadError::Damaged {
        group,
        batch,
        problem,
    })
}

/// Checks that the files, whose checkpoint is at the batch `found`, have the latest checkpoint that `path` records: the log
/// before that one may have been released. Returns the file for recording later checkpoints.
fn check_checkpoint(path: &Path, group: GroupId, found: u64) -> Result<HintFile<1>, StoreError> {
    if let Some([batch]) = HintFile::read(path).map_err(fjall::Error::from)?
        && batch > found
    {
        return Err(missing_files(&path.with_extension(""), group, batch));
    }
    let file = HintFile::open(path).map_err(fjall::Error::from)?;
    // A store of release 0.2 has no such file yet. A full disk must not prevent the start.
    let _ = file.write([found]);
    Ok(file)
}

/// The embedded store as a [`Participant`].
pub struct EmbeddedStore {
    _scrub: Scrub,
    space: Space,
    member: NodeId,
    files: Files,
    store: Store,
    db: Arc<Database>,
    own: Keyspace,
    /// The batch of the latest checkpoint, outside the store's files.
    last_checkpoint: HintFile<1>,
    log: RecordLog,
    group: GroupId,
    collected: Collected,
    parked: Waiters,
    /// When what was appended is to be written although nothing else came.
    hurry_at: Option<Instant>,
    /// The last batch that was appended ...
    last: u64,
    /// ... and that is durable.
    durable: Arc<AtomicU64>,
    /// The checkpoint under way.
    leaving: Option<proto::Checkpoint>,
    /// When to look how much of the log the store holds back.
    look_at: Instant,
}

/// The records of the next batch, and the transactions that wait for it.
#[derive(Default)]
struct Collected {
    records: Vec<Bytes>,
    bytes: usize,
    /// They vote when it is appended.
    voters: Vec<Voter>,
    /// They are done when it is durable.
    done: Vec<Done>,
}

impl EmbeddedStore {
    fn collect(&mut self, record: Record) {
        let bytes = Bytes::from(proto::Record::from(&record).encode_to_vec());
        self.store.state().fold(record);
        self.collected.bytes += bytes.len();
        self.collected.records.push(bytes);
    }

    fn refusal_for_space(&self, work: &Work) -> Option<DiskFull> {
        let shortage = self.shortage()?;
        work::stores(&work.operations).then_some(DiskFull {
            member: self.member,
            free_bytes: shortage.free_bytes,
            needed_bytes: shortage.needed_bytes,
        })
    }

    /// Prepares, or waits, or refuses.
    fn attempt(&mut self, parked: Parked) {
        let resolved = self.store.state().resolve(&parked.work);
        match resolved {
            Ok(prepared) => {
                self.collect(Record::Prepared(parked.txn, prepared));
                self.collected.voters.push(parked.vote);
            }
            Err(Refused::Locked { key, .. })
                if Instant::now() < parked.until && self.parked.len() < PARKED_MAX =>
            {
                self.parked.insert(key, parked);
            }
            Err(refused) => parked.vote.no(&refused.to_string()),
        }
        if self.collected.bytes >= BATCH_BYTES {
            self.append();
        }
    }

    /// Retries the waiters of released keys, the oldest first, until each key is locked again or has no waiter left.
    /// `next` has the first waiter of each key.
    fn unpark(&mut self, mut next: BTreeSet<(Turn, Bytes)>) {
        while let Some((turn, key)) = next.pop_first() {
            let is_free = self.store.state().locked_by(&key).is_none();
            if is_free && let Some(parked) = self.parked.remove(turn.txn) {
                self.attempt(parked);
                next.extend(self.parked.first_for(&key));
            }
        }
    }

    /// Releases the locks of a transaction, and applies its changes if it has committed.
    fn settle(&mut self, txn: TxnId, decision: Decision) {
        let state = self.store.state();
        let prepared = state.prepared.get(&txn).into_iter();
        let keys = prepared.flat_map(|prepared| prepared.locks.keys());
        let next = keys.filter_map(|key| self.parked.first_for(key)).collect();
        let bytes_before = state.recent_bytes;
        drop(state);
        self.collect(Record::Decided(txn, decision));
        let bytes_after = self.store.state().recent_bytes;
        self.space.has_changed |= bytes_after > bytes_before;
        self.store.0.unlocked.notify_waiters();
        self.unpark(next);
    }

    fn decide(&mut self, txn: TxnId, decision: Decision, done: Done) {
        // What waits for locks has not been voted on: it can only be aborted.
        self.parked.remove(txn);
        let is_news = self.store.state().prepared.contains_key(&txn);
        if is_news {
            self.settle(txn, decision);
        }
        // Also of one that was decided before: its record is in this batch or an earlier one.
        self.collected.done.push(done);
    }

    /// Hands over what was collected.
    fn append(&mut self) {
        if !self.collected.records.is_empty() || !self.collected.done.is_empty() {
            self.append_batch();
        }
    }

    fn append_batch(&mut self) {
        let Collected {
            records,
            voters,
            done,
            ..
        } = std::mem::take(&mut self.collected);
        let durable = self.durable.clone();
        let number = self.last + 1;
        let told = Box::new(move || {
            durable.store(number, Ordering::Release);
            done.into_iter().for_each(Done::say);
        });
        match self.log.append_lazily(self.group, records, told) {
            Ok(batch) => {
                debug_assert_eq!(batch, number);
                self.last = batch;
                voters.into_iter().for_each(Voter::yes);
                self.hurry_at
                    .get_or_insert_with(|| Instant::now() + SYNC_DELAY);
            }
            // The node is stopping, in order or not: nothing that is said now would be durable.
            Err(error) => tracing::error!(%error, "the store cannot append to the record log"),
        }
    }

    /// Whether too much of the node's log has to stay because of the store; looks only now and then.
    fn holds_back_too_much(&mut self) -> bool {
        let now = Instant::now();
        if now < self.look_at {
            return false;
        }
        self.look_at = now + LOOK_EVERY;
        let needed_bytes = self.checkpoint_bytes();
        let bytes_max = match self.shortage() {
            Some(shortage) if shortage.free_bytes > needed_bytes + Shortage::HELD_BACK_BYTES => {
                Shortage::HELD_BACK_BYTES
            }
            _ => HELD_BACK_BYTES_MAX,
        };
        // A checkpoint also returns the room that is kept for it.
        let recent_bytes = self.store.state().recent_bytes as u64;
        recent_bytes.max(self.log.held_back_bytes(self.group)) >= bytes_max
    }

    /// Begins a checkpoint if one is due.
    fn begin_checkpoint(&mut self) {
        let holds_back = self.holds_back_too_much();
        if holds_back {
            // Of a batch that was there before a restart nobody says that it is durable: of this one, after it, the log does.
            self.append_batch();
        }
        let is_due = holds_back || self.store.state().recent_bytes >= CHECKPOINT_BYTES;
        if self.leaving.is_none() && is_due {
            self.take_changes();
        }
    }

    /// Makes the changes in memory the checkpoint under way.
    fn take_changes(&mut self) {
        let mut state = self.store.state();
        state.leaving = std::mem::take(&mut state.recent);
        state.recent_bytes = 0;
        let prepared = state.prepared.iter();
        let prepared = prepared.map(|(txn, one)| Record::Prepared(*txn, one.clone()));
        self.leaving = Some(proto::Checkpoint {
            batch: self.last,
            prepared: prepared.map(|record| (&record).into()).collect(),
        });
    }

    /// Ends the checkpoint under way if the log has everything that is in it.
    fn end_checkpoint(&mut self) -> Result<(), fjall::Error> {
        let durable = self.durable.load(Ordering::Acquire);
        let Some(checkpoint) = self.leaving.take_if(|one| one.batch <= durable) else {
            return Ok(());
        };
        let leaving = self.store.state().leaving.clone();
        let files = self.store.state().files.clone();
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncAll));
        for (key, value) in leaving {
            match value {
                Some(value) => batch.insert(&files, &key[..], &value[..]),
                None => batch.remove(&files, &key[..]),
            }
        }
        batch.insert(&self.own, CHECKPOINT, checkpoint.encode_to_vec());
        self.files.journal_writes.fetch_add(1, Ordering::SeqCst);
        batch.commit()?;
        self.files.journal_writes.fetch_add(1, Ordering::SeqCst);
        self.store.state().leaving = Changes::new();
        // An earlier number is still a lower bound, so a full disk is no reason to stop.
        let _ = self.last_checkpoint.write([checkpoint.batch]);
        self.log.release(self.group, checkpoint.batch);
        self.measure_room();
        Ok(())
    }
}

impl Participant for EmbeddedStore {
    fn outlives_member(&self) -> bool {
        false
    }

    fn in_doubt(&mut self) -> Vec<TxnId> {
        self.store.state().prepared.keys().copied().collect()
    }

    fn prepare(&mut self, txn: TxnId, work: Bytes, vote: Voter) {
        match Work::decode(work) {
            _ if self.log.has_lost_directory() => vote.no("its data directory is gone"),
            // The coordinator has checked only its own configuration and disk.
            Ok(work)
                if let Some(reason) = self.store.refusal()
                    && work::stores(&work.operations) =>
            {
                vote.no(reason);
            }
            Ok(work) if let Some(full) = self.refusal_for_space(&work) => {
                vote.no(&full.to_string())
            }
            Ok(work) => self.attempt(Parked {
                txn,
                work,
                vote,
                until: Instant::now() + LOCK_TIMEOUT,
            }),
            Err(malformed) => vote.no(&malformed.to_string()),
        }
    }

    fn commit(&mut self, txn: TxnId, done: Done) {
        self.decide(txn, Decision::Commit, done);
    }

    fn abort(&mut self, txn: TxnId, done: Done) {
        self.decide(txn, Decision::Abort, done);
    }

    fn idle(&mut self) -> Result<Option<Duration>, ParticipantError> {
        let now = Instant::now();
        while let Some(oldest) = self.parked.first().filter(|it| it.until <= now)
            && let Some(parked) = self.parked.remove(oldest.txn)
        {
            self.attempt(parked);
        }
        self.append();
        self.begin_checkpoint();
        self.end_checkpoint().map_err(StoreError::Files)?;
        self.keep_room_for_checkpoint();
        self.reclaim_space(now).map_err(StoreError::Files)?;
        if self.hurry_at.is_some_and(|at| at <= now) {
            self.log.hurry();
            self.hurry_at = None;
        }
        let next = self.parked.first().map(|oldest| oldest.until);
        let next = next.into_iter().chain(self.hurry_at).min();
        let next = next
            .into_iter()
            .fold(self.look_at.min(self.space.step_at), Instant::min);
        Ok(Some(next.saturating_duration_since(now)))
    }
}

#[cfg(test)]
mod tests;
