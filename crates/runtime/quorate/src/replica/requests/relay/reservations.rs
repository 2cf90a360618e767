//! Reservations, which make the leader's timers wait for commands that are not in its [queue](crate::replica::backlog) yet.
//!
//! This file has the caller's side. The leader's side is in [`quorate_admission`].

use super::{Message, Relay};
use crate::pending::Full;
use crate::replica::spans::error_type;
use crate::replica::{SessionId, SubmitError};
use crate::spans::{end_as, wait_span};
use crate::{NodeId, Replica, StateMachine, Wire};
use quorate_admission::{MISSED_REPETITIONS, RETRY_TIME, grace};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which a waiting caller checks that the present leader has its reservation.
const RESERVE_EVERY: Duration = Duration::from_millis(100);

/// The longest delay at a slow follower. It is shorter than the time for which a timer waits.
const DELAY_ELECTION_TIMEOUTS: u32 = 3;

/// The validity of a reservation of the leader's own caller. Its end cannot get lost, so it is not repeated.
const OWN_VALIDITY: Duration = Duration::from_secs(24 * 60 * 60);

/// A caller's reservation, which ends soon after this is dropped.
pub(in crate::replica) struct Reservation<'a, S: StateMachine<Command: Wire, Query: Wire>> {
    relay: &'a Relay<S>,
    leader: NodeId,
    number: u64,
    began: Instant,
    repeat_at: Instant,
    /// Whether the caller was refused, and may retry with a new call.
    is_refused: bool,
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
                is_refused: false,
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

    /// Like [`Relay::reserve`] for a caller that is refused. The reservation outlasts `slot` by the time for a retry.
    #[cold]
    pub(in crate::replica) fn reserve_for_retry<'a>(
        &'a self,
        slot: &mut Option<Box<Reservation<'a, S>>>,
    ) {
        self.reserve(slot);
        if let Some(reservation) = slot {
            reservation.is_refused = true;
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Reservation<'_, S> {
    fn set(&self, validity: Duration) {
        let (relay, number) = (self.relay, self.number);
        if self.leader == relay.0.shared.id {
            relay.0.shared.backlog.reserve(number, validity);
        } else {
            relay.send(self.leader, &Message::Reserved { number, validity });
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Drop for Reservation<'_, S> {
    fn drop(&mut self) {
        self.set(match self.is_refused {
            true => RETRY_TIME,
            false => grace(self.began.elapsed()),
        });
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// Waits at the leader until the commands of all present callers have entered the log. Call it before you submit an essential
    /// command that reports the passing of a deadline. Apart from the leader's own backlog, this takes at most five election timeouts.
    #[doc(hidden)]
    pub async fn wait_for_earlier_callers(&self) {
        let backlog = &self.0.shared.backlog;
        backlog.hold_timer(self.request_timeout()).await;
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
                false => {
                    self.0.relay.reserve_for_retry(&mut reservation);
                    Err(shared.waiting.refuse(full).into())
                }
            };
            end_as(span, result, error_type)
        })
        .await
    }
}
