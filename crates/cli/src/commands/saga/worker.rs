//! A worker runs submitted sagas and those whose client was lost: as `quorate saga work`, or inside a member.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use quorate_coordination::saga::{Pending, RunResult, carry_out};
use quorate_coordination::{Error, Session};
use quorate_kv::{Client, ClientError};
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::steps::{Allowed, Caller};
use crate::commands::held::close;
use crate::outcome::Failure;

/// The default for the sagas that a worker runs at a time.
pub(in crate::commands) const CONCURRENCY: u16 = 16;
/// The limit of that number: each saga is a claim of the worker's lease.
pub(in crate::commands) const CONCURRENCY_MAX: u16 = 512;

/// The pause before a new session is opened.
const RECONNECT: Duration = Duration::from_millis(500);

/// Receives the name and the state of each saga that the worker has run.
type Report = fn(&str, &RunResult) -> Result<(), Failure>;

pub(in crate::commands) struct Worker {
    pub(in crate::commands) store: Client,
    pub(in crate::commands) caller: Caller,
    pub(in crate::commands) allowed: Allowed,
    pub(in crate::commands) ttl: Duration,
    pub(in crate::commands) concurrency: u16,
    pub(in crate::commands) report: Report,
}

impl Worker {
    /// Works until `stop` is ready, then closes its session, so that other workers need not wait for its lease.
    pub(in crate::commands) async fn run<T>(
        &self,
        stop: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut current = None;
        let ended = tokio::select! {
            failure = self.sessions(&mut current) => Err(failure),
            stopped = stop => Ok(stopped),
        };
        if let Some(session) = current {
            close(session, self.ttl).await;
        }
        ended
    }

    /// Works in one session after another, up to a failure that a new session cannot mend.
    async fn sessions(&self, current: &mut Option<Session>) -> Failure {
        let mut warned = false;
        loop {
            let Err(failure) = match Session::open(&self.store, self.ttl).await {
                Ok(session) => {
                    warned = false;
                    self.work_in(current.insert(session)).await
                }
                Err(error) => Err(error.into()),
            };
            match failure {
                Failure::Here(_) => return failure,
                _ if warned => tracing::debug!("sagas still wait: {failure}"),
                _ => tracing::warn!("sagas wait until the cluster answers: {failure}"),
            }
            warned = true;
            sleep(RECONNECT).await;
        }
    }

    /// Runs pending sagas until the session or the connection is lost.
    async fn work_in(&self, session: &Session) -> Result<Infallible, Failure> {
        let mut pending = Pending::watch(&self.store).await?;
        let mut tasks = JoinSet::new();
        let mut warned = false;
        let mut running = BTreeSet::new();
        loop {
            tokio::select! {
                next = pending.next(), if running.len() < self.concurrency.into() => {
                    let (name, kept) = next?;
                    if !kept.steps.iter().all(|step| self.allowed.includes(step)) {
                        if !std::mem::replace(&mut warned, true) {
                            tracing::warn!("sagas such as {name} wait for another worker: this one may not call all their participants");
                        }
                        pending.skip(&name);
                        // In a member, this thread also runs the protocols.
                        yield_now().await;
                    } else if running.insert(name.clone()) {
                        let (session, caller) = (session.clone(), self.caller.limited_to(&self.allowed));
                        tasks.spawn(async move { (carry_out(&session, &name, &caller).await, name) });
                    }
                }
                Some(ended) = tasks.join_next() => {
                    let (stands, name) = ended.map_err(|error| Failure::Cluster(error.to_string()))?;
                    running.remove(&name);
                    match stands {
                        Ok(RunResult::Taken | RunResult::Unknown) => {}
                        Ok(stands) => (self.report)(&name, &stands)?,
                        // One saga, such as one with too long a name, must not stop the others.
                        Err(error @ (Error::NoSaga(_) | Error::Client(ClientError::Invalid(_)))) => {
                            tracing::warn!("saga {name} is skipped: {error}");
                            pending.skip(&name);
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                () = session.over() => return Err(Error::SessionOver.into()),
            }
        }
    }
}
