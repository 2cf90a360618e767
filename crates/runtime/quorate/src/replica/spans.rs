//! The spans of a write, a [read] and an election.
//!
//! ```text
//! write                     at the member that was asked
//!   forward                 if that is a follower
//!     write                 at the leader
//!       batch               until the entry is in the leader's log
//!       sync                until it is on the leader's disk
//!       majority            the rest of the wait for a majority
//!       apply               the entries that are committed together with it
//!     apply                 at the follower, which computes the response itself
//!     sync                  the rest of the wait for the follower's disk
//! ```
//!
//! A response waits until its entry is on its member's own disk. So a leader whose followers had quicker disks has a second `sync`
//! at the end.
//!
//! The machines know nothing of spans. An observer of the driver looks at each message before its step, and at the log after it.

mod read;

pub(crate) use read::{ReadProgress, ReadSpan};

use super::members::Known;
use super::{RequestError, SubmitError};
use crate::protocol::Event;
use crate::replica::{Consensus, RoleName, Term};
use crate::spans::{
    CANCELLED, Fallible, Followed, Following, TraceContext, begin, child_span, fail, root_span,
};
use crate::{GroupId, Index, NodeId, StateMachine};
use quorate_raft::{Payload, Request};
use quorate_replicated::EntryProgress;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::watch;
use tracing::Span;
use tracing::field::Empty;

/// The traced writes of one replica.
pub(crate) struct Writes {
    member: NodeId,
    group: GroupId,
    attempts: Arc<Followed<Attempt>>,
    /// False for a protocol of the user's own, whose writes have no stages.
    has_stages: AtomicBool,
}

/// One attempt to get a write into the log. Its stages are declared first, so that they end first.
struct Attempt {
    /// The open one of `batch`, `majority` and `apply`.
    stage: Span,
    sync: Span,
    parent: Span,
    key: Request,
    is_leader: bool,
    index: Option<Index>,
    /// The members that have the entry on their disks.
    durable_at: Vec<NodeId>,
    /// Whether this member is the leader, and has the entry on its own disk.
    is_synced: bool,
    is_committed: bool,
    is_applied: bool,
}

/// The span of a write. It ends as cancelled unless [`WriteSpan::answered`] was called.
#[derive(Default)]
pub(crate) struct WriteSpan(Option<Box<OpenWrite>>);

struct OpenWrite {
    attempt: Option<Following<Attempt>>,
    forward: Span,
    span: Span,
    key: Request,
    failure: Option<&'static str>,
}

impl Writes {
    pub(crate) fn new(member: NodeId, group: GroupId) -> Self {
        Writes {
            member,
            group,
            attempts: Arc::default(),
            has_stages: AtomicBool::new(false),
        }
    }

    /// The span for `request`, if that is a write or opens a session, and its caller has a span.
    #[inline]
    pub(crate) fn of_caller(&self, request: Request) -> WriteSpan {
        match crate::spans::is_enabled() {
            true => self.below_current(request),
            false => WriteSpan(None),
        }
    }

    fn below_current(&self, request: Request) -> WriteSpan {
        WriteSpan::new(request, &|| {
            child_span!(
                Span::current(),
                "write",
                quorate.member = i64::from(self.member.0),
                quorate.group = self.group.0 as i64,
                quorate.index = Empty
            )
        })
    }

    /// The span for a write that another member has forwarded.
    pub(crate) fn of_peer(&self, request: Request, parent: Option<&TraceContext>) -> WriteSpan {
        let span = || {
            root_span!(
                "write",
                otel.kind = "server",
                quorate.member = i64::from(self.member.0),
                quorate.group = self.group.0 as i64,
                quorate.index = Empty
            )
        };
        parent.map_or_else(WriteSpan::default, |_| {
            WriteSpan::new(request, &|| begin(parent, &span))
        })
    }

    /// The observer of the driver's steps.
    pub(crate) fn observer<S: StateMachine, M: Consensus<S>>(
        &self,
        members: watch::Receiver<Known>,
    ) -> impl FnMut(&M, Option<&Event<M>>) + Send + use<S, M> {
        self.has_stages.store(true, Relaxed);
        let mut stages = Stages {
            member: self.member,
            attempts: self.attempts.clone(),
            members,
            last_before: None,
        };
        move |machine, event| match event {
            _ if !stages.attempts.is_used() => stages.last_before = None,
            Some(event) => {
                stages.last_before = Some(machine.last_index());
                if let Event::Receive { from, message } = event
                    && let Some(progress) = machine.progress_in(message)
                {
                    stages.learn(*from, progress);
                }
            }
            None => stages.after_step(
                machine.last_index(),
                machine.commit(),
                &|index| match machine.payload(index)? {
                    Payload::Write {
                        session, sequence, ..
                    } => Some(Request::Write {
                        session: *session,
                        sequence: *sequence,
                    }),
                    Payload::Open { nonce, .. } => Some(Request::Open { nonce: *nonce }),
                    _ => None,
                },
            ),
        }
    }
}

impl WriteSpan {
    fn new(request: Request, create: &dyn Fn() -> Span) -> Self {
        if !matches!(request, Request::Write { .. } | Request::Open { .. }) {
            return WriteSpan(None);
        }
        let span = Some(create()).filter(|span| !span.is_disabled());
        WriteSpan(span.map(|span| {
            Box::new(OpenWrite {
                attempt: None,
                forward: Span::none(),
                span,
                key: request,
                failure: Some(CANCELLED),
            })
        }))
    }

    /// Begins an attempt at `leader`. Returns the context for a leader that is another member.
    #[inline]
    pub(crate) fn attempt(&mut self, writes: &Writes, leader: NodeId) -> Option<TraceContext> {
        self.0.as_mut()?.attempt(writes, leader, true)
    }

    /// Begins an attempt at this member. One that does not lead will refuse the write, which then waits for no batch.
    #[inline]
    pub(crate) fn attempt_here(&mut self, writes: &Writes, leader: Option<NodeId>) {
        if let Some(write) = &mut self.0 {
            write.attempt(writes, writes.member, leader == Some(writes.member));
        }
    }

    /// Ends the present attempt, and returns the span of the wait for the next leader.
    pub(crate) fn wait_for_leader(&mut self) -> Fallible {
        let Some(write) = &mut self.0 else {
            return Fallible::new(Span::none());
        };
        write.end_attempt();
        Fallible::new(child_span!(&write.span, "wait for leader"))
    }

    /// The span of the wait in the leader's [queue](super::backlog).
    pub(crate) fn wait_for_backlog(&self) -> Fallible {
        let span = |write: &OpenWrite| child_span!(&write.span, "wait for backlog");
        Fallible::new(self.0.as_deref().map_or_else(Span::none, span))
    }

    /// Records `error`, and returns it.
    #[cold]
    pub(crate) fn refused(&mut self, error: SubmitError) -> SubmitError {
        self.answered(Some(&error));
        error
    }

    #[inline]
    pub(crate) fn answered(&mut self, error: Option<&SubmitError>) {
        if let Some(write) = &mut self.0 {
            write.failure = error.map(error_type);
        }
    }
}

impl OpenWrite {
    /// Ends the open stages of the present attempt, which share its failure.
    fn end_attempt(&mut self) {
        if let Some(kind) = self.failure.replace(CANCELLED) {
            fail(&self.forward, kind);
            if let Some(attempt) = &self.attempt {
                attempt.update(|it| {
                    fail(&it.stage, kind);
                    fail(&it.sync, kind);
                });
            }
        }
        (self.attempt, self.forward) = (None, Span::none());
    }

    fn attempt(
        &mut self,
        writes: &Writes,
        leader: NodeId,
        has_batch: bool,
    ) -> Option<TraceContext> {
        let is_leader = leader == writes.member;
        self.end_attempt();
        if !is_leader {
            self.forward = child_span!(
                &self.span,
                "forward",
                otel.kind = "client",
                quorate.leader = i64::from(leader.0)
            );
        }
        self.attempt = writes.has_stages.load(Relaxed).then(|| {
            let (stage, parent) = match is_leader {
                true if has_batch => (child_span!(&self.span, "batch"), &self.span),
                true => (Span::none(), &self.span),
                false => (Span::none(), &self.forward),
            };
            writes.attempts.add(Attempt {
                stage,
                sync: Span::none(),
                parent: parent.clone(),
                key: self.key,
                is_leader,
                index: None,
                durable_at: Vec::new(),
                is_synced: false,
                is_committed: false,
                is_applied: false,
            })
        });
        TraceContext::of(&self.forward)
    }
}

impl Drop for OpenWrite {
    fn drop(&mut self) {
        if let Some(kind) = self.failure {
            fail(&self.span, kind);
        }
        self.end_attempt();
    }
}

/// Moves the attempts from stage to stage, on the driver's task.
struct Stages {
    member: NodeId,
    attempts: Arc<Followed<Attempt>>,
    members: watch::Receiver<Known>,
    /// The end of the log before the present step.
    last_before: Option<Index>,
}

impl Stages {
    /// A message from `from` is about to be stepped. That step also applies the entries that the message commits.
    fn learn(&self, from: NodeId, progress: EntryProgress) {
        let members = self.members.borrow().members.clone();
        self.attempts
            .for_each(|attempt| match (progress, attempt.index) {
                (EntryProgress::Durable(last), Some(index))
                    if attempt.is_leader && index <= last =>
                {
                    if from == self.member && !attempt.is_applied {
                        (attempt.sync, attempt.is_synced) = (Span::none(), true);
                    }
                    if attempt.is_committed || attempt.durable_at.contains(&from) {
                        return;
                    }
                    attempt.durable_at.push(from);
                    let has_majority = members.decide(|id| attempt.durable_at.contains(&id));
                    if attempt.stage.is_disabled() && (has_majority || from == self.member) {
                        attempt.stage =
                            child_span!(&attempt.parent, "majority", quorate.members = Empty);
                    }
                    if has_majority {
                        let ids =
                            Vec::from_iter(attempt.durable_at.iter().map(|id| id.0.to_string()));
                        attempt.stage.record("quorate.members", ids.join(","));
                        attempt.begin_apply();
                    }
                }
                (EntryProgress::Committed(last), Some(index))
                    if !attempt.is_committed && index <= last =>
                {
                    attempt.begin_apply();
                }
                _ => {}
            });
    }

    fn after_step(
        &mut self,
        last: Index,
        applied: Index,
        key_at: &dyn Fn(Index) -> Option<Request>,
    ) {
        let mut appended = BTreeMap::new();
        for index in (self.last_before.take().unwrap_or(last).0 + 1..=last.0).map(Index) {
            if let Some(key) = key_at(index) {
                appended.insert(key, index);
            }
        }
        self.attempts.for_each(|attempt| {
            if attempt.index.is_none() {
                attempt.index = appended.get(&attempt.key).copied();
                if let (Some(index), true) = (attempt.index, attempt.is_leader) {
                    attempt.parent.record("quorate.index", index.0 as i64);
                    attempt.stage = Span::none();
                    attempt.sync = child_span!(&attempt.parent, "sync");
                }
            }
            if !attempt.is_applied && attempt.index.is_some_and(|index| index <= applied) {
                attempt.end_apply();
            }
        });
    }
}

impl Attempt {
    /// The driver cannot notice the end of a sync while it applies entries, so an open `sync` ends here.
    fn begin_apply(&mut self) {
        (self.stage, self.sync, self.is_committed) = (Span::none(), Span::none(), true);
        self.stage = child_span!(&self.parent, "apply");
    }

    /// The response now waits until its entry is on this member's disk. Its arrival ends the `sync`.
    fn end_apply(&mut self) {
        (self.stage, self.is_committed, self.is_applied) = (Span::none(), true, true);
        if self.sync.is_disabled() && !self.is_synced {
            self.sync = child_span!(&self.parent, "sync");
        }
    }
}

/// A member's candidacy, as a trace of its own. It lasts from the pre-vote until the member leads, follows, or begins
/// another term.
#[derive(Default)]
pub(crate) struct Election(Option<(Span, Term, RoleName)>);

impl Election {
    /// The member's role, term or leader has changed.
    pub(crate) fn observe(
        &mut self,
        writes: &Writes,
        term: Term,
        role: RoleName,
        leader: Option<NodeId>,
    ) {
        match (self.0.take(), role) {
            (Some((span, _, RoleName::PreCandidate)), RoleName::Candidate) => {
                return self.0 = Some((span, term, role));
            }
            (Some((span, own_term, own_role)), _) => {
                let result = match (role, leader) {
                    (RoleName::Leader, _) => "won",
                    (_, Some(_)) => "lost",
                    (_, None) => "undecided",
                };
                // A pre-vote is for the term after the present one.
                let own_term = own_term.0 + u64::from(own_role == RoleName::PreCandidate);
                span.record("quorate.term", own_term as i64);
                span.record("quorate.result", result);
                span.record("quorate.leader", leader.map(|it| i64::from(it.0)));
            }
            (None, _) => {}
        }
        if matches!(role, RoleName::PreCandidate | RoleName::Candidate) {
            // Elections are rare and explain the slowest writes, so the propagator's decision on requests does not apply.
            let span = root_span!(
                "election",
                quorate.candidate = i64::from(writes.member.0),
                quorate.group = writes.group.0 as i64,
                quorate.term = Empty,
                quorate.result = Empty,
                quorate.leader = Empty
            );
            self.0 = Some((span, term, role));
        }
    }
}

/// The `error.type` of a request's spans.
pub(crate) fn error_type(error: &(impl Clone + Into<RequestError>)) -> &'static str {
    match error.clone().into() {
        RequestError::NotLeader { .. } => "not leader",
        RequestError::Busy => "busy",
        RequestError::Stopped => "stopped",
        RequestError::QueryPanicked { .. } => "panicked",
        _ => "outcome unknown",
    }
}
