//! When a request for a step or a compensation is repeated, and when an operator is needed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{NO_ATTEMPT_LIMIT, Next, StepResult};

/// The pause before the first retry. It doubles with each failure.
pub const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The shortest pause after a participant has asked to wait, since such requests use no attempts.
const ASKED_PAUSE_MIN: Duration = Duration::from_secs(1);

/// The time for which one step or compensation can fail, or be postponed, before an operator is needed.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(60 * 60);

/// The number of conflicts that count as a refusal of a resumed step, if the attempts are not limited. They span 25 seconds
/// or more.
const CONFLICTS_MAX: u32 = 8;

/// A [`StepResult`], or one of the responses whose meaning depends on earlier attempts.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    Plain(StepResult),
    /// The request may have arrived, and the participant may still be executing it.
    Unanswered(String),
    /// A refusal, or the report that an earlier request is still being executed.
    Conflict(String),
    /// The participant asks for another request, after the given time if there is one.
    Postponed {
        why: String,
        after: Option<Duration>,
        is_running: bool,
    },
}

impl Reply {
    /// The reason why the request has not succeeded.
    pub(super) fn reason(&self) -> Option<&str> {
        match self {
            Reply::Plain(StepResult::Done) => None,
            Reply::Plain(StepResult::Refused(why) | StepResult::Later(why))
            | Reply::Unanswered(why)
            | Reply::Conflict(why)
            | Reply::Postponed { why, .. } => Some(why),
        }
    }
}

/// What follows a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    Done,
    Refused(String),
    Retry(Duration),
    /// The compensation is retried after the pause, but an operator should know the reason.
    Overdue(Duration, String),
    Stuck(String),
}

/// The part of [`Retries`] that is stored with a waiting saga. Times count from the end of the first attempt.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    pub(super) elapsed_ms: u64,
    /// The limit under which `failed` is counted. `None` if time limits the retries instead.
    attempts_max: Option<u32>,
    failed: u32,
    first_failed_ms: Option<u64>,
    conflicts: u32,
    postponed: u32,
    first_postponed_ms: Option<u64>,
    /// Whether one of these attempts may still be running at the participant.
    may_be_running: bool,
    /// Whether an earlier worker may have sent a request before these attempts.
    is_resumed: bool,
}

/// The attempts at one step or compensation.
pub struct Retries {
    pub(super) history: History,
    /// The time up to which the history is counted.
    counted: Option<Instant>,
    /// Whether the history was read from the store. It then lacks the request of a worker that has stopped since.
    is_restored: bool,
}

impl Retries {
    pub fn new(attempts: u32, is_resumed: bool) -> Self {
        Retries {
            history: History {
                attempts_max: limit(attempts),
                is_resumed,
                ..History::default()
            },
            counted: None,
            is_restored: false,
        }
    }

    /// Continues the attempts of a stored wait that ends `now`. Failures under another limit use none of the `attempts`.
    pub(super) fn restored(attempts: u32, mut history: History, now: Instant) -> Self {
        if history.attempts_max != limit(attempts) {
            (history.attempts_max, history.failed) = (limit(attempts), 0);
        }
        Retries {
            history,
            counted: Some(now),
            is_restored: true,
        }
    }

    pub fn decide(&mut self, reply: Reply, next: Next, now: Instant) -> Decision {
        let passed = now - self.counted.replace(now).unwrap_or(now);
        self.history.elapsed_ms = self.history.elapsed_ms.saturating_add(millis(passed));
        let can_refuse = matches!(next, Next::Do(_));
        match reply {
            Reply::Plain(StepResult::Done) => Decision::Done,
            Reply::Plain(StepResult::Refused(why)) if can_refuse => Decision::Refused(why),
            Reply::Conflict(why) if can_refuse && !self.is_in_doubt() => Decision::Refused(why),
            Reply::Plain(StepResult::Refused(why) | StepResult::Later(why)) => self.fail(why, next),
            Reply::Conflict(why) => {
                let pause = back_off(&mut self.history.conflicts);
                match self.fail(why, next) {
                    // The long pauses of an earlier outage would delay the refusal by minutes.
                    Decision::Retry(_) if can_refuse && !self.history.may_be_running => {
                        Decision::Retry(pause)
                    }
                    decision => decision,
                }
            }
            Reply::Unanswered(why) => {
                self.history.may_be_running = true;
                self.fail(why, next)
            }
            Reply::Postponed {
                why,
                after,
                is_running,
            } => {
                self.history.may_be_running |= is_running;
                self.postpone(&why, after, next)
            }
        }
    }

    /// Whether a conflict may mean that an earlier request is still running. Most requests of an earlier worker have
    /// ended, so a conflict that lasts is a refusal.
    fn is_in_doubt(&self) -> bool {
        let history = &self.history;
        let are_few = history.conflicts < CONFLICTS_MAX - 1;
        let has_lasted = match history.attempts_max {
            Some(most) => history.failed.saturating_add(1) >= most,
            None => !are_few || self.time_since(history.first_failed_ms) >= RETRY_TIME,
        };
        history.may_be_running || !has_lasted && (history.is_resumed || self.is_restored && are_few)
    }

    fn time_since(&self, first_ms: Option<u64>) -> Duration {
        let now = self.history.elapsed_ms;
        Duration::from_millis(now.saturating_sub(first_ms.unwrap_or(now)))
    }

    fn fail(&mut self, why: String, next: Next) -> Decision {
        let history = &mut self.history;
        let pause = back_off(&mut history.failed);
        history.first_failed_ms.get_or_insert(history.elapsed_ms);
        let is_exhausted = match history.attempts_max {
            Some(most) => history.failed >= most,
            None => self.time_since(self.history.first_failed_ms) >= RETRY_TIME,
        };
        match is_exhausted {
            true => self.escalate(why, next, pause),
            false => Decision::Retry(pause),
        }
    }

    fn postpone(&mut self, why: &str, after: Option<Duration>, next: Next) -> Decision {
        let history = &mut self.history;
        let pause = back_off(&mut history.postponed);
        let pause = after.unwrap_or(pause).max(ASKED_PAUSE_MIN);
        history.first_postponed_ms.get_or_insert(history.elapsed_ms);
        let waited = self.time_since(self.history.first_postponed_ms);
        let is_in_time = waited.saturating_add(pause) <= RETRY_TIME;
        // Each stored pause costs writes, so short ones grow like those after failures.
        let pause = pause.max((waited / 10).min(LONGEST_PAUSE));
        if is_in_time {
            return Decision::Retry(pause);
        }
        let why = format!(
            "the participant asks to wait for more than {} seconds in all: {why}",
            RETRY_TIME.as_secs()
        );
        self.escalate(why, next, pause.min(RETRY_TIME))
    }

    /// Asks for an operator. A compensation has no alternative, so only a limit on the attempts stops it.
    fn escalate(&self, why: String, next: Next, pause: Duration) -> Decision {
        match (next, self.history.attempts_max) {
            (Next::Undo(_), None) => Decision::Overdue(pause, why),
            _ => Decision::Stuck(why),
        }
    }
}

fn limit(attempts: u32) -> Option<u32> {
    (attempts != NO_ATTEMPT_LIMIT).then_some(attempts)
}

/// Counts one more retry, and returns the pause before it.
fn back_off(retries: &mut u32) -> Duration {
    *retries = retries.saturating_add(1);
    (FIRST_PAUSE * 2_u32.saturating_pow(*retries - 1)).min(LONGEST_PAUSE)
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
