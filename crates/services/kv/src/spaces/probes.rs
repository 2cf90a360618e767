//! Questions between members about their progress.
//!
//! Consensus acknowledges a write at a majority, and reports nothing about the other members. A larger quorum, the
//! confirmation of a new definition and a backup need that. An answer only states what its sender has on disk, so
//! questions may be lost or repeated.

use super::{Available, Keeper};
use crate::proto::Probe;
use crate::state::Map;
use crate::token::decode_vector;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate::protocol::transport::Inbound;
use quorate::{GroupId, Index, Malformed, NodeId, Replica};
use quorate_gossip::Token as Vector;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

/// The pause before a question is repeated. It doubles up to the maximum.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A member counts as answering for this long after its latest version vector has arrived.
const VECTOR_AGE_MAX: Duration = Duration::from_secs(3);

/// Questions that wait for their answers; further ones are dropped.
const QUESTIONS_MAX: usize = 256;

/// The latest answers of one member.
#[derive(Clone, Default)]
struct Progress {
    applied: u64,
    /// The version of the catalog that it serves, with the keys of its available spaces.
    spaces: u64,
    /// Its version vector, and the round of the question.
    vector: (u64, Vector),
    vector_arrived_at: Option<Instant>,
}

pub(crate) struct Probes {
    replica: Replica<Map>,
    group: GroupId,
    answers: Arc<watch::Sender<BTreeMap<NodeId, Progress>>>,
    round: AtomicU64,
    /// Concurrent writes share their questions.
    asked_at: Mutex<Option<Instant>>,
}

/// The transport's end. It does not own the replica, which owns the transport.
struct Inbox {
    answers: Arc<watch::Sender<BTreeMap<NodeId, Progress>>>,
    questions: mpsc::Sender<(NodeId, Probe)>,
}

impl Inbound for Inbox {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let probe = Probe::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        if !probe.is_answer {
            // The sender repeats a question that is dropped.
            let _ = self.questions.try_send((from, probe));
            return Ok(());
        }
        let vector = probe.vector.as_deref().map(decode_vector).transpose();
        let vector = vector.map_err(|why| Malformed::new(why.to_string()))?;
        self.answers.send_modify(|answers| {
            let progress = answers.entry(from).or_default();
            (progress.applied, progress.spaces) = (probe.applied, probe.spaces);
            if let Some(vector) = vector.filter(|_| probe.round >= progress.vector.0) {
                progress.vector = (probe.round, vector);
                progress.vector_arrived_at = Some(Instant::now());
            }
        });
        Ok(())
    }
}

impl Probes {
    pub(super) fn start(
        replica: Replica<Map>,
        group: GroupId,
        keeper: Arc<Keeper>,
        available: Available,
    ) -> Arc<Self> {
        let (questions, received) = mpsc::channel(QUESTIONS_MAX);
        let answers = Arc::new(watch::Sender::new(BTreeMap::new()));
        let inbox = Inbox {
            answers: answers.clone(),
            questions,
        };
        replica.node().transport().register(group, Arc::new(inbox));
        let probes = Arc::new(Probes {
            replica,
            group,
            answers,
            round: AtomicU64::new(0),
            asked_at: Mutex::default(),
        });
        let running = probes.clone();
        probes
            .replica
            .node()
            .tasks()
            .spawn("spaces probes", async move {
                tokio::select! {
                    () = running.answer(received, &keeper, &available) => {}
                    () = running.replica.stopped() => {}
                }
            });
        probes
    }

    async fn answer(
        &self,
        mut questions: mpsc::Receiver<(NodeId, Probe)>,
        keeper: &Keeper,
        available: &Available,
    ) {
        while let Some((from, question)) = questions.recv().await {
            if question.spaces > keeper.catalog().version {
                keeper.refresh().await;
            }
            let vector = match question.vector {
                Some(_) => available.vector(Vector::default()).await.ok(),
                None => None,
            };
            let answer = Probe {
                round: question.round,
                is_answer: true,
                // This index comes from the machine's outputs, which are released only when the log is durable.
                applied: self.replica.status().applied.0,
                spaces: keeper.copied(),
                vector: vector.map(|vector| vector.to_bytes().into()),
            };
            self.send(from, &answer);
        }
    }

    fn send(&self, to: NodeId, probe: &Probe) {
        let transport = self.replica.node().transport();
        transport.send(to, self.group, probe.encode_to_vec().into());
    }

    fn others(&self) -> Vec<NodeId> {
        let mut members = self.replica.voters();
        members.retain(|id| *id != self.replica.id());
        members
    }

    /// The other members that this one has a connection to.
    pub(super) fn connected(&self) -> Vec<NodeId> {
        let (stats, mut others) = (self.replica.node().transport().stats(), self.others());
        others.retain(|id| stats.get(id).is_some_and(|peer| peer.connected));
        others
    }

    /// Whether `member` served the catalog of `version` at its latest answer.
    pub(super) fn serves(&self, member: NodeId, version: u64) -> bool {
        let answers = self.answers.borrow();
        answers.get(&member).is_some_and(|it| it.spaces >= version)
    }

    /// Begins a round of questions for version vectors, and returns its number.
    pub(super) fn begin_round(&self) -> u64 {
        self.round.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Asks all other nodes for their vectors once, and returns those that have arrived since `round` began. An answer
    /// may take any time, as it does behind a transfer on a slow link.
    pub(super) fn poll_vectors(&self, round: u64) -> Vec<(NodeId, Vector)> {
        let question = Probe {
            round: self.round.load(Ordering::Relaxed),
            vector: Some(Bytes::new()),
            ..Probe::default()
        };
        let members = self.replica.node().members().into_keys();
        for id in members.filter(|id| *id != self.replica.id()) {
            self.send(id, &question);
        }
        let answers = self.answers.borrow();
        let current = answers.iter().filter(|(_, it)| it.vector.0 >= round);
        current.map(|(id, it)| (*id, it.vector.1.clone())).collect()
    }

    /// The other members whose latest answer does not satisfy `is_enough`.
    fn lacking(&self, is_enough: &impl Fn(&Progress) -> bool) -> Vec<NodeId> {
        let mut members = self.others();
        let answers = self.answers.borrow();
        members.retain(|id| !answers.get(id).is_some_and(is_enough));
        members
    }

    /// Repeats `question` until at most `spare` other members lack a satisfying answer.
    async fn ask(&self, question: Probe, spare: usize, is_enough: &impl Fn(&Progress) -> bool) {
        let (mut answers, mut pause) = (self.answers.subscribe(), PAUSE);
        let is_shared = question == Probe::default();
        loop {
            let lacking = self.lacking(is_enough);
            if lacking.len() <= spare {
                return;
            }
            if !is_shared || self.is_time_to_ask() {
                lacking.iter().for_each(|id| self.send(*id, &question));
            }
            let answered = async {
                while answers.changed().await.is_ok() && self.lacking(is_enough).len() > spare {}
            };
            let _ = timeout(pause, answered).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn is_time_to_ask(&self) -> bool {
        let mut asked_at = self.asked_at.lock();
        let is_time = asked_at.is_none_or(|at| at.elapsed() >= PAUSE);
        if is_time {
            *asked_at = Some(Instant::now());
        }
        is_time
    }

    /// Returns once `quorum` members, including this one, have applied the log up to `index`.
    pub(super) async fn wait_for_applied(&self, Index(index): Index, quorum: usize) {
        let spare = (self.others().len() + 1).saturating_sub(quorum);
        let has_applied = |progress: &Progress| progress.applied >= index;
        self.ask(Probe::default(), spare, &has_applied).await;
    }

    /// Waits at most `max_wait` until all members serve the catalog of `version`. Returns those that do not.
    pub(crate) async fn wait_for_spaces(&self, version: u64, max_wait: Duration) -> Vec<NodeId> {
        let question = Probe {
            spaces: version,
            ..Probe::default()
        };
        let serves = |progress: &Progress| progress.spaces >= version;
        let _ = timeout(max_wait, self.ask(question, 0, &serves)).await;
        self.lacking(&serves)
    }

    /// The current version vector of each other member; `None` for one that does not answer within `max_wait`.
    pub(crate) async fn vectors(&self, max_wait: Duration) -> Vec<(NodeId, Option<Vector>)> {
        let round = self.begin_round();
        let question = Probe {
            round,
            vector: Some(Bytes::new()),
            ..Probe::default()
        };
        let is_current = |progress: &Progress| progress.vector.0 >= round;
        let _ = timeout(max_wait, self.ask(question, 0, &is_current)).await;
        let (others, answers) = (self.others(), self.answers.borrow());
        let current = |id| answers.get(&id).filter(|progress| is_current(progress));
        let vector = |id| (id, current(id).map(|progress| progress.vector.1.clone()));
        others.into_iter().map(vector).collect()
    }

    /// Like [`Probes::vectors`] for a caller that asks repeatedly. It also returns late answers to earlier calls, from
    /// `round` on, so a member counts even if its link takes longer than `max_wait`.
    pub(super) async fn recent_vectors(
        &self,
        round: u64,
        max_wait: Duration,
    ) -> Vec<(NodeId, Vector)> {
        self.vectors(max_wait).await;
        let (others, answers) = (self.others(), self.answers.borrow());
        let recent = |id| {
            let progress = answers.get(&id).filter(|it| it.vector.0 >= round)?;
            let is_recent = progress.vector_arrived_at?.elapsed() <= VECTOR_AGE_MAX;
            is_recent.then(|| (id, progress.vector.1.clone()))
        };
        others.into_iter().filter_map(recent).collect()
    }
}
