//! A simulation passes nothing vacuously, notices a machine that is not deterministic, and shortens its failures.

use super::toy::{self, Config, Input, Message, Model, TICKS, Timer, Toy};
use super::toy::{checks, counters, expect, expect_because, highest_count, model};
use quorate_check::{Checks, Evidence, Run, Settings, SimulatedModel, Table, passed};
use quorate_machine::{Effects, Event, Work};
use quorate_model::Verdict::{Found, Holds, NotFound, Undecided, Violated};
use quorate_model::{NO_DEADLOCK, NO_DEADLOCK_WITHOUT_LOSSES, NO_PANIC, Replay};
use quorate_simulator::DETERMINISTIC;
use quorate_simulator::fault::Kind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const HOLDS: &str = "every invariant after every step";
const PROGRESSES: &str = "every invariant after every step; progress once healed";

fn simulated(make: impl Fn() -> Model + Send + Sync + 'static) -> Checks {
    checks().simulation("toy", move |_| SimulatedModel::new(make()))
}

fn run(checks: Checks) -> Vec<Run> {
    checks.run_all(&Settings {
        runs: 10,
        ..toy::settings()
    })
}

#[test]
fn some_run_must_reach_each_example_and_premise() {
    for (count, verdicts) in [(3, [Found, Holds]), (4, [NotFound, Undecided])] {
        let is_reached = move |state: &_| highest_count(state) == count;
        let example = simulated(move || counters(1).sometimes("goal", is_reached));
        expect(&run(example), "goal", verdicts[0]);
        let name = if verdicts[1] == Holds { HOLDS } else { "goal" };
        let premise = simulated(move || counters(1).whenever("goal", is_reached, |_| true));
        expect(&run(premise), name, verdicts[1]);
        let name = if name == HOLDS { PROGRESSES } else { name };
        let cause = simulated(move || counters(1).leads_to("goal", is_reached, |_| true));
        expect(&run(cause), name, verdicts[1]);
    }
}

#[test]
fn an_example_that_a_search_finds_is_not_demanded_of_the_runs() {
    let model = |requests: usize| {
        let model = counters(1).client(vec![0; requests]);
        model.sometimes("goal", |state| highest_count(state) == 4)
    };
    let runs = run(simulated(move || model(0)).safety(model(1)));
    assert!(passed(&runs), "{}", Table(&runs));
}

#[test]
fn a_deadlock_is_found_without_a_search() {
    for (count, verdict) in [(3, Holds), (4, Violated)] {
        let is_final = move |state: &_| highest_count(state) == count;
        let lossy = simulated(move || counters(1).no_deadlock(is_final));
        expect(&run(lossy), NO_DEADLOCK, verdict);
        let reliable = simulated(move || counters(1).no_deadlock_without_losses(is_final));
        expect(&run(reliable), NO_DEADLOCK_WITHOUT_LOSSES, verdict);
    }
}

#[test]
fn a_property_of_the_disks_is_evaluated_after_each_of_their_changes() {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if input.is_some() {
            toy.phase += 1;
            fx.persist(toy.phase);
        }
    };
    let checks = simulated(move || {
        let model = model(2, step).client([0; 20]);
        model.always("below 5", |state| state.disks().all(|disk| disk < Some(&5)))
    });
    expect(&run(checks), "below 5", Violated);
}

#[test]
fn a_failure_with_a_timer_names_the_clocks_if_they_jump() {
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None => fx.arm(Timer::Tick, 5_000..=5_000),
        Some(_) => toy.count = 1,
    };
    let checks =
        simulated(move || model(1, step).always("late", |state| highest_count(state) == 0));
    expect_because(
        &run(checks),
        "late",
        Violated,
        "`without_faults([Kind::Jump])`",
    );
}

#[test]
fn an_output_is_not_judged_before_its_node_has_finished_its_own_messages() {
    // After each request, a node outputs its count and then sends itself more messages than a turn has.
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        match input {
            Some(Event::Command(_)) => {
                (toy.count, toy.phase) = (toy.count + 1, 200);
                fx.output(0);
                fx.send(config.peers[0], Message::Answer);
            }
            Some(Event::Receive { from, .. }) if from == config.me && toy.phase > 0 => {
                toy.phase -= 1
            }
            _ => return,
        }
        fx.send(config.me, Message::Ask);
        fx.send(config.me, Message::Ask);
    };
    let checks = checks().simulation("toy", move |_| {
        let model = model(2, step).client([0; 20]).always("counted", |state| {
            let counted: usize = state.machines().map(|toy| usize::from(toy.count)).sum();
            state.clients().outputs().count() <= counted
        });
        SimulatedModel::new(model).without_faults(Kind::ALL)
    });
    expect(&run(checks), HOLDS, Holds);
}

#[test]
fn runs_without_a_step_decide_nothing() {
    let idle = simulated(|| model(2, |_, _, _, _| {}).always("true", |_| true));
    expect_because(&run(idle), HOLDS, Undecided, "no machine has taken a step");
}

#[test]
fn a_machine_that_is_not_deterministic_fails_with_the_first_difference() {
    // The first output has no effect on the schedule, so only a comparison of logs shows it.
    static GLOBAL: AtomicU8 = AtomicU8::new(0);
    for changes_schedule in [false, true] {
        let step = move |_: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
            if let Some(Event::Command(_)) = input {
                let value = GLOBAL.fetch_add(1, Ordering::Relaxed);
                match changes_schedule {
                    true => fx.arm(Timer::Tick, value.into()..=value.into()),
                    false => fx.output(value),
                }
            }
        };
        let line = if changes_schedule {
            "n1: timer Tick"
        } else {
            "n1 outputs"
        };
        let make = move || simulated(move || model(1, step).client([7, 7, 7]));
        toy::expect_violation(make, DETERMINISTIC, "a HashMap");
        expect_because(&run(make()), DETERMINISTIC, Violated, line);
    }
}

#[test]
fn a_command_that_is_skipped_for_lack_of_time_is_found() {
    // The outputs have a gap only if some time is granted again after the denial.
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        while input.is_some() && toy.count < 4 {
            toy.count += 1;
            if !fx.has_time_for(Work::Command) {
                return fx.arm(Timer::Retry, 0..=0);
            }
            fx.output(toy.count);
        }
    };
    let make = move || {
        model(1, step).client([0]).always("no gap", |state| {
            let mut outputs = state.clients().outputs().zip(1..);
            outputs.all(|(output, expected)| *output == expected)
        })
    };
    let settings = Settings {
        runs: 100,
        ..toy::settings()
    };
    let runs = simulated(make).run_all(&settings);
    expect_because(&runs, "no gap", Violated, "steps that were denied time");
}

/// Nodes that ping each other for ever. With the `flaw`, one that has restarted after two requests counts an answer.
fn busy(has_flaw: bool) -> Model {
    let step =
        move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
            None => {
                toy.count = u8::from(has_flaw && toy.phase >= 2);
                fx.arm(Timer::Tick, TICKS);
            }
            Some(Event::Timeout(_)) => {
                config
                    .peers
                    .iter()
                    .for_each(|peer| fx.send(*peer, Message::Ask));
                fx.arm(Timer::Tick, TICKS);
            }
            Some(Event::Command(_)) => {
                toy.phase = toy.phase.saturating_add(1);
                fx.persist(toy.phase);
            }
            Some(Event::Receive {
                from,
                message: Message::Ask,
            }) => fx.send(from, Message::Answer),
            Some(Event::Receive { .. }) => toy.count *= 2,
        };
    let model = model(3, step).client([0; 20]).forget(Vec::clear);
    model.always("no count", |state| highest_count(state) < 2)
}

#[test]
fn a_failure_is_shortened_to_the_steps_that_it_needs_and_replayed() {
    for is_ordered in [false, true] {
        let make = |has_flaw| {
            simulated(move || {
                if is_ordered {
                    busy(has_flaw).ordered()
                } else {
                    busy(has_flaw)
                }
            })
        };
        let runs = run(make(true));
        let finding = expect(&runs, "no count", Violated);
        let Some(Evidence::Trace(trace)) = &finding.evidence else {
            panic!("{finding:?}");
        };
        // Two requests, a crash, a restart, and a ping with its timer and its answer.
        assert_eq!(finding.listed_steps(), Some(7), "{trace}");
        assert!(trace.to_svg().contains("Answer"));

        let file = &toy::counterexamples(&runs)[0];
        let Replay::Violated(again) = toy::replay(make(true), file) else {
            panic!("{file}");
        };
        assert_eq!(again.steps, trace.steps);
        let fixed = toy::replay(make(false), file);
        assert!(fixed.passed());
        let text = quorate_check::describe_replay(file, &fixed);
        let expected = format!(
            "steps ({}) no longer lead to the violation; its seed",
            file.steps.len()
        );
        assert!(text.contains(&expected), "{text}");
    }
}

/// A node that panics at its request. If its first timer has not fired by then, which takes a shortening, it calls `early`.
fn panics_when_ready(early: impl Fn() + Clone + Send + Sync + 'static) -> Checks {
    let step = move |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None => fx.arm(Timer::Tick, 0..=0),
        Some(Event::Command(7)) => {
            if toy.phase == 0 {
                early();
            }
            panic!("the original bug");
        }
        Some(Event::Timeout(_)) => toy.phase = 1,
        Some(_) => toy.count += 1,
    };
    checks().simulation("toy", move |_| {
        let model = model(1, step.clone()).client([0, 0, 0, 7]);
        // Without jumps, the steps would keep their times, and the timer would always fire first.
        let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Jump);
        SimulatedModel::new(model).without_faults(others)
    })
}

#[test]
fn a_shortened_run_has_the_same_panic() {
    let runs = run(panics_when_ready(|| panic!("another bug")));
    expect_because(&runs, NO_PANIC, Violated, "the original bug");
    expect_because(&runs, NO_PANIC, Violated, "whose run has 5 steps");
}

#[test]
fn an_endless_loop_in_a_shortened_run_does_not_hide_the_failure() {
    let settings = Settings {
        runs: 1,
        interrupt: Arc::default(),
        ..toy::settings()
    };
    let interrupt = Arc::clone(&settings.interrupt);
    let checks = panics_when_ready(move || {
        interrupt.store(true, Ordering::Relaxed);
        loop {
            std::thread::park();
        }
    });
    let runs = checks.run_all(&settings);
    expect_because(&runs, NO_PANIC, Violated, "the original bug");
    expect_because(
        &runs,
        NO_PANIC,
        Violated,
        "shortening of this run has not ended",
    );
}

#[test]
fn a_replay_abandons_a_shortening_at_its_time_limit() {
    let checks = panics_when_ready(|| {
        loop {
            std::thread::park();
        }
    });
    let file = quorate_model::Counterexample {
        configuration: "toy (simulated)".to_owned(),
        violates: NO_PANIC.to_owned(),
        steps: vec![format!("seed {}", toy::settings().seed)],
    };
    let replayed = quorate_check::replay_within(checks, &file, Some(Duration::ZERO));
    let text = replayed.unwrap().unwrap().to_string();
    assert!(text.contains("the original bug"), "{text}");
    assert!(
        text.contains("shortening of this run has not ended"),
        "{text}"
    );
}

#[test]
fn a_simulation_that_times_out_gets_no_advice_for_searches() {
    let settings = Settings {
        timeout: Some(Duration::ZERO),
        ..toy::settings()
    };
    let text = quorate_check::undecided(&simulated(|| counters(1)).run_all(&settings));
    assert!(text.contains("simulate --runs N"), "{text}");
    assert!(!text.contains("search"), "{text}");
}

#[test]
fn lost_disks_are_counted_only_if_the_subject_loses_them() {
    let count = |disks| {
        let checks = simulated(move || counters(1).losing_disks(disks));
        let run = checks.tasks()[0].simulation().unwrap().run;
        let reports = (0..40).map(|seed| run(&quorate_simulator::Plan::new(seed, 20)));
        let kind = Kind::LostDisk;
        reports
            .filter_map(|report| report.counts.faults.get(&kind).copied())
            .reduce(|a, b| a + b)
    };
    assert_eq!(count(0), Some(0));
    assert!(count(1) > Some(0));
}
