//! The part of the embedded groups in the procedures that test the [guards](crate::guards).

use super::member::Settings;
use super::protocol::{self, CLIENT_PORT, Failure, IN_MEMORY, PEER_PORT, Request, Response};
use super::state::{Command, Work};
use super::{Groups, MEMBERS};
use crate::guards::copies::{self, NodeCopy, Original};
use crate::guards::overload::Lessor;
use crate::guards::space::{Filler, WriteError};
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, process, thread};

/// The time that a command of the load takes.
const WORK_MS: RangeInclusive<u64> = 50..=200;

/// The time that the commands of all workers take together. Each worker has one at a time.
const BACKLOG_MS: RangeInclusive<u64> = 3000..=5000;

/// The timeout of the workers in half of the loads. It allows for six commands, and is shorter than their wait in the queue.
const CALL_TIMEOUT_MS: RangeInclusive<u64> = 1500..=2500;

impl Groups {
    fn submit(&self, node: Node, group: &str, command: Command) -> Result<usize, Failure> {
        match protocol::ask(node, &Request::Submit(group.to_owned(), command))? {
            Response::Answer(answer) => Ok(answer),
            other => unreachable!("a command is answered with {other:?}"),
        }
    }

    /// Restores a member at a new address. The others still have the former one from their start.
    pub(super) fn vacate_address(&self, rng: &mut Rng) {
        let world = self.world;
        let node = world.choose_casualty(rng.usize(0..MEMBERS));
        world.stop(node, Signal::KILL);
        world.with(node, |it| it.moves += 1);
        let updates_others = rng.bool();
        for other in (0..MEMBERS).filter(|it| *it == node || updates_others) {
            world.set_command(other, self.command(&self.settings(other)));
        }
        self.restore(node);
        world.start(node);
        world.wait_until_green();
    }
}

fn describe(failure: Failure) -> String {
    format!("{failure:?}")
}

/// The values go to the group in memory, because a store here writes all its data at each sync.
impl Filler for Groups {
    fn write(&self, node: Node, key: usize, bytes: usize) -> Result<(), WriteError> {
        match self.submit(node, IN_MEMORY, Command::Fill(key, "x".repeat(bytes))) {
            Ok(_) => Ok(()),
            Err(Failure::NoSpace(why)) => Err(WriteError::NoSpace(why)),
            Err(failure) => Err(WriteError::Other(describe(failure))),
        }
    }

    fn read(&self, node: Node) -> Result<(), String> {
        let groups = self.all_names();
        groups
            .iter()
            .try_for_each(|it| Groups::read(self, node, it))
    }

    fn delete(&self, node: Node) -> Result<(), String> {
        let deleted = self.submit(node, IN_MEMORY, Command::Delete);
        deleted.map(drop).map_err(describe)
    }
}

impl Lessor for Groups {
    fn grant(&self, node: Node, ttl: Duration) -> Result<u64, String> {
        let lease = self.next.fetch_add(1, Ordering::Relaxed);
        let granted = self.submit(node, self.main_group, Command::Grant(lease, ttl));
        granted.map(|_| lease).map_err(describe)
    }

    fn renew(&self, node: Node, lease: u64) -> Result<bool, String> {
        let renewed = self.submit(node, self.main_group, Command::Renew(lease));
        renewed.map(|answer| answer == 1).map_err(describe)
    }

    fn load(&self, nodes: &[Node], time: Duration, rng: &mut Rng) {
        let (work_ms, backlog_ms) = (rng.u64(WORK_MS), rng.u64(BACKLOG_MS));
        let timeout = (rng.bool()).then(|| Duration::from_millis(rng.u64(CALL_TIMEOUT_MS)));
        // Timers wait while calls are refused, and only a longer load brings them to their limit.
        let factor: u32 = if timeout.is_some() { 2 } else { 1 };
        let end = self.world.now() + time * factor;
        let workers = (backlog_ms * u64::from(factor) / work_ms) as usize / nodes.len();
        let group = self.main_group;
        let callers = timeout.map_or("", |_| " by callers with timeouts");
        (self.world).count("overload", &format!("load on {group}{callers}"));
        self.world.note(&format!(
            "at each, {workers} workers send commands of {work_ms} ms to {group}, with the timeout {timeout:?}"
        ));
        let switch = format!("load-{}", self.next.fetch_add(1, Ordering::Relaxed));
        let work = Work {
            time: Duration::from_millis(work_ms),
            switch: self.world.directory().join(switch),
        };
        fs::write(&work.switch, "").expect("the test's host has no faults");
        let request = &Request::StartWorkers(group.to_owned(), workers, work.clone(), timeout);
        thread::scope(|scope| {
            for &node in nodes {
                // A member that is down has no workers.
                scope.spawn(move || protocol::ask(node, request).is_ok());
            }
            thread::sleep(end.saturating_sub(self.world.now()));
            fs::remove_file(&work.switch).expect("the test's host has no faults");
        });
        for &node in nodes.iter().filter(|_| timeout.is_some()) {
            if let Ok(Response::Answer(refusals)) = protocol::ask(node, &Request::CountRefusals) {
                for _ in 0..refusals {
                    self.world.count("overload", "call refused as too late");
                }
            }
        }
    }
}

impl Original for Groups {
    fn first_peer_port(&self) -> u16 {
        PEER_PORT
    }

    fn peer_of(&self, node: Node) -> SocketAddr {
        protocol::address(node, PEER_PORT + self.world.with(node, |it| it.moves))
    }

    fn copy_command(&self, copy: &NodeCopy) -> process::Command {
        self.command(&Settings {
            data: copy.data.clone(),
            peers: copy.peers.values().copied().collect(),
            client: copies::elsewhere(protocol::address(copy.node, CLIENT_PORT)),
            switches: self.switches_of(&copy.name),
            ..self.settings(copy.node)
        })
    }
}
