//! Lifeguard's refinements, which change durations and so are invisible to the model checker.

#![allow(clippy::unwrap_used)]

use quorate_machine::{Effects, Event, Machine, NodeId, Promise, TimerEffect};
use quorate_swim::{
    Belief, Command, Config, Generation, Kind, Message, Report, Status, Swim, Timer, Tuning,
};

const SUSPECT: NodeId = NodeId(2);

/// Member 1 of a cluster of eight.
struct Member {
    config: Config,
    swim: Swim,
    /// The effects of the latest step.
    fx: Effects<Swim>,
}

impl Member {
    fn new() -> Self {
        let mut config = Config::new(NodeId(1), Tuning::with_period(100));
        config.members.extend((1..=8).map(NodeId));
        let mut fx = Effects::new();
        let swim = Swim::start(&config, &Generation(0), &mut fx);
        Member { config, swim, fx }
    }

    fn step(&mut self, event: Event<Swim>) {
        self.fx = Effects::new();
        self.swim.step(&self.config, event, &mut self.fx);
    }

    fn fire(&mut self, timer: Timer) {
        self.step(Event::Timeout(timer));
    }

    fn receive(&mut self, from: NodeId, kind: Kind, reports: Vec<Report>) {
        let message = Message::new(kind, Generation(1), reports);
        self.step(Event::Receive { from, message });
    }

    /// Receives gossip that these members suspect [`SUSPECT`].
    fn accuse(&mut self, accusers: &[u32]) {
        let belief = Belief::new(Generation(1), Status::Suspected);
        let report = Report::new(SUSPECT, belief, accusers.iter().copied().map(NodeId));
        self.receive(NodeId(8), Kind::Gossip, vec![report]);
    }

    fn armed(&self, timer: Timer) -> Option<u32> {
        self.fx.timers().iter().find_map(|effect| match effect {
            TimerEffect::Arm(armed, ticks) if *armed == timer => Some(*ticks.end()),
            _ => None,
        })
    }

    fn sent(&self) -> Vec<(NodeId, Message)> {
        let sent = self.fx.promises().filter_map(|promise| match promise {
            Promise::Send { to, message } => Some((*to, message.clone())),
            Promise::Output(_) => None,
        });
        sent.collect()
    }

    /// Fires the timers of a suspicion that has just begun, and returns the ticks until the suspect is dead.
    fn ticks_until_dead(&mut self) -> u32 {
        let mut ticks = self.config.tuning.suspicion_min_ticks;
        loop {
            self.fire(Timer::Suspicion(SUSPECT));
            match self.armed(Timer::Suspicion(SUSPECT)) {
                Some(more) => ticks += more,
                None => break,
            }
        }
        assert_eq!(self.swim.status(SUSPECT), Some(Status::Dead));
        ticks
    }
}

#[test]
fn each_independent_confirmation_shortens_a_suspicion() {
    let ticks = [&[3][..], &[3, 4], &[3, 4, 5], &[3, 4, 5, 6]].map(|accusers| {
        let mut member = Member::new();
        accusers.iter().for_each(|one| member.accuse(&[*one]));
        member.ticks_until_dead()
    });
    let tuning = Tuning::with_period(100);
    assert_eq!(ticks[0], tuning.suspicion_max_ticks);
    assert!(ticks.is_sorted_by(|a, b| a > b), "{ticks:?}");
    assert_eq!(ticks[3], tuning.suspicion_min_ticks);
}

#[test]
fn repeated_accusations_and_those_of_strangers_confirm_nothing() {
    let mut member = Member::new();
    for accuser in [3, 3, 3, 3, SUSPECT.0, 99] {
        member.accuse(&[accuser]);
    }
    let longest = member.config.tuning.suspicion_max_ticks;
    assert_eq!(member.ticks_until_dead(), longest);
}

#[test]
fn a_confirmation_after_its_timeout_ends_the_suspicion_at_once() {
    let mut member = Member::new();
    member.accuse(&[3, 4, 5]);
    member.fire(Timer::Suspicion(SUSPECT));
    assert_eq!(member.swim.status(SUSPECT), Some(Status::Suspected));
    member.accuse(&[6]);
    assert_eq!(member.swim.status(SUSPECT), Some(Status::Dead));
}

#[test]
fn a_failed_probe_slows_the_next_only_if_nacks_are_missing() {
    let next_timeout = |has_nacks: bool| {
        let mut member = Member::new();
        member.fire(Timer::Probe);
        member.fire(Timer::Probe);
        let probe = member.swim.probe().unwrap().clone();
        assert_eq!(probe.helpers.len(), member.config.tuning.helpers.into());
        for helper in probe.helpers.into_iter().filter(|_| has_nacks) {
            member.receive(helper, Kind::Nack(probe.target), Vec::new());
        }
        member.fire(Timer::Probe);
        assert_eq!(member.swim.status(probe.target), Some(Status::Suspected));
        member.armed(Timer::Probe).unwrap()
    };
    assert_eq!(next_timeout(false), 2 * next_timeout(true));
}

#[test]
fn a_refutation_adds_strain_and_an_answered_probe_removes_it() {
    let mut member = Member::new();
    let belief = Belief::new(Generation(1), Status::Suspected);
    member.receive(
        SUSPECT,
        Kind::Ping,
        vec![Report::new(NodeId(1), belief, [])],
    );
    assert_eq!(member.sent()[0].1.generation, Generation(2));
    assert_eq!(member.swim.strain(), 1);
    member.fire(Timer::Probe);
    member.receive(member.sent()[0].0, Kind::Ack, Vec::new());
    assert_eq!(member.swim.strain(), 0);
}

#[test]
fn a_suspect_is_told_even_after_the_rumor_has_ended() {
    let mut member = Member::new();
    member.accuse(&[3]);
    while !member.swim.rumors().is_empty() {
        member.fire(Timer::Gossip);
    }
    member.receive(SUSPECT, Kind::Ping, Vec::new());
    let reports = &member.sent()[0].1.reports;
    assert_eq!(reports[0].member, SUSPECT);
    assert_eq!(reports[0].belief.status, Status::Suspected);
}

#[test]
fn a_member_that_has_just_started_is_told_of_old_deaths() {
    let mut member = Member::new();
    member.accuse(&[3]);
    member.ticks_until_dead();
    while !member.swim.rumors().is_empty() {
        member.fire(Timer::Gossip);
    }
    let mut is_told = |known| {
        let belief = Belief::new(Generation(known), Status::Alive);
        member.receive(
            NodeId(8),
            Kind::Ping,
            vec![Report::new(NodeId(1), belief, [])],
        );
        member.sent()[0]
            .1
            .reports
            .iter()
            .any(|it| it.member == SUSPECT)
    };
    assert_eq!([is_told(1), is_told(0)], [false, true]);
}

#[test]
fn a_suspicion_waits_for_a_suspect_with_a_slow_disk() {
    let mut member = Member::new();
    member.accuse(&[3]);
    let waits = |slow| (member.swim).waits_for(&member.config, Timer::Suspicion(SUSPECT), &[slow]);
    assert_eq!([SUSPECT, NodeId(3)].map(waits), [true, false]);
}

#[test]
fn a_member_that_is_added_again_is_not_dead_from_before() {
    let mut member = Member::new();
    member.accuse(&[3]);
    member.ticks_until_dead();
    member.step(Event::Command(Command::Roster([NodeId(3)].into())));
    assert_eq!(member.swim.status(SUSPECT), None);
    member.step(Event::Command(Command::Roster([SUSPECT].into())));
    assert_eq!(member.swim.status(SUSPECT), Some(Status::Alive));
}
