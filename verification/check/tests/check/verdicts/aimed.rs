//! Aimed runs find what other runs miss, and keep every limit that a verdict states.

mod lost_disks;
mod trials;

use super::toy::{self, Config, Input, Message, Model, Timer, Toy, checks, counts, model};
use quorate_check::{Settings, SimulatedModel};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict;
use quorate_simulator::fault::{Fault, Kind};
use quorate_simulator::{
    Cause, Consequence, Keep, Plan, Random, RunReport, Subject, Time, aimed_seed, clock_advice,
    minimise, run, scrambled_seed,
};
use std::collections::BTreeMap;

/// The limit that every verdict states.
const OUTAGE_MAX: Time = Time::seconds(6);

/// The first aimed runs of what `make` makes, with their whole logs. All must pass.
fn logged(runs: u64, make: impl Fn() -> SimulatedModel<Model>) -> Vec<RunReport> {
    Vec::from_iter((0..runs).map(|seed| log_of(aimed_seed(seed), make())))
}

fn log_of(seed: u64, subject: impl Subject) -> RunReport {
    let plan = Plan {
        keep: Keep::Last(usize::MAX),
        ..Plan::new(seed, 20)
    };
    let report = run(&plan, |_| subject);
    assert_eq!(report.failure, None, "{}", report.outcome());
    report
}

fn only(model: Model, kinds: &[Kind]) -> SimulatedModel<Model> {
    let others = Kind::ALL.into_iter().filter(|kind| !kinds.contains(kind));
    SimulatedModel::new(model).without_faults(others)
}

/// Three nodes that send a message to both peers after every `ticks`, and count those that they receive.
fn chatter(ticks: u32) -> Model {
    let step =
        move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
            None | Some(Event::Timeout(_)) => {
                for peer in &config.peers {
                    fx.send(*peer, Message::Ask);
                }
                fx.arm(Timer::Tick, ticks..=ticks);
            }
            Some(_) => toy.count = toy.count.wrapping_add(1),
        };
    model(3, step)
}

/// The arrivals on each link, each with the time at which its message was sent.
fn arrivals(report: &RunReport) -> BTreeMap<(NodeId, NodeId), Vec<(Time, Time)>> {
    let mut links = BTreeMap::<_, Vec<_>>::new();
    for event in &report.events {
        if let Cause::Receive { from, sent_in, .. } = event.cause {
            let sent = report.events[sent_in as usize - 1].at;
            let link = links.entry((from, event.node)).or_default();
            link.push((sent, event.at));
        }
    }
    links
}

#[test]
fn no_link_is_cut_for_longer_than_the_stated_outage() {
    // The network is whole for 100 ms between two partitions, so a message of each link gets through.
    let period = Time::millis(90);
    let mut longest = Time(0);
    for report in logged(12, || only(chatter(9), &[Kind::Partition])) {
        for fault in &report.faults {
            assert!(fault.until - fault.from <= OUTAGE_MAX, "{fault}");
        }
        for link in arrivals(&report).values() {
            let gaps = link.windows(2).map(|pair| pair[1].1 - pair[0].1);
            longest = gaps.fold(longest, Time::max);
        }
    }
    let limit = OUTAGE_MAX + period + period;
    assert!((Time::seconds(3)..limit).contains(&longest), "{longest}");
}

#[test]
fn no_message_is_older_than_the_stated_outage_when_it_arrives() {
    let kinds = [Kind::Replay, Kind::Delay, Kind::Duplication, Kind::Clog];
    let mut oldest = Time(0);
    for report in logged(12, || only(chatter(20), &kinds)) {
        assert!(report.counts.replayed > 0, "{}", report.seed);
        for (sent, at) in arrivals(&report).into_values().flatten() {
            oldest = oldest.max(at - sent);
        }
    }
    // A node takes its turn within microseconds.
    let limit = OUTAGE_MAX + Time(50);
    assert!((Time::seconds(5)..limit).contains(&oldest), "{oldest}");
}

#[test]
fn the_longest_delays_end_at_the_stated_outage() {
    // One message in 10 000 would take longer, in the runs with the largest scale.
    let make = || only(chatter(1), &[Kind::Delay]);
    let is_slow = |seed: &u64| {
        let faults = run(&Plan::new(*seed, 1), |_| {
            only(model(2, |_, _, _, _| {}), &[Kind::Delay])
        })
        .faults;
        faults[0].fault == Fault::Delay(Time(2_500))
    };
    let mut delays = (aimed_seed(0)..aimed_seed(20)).filter(is_slow).map(|seed| {
        let links = arrivals(&log_of(seed, make())).into_values();
        links.flatten().map(|(sent, at)| at - sent).max()
    });
    let longest = delays.find(|delay| *delay >= Some(OUTAGE_MAX)).flatten();
    assert!(longest.expect("a long delay") < OUTAGE_MAX + Time(50));
}

#[test]
fn ordered_links_neither_repeat_nor_reorder() {
    let mut cut = 0;
    for report in logged(8, || SimulatedModel::new(chatter(20).ordered())) {
        cut += report.counts.cut;
        for link in arrivals(&report).values() {
            assert!(link.is_sorted_by(|one, next| one.0 < next.0), "{link:?}");
        }
    }
    assert!(cut > 0);
}

#[test]
fn faults_that_are_left_out_do_not_react_to_steps() {
    let mut cut = 0;
    for report in logged(4, || only(chatter(20), &[Kind::Partition])) {
        assert_eq!(report.counts.replayed, 0);
        cut += report.counts.cut;
    }
    assert!(cut > 0);
    let lossless = || SimulatedModel::new(chatter(20).ordered_without_losses());
    let replays = || only(chatter(20), &[Kind::Replay]);
    for report in [logged(4, lossless), logged(4, replays)].concat() {
        assert_eq!((report.counts.cut, report.counts.lost), (0, 0));
    }
}

#[test]
fn aimed_faults_end_with_the_others() {
    let make = || {
        let model = chatter(20).client([0; 30]).forget(Vec::clear);
        only(model, &[Kind::Partition, Kind::Replay])
    };
    for report in logged(4, make) {
        let mut calm = (report.log.iter()).skip_while(|line| !line.contains("--- calm"));
        assert!(calm.clone().any(|line| line.contains("receives from")));
        let is_aimed = |line: &&String| line.contains("--- now") || line.contains("--- replays");
        assert_eq!(calm.find(is_aimed), None);
        assert!(report.log.iter().any(|line| is_aimed(&line)));
    }
}

#[test]
fn nodes_crash_and_stay_down_only_as_stated() {
    let make = || {
        let model = chatter(100).staying_down(1);
        SimulatedModel::new(model.never_crashing([NodeId(1)]))
    };
    let (mut restarts, mut most_down) = (0, 0);
    for report in logged(40, make) {
        let mut is_up = BTreeMap::new();
        for event in &report.events {
            match event.cause {
                Cause::Start => restarts += u32::from(is_up.insert(event.node, true).is_some()),
                Cause::Crash => {
                    assert_ne!(event.node, NodeId(1));
                    is_up.insert(event.node, false);
                }
                _ => {}
            }
        }
        most_down = most_down.max(is_up.values().filter(|is_up| !**is_up).count());
    }
    assert!(restarts > 0);
    assert_eq!(most_down, 1);
}

#[test]
fn timers_keep_the_stated_drift() {
    let make = || {
        let late = [Kind::Pause, Kind::Crash, Kind::SyncError];
        SimulatedModel::new(chatter(100).drifting(10)).without_faults(late)
    };
    let mut periods = Vec::new();
    for report in logged(8, make) {
        let mut armed = BTreeMap::new();
        for event in &report.events {
            if (event.effects.iter()).any(|effect| matches!(effect, Consequence::Sent { .. })) {
                periods.extend(armed.insert(event.node, event.at).map(|at| event.at - at));
            }
        }
    }
    let millis = periods.iter().map(|period| period.0 / 1_000);
    assert_eq!(
        (millis.clone().min(), millis.max()),
        (Some(910), Some(1111))
    );
}

const HARM: &str = "a message is counted at most three times";

/// Node 1 sends one message, which node 2 counts. Without the fix, node 2 counts a copy again after each of its own requests.
/// The harm needs three such copies.
fn stale_copies(is_fixed: bool) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        let is_sender = config.me == NodeId(1);
        match input {
            Some(Event::Command(_)) if is_sender && toy.phase == 0 => {
                toy.phase = 1;
                fx.send(NodeId(2), Message::Answer);
            }
            Some(Event::Command(_)) if !is_sender && toy.phase == 1 => {
                toy.phase = 2;
                fx.output(0);
            }
            Some(Event::Receive { .. }) if toy.phase == 0 || (toy.phase == 2 && !is_fixed) => {
                (toy.phase, toy.count) = (1, toy.count + 1);
            }
            _ => {}
        }
    };
    let model = model(2, step).never_crashing([NodeId(1), NodeId(2)]);
    let model = model.client([0; 20]).forget(Vec::clear);
    model.always(HARM, |state| counts(state).iter().all(|count| *count < 4))
}

fn first_failure(first: u64, runs: u64) -> Option<RunReport> {
    let make = |_: &mut _| SimulatedModel::new(stale_copies(false));
    let mut reports = (first..first + runs).map(|seed| run(&Plan::new(seed, 5), make));
    reports.find(|report| report.failure.is_some())
}

#[test]
fn copies_at_the_right_moments_are_found_and_the_faults_are_minimised() {
    for first in [0, scrambled_seed(0)] {
        assert_eq!(first_failure(first, 50), None);
    }
    let seed = first_failure(aimed_seed(0), 50).expect("a failure").seed;
    let runner = |plan: &Plan| run(plan, |_| SimulatedModel::new(stale_copies(false)));
    let small = minimise(&runner, &Plan::new(seed, 5), 100, 1).expect("the seed fails again");
    let faults = Vec::from_iter(small.report.faults.iter().map(ToString::to_string));
    let is_replay = |text: &String| text.ends_with(": old messages arrive again");
    assert!(
        faults.len() <= 2 && faults.iter().any(is_replay),
        "{faults:?}"
    );
}

#[test]
fn a_failure_is_the_same_on_two_threads_and_its_steps_replay_and_pass_with_the_fix() {
    let checks = |is_fixed| {
        let make = move |_: &mut _| SimulatedModel::new(stale_copies(is_fixed));
        checks().simulation("toy", make).step_budget(100_000)
    };
    let [one, two] = [1, 2].map(|threads| {
        let runs = checks(false).run_all(&Settings {
            threads,
            ..toy::settings()
        });
        toy::expect_because(&runs, HARM, Verdict::Violated, "seed 9002000000000");
        toy::expect_because(&runs, HARM, Verdict::Violated, "whose run has 8 steps");
        toy::counterexamples(&runs).remove(0)
    });
    assert_eq!(one, two);
    assert!(one.steps.len() <= 10, "{one}");
    assert!(!toy::replay(checks(false), &one).passed());
    assert!(toy::replay(checks(true), &one).passed());
}

#[test]
fn a_request_goes_to_the_node_that_it_would_change() {
    let step = |toy: &mut Toy, config: &Config, input: Input, _: &mut Effects<Toy>| {
        toy.count += u8::from(input.is_some() && config.me == NodeId(4));
    };
    let make = || only(model(5, step).client([0; 20]).forget(Vec::clear), &[]);
    for report in logged(3, make) {
        let events = report.events.iter();
        let requests = events.filter(|event| matches!(event.cause, Cause::Command { .. }));
        assert_eq!(Vec::from_iter(requests.map(|event| event.node.0)), [4; 20]);
    }
}

#[test]
fn requests_that_change_no_node_are_made_too() {
    // The timeouts pay for the trials. A run that cannot afford them would make every request.
    let step = |_: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Command(_)) => fx.output(0),
        _ => fx.arm(Timer::Tick, 5..=5),
    };
    let make = || only(model(3, step).client([0; 10]).forget(Vec::clear), &[]);
    for report in logged(3, make) {
        let faults = report.log.iter().take_while(|line| !line.contains("calm"));
        assert_eq!(faults.filter(|line| line.contains("outputs")).count(), 10);
    }
}

#[test]
fn a_short_script_of_reads_meets_the_faults() {
    let reads = || {
        let step = |_: &mut Toy, _: &Config, _: Input, _: &mut Effects<Toy>| {};
        model(2, step).client([0; 3]).forget(Vec::clear)
    };
    let checks = checks().protocol(reads);
    let simulation = checks.tasks().iter().find_map(|task| task.simulation());
    let simulate = simulation.expect("a simulation").run;
    let has_request = |seed: &u64| {
        let report = simulate(&Plan {
            keep: Keep::All,
            ..Plan::new(aimed_seed(*seed), 20)
        });
        let mut faults = report.log.iter().take_while(|line| !line.contains("calm"));
        faults.any(|line| line.contains("receives the command"))
    };
    let runs = (0..40).filter(has_request).count();
    assert!(runs >= 32, "{runs}");
}

#[test]
fn a_failure_that_vanishes_without_jumps_is_not_said_to_need_them() {
    // The second timeout is the failure. It comes within the faults only if the clock jumps ahead.
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        toy.count += u8::from(input.is_some());
        fx.arm(Timer::Tick, 5_000..=5_000);
    };
    let make = move |_: &mut Random| {
        let is_early = |state: &_| toy::highest_count(state) < 2;
        only(model(1, step).always(HARM, is_early), &[Kind::Jump])
    };
    let runs = checks().simulation("toy", make).run_all(&Settings {
        seed: aimed_seed(0),
        ..toy::settings()
    });
    toy::expect_because(&runs, HARM, Verdict::Violated, "these steps have no clock");
    let advice = clock_advice(&move |plan| run(plan, make), &Plan::new(aimed_seed(0), 20));
    assert!(
        advice.is_some_and(|text| text.contains("may need no jump")),
        "{advice:?}"
    );
}
