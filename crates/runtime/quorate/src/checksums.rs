//! Members compare checksums of their copies of some data, in the background.
//!
//! ```text
//! coordinator                         each member, including the coordinator
//! Prepare ──────────────────────────► keeps a clone of its state
//! chooses a position that no  ◄────── Prepared
//! clone has passed
//! Compute ──────────────────────────► brings the clone to that position, on another thread
//!                                     sends its checksums to all members
//! ```
//!
//! Each member judges the checksums that it receives by itself. Nothing is written to a log, and a round that loses a
//! message only compares fewer members.
//!
//! | data | what is compared |
//! |---|---|
//! | a replicated state | A CRC-32 of the state and the sessions, at the leader's commit index. `apply` runs twice for a few commands. |
//! | AP key spaces | 1 024 buckets of keys, at the version vector of the store's leader. A bucket that a later write has touched is left out, so one with a busy key is rarely compared. |
//! | registers | 256 buckets of decided keys. A member need not know every decision, so it compares the values of a bucket only if it knows the same keys as the leader. Promises and undecided values are not compared. |
//! | the feed | A range of each sender's messages: all of them, or the newer half once old ones are discarded. Only a member that keeps a whole range compares it. |
//!
//! Registers and the feed are compared only while they have contents. Findings are not durable: after a restart, the next round
//! makes them again, or the member learns from a peer that it is in the minority.
//!
//! Only the clone runs on the protocol's task. Its time counts ten times towards the pause between rounds, so a state machine
//! with a slow clone is compared less often. `QUORATE_LOG=quorate::checksums=debug,quorate::replica::compared=debug` logs the
//! times of each round and each clone. To measure their share of the CPU, add them up while `quorate bench kv` runs.

mod findings;

pub use findings::Comparison;

use crate::node::SideChannel;
use crate::replica::{Idle, NotReady, RoleName};
use crate::{Bytes, GroupId, Malformed, NodeId, Replica, StateMachine, Wire};
use findings::Findings;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_transport::{Inbound, Transport};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout_at};

/// The bounds on the pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The pause is this many times as long as the work of a round, so that checksums take 1 % of one core.
const PAUSE_PER_WORK: u32 = 100;

/// The interval at which a member checks whether it must begin a round.
const TICK: Duration = Duration::from_secs(1);

/// The time for which the coordinator waits for the clones. The others wait three times as long for the position.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1);

/// The messages that may wait for the task. More are dropped.
const WAITING_MAX: usize = 64;

/// The checksums of the parts of a copy. A part that cannot be compared in this round has none.
pub type Sums = Vec<Option<u32>>;

/// The hasher for checksums. Its results do not depend on the version of Rust.
pub type Crc32 = crc32fast::Hasher;

/// The members of `store`, for comparing data that has no log of its own. The store's leader coordinates the rounds.
pub struct MembersOf<S: StateMachine>(pub Replica<S>);

impl<S: StateMachine<Command: Wire, Query: Wire>> MembersOf<S> {
    /// See [`Compared::members`].
    pub fn members(&self) -> Vec<NodeId> {
        self.0.voters()
    }

    /// See [`Compared::is_coordinator`].
    pub fn is_coordinator(&self) -> bool {
        self.0.status().role == RoleName::Leader
    }
}

/// Data of which every member has a copy.
pub trait Compared: Send + Sync + 'static {
    /// The data that a member keeps until the position of a round is known.
    type Prepared: Send;

    /// The members that have a copy.
    fn members(&self) -> Vec<NodeId>;

    /// Whether this member should begin rounds.
    fn is_coordinator(&self) -> bool;

    /// Prepares for a position that is chosen later. `None` if this member takes no part now.
    fn prepare(&self) -> impl Future<Output = Option<Self::Prepared>> + Send;

    /// The current position of the coordinator's copy.
    fn position(&self) -> impl Future<Output = Option<Bytes>> + Send;

    /// A number that changes whenever the data may have changed although its position has not.
    fn revision(&self) -> u64 {
        0
    }

    /// The member whose copy this one has received, until a comparison has confirmed that copy.
    fn copied_from(&self) -> Option<NodeId> {
        None
    }

    /// The checksums at `position`, and the processor time that they took. `None` if the position cannot be reached.
    fn checksums(
        &self,
        prepared: Self::Prepared,
        position: Bytes,
    ) -> impl Future<Output = Option<(Sums, Duration)>> + Send;
}

#[derive(Clone, prost::Message)]
struct Message {
    #[prost(fixed64, tag = "1")]
    round: u64,
    #[prost(oneof = "Step", tags = "2, 3, 4, 5")]
    step: Option<Step>,
}

#[derive(Clone, prost::Oneof)]
enum Step {
    #[prost(message, tag = "2")]
    Prepare(()),
    #[prost(message, tag = "3")]
    Prepared(()),
    /// Carries the position.
    #[prost(bytes = "bytes", tag = "4")]
    Compute(Bytes),
    #[prost(message, tag = "5")]
    Computed(Computed),
}

#[derive(Clone, prost::Message)]
struct Computed {
    /// Checksums are comparable only if their schemes are equal.
    #[prost(fixed32, tag = "1")]
    scheme: u32,
    /// A number above the range of `u32` stands for a part without a checksum.
    #[prost(uint64, repeated, tag = "2")]
    sums: Vec<u64>,
    /// The pause that the sender needs before the next round.
    #[prost(uint64, tag = "3")]
    pause_ms: u64,
    /// The members that the sender knows to be in the minority. One that has restarted learns it again from this.
    #[prost(uint32, repeated, tag = "4")]
    minority: Vec<u32>,
    /// See [`Compared::copied_from`]. Such a copy has the faults of its source, so it counts for no majority.
    #[prost(uint32, optional, tag = "5")]
    copied_from: Option<u32>,
}

/// The results of the comparisons of one group's data. Cheap to clone.
#[derive(Clone)]
pub struct Checksums(Arc<Shared>);

struct Shared {
    me: NodeId,
    group: GroupId,
    is_in_minority: AtomicBool,
    enters_minority: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    members: Vec<NodeId>,
    /// The latest checksums of each member, with their round.
    latest: BTreeMap<NodeId, (u64, Computed)>,
    findings: Findings,
    rounds: u64,
    /// The latest round that `rounds` counts.
    counted: Option<u64>,
    /// The checksums that have arrived from other members.
    answers: u64,
    /// The difference that was logged last.
    logged: Option<String>,
}

impl Checksums {
    /// Returns the results, and the task that produces them. `version` identifies the way in which the checksums are
    /// computed. Call it before the node connects.
    pub fn new(transport: &Transport, group: GroupId, version: u32) -> (Self, Rounds) {
        let checksums = Checksums(Arc::new(Shared {
            me: transport.me(),
            group,
            is_in_minority: AtomicBool::new(false),
            enters_minority: Notify::new(),
            state: Mutex::default(),
        }));
        let (sender, inbox) = mpsc::channel(WAITING_MAX);
        let inbound = Arc::new(Inbox(checksums.clone(), sender));
        transport.register(SideChannel::Checksums.of(group), inbound);
        let rounds = Rounds {
            checksums: checksums.clone(),
            transport: transport.clone(),
            inbox,
            scheme: scheme(version),
            cached: None,
            last_work: Duration::ZERO,
            idle: Idle::default(),
        };
        (checksums, rounds)
    }

    /// The results of the comparisons so far.
    pub fn comparison(&self) -> Comparison {
        let state = self.0.state.lock();
        state.findings.summary(&state.members, state.rounds)
    }

    /// Whether a majority agrees on other contents than this member has. This takes no lock.
    pub fn is_in_minority(&self) -> bool {
        self.0.is_in_minority.load(Ordering::Relaxed)
    }

    /// Refuses to answer from a copy that differs from the majority's.
    ///
    /// # Errors
    ///
    /// If this member is in the minority.
    #[doc(hidden)]
    #[inline]
    pub fn check_agrees(&self) -> Result<(), NotReady> {
        match self.is_in_minority() {
            true => Err(NotReady::Differs(self.0.me)),
            false => Ok(()),
        }
    }

    /// Waits until this member is in the minority. Only one task may wait.
    pub(crate) async fn until_in_minority(&self) {
        while !self.is_in_minority() {
            self.0.enters_minority.notified().await;
        }
    }

    /// The number of checksums that have arrived from other members.
    pub(crate) fn answers(&self) -> u64 {
        self.0.state.lock().answers
    }

    /// Whether this member's received copy has matched, in its latest round, either all members or one that is neither its
    /// source nor a received copy itself.
    pub(crate) fn is_confirmed(&self) -> bool {
        let state = self.0.state.lock();
        let Some((round, own)) = state.latest.get(&self.0.me) else {
            return false;
        };
        let mut equal = (state.latest.iter()).filter(|(_, (of, theirs))| {
            of == round && (theirs.scheme, &theirs.sums) == (own.scheme, &own.sums)
        });
        let is_unanimous = equal.clone().count() == state.members.len();
        own.copied_from.is_some()
            && (is_unanimous
                || equal.any(|(id, (_, theirs))| {
                    theirs.copied_from.is_none() && Some(id.0) != own.copied_from
                }))
    }

    /// Forgets the findings about this member, whose copy has been replaced.
    pub(crate) fn forget_own(&self) {
        let state = &mut *self.0.state.lock();
        state.latest.remove(&self.0.me);
        state.findings.forget(self.0.me);
        self.0.is_in_minority.store(false, Ordering::Relaxed);
    }

    /// Compares the checksums of `from` with those that have arrived for the same round.
    fn record(&self, from: NodeId, round: u64, computed: Computed) {
        let Shared { me, group, .. } = *self.0;
        let state = &mut *self.0.state.lock();
        let (scheme, before) = (computed.scheme, state.findings.summary(&state.members, 0));
        state.answers += u64::from(from != me);
        state.latest.insert(from, (round, computed));
        state.latest.retain(|id, _| state.members.contains(id));
        let decode = |sum: &u64| u32::try_from(*sum).ok();
        let sums: BTreeMap<NodeId, Sums> = state
            .latest
            .iter()
            .filter(|(_, (of, theirs))| *of == round && theirs.scheme == scheme)
            .map(|(id, (_, theirs))| (*id, theirs.sums.iter().map(decode).collect()))
            .collect();
        for (witness, theirs) in &sums {
            if let Some(own) = sums.get(&me)
                && state.latest[witness].1.minority.contains(&me.0)
            {
                state.findings.confirm(me, own, theirs);
            }
        }
        let has_vote = |id| state.latest[&id].1.copied_from.is_none();
        state.findings.judge(&sums, state.members.len(), has_vote);
        if sums.len() > 1 && sums.contains_key(&me) && state.counted.replace(round) != Some(round) {
            state.rounds += 1;
        }
        let after = state.findings.summary(&state.members, 0);
        let is_in_minority = after.minority.contains(&me);
        (self.0.is_in_minority).store(is_in_minority, Ordering::Relaxed);
        if is_in_minority {
            self.0.enters_minority.notify_one();
        }
        // The next checksum of the round often decides a dispute.
        let is_early =
            after.disputed.len() > before.disputed.len() && sums.len() < state.members.len();
        let difference = after.describe();
        if !is_early && difference != state.logged {
            match &difference {
                Some(difference) => tracing::error!(%group, "{difference}"),
                None => tracing::info!(%group, "the copies of all members are equal again"),
            }
            state.logged = difference;
        }
    }

    /// The pause that the slowest member of this one's latest round has asked for.
    fn pause(&self) -> Duration {
        let state = self.0.state.lock();
        let own = state.latest.get(&self.0.me).map(|(round, _)| round);
        let latest = state
            .latest
            .values()
            .filter(|(round, _)| Some(round) == own);
        let asked = latest.map(|(_, computed)| computed.pause_ms).max();
        Duration::from_millis(asked.unwrap_or(0)).clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

/// A checksum may depend on this release, and on the way in which `Hash` works on this platform.
fn scheme(version: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    (env!("CARGO_PKG_VERSION"), version, Some(&[1_usize][..])).hash(&mut hasher);
    hasher.finish() as u32
}

struct Inbox(Checksums, mpsc::Sender<(NodeId, Message)>);

impl Inbound for Inbox {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let message = Message::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        match message.step {
            Some(Step::Computed(computed)) => self.0.record(from, message.round, computed),
            // See `WAITING_MAX`.
            _ => drop(self.1.try_send((from, message))),
        }
        Ok(())
    }
}

/// This member's part in the rounds.
pub struct Rounds {
    checksums: Checksums,
    transport: Transport,
    inbox: mpsc::Receiver<(NodeId, Message)>,
    scheme: u32,
    /// The latest position and revision with their checksums, so that an idle member reads nothing.
    cached: Option<((Bytes, u64), Sums)>,
    last_work: Duration,
    idle: Idle,
}

impl Rounds {
    /// Begins no rounds while the group rests, once its final state has been compared.
    pub(crate) fn pausing(self, idle: Idle) -> Self {
        Rounds { idle, ..self }
    }

    /// Takes part in the comparisons of `data` until it is dropped.
    pub async fn run(mut self, data: impl Compared) -> Infallible {
        let (mut idle_since, mut may_pause) = (Instant::now(), false);
        loop {
            let tick = async {
                if may_pause {
                    self.idle.until_active().await;
                    may_pause = false;
                }
                sleep(TICK).await;
            };
            let received = tokio::select! {
                biased;
                message = self.inbox.recv() => Ok(message),
                () = tick => Err(()),
            };
            self.checksums.0.state.lock().members = data.members();
            match received {
                Ok(Some((from, Message { round, step }))) => {
                    if let Some(Step::Prepare(())) = step {
                        self.follow(&data, from, round).await;
                    }
                }
                // The transport has shut down.
                Ok(None) => return std::future::pending().await,
                Err(()) if !data.is_coordinator() => {
                    (idle_since, may_pause) = (Instant::now(), true)
                }
                Err(()) if idle_since.elapsed() >= self.checksums.pause() => {
                    self.coordinate(&data).await;
                    (idle_since, may_pause) = (Instant::now(), true);
                }
                Err(()) => {}
            }
        }
    }

    async fn coordinate(&mut self, data: &impl Compared) -> Option<()> {
        let (round, others) = (rand::random(), self.others(data));
        if others.is_empty() {
            return None;
        }
        self.send(&others, round, Step::Prepare(()));
        let (mut awaited, deadline) = (others.clone(), Instant::now() + PREPARE_TIMEOUT);
        while !awaited.is_empty()
            && let Ok(Some((from, answer))) = timeout_at(deadline, self.inbox.recv()).await
        {
            awaited.retain(|id| *id != from || answer.round != round);
        }
        let (prepared, position) = (data.prepare().await?, data.position().await?);
        self.send(&others, round, Step::Compute(position.clone()));
        self.compute(data, round, prepared, position).await
    }

    async fn follow(&mut self, data: &impl Compared, leader: NodeId, round: u64) -> Option<()> {
        let prepared = data.prepare().await;
        // The coordinator need not wait for a member that takes no part either.
        self.send(&[leader], round, Step::Prepared(()));
        let (prepared, deadline) = (prepared?, Instant::now() + 3 * PREPARE_TIMEOUT);
        loop {
            let (_, message) = timeout_at(deadline, self.inbox.recv()).await.ok()??;
            if let Some(Step::Compute(position)) = message.step.filter(|_| message.round == round) {
                return self.compute(data, round, prepared, position).await;
            }
        }
    }

    async fn compute<D: Compared>(
        &mut self,
        data: &D,
        round: u64,
        prepared: D::Prepared,
        position: Bytes,
    ) -> Option<()> {
        let mut pause = Duration::ZERO;
        // A member may since have received the parts that it could not compare.
        let key = (position.clone(), data.revision());
        let is_cached = |(at, sums): &(_, Sums)| *at == key && !sums.contains(&None);
        if !self.cached.as_ref().is_some_and(is_cached) {
            let (sums, work) = data.checksums(prepared, position).await?;
            tracing::debug!(group = %self.checksums.0.group, ?work, "checksums computed");
            // A single long measurement can come from a process that was suspended.
            pause = PAUSE_PER_WORK * work.min(std::mem::replace(&mut self.last_work, work));
            self.cached = Some((key, sums));
        }
        let sums = self.cached.iter().flat_map(|(_, sums)| sums);
        let computed = Computed {
            scheme: self.scheme,
            sums: Vec::from_iter(sums.map(|sum| sum.map_or(1 << u32::BITS, u64::from))),
            copied_from: data.copied_from().map(|id| id.0),
            pause_ms: pause.min(PAUSE_MAX).as_millis() as u64,
            minority: Vec::from_iter(self.checksums.comparison().minority.iter().map(|id| id.0)),
        };
        self.send(&self.others(data), round, Step::Computed(computed.clone()));
        self.checksums.record(self.transport.me(), round, computed);
        Some(())
    }

    /// The other members that are connected.
    fn others(&self, data: &impl Compared) -> Vec<NodeId> {
        let peers = self.transport.stats();
        let mut members = data.members();
        members.retain(|id| peers.get(id).is_some_and(|it| it.connected));
        members
    }

    fn send(&self, receivers: &[NodeId], round: u64, step: Step) {
        let (group, step) = (
            SideChannel::Checksums.of(self.checksums.0.group),
            Some(step),
        );
        let bytes = Bytes::from(Message { round, step }.encode_to_vec());
        for to in receivers {
            self.transport.send(*to, group, bytes.clone());
        }
    }
}
