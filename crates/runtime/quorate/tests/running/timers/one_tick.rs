//! One tick can return several keys, and the model finds a state machine that overlooks this.

use quorate::checking::{Checks, Options, ReplicaScenario, Settings, check};
use quorate::{Index, StateMachine, Tick, Timers};
use std::time::Duration;

/// A loan that ends with the first of two timers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Loan {
    skips_cancelled_keys: bool,
    ends: u8,
    timers: Timers<&'static str>,
}

impl StateMachine for Loan {
    type Command = Tick;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, tick: &Tick) {
        for _key in self.timers.advance(tick) {
            if self.skips_cancelled_keys && self.ends > 0 {
                continue;
            }
            self.ends += 1;
            // This comes too late for a key that the same tick has returned.
            self.timers.clear();
        }
    }

    fn query(&self, (): &()) {}
}

#[test]
fn the_model_finds_two_deadlines_that_one_tick_passes() {
    let report = |skips_cancelled_keys| {
        let mut loan = Loan {
            skips_cancelled_keys,
            ends: 0,
            timers: Timers::new(),
        };
        loan.timers.set("idle", Duration::from_millis(1000));
        loan.timers.set("lifetime", Duration::from_millis(1500));
        let scenario = ReplicaScenario::new("a loan ends", loan)
            .terms(1)
            .timers(|loan| &loan.timers, |tick| tick)
            .ticks(1)
            .always("the loan ends once", |loan| loan.ends <= 1);
        check(scenario, Options::default()).unwrap()
    };
    let careless = report(false);
    let violated = Vec::from_iter(careless.violations().map(|it| it.name.as_str()));
    assert_eq!(violated, ["the loan ends once"]);
    assert!(report(true).passed());
}

/// An alarm that notices if the tick that ended it arrives again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Alarm {
    ended_by: Option<Tick>,
    is_repeated: bool,
    timers: Timers<u8>,
}

impl StateMachine for Alarm {
    type Command = Tick;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, tick: &Tick) {
        self.is_repeated |= self.ended_by == Some(*tick);
        if !self.timers.advance(tick).is_empty() {
            self.ended_by = Some(*tick);
        }
    }

    fn query(&self, (): &()) {}
}

#[test]
fn the_verdict_says_that_ticks_report_only_some_times() {
    let mut alarm = Alarm::default();
    alarm.timers.set(0, Duration::ZERO);
    let scenario = ReplicaScenario::new("an alarm", alarm)
        .terms(1)
        .timers(|alarm| &alarm.timers, |tick| tick)
        .ticks(1);
    let checks = Checks::new("alarm").safety(scenario);
    let assumed = checks.run_all(&Settings::for_tests()).remove(0).assumed;
    let is_named = assumed.iter().any(|it| it.contains("ticks report only"));
    assert!(is_named, "{assumed:?}");
}

#[test]
fn the_model_repeats_a_tick_that_is_not_committed_yet() {
    let mut alarm = Alarm::default();
    alarm.timers.set(0, Duration::ZERO);
    let scenario = ReplicaScenario::new("an alarm", alarm)
        .terms(1)
        .timers(|alarm| &alarm.timers, |tick| tick)
        .always("no tick is repeated", |alarm| !alarm.is_repeated);
    let report = check(scenario, Options::default()).unwrap();
    let violated = Vec::from_iter(report.violations().map(|it| it.name.as_str()));
    assert_eq!(violated, ["no tick is repeated"]);
}
