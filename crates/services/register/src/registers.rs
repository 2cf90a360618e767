//! A member's registers: from requests to commands, and from outputs to answers.
//!
//! ```text
//! propose, read ──► waiting requests ──► driver: Paxos ──► record log
//!       ▲                  │               │   ▲
//!       └──── answer ──────┘◄── outputs ───┘   └──► peers
//! ```
//!
//! Thousands of registers are decided at once: what arrives together is one turn of the driver, one write and
//! one sync, whatever registers it is for.

mod compared;

use bytes::Bytes;
use quorate::checksums::Checksums;
use quorate::node::GroupError;
use quorate::protocol::driver::{Handle, TrySubmitError};
use quorate::protocol::{Pending, Rejected, View, views};
use quorate::replica::MembersListener;
use quorate::spans::{Fallible, child_span, end_as};
use quorate::task;
use quorate::{GroupId, Node, NodeId};
use quorate_paxos::{Command, Config, ConfigError, Instance, Output, Record, Refusal};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use tracing::Span;

use crate::polls::{Polled, Polls};
use crate::spans::error_type;
use crate::{Invalid, Key, Member, Value, listing, proto};

/// Requests that may wait at a member.
pub(crate) const WAITING_MAX: usize = 16 << 10;

/// Registers that a member knows, at most. They are kept for ever, in memory.
pub const REGISTERS_MAX: u64 = 1 << 20;

/// From so many registers on a member warns.
const REGISTERS_MANY: u64 = REGISTERS_MAX / 10 * 9;

/// Bytes of keys and values that may wait at a member.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The decided value of a register, as returned to a proposer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Held {
    /// The value that was proposed, be it by this proposal or by another of the same value.
    Proposed,
    /// A different value.
    Other(Bytes),
}

/// Why a request was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    /// The request is invalid. It had no effect and will have none.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The queue of waiting requests is full. The request had no effect and will have none.
    #[error(
        "too many pending requests: a member takes {} at a time, with at most {} bytes",
        WAITING_MAX,
        WAITING_BYTES_MAX
    )]
    Busy,
    /// The register is new, and the member has reached its limit of registers. The request had no effect and will have
    /// none.
    #[error(
        "this member knows {REGISTERS_MAX} registers, which is the limit, and registers are kept for ever: keys of the \
         key-value store can be deleted, and another cluster has registers of its own"
    )]
    Full,
    /// The member stopped or gave up while the request waited: a proposed value may or may not be decided. Propose it
    /// again, at any member, to learn the outcome.
    #[error("the member gave up; a proposed value may or may not be decided")]
    Unknown,
    /// The member has stopped. The request had no effect and will have none.
    #[error("the member has stopped")]
    Stopped,
    /// This member's copy differs from the majority, a data directory that a proposal needs is gone, or the member has the
    /// finding `second_cluster`. The request had no effect and will have none.
    #[error(
        "this member's copy differs from the majority, a data directory is gone, or this is a second cluster"
    )]
    Impaired,
}

impl From<Rejected> for RegisterError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Busy => RegisterError::Busy,
            Rejected::Stopped => RegisterError::Stopped,
        }
    }
}

/// An error while starting the registers on a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The node does not take part in the group.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// The status of the registers on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// The number of registers whose decided value this member knows.
    pub known: u64,
    /// Requests that wait for a majority.
    pub waiting: usize,
}

/// The configuration of a member's [machine](Member), as needed for a replay of its event log. `founders` is empty for
/// a member that joined later.
pub fn member_config(
    id: NodeId,
    founders: impl IntoIterator<Item = NodeId>,
) -> views::Config<crate::Machine> {
    views::Config::new(id, founders, move |view: &View| {
        config(view.name(id), view.names()).after_changes(view.number)
    })
}

/// The configuration of the [machine](crate::Machine) that decides on member `id` of `members`.
pub fn config(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Config {
    Config {
        // The same as may wait at all: one register that everybody wants is no reason to refuse anybody.
        waiting_max: WAITING_MAX,
        keys_max: REGISTERS_MAX as usize,
        ..Config::new(id, members)
    }
}

/// A handle to a group's registers on one member. Cheap to clone; the clones share all state.
///
/// It runs until its [`Node`] is shut down; dropping it does not stop it. Its members are the founders of the cluster, or those of a replica
/// that [shares its members](quorate::Replica::share_members_with) with it.
#[derive(Clone)]
pub struct Registers(Arc<Inner>);

struct Inner {
    node: Node,
    handle: Handle<Member>,
    shared: Arc<Shared>,
    polls: Arc<Polls>,
    traced: Arc<quorate::spans::Followed<crate::spans::Request>>,
    /// The number of the next request. The machine forgets requests in a crash, so any beginning will do.
    next: AtomicU64,
    /// Set by [`Registers::compare`].
    checksums: OnceLock<Checksums>,
}

/// State shared by the requests and the driver's task.
struct Shared {
    waiting: Pending<u64, Verdict>,
    /// Registers of which it is known what they hold.
    known: AtomicU64,
    /// The number of the latest view that a majority has entered.
    settled: watch::Sender<u64>,
}

/// The outcome of a request: the register's value, if it has one.
type Verdict = Result<Option<Value>, RegisterError>;

impl Registers {
    /// Starts the registers as `group` on `node`, with all members. A node that joined later takes part after the
    /// membership change.
    ///
    /// Reads what the member has promised, accepted and learned from its disk, so it may block for a while; must
    /// be called within a tokio runtime, and before [`Node::connect`].
    ///
    /// # Errors
    ///
    /// If the node's list of members is invalid, or the log cannot be read.
    pub fn start(node: &Node, group: GroupId) -> Result<Self, StartError> {
        let founders = match node.has_joined() {
            true => Vec::new(),
            false => node.founders(),
        };
        if !founders.is_empty() {
            config(node.id(), founders.iter().copied()).validate()?;
        }
        let config = member_config(node.id(), founders);
        let shared = Arc::new(Shared {
            waiting: Pending::new(WAITING_MAX, WAITING_BYTES_MAX),
            known: AtomicU64::new(0),
            settled: watch::Sender::new(0),
        });
        let outputs = Outputs(shared.clone());
        node.reserve_side_channels(group)?;
        let handle = node.spawn_recovered::<Member, _>(group, config, |durable| {
            let decided = durable
                .part
                .instances
                .values()
                .filter_map(Instance::decided);
            outputs
                .0
                .known
                .store(decided.count() as u64, Ordering::Relaxed);
            move |output| outputs.take(output)
        })?;
        let traced = Arc::<quorate::spans::Followed<_>>::default();
        let observed = traced.clone();
        handle.observe_steps(move |member, event| {
            if event.is_none() && observed.is_used() {
                crate::spans::after_step(&observed, member);
            }
        });
        let finishing = shared.clone();
        node.finish_first(group, move || {
            let shared = finishing.clone();
            Box::pin(async move { shared.waiting.finish().await })
        });
        Ok(Registers(Arc::new(Inner {
            node: node.clone(),
            polls: Polls::start(node, group, handle.clone()),
            handle,
            shared,
            traced,
            next: AtomicU64::new(1),
            checksums: OnceLock::new(),
        })))
    }

    /// Proposes `value` for the register `key`, and returns the decision, which is final.
    ///
    /// Waits as long as no majority can be reached. To propose again what was proposed before is safe.
    ///
    /// # Errors
    ///
    /// See [`RegisterError`].
    pub async fn propose(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Held, RegisterError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::new(value.as_ref())?);
        self.check_cluster().await?;
        if self.check_agrees().is_err() || self.0.node.lacks_directory() {
            return Err(RegisterError::Impaired);
        }
        let bytes = key.len() + value.len();
        let proposed = value.clone();
        let command = |request| Command::Propose {
            request,
            key: key.clone(),
            value: value.clone(),
        };
        let span = crate::spans::paxos(self.id());
        let verdict = self.submit(&key, command, bytes, &span).await;
        match end_as(span, verdict, error_type)? {
            // The proposal's own sync may have been the first to show the loss.
            _ if self.0.node.lacks_directory() => Err(RegisterError::Unknown),
            Some(held) if held == proposed => Ok(Held::Proposed),
            Some(held) => Ok(Held::Other(held.into())),
            // Only a read is answered so.
            None => Err(RegisterError::Unknown),
        }
    }

    /// The value of the register `key`; `None` if it was undecided when the read began. Linearizable: once any request
    /// has returned a value, no later read returns `None`.
    ///
    /// Waits as long as no majority can be reached, unless this member knows the value. Reading a register that
    /// was never proposed stores nothing.
    ///
    /// # Errors
    ///
    /// See [`RegisterError`].
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, RegisterError> {
        let key = Key::new(key.as_ref())?;
        self.check_cluster().await?;
        self.check_agrees().map_err(|_| RegisterError::Impaired)?;
        let span = crate::spans::paxos(self.id());
        let value = self.learn(key, &span).await;
        end_as(span, value, error_type)
    }

    /// A member that lists only itself is a majority, even if its volume is missing. So it waits for the founding of its cluster,
    /// and fails if that is a second cluster.
    async fn check_cluster(&self) -> Result<(), RegisterError> {
        let may_serve = self.0.node.transport().wait_to_serve().await;
        may_serve.then_some(()).ok_or(RegisterError::Impaired)
    }

    /// Polls the members for the value of `key`, and runs a ballot only if their answers are inconclusive.
    async fn learn(&self, key: Key, span: &Span) -> Result<Option<Bytes>, RegisterError> {
        let poll = Fallible::new(child_span!(span, "poll"));
        match end_as(poll, self.0.polls.poll(&key).await, error_type)? {
            Polled::Decided(value) => return Ok(Some(value.into())),
            Polled::Undecided => return Ok(None),
            Polled::Inconclusive => {}
        }
        let bytes = key.len();
        let command = |request| Command::Read {
            request,
            key: key.clone(),
        };
        let held = self.submit(&key, command, bytes, span).await?;
        Ok(held.map(Bytes::from))
    }

    /// One page of this member's registers; `None` during a membership change, and once the member has stopped.
    pub(crate) async fn list(&self, after: Option<Key>) -> Option<proto::ListResponse> {
        let NodeId(id) = self.id();
        let page = move |member: &Member| listing::page(member, id, after);
        self.0.handle.look(page).await.ok().flatten()
    }

    /// Runs a request, with its stages below `span`.
    async fn submit(
        &self,
        key: &Key,
        command: impl Fn(u64) -> Command<Key, Value>,
        bytes: usize,
        span: &Span,
    ) -> Verdict {
        let stages = crate::spans::follow(&self.0.traced, key, span);
        let verdict = self.settle(command, bytes).await;
        if let Some(stages) = stages {
            stages.update(|it| it.end(verdict.as_ref().err()));
        }
        verdict
    }

    /// A request ends without an answer when the members change, and is made again: what was decided stays decided.
    async fn settle(&self, command: impl Fn(u64) -> Command<Key, Value>, bytes: usize) -> Verdict {
        let waiting = &self.0.shared.waiting;
        let mut was_made = false;
        loop {
            let request = self.0.next.fetch_add(1, Ordering::Relaxed);
            let refused = |error| match was_made {
                true => RegisterError::Unknown,
                false => error,
            };
            let entered = waiting.enter(request, bytes);
            let entered = entered.map_err(|rejected| refused(rejected.into()))?;
            let command = views::Command::Part(command(request));
            if let Err(error) = self.0.handle.try_submit(command) {
                waiting.forget(&request);
                return Err(refused(match error {
                    TrySubmitError::Full => RegisterError::Busy,
                    TrySubmitError::Closed(_) => RegisterError::Stopped,
                }));
            }
            // An error means that the members have changed, or that this one has stopped: then it takes no more requests.
            if let Ok(verdict) = entered.answer.await {
                return verdict;
            }
            was_made = true;
        }
    }

    /// The status of this member.
    pub fn status(&self) -> Status {
        Status {
            id: self.0.node.id(),
            known: self.0.shared.known.load(Ordering::Relaxed),
            waiting: self.0.shared.waiting.len() + self.0.polls.waiting(),
        }
    }

    /// This member.
    pub fn id(&self) -> NodeId {
        self.0.node.id()
    }

    /// The node that it runs on.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// Returns once the member's part has stopped: with its node, or because of a fault.
    pub async fn stopped(&self) {
        self.0.handle.stopped().await;
    }
}

impl MembersListener for Registers {
    fn enter(&self, view: View) {
        let handle = self.0.handle.clone();
        task::spawn_for_request(async move {
            // An error means that the member has stopped.
            let _ = handle.submit(views::Command::Enter(view)).await;
        });
    }

    fn settled(&self) -> watch::Receiver<u64> {
        self.0.shared.settled.subscribe()
    }
}

/// The driver's callback. It is dropped when the driver stops, for whatever reason.
struct Outputs(Arc<Shared>);

impl Outputs {
    fn take(&self, output: views::Output<crate::Machine>) {
        match output {
            views::Output::Part(output) => self.answer(output),
            views::Output::Entered { view, learned, .. } => {
                tracing::info!(
                    ?view,
                    records = learned.len(),
                    "registers have entered a new membership view"
                );
                let decided =
                    |record: &&Record<Key, Value>| matches!(record, Record::Decided { .. });
                self.learned(learned.iter().filter(decided).count() as u64);
                self.0.waiting.abandon();
            }
            views::Output::Settled(view) => {
                self.0.settled.send_replace(view);
            }
            views::Output::Left(_) => self.0.waiting.abandon(),
        }
    }

    fn answer(&self, output: Output<Key, Value>) {
        let waiting = &self.0.waiting;
        match output {
            Output::Decided { request, value } => waiting.answer(&request, Ok(Some(value))),
            Output::Undecided { request } => waiting.answer(&request, Ok(None)),
            Output::Refused { request, refusal } => {
                let error = match refusal {
                    Refusal::Busy => RegisterError::Busy,
                    Refusal::Full => RegisterError::Full,
                    // Registers are never released. Both may end an attempt that has proposed already.
                    Refusal::Released | Refusal::Exhausted => RegisterError::Unknown,
                };
                waiting.answer(&request, Err(error));
            }
            Output::Learned { .. } => self.learned(1),
        }
    }

    fn learned(&self, registers: u64) {
        let before = self.0.known.fetch_add(registers, Ordering::Relaxed);
        let known = before + registers;
        if before < REGISTERS_MANY && known >= REGISTERS_MANY {
            tracing::warn!(
                known,
                limit = REGISTERS_MAX,
                "the number of registers is near its limit: at the limit, new ones are refused"
            );
        }
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.0.waiting.stop();
    }
}
