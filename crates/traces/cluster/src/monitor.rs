//! Failure detection, from two sources.
//!
//! Every node probes every other one. A probe shows whether this node can call the other right now, and brings back its
//! stage and load. SWIM, which also asks through third nodes, shows whether the other is alive at all. A failed probe
//! therefore takes a node out of new ledgers at once, but its copies are given up only if SWIM declares it dead.
//!
//! Some probes are as large as requests with spans, so a link that drops large packets counts as broken.
//!
//! The Raft leader turns its own observations into the members' health in the table. All nodes use theirs to choose
//! whom to ask, and a new leader already knows for how long a node has been down.

use crate::backfill::Progress;
use crate::cadence::BEAT;
use crate::call::Request;
use crate::details::{Details, Received};
use crate::serve::CALLER_IS_REMOVED;
use crate::{Shared, blocking};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::node::PeerState;
use quorate::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// The group of SWIM, in the log of the Raft node.
pub(crate) const DETECTOR: GroupId = GroupId(7);

/// A node that does not answer for so long is down. A process that has ended refuses at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Probes must fail for so long before other nodes learn of a broken link.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// The attachment of a large probe, which exceeds a jumbo frame.
static PADDING: [u8; 10_000] = [0; 10_000];

/// The interval between large probes. After a failure, all probes are large until one has succeeded.
const PADDING_INTERVAL: Duration = Duration::from_secs(3);

/// The stage of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The table has not recorded the start yet.
    Starting,
    Running,
    /// The node hands its ledgers over. It still answers.
    Stopping,
}

/// The state of a node's collector.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Load {
    /// Whether the disk is too full for more spans. Other nodes then stand in for this one.
    pub is_disk_full: bool,
    /// Spans that this node has accepted as their owner since its start.
    pub accepted_spans: u64,
    /// Memory of the open traces.
    pub open_bytes: u64,
    /// Bytes that wait in the queues of the exports. A node is not removed before they have left.
    pub export_bytes: u64,
    /// Bytes of acknowledged spans that are held up in the node's outbox, in AP mode.
    pub delayed_bytes: u64,
}

/// A node's answer to a probe.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) node: NodeId,
    pub(crate) stage: Stage,
    pub(crate) load: Load,
    pub(crate) copying: Option<Progress>,
    pub(crate) conflicts: u64,
}

/// The result of the latest probe of a node.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    /// The report, or why there is none.
    pub(crate) answer: Result<Report, String>,
    /// Since when the probes fail.
    silent_since: Option<Instant>,
    /// `None` if the node has not answered since this one started.
    received: Option<Received>,
    /// See [`Details::seen`].
    positions: Vec<(u32, u64)>,
    /// Since when the node cannot hold ledgers; `None` while it can.
    pub(crate) unfit_since: Option<Instant>,
    /// SWIM's verdict; `None` for this node, and for one that has only just been added.
    pub(crate) state: Option<PeerState>,
}

impl Observation {
    /// Whether the node has not answered this one for longer than SWIM takes to suspect a node that is down.
    pub(crate) fn is_cut_off(&self) -> bool {
        let is_long = |since: Instant| since.elapsed() >= PROBE_TIMEOUT;
        self.state == Some(PeerState::Alive) && self.silent_since.is_some_and(is_long)
    }

    /// Whether the node does not answer this one, but other nodes may still reach it.
    pub(crate) fn may_be_alive_elsewhere(&self) -> bool {
        self.answer.is_err() && matches!(self.state, Some(PeerState::Alive | PeerState::Suspected))
    }
}

/// This node's observations, including those of itself.
pub(crate) struct Monitor {
    /// See [`Details::start`].
    pub(crate) start: u32,
    /// Whether this node has learnt that its data directory is an older copy.
    is_outdated: AtomicBool,
    observations: Mutex<BTreeMap<NodeId, Observation>>,
    fitness_changed: Notify,
}

impl Monitor {
    pub(crate) fn new() -> Monitor {
        Monitor {
            start: rand::random(),
            is_outdated: AtomicBool::new(false),
            observations: Mutex::default(),
            fitness_changed: Notify::new(),
        }
    }

    pub(crate) fn seen_positions(&self) -> BTreeMap<u32, Vec<(u32, u64)>> {
        let observations = self.observations.lock();
        let others = observations
            .iter()
            .filter(|(_, it)| !it.positions.is_empty());
        others
            .map(|(node, it)| (node.0, it.positions.clone()))
            .collect()
    }

    /// `None` before the first probe has ended.
    pub(crate) fn observation(&self, node: NodeId) -> Option<Observation> {
        self.observations.lock().get(&node).cloned()
    }

    /// Whether the latest probe of the node has succeeded.
    pub(crate) fn answers(&self, node: NodeId) -> bool {
        self.observations
            .lock()
            .get(&node)
            .is_some_and(|it| it.answer.is_ok())
    }

    pub(crate) fn received(&self, node: NodeId) -> Option<Received> {
        self.observations.lock().get(&node)?.received.clone()
    }

    /// The latest details of a node, even if it no longer answers.
    pub(crate) fn details(&self, node: NodeId) -> Option<Arc<Details>> {
        Some(self.received(node)?.details)
    }

    /// The nodes whose probes keep failing.
    pub(crate) fn silent_nodes(&self) -> Vec<NodeId> {
        let observations = self.observations.lock();
        let is_long = |since: Instant| since.elapsed() >= SILENCE_MIN;
        let silent = observations
            .iter()
            .filter(|(_, it)| it.silent_since.is_some_and(is_long));
        silent.map(|(node, _)| *node).collect()
    }

    /// Whether the node answers requests for its data.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        let observations = self.observations.lock();
        let report = observations
            .get(&node)
            .and_then(|it| it.answer.as_ref().ok());
        report.is_some_and(|report| report.stage != Stage::Starting)
    }

    /// Whether the node can hold ledgers.
    pub(crate) fn is_fit(&self, node: NodeId) -> bool {
        let observations = self.observations.lock();
        observations
            .get(&node)
            .is_some_and(|it| it.unfit_since.is_none())
    }

    /// Returns when a node has become fit or unfit since the previous call. Only one task may call this.
    pub(crate) async fn fitness_changed(&self) {
        self.fitness_changed.notified().await;
    }

    fn record(
        &self,
        node: NodeId,
        answer: Result<(Report, Details), String>,
        state: Option<PeerState>,
    ) {
        let now = Instant::now();
        let (answer, received) = match answer {
            Ok((report, details)) => {
                let details = Arc::new(details);
                (Ok(report), Some(Received { details, at: now }))
            }
            Err(reason) => (Err(reason), None),
        };
        // SWIM shares its connections with Raft, so a dead node that answers probes would not learn of its ledgers.
        let is_fit = state != Some(PeerState::Dead)
            && matches!(&answer, Ok(it) if it.stage == Stage::Running && !it.load.is_disk_full);
        let mut observations = self.observations.lock();
        let earlier = observations.get(&node);
        if earlier.is_some_and(|it| it.unfit_since.is_none()) != is_fit {
            self.fitness_changed.notify_one();
        }
        let unfit_since = (!is_fit).then(|| earlier.and_then(|it| it.unfit_since).unwrap_or(now));
        let silent_since = earlier.and_then(|it| it.silent_since).unwrap_or(now);
        let silent_since = answer.is_err().then_some(silent_since);
        let mut positions = earlier.map(|it| it.positions.clone()).unwrap_or_default();
        let details = received.as_ref().map(|it| &it.details);
        if let Some(details) = details.filter(|it| it.start != self.start) {
            positions.retain(|(start, _)| *start != details.start);
            positions.insert(0, (details.start, details.position));
            positions.truncate(2);
        }
        let received = received.or_else(|| earlier?.received.clone());
        observations.insert(
            node,
            Observation {
                answer,
                silent_since,
                received,
                positions,
                unfit_since,
                state,
            },
        );
    }
}

impl Shared {
    pub(crate) fn report(&self) -> Report {
        Report {
            node: self.id,
            stage: *self.stage.borrow(),
            load: self.collector.load(),
            copying: *self.copying.lock(),
            conflicts: self.traces.conflicts(),
        }
    }

    pub(crate) fn set_stage(&self, stage: Stage) {
        self.stage.send_replace(stage);
        self.observe_self();
        self.cadence.note_activity();
    }

    fn observe_self(&self) {
        let answer = (self.report(), self.details());
        self.monitor.record(self.id, Ok(answer), None);
    }
}

/// Keeps one task running for each other node, until this node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut probing = BTreeMap::<NodeId, AbortHandle>::new();
    loop {
        shared.observe_self();
        shared.choose_beat();
        let peers = shared.peers.refresh();
        for (node, task) in probing.extract_if(.., |node, _| !peers.contains(node)) {
            task.abort();
            shared.monitor.observations.lock().remove(&node);
        }
        for node in peers {
            let start = || {
                shared
                    .tasks
                    .spawn("node probes", keep_probing(Arc::clone(&shared), node))
            };
            probing.entry(node).or_insert_with(start);
        }
        shared.cadence.next(BEAT).await;
    }
}

async fn keep_probing(shared: Arc<Shared>, node: NodeId) {
    let address = shared.options.peer.clone();
    let request = Request::Probe { address };
    let mut padded = None::<Instant>;
    loop {
        let is_large = padded.is_none_or(|at| at.elapsed() >= PADDING_INTERVAL);
        let padding = Vec::from_iter(is_large.then(|| Bytes::from_static(&PADDING)));
        let probe = shared.peers.call::<Report>(node, &request, padding);
        let answer = match timeout(PROBE_TIMEOUT, probe).await {
            Ok(Ok((report, attachments))) if report.node == node => {
                let json = attachments.first().map_or(&[][..], |json| json);
                serde_json::from_slice(json)
                    .map(|details| (report, details))
                    .map_err(|error| format!("its answer cannot be read: {error}"))
            }
            Ok(Ok((report, _))) => Err(format!(
                "node {} answers at its address. Start it at another address, or remove it if its disk is lost",
                report.node.0
            )),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("it does not answer".to_owned()),
        };
        if answer.as_ref().is_err_and(|it| it == CALLER_IS_REMOVED) {
            shared.is_removed.send_replace(true);
        }
        match &answer {
            Err(_) => padded = None,
            Ok(_) if is_large => padded = Some(Instant::now()),
            Ok(_) => {}
        }
        if let Ok((_, details)) = &answer
            && shared.is_older_than_seen(details)
            && !shared.monitor.is_outdated.swap(true, Ordering::Relaxed)
        {
            tracing::error!(
                "the data directory is an older copy; the missing traces are copied from the other nodes"
            );
            let own = Arc::clone(&shared);
            if let Err(error) = blocking(move || own.inventory.distrust(true)).await {
                tracing::warn!(%error, "cannot record that the store is unverified");
            }
        }
        let state = shared.replica.node().peer_states().remove(&node);
        shared.monitor.record(node, answer, state);
        // The borrow keeps a newer table from being published meanwhile.
        shared.choose_fences(&shared.table.borrow());
        if shared.cadence.is_idle() {
            shared.choose_beat();
        }
        tokio::select! {
            () = shared.cadence.next(BEAT) => {}
            () = shared.peers.probe_stream_ended(node), if shared.cadence.is_idle() => shared.cadence.note_activity(),
        }
    }
}
