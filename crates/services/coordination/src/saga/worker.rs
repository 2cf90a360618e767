//! A worker runs submitted sagas and those whose client was lost: as `quorate saga work`, or inside a member.

use quorate_process::task::SpawnBoxed;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_kv::client::is_denied;
use quorate_kv::{Client, ClientError};
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::execution::Start;
use super::slots::{SAGAS_MAX, Slots};
use super::steps::{Allowed, participant_of};
use super::{Caller, Pending, RunResult, carry_out_in};
use crate::{Error, Session};

/// The time for closing the session. Without an answer by then, the session is left to expire.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a new session is opened.
const RECONNECT: Duration = Duration::from_millis(500);

/// The time after which a worker that was denied counts as working again. It may have the right to read sagas but not to
/// run them, which shows only when it tries.
const PROBATION: Duration = Duration::from_secs(2);

/// Runs the sagas whose participants its [`Caller`] may call.
pub struct Worker {
    store: Client,
    caller: Caller,
    ttl: Duration,
    concurrency: u16,
    reconnect: Option<Box<Connect>>,
    report_stall: Box<ReportStall>,
}

type Connect = dyn Fn() -> Result<Client, ClientError> + Send + Sync;
type ReportStall = dyn Fn(Option<&Error>) + Send + Sync;

/// Why work in a session has ended.
enum Ended<E> {
    Report(E),
    Cluster(Error),
    Panic(JoinError),
}

impl<E> From<Error> for Ended<E> {
    fn from(error: Error) -> Self {
        Ended::Cluster(error)
    }
}

impl Worker {
    /// The default for the sagas that a worker runs at a time.
    pub const CONCURRENCY: u16 = 16;
    /// The limit of that number: each saga is a claim of the worker's lease.
    pub const CONCURRENCY_MAX: u16 = 512;

    /// A worker that runs up to `concurrency` sagas at a time. Another worker takes them over `ttl` after this one is lost.
    /// Sagas that wait to retry a step are not counted. If `caller` may call several participants, then one origin or
    /// program gets at most three quarters of `concurrency`.
    pub fn new(store: Client, caller: Caller, ttl: Duration, concurrency: u16) -> Self {
        Worker {
            store,
            caller: caller.with_own_programs(),
            ttl,
            concurrency,
            reconnect: None,
            report_stall: Box::new(|_| {}),
        }
    }

    /// Replaces the client by the result of `connect` after access was denied. An open connection keeps the certificate
    /// that it began with, so only a new one presents a renewed certificate.
    #[doc(hidden)]
    #[must_use]
    pub fn reconnecting_by(
        self,
        connect: impl Fn() -> Result<Client, ClientError> + Send + Sync + 'static,
    ) -> Self {
        let reconnect = Some(Box::new(connect) as Box<Connect>);
        Worker { reconnect, ..self }
    }

    /// Calls `report` with the error when the worker is denied or cannot open a session, and with `None` when it works.
    #[doc(hidden)]
    #[must_use]
    pub fn reporting_stalls(self, report: impl Fn(Option<&Error>) + Send + Sync + 'static) -> Self {
        let report_stall = Box::new(report);
        Worker {
            report_stall,
            ..self
        }
    }

    /// Works until `stop` is ready, then closes its session, so that other workers need not wait for its lease. Waits
    /// while the cluster is unavailable. `report` gets the name and the result of each saga that the worker has run.
    ///
    /// # Errors
    ///
    /// The error of `report`, or a request that the cluster refuses as invalid.
    pub async fn run<T, E: From<Error>>(
        &self,
        report: impl Fn(&str, &RunResult) -> Result<(), E>,
        stop: impl Future<Output = T>,
    ) -> Result<T, E> {
        let mut current = None;
        let ended = tokio::select! {
            error = self.sessions(&mut current, &report) => Err(error),
            stopped = stop => Ok(stopped),
        };
        self.caller.programs_ended().await;
        if let Some(session) = current
            && timeout(CLOSE_TIMEOUT, session.close()).await.is_err()
        {
            let ttl = self.ttl;
            tracing::warn!(
                "the cluster does not answer: the session is left to expire after {ttl:?}"
            );
        }
        ended
    }

    /// Works in one session after another, until an error that a new session cannot fix.
    async fn sessions<E: From<Error>>(
        &self,
        current: &mut Option<Session>,
        report: &impl Fn(&str, &RunResult) -> Result<(), E>,
    ) -> E {
        let mut store = self.store.clone();
        let (mut warned, mut was_denied) = (false, false);
        loop {
            let Err(ended) = match Session::open(&store, self.ttl).await {
                Ok(session) => {
                    let recovered = async {
                        if was_denied {
                            sleep(PROBATION).await;
                        }
                        warned = false;
                        (self.report_stall)(None);
                        std::future::pending().await
                    };
                    tokio::select! {
                        ended = self.work_in(&store, current.insert(session), report) => ended,
                        never = recovered => never,
                    }
                }
                Err(error) => {
                    (self.report_stall)(Some(&error));
                    Err(error.into())
                }
            };
            was_denied = matches!(&ended, Ended::Cluster(Error::Client(error)) if is_denied(error));
            match ended {
                Ended::Report(error) => return error,
                Ended::Cluster(
                    error @ Error::Client(ClientError::Endpoint { .. } | ClientError::Invalid(_)),
                ) => return error.into(),
                Ended::Cluster(error) if was_denied => {
                    if !warned {
                        tracing::warn!(
                            "sagas wait until this worker is allowed to run them: {error}"
                        );
                    }
                    (self.report_stall)(Some(&error));
                    let connected = self.reconnect.as_ref().and_then(|connect| connect().ok());
                    store = connected.unwrap_or(store);
                }
                Ended::Cluster(error) if warned => tracing::debug!("sagas still wait: {error}"),
                Ended::Cluster(error) => {
                    tracing::warn!("sagas wait until the cluster answers: {error}")
                }
                Ended::Panic(error) => tracing::error!("the task of a saga has failed: {error}"),
            }
            warned = true;
            // Replacing the session releases its locks.
            self.caller.programs_ended().await;
            sleep(RECONNECT).await;
        }
    }

    /// Runs pending sagas until the session or the connection is lost.
    async fn work_in<E>(
        &self,
        store: &Client,
        session: &Session,
        report: &impl Fn(&str, &RunResult) -> Result<(), E>,
    ) -> Result<Infallible, Ended<E>> {
        let has_one_participant =
            matches!(&self.caller.allowed, Allowed::Origins(all) if all.len() == 1);
        let slots = Slots::new(self.concurrency.into(), has_one_participant, participant_of);
        let mut pending = Pending::watch_for(store, Some(Arc::clone(&slots))).await?;
        let mut tasks = JoinSet::new();
        let mut warned = false;
        let mut running = BTreeSet::new();
        let mut was_full = false;
        loop {
            // A saga that has ended has no slot any more, but may still have its claim.
            let is_full = running.len() >= SAGAS_MAX;
            if is_full && !std::mem::replace(&mut was_full, true) {
                tracing::warn!(
                    "this worker has its limit of {SAGAS_MAX} unfinished sagas: others wait until one ends"
                );
            }
            tokio::select! {
                next = pending.next_seen(), if !is_full => {
                    let (name, kept, seen) = next?;
                    if !kept.steps.iter().all(|step| self.caller.allowed.includes(step)) {
                        if !std::mem::replace(&mut warned, true) {
                            tracing::warn!("sagas such as {name} wait for another worker: this one may not call all their participants. Programs need `quorate saga work --run-programs`");
                        }
                        pending.skip(&name);
                        // In a member, this thread also runs the protocols.
                        yield_now().await;
                    } else if !running.contains(&name) && let Some(slot) = slots.admit(&kept) {
                        running.insert(name.clone());
                        let (session, caller) = (session.clone(), self.caller.clone());
                        tasks.spawn_boxed(async move { (carry_out_in(slot, Start::Offered(seen), &session, &name, &caller).await, name) });
                    }
                }
                Some(ended) = tasks.join_next() => {
                    let (result, name) = ended.map_err(Ended::Panic)?;
                    running.remove(&name);
                    match result {
                        Ok(RunResult::Taken | RunResult::Unknown) => {}
                        Ok(result) => report(&name, &result).map_err(Ended::Report)?,
                        // One saga, such as one with too long a name, must not stop the others.
                        Err(error @ (Error::NoSaga(_) | Error::Client(ClientError::Invalid(_)))) => {
                            tracing::warn!("saga {name} is skipped: {error}");
                            pending.skip(&name);
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                () = session.over() => return Err(session.why_over().into()),
            }
        }
    }
}
