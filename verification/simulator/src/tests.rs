//! The rules on time that [`Machine`] states, as the simulator's nodes keep them. The driver has tests for the same rules.

use crate::fault::Kind;
use crate::{
    Cause, Happened, Keep, LoggedEvent, Plan, Random, Subject, Time, View, Violation, Wake, run,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use std::collections::{BTreeMap, BTreeSet};

const ALARM_TICKS: u32 = 5;
const ALARM: Time = Time::millis(50);

/// Arms a timer on request, and passes each command to both nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Timer {
    Alarm,
    Zero,
}

impl Machine for Probe {
    type Config = ();
    type Command = Timer;
    type Message = Timer;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Probe
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(timer) = event {
            fx.persist(());
            fx.send(NodeId(1), timer);
            fx.send(NodeId(2), timer);
        }
        if let Event::Command(timer) | Event::Receive { message: timer, .. } = event {
            match timer {
                Timer::Alarm => fx.arm(timer, ALARM_TICKS..=ALARM_TICKS),
                Timer::Zero => fx.arm(timer, 0..=0),
            }
        }
    }

    fn backed(_: NodeId, _: &Timer, (): &()) -> bool {
        true
    }
}

/// Two nodes with exact clocks, and a client that asks either of them for either timer.
struct Probes {
    is_calm: bool,
}

impl Subject for Probes {
    type Machine = Probe;

    fn nodes(&self) -> &[NodeId] {
        &[NodeId(1), NodeId(2)]
    }

    fn config(&self, _: usize) -> &() {
        &()
    }

    fn clients(&self) -> usize {
        1
    }

    fn wake(&mut self, _: usize, _: Time, random: &mut Random) -> Wake<Probe> {
        let node = random.below(2) as usize;
        let timer = [Timer::Alarm, Timer::Zero][random.below(2) as usize];
        let again = Time(1 + random.below(Time::millis(200).0));
        Wake {
            ask: Some((node, timer)),
            again: (!self.is_calm).then_some(again),
        }
    }

    fn told(&mut self, _: usize, _: Time, (): &()) -> Result<(), Violation> {
        Ok(())
    }

    fn check(&mut self, _: View<'_, Probe>, _: usize, _: Happened) -> Result<(), Violation> {
        Ok(())
    }

    fn calm(&mut self, _: Time) {
        self.is_calm = true;
    }

    fn settled(&self, _: View<'_, Probe>) -> Result<(), String> {
        Ok(())
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    fn tolerates(&self, kind: Kind) -> bool {
        !matches!(kind, Kind::Drift | Kind::Jump)
    }
}

/// The timers of one node, as its events imply them.
#[derive(Default)]
struct Armed {
    alarm: Option<Time>,
    zero: Option<Time>,
}

/// Checks one event. Returns its kind if it has found the alarm overdue, which is when the order of the timers matters.
fn check(armed: &mut Armed, event: &LoggedEvent) -> Option<&'static str> {
    let is_overdue = armed.alarm.is_some_and(|due| due < event.at);
    let (kind, timer) = match &event.cause {
        Cause::Command { command, .. } => ("command", command),
        Cause::Receive { message, .. } => ("message", message),
        Cause::Timeout(timer) if timer == "Alarm" => {
            let due = armed.alarm.take();
            assert!(due.is_some_and(|due| due <= event.at), "early: {event:?}");
            return None;
        }
        Cause::Timeout(timer) if timer == "Zero" => {
            assert!(!is_overdue, "it has overtaken the alarm: {event:?}");
            assert_eq!(armed.zero.take(), Some(event.at), "{event:?}");
            return None;
        }
        Cause::Start => {
            *armed = Armed::default();
            return None;
        }
        _ => return None,
    };
    if timer == "Alarm" {
        armed.alarm = Some(event.at + ALARM);
        return None;
    }
    armed.zero = Some(event.at);
    is_overdue.then_some(kind)
}

#[test]
fn timers_are_never_early_and_due_ones_fire_before_those_of_zero_ticks() {
    let mut overdue_at = BTreeSet::new();
    for seed in 0..20 {
        let mut plan = Plan::new(seed, 20);
        plan.keep = Keep::Last(usize::MAX);
        let report = run(&plan, |_| Probes { is_calm: false });
        assert_eq!(report.failure, None);
        let mut nodes = BTreeMap::<NodeId, Armed>::new();
        for event in &report.events {
            overdue_at.extend(check(nodes.entry(event.node).or_default(), event));
        }
    }
    assert_eq!(overdue_at, ["command", "message"].into());
}
