//! The leader's job that submits the ticks of [`Timers`]. Its decisions are those of the pure [`Ticker`].

use super::{Outcome, Replica, RequestError, SessionId, StoredReplica, Terms};
use crate::stored::Store;
use crate::timers::ticker::{Outlook, Ticker};
use crate::{StateMachine, Tick, Timers, Wire};
use quorate_process::task::Boxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause after a tick or a read has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A tick that was applied is expected to show in the state within this time.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The failures in a row after which the job logs a warning. A change of leader causes a few.
const FAILURES_LOGGED: u32 = 20;

type Condition = Box<dyn Fn(&Outlook) -> bool + Send>;

/// A replica of either kind, with the user's two functions.
trait Timed: Send + Sync {
    /// Waits until this member's timers meet `condition`.
    fn outlook(&self, condition: Condition) -> Boxed<'_, Result<Outlook, RequestError>>;

    fn new_session(&self) -> Boxed<'_, Result<SessionId, RequestError>>;

    /// Returns `false` if the session has expired.
    fn submit(
        &self,
        request: (SessionId, u64),
        tick: Tick,
    ) -> Boxed<'_, Result<bool, RequestError>>;

    fn wait_for_earlier_callers(&self) -> Boxed<'_, ()>;
}

struct Bound<R, State, K: Ord, Command> {
    replica: R,
    timers: fn(&State) -> &Timers<K>,
    command: fn(Tick) -> Command,
}

impl<S, K> Timed for Bound<Replica<S>, S, K, S::Command>
where
    S: StateMachine<Command: Wire, Query: Wire>,
    K: Ord + 'static,
{
    fn outlook(&self, condition: Condition) -> Boxed<'_, Result<Outlook, RequestError>> {
        let timers = self.timers;
        let find = move |state: &S| Some(timers(state).outlook()).filter(&condition);
        Box::pin(self.replica.wait_for(find))
    }

    fn new_session(&self) -> Boxed<'_, Result<SessionId, RequestError>> {
        Box::pin(self.replica.new_session())
    }

    fn submit(
        &self,
        request: (SessionId, u64),
        tick: Tick,
    ) -> Boxed<'_, Result<bool, RequestError>> {
        let command = (self.command)(tick);
        let outcome = self.replica.apply_in_on(Terms::Essential, request, command);
        Box::pin(async { Ok(!matches!(outcome.await?, Outcome::Expired)) })
    }

    fn wait_for_earlier_callers(&self) -> Boxed<'_, ()> {
        Box::pin(self.replica.wait_for_earlier_callers())
    }
}

impl<S: Store, K: Ord + 'static> Timed for Bound<StoredReplica<S>, S::Reader, K, S::Command> {
    fn outlook(&self, condition: Condition) -> Boxed<'_, Result<Outlook, RequestError>> {
        let timers = self.timers;
        let find = move |reader: &S::Reader| Some(timers(reader).outlook()).filter(&condition);
        Box::pin(self.replica.wait_for(find))
    }

    fn new_session(&self) -> Boxed<'_, Result<SessionId, RequestError>> {
        Box::pin(self.replica.new_session())
    }

    fn submit(
        &self,
        request: (SessionId, u64),
        tick: Tick,
    ) -> Boxed<'_, Result<bool, RequestError>> {
        let command = (self.command)(tick);
        let outcome = self.replica.apply_in_on(Terms::Essential, request, command);
        Box::pin(async { Ok(!matches!(outcome.await?, Outcome::Expired)) })
    }

    fn wait_for_earlier_callers(&self) -> Boxed<'_, ()> {
        Box::pin(self.replica.log().wait_for_earlier_callers())
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// Makes the [`Timers`] in this replica's state fire. Call it once on every member. It starts a task that submits ticks
    /// [while this member leads](Replica::while_leader), and that ends with the replica.
    ///
    /// `timers` selects the field of the state. `command` wraps a tick, which `apply` must pass to [`Timers::advance`] of that
    /// field. No tick is submitted while no timer is set.
    pub fn run_timers<K: Ord + 'static>(
        &self,
        timers: fn(&S) -> &Timers<K>,
        command: fn(Tick) -> S::Command,
    ) {
        let timed: Arc<dyn Timed> = Arc::new(Bound {
            replica: self.clone(),
            timers,
            command,
        });
        let job = self.while_leader(move |_| submit_ticks(timed.clone()));
        self.node().tasks().spawn("timers", job);
    }
}

impl<S: Store> StoredReplica<S> {
    /// See [`Replica::run_timers`]. Give each reader a clone of the store's timers, which takes constant time, and keep them on
    /// disk with [`Timers::take_changed_rows`].
    pub fn run_timers<K: Ord + 'static>(
        &self,
        timers: fn(&S::Reader) -> &Timers<K>,
        command: fn(Tick) -> S::Command,
    ) {
        let timed: Arc<dyn Timed> = Arc::new(Bound {
            replica: self.clone(),
            timers,
            command,
        });
        let job = self.while_leader(move |_| submit_ticks(timed.clone()));
        self.node().tasks().spawn("timers", job);
    }
}

/// The job of one leader. It runs until it is dropped.
async fn submit_ticks(replica: Arc<dyn Timed>) {
    let (mut ticker, began) = (Ticker::new(rand::random()), Instant::now());
    // The sessions of `apply` can all be in use, so the ticks have their own.
    let (mut session, mut failures) = (None, 0_u32);
    loop {
        let Err(error) = step(&*replica, &mut ticker, &mut session, began).await else {
            failures = 0;
            continue;
        };
        failures = failures.saturating_add(1);
        if failures == FAILURES_LOGGED {
            tracing::warn!(%error, "timers do not fire, because the leader cannot submit a tick");
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Submits a tick if one is due. Otherwise waits until one is, or until the timers change.
async fn step(
    replica: &dyn Timed,
    ticker: &mut Ticker,
    session: &mut Option<(SessionId, u64)>,
    began: Instant,
) -> Result<(), RequestError> {
    let seen = replica.outlook(Box::new(|_| true)).await?;
    ticker.observe(seen, began.elapsed());
    if let Some(tick) = ticker.tick(began.elapsed()) {
        if ticker.fires(&tick) {
            replica.wait_for_earlier_callers().await;
        }
        let (id, sequence) = match *session {
            Some(latest) => latest,
            None => (replica.new_session().await?, 0),
        };
        if !replica
            .submit(*session.insert((id, sequence + 1)), tick)
            .await?
        {
            *session = None;
            return Ok(());
        }
        let advanced = replica.outlook(Box::new(move |it| it.tick != seen.tick));
        if timeout(EFFECT_TIMEOUT, advanced).await.is_err() {
            tracing::error!(
                "a tick has had no effect; the state must pass it to `Timers::advance`"
            );
        }
        return Ok(());
    }
    let changed = replica.outlook(Box::new(move |it| *it != seen));
    let Some(due_at) = ticker.due_at() else {
        return changed.await.map(drop);
    };
    match timeout(due_at.saturating_sub(began.elapsed()), changed).await {
        Ok(changed) => changed.map(drop),
        Err(_) => Ok(()),
    }
}
