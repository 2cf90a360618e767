//! Dispatch of the machine's outputs to waiting callers and subscribers.
//!
//! Outputs arrive in order on the driver's task, tens of thousands a second, so each must be cheap: one map lookup, and
//! no lock unless somebody waits or has subscribed.

mod pacing;

use crate::pending::Full;
use crate::protocol::Pending;
use crate::replica::backlog::Backlog;
use crate::replica::engine::Engine;
use crate::replica::integrity::store_lags::StoreLags;
use crate::replica::members::Known;
use crate::replica::requests::batches::{BatchSubscribers, ChangeBatches};
use crate::replica::snapshots::{Growth, Told};
use crate::replica::spans::{Election, Writes};
use crate::replica::{Lagged, Outcome, RoleName, SessionId, SubmitError, Term, Tuning};
use crate::{GroupId, Index, NodeId, StateMachine};
use pacing::Pacing;
use parking_lot::Mutex;
use quorate_driver::TrySubmitError;
use quorate_raft::{Command, Output, Refusal, Request};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{Notify, broadcast, watch};
use tokio_stream::Stream;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::wrappers::errors::BroadcastStreamRecvError;

/// How many changes a subscriber may be behind. Their bytes are shared with the log.
pub(super) const CHANGES_BEHIND: usize = 4096;

const NO_LEADER: u64 = u64::MAX;

/// The status of a member in its consensus protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// The latest term that it has entered; 0 until it takes part after a start.
    pub term: Term,
    /// The member's role.
    pub role: RoleName,
    /// The current leader, as known to this member.
    pub leader: Option<NodeId>,
    /// The last command or opening of a session that it has applied.
    pub applied: Index,
}

/// A command that was applied, and was not a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<S: StateMachine> {
    /// The log index of the command.
    pub index: Index,
    /// The command.
    pub command: S::Command,
    /// The state machine's response.
    pub response: S::Response,
}

/// A notification to subscribers.
#[derive(Clone)]
pub(crate) enum News<S: StateMachine> {
    Change(Arc<Change<S>>),
    /// A snapshot has taken the place of this many changes.
    Skipped(u64),
}

/// A stream of changes in the order of the log. It ends with the replica.
pub struct Changes<S: StateMachine>(pub(super) BroadcastStream<News<S>>);

impl<S: StateMachine> Stream for Changes<S> {
    type Item = Result<Arc<Change<S>>, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.0).poll_next(cx).map(|next| {
            next.map(|news| match news {
                Ok(News::Change(change)) => Ok(change),
                Ok(News::Skipped(missed)) | Err(BroadcastStreamRecvError::Lagged(missed)) => {
                    Err(Lagged { missed })
                }
            })
        })
    }
}

/// The outcome of a request.
pub(crate) type Verdict<S> = Result<Answer<S>, SubmitError>;

/// How a request is answered.
pub(crate) enum Answer<S: StateMachine> {
    Opened(SessionId),
    Written(Outcome<S::Response>),
    /// And the last command or opening of a session that it reflects.
    Read(S::Response, Index),
    /// A read index: this member's state can answer the read once it has applied this entry.
    Confirmed(Index),
    /// The members are as was asked.
    Changed,
}

/// State shared by the requests and the driver's task.
pub(crate) struct Shared<S: StateMachine> {
    pub(super) id: NodeId,
    /// The requests that wait.
    pub(crate) waiting: Pending<Request, Verdict<S>>,
    pub(super) backlog: Backlog<S>,
    /// Numbers of sessions to open and of reads.
    next: AtomicU64,
    leadership: watch::Receiver<Leadership>,
    /// The id of the leader in `leadership`, or [`NO_LEADER`]. Each request reads it.
    leader: AtomicU64,
    subscribers: Mutex<Subscribers<S>>,
    batches: BatchSubscribers<S>,
    /// Whether anybody has ever subscribed, in either way.
    had_subscriber: AtomicBool,
    applied: AtomicU64,
    /// Whether a write was submitted to this member's machine after its latest commit as the leader.
    pub(super) has_later_write: AtomicBool,
    /// Whether `commits` has a notification that its task has not taken.
    has_commits: AtomicBool,
    /// Notified when the leader has applied a command, and when the replica stops.
    commits: Notify,
    members: watch::Receiver<Known>,
    pub(super) store_lags: StoreLags,
    pub(super) spans: Writes,
}

/// The channel to the subscribers. Its slots take much memory, so the first subscriber creates it.
enum Subscribers<S: StateMachine> {
    None,
    Some(broadcast::Sender<News<S>>),
    /// The driver's callback was dropped.
    Ended,
}

/// The leader, as far as this member knows.
#[derive(Clone, Copy)]
pub(crate) struct Leadership {
    pub(crate) term: Term,
    pub(crate) role: RoleName,
    pub(crate) leader: Option<NodeId>,
}

impl<S: StateMachine> Shared<S> {
    /// A number for an opening or a read.
    pub(crate) fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Gives `command` to the machine at once.
    #[inline]
    pub(super) fn submit(
        &self,
        engine: &dyn Engine<S>,
        command: Command<S>,
    ) -> Result<(), SubmitError> {
        if let Command::Write { .. } = command {
            self.has_later_write.store(true, Ordering::Relaxed);
        }
        engine.try_submit(command).map_err(|error| match error {
            TrySubmitError::Full => {
                let full = Full::Other("the protocol's inbox is full, as when the disk is slow");
                self.waiting.refuse(full).into()
            }
            TrySubmitError::Closed(_) => SubmitError::Stopped,
        })
    }

    pub(crate) fn status(&self) -> Status {
        let Leadership { term, role, leader } = *self.leadership.borrow();
        Status {
            id: self.id,
            term,
            role,
            leader,
            applied: self.applied(),
        }
    }

    /// The last command or opening of a session that was applied.
    pub(crate) fn applied(&self) -> Index {
        Index(self.applied.load(Ordering::Relaxed))
    }

    /// Waits until this member has applied a command as the leader. Returns false once the replica has stopped.
    pub(crate) async fn next_commit_as_leader(&self) -> bool {
        self.commits.notified().await;
        self.has_commits.swap(false, Ordering::AcqRel);
        !matches!(*self.subscribers.lock(), Subscribers::Ended)
    }

    /// The leader, as far as this member knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        u32::try_from(self.leader.load(Ordering::SeqCst))
            .ok()
            .map(NodeId)
    }

    /// Watches the membership.
    pub(crate) fn members(&self) -> watch::Receiver<Known> {
        self.members.clone()
    }

    /// Watches the leadership. The sender is dropped with the replica.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    pub(crate) async fn knows_leader(&self) -> bool {
        let mut leadership = self.leadership.clone();
        let known = leadership.wait_for(|known| known.leader.is_some()).await;
        // The channel keeps its last value when the replica has stopped.
        known.is_ok() && self.leadership.has_changed().is_ok()
    }

    pub(crate) fn subscribe_in_batches(&self) -> ChangeBatches<S> {
        self.had_subscriber.store(true, Ordering::SeqCst);
        self.batches.subscribe()
    }

    pub(crate) fn subscribe(&self) -> Changes<S> {
        self.had_subscriber.store(true, Ordering::SeqCst);
        let mut subscribers = self.subscribers.lock();
        let receiver = match &*subscribers {
            Subscribers::None => {
                let (sender, receiver) = broadcast::channel(CHANGES_BEHIND);
                *subscribers = Subscribers::Some(sender);
                receiver
            }
            Subscribers::Some(sender) => sender.subscribe(),
            Subscribers::Ended => broadcast::channel(1).1,
        };
        Changes(BroadcastStream::new(receiver))
    }

    /// Sends `news` to the subscribers, if there are any.
    fn notify(&self, news: impl FnOnce() -> News<S>) {
        if let Subscribers::Some(sender) = &*self.subscribers.lock()
            && sender.receiver_count() > 0
        {
            // An error means that the last subscriber has just left.
            let _ = sender.send(news());
        }
    }
}

/// The driver's callback. It is dropped when the driver stops, for whatever reason.
pub(crate) struct Outputs<S: StateMachine> {
    shared: Arc<Shared<S>>,
    leadership: watch::Sender<Leadership>,
    is_leader: bool,
    election: Election,
    growth: Growth<S>,
    pacing: Pacing<Verdict<S>>,
    members: watch::Sender<Known>,
    /// Takes what the log says of the members.
    update_roster: UpdateRoster,
    /// The length of a command in the log.
    length: fn(&S::Command) -> usize,
}

type UpdateRoster = Box<dyn Fn(Known) + Send>;

impl<S: StateMachine> Outputs<S> {
    pub(crate) fn new(
        id: NodeId,
        group: GroupId,
        tuning: &Tuning,
        growth: Growth<S>,
        founders: Known,
        update_roster: UpdateRoster,
    ) -> Self {
        let (members, watched_members) = watch::channel(founders);
        let (leadership, watched) = watch::channel(Leadership {
            term: Term(0),
            role: RoleName::Follower,
            leader: None,
        });
        let shared = Shared {
            id,
            waiting: Pending::new(tuning.max_waiting, tuning.max_waiting_bytes),
            backlog: Backlog::new(id),
            // Members tell of the sessions that others open, now and before their restarts; a random
            // beginning keeps this node's numbers apart from those. The nonces that change the version have the highest bit.
            next: AtomicU64::new(rand::random::<u64>() >> 1),
            leadership: watched,
            leader: AtomicU64::new(NO_LEADER),
            subscribers: Mutex::new(Subscribers::None),
            batches: BatchSubscribers::new(),
            had_subscriber: AtomicBool::new(false),
            applied: AtomicU64::new(0),
            has_later_write: AtomicBool::new(false),
            has_commits: AtomicBool::new(false),
            commits: Notify::new(),
            members: watched_members,
            store_lags: StoreLags::default(),
            spans: Writes::new(id, group),
        };
        Outputs {
            shared: Arc::new(shared),
            leadership,
            is_leader: false,
            election: Election::default(),
            growth,
            pacing: Pacing::default(),
            members,
            update_roster,
            length: S::size_bytes,
        }
    }

    /// Has `length` tell how long a command is.
    pub(crate) fn measure(&mut self, length: fn(&S::Command) -> usize) {
        self.length = length;
    }

    /// The state that the callback shares with the requests.
    pub(crate) fn shared(&self) -> Arc<Shared<S>> {
        self.shared.clone()
    }

    pub(crate) fn take(&mut self, output: Output<S>) {
        let shared = &self.shared;
        match output {
            Output::Applied {
                index,
                session,
                sequence,
                command,
                outcome,
            } => {
                shared.applied.store(index.0, Ordering::Relaxed);
                if self.is_leader {
                    shared.has_later_write.store(false, Ordering::Relaxed);
                    if !shared.has_commits.swap(true, Ordering::AcqRel) {
                        shared.commits.notify_one();
                    }
                }
                self.growth.applied((self.length)(&command));
                if shared.had_subscriber.load(Ordering::SeqCst) {
                    self.publish(index, command, &outcome);
                }
                if let Some(caller) = shared.waiting.take(&Request::Write { session, sequence }) {
                    self.pacing.send(caller, Ok(Answer::Written(outcome)));
                }
            }
            Output::Opened { nonce, session } => {
                // A session is named after the entry that opened it.
                shared.applied.store(session.0, Ordering::Relaxed);
                self.growth.applied(0);
                let request = Request::Open { nonce };
                shared.waiting.answer(&request, Ok(Answer::Opened(session)));
            }
            Output::Answered { id, response } => {
                let request = Request::Read { id };
                // Outputs keep their order: commands applied before the query are counted already.
                let applied = shared.applied();
                let answer = Answer::Read(response, applied);
                shared.waiting.answer(&request, Ok(answer));
            }
            // A query is evaluated only after its read is confirmed.
            Output::Confirmed { id }
            | Output::Refused {
                request: Request::Read { id },
                refusal: Refusal::QueryPanicked,
            } => {
                let answer = Answer::Confirmed(shared.applied());
                shared.waiting.answer(&Request::Read { id }, Ok(answer));
            }
            Output::Copied { at, state } => self.growth.tell(Told::Copied(at, state)),
            Output::Saved { .. } => self.growth.tell(Told::Saved),
            Output::Refused {
                request: Request::Snapshot,
                ..
            } => self.growth.tell(Told::Refused),
            Output::Unreadable { at } => self.growth.tell(Told::Unreadable(at)),
            Output::Installed { at, applied } => {
                tracing::info!(node = %shared.id, index = %at.index, "snapshot loaded");
                self.growth.tell(Told::Installed);
                let before = shared.applied.swap(applied.0, Ordering::Relaxed);
                let skipped = applied.0.saturating_sub(before);
                shared.notify(|| News::Skipped(skipped));
                shared.batches.publish(|| Err(Lagged { missed: skipped }));
            }
            Output::Refused { request, refusal } => {
                shared.waiting.answer(&request, Err(refusal.into()));
            }
            Output::Members {
                index,
                members,
                is_committed,
            } => {
                tracing::info!(node = %shared.id, %index, ?members, is_committed, "members");
                let known = Known {
                    index,
                    members,
                    is_committed,
                };
                (self.update_roster)(known.clone());
                let is_settled = known.is_settled();
                self.members.send_replace(known);
                if is_settled {
                    let request = Request::ChangeMembers;
                    shared.waiting.answer(&request, Ok(Answer::Changed));
                }
            }
            Output::Became { term, role, leader } => {
                tracing::info!(node = %shared.id, %term, ?role, ?leader, "leadership");
                self.election.observe(&shared.spans, term, role, leader);
                // First, so that a task which sees the leader in the channel finds it here too.
                let id = leader.map_or(NO_LEADER, |it| it.0.into());
                shared.leader.store(id, Ordering::SeqCst);
                self.leadership
                    .send_replace(Leadership { term, role, leader });
                self.is_leader = role == RoleName::Leader;
                if !self.is_leader {
                    shared.refuse_queued(SubmitError::NotLeader { leader });
                    shared.waiting.abandon();
                }
            }
        }
    }

    fn publish(&self, index: Index, command: S::Command, outcome: &Outcome<S::Response>) {
        if let Outcome::Applied(response) = outcome {
            let change = |command| Change {
                index,
                command,
                response: response.clone(),
            };
            let shared = &self.shared;
            shared.notify(|| News::Change(Arc::new(change(command.clone()))));
            shared.batches.publish(|| Ok(change(command)));
        }
    }
}

impl<S: StateMachine> Drop for Outputs<S> {
    fn drop(&mut self) {
        *self.shared.subscribers.lock() = Subscribers::Ended;
        self.shared.commits.notify_one();
        self.shared.batches.end();
        self.shared.refuse_queued(SubmitError::Stopped);
        self.shared.waiting.stop();
    }
}

#[cfg(test)]
mod tests;
