//! stateright's `ActorModel`s as protocols.

use crate::models::{finding, run, trace};
use quorate_check::{ActorSelection, Checks, Engine, Summary, Table, conclusion, passed};
use quorate_model::actors::{ActorScenario, ActorScenarioError, SAME_STATES};
use quorate_model::{Bounds, Verdict};
use stateright::actor::{
    Actor, ActorModel, ActorModelState, Envelope, Id, LossyNetwork, Network, Out,
};
use stateright::{Checker, Expectation, Model};
use std::borrow::Cow;

const PROPERTY: &str = "the property";

/// Sends its numbers to the first actor when it starts, and keeps the first three that it receives.
#[derive(Clone)]
struct Voter(&'static [u8]);

impl Actor for Voter {
    type Msg = u8;
    type State = Vec<u8>;
    type Timer = ();
    type Storage = ();
    type Random = ();

    fn on_start(&self, _: Id, _: &Option<()>, out: &mut Out<Self>) -> Vec<u8> {
        self.0.iter().for_each(|vote| out.send(Id::from(0), *vote));
        Vec::new()
    }

    fn on_msg(&self, _: Id, votes: &mut Cow<Vec<u8>>, _: Id, vote: u8, _: &mut Out<Self>) {
        if votes.len() < 3 {
            votes.to_mut().push(vote);
        }
    }
}

type Voters = ActorModel<Voter>;
type Invariant = fn(&Voters, &ActorModelState<Voter>) -> bool;

/// Two actors on stateright's default network, which duplicates. The second one votes.
fn voters(votes: &'static [u8], invariant: Invariant) -> Voters {
    let model = ActorModel::new((), ()).actors([Voter(&[]), Voter(votes)]);
    model.property(Expectation::Always, PROPERTY, invariant)
}

fn no_majority(_: &Voters, state: &ActorModelState<Voter>) -> bool {
    state.actor_states[0].len() < 3
}

fn is_sorted(_: &Voters, state: &ActorModelState<Voter>) -> bool {
    state.actor_states[0].is_sorted()
}

fn converted(model: Voters) -> ActorScenario<Voter> {
    ActorScenario::new("voters", model).unwrap()
}

/// Requires the verdict from stateright, and from the conversion alone.
fn assert_both(expected: Verdict, model: impl Fn() -> Voters) {
    let theirs = model().checker().spawn_bfs().join();
    assert_eq!(
        theirs.discovery(PROPERTY).is_some(),
        expected == Verdict::Violated
    );
    let runs = run(Checks::new("toy").safety(converted(model())));
    assert_eq!(
        finding(&runs, Engine::Safety, PROPERTY).verdict,
        expected,
        "{}",
        Table(&runs)
    );
}

#[test]
fn the_default_network_duplicates_without_limit() {
    assert_both(Verdict::Violated, || voters(&[1], no_majority));
}

#[test]
fn a_message_of_the_initial_network_is_duplicated_too() {
    let (src, dst) = (Id::from(9), Id::from(0));
    let network = || Network::new_unordered_duplicating([Envelope { src, dst, msg: 1 }]);
    assert_both(Verdict::Violated, || {
        voters(&[], no_majority).init_network(network())
    });
}

#[test]
fn an_actor_crashes_any_number_of_times() {
    // Each restart sends the vote again, so a majority needs two crashes.
    assert_both(Verdict::Violated, || {
        voters(&[1], no_majority)
            .init_network(Network::new_unordered_nonduplicating([]))
            .max_crashes(1)
            .within_boundary(|_, state| state.network.len() < 3)
    });
}

#[test]
fn no_more_actors_are_down_together_than_the_model_allows() {
    let model = || voters(&[1], |_, state| state.crashed.contains(&false));
    assert_both(Verdict::Holds, || model().max_crashes(1));
    assert_both(Verdict::Violated, || model().max_crashes(2));
}

#[test]
fn a_property_sees_that_a_message_is_lost() {
    let model = || {
        voters(&[1], |_, state| {
            state.network.len() + state.actor_states[0].len() == 1
        })
        .init_network(Network::new_unordered_nonduplicating([]))
    };
    assert_both(Verdict::Holds, model);
    assert_both(Verdict::Violated, || {
        model().lossy_network(LossyNetwork::Yes)
    });
}

#[test]
fn an_ordered_network_keeps_the_order_of_an_actors_messages_to_itself_too() {
    for voter in [0, 1] {
        let model = |network| {
            let mut model = voters(&[], is_sorted).init_network(network);
            model.actors[voter] = Voter(&[1, 2, 3]);
            model
        };
        assert_both(Verdict::Holds, || model(Network::new_ordered([])));
        assert_both(Verdict::Violated, || {
            model(Network::new_unordered_nonduplicating([]))
        });
    }
}

#[test]
fn an_ordered_network_may_begin_with_messages_of_clients_only() {
    let model = |src: usize| {
        let (src, dst) = (Id::from(src), Id::from(0));
        let network = Network::new_ordered([2, 1].map(|msg| Envelope { src, dst, msg }));
        voters(&[], |_, state| state.actor_states[0].first() != Some(&1)).init_network(network)
    };
    assert_both(Verdict::Holds, || model(9));
    let refusal = ActorScenario::new("voters", model(1)).err();
    assert_eq!(refusal, Some(ActorScenarioError::OrderedNetwork));
}

#[test]
fn the_engine_actors_keeps_unlimited_faults() {
    let model = || {
        voters(&[1], is_sorted)
            .max_crashes(1)
            .lossy_network(LossyNetwork::Yes)
    };
    let source = move || Checks::new("toy").safety(converted(model()));
    let actors = Checks::new("toy").with_actors(&source, &ActorSelection::default());
    let runs = run(actors.unwrap().0);
    assert_eq!(
        finding(&runs, Engine::Safety, SAME_STATES).verdict,
        Verdict::Holds
    );
}

#[test]
fn a_narrowed_model_says_so_in_its_verdict() {
    let model = converted(voters(&[1], no_majority)).bounds(Bounds {
        duplications: 0,
        ..Bounds::default()
    });
    let runs = run(Checks::new("toy").safety(model));
    assert!(passed(&runs), "{}", Table(&runs));
    let line = "`voters` is narrower than the stateright model: duplications in a run 0, messages in flight 4";
    assert!(
        Summary(&runs).to_string().contains(line),
        "{}",
        Summary(&runs)
    );
    assert!(conclusion(&runs).ends_with("; narrower than the stateright model"));
}

#[test]
fn a_trace_shows_each_message_once() {
    let runs = run(Checks::new("toy").safety(converted(voters(&[1], no_majority))));
    let text = trace(finding(&runs, Engine::Safety, PROPERTY)).to_string();
    assert_eq!(
        text.matches("n2 → n1: 1 (a copy stays in flight)").count(),
        3,
        "{text}"
    );
    assert!(!text.contains("outputs:"), "{text}");
}

#[test]
fn a_simulated_trace_shows_each_message_once() {
    let model = || converted(voters(&[1, 2, 3], no_majority));
    let checks = Checks::new("toy").actor_model(model);
    let runs = run(checks.only(|task| task.engine() == Engine::Simulation));
    let text = trace(finding(&runs, Engine::Simulation, PROPERTY)).to_string();
    assert!(
        text.contains("n2 → n1: 3") && !text.contains("outputs:"),
        "{text}"
    );
}

#[test]
fn behaviours_that_only_the_original_has_are_found_and_replayed() {
    let nonduplicating = || Network::new_unordered_nonduplicating([]);
    let to_itself = |invariant| {
        let mut model = voters(&[], invariant);
        model.actors[0] = Voter(&[1]);
        model
    };
    let duplicated = || to_itself(no_majority);
    let lost = || {
        to_itself(|_, state| state.network.len() + state.actor_states[0].len() == 1)
            .init_network(nonduplicating())
            .lossy_network(LossyNetwork::Yes)
    };
    let crashed = || {
        voters(&[1], |_, state| {
            !state.crashed[0] || state.actor_states[0].is_empty()
        })
        .init_network(nonduplicating())
        .max_crashes(1)
        .within_boundary(|_, state| state.network.len() < 2)
    };
    for model in [&duplicated as &dyn Fn() -> Voters, &lost, &crashed] {
        assert_both(Verdict::Violated, model);
        let checks = || Checks::new("toy").safety(converted(model()));
        let kept = crate::models::counterexample(
            "voters",
            finding(&run(checks()), Engine::Safety, PROPERTY),
        );
        assert!(
            !quorate_check::replay(checks(), &kept)
                .unwrap()
                .unwrap()
                .passed(),
            "{kept}"
        );
    }
}

#[test]
fn the_default_limit_on_messages_is_named_if_it_cuts_off_a_step() {
    /// Sends this many messages at once, after its second timeout.
    #[derive(Clone)]
    struct Burst(usize);

    impl Actor for Burst {
        type Msg = ();
        type State = u8;
        type Timer = ();
        type Storage = ();
        type Random = ();

        fn on_start(&self, _: Id, _: &Option<()>, out: &mut Out<Self>) -> u8 {
            out.set_timer((), stateright::actor::model_timeout());
            0
        }

        fn on_timeout(&self, _: Id, timeouts: &mut Cow<u8>, (): &(), out: &mut Out<Self>) {
            *timeouts.to_mut() += 1;
            match **timeouts {
                1 => out.set_timer((), stateright::actor::model_timeout()),
                _ => (0..self.0).for_each(|_| out.send(Id::from(1), ())),
            }
        }
    }

    let summary = |messages| {
        let model = ActorModel::new((), ())
            .actors([Burst(messages), Burst(0)])
            .init_network(Network::new_ordered([]));
        let scenario = ActorScenario::new("burst", model).unwrap();
        Summary(&run(Checks::new("toy").safety(scenario))).to_string()
    };
    assert!(summary(70).contains("narrower than the stateright model: messages in flight 64"));
    assert!(!summary(3).contains("narrower"));
}

#[test]
fn liveness_says_if_it_has_not_duplicated_a_message_to_the_sender() {
    let summary = |voter: usize| {
        let checks = Checks::new("toy").actor_model(move || {
            let mut model = voters(&[], is_sorted);
            model.actors[voter] = Voter(&[1]);
            converted(
                model.property(Expectation::Eventually, "a vote", |_, state| {
                    !state.actor_states[0].is_empty()
                }),
            )
        });
        Summary(&run(checks.only(|task| task.engine() == Engine::Liveness))).to_string()
    };
    let note =
        "narrower than the stateright model: an actor's messages to itself arrive exactly once";
    assert!(summary(0).contains(note), "{}", summary(0));
    assert!(!summary(1).contains("narrower"), "{}", summary(1));
}
