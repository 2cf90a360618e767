//! Faults that affect a cluster while the operator works. Those of disks, links, clocks and names need a simulation.

use std::time::{Duration, Instant};

use quorate_tests::operations::{Check, Deployment, Operator};
use serde_json::Value;

use super::machines::{State, resolve_names, shell};
use super::traces::Data;
use super::{Collectors, nodes_in};

/// More than the default of `store.max_age`.
const JUMP_MS: i64 = 8 * 24 * 3_600_000;

const SLOW_SYNC: Duration = Duration::from_secs(5);
const SLOW_KBIT_PER_SECOND: u64 = 1_000;

/// The manual admits that other nodes learn of a deletion only with their next probe. This is ample time for that.
const NEWS_DELAY: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Circumstance {
    NodeIsDown,
    NodeIsPaused,
    /// Each sync of a node takes five seconds.
    DiskIsSlow,
    /// A node has less free space than its reserve, so it takes no spans.
    DiskIsFull,
    /// A node has no room for its store, so it deletes its traces.
    DiskIsShort,
    LinkIsSlow,
    /// The packets from one node to another are lost.
    LinkIsBroken,
    ClockJumps,
    /// Two nodes restart at each other's address, and one of them is late.
    AddressesAreExchanged,
    AllAddressesChange,
    NamesResolveLate,
    DirectoryIsOld,
    /// The procedure's command, or the node that it starts, is killed and run again.
    Interrupted,
}

pub(super) const ALL: [Circumstance; 13] = [
    Circumstance::NodeIsDown,
    Circumstance::NodeIsPaused,
    Circumstance::DiskIsSlow,
    Circumstance::DiskIsFull,
    Circumstance::DiskIsShort,
    Circumstance::LinkIsSlow,
    Circumstance::LinkIsBroken,
    Circumstance::ClockJumps,
    Circumstance::AddressesAreExchanged,
    Circumstance::AllAddressesChange,
    Circumstance::NamesResolveLate,
    Circumstance::DirectoryIsOld,
    Circumstance::Interrupted,
];

/// The circumstance that has begun and not ended.
pub(super) struct Present {
    circumstance: Circumstance,
    victim: usize,
    other: usize,
}

impl Collectors {
    pub(super) fn is_in(&self, circumstance: Circumstance) -> bool {
        let present = self.present.as_ref();
        present.is_some_and(|it| it.circumstance == circumstance)
    }

    pub(super) fn victim(&self) -> Option<usize> {
        self.present.as_ref().map(|it| it.victim)
    }

    /// Whether the circumstance must end before the node can be restarted.
    pub(super) fn is_held(&self, node: usize) -> bool {
        self.victim() == Some(node)
            && (self.machines[node].state != State::Up || self.is_in(Circumstance::DiskIsSlow))
    }

    fn restart(&mut self, node: usize) {
        self.kill(node);
        self.start(node);
    }

    /// Waits until the status of `node` shows a circumstance.
    fn await_notice(&mut self, node: usize, text: &str) {
        self.insist(Check::GreenIsTrue, |this| {
            match this.status_at(node)?.to_string().contains(text) {
                true => Ok(()),
                false => Err(format!("the status of node{node} does not say {text:?}")),
            }
        });
    }

    pub(super) fn begin_circumstance(&mut self, circumstance: Circumstance) {
        let mut nodes = self.running();
        let victim = self.script.pick(&nodes);
        nodes.retain(|node| *node != victim);
        let other = self.script.pick(&nodes);
        self.script.note(&format!(
            "begin {circumstance:?}, at node{victim} and node{other}"
        ));
        let [host, other_host] = [victim, other].map(|node| self.machines[node].collector.host());
        match circumstance {
            Circumstance::NodeIsDown => self.kill(victim),
            Circumstance::NodeIsPaused => self.machines.signal(&self.script, victim, "STOP"),
            Circumstance::DiskIsSlow => {
                if self.script.begin_fault(move || host.slow_disk(SLOW_SYNC)) {
                    self.await_notice(other, "ms for a sync");
                }
            }
            Circumstance::DiskIsFull => {
                self.machines[victim].data_keys = "reserve = \"1 PiB\"";
                self.restart(victim);
                self.await_notice(other, "its disk is full");
            }
            Circumstance::DiskIsShort => self.shrink_store(victim),
            Circumstance::LinkIsSlow => {
                let links = self.machines.links(victim);
                self.script
                    .begin_fault(move || links.limit(Some(SLOW_KBIT_PER_SECOND)));
            }
            Circumstance::LinkIsBroken => {
                self.script.begin_fault(move || other_host.cut(host, true));
            }
            Circumstance::ClockJumps => {
                host.jump_wall_clock(JUMP_MS);
                self.await_notice(other, " s ahead of");
            }
            Circumstance::AddressesAreExchanged => self.exchange_addresses(victim, other),
            Circumstance::AllAddressesChange => {
                let members = self.machines.members();
                members.iter().for_each(|node| self.kill(*node));
                self.machines.renew_addresses();
                members.iter().for_each(|node| self.start(*node));
                self.wait_until_green();
            }
            Circumstance::NamesResolveLate => {
                self.script.begin_fault(|| resolve_names(false));
            }
            Circumstance::DirectoryIsOld => self.put_back_old_copy(victim),
            Circumstance::Interrupted => {}
        }
        self.present = Some(Present {
            circumstance,
            victim,
            other,
        });
    }

    pub(super) fn end_circumstance(&mut self) {
        let Some(Present {
            circumstance,
            victim,
            other,
        }) = self.present.take()
        else {
            return;
        };
        self.script.note(&format!("end {circumstance:?}"));
        self.script.cancel_fault();
        let [host, other_host] = [victim, other].map(|node| self.machines[node].collector.host());
        match circumstance {
            Circumstance::NodeIsDown | Circumstance::AddressesAreExchanged => self.start(victim),
            Circumstance::NodeIsPaused => {
                self.machines[victim].may_be_outdated = true;
                self.machines.signal(&self.script, victim, "CONT");
            }
            Circumstance::DiskIsFull | Circumstance::DiskIsShort => {
                let machine = &mut self.machines[victim];
                (machine.data_keys, machine.store_keys) = ("", "");
                // A node that the procedure has stopped is started by the procedure.
                if machine.state == State::Up {
                    self.restart(victim);
                }
            }
            Circumstance::DiskIsSlow => host.slow_disk(Duration::ZERO),
            Circumstance::LinkIsSlow => self.machines.links(victim).limit(None),
            Circumstance::LinkIsBroken => other_host.cut(host, false),
            Circumstance::ClockJumps => host.jump_wall_clock(-JUMP_MS),
            Circumstance::NamesResolveLate => resolve_names(true),
            Circumstance::AllAddressesChange
            | Circumstance::DirectoryIsOld
            | Circumstance::Interrupted => {}
        }
    }

    fn shrink_store(&mut self, victim: usize) {
        self.machines[victim].store_keys = "max_size = \"1 KiB\"";
        self.script
            .note("the node restarts with store.max_size = \"1 KiB\"");
        let nodes = self.running();
        let set_outdated = |this: &mut Self, is_outdated| {
            for node in &nodes {
                this.machines[*node].may_be_outdated = is_outdated;
            }
        };
        set_outdated(self, true);
        self.restart(victim);
        self.insist(Check::Recovers, |this| {
            let metrics = this.machines[victim].collector.get("/metrics");
            let (_, metrics) = metrics.map_err(|error| error.to_string())?;
            match metrics.split_once("\nquorate_traces_expired_total ") {
                Some((_, count)) if !count.starts_with('0') => Ok(()),
                _ => Err(format!("node{victim} has deleted no traces")),
            }
        });
        let deleted = Instant::now();
        self.insist(Check::Recovers, |this| {
            let is_short = |node: &Value| node["shortSlots"] != 0;
            let knows = |node: &usize| {
                let status = this.status_at(*node);
                status.is_ok_and(|status| nodes_in(&status).iter().any(is_short))
            };
            let is_over = deleted.elapsed() > NEWS_DELAY || nodes.iter().all(knows);
            is_over.then_some(()).ok_or(String::new())
        });
        set_outdated(self, false);
    }

    /// Exchanges the directories of two machines. The node with the higher id starts first, at the other one's address.
    fn exchange_addresses(&mut self, late: usize, early: usize) {
        if self.id(late) < self.id(early) {
            // The node with the lower id must end up on the machine that starts late.
            self.exchange_directories(late, early);
            self.start(late);
            self.start(early);
            self.wait_until_green();
        }
        self.exchange_directories(late, early);
        self.start(early);
        self.await_notice(early, "answers at its address");
    }

    fn exchange_directories(&mut self, one: usize, other: usize) {
        self.kill(one);
        self.kill(other);
        self.traces.exchange_outboxes(one, other);
        let [one, other] = [one, other].map(|node| self.machines.data(node));
        let aside = one.with_extension("aside");
        for (from, to) in [(&one, &aside), (&other, &one), (&aside, &other)] {
            shell(&self.script, "mv", &[from, to]);
        }
    }

    fn put_back_old_copy(&mut self, node: usize) {
        let data = self.machines.data(node);
        let copy = data.with_extension("old");
        self.kill(node);
        shell(&self.script, "cp -a", &[&data, &copy]);
        self.start(node);
        self.wait_until_green();
        self.write(Data::Sealed);
        self.wait_until_green();
        self.lose_disk(node);
        shell(&self.script, "mv", &[&copy, &data]);
        self.machines[node].is_old_copy = true;
        self.start(node);
    }
}
