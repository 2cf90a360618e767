//! The least that an implementation of `Consensus` must supply to be checked. Raft stands for a user's own protocol.

use quorate_machine::NodeId;
use quorate_model::{Options, check, check_liveness};
use quorate_raft::{Durable, Entry, Raft, Timer};
use quorate_replicated::{Config, Index, Output, Payload, Position, SessionId, StateMachine, Term};
use quorate_simulator::{Happened, Plan, Random, Subject, Time, View, Violation, Wake, run};
use quorate_verify_consensus::liveness::{self, Missing, Progress, TimerClass};
use quorate_verify_consensus::properties::BECAME;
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

/// A user's subject around a [`Group`]. It forwards neither the hidden methods of [`Subject`] nor `admits`.
struct Wrapper {
    group: Group<Mine>,
    /// Whether a `Became` reaches the group only after the next event, as if the protocol had reported it then.
    reports_late: bool,
    late: Vec<(usize, Time, Output<Ledger>)>,
}

impl Subject for Wrapper {
    type Machine = Raft<Ledger>;

    fn nodes(&self) -> &[NodeId] {
        self.group.nodes()
    }

    fn config(&self, node: usize) -> &Config<Ledger> {
        self.group.config(node)
    }

    fn clients(&self) -> usize {
        self.group.clients()
    }

    fn wake(&mut self, client: usize, now: Time, random: &mut Random) -> Wake<Raft<Ledger>> {
        self.group.wake(client, now, random)
    }

    fn told(&mut self, node: usize, now: Time, output: &Output<Ledger>) -> Result<(), Violation> {
        if self.reports_late && matches!(output, Output::Became { .. }) {
            self.late.push((node, now, output.clone()));
            return Ok(());
        }
        self.group.told(node, now, output)
    }

    fn check(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        self.group.check(view, node, what)?;
        let mut late = self.late.extract_if(.., |(of, ..)| *of == node);
        late.try_for_each(|(node, now, output)| self.group.told(node, now, &output))
    }

    fn event_ended(&mut self, view: View<'_, Raft<Ledger>>, node: usize) -> Result<(), Violation> {
        self.group.event_ended(view, node)
    }

    fn calm(&mut self, now: Time) {
        self.group.calm(now);
    }

    fn settled(&self, view: View<'_, Raft<Ledger>>) -> Result<(), String> {
        self.group.settled(view)
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        self.group.coverage()
    }
}

/// The first failure in a few runs of a [`Wrapper`].
fn wrapped_failure(is_strict: bool, reports_late: bool) -> Option<String> {
    let drawn = |random: &mut Random| {
        let (own, setup) = Mine::draw(random, Mutant::None);
        let setup = setup
            .snapshots(true)
            .strict_outputs(is_strict)
            .calm_period(is_strict);
        let group = Group::new(own, setup, Mutant::None, random);
        Wrapper {
            group,
            reports_late,
            late: Vec::new(),
        }
    };
    let failure = (0..3).find_map(|seed| run(&Plan::new(seed, 10), drawn).failure);
    failure.map(|failure| format!("{failure:?}"))
}

#[test]
fn a_wrapper_need_not_forward_hidden_methods() {
    assert_eq!(
        [false, true].map(|is_strict| wrapped_failure(is_strict, false)),
        [None, None]
    );
}

#[test]
fn only_strict_outputs_forbid_a_late_report() {
    assert_eq!(wrapped_failure(false, true), None);
    let strict = wrapped_failure(true, true).unwrap();
    assert!(strict.contains(BECAME), "{strict}");
}
