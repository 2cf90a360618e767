//! The properties of leader leases, and the timing assumption that leases need.
//!
//! A follower that grants a lease *promises* not to vote for another node until its promise timer fires. Leases are safe
//! only if the promise outlasts every lease that relies on it, even if the clocks run at different rates. The model has
//! no clocks, so it enforces this order directly: the promise timer fires only after the timers of those leases. All
//! other timers may fire at any moment and in any order. The simulation checks that the durations of production give this
//! order (`simulation/leases.rs`).

use super::{Digits, Limits, Op, RaftModel};
use quorate_machine::NodeId;
use quorate_model::{Property, Protocol, State};
use quorate_raft::{Leader, Lease, Message, Progress, Raft, Role, StateMachine, Term, Timer};

/// The name of the invariant that a lease excludes leaders of later terms.
pub(super) const EXCLUSIVE: &str = "no node is elected while another holds a lease";

/// Whether some leader's lease relies on `node`'s promise not to vote for another node. This includes a promise whose
/// message has not reached the leader yet. A lease is ignored once its timer has fired, even if a buggy leader still
/// considers the lease valid.
pub(super) fn is_promise_relied_on<P, S>(state: &State<P>, node: NodeId) -> bool
where
    P: Protocol<Machine = Raft<S>>,
    S: StateMachine,
{
    let nodes = (1..).map(NodeId).zip(state.nodes());
    let mut running = nodes.filter_map(|(id, node)| Some((id, node.up()?)));
    running.any(|(id, up)| {
        let Role::Leader(leader) = up.machine.role() else {
            return false;
        };
        let first = leader.lease().counts_from();
        let Some(first) = first.filter(|_| up.timers.contains(&Timer::Lease)) else {
            return false;
        };
        let has_answered = |of: &Progress| of.member == node && of.promised >= first;
        leader.progress().iter().any(has_answered)
            || state.network().any(|envelope| {
                let is_heard = envelope.from == node && envelope.to == id;
                let promised = match envelope.message {
                    Message::Promised { term, number } if term == up.machine.term() => Some(number),
                    _ => None,
                };
                is_heard && promised >= Some(first)
            })
    })
}

/// Whether `raft` is a leader that may send another lease request. It must have sent fewer than `times` requests, its
/// whole log must be committed, and a follower must have answered the previous request.
pub(super) fn may_request_lease<S: StateMachine>(raft: &Raft<S>, times: u64) -> bool {
    let Role::Leader(leader) = raft.role() else {
        return false;
    };
    let Lease { asked, asks, .. } = leader.lease();
    let is_idle = raft.commit() == raft.log().last().index;
    let is_answered = asked == 0 || leader.progress().iter().any(|of| of.promised == asked);
    asked < times && !asks && is_idle && is_answered
}

/// Returns the invariant that no leader of a later term is elected while a node holds a lease. The result is `Some` only
/// for a configuration that has leases but no reads.
///
/// A lease bug violates this invariant many steps before a client could read a stale value. A configuration can therefore
/// omit reads, and stay small enough to include a fault.
pub(super) fn safety(limits: &Limits) -> Option<Property<RaftModel>> {
    let exclusive = |state: &State<RaftModel>, model: &RaftModel| {
        let leading = || {
            model
                .running(state)
                .filter(|(_, up)| up.machine.is_leader())
        };
        for (holder, held) in leading().filter(|(id, up)| holds_lease(*id, &up.machine)) {
            let term = held.machine.term();
            if let Some((other, up)) = leading().find(|(_, up)| up.machine.term() > term) {
                return Err(format!(
                    "{holder} holds a lease in {term}, and {other} leads {}",
                    up.machine.term()
                ));
            }
        }
        Ok(())
    };
    let is_held = |state: &State<RaftModel>, model: &RaftModel| {
        model
            .running(state)
            .any(|(id, up)| holds_lease(id, &up.machine))
    };
    let property = Property::always_because(EXCLUSIVE, exclusive);
    (limits.leases > 0 && !has_reads(limits)).then(|| property.given(is_held))
}

/// Returns the number of lease requests that the leader of `term` may send. The number is 0 in the last allowed term of a
/// configuration without reads. Requests would be useless there, because only a read or a later election can expose a
/// lease bug.
pub(super) fn requests(limits: &Limits, term: Term) -> u64 {
    match term < Term(limits.terms) || has_reads(limits) {
        true => limits.leases,
        false => 0,
    }
}

fn has_reads(limits: &Limits) -> bool {
    limits.scripts.iter().flatten().any(|op| *op == Op::Read)
}

/// Whether node `id` is a leader that would answer a read without contacting its followers.
pub(super) fn holds_lease<S: StateMachine>(id: NodeId, raft: &Raft<S>) -> bool {
    let Role::Leader(leader) = raft.role() else {
        return false;
    };
    leader.lease().counts_from().is_some_and(|first| {
        let promised = |member| {
            leader
                .progress()
                .iter()
                .any(|of| of.member == member && of.promised >= first)
        };
        raft.members()
            .decide(|member| member == id || promised(member))
    })
}

/// Reachability properties, which show that a configuration exercises leases.
pub(super) fn reachable(limits: &Limits) -> Vec<Property<RaftModel>> {
    let mut all = Vec::new();
    if has_reads(limits) {
        all.push(Property::sometimes(
            "a read is answered without a heartbeat round",
            |state: &State<RaftModel>, model: &RaftModel| {
                let is_first = state.machines().all(|raft| raft.term() <= Term(1));
                let asked_nobody = |leader: &Leader<Digits>| leader.round() == 0;
                is_first && leaders(state).any(asked_nobody) && model.has_read(state)
            },
        ));
    }
    if limits.terms > 1 {
        all.push(Property::sometimes(
            "a lease ends, and another node leads",
            |state: &State<RaftModel>, _| {
                let has_ended = |leader: &Leader<Digits>| {
                    let lease = leader.lease();
                    lease.asked > 0 && !lease.runs
                };
                leaders(state).any(has_ended) && leaders(state).count() > 1
            },
        ));
    }
    if limits.leases > 1 {
        all.push(Property::sometimes(
            "a lease is held while it is renewed",
            |state: &State<RaftModel>, _| leaders(state).any(|leader| leader.lease().held),
        ));
    }
    all
}

fn leaders(state: &State<RaftModel>) -> impl Iterator<Item = &Leader<Digits>> {
    state.machines().filter_map(|raft| match raft.role() {
        Role::Leader(leader) => Some(leader),
        _ => None,
    })
}
