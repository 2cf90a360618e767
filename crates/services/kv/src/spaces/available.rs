//! The shell of the gossip machine, which stores the keys of all available spaces.
//!
//! A key is stored under the id of its space (8 bytes, big-endian) and then the whole key. Reads are answered by the
//! machine's outputs, so they reflect only durable writes.

use super::{Catalog, Conflicts, Defined, Mode, refused_for_now};
use crate::item::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::proto;
use crate::state::Map;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate::node::GroupError;
use quorate::protocol::driver::Handle;
use quorate::protocol::storage::{ReadError, RecordLog};
use quorate::protocol::{Machine, Pending};
use quorate::spans::{self, Fallible, child_span};
use quorate::{GroupId, Node, NodeId, Wire};
use quorate_client::elsewhere;
use quorate_gossip::{
    Command, Config, Entry, Exported, Gossip, Output, Policy, Refusal, Snapshot, Token as Vector,
    Write,
};
use quorate_process::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

/// The time for which a request waits for the writes that its token names. The client then tries another member.
pub(crate) const TOKEN_WAIT: Duration = Duration::from_millis(500);

/// The longest response: a range whose last key has all its siblings, each with the longest value.
pub(crate) const SIBLINGS_BYTES_MAX: usize = 256 << 20;

/// Limits on the requests that wait for the machine.
const WAITING_MAX: usize = 16 << 10;
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The limit on the traced requests that look at the machine to name their span. Looks wait for room in the driver's inbox, so
/// many of them would leave none for commands, which do not wait.
const TRACED_LOOKS_MAX: usize = 64;

/// The keys of removed spaces that are deleted with one sync.
const SWEPT_AT_ONCE: usize = 512;

/// The time for which a member that is about to be removed refuses writes.
const PAUSED_FOR: Duration = Duration::from_secs(10);

const ID_BYTES: usize = size_of::<u64>();

/// The key in the gossip machine for `key` of the space `id`.
pub(crate) fn stored_key(id: u64, key: &[u8]) -> Bytes {
    [&id.to_be_bytes(), key].concat().into()
}

/// The inverse of [`stored_key`].
pub(crate) fn user_key(stored: &Bytes) -> Bytes {
    stored.slice(ID_BYTES.min(stored.len())..)
}

fn space_id(stored: &[u8]) -> u64 {
    stored.first_chunk().map_or(0, |id| u64::from_be_bytes(*id))
}

/// The members are given by a command. One also repeats `disk_id`, so that the event log has both.
pub(super) fn config(id: NodeId, disk_id: u64) -> Config {
    let mut config = Config::new(id, [], disk_id);
    config.key_bytes_max = ID_BYTES + KEY_BYTES_MAX;
    config.value_bytes_max = VALUE_BYTES_MAX;
    // Otherwise every write of a sequential client costs each peer a sync.
    config.push_ticks = 1;
    config
}

impl Defined {
    pub(crate) fn policy(&self) -> Policy {
        let conflicts = match self.space.mode {
            Mode::Ap { conflicts, .. } => conflicts,
            _ => Conflicts::default(),
        };
        match conflicts {
            Conflicts::LastWriterWins => Policy::LastWriterWins,
            Conflicts::MergeFields => Policy::MergeFields,
            Conflicts::Siblings => Policy::KeepSiblings,
        }
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Available {
    me: NodeId,
    handle: Handle<Gossip>,
    shared: Arc<Shared>,
}

struct Shared {
    pending: Pending<u64, Output>,
    next_id: AtomicU64,
    writes: Mutex<Writes>,
    traced_looks: Semaphore,
}

#[derive(Default)]
struct Writes {
    in_flight: u64,
    paused_until: Option<Instant>,
}

/// Counts as a write in flight until it is dropped.
struct InFlight<'a>(&'a Mutex<Writes>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.lock().in_flight -= 1;
    }
}

/// The driver's callback. It is dropped when the driver stops, which ends all pending requests.
struct Outputs(Arc<Shared>);

impl Drop for Outputs {
    fn drop(&mut self) {
        self.0.pending.stop();
    }
}

/// Cancels a request when it is dropped, so that a write whose caller has gone does not take effect much later.
struct Cancel<'a>(&'a Handle<Gossip>, u64);

impl Drop for Cancel<'_> {
    fn drop(&mut self) {
        let (handle, cancel) = (self.0.clone(), Command::Cancel { id: self.1 });
        if handle.try_submit(cancel.clone()).is_err() {
            task::spawn_for_request(async move { handle.submit(cancel).await });
        }
    }
}

impl Available {
    pub(super) fn start(node: &Node, group: GroupId) -> Result<Self, GroupError> {
        let shared = Arc::new(Shared {
            pending: Pending::new(WAITING_MAX, WAITING_BYTES_MAX),
            next_id: AtomicU64::new(0),
            writes: Mutex::default(),
            traced_looks: Semaphore::new(TRACED_LOOKS_MAX),
        });
        let outputs = Outputs(shared.clone());
        let take = move |output: Output| {
            let outputs = &outputs;
            outputs.0.pending.answer(&output.id(), output);
        };
        let disk_id = rand::random();
        let handle = node.spawn::<Gossip>(group, config(node.id(), disk_id), take)?;
        // The inbox of a new driver is empty.
        let _ = handle.try_submit(Command::DiskId(disk_id));
        let finishing = shared.clone();
        node.finish_first(group, move || {
            let shared = finishing.clone();
            Box::pin(async move { shared.pending.finish().await })
        });
        let me = node.id();
        Ok(Available { me, handle, shared })
    }

    pub(super) async fn tell(&self, command: Command) {
        // An error means that the node has stopped.
        let _ = self.handle.submit(command).await;
    }

    pub(super) async fn status(&self) -> Option<quorate_gossip::Status> {
        self.handle.look(Gossip::status).await.ok()
    }

    pub(super) async fn stopped(&self) {
        self.handle.stopped().await;
    }

    /// Submits a request of `bytes`, and returns its output. One that `may_wait` for its token is given up after
    /// [`TOKEN_WAIT`].
    async fn request(
        &self,
        bytes: usize,
        may_wait: bool,
        command: impl FnOnce(u64) -> Command,
    ) -> Result<Output, Status> {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let busy = |why: &dyn ToString| elsewhere(why.to_string(), "");
        let entered = self.shared.pending.enter(id, bytes);
        let mut answer = entered.map_err(|why| busy(&why))?.answer;
        if let Err(why) = self.handle.try_submit(command(id)) {
            self.shared.pending.forget(&id);
            return Err(busy(&why));
        }
        let mut early = None;
        if may_wait {
            let cancel = Cancel(&self.handle, id);
            early = timeout(TOKEN_WAIT, &mut answer).await.ok();
            if early.is_some() {
                std::mem::forget(cancel);
            }
        }
        let output = match early {
            Some(output) => output,
            None => answer.await,
        };
        match output.map_err(|_| Status::aborted("the member has stopped"))? {
            Output::Refused { reason, .. } => Err(self.refusal(&reason)),
            output => Ok(output),
        }
    }

    fn refusal(&self, reason: &Refusal) -> Status {
        match reason {
            Refusal::Cancelled => behind(self.me),
            Refusal::KeyTooLong { .. }
            | Refusal::ValueTooLarge { .. }
            | Refusal::ImportTooLarge { .. } => Status::invalid_argument(reason.to_string()),
            Refusal::Full { .. } | Refusal::TooManySiblings { .. } => {
                Status::failed_precondition(reason.to_string())
            }
            _ => refused_for_now(format!("member {}: {reason}", self.me.0)),
        }
    }

    /// The span of a request's wait for its output: `catch up` if this member lacks writes that `after` names, or else `sync`.
    pub(crate) async fn wait_span(&self, after: &Vector) -> Fallible {
        let caller = spans::caller();
        if !caller.is_disabled()
            && !after.is_empty()
            && let Ok(_turn) = self.shared.traced_looks.try_acquire()
        {
            let after = after.clone();
            let covers = move |it: &Gossip| it.store().data().token().covers(&after);
            if Box::pin(self.handle.look(covers)).await == Ok(false) {
                return Fallible::new(child_span!(caller, "catch up"));
            }
        }
        Fallible::new(child_span!(caller, "sync"))
    }

    /// The versions of `key` and the member's vector, once that covers `after`.
    pub(crate) async fn get(&self, key: Bytes, after: Vector) -> Result<(Entry, Vector), Status> {
        let (bytes, may_wait) = (key.len(), !after.is_empty());
        let get = |id| Command::Get { id, key, after };
        match self.request(bytes, may_wait, get).await? {
            Output::Got { entry, token, .. } => Ok((entry, token)),
            _ => Err(mismatch()),
        }
    }

    /// The member's vector, once it covers `after`.
    pub(crate) async fn vector(&self, after: Vector) -> Result<Vector, Status> {
        Ok(self.get(Bytes::new(), after).await?.1)
    }

    /// All keys, once the member's vector covers `after`.
    pub(crate) async fn snapshot(&self, after: Vector) -> Result<Snapshot, Status> {
        let may_wait = !after.is_empty();
        let snapshot = |id| Command::Snapshot { id, after };
        match self.request(0, may_wait, snapshot).await? {
            Output::Snapshot { snapshot, .. } => Ok(snapshot),
            _ => Err(mismatch()),
        }
    }

    /// Whether [`Gossip::has_caught_up`] with `reports`, and the writes for that are durable.
    pub(super) async fn has_caught_up(&self, reports: BTreeMap<NodeId, Vector>) -> bool {
        let decided = self.handle.look(move |it| it.has_caught_up(&reports)).await;
        // A look also sees writes that are not synced yet, and an output waits for them.
        decided == Ok(true) && self.vector(Vector::default()).await.is_ok()
    }

    /// Refuses new writes for [`PAUSED_FOR`], and returns the number of those that may still be acknowledged.
    pub(super) fn pause_writes(&self) -> u64 {
        let mut writes = self.shared.writes.lock();
        writes.paused_until = Some(Instant::now() + PAUSED_FOR);
        writes.in_flight
    }

    fn admit_write(&self) -> Result<InFlight<'_>, Status> {
        let mut writes = self.shared.writes.lock();
        if writes.paused_until.is_some_and(|end| Instant::now() < end) {
            let why = format!("member {} is about to be removed", self.me.0);
            return Err(refused_for_now(why));
        }
        writes.in_flight += 1;
        Ok(InFlight(&self.shared.writes))
    }

    /// Makes a write of `bytes` durable on this member, and returns a vector that covers it.
    pub(crate) async fn write(&self, write: Write, bytes: usize) -> Result<Vector, Status> {
        let _in_flight = self.admit_write()?;
        let may_wait = !write.after.is_empty();
        let write = |id| Command::Write { id, write };
        written(self.request(bytes, may_wait, write).await?)
    }

    pub(crate) async fn import(&self, values: Vec<Exported>) -> Result<Vector, Status> {
        let _in_flight = self.admit_write()?;
        let bytes = values.iter().map(Exported::size_bytes).sum();
        let import = |id| Command::Import { id, values };
        written(self.request(bytes, false, import).await?)
    }

    /// Whether gossip has delivered keys of a space that was defined after the catalog of `version`.
    pub(crate) async fn has_space_after(&self, version: u64) -> bool {
        let first = stored_key(version.saturating_add(1), &[]);
        let has_keys =
            move |it: &Gossip| it.store().data().list(&[], Some(&first)).next().is_some();
        self.handle.look(has_keys).await.unwrap_or(false)
    }

    /// Deletes the keys of all spaces that were removed up to the version of `catalog`.
    pub(super) async fn delete_removed(&self, catalog: &Catalog) {
        let Ok(snapshot) = self.handle.look(|it| it.store().data().clone()).await else {
            return;
        };
        let mut after = Bytes::new();
        loop {
            let batch: Vec<Bytes> = {
                let keys = snapshot.list(&[], Some(&after)).map(|(key, _)| key);
                let mut keys = keys.peekable();
                let first = keys.peek().map(|key| space_id(key));
                let Some(id) = first.filter(|id| *id <= catalog.version) else {
                    return;
                };
                if catalog.available().any(|defined| defined.id == id) {
                    drop(keys);
                    after = stored_key(id + 1, &[]);
                    continue;
                }
                let keys = keys.take_while(|key| space_id(key) == id);
                keys.take(SWEPT_AT_ONCE).cloned().collect()
            };
            after = batch.last().cloned().unwrap_or_default();
            let delete = |key| Write::new(key, Policy::KeepSiblings.delete(), now_ms());
            // A deletion that is refused is repeated by the next sweep.
            join_all(batch.into_iter().map(|key| self.write(delete(key), 0))).await;
        }
    }
}

/// The refusal of a member that lacks writes which a session depends on.
pub(crate) fn behind(member: NodeId) -> Status {
    let why = format!(
        "member {} has not received all writes that the session depends on; if they were lost with a disk, start a new \
         session",
        member.0
    );
    refused_for_now(why)
}

pub(crate) fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

fn written(output: Output) -> Result<Vector, Status> {
    match output {
        Output::Written { token, .. } => Ok(token),
        _ => Err(mismatch()),
    }
}

fn mismatch() -> Status {
    Status::internal("the output does not match the request")
}

/// The values in the available spaces of `catalog`, for a backup.
pub(crate) fn saved_values<'s>(
    snapshot: &'s Snapshot,
    catalog: &'s Catalog,
) -> impl Iterator<Item = proto::Saved> + 's {
    snapshot.export().filter_map(|exported| {
        let stored = exported.key().clone();
        let key = user_key(&stored);
        let is_current = catalog.available_of(&key)?.id == space_id(&stored);
        let version = exported.with_key(Bytes::new()).to_bytes().into();
        is_current.then_some(proto::Saved { key, version })
    })
}

/// The keys of the available spaces of `map`, from the records of `group` in the `log` of a stopped member.
///
/// # Errors
///
/// If the records cannot be read.
pub fn salvage(
    log: &RecordLog,
    group: GroupId,
    map: &Map,
) -> Result<Vec<crate::client::SavedValue>, ReadError> {
    let mut durable = <Gossip as Machine>::Durable::default();
    log.replay(group, &mut |bytes| {
        Gossip::apply(&mut durable, &Wire::decode(bytes)?);
        Ok(())
    })?;
    Ok(saved_keys(&durable, map))
}

/// Like [`salvage`], from the durable state.
#[doc(hidden)]
pub fn saved_keys(
    durable: &<Gossip as Machine>::Durable,
    map: &Map,
) -> Vec<crate::client::SavedValue> {
    let keys = saved_values(durable.data(), &map.extended.spaces);
    keys.map(Into::into).collect()
}
