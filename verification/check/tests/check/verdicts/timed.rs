//! The failure of a simulation whose clocks do not jump keeps its times, so that a correct fix passes its replay.

use super::toy::{self, Config, Input, Message, Timer, Toy, checks, expect, highest_count, model};
use quorate_check::{
    Checks, Evidence, Settings, SimulatedModel, describe_replay, seed_counterexample,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Verdict::Violated;
use quorate_model::{Counterexample, Replay, Scenario, Trace};
use quorate_simulator::fault::Kind;
use quorate_simulator::{Plan, Time, clock_advice};

const IN_ORDER: &str = "no node works under an older lease";
const GRANTOR: NodeId = NodeId(1);
const LEASE_TICKS: u32 = 100;

#[derive(Clone, Copy)]
struct Design {
    /// The time for which the grantor refuses requests after a grant.
    wait_ticks: u32,
    /// Whether a holder counts from the arrival of the grant, instead of from its request.
    counts_from_grant: bool,
    /// Whether a holder works in a timer of zero ticks, which follows the timers that are due.
    works_in_timer: bool,
}

const CORRECT: Design = Design {
    wait_ticks: 110,
    counts_from_grant: false,
    works_in_timer: true,
};
const SHORT_WAIT: Design = Design {
    wait_ticks: 50,
    ..CORRECT
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LeaseTimer {
    Expiry,
    Work,
}

/// The grantor of numbered leases, or a node that requests one and outputs its number at each later command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Lease {
    count: u32,
    is_timing: bool,
    held: Option<u32>,
}

impl Machine for Lease {
    type Config = (NodeId, Design);
    type Command = ();
    /// The numbers of a request and of its lease.
    type Message = (u32, u32);
    type Timer = LeaseTimer;
    type Record = ();
    type Durable = ();
    type Output = u32;

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Self::Config, (): &(), _: &mut Effects<Self>) -> Self {
        Lease::default()
    }

    fn step(&mut self, &(me, design): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match (me == GRANTOR, event, self.held) {
            (_, Event::Timeout(LeaseTimer::Expiry), _) => {
                (self.is_timing, self.held) = (false, None)
            }
            (true, Event::Receive { from, message }, _) if !self.is_timing => {
                (self.count, self.is_timing) = (self.count + 1, true);
                fx.arm(LeaseTimer::Expiry, design.wait_ticks..=design.wait_ticks);
                fx.send(from, (message.0, self.count));
            }
            (false, Event::Command(()), Some(_)) if design.works_in_timer => {
                fx.arm(LeaseTimer::Work, 0..=0)
            }
            (false, Event::Command(()) | Event::Timeout(LeaseTimer::Work), Some(lease)) => {
                fx.output(lease)
            }
            (false, Event::Command(()), None) => {
                (self.count, self.is_timing) = (self.count + 1, true);
                fx.arm(LeaseTimer::Expiry, LEASE_TICKS..=LEASE_TICKS);
                fx.send(GRANTOR, (self.count, 0));
            }
            (false, Event::Receive { message, .. }, None)
                if self.is_timing && message.0 == self.count =>
            {
                self.held = Some(message.1);
                if design.counts_from_grant {
                    fx.arm(LeaseTimer::Expiry, LEASE_TICKS..=LEASE_TICKS);
                }
            }
            _ => {}
        }
    }

    fn backed(_: NodeId, _: &(u32, u32), (): &()) -> bool {
        true
    }
}

/// A simulation without crashes, in which only the `allowed` faults affect clocks.
fn lease_with(design: Design, allowed: &'static [Kind], think: Time) -> Checks {
    checks().simulation("lease", move |_| {
        let scenario = Scenario::<Lease>::new("lease", 3, |me, _| (me, design))
            .client([(); 100])
            .always(IN_ORDER, |state| state.clients().outputs().is_sorted());
        let kinds = [
            Kind::Jump,
            Kind::Drift,
            Kind::Pause,
            Kind::Crash,
            Kind::SyncError,
        ];
        let left_out = kinds.into_iter().filter(|kind| !allowed.contains(kind));
        SimulatedModel::new(scenario)
            .think(think)
            .without_faults(left_out)
    })
}

fn lease(design: Design, allowed: &'static [Kind]) -> Checks {
    lease_with(design, allowed, Time::millis(400))
}

/// The trace and the file of the first failure.
#[track_caller]
fn failure(checks: Checks, property: &str) -> (Trace, Counterexample) {
    let runs = checks.run_all(&Settings {
        runs: 2_000,
        ..toy::settings()
    });
    let Some(Evidence::Trace(trace)) = &expect(&runs, property, Violated).evidence else {
        panic!("{runs:?}");
    };
    (trace.clone(), toy::counterexamples(&runs).remove(0))
}

/// Asserts that the failure of `wrong` has few steps with times, and that its file fails until the design is `fixed`.
/// Returns the failure's text.
#[track_caller]
fn fails_until_fixed(wrong: Design, fixed: Design, allowed: &'static [Kind]) -> String {
    let (trace, file) = failure(lease(wrong, allowed), IN_ORDER);
    assert!(trace.steps.iter().all(|step| step.at.is_some()), "{trace}");
    assert!((8..=16).contains(&file.steps.len()), "{trace}");
    let Replay::Violated(again) = toy::replay(lease(wrong, allowed), &file) else {
        panic!("{file}");
    };
    assert_eq!(again.steps, trace.steps);
    let replay = toy::replay(lease(fixed, allowed), &file);
    assert!(replay.passed(), "{replay}");
    let text = describe_replay(&file, &replay);
    assert!(text.contains("no longer lead to the violation"), "{text}");
    assert!(text.contains("can take another course"), "{text}");
    trace.to_string()
}

#[test]
fn a_grantor_that_waits_too_briefly_passes_the_replay_after_its_fix() {
    let text = fails_until_fixed(SHORT_WAIT, CORRECT, &[]);
    assert!(!text.contains("without_faults"), "{text}");
}

#[test]
fn a_failure_keeps_the_delay_that_it_needs() {
    let from_grant = Design {
        counts_from_grant: true,
        ..CORRECT
    };
    let text = fails_until_fixed(from_grant, CORRECT, &[]);
    assert!(text.contains("is delayed by"), "{text}");
}

#[test]
fn a_failure_keeps_the_drift_that_it_needs_and_names_its_bound() {
    // Ticks take half to twice their length.
    let wide_margin = Design {
        wait_ticks: 4 * LEASE_TICKS + 10,
        ..CORRECT
    };
    let text = fails_until_fixed(CORRECT, wide_margin, &[Kind::Drift]);
    for part in ["the ticks of n", "overtakes", "`drifting(percent)`"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_failure_keeps_the_pause_that_it_needs() {
    let at_once = Design {
        works_in_timer: false,
        ..CORRECT
    };
    let text = fails_until_fixed(at_once, CORRECT, &[Kind::Pause]);
    for part in ["is paused", "`without_faults([Kind::Pause])`"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn the_steps_of_a_file_still_fail_if_its_seed_takes_another_course() {
    let (_, file) = failure(lease(SHORT_WAIT, &[]), IN_ORDER);
    let idle = || lease_with(SHORT_WAIT, &[], Time::seconds(100_000));
    assert!(!toy::replay(idle(), &file).passed());
    let only_the_seed = Counterexample {
        steps: Vec::new(),
        ..file
    };
    assert!(toy::replay(idle(), &only_the_seed).passed());
}

#[test]
fn steps_without_times_are_left_to_the_seed_if_no_clock_jumps() {
    let (_, mut file) = failure(lease(SHORT_WAIT, &[]), IN_ORDER);
    // Release 0.7 wrote such files.
    for step in &mut file.steps {
        *step = step.split_once("  ").expect("a time").1.to_owned();
    }
    assert!(!toy::replay(lease(SHORT_WAIT, &[]), &file).passed());
    let text = describe_replay(&file, &toy::replay(lease(CORRECT, &[]), &file));
    assert!(text.starts_with("passed: "), "{text}");
    assert!(text.contains("were not judged"), "{text}");
}

#[test]
fn a_failure_without_times_names_the_fault_of_clocks_that_it_needs() {
    let reason = |design, allowed| failure(lease(design, allowed), IN_ORDER).0.to_string();
    let jump = reason(CORRECT, &[Kind::Jump]);
    assert!(jump.contains("fails only if its clocks jump"), "{jump}");
    assert!(jump.contains("`drifting(percent)`"), "{jump}");
    let neither = reason(SHORT_WAIT, &[Kind::Jump]);
    assert!(neither.contains("these steps have no clock"), "{neither}");
}

#[test]
fn a_run_that_fails_only_with_drift_names_its_bound() {
    let checks = lease(CORRECT, &[Kind::Drift]);
    let run = checks.tasks()[0].simulation().expect("a simulation").run;
    let mut plans = (0..2_000).map(|seed| Plan::new(seed, 20));
    let plan = plans.find(|plan| run(plan).failure.is_some());
    let advice = clock_advice(run, &plan.expect("a failure")).unwrap_or_default();
    assert!(advice.contains("only if its clocks drift"), "{advice}");
    assert!(advice.contains("`drifting(percent)`"), "{advice}");
}

/// Node 1 sends a heartbeat every 20 ticks. Node 2 sets its phase if it gets none for `timeout_ticks`, and counts if that
/// has not happened after 100 ticks.
fn heartbeats(timeout_ticks: u32) -> toy::Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        let timeout = timeout_ticks..=timeout_ticks;
        match (config.me == NodeId(1), input) {
            (true, _) => {
                fx.send(config.peers[0], Message::Ask);
                fx.arm(Timer::Tick, 20..=20);
            }
            (false, None) => {
                fx.arm(Timer::Retry, timeout);
                fx.arm(Timer::Tick, 100..=100);
            }
            (false, Some(Event::Timeout(Timer::Tick))) => toy.count = 1 - toy.phase,
            (false, Some(Event::Timeout(Timer::Retry))) => toy.phase = 1,
            (false, Some(_)) => fx.arm(Timer::Retry, timeout),
        }
    };
    model(2, step)
}

#[test]
fn a_message_that_only_restarts_a_timer_is_kept() {
    let make = |left_out: &'static [Kind]| {
        checks().simulation("toy", move |_| {
            let model = heartbeats(30).always("no count", |state| highest_count(state) == 0);
            SimulatedModel::new(model).without_faults(left_out.iter().copied())
        })
    };
    let steady = &[Kind::Jump, Kind::Drift, Kind::Pause];
    let (trace, file) = failure(make(steady), "no count");
    let text = file.to_string();
    assert!(
        text.contains("n1 → n2: Ask (only restarts timers)"),
        "{text}"
    );
    let Replay::Violated(again) = toy::replay(make(steady), &file) else {
        panic!("{file}");
    };
    assert_eq!(again.steps, trace.steps);
    // A simulation whose clocks jump ignores the times.
    let Replay::Violated(untimed) = toy::replay(make(&[]), &file) else {
        panic!("{file}");
    };
    assert!(untimed.steps.iter().all(|step| step.at.is_none()));
}

#[test]
fn no_message_is_left_out_if_the_simulation_loses_none() {
    let make = |timeout_ticks| {
        checks().simulation("toy", move |_| {
            let model = heartbeats(timeout_ticks).always("no suspicion", |state| {
                state.machines().all(|toy| toy.phase == 0)
            });
            SimulatedModel::new(model).without_faults(Kind::ALL)
        })
    };
    let (trace, file) = failure(make(10), "no suspicion");
    assert!(trace.to_string().contains("n1 → n2: Ask"), "{trace}");
    assert!(!toy::replay(make(10), &file).passed());
    let text = describe_replay(&file, &toy::replay(make(30), &file));
    assert!(text.starts_with("passed: the file has no steps"), "{text}");
}

#[test]
fn a_fast_clock_is_not_blamed_for_a_failure_with_only_one_timer() {
    let checks = checks().simulation("toy", |_| {
        let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
            toy.count += u8::from(input.is_some());
            fx.arm(Timer::Tick, 100..=100);
        };
        let model = model(1, step).always("below 10", |state| highest_count(state) < 10);
        let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Drift);
        SimulatedModel::new(model).without_faults(others)
    });
    let shorten = |seed| checks.tasks()[0].shorten(&Plan::new(seed, 20), "below 10");
    let traces = (0..100).filter_map(shorten);
    let text: String = traces.map(|(_, trace)| trace.to_string()).collect();
    assert!(text.contains("the ticks of n1"), "{text}");
    assert!(!text.contains("overtakes"), "{text}");
}

#[test]
fn a_request_that_only_restarts_a_timer_is_listed() {
    // The node counts after 200 ticks, unless it has had no request for 50.
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        None => {
            fx.arm(Timer::Retry, 50..=50);
            fx.arm(Timer::Tick, 200..=200);
        }
        Some(Event::Timeout(Timer::Tick)) => toy.count = 1 - toy.phase,
        Some(Event::Timeout(Timer::Retry)) => toy.phase = 1,
        Some(_) => fx.arm(Timer::Retry, 50..=50),
    };
    let checks = checks().simulation("toy", move |_| {
        let model = model(1, step).client([0; 100]);
        let model = model.always("no count", |state| highest_count(state) == 0);
        SimulatedModel::new(model).without_faults(Kind::ALL)
    });
    let (trace, file) = failure(checks, "no count");
    let requests = trace.to_string().matches("asks n1").count();
    assert!(requests >= 3, "{trace}");
    assert_eq!(trace.listed_steps(), file.steps.len(), "{trace}");
}

const UNLUCKY: &str = "n2 does not get command 30";

/// Two nodes that can be paused, and a script whose commands all differ.
fn numbered_commands(think: Time) -> Checks {
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(command)) = input {
            toy.count = u8::from(config.me == NodeId(2) && command == 30);
            fx.output(command);
        }
    };
    checks().simulation("toy", move |_| {
        let model = model(2, step).client(1..=30);
        let model = model.always(UNLUCKY, |state| highest_count(state) == 0);
        let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Pause);
        SimulatedModel::new(model)
            .think(think)
            .without_faults(others)
    })
}

#[test]
fn a_run_whose_pauses_reorder_requests_is_shortened_without_them() {
    let checks = numbered_commands(Time::millis(1_000));
    let shorten = |seed| checks.tasks()[0].shorten(&Plan::new(seed, 20), UNLUCKY);
    let mut shortened = (0..200).filter_map(shorten);
    let found = shortened.find(|(file, _)| file.configuration.contains("--only"));
    let (file, trace) = found.expect("steps that need the clocks of the minimised run");
    let file: Counterexample = file.to_string().parse().expect("a counterexample");

    // The seed cannot cause this violation, because its client is idle.
    let Replay::Violated(again) = toy::replay(numbered_commands(Time::seconds(100_000)), &file)
    else {
        panic!("{file}");
    };
    assert_eq!(again.steps, trace.steps);
    let explorable = checks.tasks()[0].run_explorable(Some(&file.configuration));
    assert_eq!(explorable.expect("a model").title(), file.configuration);
}

#[test]
fn a_file_with_only_a_seed_keeps_the_length_of_its_run() {
    let make = || lease(SHORT_WAIT, &[]);
    let checks = make();
    let run = checks.tasks()[0].simulation().expect("a simulation").run;
    let mut plans = (0..2_000).map(|seed| Plan::new(seed, 5));
    let plan = plans
        .find(|plan| run(plan).failure.is_some())
        .expect("a failure");
    let file = seed_counterexample("lease", &plan, IN_ORDER);
    assert_eq!(file.steps, [format!("seed {}, 5 s", plan.seed)]);
    assert!(!toy::replay(make(), &file).passed());
}

#[test]
fn a_replay_names_its_limit_of_added_timeouts() {
    let replay_at = |seconds: u32| {
        let checks = checks().simulation("toy", |_| {
            let model = model(1, |_, _, _, fx| fx.arm(Timer::Tick, 1..=1)).client([0]);
            SimulatedModel::new(model.always("any", |_| true)).without_faults(Kind::ALL)
        });
        let file = Counterexample {
            configuration: "toy, seed 0, 1 s (simulated)".to_owned(),
            violates: "any".to_owned(),
            steps: vec![format!("{seconds}.000000  client 0 asks n1: 0")],
        };
        describe_replay(&file, &toy::replay(checks, &file))
    };
    let text = replay_at(200);
    assert!(text.contains("limit of 10 000 timeouts"), "{text}");
    assert!(!text.contains("not possible"), "{text}");
    assert!(!replay_at(1).contains("limit"));
}
