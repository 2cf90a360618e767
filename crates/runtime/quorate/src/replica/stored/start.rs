//! Starting a stored replica: checking the store against the log, and starting the thread and the tasks.

use super::ahead::{self, Witness};
use super::copy::LocalCopy;
use super::messages::WAITING_MAX;
use super::notes::{self, Owner, Recorded};
use super::origin::Awaited;
use super::progress::{Applier, Progress};
use super::readers::Readers;
use super::rejection::Promise;
use super::replay::Replay;
use super::worker::{MemberFiles, Worker};
use super::{Damaged, Inner, Ordered, Store, StoreError, StoreOptions, StoredReplica, image};
use crate::checksums::Checksums;
use crate::node::GroupFile;
use crate::replica::start::StoreHooks;
use crate::replica::versions::Versions;
use crate::replica::{Consensus, ConsensusError, ObserverStartError, StartError, Term, TooOld};
use crate::{GroupId, Node, Replica};
use quorate_driver::DrivenMachine;
use quorate_raft::{Output, Raft, Request};
use quorate_replicated::versions::{FIRST, check_program};
use quorate_stored::Notes;
use quorate_stored::origin::Origin;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::UNIX_EPOCH;
use tokio::sync::mpsc;

/// Why a [`StoredReplica`] or a [`StoredObserver`](super::StoredObserver) did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreStartError {
    /// The group cannot run on this node.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The observer's options are invalid.
    #[error(transparent)]
    Observer(#[from] ObserverStartError),
    /// The options are invalid.
    #[error("invalid options: {0}")]
    Options(&'static str),
    /// The protocol does not implement [`Consensus::contents`].
    #[error("the consensus protocol {0} does not classify its messages, which a store needs")]
    Protocol(&'static str),
    /// The store has failed.
    #[error("the store failed: {0}")]
    Store(#[source] StoreError),
    /// The store has a later [version](Store::version) than this program.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    /// The store has applied the commands of another group or cluster.
    #[error(
        "the store belongs to {stored}, but this is {expected}. Check the store's path. If this member has lost its data \
         directory, restore the member. A member that joins needs an empty store. Only the first members of a new group \
         may begin with other data, with `from_backup`"
    )]
    Foreign {
        /// The group and the cluster in the store's notes.
        stored: String,
        /// The group and the cluster that were to be started.
        expected: String,
    },
}

/// Stops the store's thread when the driver drops its callback.
pub(super) struct StopOnDrop(pub(super) Arc<Progress>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop(None);
    }
}

impl<S: Store> StoredReplica<S> {
    /// Takes part in `group` on `node` by Raft, with `store` as this member's state.
    ///
    /// When the group starts for the first time, the stores of its members must have equal contents, which need not be
    /// empty. They compare their [backups](StoreOptions::from_backup), but cannot compare data that has no notes. Afterwards,
    /// a member with an empty or [damaged](Damaged) store fetches an image from another one.
    ///
    /// | at a start | result |
    /// |---|---|
    /// | The store is empty, or older than the beginning of the log. | The member fetches an image, and takes no part until then. Without other members it stops. |
    /// | The stores of all members are lost. | The group waits. Begin a new cluster with a backup. Or, if the log reaches back to a backup, `import` that on one stopped member to keep the later commands. |
    /// | The store has commands that the group's log lacks, after a rollback of all logs. | The replica stops. Begin a new cluster with that store, or give its commands up and start with an empty one. |
    /// | The store belongs to another group or cluster. | The start fails with `StoreStartError::Foreign`. |
    /// | The group has run as a `Replica` before. | The start fails. Begin a new group with the old state as its data. |
    ///
    /// A store that is ahead of the group's log is not always recognised at its start. `checksum` reveals the remaining
    /// cases.
    ///
    /// Reads the store's notes and the end of the log, so it blocks; must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// See [`StoreStartError`].
    pub fn start(
        node: &Node,
        group: GroupId,
        options: StoreOptions,
        store: S,
    ) -> Result<Self, StoreStartError> {
        Self::start_on::<Raft<Ordered>>(node, group, options, store)
    }

    /// [`StoredReplica::start`] on the protocol `M`, such as `quorate_zab::Zab<Ordered>`. See [`Replica::start_on`].
    ///
    /// # Errors
    ///
    /// See [`StoreStartError`].
    pub fn start_on<M: Consensus<Ordered> + DrivenMachine>(
        node: &Node,
        group: GroupId,
        options: StoreOptions,
        mut store: S,
    ) -> Result<Self, StoreStartError> {
        options.validate().map_err(StoreStartError::Options)?;
        if !M::HAS_CONTENTS {
            return Err(StoreStartError::Protocol(M::NAME));
        }
        let (tuning, genesis) = (&options.tuning, Ordered::default());
        let name = bound_name(M::NAME);
        let config = Replica::configure::<M>(node, group, tuning, options.reads, genesis, name)?;
        let unreadable = |error| ConsensusError::from(StartError::unreadable(error));
        let versions = Versions::open(node, group, S::version()).map_err(ConsensusError::from)?;
        let has_history = node.has_history(group).map_err(StartError::unreadable);
        let (awaited, promise) = (Awaited::of(node, group), Promise::of(node, group));
        let is_first_start =
            awaited.is_set() || (!has_history.map_err(ConsensusError::from)? && !config.joins);
        let mut owner = Owner {
            cluster: node.cluster_id(),
            group,
            origin: 0,
        };
        if let Some(backup) = options.backup.as_ref().filter(|_| is_first_start) {
            let copy = GroupFile::Images.path(&node.options().data, group);
            import_backup(&mut store, backup, &copy.join("backup")).map_err(|error| {
                let why = format!("cannot begin with the backup {}: {error}", backup.display());
                StoreStartError::Store(why.into())
            })?;
        }
        let first_voters = config.members.clone();
        let first_start = is_first_start.then_some(first_voters.len());
        let from_backup = options.from_backup || options.backup.is_some();
        let (origin, recorded, damage) = match prepare(&mut store, owner, first_start, from_backup)
        {
            Ok(Found::Own(recorded)) => {
                awaited.clear().map_err(unreadable)?;
                owner.origin = recorded.owner.origin;
                (Origin::Agreed(owner.origin), Some(recorded), None)
            }
            Ok(Found::First(data)) => (awaited.announce(data).map_err(unreadable)?, None, None),
            Ok(Found::Empty) => (Origin::Missing, None, None),
            Err(StoreStartError::Store(error))
                if !is_first_start && Damaged::is_cause_of(&error) =>
            {
                tracing::error!(node = %node.id(), %group, "{error}; an image from another member will replace it");
                (Origin::Missing, None, Some(error.to_string()))
            }
            Err(error) => return Err(error),
        };

        if from_backup && !is_first_start && matches!(origin, Origin::Agreed(0) | Origin::Missing) {
            tracing::warn!(node = %node.id(), %group, "the backup is not used, because the group has run before. Only members with new data directories begin with one");
        }
        let readers = Arc::new(Readers::new(options.max_reads));
        if damage.is_none() {
            readers.publish(Some(store.reader().map_err(StoreStartError::Store)?));
        }
        let has_checksum = !matches!(store.checksum(), Ok(None));
        let version = recorded.as_ref().map_or(FIRST, |it| it.version);
        versions.learn(version);
        let (notes, witness, rejected) = match recorded {
            Some(it) => (Some(it.notes), it.witness, it.rejected),
            None => (None, None, Vec::new()),
        };
        let last_command = notes.as_ref().and_then(Notes::last_command);
        let applier = Applier::new(options.limits(), notes);
        let opened = applier.durable();
        let (progress, applied) =
            Progress::new(applier, origin, options.stall_timeout, node.tasks());
        let promised = promise.read().map_err(unreadable)?;
        progress.change(|state| {
            (state.damage, state.version) = (damage, version);
            state.rejection.rejected = rejected;
            (state.rejection.suspect, state.rejection.promised) = (options.reject, promised);
        });
        let (progress, transport) = (Arc::new(progress), node.transport().clone());
        // Registering for the messages of a group that runs would take them from it.
        node.check_not_running(group)
            .map_err(|error| ConsensusError::from(StartError::from(error)))?;
        let scheme = versions.checksum_scheme(options.checksum_version);
        let (checksums, rounds) = Checksums::new(&transport, group, scheme);
        // The jobs of the backup's group have used its terms as fencing tokens.
        let first_term = Term(match from_backup && is_first_start {
            true => UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
            false => 0,
        });
        let hooks = hooks::<M>(&progress, witness, checksums, versions.clone(), first_term);
        let worker = Worker {
            store,
            owner,
            files: Some(MemberFiles {
                awaited,
                promise,
                versions,
                replay: Some(Replay::of(node, group)),
            }),
            applying: None,
            witnessed: None,
            last_session: None,
            cluster_id: Box::new(move || transport.cluster_id()),
            name: node.id().to_string(),
            progress: progress.clone(),
            readers: readers.clone(),
            applied,
        };
        let thread = worker.spawn();
        let thread = thread.map_err(|error| StoreStartError::Store(error.into()))?;
        let log = Replica::start_machine::<M>(node, group, tuning, config, Some(hooks));
        let log = log.inspect_err(|_| {
            // The caller may want to open the store again. A panic in its destructor was reported where it happened.
            progress.stop(None);
            let _ = thread.join();
        })?;

        let watched = Arc::downgrade(&progress);
        let synced = move || Some(watched.upgrade()?.inspect(|it| it.applier.durable()));
        node.stores().add(group, opened, Box::new(synced));
        let (shared, measured) = (log.0.shared.clone(), Arc::downgrade(&progress));
        (shared.store_lags).measure_own(Box::new(move || measured.upgrade()?.lag()));
        progress.change(|state| state.log = Some(shared));
        let (observers, questions) = mpsc::channel(WAITING_MAX);
        let replica = StoredReplica(Arc::new(Inner {
            log,
            copy: LocalCopy {
                member: Some(node.id()),
                progress,
                readers,
                max_wait: options.max_wait,
                stall_timeout: options.stall_timeout,
                is_past_start: AtomicBool::new(false),
            },
            has_checksum,
            observers,
            caught_up: AtomicBool::new(false),
            unchecked_command: AtomicU64::new(last_command.unwrap_or_default().0),
        }));
        replica.spawn_tasks(group, first_voters, rounds, questions);
        Ok(replica)
    }
}

/// The name under which the group is bound. It differs from the protocol's own, so that neither a peer nor an earlier
/// version of the program takes a marker for a state.
pub(super) fn bound_name(protocol: &str) -> &'static str {
    match protocol {
        "raft" => "raft-stored",
        "multi-paxos" => "multi-paxos-stored",
        "zab" => "zab-stored",
        own => format!("{own}-stored").leak(),
    }
}

/// Imports `backup` through a copy in the directory `copy`, unless the store has notes.
fn import_backup(store: &mut impl Store, backup: &Path, copy: &Path) -> Result<(), StoreError> {
    if !store.notes()?.is_empty() {
        return Ok(());
    }
    image::copy(backup, copy)?;
    store.import(copy)?;
    image::remove(copy)?;
    match store.notes()?.is_empty() {
        true => Err("it has no notes, so it is no backup of a store".into()),
        false => Ok(()),
    }
}

/// The contents of a store at a start.
enum Found {
    /// The store belongs to the group, and has these durable notes.
    Own(Recorded),
    /// A first member begins with this data, or with none.
    First(Option<u64>),
    /// The store of a group that has run before has no notes.
    Empty,
}

/// `first_start` has the number of voters if this member is one of the first, and its store has never belonged to the group.
fn prepare<S: Store>(
    store: &mut S,
    owner: Owner,
    first_start: Option<usize>,
    from_backup: bool,
) -> Result<Found, StoreStartError> {
    let recorded = notes::read(store).map_err(StoreStartError::Store)?;
    check_program(
        S::version(),
        recorded.as_ref().map_or(FIRST, |it| it.version),
    )?;
    let origin = match (recorded, first_start) {
        (Some(recorded), _) if recorded.owner.fits(owner) => {
            // After a crash of the process, the notes may be only in the operating system's cache.
            store.sync().map_err(StoreStartError::Store)?;
            return Ok(Found::Own(recorded));
        }
        (Some(it), Some(_)) if from_backup => it.owner.as_origin(it.notes.applied()),
        (Some(it), _) => {
            let (stored, expected) = (it.owner.to_string(), owner.to_string());
            return Err(StoreStartError::Foreign { stored, expected });
        }
        (None, Some(voters)) if voters == 1 || !from_backup => 0,
        (None, Some(_)) => return Ok(Found::First(None)),
        (None, None) => return Ok(Found::Empty),
    };
    if first_start != Some(1) {
        return Ok(Found::First(Some(origin)));
    }
    // A sole voter elects itself without any message, so its store must be ready first.
    let owner = Owner { origin, ..owner };
    let recorded = notes::begin(store, owner);
    Ok(Found::Own(recorded.map_err(StoreStartError::Store)?))
}

fn hooks<M: Consensus<Ordered>>(
    progress: &Arc<Progress>,
    witness: Option<Witness>,
    checksums: Checksums,
    versions: Arc<Versions>,
    first_term: Term,
) -> StoreHooks<Ordered, M> {
    let (observed, filtered) = (StopOnDrop(progress.clone()), progress.clone());
    let asked = progress.clone();
    StoreHooks {
        observe: Box::new(move |output| {
            let StopOnDrop(progress) = &observed;
            ahead::observe(progress, witness, &output);
            match output {
                Output::Copied { .. }
                | Output::Saved { .. }
                | Output::Refused {
                    request: Request::Snapshot,
                    ..
                } => None,
                output => Some(output),
            }
        }),
        filter: Box::new(move |machine, _, message| {
            filtered.change(|state| state.takes_part() && state.applier.admits(machine, message))
        }),
        is_idle: Box::new(move || asked.look(|applier| applier.backlog_end().is_none())),
        checksums,
        versions,
        first_term,
    }
}
