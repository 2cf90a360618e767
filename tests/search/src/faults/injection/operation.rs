//! Faults that come from the operation of a cluster: changed addresses and settings, and commands that are killed.
//!
//! Their parameters are not drawn, so a plan that is written out can rely on them.

use super::restarts::watch;
use super::{Crash, Injection};
use crate::deployment::Hit;
use crate::faults::Kind;
use crate::faults::record_log::RecordLog;
use crate::plan::magnitude;
use crate::world::{Node, Rot};
use rustix::process::Signal;
use std::fs::File;
use std::time::Duration;

/// More than the age at which collectors delete traces by default.
const CLOCK_LEAD_MS: i64 = 8 * 24 * 3_600_000;

const SLOW_BITS_PER_SECOND: u64 = 2_000_000;

impl Injection<'_> {
    /// These faults do not overlap each other, because each undoes its changes at its end.
    pub(super) fn disturb_operation(&mut self) {
        let (world, node) = (self.world, self.node);
        let Some(_alone) = world.exclusive_fault.try_lock() else {
            return self.announce("nothing happens, because a similar fault lasts");
        };
        match self.fault.kind {
            Kind::VerySlowDisk => self.slow_disks(&[node], Duration::from_secs(5), "take 5 s"),
            Kind::SlowLinks => self.slow_all_links(),
            Kind::ClockAhead => self.jump_clock(CLOCK_LEAD_MS),
            Kind::KilledCommand => {
                self.announce("the operator's commands are killed");
                world.state().command_killer = Some(self.rng.fork());
                self.last();
                world.state().command_killer = None;
            }
            Kind::ExchangedAddresses => {
                let early = self.rng.choice(self.others()).unwrap_or(node);
                self.reconfigure(&[node, early], true);
                self.end_outage(&[node, early], node);
            }
            Kind::NewAddresses => {
                let nodes = self.nodes.clone();
                self.reconfigure(&nodes, true);
                self.end_outage(&nodes, node);
            }
            Kind::SmallStore => {
                // The manual admits that the other nodes learn of a deletion only with their next probe.
                let _pause = world.pause_clients();
                self.reconfigure(&[node], true);
                self.release(node);
                self.last();
                self.reconfigure(&[node], false);
                self.release(node);
            }
            Kind::LateNames | Kind::StuckBackend => {
                self.announce("begins");
                world.deployment().switch(self.fault.kind, &[], true);
                self.last();
                world.deployment().switch(self.fault.kind, &[], false);
            }
            _ => self.impair_in_real_time(world.site().expect("the run is in real time")),
        }
    }

    /// Kills the nodes and changes their configurations. The caller releases them.
    fn reconfigure(&mut self, nodes: &[Node], is_on: bool) {
        self.crash(Crash::Kill, nodes);
        let deployment = self.world.deployment();
        deployment.switch(self.fault.kind, nodes, is_on);
    }

    fn slow_all_links(&self) {
        self.announce(&format!("all links have {SLOW_BITS_PER_SECOND} bit/s"));
        let hosts = Vec::from_iter(self.nodes.iter().map(|node| self.world.host(*node)));
        let limit = |rate| {
            for from in &hosts {
                let others = hosts.iter().filter(|to| *to != from);
                others.for_each(|to| from.limit_rate(*to, rate));
            }
        };
        limit(Some(SLOW_BITS_PER_SECOND));
        self.last();
        limit(None);
    }

    /// After a clean stop, `log-end` covers all writes. So the node can notice that some are missing, and must repair that.
    pub(super) fn truncate_log(&mut self) {
        let (world, node) = (self.world, self.node);
        self.announce_here("SIGTERM");
        world.with(node, |machine| {
            machine.holds += 1;
            machine.signal(Signal::TERM);
        });
        let has_stopped = watch(world, Duration::from_secs(5), || {
            !world.with(node, |it| it.runs())
        });
        let dir = world.deployment().record_log(node);
        let log = RecordLog::new(dir.expect("the deployment has the fault"));
        let is_clean = has_stopped && log.durable_round() >= log.last_round();
        let newest = log
            .last_write()
            .filter(|(_, length)| is_clean && *length > 1);
        if let (Some((path, length)), None) = (newest, world.casualty()) {
            world.with(node, |it| it.rot = Some(Rot::Unseen));
            let (entry, groups) = ("segments".into(), None);
            world.deployment().admit(node, &Hit { entry, groups });
            let left = length - magnitude(&mut self.rng, 1..=length / 2);
            self.announce_here(&format!("the log is cut from {length} to {left} bytes"));
            let file = File::options().write(true).open(path);
            let result = file.and_then(|it| it.set_len(left));
            result.expect("the test's host has no faults");
            world.count("damage", "a log is cut short");
        }
        self.release(node);
    }
}
