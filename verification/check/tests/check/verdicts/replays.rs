//! A replay judges every invariant, and names the one that fails. A shortened run lists only requests with an effect.

use super::bounds::{ANSWERED, Server, retries};
use super::toy::{
    self, Config, Input, Model, Toy, checks, counterexamples, expect, model, replay, run,
};
use quorate_check::{Checks, Evidence, SimulatedModel, describe_replay};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Verdict::Violated;
use quorate_model::{
    Counterexample, KnownBadDesign, ModelScenario, NO_FAILURE, NO_PANIC, Replay, RunModel, Scenario,
};
use stateright::Property;

const EVEN: &str = "the count is even";
const SMALL: &str = "the count is small";
const NOT_SIX: &str = "no step counts to six";

/// A node that sets its count to `answer` at a request. An answer of 8 panics.
fn answering(answer: u8) -> Model {
    let step = move |toy: &mut Toy, _: &Config, input: Input, _: &mut Effects<Toy>| {
        if input.is_some() {
            assert_ne!(answer, 8);
            toy.count = answer;
        }
    };
    let not_six = |_: &Config, _: &Toy, after: &Toy| match after.count {
        6 => Err(NOT_SIX),
        _ => Ok(()),
    };
    model(1, step)
        .client([0; 3])
        .always(SMALL, |state| toy::highest_count(state) < 10)
        .always(EVEN, |state| toy::highest_count(state).is_multiple_of(2))
        .each_step_named(&[NOT_SIX], not_six)
}

fn simulated(answer: u8) -> Checks {
    checks().simulation("toy", move |_| SimulatedModel::new(answering(answer)))
}

#[track_caller]
fn assert_names(checks: Checks, file: &Counterexample, property: &str) {
    let replay = replay(checks, file);
    assert_eq!(replay.violated_instead(), Some(property), "{replay}");
    let text = describe_replay(file, &replay);
    let first = format!("another property is violated: {property}\n");
    assert!(text.starts_with(&first), "{text}");
}

/// Replays `file`, which has an odd count, after a correct fix and after wrong ones.
#[track_caller]
fn assert_judges_all(make: impl Fn(u8) -> Checks, file: &Counterexample, panic: &str) {
    assert_eq!(file.violates, EVEN);
    assert!(replay(make(2), file).passed());
    let again = replay(make(1), file).to_string();
    assert!(again.starts_with("still violated"), "{again}");
    for (answer, property) in [(10, SMALL), (6, NOT_SIX), (8, panic)] {
        assert_names(make(answer), file, property);
    }
}

#[test]
fn the_file_of_a_search_names_another_property_that_fails() {
    let make = |answer| checks().safety(answering(answer));
    let file = &counterexamples(&run(make(1)))[0];
    assert_judges_all(make, file, NO_FAILURE);
    // If both fail, the file's own property is reported.
    let both = replay(make(11), file);
    assert!(
        !both.passed() && both.violated_instead().is_none(),
        "{both}"
    );
}

#[test]
fn the_steps_of_a_simulation_name_another_property_that_fails() {
    let file = &counterexamples(&run(simulated(1)))[0];
    assert_judges_all(simulated, file, NO_FAILURE);
}

#[test]
fn the_seed_of_a_simulation_names_another_property_that_fails() {
    let file = format!("configuration: toy (simulated)\nviolates: {EVEN}\nseed 0");
    assert_judges_all(simulated, &file.parse().unwrap(), NO_PANIC);
}

#[test]
fn the_property_that_a_known_bad_design_must_break_is_no_failure_of_a_replay() {
    let file = &counterexamples(&run(checks().safety(answering(1))))[0];
    let design = KnownBadDesign {
        protocol: answering(10),
        breaks: SMALL,
    };
    assert!(replay(checks().safety(design), file).passed());
}

#[test]
fn a_lasso_names_an_invariant_or_another_liveness_property_that_fails() {
    let file = &counterexamples(&run(checks().liveness(retries(Server::AnswersOnce, 0))))[0];
    assert_eq!(file.violates, ANSWERED);
    let fixed = || retries(Server::AnswersAlways, 0);
    let unanswered = fixed().always("early", |state| state.machines().all(|toy| toy.phase < 2));
    assert_names(checks().liveness(unanswered), file, "early");
    let stuck = fixed().eventually("more", |state| state.machines().any(|toy| toy.phase == 3));
    assert_names(checks().liveness(stuck), file, "more");
}

/// A plain model whose only step leads from 0 to this number.
struct Answer(u8);

impl stateright::Model for Answer {
    type State = u8;
    type Action = &'static str;

    fn init_states(&self) -> Vec<u8> {
        vec![0]
    }

    fn actions(&self, state: &u8, actions: &mut Vec<&'static str>) {
        actions.extend((*state == 0).then_some("answer"));
    }

    fn next_state(&self, _: &u8, _: &'static str) -> Option<u8> {
        assert_ne!(self.0, 8);
        Some(self.0)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SMALL, |_, count: &u8| *count < 10),
            Property::always(EVEN, |_, count: &u8| count.is_multiple_of(2)),
            Property::eventually("above 3", |_, count: &u8| *count > 3),
        ]
    }
}

#[test]
fn the_file_of_a_plain_model_names_another_property_that_fails() {
    let make = |answer| checks().model(ModelScenario::new("plain", Answer(answer)));
    for (wrong, property) in [(5, EVEN), (2, "above 3")] {
        let files = counterexamples(&run(make(wrong)));
        let file = files.iter().find(|file| file.violates == property).unwrap();
        assert!(replay(make(4), file).passed());
        assert_names(make(10), file, SMALL);
        assert_names(make(8), file, NO_FAILURE);
    }
}

#[test]
fn a_request_that_is_queued_unseen_is_listed_only_if_the_failure_needs_it() {
    /// Adds up its commands, and counts them. Its debug output shows neither.
    #[derive(Clone, Default, PartialEq, Eq, Hash)]
    struct Opaque(u8, u8);

    impl std::fmt::Debug for Opaque {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Opaque")
        }
    }

    impl Machine for Opaque {
        type Config = ();
        type Command = u8;
        type Message = ();
        type Timer = ();
        type Record = ();
        type Durable = ();
        type Output = ();
        fn apply((): &mut (), (): &()) {}
        fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
            Opaque::default()
        }
        fn step(&mut self, (): &(), event: Event<Self>, _: &mut Effects<Self>) {
            if let Event::Command(command) = event {
                *self = Opaque(self.0 + command, self.1 + 1);
            }
        }
        fn backed(_: NodeId, (): &(), (): &()) -> bool {
            true
        }
    }

    let runs = run(checks().simulation("toy", |_| {
        let model = Scenario::<Opaque>::new("toy", 1, |_, _| ()).client([0, 4, 0, 6]);
        SimulatedModel::new(model.always(SMALL, |state| state.machines().all(|node| node.0 < 10)))
    }));
    assert_eq!(expect(&runs, SMALL, Violated).listed_steps(), Some(2));
}

#[test]
fn requests_that_only_advance_a_script_are_in_the_file_but_not_in_the_text() {
    let make = || {
        checks().simulation("toy", |_| {
            let step = |toy: &mut Toy, _: &Config, input: Input, _: &mut Effects<Toy>| {
                if let Some(Event::Command(command)) = input {
                    toy.count += command;
                }
            };
            let model = model(1, step).client([0, 0, 4, 0, 6]);
            SimulatedModel::new(model.always(SMALL, |state| toy::highest_count(state) < 10))
        })
    };
    let runs = run(make());
    let Some(Evidence::Trace(trace)) = &expect(&runs, SMALL, Violated).evidence else {
        panic!("{runs:?}");
    };
    let text = trace.to_string();
    assert!(text.contains("1. client 0 asks n1: 4"), "{text}");
    assert!(text.contains("2. client 0 asks n1: 6"), "{text}");
    assert!(text.contains("not listed: 3"), "{text}");
    assert!(!text.contains("asks n1: 0") && !trace.to_svg().contains("asks n1: 0"));
    let file = &counterexamples(&runs)[0];
    assert_eq!(file.steps.len(), 5);
    assert!(matches!(replay(make(), file), Replay::Violated(again) if again.steps == trace.steps));
}

#[test]
fn a_request_whose_answer_waits_for_a_sync_is_listed() {
    // The answer to the second command is released together with that to the first.
    let step = |_: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(command)) = input {
            if command == 1 {
                fx.persist(1);
            }
            fx.output(command);
        }
    };
    let model = model(1, step).client([1, 2, 3]);
    let model = model.always(SMALL, |state| state.clients().outputs().all(|one| *one < 3));
    let steps = "client 0 asks n1: 1\nclient 0 asks n1: 2\nn1 disk has synced\nclient 0 asks n1: 3";
    let file = format!("configuration: toy\nviolates: {SMALL}\n{steps}");
    let trace = RunModel::new(model).replay(&file.parse().expect("a counterexample"));
    let text = trace.expect("a violation").to_string();
    assert!(text.contains("asks n1: 2"), "{text}");
}
