//! Carries out one fault, from its beginning to its end.
//!
//! Faults overlap freely. If two of one kind hit the same host or link, the first end ends both.

mod aimed;
mod entries;
mod operation;
mod real_time;
mod repairable;
mod restarts;

use super::Kind;
use super::damage::{Files, Harm, files_below};
use super::record_log::RecordLog;
use crate::deployment::Hit;
use crate::guards::space;
use crate::plan::{Fault, Target, magnitude, time};
use crate::transcript;
use crate::world::{Node, World};
use fastrand::Rng;
use quorate_lockstep::Host;
use rustix::process::Signal;
use std::cell::Cell;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

/// The interval at which a fault looks whether a host has lost power, or an audit has ended.
const POLL: Duration = Duration::from_millis(20);

/// Waits for the fault's start, injects it, and returns when it has ended.
pub(crate) fn inject(world: &World, fault: Fault) {
    let has_log = world.deployment().record_log(0).is_some();
    let earlier = match fault.kind.is_damage() && !fault.kind.may_need_restore() && !has_log {
        true => Files::read(world),
        false => Files::default(),
    };
    if fault.kind == Kind::OlderFile {
        entries::copy_directories(world, fault);
    }
    sleep(fault.start);
    let mut rng = Rng::with_seed(fault.seed);
    let nodes = world.nodes();
    let leader = world.state().leader.filter(|node| nodes.contains(node));
    let any = nodes[rng.usize(0..nodes.len())];
    let node = match fault.target {
        Target::Leader => leader.unwrap_or(any),
        Target::Position(position) => nodes[position % nodes.len()],
    };
    // Damage hits the casualty instead of the target.
    let casualty = world.casualty().filter(|_| fault.kind.is_damage());
    world.count("faults", &fault.kind.to_string());
    world.state().active_faults += 1;
    let previous = world.state().latest_target.replace(node);
    let mut impaired = nodes.clone();
    impaired.retain(|it| *it == node || fault.kind.may_impair_all() || Some(*it) == casualty);
    impaired
        .iter()
        .for_each(|it| world.with(*it, |machine| machine.faults += 1));
    let mut injection = Injection {
        world,
        fault,
        rng,
        node,
        host: world.host(node),
        nodes,
        previous,
    };
    injection.run(&earlier);
    world.note(&format!("fault {} has ended", fault.number));
    let mut state = world.state();
    impaired
        .iter()
        .for_each(|it| state.machines[*it].faults -= 1);
    state.active_faults -= 1;
    state.calm_since = world.now();
}

/// How a node goes down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crash {
    Power,
    Kill,
}

struct Injection<'a> {
    world: &'a World,
    fault: Fault,
    rng: Rng,
    /// The target, and its host.
    node: Node,
    host: Host,
    nodes: Vec<Node>,
    /// The target of the fault before this one, which may still lag behind.
    previous: Option<Node>,
}

impl Injection<'_> {
    fn run(&mut self, earlier: &Files) {
        match self.fault.kind {
            Kind::Cut | Kind::Rate | Kind::SlowDisk | Kind::ClockJump
                if self.world.site().is_some() =>
            {
                self.disturb_operation()
            }
            Kind::KilledCommand
            | Kind::SlowLinks
            | Kind::VerySlowDisk
            | Kind::ClockAhead
            | Kind::ExchangedAddresses
            | Kind::NewAddresses
            | Kind::LateNames
            | Kind::SmallStore
            | Kind::StuckBackend => self.disturb_operation(),
            Kind::TruncatedLog => self.truncate_log(),
            Kind::Power => self.outage(Crash::Power, vec![self.node]),
            Kind::PowerAll => self.outage(Crash::Power, self.nodes.clone()),
            Kind::PowerAtCall => self.power_at_call(),
            Kind::PowerAfterStep => self.power_after_steps(),
            Kind::FailedJournalSync => self.fail_journal_syncs(),
            Kind::KillInWrite => self.kill_in_write(),
            Kind::KillInNewKeyspace => self.kill_in_new_keyspace(),
            Kind::PowerInRepair => self.power_in_repair(),
            Kind::PowerAfterRepair => self.power_after_repair(),
            Kind::Kill => {
                let nodes = self.one_or_all(0.25);
                self.outage(Crash::Kill, nodes);
            }
            Kind::SlowDisk => {
                let (nodes, delay) = (self.one_or_all(0.25), time(&mut self.rng, 5..=1000));
                self.slow_disks(&nodes, delay, &format!("take {delay:?}"));
            }
            Kind::StuckDisk => self.slow_disks(&[self.node], Duration::MAX, "hang"),
            Kind::StalledDisk => {
                self.announce_here("the disk hangs");
                self.host.stall_disk(true);
                self.last();
                self.host.stall_disk(false);
            }
            Kind::FailedDirectorySync => {
                self.disk_error(
                    "the next sync of a directory fails",
                    Host::fail_next_directory_sync,
                );
            }
            Kind::MinorityDown => self.lose_minority(),
            Kind::FailedWrite => self.disk_error("the next write fails", Host::fail_next_write),
            Kind::FailedSync => self.disk_error("the next sync fails", Host::fail_next_sync),
            Kind::FullDisk => {
                let free_bytes = magnitude(&mut self.rng, 100..=100 << 20);
                let is_full = self.rng.bool();
                self.full_disk(if is_full { 0 } else { free_bytes });
            }
            Kind::LastingFullDisk => self.full_disk(0),
            Kind::BadSector if self.fault.seed.is_multiple_of(2) => self.damage_in_outage(earlier),
            Kind::Damage
            | Kind::LostWrite
            | Kind::MisdirectedWrite
            | Kind::StoreDamage
            | Kind::DeletedFile
            | Kind::OlderFile => {
                self.damage_in_outage(earlier);
            }
            Kind::DeletedInRepair => self.delete_in_repair(),
            Kind::DamageRunning | Kind::BitRot | Kind::BadSector if self.is_repairable() => {
                self.damage_running_log()
            }
            Kind::DamageRunning | Kind::BadSector => {
                let node = self.world.casualty().unwrap_or(self.node);
                self.damage(earlier, node);
            }
            Kind::DamageTwo => self.damage_two_logs(),
            Kind::BitRot => {
                let node = self.world.casualty().unwrap_or(self.node);
                let text = super::damage::rot(self.world, node, &mut self.rng);
                self.announce(&text);
            }
            Kind::Delay | Kind::Rate | Kind::Cut | Kind::LastingCut | Kind::LargePackets => {
                self.impair_links();
            }
            Kind::Reset => {
                self.announce_here("the connections are reset");
                let peers = self.others().into_iter().map(|node| self.world.host(node));
                for peer in peers.chain([Host::TEST]) {
                    self.host.reset_connections(peer);
                }
            }
            Kind::ClockJump => {
                let jump_ms = self.sign() * magnitude(&mut self.rng, 10..=86_400_000) as i64;
                self.jump_clock(jump_ms);
            }
            Kind::Drift => {
                // Leases allow the rates of two clocks to differ by a quarter.
                let ppm = self.sign() as i32 * self.rng.i32(1000..=100_000);
                self.announce_here(&format!("the clocks drift by {ppm} ppm"));
                self.host.drift_clocks(ppm);
                self.last();
                self.host.drift_clocks(0);
            }
            Kind::Suspend => {
                self.announce_here(&format!("suspended for {:?}", self.fault.length));
                self.world.with(self.node, |machine| {
                    machine.holds += 1;
                    machine.host.suspend(self.fault.length);
                });
                self.last();
                self.release(self.node);
            }
            Kind::Pause => {
                self.announce_here("SIGSTOP");
                self.world.with(self.node, |it| it.signal(Signal::STOP));
                self.last();
                self.world.with(self.node, |it| it.signal(Signal::CONT));
            }
            Kind::Terminate => {
                self.announce_here("SIGTERM");
                self.world.with(self.node, |machine| {
                    machine.holds += 1;
                    machine.signal(Signal::TERM);
                });
                self.last();
                self.release(self.node);
            }
            Kind::FailingStderr => self.impair_stderr("fails", Host::fail_stderr),
            Kind::StalledStderr => self.impair_stderr("hangs", Host::stall_stderr),
            Kind::StuckStore => self.impair_stores("stuck"),
            Kind::FailingStore => self.impair_stores("failing"),
            Kind::HeldThread => {
                let time = self.fault.length.min(Duration::from_secs(3));
                self.announce_here(&format!("a thread is held back for {time:?}"));
                // On a host without a process, the next thread would be the one that starts the node.
                if self.world.with(self.node, |machine| machine.runs()) {
                    self.host.hold_back_thread(time);
                    sleep(time);
                }
            }
        }
    }

    fn announce(&self, text: &str) {
        let Fault { number, kind, .. } = self.fault;
        let prefix = transcript::FAULT;
        self.world
            .note(&format!("{prefix}{number} ({kind}): {text}"));
    }

    fn announce_here(&self, text: &str) {
        self.announce(&format!("{}: {text}", self.world.name(self.node)));
    }

    /// Waits for the fault's length, and for the end of an audit.
    fn last(&self) {
        sleep(self.fault.length);
        while self.world.state().is_audited {
            sleep(POLL);
        }
    }

    fn jump_clock(&self, jump_ms: i64) {
        self.announce_here(&format!("the wall clock jumps by {jump_ms} ms"));
        self.world.with(self.node, |it| {
            it.longest_jump_ms = it.longest_jump_ms.max(jump_ms.unsigned_abs());
        });
        self.host.jump_wall_clock(jump_ms);
        self.last();
        self.host.jump_wall_clock(-jump_ms);
    }

    fn sign(&mut self) -> i64 {
        if self.rng.bool() { 1 } else { -1 }
    }

    fn names(&self, nodes: &[Node]) -> String {
        Vec::from_iter(nodes.iter().map(|node| self.world.name(*node))).join(", ")
    }

    fn others(&self) -> Vec<Node> {
        let nodes = self.nodes.iter().copied();
        nodes.filter(|node| *node != self.node).collect()
    }

    /// All nodes with this probability, and otherwise the target.
    fn one_or_all(&mut self, probability: f64) -> Vec<Node> {
        match self.rng.f64() < probability {
            true => self.nodes.clone(),
            false => vec![self.node],
        }
    }

    fn outage(&mut self, crash: Crash, nodes: Vec<Node>) {
        let late = self.crash_in_stages(crash, &nodes);
        self.end_outage(&nodes, late);
    }

    /// Like [`Injection::crash`], but in half of the cases one node goes down earlier, and so misses the last writes.
    fn crash_in_stages(&mut self, crash: Crash, nodes: &[Node]) -> Node {
        let first = self.rng.choice(self.others());
        let Some(first) = first.filter(|it| nodes.contains(it) && self.rng.bool()) else {
            return self.crash(crash, nodes);
        };
        self.crash(crash, &[first]);
        self.previous = Some(first);
        sleep(time(&mut self.rng, 200..=3000));
        let late = self.crash(crash, nodes);
        self.release(first);
        late
    }

    /// Takes the nodes down, and returns the one that will return last. Of several, that is one which the faults have
    /// spared, so that the others must continue without the most complete disk.
    fn crash(&mut self, crash: Crash, nodes: &[Node]) -> Node {
        let what = if crash == Crash::Power {
            "power failure"
        } else {
            "SIGKILL"
        };
        self.announce(&format!("{}: {what}", self.names(nodes)));
        let mut state = self.world.state();
        for node in nodes {
            let machine = &mut state.machines[*node];
            machine.holds += 1;
            match crash {
                Crash::Power => machine.host.lose_power(),
                Crash::Kill => machine.signal(Signal::KILL),
            }
        }
        let is_preferred = |node: &&Node| ![Some(self.node), self.previous].contains(&Some(**node));
        let preferred = Vec::from_iter(nodes.iter().filter(is_preferred));
        let any = nodes[self.rng.usize(0..nodes.len())];
        self.rng.choice(preferred).map_or(any, |node| *node)
    }

    /// Lets the nodes return one after the other, and `late` after the fault's length.
    fn end_outage(&mut self, nodes: &[Node], late: Node) {
        for node in nodes.iter().filter(|node| **node != late) {
            sleep(time(&mut self.rng, 5..=300));
            self.release(*node);
        }
        self.last();
        self.release(late);
    }

    fn release(&self, node: Node) {
        self.world.with(node, |machine| {
            machine.holds -= 1;
            if machine.holds == 0 {
                // Entering a host restores its power.
                machine.host.run(|| ());
            }
        });
    }

    /// Takes a minority down for good. A damaged node is among them, because its repair could need the others.
    fn lose_minority(&mut self) {
        self.node = self.world.casualty().unwrap_or(self.node);
        let mut nodes = self.others();
        self.rng.shuffle(&mut nodes);
        nodes.insert(0, self.node);
        nodes.truncate(self.rng.usize(1..=(nodes.len() - 1) / 2));
        let crash = self.any_crash();
        self.crash(crash, &nodes);
        for node in nodes {
            self.world.lose(node);
            self.world.deployment().admit(node, &Hit::default());
        }
    }

    fn any_crash(&mut self) -> Crash {
        [Crash::Power, Crash::Kill][self.rng.usize(0..2)]
    }

    fn power_at_call(&mut self) {
        let (restarts, nodes) = (self.rng.u32(0..3) == 0, self.one_or_all(0.3));
        let calls = magnitude(&mut self.rng, 1..=60) as u32 - 1;
        let first = if restarts { "SIGKILL, and " } else { "" };
        self.announce_here(&format!(
            "{first}the power will fail after {calls} disk calls"
        ));
        self.world.with(self.node, |machine| {
            if restarts {
                machine.signal(Signal::KILL);
            }
            machine.power_watchers += 1;
            machine.host.lose_power_after(Some(calls));
        });
        let deadline = self.world.now() + self.fault.length.max(Duration::from_secs(1));
        while self.host.has_power() && self.world.now() < deadline {
            sleep(POLL);
        }
        self.host.lose_power_after(None);
        let late = (!self.host.has_power()).then(|| self.crash(Crash::Power, &nodes));
        self.world.with(self.node, |it| it.power_watchers -= 1);
        if let Some(late) = late {
            self.world.count("faults", "power-at-call that was reached");
            self.end_outage(&nodes, late);
        }
    }

    fn slow_disks(&self, nodes: &[Node], delay: Duration, verb: &str) {
        self.announce(&format!("{}: syncs {verb}", self.names(nodes)));
        let set = |delay| {
            nodes
                .iter()
                .for_each(|it| self.world.host(*it).slow_disk(delay))
        };
        set(delay);
        self.last();
        set(Duration::ZERO);
    }

    /// Resets the connections too, so that the nodes have something to log.
    fn impair_stderr(&mut self, verb: &str, switch: fn(Host, bool)) {
        let (world, nodes) = (self.world, self.one_or_all(0.5));
        self.announce(&format!("{}: standard error {verb}", self.names(&nodes)));
        let stalls = u32::from(self.fault.kind == Kind::StalledStderr);
        for node in &nodes {
            world.with(*node, |it| it.stderr_stalls += stalls);
            switch(world.host(*node), true);
        }
        for other in self.others() {
            self.host.reset_connections(world.host(other));
        }
        self.last();
        nodes.iter().for_each(|it| switch(world.host(*it), false));
        // The supervision must first have seen an exit during the fault.
        sleep(10 * POLL);
        for node in nodes {
            world.with(node, |it| it.stderr_stalls -= stalls);
        }
    }

    /// On a limited volume, the fault takes space and returns the same amount, as another program would.
    fn full_disk(&self, free_bytes: u64) {
        let taken_bytes = Cell::new(0);
        let limit = |host: Host, is_on: bool| {
            host.limit_disk(match (space::measure(self.world, self.node), is_on) {
                (None, _) => is_on.then_some(free_bytes),
                (Some(before), true) => {
                    taken_bytes.set(before.saturating_sub(free_bytes));
                    Some(before.min(free_bytes))
                }
                (Some(left), false) => Some(left + taken_bytes.get()),
            });
        };
        self.world.with(self.node, |it| it.was_full = true);
        self.disk_error(&format!("{free_bytes} bytes are free"), limit);
    }

    fn disk_error(&self, text: &str, switch: impl Fn(Host, bool)) {
        self.announce_here(text);
        self.world.with(self.node, |machine| {
            machine.disk_faults += 1;
            machine.had_disk_error = true;
        });
        switch(self.host, true);
        self.last();
        switch(self.host, false);
        self.world.with(self.node, |it| it.disk_faults -= 1);
    }

    /// A deployment's store looks for the file `NODE.STATE` in the world's directory.
    fn impair_stores(&mut self, state: &str) {
        let second = self.rng.choice(self.others());
        let second = second.filter(|_| self.rng.u32(0..3) == 0);
        let nodes = Vec::from_iter([self.node].into_iter().chain(second));
        self.announce(&format!("{}: the store is {state}", self.names(&nodes)));
        let name = |node: &Node| format!("{}.{state}", self.world.name(*node));
        let files = Vec::from_iter(nodes.iter().map(|it| self.world.directory().join(name(it))));
        for file in &files {
            fs::write(file, "").expect("the test's host has no faults");
        }
        self.last();
        for file in &files {
            // An overlapping fault may have removed the file.
            let _ = fs::remove_file(file);
        }
    }

    fn damage(&mut self, earlier: &Files, node: Node) {
        let log = self.world.deployment().record_log(node).map(RecordLog::new);
        match self.fault.kind {
            Kind::DeletedFile => return self.delete_entry(node),
            Kind::OlderFile => return self.put_back_entry(node),
            Kind::StoreDamage if !self.world.may_lose_data(node) => {
                return self.announce("nothing happens, because too few nodes are intact");
            }
            Kind::StoreDamage => {}
            _ if log.is_some() => return self.damage_log(node, repairable::Aim::Anywhere),
            _ => {}
        }
        let mut paths = files_below(&self.world.data(node));
        paths.retain(|path| log.as_ref().is_none_or(|log| !log.owns(path)));
        let harm = Harm::draw(self.fault.kind, &mut self.rng);
        match earlier.damage(self.world, node, paths, harm, &mut self.rng) {
            Some(text) => self.announce(&text),
            None => self.announce(&format!("{} has no data", self.world.name(node))),
        }
    }

    /// Only one node at a time has damaged or lost data, so every record keeps a majority of its copies.
    fn damage_in_outage(&mut self, earlier: &Files) {
        let crash = self.any_crash();
        // The newest records have the fewest copies, and a node that lags does not have them.
        if self.previous == Some(self.node) {
            self.node = self.rng.choice(self.others()).unwrap_or(self.node);
        }
        self.node = self.world.casualty().unwrap_or(self.node);
        let damage =
            |this: &mut Self| this.damage(earlier, this.world.casualty().unwrap_or(this.node));
        if self.rng.u32(0..4) == 0 {
            return self.outage_of_a_bare_majority(damage);
        }
        let nodes = self.one_or_all(0.75);
        let late = self.crash_in_stages(crash, &nodes);
        sleep(POLL);
        damage(self);
        self.end_outage(&nodes, late);
    }

    /// Impairs the links between the target and one or all other nodes, in one or both directions.
    fn impair_links(&mut self) {
        let mut peers = self.others();
        self.rng.shuffle(&mut peers);
        if self.rng.u32(0..3) == 0 {
            peers.truncate(1);
        }
        let (direction, outwards, inwards) = match self.rng.u32(0..4) {
            0 => ("to", true, false),
            1 => ("from", false, true),
            _ => ("to and from", true, true),
        };
        let delay = time(&mut self.rng, 2..=500);
        let rate = magnitude(&mut self.rng, 100_000..=10_000_000);
        let bytes = self.rng.usize(500..=1400);
        let (text, switch): (String, &dyn Fn(Host, Host, bool)) = match self.fault.kind {
            Kind::Delay => (format!("a delay of {delay:?}"), &|from, to, is_on| {
                from.delay(to, if is_on { delay } else { Duration::ZERO });
            }),
            Kind::Rate => (format!("{rate} bit/s"), &|from, to, is_on| {
                from.limit_rate(to, is_on.then_some(rate));
            }),
            Kind::LargePackets => (
                format!("no packets above {bytes} bytes"),
                &|from, to, is_on| {
                    from.drop_packets_above(to, is_on.then_some(bytes));
                },
            ),
            _ => ("a cut".to_owned(), &Host::cut),
        };
        self.announce_here(&format!("{text} {direction} {}", self.names(&peers)));
        let set = |is_on| {
            for peer in peers.iter().map(|peer| self.world.host(*peer)) {
                if outwards {
                    switch(self.host, peer, is_on);
                }
                if inwards {
                    switch(peer, self.host, is_on);
                }
            }
        };
        set(true);
        self.last();
        set(false);
    }
}
