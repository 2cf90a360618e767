//! The outcomes of the latest requests of one signal, from which the collector learns that clients lose data.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

use crate::problem::Problem;

/// A signal is failing while a quarter of its latest requests, of this number and this age at most, have failed. SDKs export
/// metrics once a minute.
const REQUESTS: usize = 16;
const AGE_MAX: Duration = Duration::from_secs(300);

/// A reason may quote a part of the request.
const REASON_CHARS_MAX: usize = 300;

/// Says that many of the latest requests of a signal have failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failing {
    /// The number of requests that were considered.
    pub requests: usize,
    /// The number of them that have failed.
    pub failed: usize,
    /// The reason for the latest failure, on one line.
    pub reason: String,
}

impl fmt::Display for Failing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (failed, requests, reason) = (self.failed, self.requests, &self.reason);
        write!(f, "{failed} of the last {requests} failed: {reason}")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Recent {
    /// The end of each request, and whether it failed. The latest is last.
    outcomes: VecDeque<(Instant, bool)>,
    reason: String,
    logged: Option<Instant>,
}

impl Recent {
    /// Adds the outcome of a request with the signal `name`. Logs a warning at most once in [`AGE_MAX`].
    pub(crate) fn add(&mut self, name: &str, problem: Option<&Problem>, now: Instant) {
        if self.outcomes.len() == REQUESTS {
            self.outcomes.pop_front();
        }
        self.outcomes.push_back((now, problem.is_some()));
        let reason = match problem {
            None => return,
            // The message of a destination may quote the data of a client, and probes are not authenticated.
            Some(Problem::Relayed { status, .. }) => format!("the client got status {status}"),
            Some(problem) => problem.to_string().replace(char::is_control, " "),
        };
        self.reason = reason.chars().take(REASON_CHARS_MAX).collect();
        if self.logged.is_none_or(|logged| now - logged > AGE_MAX)
            && let Some(failing) = self.failing(now)
        {
            self.logged = Some(now);
            tracing::warn!("requests with {name} are failing; {failing}");
        }
    }

    pub(crate) fn failing(&self, now: Instant) -> Option<Failing> {
        let recent = self.outcomes.iter().filter(|(at, _)| now - *at <= AGE_MAX);
        let requests = recent.clone().count();
        let failed = recent.filter(|(_, has_failed)| *has_failed).count();
        (failed > 0 && failed * 4 >= requests).then(|| Failing {
            requests,
            failed,
            reason: self.reason.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_fails_until_its_failures_are_rare_or_old() {
        let (mut recent, now) = (Recent::default(), Instant::now());
        let mut add = |problem, count| {
            (0..count).for_each(|_| recent.add("logs", problem, now));
            let failed = |at| recent.failing(at).map(|failing| failing.failed);
            (failed(now), failed(now + 2 * AGE_MAX))
        };
        assert_eq!(add(None, 20), (None, None));
        assert_eq!(add(Some(&Problem::Tenant), 3), (None, None));
        assert_eq!(add(Some(&Problem::Tenant), 1), (Some(4), None));
        assert_eq!(add(None, 12), (Some(4), None));
        assert_eq!(add(None, 1), (None, None));
    }
}
