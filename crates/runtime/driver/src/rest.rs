//! Rest: the timers of an idle machine stand still, so that it causes no turns.
//!
//! Only durations change by this, so whatever a model checker has explored stays true. A machine that relies on a duration,
//! such as that of a lease, must not rest.

use crate::deadlines::Deadlines;
use quorate_machine::Machine;
use tokio::time::Instant;

/// Decides when a machine rests. A resting driver still takes a turn for each event, and after [`wake`](crate::Handle::wake).
#[doc(hidden)]
pub trait Rest<M>: Send + 'static {
    /// Whether the timers stand still from `now` on. Called at the end of each turn, and must not block.
    fn rests(&mut self, machine: &M, now: Instant) -> bool;

    /// The time up to which the timers have stood still; `None` if they have not. Called at the start of a turn that
    /// follows a rest.
    fn rested_until(&mut self, now: Instant) -> Option<Instant>;
}

/// A driver's state of rest.
pub(crate) struct Resting<M> {
    pub(crate) policy: Option<Box<dyn Rest<M>>>,
    /// While the machine rests, the time up to which its timers have been postponed.
    since: Option<Instant>,
}

impl<M: Machine> Resting<M> {
    pub(crate) fn new() -> Self {
        Resting {
            policy: None,
            since: None,
        }
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.since.is_some()
    }

    /// Postpones `timers` by the time for which they have stood still.
    pub(crate) fn begin_turn(&mut self, now: Instant, timers: &mut Deadlines<M::Timer>) {
        if let (Some(policy), Some(since)) = (&mut self.policy, &mut self.since)
            && let Some(until) = policy.rested_until(now).filter(|until| until > since)
        {
            let rested = until - std::mem::replace(since, until);
            timers.shift(|due| due + rested);
        }
    }

    pub(crate) fn end_turn(&mut self, now: Instant, machine: &M) {
        let rests = self
            .policy
            .as_mut()
            .is_some_and(|it| it.rests(machine, now));
        self.since = rests.then(|| self.since.unwrap_or(now));
    }
}
