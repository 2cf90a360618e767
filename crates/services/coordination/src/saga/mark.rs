//! The marks that are stored beside a [`StoredSaga`]: whether it is overdue, and its wait.
//!
//! Every change of the progress omits the wait, so a stored wait always belongs to the current step.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::retries::{History, RETRY_TIME, millis};
use super::{Next, StoredSaga};

/// The stored reason is cut to this length, so that it fits into the value beside the steps.
const REASON_CHARS_MAX: usize = 1000;

/// The stored history of the attempts at the current step or compensation.
#[derive(Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mark {
    /// Whether the first step may have been requested. For later steps, the progress shows that.
    #[serde(default)]
    pub(super) started: bool,
    /// The reason why the current compensation has not succeeded for an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overdue: Option<String>,
    /// The latest long pause. It stays in the store during the attempt that follows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Wait>,
}

impl Mark {
    /// Reads the mark from `value`, which is the stored form of `saga`.
    pub(super) fn of(saga: &StoredSaga, value: &[u8]) -> Mark {
        let mut mark: Mark = serde_json::from_slice(value).unwrap_or_default();
        let is_undoing = matches!(saga.progress.next(), Ok(Next::Undo(_)));
        mark.overdue = mark.overdue.filter(|_| is_undoing);
        mark
    }

    /// The stored form of `saga` with this mark. The saga counts as started from then on.
    pub(super) fn encode(&mut self, saga: &StoredSaga) -> Vec<u8> {
        #[derive(Serialize)]
        struct Marked<'a> {
            #[serde(flatten)]
            saga: &'a StoredSaga,
            #[serde(flatten)]
            mark: &'a Mark,
        }
        self.started = true;
        serde_json::to_vec(&Marked { saga, mark: self }).unwrap_or_default()
    }
}

/// A pause before a retry. Its times are milliseconds since 1970 by the clock of its writer, which can be wrong.
#[derive(Serialize, Deserialize)]
pub struct Wait {
    /// The reason why the latest attempt has not succeeded.
    pub why: String,
    /// The end of the first attempt that has not succeeded.
    pub since_ms: u64,
    /// The time of the next attempt.
    pub until_ms: u64,
    pause_ms: u64,
    pub(super) history: History,
}

impl Wait {
    /// A pause that begins now. `earlier` is the previous one of the same step.
    pub(super) fn new(why: &str, pause: Duration, history: History, earlier: Option<Wait>) -> Wait {
        let (now, pause_ms) = (unix_ms(), millis(pause));
        Wait {
            why: why.chars().take(REASON_CHARS_MAX).collect(),
            since_ms: earlier.map_or(now.saturating_sub(history.elapsed_ms), |it| it.since_ms),
            until_ms: now.saturating_add(pause_ms),
            pause_ms,
            history,
        }
    }

    pub(super) fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms).min(RETRY_TIME)
    }

    /// The rest of the pause by this machine's clock, but never more than the whole pause.
    pub(super) fn remaining(&self) -> Duration {
        Duration::from_millis(self.until_ms.saturating_sub(unix_ms())).min(self.pause())
    }

    /// Ends the pause, and counts it in the history. `observed` is the time for which the caller has seen this wait in
    /// the store. Only that can count beyond the pause, so neither a wrong clock nor an outage of all workers uses up the hour.
    pub(super) fn end(&mut self, observed: Duration) {
        let waited = observed.max(self.pause().saturating_sub(self.remaining()));
        self.history.elapsed_ms = self.history.elapsed_ms.saturating_add(millis(waited));
        (self.until_ms, self.pause_ms) = (unix_ms(), 0);
    }
}

fn unix_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, millis)
}
