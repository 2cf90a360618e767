//! A user's machine with damaged records.

use quorate_machine::{Effects, Event, Machine, NodeId, Remains, Repair, repair_by_restoring};
use quorate_model::{
    Bounds, Category, DAMAGE_REQUESTS, Liveness, Options, REPAIRABLE, REPAIRED, Repairs, Report,
    Scenario, State, Tuning, Verdict, check, check_covered, check_liveness,
};

const KEPT: &str = "an acknowledged number is on both disks";

/// Node 1 stores a number, and acknowledges it once node 2 has it too. With `CUTS`, a repair cuts the log at the damage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pair<const CUTS: bool>;

impl<const CUTS: bool> Machine for Pair<CUTS> {
    type Config = NodeId;
    type Command = u8;
    type Message = u8;
    type Timer = ();
    type Record = u8;
    type Durable = u8;
    type Output = u8;

    fn apply(disk: &mut u8, number: &u8) {
        *disk = *number;
    }

    fn start(_: &NodeId, _: &u8, _: &mut Effects<Self>) -> Self {
        Pair
    }

    fn step(&mut self, id: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        match (id.0, event) {
            (1, Event::Command(number))
            | (
                2,
                Event::Receive {
                    message: number, ..
                },
            ) => {
                fx.persist(number);
                fx.send(NodeId(3 - id.0), number);
            }
            (1, Event::Receive { message, .. }) => fx.output(message),
            _ => {}
        }
    }

    fn backed(_: NodeId, _: &u8, _: &u8) -> bool {
        true
    }

    fn restore(_: &NodeId, _: &u8, peer: &u8) -> Option<Vec<u8>> {
        Some(vec![*peer])
    }

    fn repair(id: &NodeId, own: Remains<'_, u8>, peers: Vec<Remains<'_, u8>>) -> Repair<u8> {
        match CUTS {
            true => Repair::Complete(own.intact_prefix().collect()),
            false => repair_by_restoring::<Self>(id, own, peers),
        }
    }
}

fn pair<const CUTS: bool>() -> Scenario<Pair<CUTS>> {
    let bounds = Bounds {
        crashes: 0,
        ..Bounds::default()
    };
    let pair = Scenario::new("pair", 2, |id, _| id)
        .bounds(bounds)
        .client([7]);
    pair.always(KEPT, |state| {
        state.clients().outputs().count() == 0 || state.nodes().all(|node| *node.durable() == 7)
    })
}

fn checked<M: Machine>(scenario: Scenario<M>) -> Report {
    let options = Options {
        threads: 1,
        ..Options::default()
    };
    check(scenario, options).expect("the pair can be checked")
}

fn verdict(report: &Report, name: &str) -> Option<Verdict> {
    let mut properties = report.properties.iter();
    properties
        .find(|one| one.name == name)
        .map(|one| one.verdict)
}

#[test]
fn the_default_repair_keeps_what_was_acknowledged() {
    let report = checked(pair::<false>().damaging_records(2, Repairs::FromIntactPeers));
    assert!(report.passed(), "{report:?}");
    assert_eq!(verdict(&report, REPAIRED), Some(Verdict::Found));
}

#[test]
fn a_repair_that_cuts_the_log_fails_only_with_damage() {
    let report = checked(pair::<true>());
    assert!(report.passed() && verdict(&report, REPAIRED).is_none());
    let report = checked(pair::<true>().damaging_records(1, Repairs::FromIntactPeers));
    assert_eq!(verdict(&report, KEPT), Some(Verdict::Violated));
    let trace = report
        .properties
        .iter()
        .find(|one| one.name == KEPT)
        .and_then(|one| one.trace.as_ref());
    assert!(
        format!("{trace:?}").contains("DamageRecords(write 1: [7]"),
        "{trace:?}"
    );
}

#[test]
fn the_default_repair_does_not_use_the_copies_of_a_damaged_peer() {
    let scenario = pair::<false>().client([7]);
    let report = checked(scenario.damaging_records(2, Repairs::FromAnyCopy));
    assert_eq!(verdict(&report, REPAIRABLE), Some(Verdict::Violated));
}

#[test]
fn liveness_is_undecided_with_faults_of_disks_that_its_search_lacks() {
    let stored = || {
        let has = |count| {
            move |state: &State<Scenario<Pair<false>>>| {
                state.nodes().filter(|node| *node.durable() == 7).count() >= count
            }
        };
        pair::<false>().leads_to("copied", has(1), has(2)).losses(0)
    };
    let decide = |scenario| check_liveness(scenario, Options::default()).unwrap();
    assert_eq!(decide(stored()).properties[0].verdict, Verdict::Holds);
    type Change = fn(Scenario<Pair<false>>) -> Scenario<Pair<false>>;
    let faults: [(Change, _); 2] = [
        (|pair| pair.losing_disks(1), "no disk is lost"),
        (
            |pair| pair.damaging_records(1, Repairs::FromIntactPeers),
            "no record is damaged",
        ),
    ];
    for (with_fault, assumption) in faults {
        let report = decide(with_fault(stored()));
        assert_eq!(report.properties[0].verdict, Verdict::Undecided);
        assert!(format!("{report:?}").contains("assume_intact_disks()"));
        let report = decide(with_fault(stored()).with_liveness(Liveness::assume_intact_disks));
        assert_eq!(report.properties[0].verdict, Verdict::Holds);
        assert!(report.assumptions.iter().any(|one| one == assumption));
    }
}

#[test]
fn a_peer_receives_the_fence_of_a_node_whose_disk_is_lost_or_damaged() {
    const UNFENCED: &str = "no node is fenced";
    let fenced = || {
        let bounds = Bounds {
            crashes: 0,
            ..Bounds::default()
        };
        let scenario = Scenario::<Fenced>::new("fence", 2, |_, _| ());
        (scenario.bounds(bounds).client([()]))
            .always(UNFENCED, |state| state.machines().all(|node| !node.0))
    };
    assert_eq!(verdict(&checked(fenced()), UNFENCED), Some(Verdict::Holds));
    for scenario in [
        fenced().losing_disks(1),
        fenced().damaging_records(1, Repairs::Optionally),
    ] {
        let report = checked(scenario);
        assert_eq!(verdict(&report, UNFENCED), Some(Verdict::Violated));
    }
}

/// Sends nothing, and remembers whether it has received a fence.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Fenced(bool);

impl Machine for Fenced {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = bool;
    type Output = ();

    fn apply(disk: &mut bool, (): &()) {
        *disk = true;
    }

    fn start((): &(), _: &bool, _: &mut Effects<Self>) -> Self {
        Fenced(false)
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Receive { .. } => self.0 = true,
            _ => fx.persist(()),
        }
    }

    fn backed(_: NodeId, (): &(), _: &bool) -> bool {
        true
    }

    fn restore((): &(), _: &bool, _: &bool) -> Option<Vec<()>> {
        Some(Vec::new())
    }

    fn fence_message() -> Option<()> {
        Some(())
    }
}

/// The actor engine and the list of gaps recognise damage by these names.
#[test]
fn coverage_lists_damage_and_repair() {
    let scenario = pair::<false>().damaging_records(1, Repairs::FromIntactPeers);
    let covered = check_covered(scenario, Options::default(), &Tuning::default()).unwrap();
    let steps = Vec::from_iter(covered.coverage.of(Category::Request).map(|(step, _)| step));
    assert!(
        DAMAGE_REQUESTS.iter().all(|step| steps.contains(step)),
        "{steps:?}"
    );
}
