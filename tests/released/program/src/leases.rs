//! A counterexample whose steps have times.

use crate::models::run;
use crate::{Failure, ensure};
use quorate::NodeId;
use quorate::checking::{Checks, Scenario, SimulatedModel, command_line};
use quorate::protocol::{Effects, Event, Machine};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

const GRANTOR: NodeId = NodeId(1);
const LEASE_TICKS: u32 = 100;
/// With a drift of 10 %, the grantor must wait for at least 100 * 1.1 / 0.9 ticks.
const WAIT_TICKS: u32 = 123;
const EXCLUSIVE: &str = "no node works under an older lease";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Message {
    Request(u32),
    Grant { request: u32, lease: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Timer {
    Lease,
    Wait,
    Work,
}

/// The grantor outputs the number of each lease that it grants, and a holder that of the lease under which it works.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    /// The number of the grantor's latest lease, or of a holder's latest request.
    count: u32,
    /// Whether `Timer::Wait` or `Timer::Lease` is armed.
    is_timing: bool,
    lease: Option<u32>,
}

impl Node {
    fn begin(&mut self, timer: Timer, ticks: u32, fx: &mut Effects<Self>) -> u32 {
        (self.count, self.is_timing) = (self.count + 1, true);
        fx.persist(self.count);
        fx.arm(timer, ticks..=ticks);
        self.count
    }
}

impl Machine for Node {
    /// The node, and the ticks for which the grantor waits after a grant.
    type Config = (NodeId, u32);
    type Command = ();
    type Message = Message;
    type Timer = Timer;
    type Record = u32;
    type Durable = u32;
    type Output = u32;

    fn apply(disk: &mut u32, count: &u32) {
        *disk = *count;
    }

    fn start(&(me, wait_ticks): &Self::Config, disk: &u32, fx: &mut Effects<Self>) -> Self {
        // A restarted grantor may have just granted a lease.
        let is_timing = me == GRANTOR && *disk > 0;
        if is_timing {
            fx.arm(Timer::Wait, wait_ticks..=wait_ticks);
        }
        Node {
            count: *disk,
            is_timing,
            lease: None,
        }
    }

    fn step(&mut self, config: &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let &(me, wait_ticks) = config;
        match event {
            Event::Command(()) if me == GRANTOR => {}
            // A timer of zero ticks fires after every timer that is due.
            Event::Command(()) if self.is_timing => fx.arm(Timer::Work, 0..=0),
            Event::Command(()) => {
                let request = self.begin(Timer::Lease, LEASE_TICKS, fx);
                fx.send(GRANTOR, Message::Request(request));
            }
            Event::Receive { from, message } => match message {
                Message::Request(request) if !self.is_timing => {
                    let lease = self.begin(Timer::Wait, wait_ticks, fx);
                    fx.output(lease);
                    fx.send(from, Message::Grant { request, lease });
                }
                Message::Grant { request, lease } if self.is_timing && request == self.count => {
                    self.lease = Some(lease);
                }
                _ => {}
            },
            Event::Timeout(Timer::Work) => self.lease.into_iter().for_each(|it| fx.output(it)),
            Event::Timeout(_) => (self.is_timing, self.lease) = (false, None),
        }
    }

    fn backed(_: NodeId, message: &Message, disk: &u32) -> bool {
        let (Message::Request(count) | Message::Grant { lease: count, .. }) = message;
        count <= disk
    }
}

fn untimed(requests: usize, wait_ticks: u32) -> Scenario<Node> {
    Scenario::<Node>::new("lease", 3, move |me, _| (me, wait_ticks))
        .client(vec![(); requests])
        .always(EXCLUSIVE, |state| state.clients().outputs().is_sorted())
        .sometimes("a node works under the second lease", |state| {
            let outputs = state.clients().outputs();
            outputs.filter(|lease| **lease == 2).count() > 1
        })
}

fn timed(requests: usize, wait_ticks: u32) -> Scenario<Node> {
    untimed(requests, wait_ticks).drifting(10)
}

pub fn commands() -> Result<(), Failure> {
    let checks = |(name, wait_ticks)| {
        let model = move || timed(400, wait_ticks).never_crashing([GRANTOR]);
        Checks::new(name).simulation("load", move |_| SimulatedModel::new(model()))
    };
    let all = move |_| Vec::from([("lease", WAIT_TICKS), ("no-margin", LEASE_TICKS)].map(checks));
    let status = std::thread::spawn(move || command_line(all)).join().ok();
    let code = (0..=u8::MAX).find(|code| Some(ExitCode::from(*code)) == status);
    std::process::exit(code.map_or(101, i32::from))
}

/// Leaves the steps of a run in which the grantor's clock is faster than a holder's.
pub fn write(data: &Path) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let (status, _) = run(dir.path(), &["simulate", "no-margin", "--diagrams", "."])?;
    ensure(status == Some(1), "a simulation finds the missing margin")?;
    let mut files = fs::read_dir(dir.path())?.flatten().map(|file| file.path());
    let steps = files.find(|path| path.extension().is_some_and(|it| it == "txt"));
    fs::create_dir_all(data)?;
    fs::copy(steps.ok_or("no counterexample")?, data.join("steps"))?;
    Ok(())
}

/// Replays what `write` has written, now or with an earlier release. The steps keep their times, so the margin fixes the run.
pub fn read(data: &Path) -> Result<(), Failure> {
    for (name, expected) in [("no-margin", 1), ("lease", 0)] {
        let (status, said) = run(data, &["check", name, "--replay", "steps"])?;
        ensure(
            status == Some(expected),
            &format!("the replay on `{name}` exits with {expected}: {said}"),
        )?;
    }
    Ok(())
}
