//! Reservations, which make the leader's timers wait for commands that are not in its [queue](crate::replica::backlog) yet.
//!
//! This file has the caller's side. The leader's side is in [`quorate_admission`].

use super::{Message, Relay};
use crate::pending::Full;
use crate::replica::spans::error_type;
use crate::replica::{RequestError, SessionId, SubmitError};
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
}

/// The one reservation for all of a member's callers that were refused, and may retry with a new call.
pub(super) struct Retries {
    leader: NodeId,
    number: u64,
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
            let validity = match leader == self.0.shared.id {
                true => OWN_VALIDITY,
                false => self.0.attempt_timeout * MISSED_REPETITIONS,
            };
            self.set_reservation(leader, reservation.number, validity);
        }
    }

    /// Makes timers wait for the retry of a command that this member has just refused. However many it refuses, the leader
    /// hears of it only every [`RESERVE_EVERY`].
    #[cold]
    pub(in crate::replica) fn expect_retry(&self) {
        let (Some(leader), now) = (self.0.shared.leader(), Instant::now()) else {
            return;
        };
        let mut slot = self.0.retries.lock();
        slot.take_if(|it| it.leader != leader);
        let retries = slot.get_or_insert_with(|| Retries {
            leader,
            number: self.number(),
            repeat_at: now,
        });
        if retries.repeat_at <= now {
            retries.repeat_at = now + RESERVE_EVERY;
            let number = retries.number;
            drop(slot);
            self.set_reservation(leader, number, RETRY_TIME + RESERVE_EVERY);
        }
    }

    fn set_reservation(&self, leader: NodeId, number: u64, validity: Duration) {
        if leader == self.0.shared.id {
            self.0.shared.backlog.reserve(number, validity);
        } else {
            self.send(leader, &Message::Reserved { number, validity });
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Drop for Reservation<'_, S> {
    fn drop(&mut self) {
        (self.relay).set_reservation(self.leader, self.number, grace(self.began.elapsed()));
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

    /// [`Replica::explain`] for the error of a command, or of the opening of its session. Timers wait for the retry after a refusal.
    #[cold]
    pub(in crate::replica) fn explain_for_command(&self, error: SubmitError) -> RequestError {
        if matches!(error, SubmitError::Busy | SubmitError::Declined) {
            self.0.relay.expect_retry();
        }
        self.explain(error)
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
        .inspect_err(|_| self.0.relay.expect_retry())
    }
}
