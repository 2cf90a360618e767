//! Liveness of Raft: a leader is eventually elected, and submitted commands are applied.
//!
//! [`quorate_verify_consensus::liveness`] defines the clients, the general guarantees and their assumptions.
//!
//! # Further guarantees
//!
//! - **A membership change ends.** After an operator has requested new voters, they eventually become the only voters.
//! - **A leadership transfer ends.** Without faults, the successor becomes the leader. If the successor never receives
//!   the request, the old leader accepts commands again.
//!
//! # Assumptions
//!
//! The model assumes the timing of the paper's section 5.6: *broadcast time ≪ election timeout ≪ mean time between
//! failures*. For example, a leader's check-quorum timer fires only after every running follower has replied.
//!
//! To show that each assumption is needed, some configuration ([`scope`]) drops it and must find a counterexample. The
//! counterexample is a *lasso*: an execution that ends in a cycle. For example, without the timing assumption, two
//! candidates can depose each other for ever. That can happen even if every message is delivered, every disk syncs and
//! every timer fires. Fischer, Lynch and Paterson proved that no deterministic, crash-tolerant consensus protocol can
//! guarantee progress without a timing assumption.
//!
//! # The model
//!
//! The checker treats two states as equal if they differ only by a renumbering of terms (see `terms.rs`). So terms need
//! no upper bound, and an endless series of failed elections appears as a cycle in the state graph.

mod limits;
mod scopes;
mod terms;

pub use limits::Limits;
pub use quorate_verify_consensus::liveness::{
    APPLIED, ELECTED, Missing, REPLACED, STAYS, Superfluous,
};
pub use scopes::scope;

use crate::members::progress;
use crate::model::is_too_late;
use crate::{Digits, RaftProtocol};
use quorate_machine::NodeId;
use quorate_model::liveness::Moment;
use quorate_model::{Bound, Bounds, Fairness, Liveness, Pattern, Protocol, Request, State};
use quorate_raft::{
    Command, Config, Durable, Members, Message, Payload, Raft, SessionId, Timer, invariants,
};
use quorate_verify_consensus::OPERATOR;
use quorate_verify_consensus::liveness::{self as shared, Progress, TimerClass};

/// The name of the liveness property that a requested membership change eventually takes effect.
pub const CHANGED: &str = "a change of members ends";

/// The name of the property that a leadership transfer without faults elects the chosen successor.
pub const SUCCEEDS: &str = "the chosen successor leads";

/// A model of Raft for liveness checking. `RaftLiveness::new` takes a name, [`Limits`], and the assumption to drop
/// ([`Missing`]).
pub type RaftLiveness = shared::Model<Limits>;

/// The clients of a [`RaftLiveness`], together with the record of the operator's requests.
pub type Asked = shared::Asked<Operator>;

/// The operator's requests so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Operator {
    /// The number of leadership transfers that were requested.
    hand_overs: u8,
    /// The successor that a leader chose in the latest leadership transfer. It is recorded only in configurations where
    /// no fault can make the transfer fail.
    successor: Option<NodeId>,
    /// Whether a change of members was requested.
    changes: bool,
}

impl Progress for Limits {
    type Protocol = RaftProtocol;
    type Observed = Operator;

    fn limits(&self) -> shared::Limits {
        shared::Limits::default()
            .nodes(self.nodes)
            .joins(self.joins)
            .commands(self.commands)
            .crashes(self.crashes)
            .restarts(self.restarts)
            .losses(self.losses)
            .untimely(self.untimely)
            .entries(self.entries)
            .in_flight(self.in_flight)
            .unsynced(self.unsynced)
    }

    fn configure(&self, config: &mut Config<Digits>) {
        config.pre_vote = self.pre_vote;
        config.check_quorum = self.check_quorum;
        config.promise_ticks = 3 * u32::from(self.leases);
        config.lease_ticks = self.leases.into();
    }

    fn timer(timer: Timer) -> TimerClass {
        match timer {
            Timer::Replicate => TimerClass::Immediate,
            Timer::Heartbeat | Timer::HandOver | Timer::Lease | Timer::Promise => {
                TimerClass::Periodic
            }
            Timer::Election => TimerClass::Election,
            Timer::Learners | Timer::Quorum => TimerClass::Custom,
        }
    }

    fn is_due(moment: &Moment<'_, RaftLiveness>) -> bool {
        match moment.timer {
            // The `Learners` timeout makes the leader abandon a membership change because the new members do not reply.
            // Fire it only if a node is down, because a running node would reply long before the timeout.
            Timer::Learners => moment.state.nodes().any(|node| node.up().is_none()),
            _ => all_have_replied(moment) && moment.protocol.is_at_rest(moment.state),
        }
    }

    /// Whether the leader has the command of `session`, so that the client need not submit it again. The result is always
    /// true during a leadership transfer, because the leader may have queued the command without appending it.
    fn holds(leader: &Raft<Digits>, session: SessionId) -> bool {
        successor(leader).is_some()
            || leader.log().entries().any(|entry| match entry.payload {
                Payload::Write { session: of, .. } => of == session,
                Payload::Noop | Payload::Open { .. } | Payload::Members(_) => false,
            })
    }

    fn members(leader: &Raft<Digits>) -> Option<&Members> {
        Some(leader.members())
    }

    fn liveness(&self, liveness: Liveness<RaftLiveness>) -> Liveness<RaftLiveness> {
        let digests = terms::Digests::default();
        let mut liveness = liveness.modulo("term numbers", move |model, state| {
            terms::canonical_state(&digests, model, state)
        });
        if !self.change.is_empty() {
            liveness = liveness.leads_to(
                CHANGED,
                |state, _| state.clients().observed.changes,
                |state, model| state.machines().any(|raft| model.own().has_changed(raft)),
            );
        }
        if self.hand_over_succeeds() {
            liveness = liveness.leads_to(
                SUCCEEDS,
                |state, _| state.clients().observed.successor.is_some(),
                |state, _| {
                    let chosen = state.clients().observed.successor;
                    state.machines().all(|raft| raft.leader() == chosen)
                },
            );
        }
        if self.leases {
            liveness = liveness
                .lossy(Pattern::deliveries_of("Promised"))
                .fair(Pattern::timers_of("Promise"), Fairness::Strong);
        }
        if self.hand_overs_fail {
            // The `HandOver` timer ends a leadership transfer that takes too long. It needs strong fairness, because it
            // is enabled only between two heartbeats, not continuously.
            liveness = liveness
                .lossy(Pattern::deliveries_of("HandOver"))
                .fair(Pattern::timers_of("HandOver"), Fairness::Strong);
        }
        // While a node is down and keeps its term, a candidate whose log is behind can raise its own without limit.
        let terms_diverge = self.crashes > 0 && self.commands > 0 && !self.pre_vote;
        if self.leases || !self.change.is_empty() || terms_diverge {
            // Let the checker continue an execution beyond the bounds, and accept it if a fair continuation makes
            // progress. Some executions reach a bound first: each repeated membership change or election lengthens the
            // log, and each lease renewal uses a higher request number.
            //
            // For example, a leadership transfer repeats if the successor's RequestVote overtakes the `HandOver` message
            // and the old leader is elected again. Endless repetition is unfair, because it requires that the successor's
            // election timer never fires first.
            liveness = liveness.continue_beyond_bounds();
        }
        liveness.assume_held_back(Pattern::timers_of("Lease"))
    }

    fn bounds(&self) -> Bounds {
        limits::bounds(self)
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        match name {
            "crashes" => Bound::assign(&mut self.crashes, limit),
            "unsynced batches a node" => Bound::assign(&mut self.unsynced, limit),
            "losses" => Bound::assign(&mut self.losses, limit),
            "premature timeouts" => Bound::assign(&mut self.untimely, limit),
            "commands" if limit < 10 => Bound::assign(&mut self.commands, limit),
            "leader hand-overs" => Bound::assign(&mut self.hand_overs, limit),
            "difference between terms" => Bound::assign(&mut self.spread, limit),
            "log entries" => Bound::assign(&mut self.entries, limit),
            _ => false,
        }
    }

    fn node_exceeds(&self, raft: &Raft<Digits>) -> Option<&'static str> {
        let is_renewed = progress(raft).iter().any(|of| of.promised > 1);
        is_renewed.then_some("lease renewals")
    }

    fn exceeded(&self, state: &State<RaftLiveness>) -> Option<&'static str> {
        (terms::spread(state) > self.spread).then_some("difference between terms")
    }

    /// All timers may fire except the leader's lease timer, because the expiry of a lease does not affect progress. See
    /// [`Limits::leases`].
    fn fires(&self, _: &State<RaftLiveness>, _: NodeId, timer: Timer) -> bool {
        timer != Timer::Lease
    }

    fn is_dead(&self, message: &Message<u8>, receiver: &Durable<u8>) -> bool {
        is_too_late(message, receiver)
    }

    fn disk(&self, node: NodeId) -> Durable<u8> {
        let disk = self.disks.get(node.0 as usize - 1);
        disk.cloned().unwrap_or_default()
    }

    fn stepped(
        &self,
        operator: &Operator,
        _: NodeId,
        before: &Raft<Digits>,
        after: &Raft<Digits>,
    ) -> Result<Option<Operator>, &'static str> {
        invariants::step(before, after)?;
        invariants::node(after)?;
        let successor = successor(after).filter(|_| self.hand_over_succeeds());
        Ok(successor.is_some().then_some(Operator {
            successor,
            ..*operator
        }))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        crate::steps::OF_LIBRARY.to_vec()
    }

    fn requests(
        &self,
        model: &RaftLiveness,
        state: &State<RaftLiveness>,
        out: &mut Vec<Request<Raft<Digits>>>,
    ) {
        let operator = &state.clients().observed;
        for (node, leader) in model.leaders(state) {
            let client = OPERATOR;
            let mut request = |command| {
                out.push(Request {
                    client,
                    node,
                    command,
                })
            };
            if operator.hand_overs < self.hand_overs {
                request(Command::HandOver { to: None });
            }
            let again = || leader.members().is_settled() && model.is_at_rest(state);
            if !self.change.is_empty()
                && !self.has_changed(leader)
                && (!operator.changes || again())
            {
                request(Command::ChangeMembers {
                    after: leader.members_at().0,
                    voters: self.change.iter().copied().map(NodeId).collect(),
                    context: Default::default(),
                });
            }
        }
    }

    fn requested(&self, operator: &mut Operator, request: &Request<Raft<Digits>>) {
        match request.command {
            Command::ChangeMembers { .. } => operator.changes = true,
            Command::HandOver { .. } => operator.hand_overs += 1,
            _ => {}
        }
    }

    fn display_machine(&self, raft: &Raft<Digits>) -> String {
        crate::display::line(raft, self.joins, 0)
    }

    fn columns(&self, raft: &Raft<Digits>) -> Vec<quorate_model::Field> {
        crate::display::columns(raft, 0)
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        crate::display::NOTATION
    }
}

impl Limits {
    /// Whether `raft` is a leader that has completed and committed the requested membership change.
    fn has_changed(&self, raft: &Raft<Digits>) -> bool {
        let members = raft.members();
        let voters = members.voters.iter().map(|voter| voter.0);
        let (_, is_committed) = raft.members_at();
        raft.is_leader() && is_committed && members.is_settled() && voters.eq(self.change.clone())
    }
}

fn successor(raft: &Raft<Digits>) -> Option<NodeId> {
    match raft.role() {
        quorate_raft::Role::Leader(leader) => leader.successor(),
        _ => None,
    }
}

/// Whether the leader `moment.node` has received a reply from every running follower since its check-quorum timer last
/// fired.
fn all_have_replied(moment: &Moment<'_, RaftLiveness>) -> bool {
    let nodes = || moment.protocol.nodes().iter().zip(moment.state.nodes());
    let leader = nodes().find(|(id, _)| **id == moment.node);
    let role = leader.and_then(|(_, node)| node.machine()).map(Raft::role);
    let Some(quorate_raft::Role::Leader(leader)) = role else {
        return true;
    };
    leader.progress().iter().all(|progress| {
        let node = nodes().find(|(id, _)| **id == progress.member);
        let runs = node.is_some_and(|(_, node)| node.up().is_some());
        progress.active || progress.member == moment.node || !runs
    })
}
