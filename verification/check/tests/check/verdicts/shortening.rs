//! The reason of a simulated failure says how far its shortening has come.

use super::toy::{self, Config, Input, Timer, Toy, checks, expect, model};
use quorate_check::{Checks, Finding, Settings, SimulatedModel};
use quorate_machine::{Effects, Event};
use quorate_model::Verdict::Violated;
use quorate_simulator::fault::Kind;
use quorate_simulator::{Plan, scrambled_seed};

const FEW: &str = "few timeouts";
const GAVE_UP: &str = "the shortening has reached its limit";

/// A node that fails at the last of its `timeouts`, and writes a record at the others if it `persists`.
fn ticking(timeouts: u16, persists: bool, requests: usize) -> Checks {
    let step = move |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        match input {
            Some(Event::Timeout(_)) => {
                [toy.phase, toy.count] = (ticks(toy) + 1).to_be_bytes();
                if persists && ticks(toy) < timeouts {
                    fx.persist(toy.count);
                }
            }
            Some(_) => return,
            None => {}
        }
        fx.arm(Timer::Tick, 4..=4);
    };
    checks().simulation("toy", move |_| {
        let model = model(1, step).client(vec![0; requests]).forget(Vec::clear);
        let model = model.always(FEW, move |state| {
            state.machines().all(|toy| ticks(toy) < timeouts)
        });
        SimulatedModel::new(model).without_faults(Kind::ALL)
    })
}

fn ticks(toy: &Toy) -> u16 {
    u16::from_be_bytes([toy.phase, toy.count])
}

/// The failure of the first scrambled run, and the steps of that run.
fn failure(checks: Checks) -> (Finding, usize) {
    let seed = scrambled_seed(0);
    let simulate = checks.tasks()[0].simulation().expect("a simulation").run;
    let steps = simulate(&Plan::new(seed, 20)).steps as usize;
    let runs = checks.run_all(&Settings {
        seed,
        ..toy::settings()
    });
    (expect(&runs, FEW, Violated).clone(), steps)
}

#[test]
fn a_trace_with_more_steps_than_its_run_is_not_called_shortened() {
    let (finding, steps) = failure(ticking(400, true, 0));
    assert!(finding.listed_steps().expect("steps") > steps);
    let reason = finding.reason().unwrap_or_default();
    let origin = format!("whose run has {steps} steps");
    assert!(
        reason.contains(&origin) && reason.contains(GAVE_UP),
        "{reason}"
    );
}

#[test]
fn a_shortening_that_gives_up_says_so() {
    let (finding, steps) = failure(ticking(400, false, 5));
    assert!((400..steps).contains(&finding.listed_steps().expect("steps")));
    let reason = finding.reason().unwrap_or_default();
    let origin = format!("shortened from {steps} steps");
    assert!(
        reason.contains(&origin) && reason.contains(GAVE_UP),
        "{reason}"
    );
}

#[test]
fn a_failure_that_needs_its_whole_run_is_not_called_shortened() {
    let (finding, steps) = failure(ticking(3, false, 0));
    assert_eq!((finding.listed_steps(), steps), (Some(3), 3));
    let reason = finding.reason().unwrap_or_default();
    assert!(reason.contains("whose run has 3 steps"), "{reason}");
    assert!(!reason.contains("shorten"), "{reason}");
}
