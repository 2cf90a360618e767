//! Requests that a follower forwards to the leader, over the members' own connections.
//!
//! ```text
//! follower                                         leader
//! apply ──► waits ──── the command ──────────────► waits ───────────► log
//!             ▲                                                        │
//!             └─────── outputs of its own replica ◄────────────────────┘
//!
//! query ──► waits ──── "how far?" ───────────────► a majority confirms that it leads
//!             ▲                                                        │
//!             └─────── its own state, up to there ◄─── "up to entry 7" ┘
//! ```
//!
//! Responses are not sent back: a follower applies every command too, so it computes them itself. The leader sends only
//! the read index for a query, or the reason why it refused a request.
//!
//! The query itself stays with the member that was asked. It is sent along only to a leader that cannot confirm a read
//! without one, which is possible with a protocol of the user's own.
//!
//! These messages have a group of their own.
//!
//! Forwarding is outside the machine, so Raft remains exactly the checked machine, and responses need no encoding. Sessions
//! make a command that was sent twice take effect once. Clients of the built-in services find the leader themselves, which
//! saves the hop.

mod format;
mod reservations;

use super::reminders::{Timer, timeout};
use crate::node::SideChannel;
use crate::pending::Full;
use crate::replica::backlog::OVERLOADED;
use crate::replica::engine::EngineHandle;
use crate::replica::outputs::{Answer, Shared, Verdict};
use crate::replica::spans::{WriteSpan, error_type};
use crate::replica::{MESSAGE_OVERHEAD_BYTES, SessionId, SubmitError, Terms};
use crate::spans::{Fallible, TraceContext, end_as};
use crate::{Bytes, BytesMut, GroupId, Index, Malformed, NodeId, StateMachine, Wire};
use parking_lot::Mutex;
use quorate_process::task;
use quorate_raft::{Command, Refusal, Request};
use quorate_transport::{Inbound, Transport};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

/// The pause before a request is handed over again that was refused.
const PAUSE: Duration = Duration::from_millis(10);

/// The forwarded commands that one task follows in their order. Further ones get a task each.
const FOLLOWED_MAX: usize = 4096;

const ROOM_LOST: Full =
    Full::Other("a shortage of disk space or memory began while a command waited");

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Message {
    /// A request for the leader, with the bytes of its command or query, the trace that it belongs to, and whether it is
    /// [essential](Terms::Essential).
    Request(Request, Bytes, Option<TraceContext>, bool),
    /// The answer to a read: a state that has come to this entry reflects every write that was answered before the read.
    Confirmed {
        /// The read.
        id: u64,
        /// The entry.
        applied: Index,
    },
    /// The request was not taken. It had no effect and will have none.
    Refused(Request, Refusal),
    /// Like a refusal as busy, but the leader is overloaded, so the follower does not try again by itself.
    Declined(Request),
    /// The caller of this write has given up, so it need not enter the log. It is not answered.
    Withdrawn(SessionId, u64),
    /// The caller with this number holds a [reservation](reservations) for `validity` from now on. It is not answered.
    Reserved { number: u64, validity: Duration },
    /// A request to replace the membership entry at `after`. It is not answered.
    ChangeMembers {
        after: Index,
        voters: Vec<NodeId>,
        context: Bytes,
    },
}

/// One member's way to the leader, and its service for the others. Cheap to clone.
pub(crate) struct Relay<S: StateMachine>(Arc<Inner<S>>);

impl<S: StateMachine> Clone for Relay<S> {
    fn clone(&self) -> Self {
        Relay(self.0.clone())
    }
}

struct Inner<S: StateMachine> {
    /// Of the messages between replicas.
    group: GroupId,
    transport: Transport,
    shared: Arc<Shared<S>>,
    engine: EngineHandle<S>,
    /// The time after which a request that was handed to another member is handed over again: it may have got lost.
    attempt_timeout: Duration,
    /// Whether a heartbeat will come that has not been waited for.
    announced: Arc<AtomicBool>,
    evaluations: AtomicU64,
    followed: mpsc::Sender<Forwarded<S>>,
    retries: Mutex<Option<reservations::Retries>>,
}

/// A request of another member, while it waits at this one.
struct Forwarded<S: StateMachine> {
    relay: Relay<S>,
    from: NodeId,
    request: Request,
    /// The applied index when the request arrived.
    before: Index,
    answer: oneshot::Receiver<Verdict<S>>,
    span: WriteSpan,
}

impl<S> Relay<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// The group of the replica.
    pub(in crate::replica) fn group(&self) -> GroupId {
        SideChannel::Requests.of(self.0.group)
    }

    /// Begins to take requests of other members for `group`.
    pub(crate) fn start(
        group: GroupId,
        transport: Transport,
        shared: Arc<Shared<S>>,
        engine: EngineHandle<S>,
        attempt_timeout: Duration,
    ) -> Self {
        let (followed, mut commands) = mpsc::channel::<Forwarded<S>>(FOLLOWED_MAX);
        transport.tasks().spawn("forwarded commands", async move {
            while let Some(command) = commands.recv().await {
                command.conclude().await;
            }
        });
        shared.backlog.connect(&engine, attempt_timeout);
        let relay = Relay(Arc::new(Inner {
            group: SideChannel::Requests.of(group),
            transport,
            shared,
            engine,
            attempt_timeout,
            announced: Arc::default(),
            evaluations: AtomicU64::new(0),
            followed,
            retries: Mutex::default(),
        }));
        let transport = &relay.0.transport;
        transport.register(relay.0.group, Arc::new(relay.clone()));
        relay
    }

    pub(in crate::replica) fn shared(&self) -> &Shared<S> {
        &self.0.shared
    }

    pub(in crate::replica) fn engine(&self) -> &EngineHandle<S> {
        &self.0.engine
    }

    /// A number that grows while this member evaluates queries.
    pub(in crate::replica) fn evaluations(&self) -> u64 {
        self.0.evaluations.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn count_evaluation(&self) {
        self.0.evaluations.fetch_add(1, Ordering::Relaxed);
    }

    /// A number for an opening or a read.
    pub(crate) fn number(&self) -> u64 {
        self.0.shared.number()
    }

    /// Gives a request of `bytes` to this member's machine, and says where its answer will be.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`].
    pub(crate) fn request(
        &self,
        command: Command<S>,
        bytes: usize,
    ) -> Result<oneshot::Receiver<Verdict<S>>, SubmitError> {
        let span = WriteSpan::default();
        self.request_for(self.0.shared.id, command, bytes, false, &span)
    }

    /// [`Relay::request`] for a caller at the member `from`.
    #[inline]
    pub(super) fn request_for(
        &self,
        from: NodeId,
        command: Command<S>,
        bytes: usize,
        is_essential: bool,
        span: &WriteSpan,
    ) -> Result<oneshot::Receiver<Verdict<S>>, SubmitError> {
        let request = command.request();
        let shared = &self.0.shared;
        // A leader that stops hands over after it has begun to refuse other requests.
        let entered = shared.enter(request, bytes, None, request == Request::HandOver, false)?;
        let submitted = self.submit_in_turn(command, from, entered.new, is_essential, span);
        submitted.inspect_err(|_| shared.waiting.forget(&request))?;
        Ok(entered.answer)
    }

    /// Has the leader take a request, whichever member that is, until it is answered. Another leader is given it again,
    /// so it must do no harm if it is taken twice.
    ///
    /// `taken` says after an error, or if this future is dropped, whether the request may take effect all the same; after
    /// an answer, whether it may do so a second time.
    ///
    /// The task is woken soon if the request waits, so a [`timeout`] around this call needs no timer at first.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. Without a leader there is none: this waits.
    pub(crate) async fn settle(
        &self,
        command: &Command<S>,
        bytes: usize,
        terms: Terms<'_>,
        taken: &mut bool,
    ) -> Verdict<S> {
        let shared = &self.0.shared;
        let mut place = Place {
            relay: self,
            request: command.request(),
            state: State::Outside,
            is_repetition: false,
            taken,
        };
        // The receiver is dropped before the place, which withdraws only a command that nobody awaits.
        let (mut answer, mut span) = (None, shared.spans.of_caller(place.request));
        let (mut retrying, mut reservation) = (None, None);
        loop {
            let before = *place.taken;
            let unless_taken = |error| match before {
                true => SubmitError::Unknown,
                false => error,
            };
            let Some(leader) = shared.leader() else {
                let known = Box::pin(self.next_leader(span.wait_for_leader())).await;
                known.map_err(|error| span.refused(unless_taken(error)))?;
                continue;
            };
            let (receiver, timer) = match &mut answer {
                Some(receiver) => (receiver, Timer::AtOnce),
                None => {
                    if let Terms::Storing(has_room) = terms
                        && !before
                        && !has_room()
                    {
                        return Err(span.refused(shared.decline(ROOM_LOST)));
                    }
                    let reminder = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
                    if let Request::Write { .. } = place.request {
                        retrying.get_or_insert_with(|| shared.waiting.retrying());
                    }
                    let entered = match place.enter(bytes, reminder, before, terms) {
                        Err(SubmitError::Busy) if before => {
                            self.reserve(&mut reservation);
                            Box::pin(sleep(PAUSE)).await;
                            continue;
                        }
                        entered => entered.map_err(|error| span.refused(unless_taken(error)))?,
                    };
                    (answer.insert(entered), Timer::WhenReminded)
                }
            };
            let own = leader == self.0.transport.me();
            let context = span.attempt(&shared.spans, leader);
            // After an attempt that may take effect, a refusal would leave the outcome unknown.
            let is_essential = before || place.is_repetition || matches!(terms, Terms::Essential);
            match own {
                true => self
                    .submit_in_turn(command.clone(), leader, true, is_essential, &span)
                    .map_err(|error| span.refused(unless_taken(error)))?,
                // A change of leader abandons the requests, but this one may have entered just after that.
                false if shared.leader() != Some(leader) => continue,
                false => self.forward(leader, command, context, is_essential),
            }
            // A read has no effect, so its outcome is never unknown.
            *place.taken = !matches!(place.request, Request::Read { .. });
            let verdict = match own {
                true => {
                    place.state = State::Held { before };
                    receiver.await
                }
                false => {
                    place.state = State::Forwarded(leader);
                    match timeout(self.0.attempt_timeout, timer, receiver).await {
                        Some(verdict) => verdict,
                        // The request or its answer may have got lost.
                        None => continue,
                    }
                }
            };
            (place.state, answer) = (State::Outside, None);
            // Without a verdict, leadership was lost and the next leader decides, or another caller has the same request.
            let Ok(verdict) = verdict else {
                // Two callers would otherwise displace each other, and submit the request each time.
                while shared.waiting.is_awaited(&place.request) {
                    Box::pin(sleep(PAUSE)).await;
                }
                continue;
            };
            *place.taken = before;
            span.answered(verdict.as_ref().err());
            match verdict {
                Err(SubmitError::NotLeader { .. }) => {}
                // An earlier leader may have taken the request, so the caller could not repeat it.
                Err(SubmitError::Busy | SubmitError::Declined) if before => {
                    self.reserve(&mut reservation)
                }
                verdict => return verdict.map_err(unless_taken),
            }
            Box::pin(sleep(PAUSE)).await;
        }
    }

    /// Waits until a leader is known.
    async fn next_leader(&self, span: Fallible) -> Result<(), SubmitError> {
        // No reminder comes meanwhile, so the caller's timer is set now.
        tokio::task::yield_now().await;
        let mut leadership = self.0.shared.leadership();
        let known = leadership.wait_for(|known| known.leader.is_some()).await;
        end_as(
            span,
            known.map(drop).map_err(|_| SubmitError::Stopped),
            error_type,
        )
    }

    /// Returns an index that covers every write that was answered before this call. If the leader needs a query for
    /// that, it gets `fallback()`; without one, the call writes an entry to the log.
    ///
    /// # Errors
    ///
    /// As [`Relay::settle`].
    pub(crate) async fn read_index(
        &self,
        fallback: impl FnOnce() -> Option<S::Query>,
    ) -> Result<Index, SubmitError> {
        let id = self.number();
        let command = match self.0.engine.has_read_index() {
            true => Command::ReadIndex { id },
            false => fallback().map_or(Command::Open { nonce: id }, |query| Command::Read {
                id,
                query,
            }),
        };
        match self
            .settle(&command, 0, Terms::Ordinary, &mut false)
            .await?
        {
            Answer::Read(_, index) | Answer::Confirmed(index) => Ok(index),
            Answer::Opened(SessionId(index)) => Ok(Index(index)),
            Answer::Written(_) | Answer::Changed => Err(SubmitError::Unknown),
        }
    }

    /// Whether `query` fits into a message to the leader.
    pub(in crate::replica) fn can_forward(&self, query: &S::Query) -> bool {
        let mut content = BytesMut::new();
        query.encode(&mut content);
        content.len() + MESSAGE_OVERHEAD_BYTES <= self.0.transport.limits().message_bytes
    }

    /// Sends a request to the member that leads.
    fn forward(
        &self,
        leader: NodeId,
        command: &Command<S>,
        context: Option<TraceContext>,
        is_essential: bool,
    ) {
        let mut content = BytesMut::new();
        match command {
            Command::Write { command, .. } => command.encode(&mut content),
            Command::Read { query, .. } => query.encode(&mut content),
            _ => {}
        }
        // The context is left out if the message could become too long with it.
        let room = self.0.transport.limits().message_bytes - MESSAGE_OVERHEAD_BYTES;
        let context = context.filter(|it| content.len() + it.tracestate.len() <= room);
        let message = Message::Request(command.request(), content.freeze(), context, is_essential);
        self.send(leader, &message);
    }

    /// Asks the leader, if one is known, to replace the membership entry at `after`. The request may be lost.
    pub(in crate::replica) fn ask_for_members(
        &self,
        after: Index,
        voters: Vec<NodeId>,
        context: Bytes,
    ) {
        match self.0.shared.leader() {
            Some(leader) if leader != self.0.transport.me() => {
                self.send(
                    leader,
                    &Message::ChangeMembers {
                        after,
                        voters,
                        context,
                    },
                );
            }
            Some(_) => self.change_members(after, voters, context),
            None => {}
        }
    }

    fn change_members(&self, after: Index, voters: Vec<NodeId>, context: Bytes) {
        // The member that asks repeats its request if the inbox is full.
        let change = Command::ChangeMembers {
            after,
            voters,
            context,
        };
        let _ = self.0.shared.submit(&*self.0.engine, change);
    }

    /// Submits a pending request, or [queues](crate::replica::backlog) it behind the writes that wait. Unless the request
    /// `is_new`, the result of its first attempt answers it.
    #[inline]
    fn submit_in_turn(
        &self,
        mut command: Command<S>,
        from: NodeId,
        is_new: bool,
        is_essential: bool,
        span: &WriteSpan,
    ) -> Result<(), SubmitError> {
        // A second cluster of one has a leader, but must not serve clients.
        if self.0.transport.rival().is_some() {
            return Err(SubmitError::NotLeader { leader: None });
        }
        let shared = &self.0.shared;
        if shared.is_behind() && matches!(command, Command::Write { .. }) {
            match shared.enqueue(command, from, is_new, is_essential, &|| {
                span.wait_for_backlog()
            }) {
                Some(unqueued) => command = unqueued,
                None => return Ok(()),
            }
        }
        match is_new {
            true => shared.submit(&*self.0.engine, command),
            false => Ok(()),
        }
    }

    fn send(&self, to: NodeId, message: &Message) {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        self.0.transport.send(to, self.0.group, bytes.freeze());
    }

    /// Takes a request of the member `from`, if this one leads. It waits within the same limits as this member's own.
    fn serve(
        &self,
        from: NodeId,
        request: Request,
        content: Bytes,
        context: Option<TraceContext>,
        is_essential: bool,
    ) -> Result<(), Malformed> {
        let mut bytes = 0;
        let command = match request {
            Request::Open { nonce } => Command::Open { nonce },
            Request::Write { session, sequence } => {
                bytes = content.len();
                let command = S::Command::decode(content).map_err(|error| {
                    Malformed::new(format!(
                        "{error}; a new command must be declared in `required_version`"
                    ))
                })?;
                Command::Write {
                    session,
                    sequence,
                    command,
                }
            }
            // Each member has its own numbers of reads. A follower of release 0.9 may send its query too, which is ignored.
            Request::Read { .. } if self.0.engine.has_read_index() => {
                Command::ReadIndex { id: self.number() }
            }
            Request::Read { .. } => Command::Read {
                id: self.number(),
                query: S::Query::decode(content)?,
            },
            Request::Snapshot | Request::HandOver | Request::ChangeMembers => {
                return Err(Malformed::new("this kind of request cannot be relayed"));
            }
        };
        let (before, spans) = (self.0.shared.applied(), &self.0.shared.spans);
        let mut span = spans.of_peer(request, context.as_ref());
        span.attempt_here(spans, self.0.shared.leader());
        let answer = match self.request_for(from, command, bytes, is_essential, &span) {
            Ok(answer) => answer,
            Err(error) => {
                span.answered(Some(&error));
                self.refuse(from, request, error);
                return Ok(());
            }
        };
        let forwarded = Forwarded {
            relay: self.clone(),
            from,
            request,
            before,
            answer,
            span,
        };
        // A read must not wait for the disk behind a command.
        let unqueued = match request {
            Request::Read { .. } => Some(forwarded),
            // Nor must a refusal, or the follower would repeat the command first, and could no longer pass the refusal on.
            _ if self.0.shared.is_behind() && !forwarded.answer.is_empty() => Some(forwarded),
            _ => (self.0.followed.try_send(forwarded).err()).map(|it| it.into_inner()),
        };
        if let Some(forwarded) = unqueued {
            task::spawn_for_request(forwarded.conclude());
        }
        Ok(())
    }

    fn refuse(&self, to: NodeId, request: Request, error: SubmitError) {
        let refusal = match error {
            SubmitError::Declined => return self.send(to, &Message::Declined(request)),
            SubmitError::Busy => Refusal::Busy,
            _ => Refusal::NotLeader { leader: None },
        };
        self.send(to, &Message::Refused(request, refusal));
    }

    /// Sends the commit index to the followers at once, so that their callers do not wait for the next heartbeat.
    pub(super) fn announce_commit(&self) {
        let announced = self.0.announced.clone();
        if announced.swap(true, Ordering::Relaxed) {
            return;
        }
        if self.0.engine.announce_commit(announced).is_err() {
            self.0.announced.store(false, Ordering::Relaxed);
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Forwarded<S> {
    /// Waits for the verdict, and sends the member that asked whatever its own log will not show.
    async fn conclude(mut self) {
        let (relay, from, request) = (self.relay, self.from, self.request);
        let verdict = self.answer.await;
        self.span.answered(match &verdict {
            Ok(verdict) => verdict.as_ref().err(),
            Err(_) => Some(&SubmitError::Unknown),
        });
        match verdict {
            Ok(Ok(Answer::Read(_, applied) | Answer::Confirmed(applied))) => {
                if let Request::Read { id } = request {
                    relay.send(from, &Message::Confirmed { id, applied });
                }
                if applied > self.before {
                    relay.announce_commit();
                }
            }
            Ok(Ok(_)) => relay.announce_commit(),
            Ok(Err(error)) => relay.refuse(from, request, error),
            // Leadership was lost, and the member learns of the next leader; or it has sent the request again.
            Err(_) => {}
        }
    }
}

/// A place among the requests that wait, given back when it is dropped.
struct Place<'a, S: StateMachine<Command: Wire, Query: Wire>> {
    relay: &'a Relay<S>,
    request: Request,
    state: State,
    /// Whether an earlier call had left the same request pending, for example in the log.
    is_repetition: bool,
    /// See [`Relay::settle`].
    taken: &'a mut bool,
}

enum State {
    /// The request has not entered, or was answered or abandoned. An entry with its key belongs to another caller.
    Outside,
    Entered,
    /// The request was sent to this leader.
    Forwarded(NodeId),
    /// This member's queue or machine holds the request. `before` is whether an earlier attempt may take effect.
    Held {
        before: bool,
    },
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Place<'_, S> {
    /// Returns the receiver of the answer. A retry of a request that `may_be_taken` is accepted despite a graceful stop.
    fn enter(
        &mut self,
        bytes: usize,
        reminder: Waker,
        may_be_taken: bool,
        terms: Terms<'_>,
    ) -> Result<oneshot::Receiver<Verdict<S>>, SubmitError> {
        let (shared, uses_reserve) = (self.relay.shared(), terms.uses_reserve(bytes));
        let entered = shared.enter(
            self.request,
            bytes,
            Some(reminder),
            may_be_taken,
            uses_reserve,
        )?;
        (self.state, self.is_repetition) = (State::Entered, !entered.new);
        Ok(entered.answer)
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Drop for Place<'_, S> {
    fn drop(&mut self) {
        let (shared, request) = (self.relay.shared(), self.request);
        match self.state {
            State::Outside => {}
            State::Entered => shared.waiting.forget(&request),
            State::Forwarded(leader) => {
                shared.waiting.forget(&request);
                if let Request::Write { session, sequence } = request {
                    shared.note_abandoned();
                    self.relay
                        .send(leader, &Message::Withdrawn(session, sequence));
                }
            }
            // A request that the machine has counts until it is answered.
            State::Held { before } => {
                if shared.withdraw(request, shared.id) {
                    *self.taken = before;
                }
            }
        }
    }
}

impl<S> Inbound for Relay<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let waiting = &self.0.shared.waiting;
        match Message::decode(payload)? {
            Message::Request(request, content, context, is_essential) => {
                return self.serve(from, request, content, context, is_essential);
            }
            Message::Confirmed { id, applied } => {
                waiting.answer(&Request::Read { id }, Ok(Answer::Confirmed(applied)));
            }
            Message::Refused(request, refusal) => {
                if refusal == Refusal::Busy {
                    waiting.refuse(Full::Other("the leader is busy; its log names the limit"));
                }
                waiting.answer(&request, Err(refusal.into()));
            }
            Message::Declined(request) => {
                waiting.answer(&request, Err(self.0.shared.decline(OVERLOADED)));
            }
            Message::Reserved { number, validity } => {
                self.0.shared.backlog.reserve(number, validity)
            }
            Message::Withdrawn(session, sequence) => {
                (self.0.shared).withdraw(Request::Write { session, sequence }, from);
            }
            Message::ChangeMembers {
                after,
                voters,
                context,
            } => self.change_members(after, voters, context),
        }
        Ok(())
    }
}
