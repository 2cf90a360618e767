//! Adapts request size and concurrency to the speed of the backend.
//!
//! A backend that stores 60 kB a second never answers four requests of 1 MiB within ten seconds, however often they are
//! repeated. So a time-out halves both, and an answer that comes soon raises them again, up to the configuration.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Config;

/// Requests are not made shorter than this: below it, what a request costs by itself counts more than its spans.
const LEAST_BYTES: usize = 16 << 10;

/// An answer is soon if it takes less than this part of the time-out: twice as much is in time, then.
const SOON: u32 = 4;

/// So many answers must be soon before requests become longer or more. Each attempt that is too much costs a time-out.
const STEADY: u32 = 8;

#[derive(Debug)]
pub(crate) struct Pace {
    most_bytes: usize,
    most_requests: usize,
    timeout: Duration,
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Debug)]
struct State {
    bytes: usize,
    requests: usize,
    under_way: usize,
    /// Answers that were soon, one after the other.
    soon: u32,
    /// How often they were lowered. Requests that began before say nothing about the values of today.
    lowered: u64,
}

/// The permission to send one request; it ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'p> {
    pace: &'p Pace,
    lowered: u64,
}

impl Pace {
    pub(crate) fn new(config: &Config) -> Self {
        let (bytes, requests) = (config.request_bytes.max(1), config.requests.max(1));
        Pace {
            most_bytes: bytes,
            most_requests: requests,
            timeout: config.timeout,
            state: Mutex::new(State {
                bytes,
                requests,
                under_way: 0,
                soon: 0,
                lowered: 0,
            }),
            ended: Notify::new(),
        }
    }

    /// The longest request that the backend keeps up with, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Whether a request of this length may be divided after a time-out.
    pub(crate) fn can_be_less(&self, bytes: usize) -> bool {
        bytes > LEAST_BYTES.min(self.most_bytes)
    }

    /// Waits until one more request may be under way.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        loop {
            // Made first, so that no end is missed between the look and the wait.
            let ended = self.ended.notified();
            if let Some(turn) = self.try_turn() {
                return turn;
            }
            ended.await;
        }
    }

    fn try_turn(&self) -> Option<Turn<'_>> {
        let mut state = self.state.lock();
        let is_free = state.under_way < state.requests;
        state.under_way += usize::from(is_free);
        is_free.then(|| Turn {
            pace: self,
            lowered: state.lowered,
        })
    }
}

impl Turn<'_> {
    /// The request, of so many bytes, was answered after this time.
    pub(crate) fn answered(self, bytes: usize, after: Duration) {
        let pace = self.pace;
        let mut state = pace.state.lock();
        // A short request says nothing about long ones.
        if state.lowered != self.lowered || bytes < state.bytes / 2 {
            return;
        }
        state.soon = match after < pace.timeout / SOON {
            true => state.soon + 1,
            false => 0,
        };
        if state.soon < STEADY {
            return;
        }
        state.soon = 0;
        if state.bytes < pace.most_bytes {
            state.bytes = state.bytes.saturating_mul(2).min(pace.most_bytes);
        } else if state.requests < pace.most_requests {
            state.requests += 1;
        }
    }

    /// The request, of so many bytes, was too much for the backend.
    pub(crate) fn was_too_much(self, bytes: usize) {
        let least = LEAST_BYTES.min(self.pace.most_bytes);
        let mut state = self.pace.state.lock();
        // Of several that were under way together, one counts.
        if state.lowered == self.lowered {
            state.lowered += 1;
            state.soon = 0;
            state.bytes = (state.bytes.min(bytes) / 2).max(least);
            state.requests = (state.requests / 2).max(1);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.pace.state.lock().under_way -= 1;
        self.pace.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forward::Protocol;

    fn pace() -> Pace {
        Pace::new(&Config::new("", Protocol::Grpc))
    }

    fn limits(pace: &Pace) -> (usize, usize) {
        let state = pace.state.lock();
        (state.bytes, state.requests)
    }

    #[test]
    fn requests_that_time_out_together_lower_the_pace_once() {
        let pace = pace();
        let turns = [0; 4].map(|_| pace.try_turn().expect("four may be under way"));
        assert!(pace.try_turn().is_none());
        turns
            .into_iter()
            .for_each(|turn| turn.was_too_much(1 << 20));
        assert_eq!(limits(&pace), (512 << 10, 2));
    }

    #[test]
    fn the_pace_falls_to_one_short_request_and_rises_again() {
        let pace = pace();
        for _ in 0..20 {
            let turn = pace.try_turn().expect("nothing is under way");
            turn.was_too_much(pace.bytes());
        }
        assert_eq!(limits(&pace), (LEAST_BYTES, 1));
        let answer = |bytes, after| {
            let turn = pace.try_turn().expect("nothing is under way");
            turn.answered(bytes, Duration::from_millis(after));
        };
        answer(LEAST_BYTES, 2500);
        answer(100, 1);
        assert_eq!(limits(&pace), (LEAST_BYTES, 1), "late, or short");
        for _ in 0..STEADY {
            assert_eq!(limits(&pace), (LEAST_BYTES, 1));
            answer(pace.bytes(), 2499);
        }
        assert_eq!(limits(&pace), (2 * LEAST_BYTES, 1));
        for _ in 0..100 {
            answer(pace.bytes(), 2499);
        }
        assert_eq!(limits(&pace), (1 << 20, 4));
    }
}
