//! Observing a leader election. A candidate is elected by [holding](crate::Session::hold) the name exclusively.

use crate::Error;
use bytes::Bytes;
use quorate_kv::client::{Client, ClientError};
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::await_response::Kind;
use quorate_kv::proto::{Holder, Seen};
use std::time::Duration;
use tokio::time::timeout;

/// The time without an answer after which the observer checks that the cluster still works.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The value that the leader has published, such as its name or address.
    pub value: Bytes,
    /// The fencing token of the leader's [`Hold`](crate::Hold), greater than that of every earlier leader.
    pub epoch: u64,
}

/// An observer of an election's leader. No session is needed.
pub struct Observer {
    store: Client,
    name: Bytes,
    /// `None` before the first answer.
    seen: Option<Vec<Holder>>,
}

impl Observer {
    /// An observer of the election `name`.
    pub fn new(store: &Client, name: impl Into<Bytes>) -> Self {
        Observer {
            store: store.clone(),
            name: name.into(),
            seen: None,
        }
    }

    /// The current leader; `None` while there is none. Calls after the first wait until the leader or its value
    /// changes. Changes in quick succession may be reported as one.
    ///
    /// # Errors
    ///
    /// If no majority of the members can be reached in time, so the leader is unknown. This may be called again, and
    /// then returns the current leader without waiting for a change.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            let change = match self.seen {
                Some(_) => timeout(SILENCE_MAX, self.ask(false)).await.ok(),
                None => None,
            };
            // A wait for a change also fails in a working cluster if the client's timeout is shorter than the wait.
            let answer = match change {
                Some(Ok(answer)) => Ok(answer),
                _ => self.ask(true).await,
            };
            if let Kind::Holding(holding) = answer.inspect_err(|_| self.seen = None)?
                && self.seen.as_ref() != Some(&holding.holders)
            {
                let leader = holding.holders.first().map(|holder| Leader {
                    value: holder.value.clone(),
                    epoch: holder.token,
                });
                self.seen = Some(holding.holders);
                return Ok(leader);
            }
        }
    }

    /// Asks for the holders: `now`, or once they differ from those that were seen.
    async fn ask(&self, now: bool) -> Result<Kind, ClientError> {
        let seen = Seen {
            name: self.name.clone(),
            now,
            holders: self.seen.clone().unwrap_or_default(),
        };
        self.store.wait(Subject::Holding(seen)).await
    }
}
