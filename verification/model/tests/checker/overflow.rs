//! A search chooses the losses of an overfull network within the sending step. A plain [`System`] loses one message in
//! each step, and is the reference here.

use crate::symmetry::{Flaw, Voter, election};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;
use stateright::{Checker, Model};
use std::collections::HashSet;
use std::sync::{Arc, Mutex};

/// Sends every other node as many messages as a command says, in equal pairs, and counts those that arrive.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Burst(u8);

impl Machine for Burst {
    type Config = Vec<NodeId>;
    type Command = u8;
    type Message = u8;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start(_: &Vec<NodeId>, (): &(), _: &mut Effects<Self>) -> Self {
        Burst(0)
    }
    fn step(&mut self, others: &Vec<NodeId>, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(count) => {
                for node in others {
                    (0..count).for_each(|number| fx.send(*node, number / 2));
                }
            }
            Event::Receive { message, .. } => self.0 += 1 + message,
            Event::Timeout(()) => {}
        }
    }
    fn backed(_: NodeId, message: &u8, (): &()) -> bool {
        *message < 5
    }
}

fn burst(nodes: u32, script: &[u8], in_flight: usize) -> Scenario<Burst> {
    let others = |me, all: &[NodeId]| Vec::from_iter(all.iter().copied().filter(|id| *id != me));
    let bounds = Bounds {
        in_flight,
        crashes: 0,
        ..Bounds::default()
    };
    Scenario::new("burst", nodes, others)
        .bounds(bounds)
        .client(script.to_vec())
}

fn small_election(in_flight: usize) -> Scenario<Voter> {
    election(3, Flaw::None).bounds(Bounds {
        in_flight,
        crashes: 0,
        ..Bounds::default()
    })
}

fn search<M: Machine>(
    scenario: Scenario<M>,
    threads: usize,
    uses_symmetry: bool,
) -> Covered<Report> {
    let options = Options {
        threads,
        shorten_states_max: 0,
        ..Options::default()
    };
    let mut tuning = Tuning::default();
    if !uses_symmetry {
        tuning.ignore_symmetry();
    }
    check_covered(scenario, options, &tuning).expect("a result")
}

type View<M> = fn(&State<Scenario<M>>) -> Vec<u64>;

fn nodes<M: Machine>(state: &State<Scenario<M>>) -> Vec<u64> {
    let nodes = state.hashed_nodes().iter().map(Cached::cached_hash);
    let others = [
        state.hashed_clients().cached_hash(),
        state.spent().crashes.into(),
    ];
    nodes.chain(others).collect()
}

fn whole<M: Machine>(state: &State<Scenario<M>>) -> Vec<u64> {
    let network = state.hashed_network().iter().map(Cached::cached_hash);
    nodes(state).into_iter().chain(network).collect()
}

/// Asserts that an invariant sees the same values of `view` in both searches. Returns the number of states of the search,
/// of the reference, and of the reference without the overfull ones.
fn compare<M: Machine>(
    make: impl Fn() -> Scenario<M>,
    view: View<M>,
    threads: usize,
) -> [usize; 3] {
    let (expected, found) = (Arc::<Mutex<HashSet<_>>>::default(), Arc::default());
    let recording = |seen: &Arc<Mutex<HashSet<Vec<u64>>>>| {
        let seen = Arc::clone(seen);
        make().always("recorded", move |state| {
            seen.lock().expect("a set").insert(view(state));
            true
        })
    };
    let in_flight = Protocol::bounds(&make()).in_flight;
    let (visitor, visited) = stateright::StateRecorder::new_with_accessor();
    let reference = System::new(Arc::new(recording(&expected))).checker();
    let reference = reference.visitor(visitor).spawn_bfs().join();
    let is_within = |state: &&State<_>| state.network().len() <= in_flight;
    let within = visited().iter().filter(is_within).count();
    let report = search(recording(&found), threads, false).report;
    assert!(report.complete(), "{report:?}");
    assert_eq!(
        *found.lock().expect("a set"),
        *expected.lock().expect("a set")
    );
    [report.unique, reference.unique_state_count(), within]
}

#[test]
fn both_treatments_reach_the_same_node_states() {
    for (in_flight, threads) in [(0, 1), (1, 2), (2, 1)] {
        let voting = compare(|| small_election(in_flight), nodes, threads);
        let bursts = compare(|| burst(2, &[3, 2], in_flight), nodes, threads);
        for [found, reference, within] in [voting, bursts] {
            assert_eq!(found, within, "{in_flight} in flight");
            assert!(found < reference, "{found} of {reference}");
        }
    }
}

#[test]
fn property_that_reads_the_network_sees_every_overfull_state() {
    for (in_flight, threads) in [(0, 2), (1, 1), (2, 2)] {
        let [found, _, within] = compare(|| burst(3, &[3], in_flight), whole, threads);
        assert_eq!(found, within);
    }
    compare(|| small_election(1), whole, 1);
}

#[test]
fn state_with_many_choices_is_stored() {
    let [found, reference, within] = compare(|| burst(4, &[4], 1), nodes, 1);
    assert!(
        within < found && found < reference,
        "{within}, {found}, {reference}"
    );
}

#[test]
fn bound_that_reads_the_network_applies_to_the_remaining_messages() {
    let is_within = |state: &State<Scenario<Burst>>| {
        state.network().len() > 2 || state.network().all(|sent| sent.message == 0)
    };
    let make = || burst(3, &[3], 2).bound("second messages in a short queue", 0, is_within);
    let [found, _, within] = compare(make, whole, 1);
    assert_eq!(found, within);
}

fn losses(report: &Report) -> usize {
    let violated = report.violations().next().expect("a violation");
    let steps = violated.trace.as_ref().expect("a trace").steps.iter();
    steps
        .filter(|step| step.headline().starts_with("lost, "))
        .count()
}

#[test]
fn violation_in_an_overfull_network_has_a_step_for_each_loss() {
    for uses_symmetry in [false, true] {
        // Six messages are sent, and the property reads the network only after a request.
        let make = || {
            burst(3, &[3], 1)
                .symmetric()
                .always("never three", |state| {
                    state.clients().seen().is_empty() || state.network().len() != 3
                })
        };
        let report = search(make(), 1, uses_symmetry).report;
        assert_eq!(losses(&report), 3);
        let trace = report.violations().find_map(|one| one.trace.as_ref());
        let file = Counterexample::new("burst", "never three", trace.unwrap());
        assert!(!replay(make(), &file).unwrap().passed());
    }
}

#[test]
fn unbacked_message_is_found_although_the_network_loses_it() {
    for in_flight in [0, 1] {
        let report = search(burst(2, &[11], in_flight), 1, false).report;
        let violated = Vec::from_iter(report.violations().map(|one| &one.name));
        assert_eq!(violated, [BACKED]);
    }
}

#[test]
fn asymmetry_in_an_overfull_network_is_noticed() {
    let scenario = burst(3, &[1], 1)
        .symmetric()
        .always("n3 is quiet", |state| {
            state
                .network()
                .filter(|sent| sent.from == NodeId(3))
                .count()
                < 2
        });
    let found = search(scenario, 1, true);
    assert_eq!(found.report.violations().count(), 1);
    assert!(found.notes[0].starts_with(NO_SYMMETRY), "{:?}", found.notes);
}

#[test]
fn search_on_disk_finds_an_example_in_an_overfull_network() {
    let make = || burst(3, &[3], 1).sometimes("four", |state| state.network().len() == 4);
    let folder = tempfile::tempdir().expect("a directory");
    let mut tuning = Tuning::default();
    tuning.use_checkpoint(Checkpoint::new(folder.path()));
    let options = Options {
        shorten_states_max: 0,
        ..Options::default()
    };
    let on_disk = check_covered(make(), options, &tuning).unwrap().report;
    let in_memory = search(make(), 1, false).report;
    assert!(on_disk.passed(), "{on_disk:?}");
    assert_eq!(on_disk.properties, in_memory.properties);
    let without = search(burst(3, &[3], 1), 1, false).report;
    for report in [on_disk, in_memory] {
        assert_eq!(
            (report.states, report.unique),
            (without.states, without.unique)
        );
    }
}
