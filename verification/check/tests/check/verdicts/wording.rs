//! The words in a user's names and texts do not change what a verdict says.

use crate::verdicts::toy::{Config, Input, Message, Toy};
use crate::verdicts::toy::{checks, counters, model, run};
use quorate_check::{Engine, Run, assumptions, undecided};
use quorate_machine::{Effects, Event};

const ADVICE: &str = "Widen the bound";

#[test]
fn a_property_named_after_a_bound_gets_no_advice_on_bounds() {
    let name = "the counter is bounded";
    let twice = counters(1).always(name, |_| true).always(name, |_| true);
    let text = undecided(&run(checks().safety(twice)));
    assert!(text.contains("two properties have the same name"), "{text}");
    assert!(!text.contains(ADVICE), "{text}");
}

#[test]
fn a_bound_named_after_a_panic_gets_the_advice_on_bounds() {
    let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(_)) = input {
            fx.send(config.peers[0], Message::Ask);
        }
    };
    let narrow = model(2, step).client([0]).always("first", |_| true);
    let narrow = narrow.at_most("panics", 1, |state| 2 * state.network().len() as u64);
    let text = undecided(&run(checks().safety(narrow)));
    assert!(text.contains("`panics: 1` cuts off every"), "{text}");
    assert!(text.contains(ADVICE), "{text}");
}

#[test]
fn own_assumptions_are_listed_in_their_order() {
    let mut runs = run(checks().safety(counters(1).always("first", |_| true)));
    let own = [
        "clock drift: none",
        "reads: strong consistency",
        "leases expire at any moment",
        "no key is lost",
    ];
    runs[0].assumed = own.map(str::to_owned).to_vec();
    let lines = own.map(|text| format!("assumed for safety: {text}\n"));
    assert_eq!(assumptions(&runs), lines.concat());
}

#[test]
fn each_assumption_has_one_line_and_the_most_limiting_come_first() {
    let run = run(checks().safety(counters(1).always("first", |_| true))).remove(0);
    let (timers, restarts) = (
        "timers ignore their durations",
        "every crashed node restarts",
    );
    let runs = [
        (Engine::Safety, vec![timers, "no message is duplicated"]),
        (
            Engine::Liveness,
            vec![timers, restarts, "no message is lost"],
        ),
        (Engine::Simulation, vec![restarts, "the sun shines"]),
        (Engine::Simulation, vec![restarts]),
    ];
    let runs = runs.map(|(engine, assumed)| Run {
        engine,
        assumed: assumed.into_iter().map(str::to_owned).collect(),
        ..run.clone()
    });
    let expected = "\
assumed for liveness: no message is lost (`losses`)
assumed for 1 of 2 simulations: the sun shines
assumed for safety: no message is duplicated (`duplications`)
assumed for liveness and simulation: every crashed node restarts (`staying_down`)
assumed for safety and liveness: timers ignore their durations (`drifting`)
";
    assert_eq!(assumptions(&runs), expected);
}
