//! The lifetime of a search: it runs only while some page polls its progress.

use super::{Searched, Searching};
use std::time::Duration;

/// How long a search continues without a request from a page. stateright's page polls every 5 seconds. The manual states
/// this time.
pub(crate) const UNPOLLED_MAX: Duration = Duration::from_secs(8);

/// The search of one configuration.
pub(super) enum Polled {
    Running {
        search: Box<dyn Searching>,
        unpolled: Duration,
    },
    /// Only the result is kept, so that the memory of the states is free for other searches.
    Done(Searched),
}

impl Polled {
    pub(super) fn new(search: Box<dyn Searching>) -> Self {
        let unpolled = Duration::ZERO;
        Polled::Running { search, unpolled }
    }

    pub(super) fn progress(&mut self) -> Searched {
        let searched = match self {
            Polled::Running { search, unpolled } => {
                *unpolled = Duration::ZERO;
                search.progress()
            }
            Polled::Done(searched) => return searched.clone(),
        };
        if searched.done {
            *self = Polled::Done(searched.clone());
        }
        searched
    }

    /// Ends the search, and returns its progress up to then.
    pub(super) fn stop(mut self) -> Searched {
        let so_far = self.progress();
        Searched {
            stopped: so_far.stopped || !so_far.done,
            done: true,
            ..so_far
        }
    }

    /// Counts time in which the server has waited for requests, and returns whether all pages have left a running search.
    /// The time spent on other requests does not count, because a poll may be queued behind them.
    pub(super) fn is_abandoned_after(&mut self, waited: Duration) -> bool {
        let Polled::Running { unpolled, .. } = self else {
            return false;
        };
        *unpolled += waited;
        *unpolled >= UNPOLLED_MAX
    }
}
