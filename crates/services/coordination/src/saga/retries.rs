//! When a request for a step or a compensation is repeated, and when an operator is needed.

use std::time::Duration;

use tokio::time::Instant;

use super::{NO_ATTEMPT_LIMIT, Next, StepResult};

/// The pause before the first retry. It doubles with each failure.
pub const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The shortest pause after a participant has asked to wait, since such requests use no attempts.
const ASKED_PAUSE_MIN: Duration = Duration::from_secs(1);

/// The time for which one step or compensation can fail, or be postponed, before an operator is needed.
const RETRY_TIME: Duration = Duration::from_secs(60 * 60);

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

/// The attempts at one step or compensation.
pub struct Retries {
    /// `None` if time limits the retries instead.
    attempts_max: Option<u32>,
    failed: u32,
    first_failed: Option<Instant>,
    conflicts: u32,
    postponed: u32,
    first_postponed: Option<Instant>,
    /// Whether a request of this worker may still be running at the participant.
    may_be_running: bool,
    /// Whether an earlier worker may have sent a request.
    is_resumed: bool,
}

impl Retries {
    pub fn new(attempts: u32, is_resumed: bool) -> Self {
        Retries {
            attempts_max: (attempts != NO_ATTEMPT_LIMIT).then_some(attempts),
            failed: 0,
            first_failed: None,
            conflicts: 0,
            postponed: 0,
            first_postponed: None,
            may_be_running: false,
            is_resumed,
        }
    }

    pub fn decide(&mut self, reply: Reply, next: Next, now: Instant) -> Decision {
        let can_refuse = matches!(next, Next::Do(_));
        match reply {
            Reply::Plain(StepResult::Done) => Decision::Done,
            Reply::Plain(StepResult::Refused(why)) if can_refuse => Decision::Refused(why),
            Reply::Conflict(why) if can_refuse && !self.is_in_doubt(now) => Decision::Refused(why),
            Reply::Plain(StepResult::Refused(why) | StepResult::Later(why)) => {
                self.fail(why, next, now)
            }
            Reply::Conflict(why) => {
                self.conflicts += 1;
                self.fail(why, next, now)
            }
            Reply::Unanswered(why) => {
                self.may_be_running = true;
                self.fail(why, next, now)
            }
            Reply::Postponed {
                why,
                after,
                is_running,
            } => {
                self.may_be_running |= is_running;
                self.postpone(&why, after, next, now)
            }
        }
    }

    /// Whether a conflict may mean that an earlier request is still running. Most requests of an earlier worker have
    /// ended, so a conflict that lasts is a refusal.
    fn is_in_doubt(&self, now: Instant) -> bool {
        let has_lasted = match self.attempts_max {
            Some(most) => self.failed + 1 >= most,
            None => self.conflicts + 1 >= CONFLICTS_MAX || self.is_out_of_time(now),
        };
        self.may_be_running || (self.is_resumed && !has_lasted)
    }

    fn is_out_of_time(&self, now: Instant) -> bool {
        self.first_failed
            .is_some_and(|first| now - first >= RETRY_TIME)
    }

    fn fail(&mut self, why: String, next: Next, now: Instant) -> Decision {
        self.failed += 1;
        self.first_failed.get_or_insert(now);
        let is_exhausted = match self.attempts_max {
            Some(most) => self.failed >= most,
            None => self.is_out_of_time(now),
        };
        match is_exhausted {
            true => self.escalate(why, next, backoff(self.failed)),
            false => Decision::Retry(backoff(self.failed)),
        }
    }

    fn postpone(
        &mut self,
        why: &str,
        after: Option<Duration>,
        next: Next,
        now: Instant,
    ) -> Decision {
        self.postponed += 1;
        let pause = after.unwrap_or_else(|| backoff(self.postponed));
        let pause = pause.max(ASKED_PAUSE_MIN);
        let waited = now - *self.first_postponed.get_or_insert(now);
        if waited.saturating_add(pause) <= RETRY_TIME {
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
        match (next, self.attempts_max) {
            (Next::Undo(_), None) => Decision::Overdue(pause, why),
            _ => Decision::Stuck(why),
        }
    }
}

fn backoff(retry: u32) -> Duration {
    (FIRST_PAUSE * 2_u32.saturating_pow(retry - 1)).min(LONGEST_PAUSE)
}
