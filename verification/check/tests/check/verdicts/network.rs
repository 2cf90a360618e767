//! The default network loses and repeats messages, and `State::network` has those in flight in every engine.

use super::toy::{Message, Model, checks, counts, expect, model, run, settings};
use quorate_check::{Settings, SimulatedModel, Table, passed};
use quorate_machine::{Event, NodeId};
use quorate_model::Bounds;
use quorate_model::Verdict::{Holds, Violated};

/// Node 1 sends one message when it starts, and node 2 adds `increment` to its count for each arrival.
fn one_message(increment: u8) -> Model {
    model(2, move |toy, config, input, fx| match input {
        None if config.me == NodeId(1) => fx.send(config.peers[0], Message::Ask),
        Some(Event::Receive { .. }) => toy.count += increment,
        _ => {}
    })
}

#[test]
fn an_ignored_message_leaves_the_network() {
    for (increment, verdict) in [(1, Holds), (0, Violated)] {
        let own = || {
            checks().safety(one_message(increment).always("counted", |state| {
                state.network().len() > 0 || counts(state)[1] > 0
            }))
        };
        for engine in [own(), own().in_actor_model()] {
            expect(&run(engine), "counted", verdict);
        }
    }
}

#[test]
fn a_message_is_repeated_by_default_unless_links_are_ordered() {
    let check = |model: Model| run(checks().safety(model.always("once", |it| counts(it)[1] < 2)));
    expect(&check(one_message(1)), "once", Violated);
    expect(&check(one_message(1).duplicating(0)), "once", Holds);
    expect(
        &check(one_message(1).duplicating(1).ordered()),
        "once",
        Violated,
    );
    expect(&check(one_message(1).ordered()), "once", Holds);
    let stated = Bounds {
        duplications: 1,
        crashes: 0,
        ..Bounds::default()
    };
    expect(
        &check(one_message(1).ordered().bounds(stated)),
        "once",
        Violated,
    );
    let bounded_later = one_message(1).ordered().bounds(Default::default());
    expect(
        &check(bounded_later.never_crashing([1, 2].map(NodeId))),
        "once",
        Holds,
    );
    expect(
        &check(one_message(1).ordered().duplicating(1)),
        "once",
        Violated,
    );
}

#[test]
fn a_liveness_search_loses_a_message_by_default() {
    let check =
        |model: Model| run(checks().liveness(model.eventually("arrives", |it| counts(it)[1] > 0)));
    expect(&check(one_message(1)), "arrives", Violated);
    expect(&check(one_message(1).losses(0)), "arrives", Holds);
    expect(
        &check(one_message(1).ordered_without_losses()),
        "arrives",
        Holds,
    );
}

#[test]
fn a_simulation_has_a_token_either_in_a_node_or_in_flight() {
    let simulate = |keeps: bool| {
        let ring = move |_: &mut _| {
            let model = model(2, move |toy, config, input, fx| match input {
                None => toy.phase = u8::from(config.me == NodeId(1)),
                Some(Event::Command(_)) if toy.phase == 1 => {
                    toy.phase = u8::from(keeps);
                    fx.send(config.peers[0], Message::Ask);
                }
                Some(Event::Receive { .. }) => toy.phase = 1,
                _ => {}
            });
            let model = model.ordered().never_crashing([1, 2].map(NodeId));
            SimulatedModel::new(model.client([0; 50]).always("one token", |state| {
                let held = state.machines().filter(|toy| toy.phase == 1);
                held.count() + state.network().len() == 1
            }))
        };
        let settings = Settings {
            runs: 10,
            ..settings()
        };
        checks().simulation("ring", ring).run_all(&settings)
    };
    let runs = simulate(false);
    assert!(passed(&runs), "{}", Table(&runs));
    expect(&simulate(true), "one token", Violated);
}

#[test]
fn a_simulated_goal_does_not_wait_for_lost_messages() {
    let asking = |_: &mut _| {
        let model = model(2, |_, config, input, fx| {
            if let Some(Event::Command(_)) = input {
                fx.send(config.peers[0], Message::Ask);
            }
        });
        let model = model.client([0; 50]);
        SimulatedModel::new(model.always_eventually("quiet", |state| state.network().len() == 0))
    };
    let settings = Settings {
        runs: 10,
        ..settings()
    };
    let runs = checks().simulation("asking", asking).run_all(&settings);
    assert!(passed(&runs), "{}", Table(&runs));
}
