//! Starting a node, and handing over before its process ends.

use crate::admission::identify;
use crate::cadence::Cadence;
use crate::directory::Identity;
use crate::engine::Engine;
use crate::inventory::Inventory;
use crate::monitor::Stage;
use crate::peers::Peers;
use crate::recording::Recording;
use crate::seeds::is_named;
use crate::traces::Traces;
use crate::{
    Cluster, Collector, LedgerId, Options, Shared, StartError, announce, backfill, blocking,
    compare, leader, member, monitor, refetch, serve, syncs, tasks, zone,
};
use quorate::node::{DataLoss, FoundingError, MembershipStatus};
use quorate::protocol::storage::{RecordLog, StorageError};
use quorate::{Node, NodeId};
use quorate_ownership::{Command, Response};
use quorate_trace_store::TraceStore;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_stream::StreamExt;

pub(crate) const FIRST: NodeId = NodeId(1);
const COPIES: u8 = 2;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const KEEP_DIRECTORY: &str = "Its directory may have the only copy of some spans: keep it until you know that no traces are missing";

/// How long a stopping node waits for others to take its ledgers over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a node can no longer take part.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Ending {
    /// The node has passed on all its data and has left the cluster, as an operator asked.
    #[error("this node was removed from the cluster; its data directory can be deleted")]
    Removed,
    /// The cluster refuses the data directory, or a task has failed.
    #[error("{0}")]
    Failed(String),
    /// The node was removed before it had passed on all its data.
    #[error("this node was removed from the cluster. {KEEP_DIRECTORY}")]
    Evicted,
    /// The node has founded a cluster while its own could not be reached. That one is still empty, and the next start
    /// joins the right one.
    #[error(
        "this node has founded a cluster, but its own cluster exists already; it must start again to join that one"
    )]
    Superseded,
    /// The node's Raft log lacks entries that it has acknowledged. The next start restores it from the other nodes.
    #[error(
        "this node's disk has lost writes; it must start again to get them from the other nodes"
    )]
    Damaged,
    /// The node or the members that it joins have other addresses than its start has recorded. The next start records them.
    #[error("peer addresses have changed; this node must start again to use the new ones")]
    Moved,
}

impl Cluster {
    /// Starts this node with its collector's `log` and `store`. A directory that belongs to no cluster founds or joins
    /// one. The node may not be [ready](Cluster::readiness) yet when this returns.
    ///
    /// # Errors
    ///
    /// See [`StartError`].
    pub async fn start(
        options: Options,
        log: RecordLog,
        store: Arc<dyn TraceStore>,
        collector: Box<dyn Collector>,
    ) -> Result<Cluster, StartError> {
        let address = options.listen.as_ref().unwrap_or(&options.peer);
        let listening = || StartError::io(format!("listening for peers on {address}"));
        let listener = quorate_process::listen::bind_std(address).map_err(listening())?;
        let listen = || TcpListener::from_std(listener.try_clone()?);

        let known = Identity::read(&options.dir)?;
        let has_traces = store.figures().traces > 0;
        let traces = Traces::open(&options.dir, Arc::clone(&store))?;
        let prober = known.as_ref().and_then(|it| it.superseded_by.clone());
        if prober.is_some() {
            Identity::delete_member(&options.dir)?;
        }
        let mut identity = match known.filter(|_| prober.is_none()) {
            Some(identity) => check_name(&options, identity)?,
            None => {
                let listener = listen().map_err(listening())?;
                identify(&options, has_traces, prober, listener, &*collector).await?
            }
        };
        let id = identity.node;
        let folder = options.event_log.as_deref();
        let recording = folder
            .map(|folder| Recording::create(folder, id))
            .transpose();
        let recording = recording.map_err(StartError::io("creating an event log"))?;
        let opened = blocking(move || Engine::open(id, log, recording)).await;
        let (engine, queue) = opened.map_err(StartError::directory)?;
        let listener = TcpListener::from_std(listener).map_err(listening())?;
        let replica = member::start(&options, &mut identity, listener, &*collector).await?;
        let node = replica.node().clone();
        let detect = |node: &Node| node.detect_failures(monitor::DETECTOR);
        let detector = member::start_group(&options, &node, &*collector, detect).await?;
        let inventory = Inventory::open(&options.dir, store);
        let shared = Arc::new(Shared {
            id,
            collector,
            replica,
            table: watch::Sender::default(),
            stage: watch::Sender::new(Stage::Starting),
            engine,
            traces,
            peers: Peers::new(node.clone(), &options),
            monitor: monitor::Monitor::new(),
            cadence: Cadence::new(),
            inventory,
            syncs: Default::default(),
            suspensions: Default::default(),
            replaces: identity.replaces.clone(),
            has_left: Default::default(),
            is_removed: Default::default(),
            has_stopped: Default::default(),
            superseded_by: Default::default(),
            rivals: Default::default(),
            stranger: Default::default(),
            successor: Default::default(),
            stalls: Default::default(),
            has_caught_up: Default::default(),
            copying: Default::default(),
            tasks: node.tasks().sibling(),
            options,
        });
        shared.choose_fences(&shared.table());
        node.connect_with(serve::routes(&shared));
        identity.set_restoring(&shared.options.dir, false)?;
        let own = || Arc::clone(&shared);
        shared
            .tasks
            .spawn_endless("table following", follow_table(own()));
        shared
            .tasks
            .spawn_endless("start registration", register_start(own()));
        shared
            .tasks
            .spawn_endless("ledgers", tasks::run(own(), queue));
        shared
            .tasks
            .spawn_endless("node monitor", monitor::run(own()));
        shared
            .tasks
            .spawn_endless("detector watch", async move { detector.stopped().await });
        shared
            .tasks
            .spawn_endless("ledger placement", leader::arrange(own()));
        shared
            .tasks
            .spawn_endless("cluster members", leader::change_members(own()));
        leader::report_fitness(&own());
        shared.tasks.spawn_endless("backfill", backfill::run(own()));
        shared
            .tasks
            .spawn_endless("address announcement", announce::run(own()));
        shared
            .tasks
            .spawn_endless("trace checksums", compare::run(own()));
        shared
            .tasks
            .spawn_endless("trace repair", compare::repair(own()));
        shared.tasks.spawn_endless("refetch", refetch::run(own()));
        shared
            .tasks
            .spawn_endless("ledger syncs", syncs::run(own()));
        shared.tasks.spawn_endless("zone", zone::run(own()));
        Ok(Cluster(shared))
    }

    /// Returns when this node can no longer take part. It should then be [stopped](Cluster::stop).
    pub async fn ended(&self) -> Ending {
        let shared = &self.0;
        let node = shared.replica.node();
        let mut membership = node.membership_status();
        let refused = async {
            let status = membership.wait_for(|it| matches!(it, MembershipStatus::Refused(_)));
            status.await.map(|status| status.clone())
        };
        let remedy = member::REMEDY;
        let mut superseded = shared.superseded_by.subscribe();
        let superseded = async { drop(superseded.wait_for(Option::is_some).await) };
        let mut removed = shared.is_removed.subscribe();
        let removed = async { drop(removed.wait_for(|it| *it).await) };
        tokio::select! {
            biased;
            loss = node.data_loss() => match loss {
                DataLoss::FallenBack { .. } => Ending::Damaged,
                DataLoss::Forgotten { group, peer } => Ending::Failed(format!(
                    "member {} has messages of group {} that this member has sent and no longer has: the data directory is an \
                     older copy, or the disk has lost writes; {remedy}",
                    peer.0, group.0
                )),
                loss => Ending::Failed(loss.to_string()),
            },
            () = removed => shared.ending_after_removal(),
            () = superseded => Ending::Superseded,
            status = refused => match status {
                Ok(MembershipStatus::Refused(FoundingError::Removed { .. })) => shared.ending_after_removal(),
                Ok(MembershipStatus::Refused(refusal)) => Ending::Failed(member::with_advice(&refusal)),
                Ok(status) => Ending::Failed(status.to_string()),
                Err(_) => Ending::Failed("the Raft node has stopped".to_owned()),
            },
            () = shared.replica.stopped() => Ending::Failed(format!(
                "the Raft group of the cluster has stopped; if it has lost data, {remedy}"
            )),
            () = announce::until_moved(shared) => Ending::Moved,
            failure = shared.tasks.failed() => Ending::Failed(failure.to_string()),
        }
    }

    /// Has other nodes take over this node's ledgers. Returns `false` if they could not, because too few are up or
    /// 20 seconds have passed. Nothing is lost then: the ledgers are read from their other holders, or after a restart.
    pub async fn hand_over(&self) -> bool {
        let shared = &self.0;
        let was_running = *shared.stage.borrow() == Stage::Running;
        if was_running {
            shared.set_stage(Stage::Stopping);
        }
        let begun = Instant::now();
        loop {
            let table = shared.table();
            let mut ledgers = table.view().ledgers.values();
            if !ledgers.any(|ledger| ledger.holders.contains(&shared.id)) {
                return true;
            }
            let members = || table.members().keys();
            let fit = members().filter(|it| shared.monitor.is_fit(**it)).count();
            let reachable = members().filter(|it| shared.monitor.is_reachable(**it));
            let has_majority = reachable.count() >= quorate::protocol::majority(members().len());
            let is_possible = was_running && has_majority && fit >= table.copies().into();
            if !is_possible || begun.elapsed() > HAND_OVER_TIMEOUT {
                return false;
            }
            sleep(RETRY_PAUSE / 4).await;
        }
    }

    /// Stops all tasks and closes the Raft node. All ledgers of this node are closed.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub async fn stop(&self) -> Result<(), StorageError> {
        self.0.engine.stop();
        self.0.has_stopped.send_replace(true);
        self.0.tasks.stop().await;
        self.0.replica.node().clone().shutdown().await?;
        let superseded_by = self.0.superseded_by.borrow().clone();
        if let Some(address) = superseded_by.filter(|_| self.0.is_unused()) {
            let dir = &self.0.options.dir;
            let supersede =
                |it: Option<Identity>| it.map_or(Ok(()), |it| it.supersede(dir, address));
            if let Err(error) = Identity::read(dir).and_then(supersede) {
                tracing::error!(%error, "cannot give up the empty cluster");
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Whether this node has founded a cluster that no other node has joined, and that has never taken a span.
    pub(crate) fn is_unused(&self) -> bool {
        let table = self.table();
        table.members().keys().eq([&FIRST])
            && self.id == FIRST
            && table.view().next <= LedgerId(1)
            && self
                .inventory
                .store
                .reach()
                .is_ok_and(|it| it.oldest.is_none())
    }

    /// Whether a wrong clock cannot make the node delete traces: it has none, is alone, or has learnt another node's clock.
    fn may_expire(&self) -> bool {
        let mut others = self.peers.addresses();
        others.remove(&self.id);
        others.is_empty()
            || others.keys().any(|it| self.monitor.received(*it).is_some())
            || self.inventory.store.figures().traces == 0
    }

    /// The last steps before the node takes part in the ledgers from `first` on; blocks.
    fn prepare_store(&self, first: LedgerId) {
        if let Err(error) = self.inventory.admit(first) {
            tracing::warn!(%error, "cannot record which ledgers the log has lost");
        }
        self.collector.expire(self.clock_lead());
        self.inventory.refresh();
    }

    fn ending_after_removal(&self) -> Ending {
        if *self.stage.borrow() == Stage::Starting {
            return Ending::Failed(format!(
                "this node was removed from the cluster, and cannot take part with its data directory. Stop starting it, \
                 or give it a new directory to add it again. {KEEP_DIRECTORY}"
            ));
        }
        match self.has_left.load(Ordering::Relaxed) && self.collector.load().export_bytes == 0 {
            true => Ending::Removed,
            false => Ending::Evicted,
        }
    }
}

/// Refuses a directory of a cluster with another name than the configured one.
fn check_name(options: &Options, identity: Identity) -> Result<Identity, StartError> {
    match &options.name {
        Some(name) if !is_named(&identity.cluster, name) => Err(StartError::directory(format!(
            "{} belongs to the cluster {1}, not to {name}. To keep its data, start with --cluster {1}",
            options.dir.display(),
            identity.cluster
        ))),
        _ => Ok(identity),
    }
}

async fn follow_table(shared: Arc<Shared>) {
    let mut changes = shared.replica.subscribe();
    shared.refresh_table().await;
    while changes.next().await.is_some() {
        shared.refresh_table().await;
        let table = shared.table();
        if let Some(own) = table.members().get(&shared.id) {
            let has_left = own.is_leaving
                && table.needed_for(shared.id).is_empty()
                && shared.check_removal(&table, shared.id).is_ok();
            shared.has_left.store(has_left, Ordering::Relaxed);
        }
    }
}

/// Has the table record this start, which admits the node to new ledgers. Then it waits for ever.
async fn register_start(shared: Arc<Shared>) {
    let found = Command::Found {
        slots: 256,
        copies: shared.options.copies.unwrap_or(COPIES),
    };
    loop {
        if shared.replica.ready(ANSWER_TIMEOUT).await.is_ok() && shared.may_expire() {
            shared.refresh_table().await;
            if shared.id == FIRST && !shared.table().is_founded() {
                // After an error the start is refused below, and both are tried again.
                let _ = shared.submit(found.clone()).await;
            }
            let started = shared.submit(Command::Started(shared.id)).await;
            if let Ok(Response::Admitted(from)) = started {
                let own = Arc::clone(&shared);
                blocking(move || own.prepare_store(from)).await;
                shared.choose_fences(&shared.table.borrow());
                shared
                    .engine
                    .command(quorate_ledger::Command::Admit { from });
                break;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    shared.set_stage(Stage::Running);
    let copies = shared.table().copies();
    if let Some(wanted) = shared.options.copies.filter(|wanted| *wanted != copies) {
        tracing::warn!(
            "the cluster keeps {copies} copies, not {wanted}: the setting applies only to a new cluster. To change the \
             number, run `quorate collector copies {wanted}`"
        );
    }
    std::future::pending().await
}
