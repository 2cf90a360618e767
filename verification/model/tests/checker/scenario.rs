//! The default bounds of a `Scenario` hide no step and no message.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Options, Report, Scenario, check};

/// Tells its three guests at once that they have a seat, once it has written that down.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Host;

impl Machine for Host {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = u8;
    type Durable = Vec<u8>;
    type Output = u8;

    fn apply(disk: &mut Vec<u8>, guest: &u8) {
        disk.push(*guest);
    }

    fn start(_: &(), _: &Vec<u8>, _: &mut Effects<Self>) -> Self {
        Host
    }

    fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(()) = event {
            for guest in 1..=3 {
                fx.persist(guest);
                fx.output(guest);
            }
        }
    }

    fn backed(_: NodeId, _: &(), _: &Vec<u8>) -> bool {
        true
    }
}

/// Counts what arrives, and has no disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counter(u8);

impl Machine for Counter {
    type Config = ();
    type Command = NodeId;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply(_: &mut (), _: &()) {}

    fn start(_: &(), _: &(), _: &mut Effects<Self>) -> Self {
        Counter(0)
    }

    fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(other) => {
                fx.send(other, ());
                fx.send(other, ());
            }
            Event::Receive { .. } => self.0 += 1,
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &(), _: &()) -> bool {
        true
    }
}

fn checked<M: Machine>(scenario: Scenario<M>) -> Report {
    check(scenario, Options::default()).expect("a result")
}

#[test]
fn a_step_of_many_promises_is_not_cut_off() {
    let host = Scenario::<Host>::new("a host", 1, |_, _| ())
        .client([()])
        .sometimes("three guests are told", |state| {
            state.clients().outputs().count() == 3
        });
    assert!(checked(host).passed());
}

#[test]
fn equal_messages_all_arrive() {
    let counter = |copies| {
        let counter = Scenario::<Counter>::new("a counter", 2, |_, _| ())
            .client_fn(|me, node| {
                let first = me.request().is_none() && node == NodeId(1);
                first.then_some(NodeId(2))
            })
            .duplicating(0)
            .copies(copies);
        counter.sometimes("both arrive", |state| {
            state.machines().any(|one| one.0 == 2)
        })
    };
    assert!(checked(counter(2)).passed());
    assert!(!checked(counter(1)).passed());
}

#[test]
fn a_machine_without_a_disk_needs_no_lost_records() {
    let counter = Scenario::<Counter>::new("a counter", 2, |_, _| ()).client([NodeId(2)]);
    let bounds = Bounds {
        crashes: 1,
        ..Bounds::default()
    };
    assert!(checked(counter.bounds(bounds)).passed());
}
