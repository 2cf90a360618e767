//! Deadlock of a protocol, and the assumptions that a verdict names.

use super::toy::{Config, Input, Message, Model, TICKS, Timer, Toy};
use super::toy::{checks, expect, expect_violation, model, run};
use quorate_check::{ActorSelection, assumptions, junit, passed, write_report};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{Holds, Undecided, Violated};
use quorate_model::actors::ActorNetwork;
use quorate_model::{Bounds, NO_DEADLOCK, NO_DEADLOCK_WITHOUT_LOSSES, State};

const WAITING: u8 = 1;
const ANSWERED: u8 = 2;

#[derive(Clone, Copy, PartialEq)]
enum Design {
    AsksOnce,
    Retries,
    /// A node that waits for an answer gives none.
    IgnoresWhileWaiting,
}

/// Each of two nodes may ask the other.
fn asking(design: Design) -> Model {
    let step =
        move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
            Some(Event::Command(_) | Event::Timeout(_)) => {
                toy.phase = WAITING;
                fx.send(config.peers[0], Message::Ask);
                if design == Design::Retries {
                    fx.arm(Timer::Retry, TICKS);
                }
            }
            Some(Event::Receive {
                message: Message::Answer,
                ..
            }) => {
                toy.phase = ANSWERED;
                fx.disarm(Timer::Retry);
            }
            Some(_) if design == Design::IgnoresWhileWaiting && toy.phase == WAITING => {}
            Some(_) => fx.send(config.peers[0], Message::Answer),
            None => {}
        };
    [1, 2].into_iter().fold(model(2, step), |model, own| {
        model
            .client_fn(move |me, node| (me.request().is_none() && node == NodeId(own)).then_some(0))
    })
}

fn is_answered(state: &State<Model>) -> bool {
    state.machines().all(|toy| toy.phase == ANSWERED)
}

#[test]
fn a_request_without_a_retry_is_a_deadlock_if_it_can_be_lost() {
    let with = |links: fn(Model) -> Model, design| {
        checks().protocol(move || links(asking(design)).no_deadlock(is_answered))
    };
    for links in [|model| model, Model::ordered] {
        expect_violation(
            || with(links, Design::AsksOnce),
            NO_DEADLOCK,
            "is not final",
        );
        expect(&run(with(links, Design::Retries)), NO_DEADLOCK, Holds);
    }
    let reliable = |design| with(Model::ordered_without_losses, design);
    expect(&run(reliable(Design::AsksOnce)), NO_DEADLOCK, Holds);
    expect(
        &run(reliable(Design::IgnoresWhileWaiting)),
        NO_DEADLOCK,
        Violated,
    );
}

#[test]
fn nodes_that_wait_for_each_other_are_a_deadlock_without_any_loss() {
    let make =
        |design| checks().protocol(move || asking(design).no_deadlock_without_losses(is_answered));
    let property = NO_DEADLOCK_WITHOUT_LOSSES;
    expect(&run(make(Design::AsksOnce)), property, Holds);
    expect_violation(
        || make(Design::IgnoresWhileWaiting),
        property,
        "has any effect",
    );
}

#[test]
fn the_actor_model_decides_deadlock_without_losses_only_on_the_unordered_network() {
    let on = |design, networks: &[ActorNetwork]| {
        let source = || checks().safety(asking(design).no_deadlock_without_losses(is_answered));
        let mut selection = ActorSelection::default();
        selection.networks = networks.to_vec();
        run(checks().with_actors(&source, &selection).unwrap().0)
    };
    let property = NO_DEADLOCK_WITHOUT_LOSSES;
    let runs = on(Design::AsksOnce, &[]);
    assert!(passed(&runs));
    assert_eq!(
        assumptions(&runs),
        "assumed for safety: no node crashes (`crashes`)\n"
    );
    expect(&on(Design::IgnoresWhileWaiting, &[]), property, Violated);
    for network in [ActorNetwork::Ordered, ActorNetwork::Duplicating] {
        let runs = on(Design::AsksOnce, &[network]);
        expect(&runs, property, Undecided);
        assert!(!assumptions(&runs).contains("no message is duplicated"));
    }
}

#[test]
fn a_crash_can_cause_a_deadlock_but_is_no_way_out() {
    let make = || {
        let crashing = asking(Design::Retries).bounds(Bounds::default());
        checks().safety(crashing.no_deadlock(is_answered))
    };
    let runs = run(make());
    // Both requests, the crash that makes a node forget its own, its restart, and the answer to the other node.
    assert_eq!(expect(&runs, NO_DEADLOCK, Violated).length, Some(6));
}

#[test]
fn a_bound_causes_no_deadlock() {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        toy.count += u8::from(input.is_some());
        fx.arm(Timer::Tick, TICKS);
    };
    let bounded = model(1, step).at_most("count", 3, super::toy::highest_count);
    expect(
        &run(checks().safety(bounded.no_deadlock(|_| false))),
        NO_DEADLOCK,
        Holds,
    );
}

fn answering(design: Design, losses: u8) -> Model {
    let is_waiting = |state: &State<Model>| state.machines().any(|toy| toy.phase == WAITING);
    let model = asking(design).copies(1).losses(losses);
    model.leads_to("answered", is_waiting, move |state| !is_waiting(state))
}

#[test]
fn every_report_says_that_no_message_is_lost() {
    let runs = run(checks().liveness(answering(Design::AsksOnce, 0)));
    assert!(passed(&runs));
    let line = "assumed for liveness: no message is lost (`losses`)";
    assert_eq!(assumptions(&runs).lines().next(), Some(line));
    let directory = tempfile::tempdir().unwrap();
    let page = write_report("toys", &runs, directory.path()).unwrap();
    assert!(std::fs::read_to_string(page).unwrap().contains(line));
    let json = std::fs::read_to_string(directory.path().join("report.json")).unwrap();
    assert!(json.contains("\"no message is lost\""));
    let xml = junit(&runs);
    assert!(xml.contains(line) && xml.contains(r#"name="assumed" value="no message is lost""#));
}

#[test]
fn only_the_shared_assumptions_of_properties_that_hold_are_named() {
    let all = checks()
        .liveness(answering(Design::AsksOnce, 0))
        .liveness(answering(Design::Retries, 1))
        .liveness(answering(Design::AsksOnce, 2));
    let expected = [
        "at most 1 message is lost (`losses`)",
        "no node crashes (`crashes`)",
        "scheduling is fair (`fair`)",
        "timers ignore their durations (`drifting`)",
        "more in some configurations (--tables)",
    ];
    let expected = expected.map(|text| format!("assumed for liveness: {text}\n"));
    assert_eq!(assumptions(&run(all)), expected.concat());
}
