//! The memory of all queries of a process, and its division.
//!
//! | part | for | holders |
//! |---|---|---|
//! | 1/2 | the large query | one |
//! | 1/6 | the other queries | [`Limits::concurrent`](crate::Limits::concurrent), with 1/48 each |
//! | 1/9 | the shares that a node evaluates for its cluster | several small ones, and one large one |
//! | 1/9 | a large trace that a scan examines | one |
//! | 1/9 | responses that their clients have not read yet | any number |
//!
//! A query starts small. When it outgrows its part, it waits until it can be the large query, and starts again. What exceeds
//! that part too is left out with a warning. An answer therefore depends on the query and the data, but not on the load.
//!
//! The parts are taken in the order of the table, and a share never waits for another node, so there is no deadlock.
//!
//! Of the whole budget, the large query may use 1/8 for series, listed spans or tags, and 1/12 for the spans behind one
//! response or for an uploaded file. In a cluster the nodes share the first of these, and each uses at most 1/36. A query
//! is refused if it waits for more than half of its time limit, or for 5 seconds if it asks for a trace or a file. While
//! the last part of the table is full, further responses above 64 KiB are refused.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The memory of an answer while it is made, in multiples of the bytes of its spans.
pub(crate) const ANSWER_FACTOR: usize = 6;

/// The memory of a query, in multiples of its nodes' results: these are received, decoded, merged and converted.
const RESULT_FACTOR: usize = 4;

/// The maximum size of a trace that a scan reads whole, however much memory there is.
const TRACE_BYTES_MAX: usize = 64 << 20;

/// A smaller response fits into the buffer of its socket, and is not counted.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// For sources that have no budget of their own. It allows the default of [`Limits::answer_bytes`](crate::Limits).
pub(crate) static DEFAULT: LazyLock<QueryMemory> = LazyLock::new(|| QueryMemory::new(3 << 30));

/// The memory budget of queries. Clones share it.
#[doc(hidden)]
#[derive(Clone)]
pub struct QueryMemory(Arc<Parts>);

struct Parts {
    bytes: usize,
    /// The thread that runs the large query.
    large_query: Mutex<Option<ThreadId>>,
    large_query_ended: Condvar,
    large_share: Mutex<()>,
    large_trace: Mutex<()>,
    unsent_bytes: AtomicUsize,
    large_queries: AtomicU64,
    refused_queries: AtomicU64,
}

/// The memory that a node may use for the result of a request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Allowance {
    pub(crate) result_bytes: usize,
    /// Whether the request is repeated with more memory if this is not enough.
    pub(crate) is_trial: bool,
}

impl QueryMemory {
    /// A budget of `bytes` for all queries together.
    pub fn new(bytes: usize) -> Self {
        QueryMemory(Arc::new(Parts {
            bytes,
            large_query: Mutex::new(None),
            large_query_ended: Condvar::new(),
            large_share: Mutex::new(()),
            large_trace: Mutex::new(()),
            unsent_bytes: AtomicUsize::new(0),
            large_queries: AtomicU64::new(0),
            refused_queries: AtomicU64::new(0),
        }))
    }

    /// The most bytes of spans from which an answer can be made.
    pub fn answer_bytes(&self) -> usize {
        self.large_bytes() / ANSWER_FACTOR
    }

    /// The number of queries that have run as the large query.
    pub fn large_queries(&self) -> u64 {
        self.0.large_queries.load(Ordering::Relaxed)
    }

    /// The number of queries and shares that were refused for lack of memory.
    pub fn refused_queries(&self) -> u64 {
        self.0.refused_queries.load(Ordering::Relaxed)
    }

    pub(crate) fn large_bytes(&self) -> usize {
        self.0.bytes / 2
    }

    pub(crate) fn small_bytes(&self) -> usize {
        self.0.bytes / 48
    }

    /// A trace takes about twice its bytes while it is examined.
    pub(crate) fn trace_bytes(&self) -> usize {
        (self.0.bytes / 18).min(TRACE_BYTES_MAX)
    }

    pub(crate) fn allowance(&self, is_trial: bool) -> Allowance {
        let bytes = match is_trial {
            true => self.small_bytes(),
            false => self.large_bytes(),
        };
        Allowance {
            result_bytes: bytes / RESULT_FACTOR,
            is_trial,
        }
    }

    /// Lowers an allowance to what this node has for a share, whose result is in memory twice while it is encoded.
    pub(crate) fn for_share(&self, asked: Allowance) -> Allowance {
        let bytes = self.0.bytes / if asked.is_trial { 288 } else { 36 };
        Allowance {
            result_bytes: asked.result_bytes.min(bytes),
            ..asked
        }
    }

    /// Makes the query of this thread the large one, until the result of [`QueryMemory::running`] is dropped.
    pub(crate) fn enlarge(&self, wait: Duration) -> Result<(), Error> {
        let (own, mut holder) = (thread::current().id(), self.0.large_query.lock());
        let is_taken = |holder: &mut Option<ThreadId>| holder.is_some_and(|holder| holder != own);
        let ended = &self.0.large_query_ended;
        ended.wait_while_for(&mut holder, is_taken, wait);
        if is_taken(&mut holder) {
            return Err(self.refuse());
        }
        if holder.replace(own).is_none() {
            self.0.large_queries.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// As [`QueryMemory::enlarge`], unless a small query may use `bytes`.
    pub(crate) fn claim(&self, bytes: usize, wait: Duration) -> Result<(), Error> {
        match bytes > self.small_bytes() {
            true => self.enlarge(wait),
            false => Ok(()),
        }
    }

    /// Marks the duration of a query on this thread.
    pub(crate) fn running(&self) -> Running<'_> {
        Running(&self.0)
    }

    pub(crate) fn large_share(&self, wait: Duration) -> Result<MutexGuard<'_, ()>, Error> {
        let turn = self.0.large_share.try_lock_for(wait);
        turn.ok_or_else(|| self.refuse())
    }

    /// Runs `examine` when there is memory for a trace of `bytes`. Returns `None` if that is not before the deadline.
    pub(crate) fn with_trace<T>(
        &self,
        bytes: usize,
        deadline: Option<Instant>,
        examine: impl FnOnce() -> T,
    ) -> Option<T> {
        let _turn = match deadline {
            _ if bytes <= self.small_bytes() / RESULT_FACTOR => None,
            Some(deadline) => Some(self.0.large_trace.try_lock_until(deadline)?),
            None => Some(self.0.large_trace.lock()),
        };
        Some(examine())
    }

    /// Counts a response until its last byte is sent. The last one that is admitted may exceed the limit.
    pub(crate) fn hold(&self, response: Bytes) -> Result<Bytes, Error> {
        if response.len() < RESPONSE_BYTES_MIN {
            return Ok(response);
        }
        let before = (self.0.unsent_bytes).fetch_add(response.len(), Ordering::Relaxed);
        let unsent = Unsent(response, self.clone());
        match before <= self.0.bytes / 9 {
            true => Ok(Bytes::from_owner(unsent)),
            false => Err(self.refuse()),
        }
    }

    fn refuse(&self) -> Error {
        self.0.refused_queries.fetch_add(1, Ordering::Relaxed);
        Error::NoMemory
    }
}

pub(crate) struct Running<'a>(&'a Parts);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let own = thread::current().id();
        let mut holder = self.0.large_query.lock();
        if holder.take_if(|holder| *holder == own).is_some() {
            self.0.large_query_ended.notify_one();
        }
    }
}

struct Unsent(Bytes, QueryMemory);

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let QueryMemory(parts) = &self.1;
        (parts.unsent_bytes).fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_query_is_large_and_small_ones_do_not_wait_for_it() {
        let memory = QueryMemory::new(48 << 20);
        let other = |bytes| {
            let query = || {
                let _running = memory.running();
                memory.claim(bytes, Duration::ZERO).is_ok()
            };
            thread::scope(|scope| scope.spawn(query).join().unwrap())
        };
        let running = memory.running();
        memory.enlarge(Duration::ZERO).unwrap();
        memory.enlarge(Duration::ZERO).unwrap();
        assert!(other(1 << 20));
        assert!(!other(2 << 20));
        drop(running);
        assert!(other(2 << 20));
        assert_eq!((memory.large_queries(), memory.refused_queries()), (2, 1));
    }

    #[test]
    fn unread_responses_count_until_their_last_part_is_dropped() {
        let memory = QueryMemory::new(9 << 20);
        let response = |bytes| memory.hold(vec![0; bytes].into());
        let rest = response(2 << 20).unwrap().slice(1 << 20..);
        assert!(response(1 << 20).is_err());
        assert!(response(1_000).is_ok());
        drop(rest);
        assert!(response(1 << 20).is_ok());
    }
}
