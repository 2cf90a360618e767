//! Liveness of ZAB: a leader is eventually established and stays, and its proposals are committed.
//!
//! The assumptions are those of [`quorate_verify_consensus::liveness`]. Two timers are due at moments of their own:
//!
//! - The election timer is due when no running node leads, in any phase, because heartbeats would reset it.
//! - The check of the quorum is due when it passes, or when no heartbeat can complete the leader's discovery any more.
//!
//! All timers are strongly fair. They are due only while nothing is in flight, so under weak fairness the heartbeats of
//! one prospective leader could keep every other timer from firing.
//!
//! Epochs only grow, so elections that fail for ever are not a cycle, but a run that exceeds the bound `new epochs`. If
//! any run exceeds it, the properties without a counterexample are reported as undecided. A property that holds
//! therefore holds for any number of epochs.
//!
//! The bound is eight. With three nodes and empty disks, one premature election timeout can cost five epochs, because two
//! candidates can depose each other while the member that timed out supports both. A premature timeout together with a
//! command or a crash is searched only with two nodes, and one with diverged disks is not searched.

use crate::safety::EPOCHS;
use crate::{Disks, NOTATION, ZabProtocol, display};
use quorate_machine::{NodeId, majority};
use quorate_model::liveness::Moment;
use quorate_model::{
    Bound, Bounds, Envelope, Fairness, Liveness, LivenessCheck, Pattern, Scope, State,
    liveness_checks,
};
use quorate_replicated::{Config, Consensus, Payload, Replicated, SessionId};
use quorate_verify_consensus::Digits;
use quorate_verify_consensus::liveness::{
    APPLIED, ELECTED, Limits, Missing, Model, Progress, TimerClass,
};
use quorate_zab::{Durable, Phase, Timer, Zab};

/// The default bound on new epochs. No run of the configurations below reaches it.
const EPOCHS_MAX: u64 = 8;

/// The limits of one configuration. Nodes run with the production settings.
#[derive(Clone)]
struct ZabLiveness {
    shared: Limits,
    disks: Disks,
    epochs: u64,
}

/// Whether `peer` can count in the discovery of `leader`, whose id is `id`.
fn can_count(peer: &Zab<Digits>, id: NodeId, leader: &Zab<Digits>) -> bool {
    let is_promised = peer.term() == leader.term() && peer.epochs().promised == Some(id);
    (peer.term() < leader.term() || is_promised) && peer.credentials() <= leader.credentials()
}

impl Progress for ZabLiveness {
    type Protocol = ZabProtocol;
    type Observed = ();

    fn limits(&self) -> Limits {
        self.shared.clone()
    }

    fn timer(timer: Timer) -> TimerClass {
        match timer {
            Timer::Propose => TimerClass::Immediate,
            Timer::Heartbeat => TimerClass::Periodic,
            _ => TimerClass::Custom,
        }
    }

    fn is_due(moment: &Moment<'_, Model<Self>>) -> bool {
        let (model, state) = (moment.protocol, moment.state);
        let own = state.nodes().nth(moment.node.0 as usize - 1);
        let Some(zab) = own.and_then(|own| own.machine()) else {
            return false;
        };
        let quorum = majority(state.nodes().len());
        model.is_at_rest(state)
            && match zab.leading() {
                None => state.machines().all(|zab| zab.leading().is_none()),
                Some(leader) if leader.phase() == Phase::Discovery => {
                    let all = state.machines();
                    all.filter(|peer| can_count(peer, moment.node, zab)).count() < quorum
                }
                Some(leader) => {
                    leader.learners().iter().filter(|of| of.is_active).count() + 1 >= quorum
                }
            }
    }

    fn holds(zab: &Zab<Digits>, session: SessionId) -> bool {
        let queued = zab.leading().into_iter();
        let queued = queued.flat_map(|leader| leader.proposals().as_slice());
        let mut all = queued.chain(zab.log().entries().map(|entry| &entry.payload));
        all.any(|payload| matches!(payload, Payload::Write { session: of, .. } if *of == session))
    }

    fn configure(&self, config: &mut Config<Digits>) {
        (config.pre_vote, config.check_quorum) = (true, true);
    }

    fn liveness(&self, liveness: Liveness<Model<Self>>) -> Liveness<Model<Self>> {
        liveness
            .fair(Pattern::timers_of("Heartbeat"), Fairness::Strong)
            .fair(Pattern::timers_of("Quorum"), Fairness::Strong)
    }

    fn bounds(&self) -> Bounds {
        let mut bounds = self.shared.bounds();
        bounds.own.push((EPOCHS, self.epochs));
        bounds
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        match name {
            EPOCHS => Bound::assign(&mut self.epochs, limit),
            _ => self.shared.set(name, limit),
        }
    }

    fn node_exceeds(&self, zab: &Zab<Digits>) -> Option<&'static str> {
        (zab.term().0.saturating_sub(self.disks.epoch().0) > self.epochs).then_some(EPOCHS)
    }

    // A message that has no effect must leave the network, or the system is never at rest.
    fn is_consumed(&self, _: &State<Model<Self>>, _: &Envelope<Zab<Digits>>) -> bool {
        true
    }

    fn disk(&self, node: NodeId) -> Durable<u8> {
        self.disks.of(node, &Replicated::new(Digits::default()))
    }

    fn display_machine(&self, zab: &Zab<Digits>) -> String {
        display(zab)
    }

    fn columns(&self, zab: &Zab<Digits>) -> Vec<quorate_model::Field> {
        crate::columns(zab)
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        NOTATION
    }
}

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    liveness_checks(models(scope))
}

fn models(scope: Scope) -> Vec<Model<ZabLiveness>> {
    let model = |name, shared, disks, missing| {
        Model::new(
            name,
            ZabLiveness {
                shared,
                disks,
                epochs: EPOCHS_MAX,
            },
            missing,
        )
    };
    let holds = |name, shared, disks| model(name, shared, disks, Missing::Nothing(Vec::new()));
    let without = |label, property, pattern| (label, property, pattern, Fairness::None);
    let (three, two) = (Limits::default, || Limits::default().nodes(2));
    let (command, empty, diverged) = (|| two().commands(1), Disks::Empty, Disks::Diverged);
    let down = |crashes| three().crashes(crashes).restarts(false);
    let election_needs = Missing::Nothing(vec![
        without(
            "election timers that fire",
            ELECTED,
            Pattern::timers_of("Election"),
        ),
        without("disks that sync", ELECTED, Pattern::syncs()),
    ]);
    let loss_needs = Missing::Nothing(vec![without(
        "heartbeats",
        APPLIED,
        Pattern::timers_of("Heartbeat"),
    )]);
    let mut quick = vec![
        model("elections", three(), empty, election_needs),
        holds("elections with a diverged node", three(), diverged),
        holds(
            "a diverged node and a command",
            three().commands(1),
            diverged,
        ),
        holds(
            "a snapshot and a lost message",
            three().losses(1),
            Disks::Compacted,
        ),
        model(
            "two nodes, a command and a lost message",
            command().losses(1),
            empty,
            loss_needs,
        ),
        holds(
            "two nodes, a command and a crash",
            command().crashes(1),
            empty,
        ),
        holds(
            "two nodes and a premature timeout",
            command().untimely(1),
            empty,
        ),
        model(
            "acknowledgements that are always lost",
            two(),
            empty,
            Missing::Losses("Ack"),
        ),
        holds(
            "a command, and a node that stays down",
            down(1).commands(1),
            empty,
        ),
        model("a majority stays down", down(2), empty, Missing::Recovery),
    ];
    match scope {
        Scope::Quick => quick,
        Scope::Ci => {
            // The rival elections after this timeout can use five epochs.
            quick.push(holds(
                "three nodes and a premature timeout",
                three().untimely(1),
                empty,
            ));
            quick
        }
        Scope::Deep => vec![
            holds("three nodes and a crash", three().crashes(1), empty),
            holds(
                "a diverged node, a command and a lost message",
                three().commands(1).losses(1),
                diverged,
            ),
            holds(
                "two nodes and every fault",
                command().crashes(1).losses(1).untimely(1),
                empty,
            ),
        ],
    }
}
