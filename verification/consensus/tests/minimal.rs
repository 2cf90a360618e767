//! The least that an implementation of `Consensus` must supply to be checked. Raft stands for a user's own protocol.

use quorate_machine::NodeId;
use quorate_model::{Options, check, check_liveness};
use quorate_raft::{Durable, Entry, Raft, Timer};
use quorate_replicated::{Config, Index, Payload, Position, SessionId, StateMachine, Term};
use quorate_simulator::{Plan, Random, run};
use quorate_verify_consensus::liveness::{self, Missing, Progress, TimerClass};
use quorate_verify_consensus::simulation::{Group, Ledger, Mutant, Setup, Simulate};
use quorate_verify_consensus::{Digits, Inspect, Limits, Model, Safety};

#[derive(Clone)]
struct Mine;

impl<S: StateMachine> Inspect<S> for Mine {
    type Machine = Raft<S>;
    type Entry = Entry<S::Command>;

    fn committed(node: &Raft<S>, index: Index) -> Option<Self::Entry> {
        node.log().get(index).cloned()
    }

    fn stores(disk: &Durable<S::Command>, index: Index, entry: &Self::Entry) -> bool {
        let term = entry.term;
        disk.log.contains(Position { term, index })
    }

    fn matches_disk(node: &Raft<S>, disk: &Durable<S::Command>) -> bool {
        (node.term(), node.vote(), node.log()) == (disk.term, disk.vote, &disk.log)
    }
}

impl Safety for Mine {
    type Protocol = Mine;
    type Observed = ();

    fn limits(&self) -> Limits {
        Limits::default().nodes(2).crashes(1)
    }

    fn observed(&self) {}

    fn node_exceeds(&self, node: &Raft<Digits>) -> Option<&'static str> {
        (node.term() > Term(1)).then_some("terms")
    }
}

impl Progress for Mine {
    type Protocol = Mine;
    type Observed = ();

    fn limits(&self) -> liveness::Limits {
        liveness::Limits::default().nodes(2).commands(1)
    }

    fn timer(timer: Timer) -> TimerClass {
        match timer {
            Timer::Replicate => TimerClass::Immediate,
            Timer::Election => TimerClass::Election,
            _ => TimerClass::Periodic,
        }
    }

    fn holds(leader: &Raft<Digits>, of: SessionId) -> bool {
        let mut entries = leader.log().entries();
        entries
            .any(|entry| matches!(entry.payload, Payload::Write { session, .. } if session == of))
    }
}

impl Simulate for Mine {
    type Protocol = Mine;

    fn draw(random: &mut Random, _: Mutant) -> (Self, Setup<Raft<Ledger>>) {
        let members = [1, 2, 3].map(NodeId);
        let configs = members.map(|id| Config::new(id, members, Ledger::default()));
        (Mine, Setup::new(configs, random.within(2..=4) as usize))
    }
}

#[test]
fn shared_safety_properties_hold() {
    let report = check(Model::new("mine", Mine), Options::default()).unwrap();
    assert!(report.passed(), "{report:?}");
}

#[test]
fn shared_liveness_properties_hold() {
    let model = liveness::Model::new("mine", Mine, Missing::Nothing(Vec::new()));
    let report = check_liveness(model, Options::default()).unwrap();
    assert!(report.passed(), "{report:?}");
}

#[test]
fn simulation_passes_unless_disks_lie() {
    let failure = |seed, mutant| {
        let drawn = |random: &mut Random| Group::<Mine>::drawn(random, mutant);
        run(&Plan::new(seed, 10), drawn).failure
    };
    assert_eq!(failure(0, Mutant::None), None);
    assert!((0..20).any(|seed| failure(seed, Mutant::LyingDisks).is_some()));
}
