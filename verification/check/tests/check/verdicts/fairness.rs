//! Fairness applies to each timer and each message, and a timer has to fire only if it is left alone.

use super::toy::{
    Model, TICKS, Timer, checks, expect, expect_because, expect_violation, model, run,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Verdict::{Holds, Undecided, Violated};
use quorate_model::{Bounds, Fairness, Pattern, Scenario};

const RETRIES: &str = "retries";

/// Each heartbeat arms the timer for retries again. It also changes the state, unless the node `is_still`.
fn postponing(heartbeat_ticks: u32, is_still: bool) -> Model {
    let model = model(1, move |toy, _, input, fx| match input {
        Some(Event::Timeout(Timer::Retry)) => toy.phase = 1,
        _ => {
            toy.count ^= u8::from(!is_still);
            fx.arm(Timer::Tick, heartbeat_ticks..=heartbeat_ticks);
            fx.arm(Timer::Retry, TICKS);
        }
    });
    model.eventually(RETRIES, |state| state.machines().all(|toy| toy.phase == 1))
}

#[test]
fn a_timer_that_is_always_armed_again_need_not_fire() {
    for is_still in [false, true] {
        let make = || checks().liveness(postponing(10, is_still));
        expect_violation(make, RETRIES, "timer Retry of n1 never fires");
    }
}

#[test]
fn a_timer_that_is_armed_again_fires_if_it_is_shorter_or_strongly_fair() {
    let timed = |ticks| run(checks().liveness(postponing(ticks, false).drifting(5)));
    expect(&timed(101), RETRIES, Holds);
    expect(&timed(10), RETRIES, Violated);

    let retry = || Pattern::timers_of("Retry");
    let strong = postponing(10, false).fair(retry(), Fairness::Strong);
    let needed =
        strong.with_liveness(|it| it.without("strength", RETRIES, retry(), Fairness::Weak));
    expect(&run(checks().liveness(needed)), RETRIES, Holds);
}

#[test]
fn a_timer_that_the_order_of_timers_delays_is_still_owed_its_turn() {
    // Node 1 ticks for ever, and has work of `ticks` ticks. Node 2 has a timer that outlasts each tick.
    let working = |ticks: u32| {
        let model = model(2, move |toy, config, input, fx| match input {
            _ if config.me == NodeId(2) => fx.arm(Timer::Tick, 100..=100),
            Some(Event::Timeout(Timer::Retry)) => toy.phase = 1,
            Some(_) => fx.arm(Timer::Tick, 10..=10),
            None => {
                fx.arm(Timer::Tick, 10..=10);
                fx.arm(Timer::Retry, ticks..=ticks);
            }
        });
        let model = model.drifting(5);
        model.eventually(RETRIES, |state| state.machines().any(|toy| toy.phase == 1))
    };
    expect(&run(checks().liveness(working(0))), RETRIES, Holds);
    let unfair = working(50).fair(Pattern::timers_of("Tick"), Fairness::None);
    expect(&run(checks().liveness(unfair)), RETRIES, Undecided);
}

#[test]
fn a_timer_of_zero_ticks_fires_however_often_it_is_armed() {
    let model = model(1, |toy, _, input, fx| match input {
        Some(Event::Timeout(Timer::Retry)) => toy.phase = 1,
        _ => {
            fx.arm(Timer::Tick, TICKS);
            fx.arm(Timer::Retry, 0..=0);
        }
    });
    let model = model.eventually(RETRIES, |state| state.machines().all(|toy| toy.phase == 1));
    expect(&run(checks().liveness(model)), RETRIES, Holds);
}

/// Node 1 sends each number again and again, on a timer for that number. Node 2 remembers the greatest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Numbers(Option<u8>);

impl Machine for Numbers {
    type Config = NodeId;
    type Command = ();
    type Message = Option<u8>;
    type Timer = Option<u8>;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(me: &NodeId, (): &(), fx: &mut Effects<Self>) -> Self {
        if *me == NodeId(1) {
            fx.arm(Some(0), TICKS);
            fx.arm(Some(1), TICKS);
        }
        Numbers(None)
    }

    fn step(&mut self, _: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Timeout(number) => {
                fx.send(NodeId(2), number);
                fx.arm(number, TICKS);
            }
            Event::Receive { message, .. } => self.0 = self.0.max(message),
            Event::Command(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Option<u8>, (): &()) -> bool {
        true
    }
}

#[test]
fn a_timer_or_message_does_not_starve_beside_another_of_its_variant() {
    let make = || {
        let bounds = Bounds {
            crashes: 0,
            ..Bounds::default()
        };
        let model = Scenario::<Numbers>::new("numbers", 2, |me, _| me).bounds(bounds);
        model.eventually("arrives", |state| {
            state.machines().any(|node| node.0 == Some(1))
        })
    };
    expect(&run(checks().liveness(make())), "arrives", Holds);

    // A pattern still names all values of the variant.
    let unfair = make().fair(Pattern::deliveries_of("Some"), Fairness::None);
    expect_because(&run(checks().liveness(unfair)), "arrives", Violated, "");
}
