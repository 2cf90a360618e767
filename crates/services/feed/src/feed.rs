//! The feed on one member: requests become broadcasts, and delivered messages go to readers.

mod compared;
mod data_loss;

use crate::follow::{From, News, Reader, ReaderAhead};
use crate::kept::Fate;
use crate::members;
use crate::outputs::{Ends, Outputs, Shared, Waiting};
use crate::post::{Authored, Invalid, Origin, Post, by_author};
use crate::proto::Skipped;
use crate::reread;
use bytes::Bytes;
use quorate::checksums::Checksums;
use quorate::node::MembershipStatus::{Joining, Refused};
use quorate::node::{FoundingError, GroupError};
use quorate::protocol::driver::{Handle, TrySubmitError};
use quorate::protocol::{Rejected, View, views};
use quorate::spans::{Fallible, caller, child_span, end_as, wait_span};
use quorate::task;
use quorate::{GroupId, Node, NodeId};
use quorate_broadcast::{Broadcast, Clock, Command, Config, ConfigError};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::Instrument;

/// The machine that broadcasts.
pub type Machine = Broadcast<Post>;

/// The state machine of one member, with support for membership changes.
pub type Member = views::Views<Machine>;

/// A member's limits on retained messages and pending requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The maximum number of delivered messages retained for late or slow readers. They count towards the machine's
    /// window, which must be at least twice as large.
    pub kept_messages: usize,
    /// The maximum total size of retained messages.
    pub kept_bytes: usize,
    /// The maximum number of publish requests that wait for the disk.
    pub max_waiting: usize,
    /// The maximum total size of waiting requests.
    pub max_waiting_bytes: usize,
    /// The number of completed requests remembered to detect duplicates.
    pub remembered: usize,
    /// How long a request may wait for the member to catch up with what its client has seen elsewhere.
    pub catch_up: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            kept_messages: 16 << 10,
            kept_bytes: 4 << 20,
            max_waiting: 4 << 10,
            max_waiting_bytes: 8 << 20,
            remembered: 64 << 10,
            catch_up: Duration::from_secs(1),
        }
    }
}

/// The configuration of a member's [machine](Member), as needed for a [replay](quorate::protocol::driver::replay()) of its event
/// log. `founders` is empty for a member that joined later. Logs of releases before 0.9 need [`replay`](crate::replay()).
pub fn member_config(
    id: NodeId,
    founders: impl IntoIterator<Item = NodeId>,
) -> views::Config<Machine> {
    views::Config::new(id, founders, move |view: &View| {
        config(view.name(id), view.names()).after_changes(view.number)
    })
}

/// The configuration of the [machine](Machine) that broadcasts on member `id` of `members`.
pub fn config(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Config {
    Config::new(id, members)
}

/// An error while starting the feed on a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The machine's configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The retention limits exceed half of the window.
    #[error(
        "invalid configuration: kept_messages and kept_bytes must be at most half of the window"
    )]
    Kept,
    /// The node does not take part in the group.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// [`Feed::start_with_reader`] has refused the saved clock.
    #[error(transparent)]
    ReaderAhead(#[from] ReaderAhead),
}

/// Why messages were not published, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The request is invalid. Nothing happened.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The request's clock counts messages of a node outside the group. Nothing happened.
    #[error("{0} is not in the group")]
    Stranger(NodeId),
    /// This node has left the feed, is about to leave, or has not joined yet. Nothing happened.
    #[error("this member does not publish: it has left, is about to leave, or has not joined yet")]
    Away,
    /// The queue of waiting requests is full. Nothing happened.
    #[error("too many pending requests (see the feed's max_waiting and max_waiting_bytes)")]
    Busy,
    /// The window is full: 65 536 of this member's messages, or 16 MiB of them, have not reached all members or are still
    /// retained here. Nothing happened.
    #[error("{} is behind: the send window is full until it acknowledges earlier messages", .waiting_for)]
    Full {
        /// The member that blocks the window: one that is down or slow, or this one.
        waiting_for: NodeId,
    },
    /// This member has not delivered yet what the caller has seen elsewhere. Nothing happened.
    #[error("this member has not caught up with the messages that the client has already seen")]
    Behind,
    /// The request is too old for duplicate detection: an earlier attempt may have been published.
    #[error("the request is too old to tell whether it was carried out")]
    Forgotten,
    /// The group has stopped or lost its directory meanwhile: the messages may or may not be published.
    #[error(
        "the member has stopped or lost its directory; the messages may or may not be published"
    )]
    Unknown,
    /// The group has stopped. Nothing happened.
    #[error("the group has stopped")]
    Stopped,
    /// This member's copy differs from the majority, a data directory that the messages need is gone, or the member has the
    /// finding `second_cluster`. Nothing happened.
    #[error(
        "this member does not publish: its copy differs from the majority, a data directory is gone, or this is a second cluster"
    )]
    Impaired,
}

impl PublishError {
    /// The `error.type` of a request's spans.
    fn error_type(&self) -> &'static str {
        match self {
            PublishError::Invalid(_) | PublishError::Stranger(_) => "invalid",
            PublishError::Away => "away",
            PublishError::Busy => "busy",
            PublishError::Full { .. } => "full",
            PublishError::Behind => "behind",
            PublishError::Forgotten => "forgotten",
            PublishError::Unknown => "outcome unknown",
            PublishError::Stopped => "stopped",
            PublishError::Impaired => "impaired",
        }
    }
}

impl std::convert::From<Rejected> for PublishError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Busy => PublishError::Busy,
            Rejected::Stopped => PublishError::Stopped,
        }
    }
}

/// The result of a successful publish request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// The member that published the messages.
    pub member: NodeId,
    /// The sequence number of the first of the messages, among all that this member has published.
    pub first: u64,
}

/// The metadata of a publish request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The id of the request.
    pub origin: Origin,
    /// [`Feed::published`] when, or before, the request was first made.
    pub since: u64,
    /// The vector clock of the messages that the caller has seen, at any member. The new messages causally follow them.
    pub after: Clock,
}

/// The status of the feed on one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// How many messages of each member are delivered here.
    pub delivered: Clock,
    /// The number of messages received from each member. Undelivered ones are held back until their causes arrive.
    pub received: Clock,
    /// The position of the last delivered message.
    pub position: u64,
    /// The position of the first message that is kept.
    pub kept_from: u64,
    /// The maximum number of this member's messages that have not reached all members or are still retained here. The
    /// window also holds at most 16 MiB, so large messages fill it before `window_used` reaches this number.
    pub window: u64,
    /// The number of messages now in the window.
    pub window_used: u64,
    /// For each other member, the number of messages delivered here that it is not known to have.
    pub lacks: Vec<(NodeId, u64)>,
}

impl Status {
    /// How many messages are held back.
    pub fn held_back(&self) -> u64 {
        ahead(&self.received, &self.delivered)
    }
}

/// How many messages `more` counts that `less` does not.
pub(crate) fn ahead(more: &Clock, less: &Clock) -> u64 {
    let ahead = more
        .iter()
        .map(|(member, count)| count.saturating_sub(less.get(member)));
    ahead.fold(0, u64::saturating_add)
}

/// A handle to the feed on one member. Cheap to clone; the clones share all state.
///
/// It runs until its [`Node`] is shut down; dropping it does not stop it. Its members are the founders of the cluster, or those of a replica
/// that [shares its members](quorate::Replica::share_members_with) with it.
#[derive(Clone)]
pub struct Feed(Arc<Inner>);

struct Inner {
    node: Node,
    handle: Handle<Member>,
    shared: Arc<Shared>,
    catch_up: Duration,
    window: u64,
    /// Requests of this process get numbers of their own.
    client: u64,
    next: AtomicU64,
    /// Set by [`Feed::compare`].
    checksums: OnceLock<Checksums>,
}

impl Feed {
    /// Starts the feed as `group` on `node`, with all members. A node that joined later takes part after the membership
    /// change.
    ///
    /// Reads the group's whole log, so it may block for a while; must be called within a tokio runtime, and
    /// before [`Node::connect`].
    ///
    /// # Errors
    ///
    /// If the options cannot work, or the log cannot be read.
    pub fn start(node: &Node, group: GroupId, options: &Options) -> Result<Self, StartError> {
        Self::spawn(node, group, options, None, watch::Sender::new(0))
    }

    /// Like [`Feed::start`], with a [`Reader`] that misses no message. It begins after `saved`: the [clock](Reader::seen) that
    /// the program has stored with its state, or an empty clock at the first start.
    ///
    /// # Errors
    ///
    /// Those of [`Feed::start`], and [`ReaderAhead`] if `saved` counts messages of this member that it has lost. The group
    /// then runs without a handle, so [stop it](Node::stop_group) or shut the node down before you try again.
    pub fn start_with_reader(
        node: &Node,
        group: GroupId,
        options: &Options,
        saved: Clock,
    ) -> Result<(Self, Reader), StartError> {
        let consume = watch::Sender::new(0);
        let feed = Self::spawn(node, group, options, Some(saved.clone()), consume.clone())?;
        let reader = Reader::new(feed.follow(From::After(saved)), consume);
        Ok((feed, reader))
    }

    fn spawn(
        node: &Node,
        group: GroupId,
        options: &Options,
        acknowledged: Option<Clock>,
        consume: watch::Sender<u64>,
    ) -> Result<Self, StartError> {
        let founders = match node.has_joined() {
            true => Vec::new(),
            false => node.founders(),
        };
        let limits = config(node.id(), [node.id()]);
        if !founders.is_empty() {
            config(node.id(), founders.iter().copied()).validate()?;
        }
        if options.kept_messages > limits.window_messages / 2
            || options.kept_bytes > limits.window_bytes / 2
        {
            return Err(StartError::Kept);
        }
        let config = member_config(node.id(), founders.iter().copied());
        let consumable = consume.subscribe();
        let (entered, has_entered) = watch::channel(0);
        let mut recovered = None;
        // A message is acknowledged before it has spread, so damage can take its only copy.
        node.continue_after_loss(group);
        node.reserve_side_channels(group)?;
        let handle = node.spawn_recovered::<Member, _>(group, config, |durable| {
            let first = View::new(0, founders);
            let view = durable.view.clone().unwrap_or(first);
            let ahead = (acknowledged.as_ref())
                .and_then(|saved| ReaderAhead::find(saved, node.id(), &view, &durable.part));
            let ends = Ends { consume, entered };
            let mut outputs =
                Outputs::new(node.id(), view, &durable.part, options, acknowledged, ends);
            recovered = Some((outputs.shared(), ahead));
            move |output| outputs.take(output)
        })?;
        // Called once by whatever spawns.
        let (shared, ahead) = recovered.ok_or(GroupError::Stopped)?;
        // The group keeps running after the next error, and its peers may yet show that its directory is an older copy.
        data_loss::watch(node, group, &handle);
        if let Some(ahead) = ahead {
            return Err(ahead.into());
        }
        let finishing = shared.clone();
        node.finish_first(group, move || {
            let shared = finishing.clone();
            Box::pin(async move { shared.pending.finish().await })
        });
        node.tasks().spawn(
            "feed consumption",
            consume_as_told(handle.clone(), consumable),
        );
        node.tasks().spawn(
            "feed views",
            members::ask_again(handle.clone(), node.id(), shared.clone(), has_entered),
        );
        Ok(Feed(Arc::new(Inner {
            node: node.clone(),
            handle,
            shared,
            catch_up: options.catch_up,
            window: limits.window_messages as u64,
            client: rand::random(),
            next: AtomicU64::new(0),
            checksums: OnceLock::new(),
        })))
    }

    /// Publishes messages in order, all or none. On return they are durable here and will reach every member. They
    /// causally follow every message that this member has delivered to readers. Waits until the cluster is [founded](Node::founded).
    ///
    /// # Errors
    ///
    /// See [`PublishError`].
    pub async fn publish(&self, author: &str, bodies: &[Bytes]) -> Result<Published, PublishError> {
        let request = Request {
            origin: Origin {
                client: self.0.client,
                number: self.0.next.fetch_add(1, Ordering::Relaxed),
            },
            since: self.published(),
            after: Clock::new(),
        };
        self.publish_once(request, author, bodies).await
    }

    /// Idempotent `publish`, for a client that may retry and may have seen more messages than this member.
    ///
    /// # Errors
    ///
    /// See [`PublishError`].
    pub async fn publish_once(
        &self,
        request: Request,
        author: &str,
        bodies: &[Bytes],
    ) -> Result<Published, PublishError> {
        let messages = by_author(author, bodies);
        self.publish_messages(request, &messages).await
    }

    /// Like [`Feed::publish_once`], with an author for each message.
    pub(crate) async fn publish_messages(
        &self,
        request: Request,
        messages: &[Authored<'_>],
    ) -> Result<Published, PublishError> {
        let span = Fallible::new(child_span!(
            caller(),
            "broadcast",
            quorate.member = i64::from(self.0.node.id().0),
            quorate.messages = messages.len() as i64
        ));
        let published = self.broadcast(request, messages);
        let published = published.instrument(span.clone()).await;
        end_as(span, published, PublishError::error_type)
    }

    async fn broadcast(
        &self,
        request: Request,
        messages: &[Authored<'_>],
    ) -> Result<Published, PublishError> {
        let mut posts = Post::of_messages(request.origin, messages)?;
        self.check_cluster().await?;
        if self.checksums().is_some_and(Checksums::is_in_minority) || self.0.node.lacks_directory()
        {
            return Err(PublishError::Impaired);
        }
        self.catch_up(&request.after).await?;
        let bytes = messages.iter().map(|(_, body)| body.len()).sum();
        loop {
            let waiting = match self.ask(&request, posts, bytes)? {
                Asked::Before(published) => return Ok(published),
                Asked::Now(waiting) => waiting,
            };
            let span = wait_span!("sync");
            // Without an answer, the group has stopped, or the same request was made again and waits in this one's place.
            let answer = waiting.await.unwrap_or(Some(Err(PublishError::Unknown)));
            match end_as(span, answer.transpose(), PublishError::error_type)? {
                // This sync may have been the first to show the loss.
                Some(_) if self.0.node.lacks_directory() => return Err(PublishError::Unknown),
                Some(first) => {
                    let member = self.0.shared.state.lock().name();
                    return Ok(Published { member, first });
                }
                // The members have changed meanwhile, and the machine has not taken it.
                None => posts = Post::of_messages(request.origin, messages)?,
            }
        }
    }

    /// Waits for the founding of the cluster, and fails in a second cluster. The feed needs no majority, so nothing else keeps a
    /// member without its volume from acknowledging messages that its cluster will never get.
    async fn check_cluster(&self) -> Result<(), PublishError> {
        let node = &self.0.node;
        // Clients of a node that is not a member can publish elsewhere, so they do not wait.
        if let Err(Joining(_) | Refused(FoundingError::Removed { .. })) = node.check_founded() {
            return Err(PublishError::Away);
        }
        tokio::select! {
            biased;
            may_serve = node.transport().wait_to_serve() => may_serve.then_some(()).ok_or(PublishError::Impaired),
            () = self.stopped() => Err(PublishError::Stopped),
        }
    }

    /// Hands a request to the machine, unless it was carried out before.
    fn ask(
        &self,
        request: &Request,
        payloads: Vec<Post>,
        bytes: usize,
    ) -> Result<Asked, PublishError> {
        let shared = &self.0.shared;
        // One lock for all of it: between the look and the entry the request must not be answered.
        let mut state = shared.state.lock();
        match state.requests.fate(request.origin, request.since) {
            Fate::Published(first) => {
                let member = state.name();
                return Ok(Asked::Before(Published { member, first }));
            }
            Fate::Forgotten => return Err(PublishError::Forgotten),
            Fate::New => {}
        }
        if state.is_away() {
            return Err(PublishError::Away);
        }
        let entered = shared.pending.enter(request.origin, bytes)?;
        if entered.new {
            let id = state.next_id;
            state.next_id += 1;
            state.submitted += payloads.len() as u64;
            let command = views::Command::Part(Command::Broadcast { id, payloads });
            self.0.handle.try_submit(command).map_err(|error| {
                shared.pending.forget(&request.origin);
                match error {
                    TrySubmitError::Full => PublishError::Busy,
                    TrySubmitError::Closed(_) => PublishError::Stopped,
                }
            })?;
            state.asked.insert(id, request.origin);
        }
        Ok(Asked::Now(entered.answer))
    }

    /// Waits until this member has delivered what a caller has seen elsewhere: what it publishes then has it as a
    /// cause.
    async fn catch_up(&self, after: &Clock) -> Result<(), PublishError> {
        let shared = &self.0.shared;
        let stranger = {
            let state = shared.state.lock();
            let mut seen = after.iter().map(|(member, _)| member);
            seen.find(|member| !state.may_have_published(*member))
        };
        if let Some(stranger) = stranger {
            return Err(PublishError::Stranger(stranger));
        }
        let behind = || ahead(after, shared.state.lock().kept.delivered()) > 0;
        if !behind() {
            return Ok(());
        }
        let (span, mut position) = (wait_span!("catch up"), shared.position.clone());
        let caught_up = position.wait_for(|_| !behind());
        let result = match timeout(self.0.catch_up, caught_up).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(PublishError::Stopped),
            Err(_) => {
                // Messages that only a former member had do not come any more.
                let state = shared.state.lock();
                let mut missing = after.iter().filter(|(member, count)| {
                    state.has(*member) && *count > state.kept.delivered().get(*member)
                });
                missing.next().map_or(Ok(()), |_| Err(PublishError::Behind))
            }
        };
        end_as(span, result, PublishError::error_type)
    }

    /// The messages of all members, in this member's order.
    ///
    /// A reader has no buffer of its own: it reads the retained messages at its own pace. If messages are discarded
    /// before it reads them, it gets their number as an error and continues after them. [`Feed::start_with_reader`] prevents that.
    pub fn follow(&self, from: From) -> News {
        News::new(self.0.shared.clone(), self.0.node.membership_status(), from)
    }

    /// The marks of this member's messages that a reader skips if it begins after `seen`, and that may yet be lost.
    ///
    /// # Errors
    ///
    /// If `seen` counts messages that this member has lost already.
    pub(crate) async fn skipped(&self, seen: Clock) -> Result<Option<Skipped>, ReaderAhead> {
        let me = self.0.node.id();
        let found = self.0.handle.look(move |member| {
            let (view, ledger) = (member.view(), member.machine()?.ledger());
            if let Some(ahead) = ReaderAhead::find(&seen, me, view, ledger) {
                return Some(Err(ahead));
            }
            let name = view.name(me);
            let unstable = ledger.kept_after(name, ledger.stable().get(name));
            Some(Ok((
                name,
                seen.get(name),
                Vec::from_iter(unstable.cloned()),
            )))
        });
        let found = found.await.ok().flatten().transpose()?;
        Ok(found.map(|(name, last, batches)| reread::skipped(name, last, &batches)))
    }

    /// The number of messages that this member has published and delivered locally.
    pub fn published(&self) -> u64 {
        let state = self.0.shared.state.lock();
        state.kept.delivered().get(state.name())
    }

    /// The status of this member; `None` if the group has stopped.
    pub async fn status(&self) -> Option<Status> {
        let (id, window) = (self.0.node.id(), self.0.window);
        let seen = self.0.handle.look(move |member| {
            let status = Status {
                id,
                delivered: Clock::new(),
                received: Clock::new(),
                position: 0,
                kept_from: 0,
                window,
                window_used: 0,
                lacks: Vec::new(),
            };
            let Some(machine) = member.machine() else {
                return status;
            };
            let (view, ledger) = (member.view(), machine.ledger());
            let others = members::others(member, id);
            Status {
                delivered: ledger.delivered().clone(),
                received: ledger.received().clone(),
                position: ledger.position(),
                window_used: ledger.kept(view.name(id)).0 as u64,
                lacks: others
                    .map(|(other, row)| (other, ahead(ledger.delivered(), row)))
                    .collect(),
                ..status
            }
        });
        let status = seen.await.ok()?;
        let gone_to = self.0.shared.state.lock().kept.gone_to();
        Some(Status {
            kept_from: gone_to.saturating_add(1),
            ..status
        })
    }

    /// Prepares the removal of this member: it refuses to publish for ten seconds, so that its messages can reach the
    /// others. Returns the number of messages that no other member is known to have; repeat until that is zero.
    ///
    /// Returns `None` if the group has stopped.
    pub async fn hand_over(&self) -> Option<u64> {
        self.0.shared.state.lock().hand_over();
        let me = self.0.node.id();
        let alone = self.0.handle.look(move |member| members::alone(member, me));
        alone.await.ok()
    }

    /// The node that it runs on.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// Returns once it has stopped: with its node, or because of a fault.
    pub async fn stopped(&self) {
        self.0.handle.stopped().await;
    }
}

/// The state of a request to publish.
enum Asked {
    /// The request is a duplicate of a completed one.
    Before(Published),
    /// The machine has it, and answers here.
    Now(Waiting),
}

impl quorate::replica::MembersListener for Feed {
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

    fn require_name(&self, name: NodeId) {
        self.0.shared.state.lock().lowest_name = name;
    }
}

/// Reports to the machine the position up to which messages are no longer kept. A later report covers a lost one.
async fn consume_as_told(handle: Handle<Member>, mut consumable: watch::Receiver<u64>) {
    while consumable.changed().await.is_ok() {
        let position = *consumable.borrow_and_update();
        let consumed = views::Command::Part(Command::Consumed { position });
        if handle.submit(consumed).await.is_err() {
            return;
        }
    }
}
