//! A machine with a timer for each request: the cost of its timers, and their rules.

use super::{Disk, ME, PEER, Wiretap, config, settle};
use crate::{Handle, spawn};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_transport::wire_by_serde;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tokio::time::advance;

const NEVER: u32 = 1_000_000;

thread_local! {
    /// The number of times that a timer was compared or hashed.
    static WORK: Cell<u64> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Timer(u32);

impl PartialEq for Timer {
    fn eq(&self, other: &Self) -> bool {
        WORK.set(WORK.get() + 1);
        self.0 == other.0
    }
}

impl Eq for Timer {}

impl Hash for Timer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        WORK.set(WORK.get() + 1);
        self.0.hash(hasher);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Command {
    /// Arms these timers with so many ticks.
    Arm(Range<u32>, u32),
    Disarm(Range<u32>),
    Persist,
}

wire_by_serde!(Timer, Command);

/// Outputs the number of each timer that fires. Those with even numbers wait for any delayed node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Alarms;

impl Machine for Alarms {
    type Config = ();
    type Command = Command;
    type Message = u8;
    type Timer = Timer;
    type Record = u8;
    type Durable = ();
    type Output = u32;

    fn apply((): &mut (), _: &u8) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Alarms
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Arm(timers, ticks)) => {
                timers.for_each(|timer| fx.arm(Timer(timer), ticks..=ticks));
            }
            Event::Command(Command::Disarm(timers)) => {
                timers.for_each(|timer| fx.disarm(Timer(timer)));
            }
            Event::Command(Command::Persist) => fx.persist(0),
            Event::Timeout(Timer(timer)) => fx.output_before_sync(timer),
            Event::Receive { .. } => {}
        }
    }

    fn waits_for(&self, (): &(), Timer(timer): Timer, delayed: &[NodeId]) -> bool {
        WORK.set(WORK.get() + 1);
        timer.is_multiple_of(2) && (delayed.contains(&ME) || delayed.contains(&PEER))
    }

    fn backed(_: NodeId, _: &u8, (): &()) -> bool {
        true
    }
}

struct Driven {
    handle: Handle<Alarms>,
    disk: Disk,
    network: Wiretap,
    fired: Receiver<u32>,
}

impl Driven {
    fn start() -> Self {
        let (disk, network) = (Disk::default(), Wiretap::default());
        let (sender, fired) = channel();
        let output = move |timer| sender.send(timer).unwrap();
        Driven {
            handle: spawn(config(), (), disk.clone(), network.clone(), output).unwrap(),
            disk,
            network,
            fired,
        }
    }

    async fn submit(&self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.handle.try_submit(command).unwrap();
        }
        settle().await;
    }

    /// Arms the timers of `range` in steps of 16, as a step has few effects.
    async fn arm(&self, range: Range<u32>, ticks: u32) {
        let part = |first: u32| Command::Arm(first..range.end.min(first + 16), ticks);
        self.submit(range.clone().step_by(16).map(part)).await;
    }

    /// Lets `ticks` pass with a turn after each, and returns the timers that have fired.
    async fn pass(&self, ticks: u32) -> Vec<u32> {
        for _ in 0..ticks {
            advance(config().tick).await;
            self.handle.wake();
            settle().await;
        }
        self.fired.try_iter().collect()
    }

    /// The work for 50 requests, each of which disarms one timer and lets another fire.
    async fn work(&self) -> u64 {
        let before = WORK.get();
        for first in (100_001..).step_by(4).take(50) {
            let other = first + 1..first + 2;
            let commands = [Command::Arm(first..first + 2, 1), Command::Disarm(other)];
            self.submit(commands).await;
            assert_eq!(self.pass(1).await, [first]);
        }
        WORK.get() - before
    }
}

#[tokio::test(start_paused = true)]
async fn work_does_not_grow_with_earlier_timers() {
    let fresh = Driven::start().work().await;
    let driven = Driven::start();
    driven.arm(0..2_000, 1).await;
    driven.submit([Command::Disarm(0..1_000)]).await;
    assert_eq!(driven.pass(1).await.len(), 1_000);
    assert_eq!(driven.work().await, fresh);
}

#[tokio::test(start_paused = true)]
async fn work_does_not_grow_with_open_timers_even_while_a_peer_is_delayed() {
    let mut work = Vec::new();
    for open in [164, 16_384] {
        let driven = Driven::start();
        driven.arm(0..open, NEVER).await;
        driven.network.0.lock().unwrap().delayed = vec![PEER];
        work.push(driven.work().await);
    }
    assert!(work[1] <= 2 * work[0], "{work:?}");
}

#[tokio::test(start_paused = true)]
async fn many_timers_fire_once_in_order_and_before_a_later_zero_timer() {
    let driven = Driven::start();
    let commands = [
        Command::Arm(0..100, 5),
        Command::Arm(100..110, 3),
        Command::Arm(20..40, 7),
        Command::Disarm(10..20),
        Command::Disarm(50..60),
        // From zero ticks to a deadline, and the other way.
        Command::Arm(110..111, 0),
        Command::Arm(110..111, 4),
        Command::Arm(99..100, 0),
    ];
    driven.submit(commands).await;
    assert_eq!(driven.pass(0).await, [99]);
    for timer in [98, 55] {
        driven.handle.hasten(move |_| Some(Timer(timer))).unwrap();
    }
    assert_eq!(driven.pass(2).await, [98]);

    // The driver is late, so all of them are due in the turn of this command.
    let zero = Command::Arm(200..201, 0);
    driven.handle.try_submit(zero).unwrap();
    advance(Duration::from_secs(1)).await;
    let expected = [100..111, 0..10, 40..50, 60..98, 20..40, 200..201];
    let expected: Vec<u32> = expected.into_iter().flatten().collect();
    assert_eq!(driven.pass(1).await, expected);
}

#[tokio::test(start_paused = true)]
async fn many_timers_wait_for_slow_disks_as_long_as_few_do() {
    let every_other = |first| Vec::from_iter((first..100).step_by(2));
    for is_own in [false, true] {
        let driven = Driven::start();
        driven.arm(0..100, 50).await;
        match is_own {
            true => driven.submit([Command::Persist]).await,
            false => driven.network.0.lock().unwrap().delayed = vec![PEER],
        }
        assert_eq!(driven.pass(80).await, every_other(1));
        match is_own {
            true => driven.disk.sync(),
            false => driven.network.0.lock().unwrap().delayed.clear(),
        }
        settle().await;
        // This node's disk counts as slow from its 25th tick on.
        let left = if is_own { 26 } else { 50 };
        assert_eq!(driven.pass(left - 1).await, [0; 0]);
        assert_eq!(driven.pass(1).await, every_other(0));
    }
}
