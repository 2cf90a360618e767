//! Commands and queries that any member takes, whichever of them leads.

use crate::replica::engine::EngineHandle;
use crate::replica::outputs::Answer;
use crate::replica::relay::Relay;
use crate::replica::{Replica, RequestError, SubmitError, length};
use crate::{Index, Outcome, RoleName, SessionId, StateMachine, Wire};
use quorate_raft::Command;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// How many election timeouts a caller waits for an answer: as long as it takes to elect a leader, and another one if
/// that crashes too.
const REQUEST_ELECTION_TIMEOUTS: u32 = 5;

/// Queries that are answered from one state, and for which a majority confirms the leader once.
const QUERIES_MAX: usize = 1024;

/// How often it is looked whether this member has come as far as the leader was.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A query that waits for an answer from this member's state.
pub(crate) struct Query<S: StateMachine> {
    query: S::Query,
    answer: oneshot::Sender<Result<(S::Response, Index), SubmitError>>,
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Applies `command` once, and returns the state machine's response. Any member may be asked: a follower forwards
    /// the command to the leader.
    ///
    /// The response comes from this member's own state machine, after a majority has the command on disk. If the leader
    /// changes meanwhile, the next one is asked, and the command is still applied once. That takes up to five
    /// [election timeouts](Replica::election_timeout), unless the caller gives up before.
    ///
    /// A process that crashes forgets its pending commands. To learn a command's outcome across restarts, give it a
    /// unique id and have the state machine remember that id.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]: after [`RequestError::Unknown`] the command may or may not take effect, after any other it does
    /// not.
    pub async fn apply(&self, command: S::Command) -> Result<S::Response, RequestError> {
        let (bytes, most) = (length::<_, S>(&command), self.command_bytes_max());
        if bytes > most {
            return Err(RequestError::TooLong { bytes, most });
        }
        let mut taken = false;
        let applied = timeout(
            self.request_timeout(),
            self.apply_once(command, bytes, &mut taken),
        )
        .await;
        let late = match taken {
            true => SubmitError::Unknown,
            false => SubmitError::NotLeader { leader: None },
        };
        applied
            .unwrap_or(Err(late))
            .map_err(|error| self.explain(error))
    }

    /// The error in words for callers of any member, who need not know of leaders.
    pub(super) fn explain(&self, error: SubmitError) -> RequestError {
        match error {
            SubmitError::NotLeader { leader: None } => self.what_is_missing().into(),
            SubmitError::NotLeader {
                leader: Some(leader),
            } => RequestError::Upgrading { leader },
            SubmitError::Busy => RequestError::Busy,
            SubmitError::Unknown => {
                let has_leader = self.status().leader.is_some();
                RequestError::Unknown((!has_leader).then(|| self.why_no_leader()))
            }
            SubmitError::Stopped => RequestError::Stopped,
        }
    }

    async fn apply_once(
        &self,
        command: S::Command,
        bytes: usize,
        taken: &mut bool,
    ) -> Result<S::Response, SubmitError> {
        let mut lent = self.0.sessions.lend()?;
        loop {
            let Some((session, sequence)) = lent.next() else {
                lent.fill(self.open().await?);
                continue;
            };
            let write = Command::Write {
                session,
                sequence,
                command: command.clone(),
            };
            match self.0.relay.settle(&write, bytes, taken).await? {
                Answer::Written(Outcome::Applied(response) | Outcome::Repeated(response)) => {
                    return Ok(response);
                }
                // Others have opened many sessions since this one was used.
                Answer::Written(Outcome::Expired) if !*taken => lent.expired(),
                _ => return Err(SubmitError::Unknown),
            }
        }
    }

    /// Opens a session at whichever member leads. One that is opened in vain expires.
    pub(super) async fn open(&self) -> Result<SessionId, SubmitError> {
        let nonce = self.0.relay.number();
        let open = Command::Open { nonce };
        match self.0.relay.settle(&open, 0, &mut false).await? {
            Answer::Opened(session) => Ok(session),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Answers `query` from this member's own state, which reflects every command that was answered before this call,
    /// on whichever member. Any member may be asked: a follower asks the leader up to which index it must have applied
    /// the log.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. A query changes nothing, so it may always be tried again.
    pub async fn query(&self, query: S::Query) -> Result<S::Response, RequestError> {
        let answered = self.read_here(query).await;
        let (response, _) = answered.map_err(|error| self.explain(error))?;
        Ok(response)
    }

    /// [`Replica::query`] with the index of the last entry that the answer reflects, as [`Replica::read_at`] has it, for a service
    /// whose clients find the leader themselves.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. [`SubmitError::NotLeader`] names a leader if that leader runs release 0.1 and must be asked
    /// directly.
    pub async fn read_here(&self, query: S::Query) -> Result<(S::Response, Index), SubmitError> {
        if self.status().role == RoleName::Leader {
            match timeout(self.request_timeout(), self.read_at(query.clone())).await {
                Ok(Err(SubmitError::NotLeader { .. } | SubmitError::Unknown)) => {}
                Ok(answered) => return answered,
                Err(_) => return Err(SubmitError::NotLeader { leader: None }),
            }
        }
        let (answer, answered) = oneshot::channel();
        let asked = self.0.queries.try_send(Query { query, answer });
        asked.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => SubmitError::Busy,
            mpsc::error::TrySendError::Closed(_) => SubmitError::Stopped,
        })?;
        match timeout(self.request_timeout(), answered).await {
            Ok(answered) => answered.unwrap_or(Err(SubmitError::Stopped)),
            Err(_) => Err(SubmitError::NotLeader { leader: None }),
        }
    }

    /// Like [`Replica::state`], with a state that reflects every command that was answered before this call, on
    /// whichever member. This writes one entry to the log.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. The call may always be repeated.
    pub async fn latest_state(&self) -> Result<(S, Index), RequestError> {
        let latest = async {
            // The entry that opens a session follows all committed ones, and needs no value of the application's types.
            let SessionId(opened) = self.open().await?;
            while self.last_applied().await? < Index(opened) {
                sleep(LOOK_EVERY).await;
            }
            self.state().await
        };
        let latest = timeout(self.request_timeout(), latest).await;
        let latest = latest.unwrap_or(Err(SubmitError::NotLeader { leader: None }));
        latest.map_err(|error| self.explain(error))
    }

    pub(super) fn request_timeout(&self) -> Duration {
        self.election_timeout() * REQUEST_ELECTION_TIMEOUTS
    }
}

/// Answers queries from this member's state until the replica has stopped. Those that come while the leader is asked are
/// answered together, so what they cost the leader does not grow with their number.
pub(crate) async fn answer_queries<S>(
    relay: Relay<S>,
    engine: EngineHandle<S>,
    mut queries: mpsc::Receiver<Query<S>>,
) where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    let mut batch = Vec::new();
    while queries.recv_many(&mut batch, QUERIES_MAX).await > 0 {
        batch.retain(|waits: &Query<S>| !waits.answer.is_closed());
        let Some(first) = batch.first() else {
            continue;
        };
        let answered = answer(&relay, &engine, first.query.clone(), &mut batch).await;
        if let Err(error) = answered {
            for waits in batch.drain(..) {
                // An error means that the caller has gone.
                let _ = waits.answer.send(Err(error));
            }
            if error == SubmitError::Stopped {
                return;
            }
        }
    }
}

/// Answers all queries in `batch` from a state that reflects what any read reflects that begins now: `any` will do.
async fn answer<S>(
    relay: &Relay<S>,
    engine: &EngineHandle<S>,
    any: S::Query,
    batch: &mut Vec<Query<S>>,
) -> Result<(), SubmitError>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    let id = relay.number();
    let read = Command::Read { id, query: any };
    let reflected = match relay.settle(&read, 0, &mut false).await? {
        Answer::Read(_, applied) | Answer::Confirmed(applied) => applied,
        Answer::Opened(_) | Answer::Written(_) | Answer::Changed => {
            return Err(SubmitError::Unknown);
        }
    };
    loop {
        let waiting = std::mem::take(batch);
        let looked = engine.look(move |machine| {
            if machine.commit < reflected {
                return waiting;
            }
            for waits in waiting {
                let response = machine.replicated.state.query(&waits.query);
                // An error means that the caller has gone.
                let _ = waits.answer.send(Ok((response, machine.commit)));
            }
            Vec::new()
        });
        *batch = looked.await.map_err(|_| SubmitError::Stopped)?;
        batch.retain(|waits| !waits.answer.is_closed());
        if batch.is_empty() {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}
