//! Starting a stored replica: checking the store against the log, and starting the thread and the tasks.

use super::fetch::Receiver;
use super::messages::Channel;
use super::notes::{self, Owner};
use super::origin::{Awaited, Origin};
use super::progress::{Applier, Progress};
use super::readers::Readers;
use super::serve::Source;
use super::worker::Worker;
use super::{Inner, Ordered, Store, StoreError, StoreOptions, StoredReplica, ahead, cut};
use crate::replica::start::StoreHooks;
use crate::{Bytes, Consensus, ConsensusError, GroupId, Node, NodeId, Replica, StartError};
use quorate_driver::DrivenMachine;
use quorate_raft::{Output, Raft, Request};
use quorate_stored::Notes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::time::sleep;

/// The interval at which a stuck store is checked.
const STALL_POLL: Duration = Duration::from_millis(100);

/// Why a [`StoredReplica`] did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreStartError {
    /// The group cannot run on this node.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The options are invalid.
    #[error("invalid options: {0}")]
    Options(&'static str),
    /// The protocol does not implement [`Consensus::contents`].
    #[error("the consensus protocol {0} does not classify its messages, which a store needs")]
    Protocol(&'static str),
    /// The store has failed.
    #[error("the store failed: {0}")]
    Store(#[source] StoreError),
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
struct StopOnDrop(Arc<Progress>);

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
    /// a member with an empty store fetches an image from another one.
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
        let has_history = node.has_history(group).map_err(StartError::unreadable);
        let awaited = Awaited::of(node, group);
        let is_first_start =
            awaited.is_set() || (!has_history.map_err(ConsensusError::from)? && !config.joins);
        let mut owner = Owner {
            cluster: node.cluster_id(),
            group,
            origin: 0,
        };
        let first_voters = config.members.clone();
        let first_start = is_first_start.then_some(first_voters.len());
        let (origin, notes) = prepare(&mut store, owner, first_start, options.from_backup)?;
        let marked = match origin {
            Origin::Agreed(origin) => {
                owner.origin = origin;
                awaited.clear()
            }
            Origin::Missing if is_first_start => awaited.set(),
            _ => Ok(()),
        };
        marked.map_err(|error| ConsensusError::from(StartError::unreadable(error)))?;

        let readers = Arc::new(Readers::new(options.max_reads));
        readers.publish(Some(store.reader().map_err(StoreStartError::Store)?));
        let last_command = notes.as_ref().and_then(Notes::last_command);
        let applier = Applier::new(options.limits(), notes);
        let (progress, applied) = Progress::new(applier, origin, options.stall_timeout);
        let progress = Arc::new(progress);
        let hooks = hooks::<M>(&progress);
        let worker = Worker {
            store,
            owner,
            awaited,
            applying: None,
            transport: node.transport().clone(),
            progress: progress.clone(),
            readers: readers.clone(),
            applied,
        };
        let thread = std::thread::Builder::new().name(format!("store-{}", group.0));
        let thread = thread.spawn(move || worker.run());
        let thread = thread.map_err(|error| StoreStartError::Store(error.into()))?;
        let log = Replica::start_machine::<M>(node, group, tuning, config, Some(hooks));
        let log = log.inspect_err(|_| {
            // The caller may want to open the store again. A panic in its destructor was reported where it happened.
            progress.stop(None);
            let _ = thread.join();
        })?;

        let (shared, measured) = (log.0.shared.clone(), Arc::downgrade(&progress));
        (shared.store_lags).measure_own(Box::new(move || measured.upgrade()?.lag()));
        progress.on_congestion(move |is_congested| shared.waiting.set_congested(is_congested));
        let replica = StoredReplica(Arc::new(Inner {
            log,
            progress,
            readers,
            max_wait: options.max_wait,
            stall_timeout: options.stall_timeout,
            caught_up: AtomicBool::new(false),
            unchecked_command: AtomicU64::new(last_command.unwrap_or_default().0),
        }));
        replica.spawn_tasks(group, first_voters);
        Ok(replica)
    }

    /// Warns of a stuck store, and keeps its group from resting: only the group's own timers notice a silent member.
    async fn report_stalls(&self, group: GroupId) {
        let (progress, resting) = (&self.0.progress, &self.node().replicas().resting);
        loop {
            sleep(progress.time_to_stall().max(STALL_POLL)).await;
            if !progress.is_stalled() {
                continue;
            }
            let why = progress.activity();
            tracing::warn!(node = %self.id(), %group, why, "the store is stuck, so this member takes no part");
            resting.set_down(group, true);
            while progress.is_stalled() {
                sleep(STALL_POLL).await;
            }
            resting.set_down(group, false);
            tracing::info!(node = %self.id(), %group, "the store's call has returned");
        }
    }

    fn spawn_tasks(&self, group: GroupId, first_voters: Vec<NodeId>) {
        let (node, replica) = (self.node(), self.clone());
        let dir = node.options().data.join(format!("images-{}", group.0));
        let (channel, questions, replies) = Channel::open(node.transport().clone(), group);
        let source = Source::new(self.clone(), dir.join("exported"));
        let held_back = node.held_back_bytes(group);
        tokio::spawn(async move {
            let (progress, engine) = (&replica.0.progress, &replica.log().0.engine);
            let receiver = Receiver {
                replica: replica.clone(),
                dir: dir.join("fetched"),
                channel: &channel,
                replies,
            };
            tokio::select! {
                () = progress.closed() => {}
                _ = cut::run(progress, engine, held_back) => {}
                () = source.run(&channel, questions) => {}
                () = receiver.run(&first_voters) => {}
                () = replica.report_stalls(group) => {}
            }
            engine.shutdown().await;
        });

        let replica = self.clone();
        node.finish_first(group, move || {
            let replica = replica.clone();
            Box::pin(async move {
                // Answers the callers whose commands are committed. An error means that the store has failed.
                let _ = replica.drain().await;
            })
        });
        let replica = self.clone();
        node.after_stop(group, move || {
            let replica = replica.clone();
            Box::pin(async move { replica.stopped().await })
        });
    }
}

/// The name under which the group is bound. It differs from the protocol's own, so that neither a peer nor an earlier
/// version of the program takes a marker for a state.
fn bound_name(protocol: &str) -> &'static str {
    match protocol {
        "raft" => "raft-stored",
        "multi-paxos" => "multi-paxos-stored",
        "zab" => "zab-stored",
        own => format!("{own}-stored").leak(),
    }
}

/// Returns the origin of `store`, and its durable notes if it belongs to the group. `first_start` has the number of voters
/// if this member is one of the first, and has never had any data.
fn prepare(
    store: &mut impl Store,
    owner: Owner,
    first_start: Option<usize>,
    from_backup: bool,
) -> Result<(Origin, Option<Notes<Bytes>>), StoreStartError> {
    let origin = match (
        notes::read(store).map_err(StoreStartError::Store)?,
        first_start,
    ) {
        (Some((stored, notes)), _) if stored.fits(owner) => {
            // After a crash of the process, the notes may be only in the operating system's cache.
            store.sync().map_err(StoreStartError::Store)?;
            return Ok((Origin::Agreed(stored.origin), Some(notes)));
        }
        (Some((stored, notes)), Some(_)) if from_backup => stored.as_origin(notes.applied()),
        (Some((stored, _)), _) => {
            let (stored, expected) = (stored.to_string(), owner.to_string());
            return Err(StoreStartError::Foreign { stored, expected });
        }
        (None, Some(voters)) if voters == 1 || !from_backup => 0,
        (None, _) => return Ok((Origin::Missing, None)),
    };
    if first_start != Some(1) {
        return Ok((Origin::Proposed(origin), None));
    }
    // A sole voter elects itself without any message, so its store must be ready first.
    let notes = notes::begin(store, Owner { origin, ..owner });
    Ok((
        Origin::Agreed(origin),
        Some(notes.map_err(StoreStartError::Store)?),
    ))
}

fn hooks<M: Consensus<Ordered>>(progress: &Arc<Progress>) -> StoreHooks<Ordered, M> {
    let (observed, filtered) = (StopOnDrop(progress.clone()), progress.clone());
    StoreHooks {
        observe: Box::new(move |output| {
            let StopOnDrop(progress) = &observed;
            progress.change(|state| match state.applier.contradiction(&output) {
                Some(index) => state.stop(Some(ahead::fault(index))),
                None => state.applier.observe(&output),
            });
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
    }
}
