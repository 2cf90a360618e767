//! Reservations, which make the leader's timers wait for commands that are not in its [queue](crate::replica::backlog) yet.
//!
//! A caller cannot submit its command while it opens a session, waits for a slow follower, or pauses after a refusal. It holds a
//! reservation at the leader meanwhile. A timer waits only for the reservations that exist at its deadline, so later callers
//! cannot starve it. Commands never wait for a reservation.

use super::{Message, Relay};
use crate::replica::backlog::MISSED_REPETITIONS;
use crate::{NodeId, Replica, StateMachine, Wire};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which a timer checks whether the reservations have ended.
const POLL: Duration = Duration::from_millis(10);

/// A reservation outlasts its wait by as long as that has taken, within these limits. The caller needs this time to submit its
/// command, above all if it is at an observer.
const GRACE_MIN: Duration = Duration::from_millis(20);
const GRACE_MAX: Duration = Duration::from_secs(1);

/// The validity of a reservation of the leader's own caller. Its end cannot get lost, so it is not repeated.
const OWN_VALIDITY: Duration = Duration::from_secs(24 * 60 * 60);

/// The beginning and the end of each reservation at this member, by its number.
#[derive(Default)]
pub(super) struct Reservations(Mutex<HashMap<u64, Range<Instant>>>);

impl Reservations {
    /// Begins a reservation or moves its end, so that it expires after `validity`.
    pub(super) fn set(&self, number: u64, validity: Duration) {
        let (all, now) = (&mut *self.0.lock(), Instant::now());
        if all.len() == all.capacity() {
            all.retain(|_, it| it.end > now);
            all.reserve(all.len());
        }
        all.entry(number).or_insert(now..now).end = now + validity;
    }

    fn any_since(&self, instant: Instant) -> bool {
        let (all, now) = (self.0.lock(), Instant::now());
        all.values().any(|it| it.start <= instant && it.end > now)
    }
}

/// A caller's reservation, which ends soon after this is dropped.
pub(in crate::replica) struct Reservation<'a, S: StateMachine<Command: Wire, Query: Wire>> {
    relay: &'a Relay<S>,
    leader: NodeId,
    number: u64,
    began: Instant,
    repeat_at: Instant,
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Relay<S> {
    /// Makes or renews the reservation in `slot`. A caller at a follower must call this regularly, because the leader lets the
    /// reservations of a member that has crashed expire.
    #[cold]
    pub(in crate::replica) fn reserve<'a>(&'a self, slot: &mut Option<Box<Reservation<'a, S>>>) {
        let (Some(leader), now) = (self.0.shared.leader(), Instant::now()) else {
            return;
        };
        slot.take_if(|it| it.leader != leader);
        let reservation = slot.get_or_insert_with(|| {
            Box::new(Reservation {
                relay: self,
                leader,
                number: self.number(),
                began: now,
                repeat_at: now,
            })
        });
        if reservation.repeat_at <= now {
            reservation.repeat_at = now + self.0.attempt_timeout;
            reservation.set(match leader == self.0.shared.id {
                true => OWN_VALIDITY,
                false => self.0.attempt_timeout * MISSED_REPETITIONS,
            });
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Reservation<'_, S> {
    fn set(&self, validity: Duration) {
        let (relay, number) = (self.relay, self.number);
        if self.leader == relay.0.shared.id {
            relay.0.reservations.set(number, validity);
        } else if relay.membership_status().borrow().all_upgraded() != Some(false) {
            relay.send(self.leader, &Message::Reserved { number, validity });
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Drop for Reservation<'_, S> {
    fn drop(&mut self) {
        self.set(self.began.elapsed().clamp(GRACE_MIN, GRACE_MAX));
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// Waits at the leader until the commands of all present callers have reached it. Call it before you submit a command that
    /// reports the passing of a deadline.
    ///
    /// One slow member must not stop the timers of the group. So this waits for at most five election timeouts, not counting
    /// the time in which the leader is behind itself.
    #[doc(hidden)]
    pub async fn wait_for_earlier_callers(&self) {
        let blocked = self.0.shared.blocking_time();
        if !blocked.is_zero() {
            sleep(blocked).await;
        }
        let (began, mut left) = (Instant::now(), self.request_timeout());
        while self.0.relay.0.reservations.any_since(began) && !left.is_zero() {
            sleep(POLL).await;
            if !self.0.shared.is_behind() {
                left = left.saturating_sub(POLL);
            }
        }
    }
}
