//! A check does to a machine everything that the production driver does.

mod machine;

use self::machine::{Bits, Flaw, LOW};
use quorate_check::{Checks, Engine, Run, Settings, SimulatedModel, Table, assumptions, passed};
use quorate_machine::NodeId;
use quorate_model::{BACKED, NO_PANIC, Scenario, State, Verdict};
use quorate_simulator::{DRIVER_COUNTERS, PROGRESS};

const ON_BOTH: &str = "acknowledged bits are on both disks";
const IN_MEMORY: &str = "a node knows the bits on its disk";
const WHOLE: &str = "no part of a command is dropped";
const ENCODING: &str = "messages and records survive their encoding";

/// Each method of `Machine`, with the flaw in it and the properties that may report that flaw.
const METHODS: [(&str, Flaw, &[&str]); 14] = [
    (
        "apply",
        Flaw::Apply,
        &[
            BACKED,
            ON_BOTH,
            "the halves of a record give the same durable state",
        ],
    ),
    ("start", Flaw::Start, &[IN_MEMORY]),
    ("step", Flaw::Step, &[BACKED]),
    (
        "checkpoint",
        Flaw::Checkpoint,
        &["a checkpoint gives the same durable state"],
    ),
    (
        "compact",
        Flaw::Compact,
        &["a compacted log gives the same durable state"],
    ),
    ("waits_for", Flaw::WaitsFor, &[NO_PANIC]),
    ("split", Flaw::Split, &[PROGRESS]),
    (
        "split_record",
        Flaw::SplitRecord,
        &["the halves of a record give the same durable state"],
    ),
    ("hash_retransmitted", Flaw::HashRetransmitted, &[PROGRESS]),
    ("backed", Flaw::Backed, &[BACKED]),
    ("restore", Flaw::Restore, &[ON_BOTH]),
    ("fence_message", Flaw::FenceMessage, &[IN_MEMORY]),
    ("outline", Flaw::Outline, &[ON_BOTH]),
    ("repair", Flaw::Repair, &[ON_BOTH]),
];

/// The model of the starter crate, for a set of bits.
fn model(flaw: Flaw) -> Scenario<Bits> {
    let agree = |state: &State<Scenario<Bits>>| {
        let disks = Vec::from_iter(state.nodes().map(|node| node.durable()));
        disks[0] == disks[1]
    };
    Scenario::<Bits>::new("two nodes", 2, |me, _| (NodeId(3 - me.0), flaw))
        .client([0x11])
        .client([0x22])
        .always(ON_BOTH, |state| {
            let mut outputs = state.clients().outputs();
            outputs.all(|bits| state.nodes().all(|node| node.durable() & bits == *bits))
        })
        .always(IN_MEMORY, |state| {
            let mut running = state.nodes().filter_map(|node| node.up());
            running.all(|up| *up.durable & !up.machine.known == 0)
        })
        .always(WHOLE, |state| {
            state
                .machines()
                .all(|node| node.accepted & LOW == node.accepted >> 4)
        })
        .no_deadlock(agree)
        .losses(1)
        .leads_to(
            "the disks agree in the end",
            move |state| !agree(state),
            agree,
        )
}

/// The simulation of `checks`, with the seeds that `check_in_test` has. The searches call only the methods that every machine has.
fn simulate(checks: Checks) -> Vec<Run> {
    let settings = Settings {
        threads: 1,
        runs: Settings::for_tests().runs,
        ..Settings::default()
    };
    let simulation = checks.only(|task| task.engine() == Engine::Simulation);
    simulation.run_all(&settings)
}

fn checks(flaw: Flaw) -> Checks {
    let checks = Checks::new("bits").protocol(move || model(flaw));
    checks.encoded::<Bits>()
}

#[track_caller]
fn expect_violation(flaw: Flaw, properties: &[&str]) {
    let runs = simulate(checks(flaw));
    let finding = &runs[0].findings[0];
    let is_expected = properties.contains(&finding.property.as_str());
    assert!(
        finding.verdict == Verdict::Violated && is_expected,
        "{flaw:?}: {}",
        Table(&runs)
    );
}

#[test]
fn a_correct_machine_passes_every_action_of_the_driver() {
    let runs = simulate(checks(Flaw::None));
    assert!(passed(&runs), "{}", Table(&runs));
    let coverage = runs[0].coverage();
    for name in DRIVER_COUNTERS {
        assert!(coverage.iter().any(|(_, other, _)| other == name), "{name}");
    }
    let assumed = "assumed for simulation: progress is not checked (no liveness property was tested after the last fault)\n\
                   assumed for simulation: a run has 20 s of faults\n\
                   assumed for simulation: an outage lasts up to 6 s, and all faults end\n\
                   assumed for simulation: clocks run at half to twice their speed (`drifting`)\n";
    assert_eq!(assumptions(&runs), assumed);
}

#[test]
fn a_flaw_in_any_method_of_machine_fails() {
    for (_, flaw, properties) in METHODS {
        expect_violation(flaw, properties);
    }
    expect_violation(Flaw::EndlessCompaction, &["a compaction ends"]);
}

#[test]
fn every_method_of_machine_has_a_flaw_that_is_tested() {
    let source = std::fs::read_to_string("../../crates/machine/src/lib.rs").unwrap();
    let lines = source
        .lines()
        .skip_while(|line| !line.starts_with("pub trait Machine"));
    let lines = lines.take_while(|line| *line != "}");
    let methods = lines.filter_map(|line| line.strip_prefix("    fn ")?.split(['(', '<']).next());
    assert_eq!(
        Vec::from_iter(methods),
        METHODS.map(|(name, ..)| name),
        "the simulator must call each method as the driver does, and find a flaw in it"
    );
}

#[test]
fn a_wrong_reaction_to_an_answer_of_effects_fails() {
    expect_violation(Flaw::HasTimeFor, &[WHOLE]);
    expect_violation(Flaw::CatchPanic, &[NO_PANIC]);
}

#[test]
fn a_wrong_encoding_fails_or_the_verdict_says_that_nothing_was_encoded() {
    expect_violation(Flaw::MessageWire, &[ENCODING]);
    expect_violation(Flaw::RecordWire, &[ENCODING]);

    let first = Checks::new("bits").encoded::<Bits>();
    assert!(!passed(&simulate(
        first.protocol(|| model(Flaw::RecordWire))
    )));

    let runs = simulate(Checks::new("bits").protocol(|| model(Flaw::RecordWire)));
    assert!(passed(&runs), "{}", Table(&runs));
    assert!(assumptions(&runs).contains("messages and records are not encoded"));
}

#[test]
fn a_model_without_lost_disks_is_not_repaired() {
    let checks = Checks::new("bits").protocol(|| model(Flaw::Restore).losing_disks(0));
    let runs = simulate(checks);
    assert!(passed(&runs), "{}", Table(&runs));
}

#[test]
fn properties_see_only_one_lost_disk_at_a_time() {
    let checks = Checks::new("bits").simulation("lost disks", |_| {
        let model = Scenario::<Bits>::new("two nodes", 2, |me, _| (NodeId(3 - me.0), Flaw::None));
        let model = model.client([0x11, 0x22, 0x44, 0x88]).ordered();
        let model = model.losing_disks(1).always("one disk is left", |state| {
            !state.nodes().all(|node| node.is_lost())
        });
        SimulatedModel::new(model)
    });
    // With this seed, a fault keeps a node down after its restore, and the next one is the loss of the other disk.
    let runs = checks.encoded::<Bits>().run_all(&Settings {
        threads: 1,
        seed: 172,
        runs: 1,
        ..Settings::default()
    });
    assert!(passed(&runs), "{}", Table(&runs));
}
