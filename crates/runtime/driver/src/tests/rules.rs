//! The rules on events and time that [`Machine`](quorate_machine::Machine) states, for each way and each moment in which an
//! event can arrive. `turns.rs` and `compacting.rs` test the rules on the disk.
//!
//! The clock is paused, and moves only when a test moves it.

use super::toy::Command;
use super::*;
use std::pin::pin;
use std::task::{Context, Waker};
use tokio::time::advance;

const TICK: Duration = Duration::from_millis(10);

/// The ways in which an event enters a turn.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Submitted,
    Offered,
    InBatch,
    FromPeer,
    /// A message of the node to itself, which arrives with the sync that it has waited for.
    FromItself,
}

/// The driver's activity while time passes and the event then arrives.
#[derive(Clone, Copy, Debug)]
enum Moment {
    Idle,
    /// The driver has begun a turn, and has not taken the waiting events yet.
    BeforeTakingEvents,
    /// The driver steps the first event of a turn.
    InStep,
    /// The driver steps the first event of a turn, and a batch of commands is already queued behind that event.
    InStepBeforeBatch,
    /// Like `InStepBeforeBatch`, but the batch is left for the next turn.
    InFullTurn,
}

const WAYS: [Way; 5] = [
    Way::Submitted,
    Way::Offered,
    Way::InBatch,
    Way::FromPeer,
    Way::FromItself,
];

fn cases() -> impl Iterator<Item = (Way, Moment)> {
    let moments = [
        Moment::Idle,
        Moment::BeforeTakingEvents,
        Moment::InStep,
        Moment::InStepBeforeBatch,
        Moment::InFullTurn,
    ];
    (WAYS.into_iter()).flat_map(move |way| moments.map(|moment| (way, moment)))
}

/// Polls a future that does its work in its first poll, so that it can be used within the driver's turn.
fn poll_once(future: impl Future) {
    let _ = pin!(future).poll(&mut Context::from_waker(Waker::noop()));
}

impl Node {
    async fn for_moment(moment: Moment) -> Self {
        let mut config = config();
        if let Moment::InFullTurn = moment {
            config.turn = 1;
        }
        let node = Node::start(Disk::default(), config);
        settle().await;
        node
    }

    /// Returns a function that makes `message`, or the equivalent command, arrive.
    async fn prepare(&self, way: Way, message: Message) -> Box<dyn FnOnce() + Send> {
        let command = match message {
            Message::Gather(number) => Command::Gather(number),
            Message::Arm(ticks) => Command::Arm(ticks),
            _ => unreachable!("no command is equivalent"),
        };
        let (handle, network) = (self.handle.clone(), self.network.clone());
        match way {
            Way::Submitted => Box::new(move || poll_once(handle.submit(command))),
            Way::Offered => Box::new(move || handle.try_submit(command).unwrap()),
            Way::InBatch => Box::new(move || handle.try_submit_in_batch(command).unwrap()),
            Way::FromPeer => Box::new(move || network.deliver(message).unwrap()),
            Way::FromItself => {
                self.submit([Command::AddAndSend(message, ME.0)]).await;
                let disk = self.disk.clone();
                Box::new(move || disk.sync())
            }
        }
    }

    /// Lets `delay` pass at `moment`, as in a slow step or a paused process, and then calls `arrive`.
    async fn stall(&self, moment: Moment, delay: Duration, arrive: Box<dyn FnOnce() + Send>) {
        let stall = move || {
            poll_once(advance(delay));
            arrive();
        };
        match moment {
            Moment::Idle => stall(),
            Moment::BeforeTakingEvents => {
                self.network.0.lock().unwrap().at_next_turn = Some(Box::new(stall));
                self.handle.wake();
            }
            Moment::InStep | Moment::InStepBeforeBatch | Moment::InFullTurn => {
                let step = |_: &Toy| {
                    stall();
                    None
                };
                self.handle.hasten(step).unwrap();
                if !matches!(moment, Moment::InStep) {
                    self.handle.try_submit_in_batch(Command::TellNow).unwrap();
                }
            }
        }
        settle().await;
    }

    /// Makes all records durable, and returns the outputs of the timers since the last call.
    async fn timeouts(&mut self) -> Vec<Output> {
        settle().await;
        while !self.disk.in_flight().is_empty() {
            self.disk.sync();
            settle().await;
        }
        let mut outputs = self.told();
        outputs.retain(|output| matches!(output, Output::Alarm | Output::Gathered(_)));
        outputs
    }
}

/// A leader answers a read under its lease when a timer of zero ticks fires, unless the lease's timer has fired before.
#[tokio::test(start_paused = true)]
async fn a_due_timer_fires_before_the_zero_timer_of_a_later_event() {
    for (way, moment) in cases() {
        let mut node = Node::for_moment(moment).await;
        let arrive = node.prepare(way, Message::Gather(1)).await;
        node.submit([Command::Arm(5)]).await;
        node.stall(moment, 6 * TICK, arrive).await;
        let expected = [Output::Alarm, Output::Gathered(1)];
        assert_eq!(node.timeouts().await, expected, "{way:?}, {moment:?}");
    }
}

/// A follower's promise not to vote must last its whole time from the arrival of the request.
#[tokio::test(start_paused = true)]
async fn a_timer_counts_from_the_arrival_of_its_event_and_fires_once() {
    for (way, moment) in cases() {
        let mut node = Node::for_moment(moment).await;
        let arrive = node.prepare(way, Message::Arm(5)).await;
        node.stall(moment, 4 * TICK, arrive).await;
        for (ticks, expected) in [(4, &[][..]), (1, &[Output::Alarm]), (10, &[])] {
            advance(ticks * TICK).await;
            node.handle.wake();
            assert_eq!(node.timeouts().await, expected, "{way:?}, {moment:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_that_has_arrived_in_time_replaces_the_timer_of_a_late_driver() {
    for way in WAYS {
        let mut node = Node::for_moment(Moment::Idle).await;
        node.submit([Command::Arm(5)]).await;
        let arrive = node.prepare(way, Message::Arm(100)).await;
        arrive();
        poll_once(advance(6 * TICK));
        assert_eq!(node.timeouts().await, [], "{way:?}");
        advance(101 * TICK).await;
        assert_eq!(node.timeouts().await, [Output::Alarm], "{way:?}");
    }
}

/// A search has no other order.
#[tokio::test(start_paused = true)]
async fn a_message_to_itself_is_stepped_before_the_next_event() {
    for way in WAYS.into_iter().filter(|way| *way != Way::FromItself) {
        let mut node = Node::for_moment(Moment::Idle).await;
        let synced = node.prepare(Way::FromItself, Message::Arm(1)).await;
        let arrive = node.prepare(way, Message::Arm(100)).await;
        arrive();
        synced();
        settle().await;
        advance(2 * TICK).await;
        assert_eq!(node.timeouts().await, [], "{way:?}");
    }
    for submit in [Handle::try_submit, Handle::try_submit_in_batch] {
        let mut node = Node::for_moment(Moment::Idle).await;
        node.told();
        submit(&node.handle, Command::PingNow(ME.0)).unwrap();
        submit(&node.handle, Command::TellNow).unwrap();
        settle().await;
        let (ping, pong) = (Output::Pinged(ME, 0), Output::Ponged(ME, 0));
        assert_eq!(node.told(), [ping, pong, Output::Sum(0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_to_itself_is_stepped_before_the_promises_of_later_steps_leave() {
    let mut node = Node::for_moment(Moment::Idle).await;
    node.told();
    let own = Command::AddAndSend(Message::Alert, ME.0);
    node.submit([own, Command::Add(1)]).await;
    node.disk.sync();
    settle().await;
    assert_eq!(node.told(), [Output::Alarm, Output::Sum(1)]);
}

/// A lease must not outlast the promises that its request has caused.
#[tokio::test(start_paused = true)]
async fn a_timer_runs_before_the_messages_of_its_turn_leave() {
    let mut node = Node::for_moment(Moment::Idle).await;
    node.handle.try_submit(Command::Arm(5)).unwrap();
    node.handle.try_submit(Command::PingNow(PEER.0)).unwrap();
    let network = node.network.clone();
    let nothing_was_sent = Box::new(move || assert_eq!(network.sent(), []));
    node.stall(Moment::InStep, 5 * TICK, nothing_was_sent).await;
    assert_eq!(node.network.sent(), [(PEER, Message::Ping(0))]);
    node.handle.wake();
    assert_eq!(node.timeouts().await, [Output::Alarm]);
}

#[tokio::test(start_paused = true)]
async fn a_zero_timer_follows_all_events_that_were_waiting() {
    let mut node = Node::for_moment(Moment::Idle).await;
    let mut arrivals = Vec::new();
    for way in WAYS {
        arrivals.push(node.prepare(way, Message::Gather(1)).await);
    }
    arrivals.into_iter().for_each(|arrive| arrive());
    assert_eq!(node.timeouts().await, [Output::Gathered(WAYS.len())]);
}

#[tokio::test(start_paused = true)]
async fn messages_to_itself_keep_their_order_despite_a_full_inbox_and_a_filter() {
    let (inbox, turn) = (3, 1);
    let config = DriverConfig {
        inbox,
        turn,
        ..config()
    };
    let mut node = Node::start(Disk::default(), config);
    node.handle.add_filter(|_, _, _| false).unwrap();
    for number in 0..10 {
        node.submit([Command::AddAndPing(number, ME.0)]).await;
    }
    while node.handle.try_submit(Command::Disarm).is_ok() {}
    (0..10).for_each(|_| node.disk.sync());
    settle().await;
    let mut pings = node.told();
    pings.retain(|output| matches!(output, Output::Pinged(..)));
    assert_eq!(
        pings,
        Vec::from_iter((0..10).map(|it| Output::Pinged(ME, it)))
    );
}
