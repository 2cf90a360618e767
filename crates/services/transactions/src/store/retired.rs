//! The store of a member that takes no part in transactions any more, because damage has hit their records.
//!
//! No other member has its keys, so it stays readable. The store of a stopped member can be examined too.

use super::state::State;
use super::{CHECKPOINT, EmbeddedStore, Store, StoreError, decode, restore};
use bytes::Bytes;
use fjall::Keyspace;
use parking_lot::Mutex;
use quorate::protocol::machine::Piece;
use quorate::protocol::storage::lsm::{self, keyspace_options};
use quorate::protocol::storage::{ReadError, RecordLog};
use quorate::{GroupId, Node};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

/// A store that no transaction changes any more. Its files stay open until it is dropped.
pub struct RetiredStore {
    pub(crate) store: Store,
    /// Whether the store has all its own records. Otherwise a key may have an older value, or be missing.
    pub(crate) is_complete: bool,
    _files: Mutex<EmbeddedStore>,
}

impl RetiredStore {
    /// The intact records of the damaged `group`. Call it before the group is [given up](Node::give_up).
    ///
    /// # Errors
    ///
    /// If the remains cannot be read.
    pub fn remains(node: &Node, group: GroupId) -> Result<Vec<Bytes>, StoreError> {
        let mut records = Vec::new();
        let read = node.log().pieces(group, &mut |piece| {
            if let Piece::Record(record) = piece {
                records.push(record);
            }
            Ok(())
        });
        read.map_err(|error| unreadable(group, &error))?;
        Ok(records)
    }

    /// Opens the store, and adds the [`remains`](RetiredStore::remains) of its records to its files. Returns `None` if it has no
    /// keys: that is also the state of a restored member, whose lost keys must not read as absent.
    ///
    /// # Errors
    ///
    /// As [`Store::open`].
    pub fn open(
        node: &Node,
        group: GroupId,
        remains: Vec<Bytes>,
    ) -> Result<Option<Self>, StoreError> {
        let (store, mut files) = Store::open(node, group)?;
        for record in remains {
            let record = decode(record).map_err(|error| unreadable(group, &error))?;
            store.state().fold(record);
        }
        files.checkpoint_now()?;
        let (first, _) = store.snapshot(&Bytes::new(), &Bytes::new()).page(1)?;
        Ok((!first.is_empty()).then(|| RetiredStore {
            store,
            is_complete: !node.has_lost(group),
            _files: Mutex::new(files),
        }))
    }
}

impl Store {
    /// Whether a stopped member with the directory `data` has keys or transactions in doubt in its store, or cannot read it.
    #[doc(hidden)]
    pub fn may_have_saved_keys(data: &Path, log: &RecordLog, group: GroupId) -> bool {
        let load = |_, [files, own]: [Keyspace; 2]| -> Result<bool, StoreError> {
            let mut state = State::new(files);
            let checkpoint = own.get(CHECKPOINT)?.map(|it| Bytes::copy_from_slice(&it));
            let done = checkpoint.map_or(Some(0), |bytes| restore(bytes, &mut state));
            let done = done.ok_or(StoreError::Checkpoint)?;
            log.replay_batches(group, &mut |batch, record| {
                if batch > done {
                    state.fold(decode(record)?);
                }
                Ok(())
            })?;
            for item in state.files.iter() {
                if !state.recent.contains_key(&item.key()?[..]) {
                    return Ok(true);
                }
            }
            Ok(!state.prepared.is_empty() || state.recent.values().any(Option::is_some))
        };
        let dir = data.join(format!("store-{}", group.0));
        let keyspaces: [lsm::Named<'_>; 2] =
            [("values", keyspace_options), ("own", keyspace_options)];
        let configure: lsm::Configure<'_> = &|builder| builder.worker_threads(1);
        log.is_damaged(group)
            || (dir.exists() && lsm::open(&dir, configure, keyspaces, load).unwrap_or(true))
    }
}

fn unreadable(group: GroupId, error: &dyn std::fmt::Display) -> StoreError {
    let (batch, problem) = (0, error.to_string());
    StoreError::Log(ReadError::Damaged {
        group,
        batch,
        problem,
    })
}

impl EmbeddedStore {
    /// Writes all changes to the files, and releases the log. Nothing else would do that for a store without a participant's
    /// thread, so its records would keep the node's log from ever being cut.
    fn checkpoint_now(&mut self) -> Result<(), StoreError> {
        let (done, durable) = mpsc::channel();
        // The receiver below waits for it.
        let done = Box::new(move || done.send(()).unwrap_or(()));
        self.last = self.log.append(self.group, Vec::new(), done)?;
        let stopped = |error| unreadable(self.group, &error);
        durable.recv().map_err(stopped)?;
        self.durable.store(self.last, Ordering::Release);
        self.take_changes();
        Ok(self.end_checkpoint()?)
    }
}
