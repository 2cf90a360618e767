//! Reservations, which make the leader's timers wait for commands that are not in its [queue](crate::replica::backlog) yet.
//!
//! A caller cannot submit its command while it opens a session, waits for a slow follower, or pauses after a refusal. It holds a
//! reservation at the leader meanwhile. A timer waits for the reservations for a limited time, because one slow member must not
//! stop the timers of the group. Other commands do not wait for them.

use super::{Message, Relay};
use crate::pending::Full;
use crate::replica::backlog::{LOG_TIME, MISSED_REPETITIONS};
use crate::replica::spans::error_type;
use crate::replica::{SessionId, SubmitError};
use crate::spans::{end_as, wait_span};
use crate::{NodeId, Replica, StateMachine, Wire};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which a timer checks whether the reservations have ended.
const POLL: Duration = Duration::from_millis(10);

/// The interval at which a waiting caller checks that the present leader has its reservation.
const RESERVE_EVERY: Duration = Duration::from_millis(100);

/// A caller can have a reservation for each kind of wait, and each begins before the previous one has ended.
const RESERVATIONS_PER_CALL: usize = 3;

/// The longest delay at a slow follower. It is shorter than the time for which a timer waits.
const DELAY_ELECTION_TIMEOUTS: u32 = 3;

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
        } else {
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
    /// reports the passing of a deadline. Apart from the leader's own backlog, this takes at most five election timeouts.
    #[doc(hidden)]
    pub async fn wait_for_earlier_callers(&self) {
        // Slow commands delay new sessions, and can block the thread of an observer's callers before those have sent anything.
        if self.0.shared.has_window()
            && let Ok(last) = self.last_entry().await
            && self.0.engine.reach(last).await.is_ok()
        {
            sleep(LOG_TIME).await;
        }
        let end = Instant::now() + self.request_timeout();
        for _ in 0..RESERVATIONS_PER_CALL {
            let began = Instant::now();
            while self.0.relay.0.reservations.any_since(began) && Instant::now() < end {
                sleep(POLL).await;
            }
        }
    }

    /// Like [`Replica::open`], for a caller whose command will follow.
    pub(in crate::replica) async fn open_for_command(&self) -> Result<SessionId, SubmitError> {
        let (mut opened, mut reservation) = (pin!(self.open()), None);
        loop {
            self.0.relay.reserve(&mut reservation);
            if let Ok(opened) = timeout(RESERVE_EVERY, &mut opened).await {
                return opened;
            }
        }
    }

    /// Delays a new command while this follower is far behind with commands whose callers have given up. Refuses it as busy
    /// before the leader's timers stop waiting for it.
    #[inline]
    pub(in crate::replica) async fn wait_for_own_backlog(&self) -> Result<(), SubmitError> {
        let shared = &self.0.shared;
        if !shared.is_behind() || shared.may_forward(u64::MAX) {
            return Ok(());
        }
        Box::pin(async {
            // The sessions limit the number of callers that wait here.
            let (_place, span) = (self.lend_session()?, wait_span!("wait for backlog"));
            let end = Instant::now() + self.election_timeout() * DELAY_ELECTION_TIMEOUTS;
            let (turn, mut reservation) = (shared.forwarding_turn(), None);
            while !shared.may_forward(turn) && Instant::now() < end {
                self.0.relay.reserve(&mut reservation);
                sleep(RESERVE_EVERY).await;
            }
            let full =
                Full::Other("this member is far behind, and its callers have given up commands");
            let result = match shared.may_forward(turn) {
                true => Ok(()),
                false => Err(shared.waiting.refuse(full).into()),
            };
            end_as(span, result, error_type)
        })
        .await
    }
}
