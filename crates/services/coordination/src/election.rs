//! Observing a leader election. A candidate is elected by [holding](crate::Session::hold) the name exclusively.

use crate::Error;
use crate::session::passes;
use bytes::Bytes;
use quorate_kv::client::Client;
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::await_response::Kind;
use quorate_kv::proto::{Holder, Seen};
use std::time::Duration;
use tokio::time::sleep;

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
    /// If no member can be reached in time. This may be called again.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            let seen = Seen {
                name: self.name.clone(),
                now: self.seen.is_none(),
                holders: self.seen.clone().unwrap_or_default(),
            };
            match self.store.wait(Subject::Holding(seen)).await {
                Ok(Kind::Holding(holding)) if self.seen.as_ref() != Some(&holding.holders) => {
                    let leader = holding.holders.first().map(|holder| Leader {
                        value: holder.value.clone(),
                        epoch: holder.token,
                    });
                    self.seen = Some(holding.holders);
                    return Ok(leader);
                }
                Ok(_) => {}
                Err(error) if passes(&error) && self.seen.is_some() => {
                    sleep(Duration::from_millis(50)).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
