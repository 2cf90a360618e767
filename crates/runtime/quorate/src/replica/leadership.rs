//! Leadership events, and jobs that run only while this member leads.
//!
//! Both are derived from the watch that holds the replica's term and role. A watch skips values, but a member leads at
//! most once in a term. So a different term proves that the leadership was lost in between, however late the reader is.

pub(super) mod first_election;
pub(super) mod hand_over;
pub(super) mod jobs;
pub(super) mod promises;

use super::outputs::Leadership;
use super::{Replica, SubmitError};
use crate::replica::{RoleName, Term};
use crate::{NodeId, StateMachine, Wire};
use std::fmt;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_stream::Stream;
use tokio_stream::wrappers::WatchStream;

/// The pause before a new leader repeats a request that was refused as busy.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The pause before a job that has panicked starts again. It doubles with each further panic in a term.
const PANIC_PAUSE_MIN: Duration = Duration::from_secs(1);
const PANIC_PAUSE_MAX: Duration = Duration::from_secs(60);

/// A change of the leadership, as one member sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeadershipEvent {
    /// This member has become the leader. Its state may not reflect all commands of earlier terms yet.
    Gained {
        /// The term in which it leads.
        term: Term,
    },
    /// This member no longer leads, or its replica has stopped.
    Lost {
        /// The term in which it led.
        term: Term,
    },
    /// Another member leads.
    Following {
        /// The leader.
        leader: NodeId,
        /// The leader's term.
        term: Term,
    },
    /// This member no longer knows a leader.
    NoLeader,
}

/// The stream that [`Replica::leadership_events`] returns.
pub struct LeadershipEvents {
    /// `None` once the replica has stopped.
    updates: Option<WatchStream<Leadership>>,
    /// The event that describes the latest update.
    current: LeadershipEvent,
    /// The last event that was returned.
    reported: LeadershipEvent,
}

impl LeadershipEvents {
    fn new(leadership: watch::Receiver<Leadership>) -> Self {
        // The channel keeps its last value when the replica has stopped.
        let is_running = leadership.has_changed().is_ok();
        LeadershipEvents {
            updates: is_running.then(|| WatchStream::new(leadership)),
            current: LeadershipEvent::NoLeader,
            reported: LeadershipEvent::NoLeader,
        }
    }

    /// Waits for the next event, and returns `None` once the replica has stopped. Cancelling the call loses no event.
    pub async fn recv(&mut self) -> Option<LeadershipEvent> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Takes all updates that have arrived, so that an outdated one is never reported.
    fn refresh(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(updates) = &mut self.updates {
            match ready!(Pin::new(updates).poll_next(cx)) {
                Some(update) => self.current = describe(update),
                None => (self.updates, self.current) = (None, LeadershipEvent::NoLeader),
            }
        }
        Poll::Ready(())
    }
}

fn describe(Leadership { term, role, leader }: Leadership) -> LeadershipEvent {
    match (role, leader) {
        (RoleName::Leader, _) => LeadershipEvent::Gained { term },
        (_, Some(leader)) => LeadershipEvent::Following { leader, term },
        (_, None) => LeadershipEvent::NoLeader,
    }
}

impl Stream for LeadershipEvents {
    type Item = LeadershipEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let has_stopped = self.refresh(cx).is_ready();
        self.reported = match self.reported {
            LeadershipEvent::Gained { term } if self.reported != self.current => {
                LeadershipEvent::Lost { term }
            }
            _ if has_stopped => return Poll::Ready(None),
            reported if reported == self.current => return Poll::Pending,
            _ => self.current,
        };
        Poll::Ready(Some(self.reported))
    }
}

impl fmt::Debug for LeadershipEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut events = f.debug_struct("LeadershipEvents");
        events.field("reported", &self.reported);
        events.finish_non_exhaustive()
    }
}

impl LeadershipEvents {
    /// Runs `job` once in each term in which this member leads, after `caught_up` has returned in that term. A change of the
    /// [`base`](jobs::JobBase) starts it again.
    pub(crate) async fn run_while_leader<C, J>(
        mut self,
        mut base: watch::Receiver<Option<u64>>,
        caught_up: impl Fn() -> C,
        mut job: impl FnMut(Term) -> J,
    ) where
        C: Future<Output = Result<(), SubmitError>>,
        J: Future<Output = ()>,
    {
        while let Some(event) = self.recv().await {
            let LeadershipEvent::Gained { term } = event else {
                continue;
            };
            loop {
                let token = (*base.borrow_and_update()).map(|base| jobs::token(base, term));
                let work = async {
                    if let Some(token) = token
                        && caught_up().await.is_ok()
                    {
                        run_to_the_end(&mut job, token).await;
                    }
                    pending::<()>().await;
                };
                tokio::select! {
                    // The job must not be polled once the loss or the pause is known.
                    biased;
                    // The event after `Gained` is always `Lost`.
                    _ = self.recv() => break,
                    Ok(()) = base.changed() => {}
                    () = work => {}
                }
            }
        }
    }
}

/// Starts `job` again after each panic, because no other member runs it while this one leads.
async fn run_to_the_end<J: Future<Output = ()>>(job: &mut impl FnMut(Term) -> J, term: Term) {
    let mut pause = PANIC_PAUSE_MIN;
    loop {
        {
            let mut run = pin!(async { job(term).await });
            let caught = poll_fn(|cx| {
                let polled = catch_unwind(AssertUnwindSafe(|| run.as_mut().poll(cx)));
                polled.map_or(Poll::Ready(false), |poll| poll.map(|()| true))
            });
            if caught.await {
                return;
            }
        }
        tracing::error!(
            ?pause,
            "the leader's job has panicked, and starts again after a pause"
        );
        sleep(pause).await;
        pause = PANIC_PAUSE_MAX.min(2 * pause);
    }
}

impl<S: StateMachine> Replica<S> {
    /// A stream of changes of the leadership. It begins with the current leader, if one is known, and ends with the
    /// replica.
    ///
    /// Every [`Gained`](LeadershipEvent::Gained) is directly followed by the [`Lost`](LeadershipEvent::Lost) of the same
    /// term, even if this member has been elected again by the time the stream is read. Nothing is queued for a slow
    /// reader: it skips the terms that began and ended between two reads.
    pub fn leadership_events(&self) -> LeadershipEvents {
        LeadershipEvents::new(self.0.shared.leadership())
    }
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Returns a future that runs `job` whenever this member leads, and completes when the replica has stopped. Spawn or
    /// await the future; dropping it cancels the job.
    ///
    /// - The job starts once in each term in which this member leads, after the member has applied all commands of
    ///   earlier terms. A job that returns is not started again in the same term. One that panics is, after a pause that
    ///   grows from a second to a minute. Its future is dropped, but `job` itself is called again, so keep state that a
    ///   panic could leave inconsistent inside the future.
    /// - The job's future is dropped when the member steps down, finds that it is a second cluster, or stops, and always before the next job
    ///   starts. Tasks that the job has spawned are not cancelled, unless it owns them, as with a
    ///   [`JoinSet`](tokio::task::JoinSet).
    /// - **The jobs of two members can overlap**, because a leader that is cut off or paused learns late that it was
    ///   replaced. The job's argument is the term, which is higher for every later leader. Use it as a fencing token: send
    ///   it with each write, and have the receiver refuse a lower term than it has seen.
    /// - After a return to older copies of the data directories, and in a store that begins with a backup, the argument continues
    ///   from the microseconds since 1970.
    /// - In `quorate-server`, the restore of a backup cancels the job, and starts it again afterwards. From then on its argument
    ///   is above all tokens of the saved cluster, so store all 64 bits. Without the server, see
    ///   [`Node::resume_jobs`](crate::Node::resume_jobs).
    ///
    /// ```no_run
    /// # use quorate::{Replica, StateMachine};
    /// # use quorate::replica::Term;
    /// # use std::time::Duration;
    /// # fn example<S: StateMachine<Command = u64, Query = ()>>(replica: Replica<S>) {
    /// # async fn send_reminders(_: Term) {}
    /// tokio::spawn(replica.while_leader(|term| async move {
    ///     loop {
    ///         send_reminders(term).await;
    ///         tokio::time::sleep(Duration::from_secs(60)).await;
    ///     }
    /// }));
    /// # }
    /// ```
    pub fn while_leader<F, J>(&self, job: F) -> impl Future<Output = ()> + use<S, F, J>
    where
        F: FnMut(Term) -> J,
        J: Future<Output = ()>,
    {
        let replica = self.clone();
        async move {
            let (events, base) = (replica.leadership_events(), replica.node().job_base());
            let caught_up = || async {
                replica.check_term()?;
                replica.barrier().await
            };
            events.run_while_leader(base, caught_up, job).await;
        }
    }

    /// Waits until this member has applied every entry that was committed before the call. Fails only if the replica has
    /// stopped.
    pub(crate) async fn barrier(&self) -> Result<(), SubmitError> {
        loop {
            // The entry that opens a session follows all committed ones, and this member's own machine reports it.
            match self.open().await {
                Ok(session) => {
                    if let Ok(mut lent) = self.0.sessions.lend() {
                        lent.fill(session);
                    }
                    return Ok(());
                }
                Err(SubmitError::Stopped) => return Err(SubmitError::Stopped),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

#[cfg(test)]
mod tests;
