//! The limit on the time that a replica needs for the commands that it has accepted.
//!
//! A limit on their number does not bound that time, and a command stays in the log when its caller gives up. Callers with
//! timeouts could therefore queue minutes of work, and timers would wait behind it.
//!
//! The time is estimated from the latest commands. Later ones may be much quicker, so a long estimate at first only makes
//! new callers wait. They are refused once the replica has really been behind for a second.

use super::outputs::Shared;
use crate::{Index, StateMachine};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// New commands are not accepted while the waiting ones are expected to take longer than this.
const ESTIMATE_MAX: Duration = Duration::from_secs(2);

/// Callers are refused only after the replica has been behind for this time without a break.
const BURST_MAX: Duration = Duration::from_secs(1);

/// Whether a new command is accepted, delayed or refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Admission {
    #[default]
    Accept,
    /// The caller waits. A call that cannot wait is accepted.
    Delay,
    /// So many commands are accepted, and further ones are refused. Without a number, all callers that have waited would enter
    /// together as soon as there is room for one.
    Limit(u32),
}

impl Admission {
    pub(super) fn put_into_effect<S: StateMachine>(self, shared: &Shared<S>) {
        // First, so that a caller that has waited is refused.
        shared.waiting.set_congested(match self {
            Admission::Limit(room) => Some(room),
            Admission::Accept | Admission::Delay => None,
        });
        (shared.delays_commands).store(self == Admission::Delay, Ordering::SeqCst);
    }
}

/// The recent work of a replica or a store.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The total time of the consecutive batches that have run out of time.
    behind_for: Duration,
    /// The time for one command in the latest of them.
    pace: Duration,
}

impl Backlog {
    /// Notes that a batch has ended after `applied` commands, while others are `waiting`. `overrun` is the duration of the
    /// batch if it has run out of time.
    pub(crate) fn note(
        &mut self,
        applied: u64,
        waiting: u64,
        overrun: Option<Duration>,
    ) -> Admission {
        let Some(duration) = overrun else {
            *self = Backlog::default();
            return Admission::Accept;
        };
        let [applied, waiting] = [applied, waiting].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        let pace = duration / applied.max(1);
        // One slow batch refuses nothing, because the process may only have been paused.
        let lasting_pace = std::mem::replace(&mut self.pace, pace).min(pace);
        self.behind_for += duration;
        match ESTIMATE_MAX.as_nanos().checked_div(lasting_pace.as_nanos()) {
            Some(most) if self.behind_for > BURST_MAX => {
                // A command that takes longer than the limit by itself must still be able to wait for its turn.
                let most = u32::try_from(most).unwrap_or(u32::MAX).max(2);
                Admission::Limit(most.saturating_sub(waiting))
            }
            _ if pace.saturating_mul(waiting) > ESTIMATE_MAX => Admission::Delay,
            _ => Admission::Accept,
        }
    }
}

/// Returns the function to call after each turn of a replica in memory, with the last applied entry, the end of the log, and
/// the turn's overrun.
pub(super) fn watch<S: StateMachine>(
    shared: Arc<Shared<S>>,
) -> impl FnMut(Index, Index, Option<Duration>) + Send + 'static {
    let (mut backlog, mut present) = (Backlog::default(), Admission::Accept);
    let mut applied_before = 0;
    move |Index(applied), Index(last), overrun| {
        let count = applied.saturating_sub(std::mem::replace(&mut applied_before, applied));
        let admission = backlog.note(count, last.saturating_sub(applied), overrun);
        if std::mem::replace(&mut present, admission) != admission || overrun.is_some() {
            admission.put_into_effect(&shared);
        }
    }
}
