//! Faults that affect a cluster while the operator works. A circumstance that the system cannot provide does nothing,
//! and is reported as a skip.

use std::time::{Duration, Instant};

use quorate_tests::disks::delay_syncs;
use quorate_tests::nemesis::Clock;
use quorate_tests::operations::{Check, Deployment, Operator};
use quorate_tests::process::Process;
use serde_json::Value;

use super::machines::{State, shell};
use super::traces::Data;
use super::{Collectors, nodes_in};

/// More than the default of `store.max_age`.
const JUMP_HOURS: i64 = 8 * 24;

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
    /// The process that delays the victim's syncs.
    strace: Option<Process>,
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
        let mut strace = None;
        match circumstance {
            Circumstance::NodeIsDown => self.kill(victim),
            Circumstance::NodeIsPaused => self.machines.signal(&self.script, victim, "STOP"),
            Circumstance::DiskIsSlow => strace = self.slow_down(victim, other),
            Circumstance::DiskIsFull => {
                self.machines[victim].data_keys = "reserve = \"1 PiB\"";
                self.restart(victim);
                self.await_notice(other, "its disk is full");
            }
            Circumstance::DiskIsShort => self.shrink_store(victim),
            Circumstance::LinkIsSlow | Circumstance::LinkIsBroken => {
                self.impair_link(circumstance, victim, other, true);
            }
            Circumstance::ClockJumps => self.jump_clock(victim, other),
            Circumstance::AddressesAreExchanged => self.exchange_addresses(victim, other),
            Circumstance::AllAddressesChange => {
                let members = self.machines.members();
                members.iter().for_each(|node| self.kill(*node));
                self.machines.renew_addresses();
                members.iter().for_each(|node| self.start(*node));
                self.wait_until_green();
            }
            Circumstance::NamesResolveLate => {
                self.script.step(": > /etc/hosts  # as the nodes see it");
                self.machines.resolve_names(false);
            }
            Circumstance::DirectoryIsOld => self.put_back_old_copy(victim),
            Circumstance::Interrupted => {}
        }
        self.present = Some(Present {
            circumstance,
            victim,
            other,
            strace,
        });
    }

    pub(super) fn end_circumstance(&mut self) {
        let Some(Present {
            circumstance,
            victim,
            other,
            strace,
        }) = self.present.take()
        else {
            return;
        };
        self.script.note(&format!("end {circumstance:?}"));
        drop(strace);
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
            Circumstance::LinkIsSlow | Circumstance::LinkIsBroken => {
                self.impair_link(circumstance, victim, other, false);
            }
            Circumstance::ClockJumps => {
                if let Some(mut clock) = self.machines[victim].clock.take() {
                    clock.jump(-JUMP_HOURS);
                }
            }
            Circumstance::NamesResolveLate => self.machines.resolve_names(true),
            Circumstance::DiskIsSlow
            | Circumstance::AllAddressesChange
            | Circumstance::DirectoryIsOld
            | Circumstance::Interrupted => {}
        }
    }

    fn slow_down(&mut self, victim: usize, other: usize) -> Option<Process> {
        let collector = &self.machines[victim].collector;
        let delay = Duration::from_secs(5);
        let strace = delay_syncs(collector.id(), collector.dir(), delay, "a slow disk")?;
        let options = "--follow-forks --trace=fdatasync --inject=fdatasync:delay_enter=5000000";
        self.script
            .step(&format!("strace {options} --attach=$node{victim} &"));
        self.await_notice(other, "ms for a sync");
        Some(strace)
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

    fn impair_link(&mut self, circumstance: Circumstance, to: usize, from: usize, is_bad: bool) {
        let Some(network) = &self.machines.network else {
            return;
        };
        let (to, from) = (to as u32 + 1, from as u32 + 1);
        let verb = if is_bad { "add" } else { "del" };
        if circumstance == Circumstance::LinkIsSlow {
            self.script.step(&format!(
                "tc qdisc {verb} dev $link{} root tbf rate 1mbit",
                to - 1
            ));
            network.limit(to, is_bad.then_some(1000));
        } else {
            let (space, host) = (network.space(from), network.host(to));
            self.script
                .step(&format!("ip -n {space} route {verb} blackhole {host}"));
            network.deafen(to, from, is_bad);
        }
    }

    fn jump_clock(&mut self, victim: usize, other: usize) {
        let file = self.machines[victim].collector.dir().join("offset");
        self.machines[victim].clock = Clock::new(&file);
        self.restart(victim);
        self.wait_until_green();
        if let Some(clock) = &mut self.machines[victim].clock {
            let line = format!(
                "echo +{JUMP_HOURS}h > {}  # for libfaketime",
                file.display()
            );
            self.script.step(&line);
            clock.jump(JUMP_HOURS);
            self.await_notice(other, " s ahead of");
        }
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
