//! Leader leases, which let the leader answer reads without a round trip.
//!
//! With its heartbeats, the leader asks its followers to promise that they will not vote for another node for a limited
//! time ([`Message::Lease`]). While a majority is bound by such promises, no other leader can be elected. No other node
//! can then commit new entries, so the leader can answer reads at once.
//!
//! A follower's promise must outlast the leader's use of it. Both sides measure time with timers, so their clocks need
//! not show the same time. The leader arms [`Timer::Lease`] when it sends a lease request. The *lease period* ends when
//! that timer fires. A follower arms [`Timer::Promise`] later, when it receives the request.
//!
//! While the leader waits for the replies to one request, it still relies on the replies to the previous request. So a
//! promise must last for two lease periods, plus a margin for clocks that run at different rates.
//!
//! Safety also depends on these rules:
//!
//! - The leader checks its lease only at the end of a turn, when `Timer::Replicate` fires. The driver fires all other
//!   due timers first, including `Timer::Lease`. At any other moment, the lease could have expired unnoticed while the
//!   process was paused.
//! - A restarted member does not know what it has promised, so it votes for no node during the full duration of a
//!   promise ([`Promise::Forgotten`]).
//! - A leader that transfers its leadership releases its followers from their promises. It uses no lease for the rest
//!   of its term, even if the transfer fails.
//!
//! The crate `quorate` sets the lease period to 200 ms and a follower's promise to 500 ms. A promise thus lasts 25%
//! longer than two lease periods, so clock rates may differ by 25%. The simulator tests these durations with clocks that
//! run up to 11% fast or slow. The model checker does not measure time: it only restricts the order in which
//! `Timer::Lease` and `Timer::Promise` fire.
//!
//! Leases are off by default, because a virtual machine that is paused together with its clocks may give one stale
//! answer. A pause of the process alone is safe. The driver reads its clock after it has collected the events of a
//! turn. So it notices if the lease had already expired when a read arrived. On Linux, suspending the computer is safe
//! too, because the clock keeps advancing.
//!
//! Leader leases are unrelated to the leases of clients that hold locks, which are in `quorate-claims`.

use crate::{Config, Durable, Leader, Members, Message, Raft, Role, StateMachine, Term, Timer};
use quorate_machine::{Effects, NodeId};

/// A lease promise, which restricts a member's votes for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Promise {
    /// The member has promised to vote for no node other than the given leader.
    To(NodeId),
    /// The member has restarted, and may have forgotten a promise that it made to a leader. To be safe, it grants no
    /// votes for `Config::promise_ticks` after the restart.
    Forgotten,
}

/// The state of a leader's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The sequence number of the latest lease request in this term.
    pub asked: u64,
    /// Whether the lease period that began with the latest request is still running ([`Timer::Lease`] has not fired).
    pub runs: bool,
    /// Whether the leader sent the latest lease request before `Timer::Lease` fired for the previous request. If so,
    /// the followers' replies to the previous request still count towards the lease.
    pub held: bool,
    /// Whether the leader has stopped using leases for the rest of its term. It stops when a leadership transfer allows
    /// the followers to vote for another node.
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

    /// Stops counting the followers' earlier replies towards the lease. The leader calls this when the lease expires,
    /// and when it adds a member. An added node may be a former member that has lost its disk, and no longer keeps its
    /// promise not to vote.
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

    /// Whether this leader holds a lease: a majority has promised to vote for no other node, and those promises have
    /// not expired.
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

    /// Whether a leader's lease forbids this node to vote for `candidate`. See `Promise`.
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

    /// If the leader holds a lease, lets the pending reads proceed without asking a majority to confirm its leadership.
    /// Also sends a lease request if one is scheduled.
    ///
    /// Call this only at the end of the driver's turn. All due timers have fired by then, so the leader knows whether
    /// its lease has expired.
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

    /// Sends a lease request to all followers. The leader repeats its latest request until a majority answers it or the
    /// lease timer fires. After that, it sends a request with a new number, and restarts the timer.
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

    /// Gives up the lease, and stops requesting new ones in this term. Call this before sending `Message::HandOver`,
    /// which allows the followers to vote for another node.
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

    /// Records that a follower has promised to vote for no other node.
    ///
    /// The promise counts only if the follower has already acknowledged an entry. Before that, its disk may be empty. A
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

    /// If this node may have promised its vote to a leader before the restart, returns `Promise::Forgotten` and arms
    /// `Timer::Promise`. Promises are not persisted, so the node grants no votes until that timer fires.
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
