//! Leader leases, which let the leader answer reads without a round trip.
//!
//! With its heartbeats, the leader asks its followers to promise that they will not vote for another node for a limited
//! time ([`Message::Lease`]). While a majority is bound by such promises, no other leader can be elected. No other node
//! can then commit new entries, so the leader can answer reads at once.
//!
//! The machine reads no clock. The leader arms [`Timer::Lease`] when it sends a lease request, and its lease ends when
//! that timer fires. A follower arms [`Timer::Promise`] only when it receives the request, so the promise starts after
//! the lease. While the leader waits for the replies to one request, it still relies on the replies to the previous
//! one. It can thus rely on one promise for up to two lease periods. A promise must last longer than that, plus a
//! margin for the difference between the members' clock rates. The clocks need not show the same time. Safety also
//! depends on these rules:
//!
//! - The leader checks its lease only at the end of a turn, when `Timer::Replicate` fires. The driver fires all other
//!   due timers first, including `Timer::Lease`. At any other moment, the lease could have expired unnoticed while the
//!   process was paused.
//! - A restarted member does not know what it has promised, so it votes for no node during the full duration of a
//!   promise ([`Promise::Forgotten`]).
//! - A leader that transfers its leadership releases its followers from their promises. It uses no lease for the rest
//!   of its term, even if the transfer fails.
//!
//! A replica of the crate `quorate` uses a lease of 200 ms and a promise of 500 ms, so clock rates may differ by 25%.
//! The model checker has no durations, and only restricts the order in which the two timers fire. The simulator tests
//! leases with clocks that drift.
//!
//! The driver reads its clock after it has taken the events of a turn. So a read is never answered under a lease that
//! had expired when the read arrived, however long the process was paused. On Linux, the clock also advances while the
//! computer is suspended. A virtual machine that is paused together with its clocks cannot detect the pause, and may
//! give one stale answer. That is why leases are off by default. The leases of clients that hold locks are a separate
//! mechanism, in `quorate-claims`.

use crate::{Config, Durable, Leader, Members, Message, Raft, Role, StateMachine, Term, Timer};
use quorate_machine::{Effects, NodeId};

/// A lease promise, which restricts a member's votes for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Promise {
    /// The member has promised to vote for no node other than this leader.
    To(NodeId),
    /// The member has restarted, and does not know whether it made a promise before. It votes for no node for the full
    /// duration of a promise.
    Forgotten,
}

/// The state of a leader's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The sequence number of the latest lease request in this term.
    pub asked: u64,
    /// Whether the lease period that began with the latest request is still running ([`Timer::Lease`] has not fired).
    pub runs: bool,
    /// Whether the previous lease period was still running when the latest request was sent. If so, replies to the
    /// previous request still count.
    pub held: bool,
    /// Whether a leadership transfer has released the followers from their promises. The leader then requests no more
    /// leases in this term.
    pub is_over: bool,
    /// Whether the leader will send a lease request at the end of the driver's turn.
    pub asks: bool,
}

impl Lease {
    /// The number of the earliest lease request whose replies still count towards the lease, or `None` if no lease
    /// period is running.
    pub fn counts_from(&self) -> Option<u64> {
        let first = self.asked.saturating_sub(u64::from(self.held));
        self.runs.then_some(first)
    }

    /// Stops counting all promises received so far. The leader calls this when the lease expires, and when it adds a
    /// member. The added node may have been a member before, and may since have lost its disk and forgotten its
    /// promise.
    pub(crate) fn discard_promises(&mut self) {
        self.runs = false;
        self.held = false;
    }
}

impl<S: StateMachine> Leader<S> {
    /// The state of this leader's lease.
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Whether a majority has answered the lease request with the number `request`, or a later one.
    fn is_promised(&self, members: &Members, own: NodeId, request: u64) -> bool {
        let has_answered = |member| self.of(member).is_some_and(|of| of.promised >= request);
        members.decide(|member| member == own || has_answered(member))
    }

    /// Whether a majority is bound by unexpired promises, so that no other leader can be elected.
    pub(crate) fn holds_lease(&self, members: &Members, own: NodeId) -> bool {
        let first = self.lease.counts_from();
        first.is_some_and(|first| self.is_promised(members, own, first))
    }
}

impl<S: StateMachine> Raft<S> {
    /// The lease promise that restricts this member's votes, if any.
    pub fn promise(&self) -> Option<Promise> {
        self.promise
    }

    /// Whether a vote for `candidate` would break a promise.
    pub(crate) fn is_vote_blocked(&self, candidate: NodeId) -> bool {
        match self.promise {
            None => false,
            Some(Promise::To(leader)) => leader != candidate,
            Some(Promise::Forgotten) => true,
        }
    }

    /// Schedules a lease request for the end of the driver's turn, when all due timers have fired.
    ///
    /// Sending the request directly from the heartbeat timer would be unsafe. After a pause of the process, that timer
    /// may fire before the overdue lease timer, so the request would extend a lease that has already expired.
    pub(crate) fn schedule_lease_request(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && config.lease_ticks > 0
            && !leader.lease.is_over
        {
            leader.lease.asks = true;
            fx.arm(Timer::Replicate, 0..=0);
        }
    }

    /// If the leader holds a lease, lets the pending reads proceed without a read round. Also sends a lease request if
    /// one is scheduled.
    ///
    /// Call this only at the end of the driver's turn: all due timers have fired by then, so an expired lease has been
    /// noticed.
    pub(crate) fn use_lease(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.holds_lease(&self.members.latest().1, config.id) {
            // The lease proves that no other leader has been elected, so the pending reads need no confirmation from
            // the followers.
            leader.reads.confirm_all();
        }
        if std::mem::take(&mut leader.lease.asks) {
            self.send_lease_request(config, fx);
        }
    }

    /// Sends a lease request to all followers. If the latest request has not expired and no majority has answered it,
    /// sends that request again. Otherwise sends a request with a new number, and restarts the lease timer.
    fn send_lease_request(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let term = self.term;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let members = &self.members.latest().1;
        let is_answered = leader.is_promised(members, config.id, leader.lease.asked);
        let lease = &mut leader.lease;
        if !lease.runs || is_answered {
            lease.held = lease.runs;
            lease.runs = true;
            lease.asked = lease.asked.saturating_add(1);
            fx.arm(Timer::Lease, config.lease_ticks..=config.lease_ticks);
        }
        let number = lease.asked;
        for peer in leader.peers(config.id) {
            fx.send_before_sync(peer, Message::Lease { term, number });
        }
    }

    pub(crate) fn on_lease_timeout(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.lease.discard_promises();
        }
    }

    /// Ends the lease for the rest of the term, before a leadership transfer releases the followers from their
    /// promises.
    pub(crate) fn end_lease(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && config.lease_ticks > 0
        {
            leader.lease = Lease {
                asked: leader.lease.asked,
                is_over: true,
                ..Lease::default()
            };
            fx.disarm(Timer::Lease);
        }
    }

    /// Handles a lease request: promises the leader not to vote for another node.
    pub(crate) fn on_lease(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        number: u64,
        fx: &mut Effects<Self>,
    ) {
        let follows = term == self.term && self.leader == Some(from) && !self.is_leader();
        if config.promise_ticks == 0 || !follows {
            // Ignore the request if leases are disabled, or if this node does not follow the sender in `term`. A node
            // learns its leader from AppendEntries or InstallSnapshot, not from a lease request.
            return;
        }
        self.promise = Some(Promise::To(from));
        fx.arm(Timer::Promise, config.promise_ticks..=config.promise_ticks);
        // The reply need not wait for the disk, because a restarted node assumes that it has made a promise.
        fx.send_before_sync(from, Message::Promised { term, number });
    }

    /// Records a follower's lease promise.
    ///
    /// Ignores the promise if the follower has not acknowledged any entry yet, because its disk may still be empty. A
    /// node that restarts with an empty disk assumes that it has made no promise, so it could vote at once.
    pub(crate) fn on_promised(&mut self, from: NodeId, term: Term, number: u64) {
        if let Role::Leader(leader) = &mut self.role
            && term == self.term
            && number <= leader.lease.asked
            && let Some(progress) = leader.of_mut(from)
            && progress.matched > crate::Index(0)
        {
            progress.promised = progress.promised.max(number);
        }
    }

    /// Returns `Promise::Forgotten` if this node may have made a lease promise before it restarted, because promises
    /// are not persisted. In that case, also arms the timer for the full duration of a promise.
    pub(crate) fn promise_after_restart(
        config: &Config<S>,
        durable: &Durable<S::Command>,
        fx: &mut Effects<Self>,
    ) -> Option<Promise> {
        let others = config.joins || config.members.len() > 1;
        if config.promise_ticks == 0 || durable.term == Term(0) || !others {
            return None;
        }
        fx.arm(Timer::Promise, config.promise_ticks..=config.promise_ticks);
        Some(Promise::Forgotten)
    }

    /// Ends the lease promise, so that this member may vote again.
    pub(crate) fn on_promise_timeout(&mut self) {
        self.promise = None;
    }
}
