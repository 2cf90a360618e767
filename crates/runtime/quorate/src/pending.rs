//! Requests that wait for the outputs that answer them.
//!
//! A service hands a request to a machine and learns from an output, some time later and on the driver's task, the
//! result. [`Pending`] is what the two share: a map with limits, in which a request is counted until it is answered,
//! whether or not its caller still waits for it. The machine holds it just as long.

use parking_lot::Mutex;
use std::collections::hash_map::{Entry, HashMap};
use std::hash::Hash;
use tokio::sync::{Notify, oneshot};

/// Pending requests, each identified by an `R` and answered by an `A`.
#[derive(Debug)]
pub struct Pending<R, A> {
    limit: usize,
    limit_bytes: usize,
    waiting: Mutex<Waiting<R, A>>,
    /// Notified when nothing waits any more.
    finished: Notify,
}

#[derive(Debug)]
struct Waiting<R, A> {
    requests: HashMap<R, (oneshot::Sender<A>, usize), ahash::RandomState>,
    bytes: usize,
    stopped: bool,
    /// See [`Pending::set_congested`].
    is_congested: bool,
    /// See [`Pending::set_paused`].
    is_paused: bool,
}

/// A request that was registered as pending.
#[derive(Debug)]
pub struct Entered<A> {
    /// The receiver of the answer. An error means that no answer will come: the group has stopped, the request was
    /// [abandoned](Pending::abandon), or the same request was made again.
    pub answer: oneshot::Receiver<A>,
    /// Whether the request is new and must be submitted to the machine; false if it was already pending.
    pub new: bool,
}

/// Why a request was rejected. It had no effect and will have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The limit on pending requests, or on their bytes, is reached.
    #[error("too many pending requests")]
    Busy,
    /// The group has stopped.
    #[error("the group has stopped")]
    Stopped,
}

impl<R: Eq + Hash, A> Pending<R, A> {
    /// Room for `limit` requests, and for `limit_bytes` of their contents.
    pub fn new(limit: usize, limit_bytes: usize) -> Self {
        Pending {
            limit,
            limit_bytes,
            waiting: Mutex::new(Waiting {
                requests: HashMap::default(),
                bytes: 0,
                stopped: false,
                is_congested: false,
                is_paused: false,
            }),
            finished: Notify::new(),
        }
    }

    /// Registers a request of `bytes` as pending.
    ///
    /// If a request is entered twice, the later caller gets the answer: the earlier one has most likely given up.
    ///
    /// # Errors
    ///
    /// See [`Rejected`].
    pub fn enter(&self, request: R, bytes: usize) -> Result<Entered<A>, Rejected> {
        let (sender, answer) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if waiting.stopped {
            return Err(Rejected::Stopped);
        }
        if waiting.is_paused {
            return Err(Rejected::Busy);
        }
        // One beyond the limit still has to get through when it is alone.
        let too_long = waiting.bytes > 0 && waiting.bytes.saturating_add(bytes) > self.limit_bytes;
        let is_full =
            too_long || (waiting.is_congested && bytes > 0) || waiting.requests.len() >= self.limit;
        match waiting.requests.entry(request) {
            Entry::Occupied(mut earlier) => {
                earlier.get_mut().0 = sender;
                Ok(Entered { answer, new: false })
            }
            Entry::Vacant(_) if is_full => Err(Rejected::Busy),
            Entry::Vacant(place) => {
                place.insert((sender, bytes));
                waiting.bytes = waiting.bytes.saturating_add(bytes);
                Ok(Entered { answer, new: true })
            }
        }
    }

    /// While `is_congested`, rejects new requests that have contents as busy.
    pub(crate) fn set_congested(&self, is_congested: bool) {
        self.waiting.lock().is_congested = is_congested;
    }

    /// While `is_paused`, rejects all requests as busy.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.waiting.lock().is_paused = is_paused;
    }

    /// Answers a request, if it is pending. Its caller may have stopped waiting, which does not undo the request.
    pub fn answer(&self, request: &R, answer: A) {
        if let Some(sender) = self.take(request) {
            let _ = sender.send(answer);
        }
    }

    /// Removes a request that will not be answered because it was not submitted to the machine.
    pub fn forget(&self, request: &R) {
        self.take(request);
    }

    /// Removes a request, and returns the way to its caller.
    pub(crate) fn take(&self, request: &R) -> Option<oneshot::Sender<A>> {
        let mut waiting = self.waiting.lock();
        let sender = waiting.take(request);
        if waiting.stopped && waiting.requests.is_empty() {
            self.finished.notify_one();
        }
        sender
    }

    /// Drops all pending requests, because their outcome can no longer be determined.
    pub fn abandon(&self) {
        let mut waiting = self.waiting.lock();
        waiting.bytes = 0;
        // Their receivers learn of it when the senders are dropped.
        waiting.requests.clear();
        self.finished.notify_one();
    }

    /// Rejects new requests, and returns once all pending ones are answered or abandoned.
    pub async fn finish(&self) {
        self.waiting.lock().stopped = true;
        while !self.is_empty() {
            self.finished.notified().await;
        }
    }

    /// [Abandons](Pending::abandon) all pending requests and rejects new ones.
    pub fn stop(&self) {
        self.waiting.lock().stopped = true;
        self.abandon();
    }

    /// The number of pending requests.
    pub fn len(&self) -> usize {
        self.waiting.lock().requests.len()
    }

    /// Whether no request is pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<R: Eq + Hash, A> Waiting<R, A> {
    fn take(&mut self, request: &R) -> Option<oneshot::Sender<A>> {
        let (sender, bytes) = self.requests.remove(request)?;
        self.bytes = self.bytes.saturating_sub(bytes);
        Some(sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oneshot::error::TryRecvError;

    fn enter(pending: &Pending<u8, char>, request: u8, bytes: usize) -> oneshot::Receiver<char> {
        let entered = pending.enter(request, bytes).unwrap();
        assert!(entered.new);
        entered.answer
    }

    #[test]
    fn a_request_counts_until_it_is_answered() {
        let pending = Pending::new(2, 100);
        let mut first = enter(&pending, 1, 60);
        assert_eq!(pending.enter(2, 60).unwrap_err(), Rejected::Busy);
        drop(enter(&pending, 2, 40));
        assert_eq!(pending.enter(3, 0).unwrap_err(), Rejected::Busy);
        pending.answer(&1, 'a');
        assert_eq!(first.try_recv(), Ok('a'));
        pending.forget(&2);
        assert!(pending.is_empty());
        // Longer than may wait, and alone.
        enter(&pending, 3, 1_000);
    }

    #[test]
    fn the_later_of_two_that_ask_the_same_is_answered() {
        let pending = Pending::new(1, 0);
        let mut first = enter(&pending, 1, 0);
        let mut again = pending.enter(1, 0).unwrap();
        assert!(!again.new);
        pending.answer(&1, 'a');
        assert_eq!(first.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(again.answer.try_recv(), Ok('a'));
    }

    #[test]
    fn what_is_abandoned_learns_of_it_and_what_comes_after_the_end_is_rejected() {
        let pending = Pending::new(8, 100);
        let mut first = enter(&pending, 1, 100);
        pending.abandon();
        assert_eq!(first.try_recv(), Err(TryRecvError::Closed));
        let mut again = enter(&pending, 1, 100);
        pending.stop();
        assert_eq!(again.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(pending.enter(1, 0).unwrap_err(), Rejected::Stopped);
    }

    #[tokio::test]
    async fn what_waits_at_the_end_is_still_answered() {
        let pending = Pending::new(8, 100);
        let mut first = enter(&pending, 1, 0);
        let mut second = enter(&pending, 2, 0);
        let answers = async {
            tokio::task::yield_now().await;
            assert_eq!(pending.enter(3, 0).unwrap_err(), Rejected::Stopped);
            pending.answer(&1, 'a');
            tokio::task::yield_now().await;
            pending.answer(&2, 'b');
        };
        tokio::join!(pending.finish(), answers);
        assert_eq!((first.try_recv(), second.try_recv()), (Ok('a'), Ok('b')));
        pending.finish().await;
    }
}
