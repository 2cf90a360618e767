//! The liveness of Multi-Paxos, under [the assumptions of every replicated log](quorate_verify_consensus::liveness).
//!
//! Ballots only grow, so elections that fail for ever form no cycle. Instead, a member cannot become a candidate beyond
//! the bound on ballots. Such a run then ends without a leader, which is a violation: the bound hides nothing.

use crate::past::{self, Disk, GAP, LAGGING};
use crate::{BALLOTS, MultiPaxosProtocol, NOTATION};
use quorate_machine::NodeId;
use quorate_model::{
    Bound, Bounds, Envelope, Fairness, Liveness, LivenessCheck, Node, Pattern, Scope, State,
    liveness_checks,
};
use quorate_multi_paxos::{Consensus, Durable, Message, MultiPaxos, Role, Timer, invariants};
use quorate_replicated::{Config, Index, Payload, SessionId};
use quorate_verify_consensus::Digits;
use quorate_verify_consensus::liveness::{
    APPLIED, ELECTED, Limits, Missing, Model, Progress, TimerClass,
};

/// Whatever a leader proposes, also during recovery, is executed by all running members.
const EXECUTED: &str = "every member executes every slot of the leader";

#[derive(Clone, Debug)]
struct LiveLimits {
    shared: Limits,
    ballots: u64,
    pre_vote: bool,
    past: &'static [Disk],
}

impl Progress for LiveLimits {
    type Protocol = MultiPaxosProtocol;
    type Observed = ();

    fn limits(&self) -> Limits {
        self.shared.clone()
    }

    fn timer(timer: Timer) -> TimerClass {
        match timer {
            Timer::Election => TimerClass::Election,
            Timer::Heartbeat | Timer::Quorum => TimerClass::Periodic,
            _ => TimerClass::Immediate,
        }
    }

    fn holds(member: &MultiPaxos<Digits>, of: SessionId) -> bool {
        let Role::Leader(leader) = member.role() else {
            return false;
        };
        let proposed = (1..=leader.proposed.0).filter_map(|slot| member.payload(Index(slot)));
        let mut values = proposed.chain(leader.queue.as_slice());
        values.any(|value| matches!(value, Payload::Write { session, .. } if *session == of))
    }

    fn configure(&self, config: &mut Config<Digits>) {
        config.pre_vote = self.pre_vote;
    }

    fn liveness(&self, mut liveness: Liveness<Model<Self>>) -> Liveness<Model<Self>> {
        if self.shared.crashes > 0 && !self.pre_vote {
            // A candidate can use up its ballots while a member is down. A leader must be elected even then.
            liveness = liveness.assume_held_back(Pattern::timers_of("Election"));
        }
        liveness.eventually_always(
            EXECUTED,
            |state: &State<Model<Self>>, model: &Model<Self>| {
                let mut leaders = model.leaders(state);
                leaders.any(|(_, leader)| {
                    state
                        .machines()
                        .all(|one| one.commit() == leader.last_index())
                })
            },
        )
    }

    fn bounds(&self) -> Bounds {
        let mut bounds = self.shared.bounds();
        bounds.own.insert(0, (BALLOTS, self.ballots));
        bounds
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        match name {
            BALLOTS => Bound::assign(&mut self.ballots, limit),
            _ => self.shared.set(name, limit),
        }
    }

    fn fires(&self, state: &State<Model<Self>>, node: NodeId, timer: Timer) -> bool {
        let member = state.nodes().nth(node.0 as usize - 1);
        member.and_then(Node::machine).is_none_or(|member| {
            timer != Timer::Election
                || member.leader().is_some()
                || crate::has_ballot(node, member.promised(), self.shared.nodes, self.ballots)
        })
    }

    fn is_dead(&self, message: &Message<u8>, receiver: &Durable<u8>) -> bool {
        crate::is_too_late(message, receiver)
    }

    fn is_consumed(&self, _: &State<Model<Self>>, _: &Envelope<MultiPaxos<Digits>>) -> bool {
        true
    }

    fn disk(&self, node: NodeId) -> Durable<u8> {
        past::disk(self.past, node)
    }

    fn stepped(
        &self,
        (): &(),
        _: NodeId,
        before: &MultiPaxos<Digits>,
        after: &MultiPaxos<Digits>,
    ) -> Result<Option<()>, &'static str> {
        invariants::step(before, after).map_err(crate::properties::of_step)?;
        Ok(None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        crate::properties::OF_STEPS.to_vec()
    }

    fn display_machine(&self, member: &MultiPaxos<Digits>) -> String {
        crate::display(member)
    }

    fn columns(&self, member: &MultiPaxos<Digits>) -> Vec<quorate_model::Field> {
        crate::columns(member)
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        NOTATION
    }
}

/// The configurations for liveness in a scope.
pub fn liveness(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    let three = Limits::default;
    let two = || three().nodes(2);
    let limits = |shared, past| LiveLimits {
        shared,
        ballots: 12,
        pre_vote: false,
        past,
    };
    let pre_vote = |shared| LiveLimits {
        pre_vote: true,
        ..limits(shared, &[])
    };
    let down = |crashes| three().crashes(crashes).restarts(false);
    let holds = |name, limits| Model::new(name, limits, Missing::Nothing(Vec::new()));
    let needed = Missing::Nothing(vec![
        ("working disks", ELECTED, Pattern::syncs(), Fairness::None),
        (
            "heartbeats",
            APPLIED,
            Pattern::timers_of("Heartbeat"),
            Fairness::None,
        ),
    ]);
    let quick = [
        Model::new("a command", limits(three().commands(1), &[]), needed),
        holds("a gap", limits(three(), GAP)),
        holds("a lagging member", limits(three(), LAGGING)),
        holds("lost proposals", limits(two().commands(2).losses(1), &[])),
        holds(
            "a command, and a node that stays down",
            pre_vote(down(1).commands(1)),
        ),
        Model::new(
            "a majority stays down",
            pre_vote(down(2)),
            Missing::Recovery,
        ),
    ];
    let ci = [
        holds("a crash", limits(two().commands(1).crashes(1), &[])),
        holds(
            "a premature timeout",
            limits(two().commands(1).untimely(1), &[]),
        ),
        holds("duelling proposers", limits(three().untimely(1), &[])),
        holds("a gap and two losses", limits(three().losses(2), GAP)),
        holds("a leader crashes", limits(three().crashes(1), LAGGING)),
        holds("pre-votes and a loss", pre_vote(three().losses(1))),
        Model::new(
            "pre-votes are always lost",
            pre_vote(two()),
            Missing::Losses("PreVote"),
        ),
        Model::new(
            "no majority returns",
            pre_vote(two().crashes(1)),
            Missing::Recovery,
        ),
    ];
    let deep = [
        holds(
            "a crash among three",
            limits(three().commands(1).crashes(1), &[]),
        ),
        holds(
            "a command and duelling proposers",
            limits(three().commands(1).untimely(1), &[]),
        ),
    ];
    liveness_checks(match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => deep.into(),
    })
}
