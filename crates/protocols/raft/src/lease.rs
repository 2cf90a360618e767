//! Leader leases: reads without a round trip, based on the followers' promises.
//!
//! With its heartbeats a leader asks its followers not to vote for anybody else for a while ([`Message::Lease`]). While a majority
//! has promised so, nobody can be elected, so what this leader has committed is all that there is: it answers reads at once.
//!
//! No machine reads a clock. The leader's lease ends when [`Timer::Lease`] fires, armed when it asked; a follower's
//! promise ends when [`Timer::Promise`] fires, armed later, when it was asked. Until the answers to the next lease
//! request are there, the leader counts on those to the last one. So a promise must last longer than two leases, by as
//! much as the clocks of two members may differ in speed; moments are never compared. What this rests on:
//!
//! - A driver fires all timers that are due before those of zero ticks. So the lease is looked at when such a one fires, and at no other
//!   time: the process may have stood still for long.
//! - A member that has restarted does not know what it has promised: it keeps its vote for a whole promise ([`Promise::Forgotten`]).
//! - A leader that hands over releases its followers from their promises, and so does not rely on them any more,
//!   whether or not it goes on to lead.
//!
//! A replica uses a lease of 200 ms and a promise of 500 ms, so clock rates may differ by a quarter. The model represents
//! these durations only by the order in which the timers fire, and the simulator uses clocks that drift.
//!
//! The driver reads its clock after it has taken the events of a turn. So a read is never answered under a lease that had
//! expired when the read arrived, however long the process was paused. On Linux, the time of a suspended computer counts too.
//! A virtual machine that is paused together with its clocks cannot detect the pause, and may give one stale answer. That is
//! why leases are off by default. The leases of clients that hold locks are a separate mechanism, in `quorate-claims`.

use crate::{Config, Durable, Leader, Members, Message, Raft, Role, StateMachine, Term, Timer};
use quorate_machine::{Effects, NodeId};

/// A lease promise, which keeps a member from voting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Promise {
    /// A promise to this leader.
    To(NodeId),
    /// A promise that the member may have made before it restarted.
    Forgotten,
}

/// The state of a leader's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The number of the latest lease request.
    pub asked: u64,
    /// Whether [`Timer::Lease`] has been running since the latest request.
    pub runs: bool,
    /// Whether the lease was held at the latest request: answers to the previous request still count.
    pub held: bool,
    /// Whether the followers were released from their promises.
    pub is_over: bool,
    /// Whether a lease request will be sent at the end of the turn.
    pub asks: bool,
}

impl Lease {
    /// The number of the earliest lease request whose answers count; `None` if none do.
    pub fn counts_from(&self) -> Option<u64> {
        let first = self.asked.saturating_sub(u64::from(self.held));
        self.runs.then_some(first)
    }

    /// No answer so far counts any more. Members that are new may have given one in an earlier membership, on another disk.
    pub(crate) fn begin_anew(&mut self) {
        self.runs = false;
        self.held = false;
    }
}

impl<S: StateMachine> Leader<S> {
    /// The state of this leader's lease.
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Whether a majority has answered this question or a later one.
    fn is_promised(&self, members: &Members, own: NodeId, question: u64) -> bool {
        let has_answered = |member| self.of(member).is_some_and(|of| of.promised >= question);
        members.decide(|member| member == own || has_answered(member))
    }

    /// Whether nobody else can be elected now.
    pub(crate) fn holds_lease(&self, members: &Members, own: NodeId) -> bool {
        let first = self.lease.counts_from();
        first.is_some_and(|first| self.is_promised(members, own, first))
    }
}

impl<S: StateMachine> Raft<S> {
    /// The lease promise that keeps this member from voting, if any.
    pub fn promise(&self) -> Option<Promise> {
        self.promise
    }

    /// Whether a vote for `candidate` would break a promise.
    pub(crate) fn is_bound(&self, candidate: NodeId) -> bool {
        match self.promise {
            None => false,
            Some(Promise::To(leader)) => leader != candidate,
            Some(Promise::Forgotten) => true,
        }
    }

    /// The leader asks for promises at the end of the turn. A process that stood still may send its heartbeat before it knows that
    /// the lease is over.
    pub(crate) fn plan_to_ask(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && config.lease_ticks > 0
            && !leader.lease.is_over
        {
            leader.lease.asks = true;
            fx.arm(Timer::Replicate, 0..=0);
        }
    }

    /// The end of a turn, when all timers have fired that are due: the only time at which the lease is known to last.
    pub(crate) fn use_lease(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.holds_lease(&self.members.latest().1, config.id) {
            // This node has led ever since the reads came.
            leader.reads.confirm_all();
        }
        if std::mem::take(&mut leader.lease.asks) {
            self.ask_for_promises(config, fx);
        }
    }

    /// Asks for promises: again if the last ones have not come, and anew if they have.
    fn ask_for_promises(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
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
            leader.lease.begin_anew();
        }
    }

    /// The leader does not count on its followers any more.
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

    /// A leader asks for this member's word.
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
            return; // an append comes first
        }
        self.promise = Some(Promise::To(from));
        fx.arm(Timer::Promise, config.promise_ticks..=config.promise_ticks);
        // A restart keeps it, whatever the disk has.
        fx.send_before_sync(from, Message::Promised { term, number });
    }

    /// A follower that has acknowledged nothing may have no term on its disk yet. After a restart it would take itself
    /// for a new member and vote at once, so its promise does not count.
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

    /// A promise that the node may have made before it was restarted. It counts as just made.
    pub(crate) fn remembered(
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

    /// This member is free to vote again.
    pub(crate) fn on_promise_timeout(&mut self) {
        self.promise = None;
    }
}
