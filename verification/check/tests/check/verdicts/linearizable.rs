//! `History::is_linearizable` pairs each answer with the right request, and overlooks no answer.

use crate::verdicts::toy::{Config, Input, Message, Model, TICKS, Timer, Toy};
use crate::verdicts::toy::{checks, expect, expect_because, model, run};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{Holds, Violated};
use quorate_model::{ClientView, History};

const LINEARIZABLE: &str = "linearizable";

/// The command that reads the register. Any other command writes its own number.
const READ: u8 = 0;
/// The outputs that are no value of the register.
const WRITTEN: u8 = 100;
const NOTICE: u8 = 101;

fn execute(register: &mut u8, command: &u8) -> u8 {
    if *command == READ {
        return *register;
    }
    *register = *command;
    WRITTEN
}

fn answers(command: &u8, output: &u8) -> bool {
    match *command {
        READ => *output < WRITTEN,
        _ => *output == WRITTEN,
    }
}

/// A client that makes these requests to one node.
fn at(node: u32, script: &'static [u8]) -> impl Fn(&ClientView<'_, Toy>, NodeId) -> Option<u8> {
    move |me, to| (script.get(me.requests().count()).copied()).filter(|_| to == NodeId(node))
}

fn judged(
    model: Model,
    prepare: fn(&History<Toy>) -> History<Toy>,
    answers: fn(&u8, &u8) -> bool,
) -> Vec<quorate_check::Run> {
    let model = model.always_because(LINEARIZABLE, move |state| {
        let history = prepare(state.clients());
        let result = history.check_linearizable(0, execute, answers);
        assert_eq!(history.is_linearizable(0, execute, answers), result.is_ok());
        result.map_err(|error| error.to_string())
    });
    run(checks().safety(model))
}

/// Every node has a register of its own, and makes the outputs `first` before each answer.
fn separate(nodes: u32, first: &'static [u8]) -> Model {
    let step = move |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(command)) = input {
            first.iter().for_each(|output| fx.output(*output));
            fx.output(execute(&mut toy.count, &command));
        }
    };
    let model = model(nodes, step).client_fn(at(1, &[1]));
    model.client_fn(at(nodes, &[READ]))
}

#[test]
fn an_answer_belongs_to_a_request_to_its_own_node() {
    // The second node forwards its write of 2 to the first, which has the only copy.
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Command(2)) => fx.send(config.peers[0], Message::Ask),
        Some(Event::Command(command)) => fx.output(execute(&mut toy.count, &command)),
        Some(Event::Receive {
            from,
            message: Message::Ask,
        }) => {
            toy.count = 2;
            fx.send(from, Message::Answer);
        }
        Some(Event::Receive { .. }) => fx.output(WRITTEN),
        _ => {}
    };
    let model = model(2, step).client_fn(at(1, &[1, READ, READ]));
    let runs = judged(model.client_fn(at(2, &[2])), History::clone, answers);
    expect(&runs, LINEARIZABLE, Holds);
}

#[test]
fn answers_of_one_node_may_overtake_each_other() {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Command(2)) => fx.arm(Timer::Tick, TICKS),
        Some(Event::Command(command)) => fx.output(execute(&mut toy.count, &command)),
        Some(_) => fx.output(execute(&mut toy.count, &2)),
        None => {}
    };
    let model = model(1, step).client([2]).client([1, READ, READ]);
    expect(&judged(model, History::clone, answers), LINEARIZABLE, Holds);
}

#[test]
fn a_stale_read_is_found_even_if_the_model_overlooks_its_answer() {
    let runs = judged(separate(2, &[]), History::clone, answers);
    expect_because(&runs, LINEARIZABLE, Violated, "no order of the requests");
    let overlooks_zero = |command: &u8, output: &u8| *output != 0 && answers(command, output);
    let runs = judged(separate(2, &[]), History::clone, overlooks_zero);
    expect_because(&runs, LINEARIZABLE, Violated, "n2 outputs 0, which answers");
}

#[test]
fn an_output_that_is_no_answer_must_be_declared() {
    let runs = judged(separate(1, &[NOTICE]), History::clone, answers);
    expect_because(&runs, LINEARIZABLE, Violated, "History::without_outputs");
    let declared = |history: &History<Toy>| history.without_outputs(|output| *output == NOTICE);
    let runs = judged(separate(1, &[NOTICE]), declared, answers);
    expect(&runs, LINEARIZABLE, Holds);
}

#[test]
fn a_repeated_answer_needs_no_declaration() {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(command)) = input {
            if command == READ {
                fx.output(WRITTEN);
            }
            fx.output(execute(&mut toy.count, &command));
        }
    };
    let runs = judged(model(1, step).client([1, READ]), History::clone, answers);
    expect(&runs, LINEARIZABLE, Holds);
}
