//! This member's durable copy of the catalog, and the upkeep of the gossip machine that depends on it.
//!
//! A restarted member applies its log only from the last snapshot on, and only once a leader reports the commit index. So
//! without a majority its map may lack the definitions. The file `key-spaces` in the data directory has the latest ones
//! that the member has applied: an encoded `StoredSpaces`, and its CRC-32. A further field in it marks the available spaces
//! whose keys this member has not received yet.
//!
//! For the same reason the map may lack keys that the member had before. The keeper therefore also records whether the
//! member has caught up with a leader since it started.

use super::{Available, Catalog};
use crate::proto;
use crate::state::{Map, Query};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate::replica::RoleName;
use quorate::{NodeId, Replica};
use quorate_process::task;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const FILE: &str = "key-spaces";

/// The interval at which the map and the members are checked for changes.
const POLL: Duration = Duration::from_millis(100);

/// The interval at which the leader looks for keys of removed spaces. A member that was cut off can still add some.
const SWEEP: Duration = Duration::from_secs(2);

/// The contents of the file.
#[derive(Clone, Default)]
pub(super) struct Kept {
    pub(super) catalog: Catalog,
    /// The version of the catalog up to which this member has received the keys of all available spaces.
    pub(super) copied: u64,
}

/// The field of the file that follows those of `StoredSpaces`. Files of release 0.3 lack it, and count as copied.
#[derive(Message)]
struct Copied {
    #[prost(uint64, optional, tag = "100")]
    version: Option<u64>,
}

impl Kept {
    fn new(catalog: Catalog, copied: u64) -> Self {
        let copied = match catalog.available().any(|defined| defined.id > copied) {
            true => copied,
            false => catalog.version,
        };
        Kept { catalog, copied }
    }

    /// Whether this member has received the keys of all available spaces that it knows.
    pub(super) fn is_copied(&self) -> bool {
        self.copied == self.catalog.version
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.catalog.save().encode_to_vec();
        let version = (!self.is_copied()).then_some(self.copied);
        bytes.extend(Copied { version }.encode_to_vec());
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (message, sum) = bytes.split_last_chunk()?;
        let is_intact = crc32fast::hash(message) == u32::from_le_bytes(*sum);
        let stored = proto::StoredSpaces::decode(message).ok();
        let catalog = Catalog::load(stored.filter(|_| is_intact)?)?;
        let copied = Copied::decode(message).ok()?.version;
        Some(Kept::new(catalog, copied.unwrap_or(u64::MAX)))
    }
}

pub(super) struct Keeper {
    replica: Replica<Map>,
    available: Available,
    path: PathBuf,
    /// Always durable, so that a space which has accepted a write is known after a restart.
    kept: watch::Sender<Kept>,
    has_caught_up: AtomicBool,
    /// Locked during a refresh.
    told: tokio::sync::Mutex<Told>,
}

/// The latest information that the gossip machine was given.
#[derive(Default)]
struct Told {
    members: Vec<NodeId>,
    unreachable: Vec<NodeId>,
    has_warned: bool,
}

impl Keeper {
    pub(super) fn start(replica: Replica<Map>, available: Available) -> Arc<Self> {
        let path = replica.node().options().data.join(FILE);
        let keeper = Arc::new(Keeper {
            kept: watch::Sender::new(read(&path)),
            has_caught_up: AtomicBool::new(false),
            told: Default::default(),
            replica,
            available,
            path,
        });
        let running = keeper.clone();
        keeper
            .replica
            .node()
            .tasks()
            .spawn("spaces catalog", async move {
                tokio::select! {
                    () = running.follow() => {}
                    () = async { running.catch_up().await; running.sweep().await } => {}
                    () = running.replica.stopped() => {}
                }
            });
        keeper
    }

    pub(super) fn catalog(&self) -> Catalog {
        self.kept.borrow().catalog.clone()
    }

    /// See [`Kept::copied`].
    pub(super) fn copied(&self) -> u64 {
        self.kept.borrow().copied
    }

    pub(super) fn watch(&self) -> watch::Receiver<Kept> {
        self.kept.subscribe()
    }

    /// Records that this member has received the keys of the spaces up to `version`. False if the file cannot be written.
    pub(super) async fn set_copied(&self, version: u64) -> bool {
        let mut told = self.told.lock().await;
        version <= self.copied() || (self.keep(Kept::new(self.catalog(), version), &mut told)).await
    }

    /// Whether the map has had all that was committed when this member started.
    pub(super) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    /// Returns after one linearizable read of this member's map. The end of its own log would not do as the goal,
    /// because a new or restored member has an empty one.
    async fn catch_up(&self) {
        while self.replica.knows_leader().await {
            let read = self.replica.read_here(Query::Get { key: Bytes::new() });
            if read.await.is_ok() {
                return self.has_caught_up.store(true, Ordering::Release);
            }
            sleep(POLL).await;
        }
    }

    async fn follow(&self) {
        let mut seen = None;
        loop {
            let applied = Some(self.replica.status().applied);
            // Without any space, an idle member does not wake its drivers.
            if (seen != applied || self.catalog().version > 0) && self.refresh().await {
                seen = applied;
            }
            sleep(POLL).await;
        }
    }

    async fn sweep(&self) {
        loop {
            sleep(SWEEP).await;
            let catalog = self.catalog();
            if catalog.version > 0 && self.replica.status().role == RoleName::Leader {
                self.available.delete_removed(&catalog).await;
            }
        }
    }

    /// Adopts the map's catalog if it is newer. Returns whether this member's copy is now up to date.
    pub(super) async fn refresh(&self) -> bool {
        let mut told = self.told.lock().await;
        let Ok((map, _)) = self.replica.state().await else {
            return false;
        };
        let (latest, known) = (map.extended.spaces, self.catalog().version);
        // The first definition proves that all members know the gossip group.
        if latest.version.max(known) > 0 {
            self.tell_members(&mut told).await;
        }
        latest.version <= known || self.keep(Kept::new(latest, self.copied()), &mut told).await
    }

    /// Writes `latest` to the file, and then adopts it. Returns whether that has succeeded.
    async fn keep(&self, latest: Kept, told: &mut Told) -> bool {
        // The write continues if the caller gives up, so it must not overtake a later one.
        let path = self.path.clone();
        let write = move || {
            static WRITING: Mutex<()> = Mutex::new(());
            let _writing = WRITING.lock();
            let age = |kept: &Kept| (kept.catalog.version, kept.copied);
            match age(&read(&path)) >= age(&latest) {
                true => Ok(latest),
                false => quorate_process::disk::replace(&path, &latest.to_bytes()).map(|()| latest),
            }
        };
        match task::spawn_blocking(write).finish().await {
            Some(Ok(latest)) => {
                self.kept.send_replace(latest);
                told.has_warned = false;
                true
            }
            Some(Err(error)) if !std::mem::replace(&mut told.has_warned, true) => {
                let path = self.path.display();
                tracing::warn!(%error, "changed key spaces are not served until {path} can be written");
                false
            }
            _ => false,
        }
    }

    async fn tell_members(&self, told: &mut Told) {
        let node = self.replica.node();
        let members: Vec<NodeId> = node.members().into_keys().collect();
        let live = node.live_peers();
        let is_unreachable = |id: &&NodeId| **id != node.id() && !live.contains(id);
        let unreachable: Vec<NodeId> = members.iter().filter(is_unreachable).copied().collect();
        if members != told.members {
            let command = quorate_gossip::Command::Members(members.clone());
            self.available.tell(command).await;
            told.members = members;
        }
        if unreachable != told.unreachable {
            let command = quorate_gossip::Command::Unreachable(unreachable.clone());
            self.available.tell(command).await;
            told.unreachable = unreachable;
        }
    }
}

/// The catalog in the file. A file that cannot be used is only a delay, because the log has the same definitions.
fn read(path: &Path) -> Kept {
    let why = match std::fs::read(path) {
        Ok(bytes) => match Kept::from_bytes(&bytes) {
            Some(kept) => return kept,
            None => "it is damaged".to_owned(),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => return Kept::default(),
        Err(error) => error.to_string(),
    };
    let path = path.display();
    tracing::warn!("{path} cannot be read ({why}); the key spaces will be taken from the log");
    Kept::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spaces::{Kind, Settings, Space};
    use quorate::Index;

    #[test]
    fn the_file_remembers_the_spaces_that_are_not_copied_yet() {
        let mut map = Map::new();
        for (index, prefix, kind) in [
            (3, "a/", Kind::Ap),
            (5, "b/", Kind::Ap),
            (7, "c/", Kind::Cp),
        ] {
            let space = Space::new(prefix, Settings::default().mode(kind).unwrap()).unwrap();
            map.define_space(Index(index), (&space).into());
        }
        for (received, copied) in [(0, 0), (4, 4), (5, 7)] {
            let kept = Kept::new(map.extended.spaces.clone(), received);
            let read = Kept::from_bytes(&kept.to_bytes()).unwrap();
            assert_eq!((read.copied, read.catalog), (copied, kept.catalog));
        }
    }
}
