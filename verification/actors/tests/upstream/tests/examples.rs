//! stateright's examples give the same results under Quorate as under stateright, and one runs as three processes.

use quorate::checking::model::actors::{ModelActor, ModelHistory};
use quorate::checking::model::check_liveness;
use quorate::checking::{ActorScenario, Checks, Options, Settings, Table, Verdict, check, passed};
use quorate_actors_upstream::{abd, lww, paxos, single_copy};
use quorate_tests::console::Console;
use quorate_tests::process::free_addresses;
use stateright::actor::{ActorModel, Network};
use stateright::{Checker, Expectation, HasDiscoveries, Model};
use std::process::Command;

fn scenario<A: ModelActor, C: Send + Sync, H: ModelHistory>(
    model: ActorModel<A, C, H>,
) -> ActorScenario<A, C, H> {
    ActorScenario::new("example", model).expect("the model has actors")
}

/// Checks that both checkers visit the same number of states, which is returned, and that all properties are satisfied.
fn both_pass<A: ModelActor, C: Send + Sync + 'static, H: ModelHistory>(
    make: impl Fn() -> ActorModel<A, C, H>,
) -> usize {
    let theirs = make().checker().spawn_bfs().join();
    theirs.assert_properties();
    let ours = check(scenario(make()), Options::default()).expect("the search has a result");
    assert!(ours.complete() && ours.passed(), "{:#?}", ours.properties);
    for property in make().properties {
        assert!(ours.property(property.name).is_some(), "{}", property.name);
    }
    assert_eq!(ours.unique, theirs.unique_state_count());
    ours.unique
}

#[test]
fn paxos_is_linearizable_in_the_same_states() {
    assert!(both_pass(|| paxos::model(1, 3)) > 100);
}

#[test]
#[ignore = "repeats a test with a second client"]
fn paxos_is_linearizable_in_the_same_states_at_length() {
    assert_eq!(both_pass(|| paxos::model(2, 3)), 16_668);
}

#[test]
fn the_abd_register_is_linearizable_in_the_same_states() {
    assert_eq!(both_pass(|| abd::model(2, 2)), 544);
}

/// Checks that both checkers find `property` violated, and returns the length of Quorate's counterexample.
fn both_refute<A: ModelActor, C: Send + Sync + 'static, H: ModelHistory>(
    make: impl Fn() -> ActorModel<A, C, H>,
    property: &'static str,
) -> Option<usize> {
    let theirs = make().checker().finish_when(HasDiscoveries::AnyFailures);
    theirs.spawn_bfs().join().assert_any_discovery(property);
    let ours = check(scenario(make()), Options::default()).expect("the search has a result");
    let violated = ours.violations().find(|one| one.name == property);
    violated.expect("Quorate finds the violation too").length
}

#[test]
fn random_choices_and_messages_to_oneself_give_the_same_states_and_verdict() {
    // The example has a bug: a write can take a timestamp below one that its actor has merged.
    assert_eq!(both_refute(lww::model, "eventually consistent"), Some(9));
    let all_states = || {
        let mut model = lww::model();
        model.properties[0].condition = |_, _| true;
        model
    };
    assert!(both_pass(all_states) > 100);
}

#[test]
fn a_single_copy_is_linearizable_and_two_are_not() {
    assert_eq!(both_pass(|| single_copy::model(2, 1)), 93);
    let two_copies = || single_copy::model(2, 2);
    assert_eq!(both_refute(two_copies, "linearizable"), Some(4));
}

#[test]
fn a_crash_of_an_actor_without_storage_breaks_linearizability() {
    both_refute(|| single_copy::model(1, 1).max_crashes(1), "linearizable");
}

#[test]
fn abd_answers_under_fairness_unless_messages_are_lost() {
    use stateright::actor::LossyNetwork::{No, Yes};
    for (lossy, expected) in [(No, Verdict::Holds), (Yes, Verdict::Violated)] {
        let model = abd::model(1, 2).lossy_network(lossy);
        let model = model.property(Expectation::Eventually, "both are answered", |_, state| {
            state.history.len() == 2 && state.network.len() == 0
        });
        let report = check_liveness(scenario(model), Options::default()).unwrap();
        assert_eq!(report.properties[0].verdict, expected);
    }
}

#[test]
fn the_simulator_leaves_out_the_faults_that_a_model_excludes() {
    let simulate = |crashes: usize| {
        let checks = Checks::new("register")
            .actor_model(move || scenario(single_copy::model(2, 1).max_crashes(crashes)))
            .only(|task| task.simulation().is_some());
        let settings = Settings {
            runs: 50,
            ..Settings::default()
        };
        checks.run(&settings).unwrap()
    };
    let runs = simulate(0);
    assert!(passed(&runs), "{}", Table(&runs));
    assert_eq!(simulate(1)[0].findings[0].verdict, Verdict::Violated);
}

#[test]
fn abd_on_an_ordered_network_has_the_states_of_stateright() {
    let model = || abd::model(2, 2).init_network(Network::new_ordered([]));
    let theirs = model().checker().spawn_bfs().join();
    let ours = check(scenario(model()), Options::default()).unwrap();
    assert!(ours.passed());
    assert_eq!(ours.unique, theirs.unique_state_count());
}

#[test]
fn abd_runs_as_three_processes_and_survives_the_loss_of_one() {
    let data = tempfile::tempdir().unwrap();
    let peers = free_addresses::<3>().map(|[address, _]| address);
    let [mut first, mut second, mut third] = ["1", "2", "3"].map(|id| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_abd-node"));
        Console::start(command.arg(id).arg(data.path().join(id)).args(&peers))
    });
    for server in [&mut first, &mut second, &mut third] {
        assert_eq!(server.line(), "connected");
    }
    assert_eq!(first.ask("put X"), "PutOk(1)");
    drop(first);
    assert_eq!(second.ask("get"), "GetOk(1, 'X')");
    assert_eq!(third.ask("put Y"), "PutOk(1)");
    assert_eq!(second.ask("get"), "GetOk(2, 'Y')");
}
