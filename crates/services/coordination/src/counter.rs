//! A counter that many clients change atomically.

use crate::Error;
use crate::waiting::warn_if_long;
use bytes::Bytes;
use quorate::spans::back_off;
use quorate_claims::counter::{Addition, Reading, Swap};
use quorate_kv::{Client, ClientError, Expected};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// The longest backoff after a conflict with another client.
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// A linearizable 64-bit counter: a key of the store with a decimal value. A missing key counts as 0.
///
/// An addition is a compare-and-swap, so one counter takes at most one addition per commit. For many unique numbers, add a block of
/// them at once. Under contention some addition always succeeds, but they are not served in order.
/// A counter on [`Hold::store`](crate::Hold::store) is fenced by that lock.
#[derive(Clone)]
pub struct Counter {
    store: Client,
    key: Bytes,
}

impl Counter {
    /// The counter at `key`.
    pub fn new(store: &Client, key: impl Into<Bytes>) -> Self {
        let (store, key) = (store.clone(), key.into());
        Counter { store, key }
    }

    /// The current value.
    ///
    /// # Errors
    ///
    /// If no leader can be reached, or the key does not hold a number.
    pub async fn get(&self) -> Result<i64, Error> {
        Ok(self.read().await?.value)
    }

    /// Adds `amount` exactly once, also across a change of leader, and returns the new value.
    ///
    /// # Errors
    ///
    /// As [`Counter::get`], and on overflow. After [`ClientError::Unknown`] the amount may have
    /// been added.
    pub async fn add(&self, amount: i64) -> Result<i64, Error> {
        let warning =
            "the addition is still being retried: the counter is contended or the cluster is slow";
        warn_if_long(self.add_with_retries(amount), warning).await
    }

    async fn add_with_retries(&self, amount: i64) -> Result<i64, Error> {
        let mut backoff = Duration::from_millis(2);
        let mut addition = Addition::Read;
        let mut tried = Vec::new();
        loop {
            addition = match addition {
                Addition::Read => Addition::after_read(amount, self.read().await?),
                Addition::Swap { revision, sum } => {
                    let expected = revision.map_or(Expected::Absent, Expected::Revision);
                    let swap =
                        self.store
                            .compare_and_swap(self.key.clone(), expected, sum.to_string());
                    addition.after_swap(match swap.await {
                        Ok(swapped) if swapped.revision.is_some() => Swap::Applied,
                        Ok(_) => {
                            let jitter_percent = (RandomState::new().hash_one(()) % 100) as u32;
                            back_off(backoff * jitter_percent / 100).await;
                            backoff = BACKOFF_MAX.min(backoff * 2);
                            Swap::Conflict
                        }
                        Err(ClientError::Unknown { tried: members }) => {
                            tried = members;
                            Swap::Unknown
                        }
                        Err(error) => return Err(error.into()),
                    })
                }
                Addition::Done(sum) => return Ok(sum),
                Addition::Overflow => return Err(Error::Overflow),
                Addition::Unknown => return Err(ClientError::Unknown { tried }.into()),
            };
        }
    }

    async fn read(&self) -> Result<Reading, Error> {
        let Some(item) = self.store.get(self.key.clone()).await? else {
            return Ok(Reading::default());
        };
        let value = str::from_utf8(&item.value)
            .ok()
            .and_then(|text| text.parse().ok());
        Ok(Reading {
            value: value.ok_or_else(|| {
                Error::NotANumber(String::from_utf8_lossy(&item.key).into_owned())
            })?,
            revision: Some(item.revision),
        })
    }
}
