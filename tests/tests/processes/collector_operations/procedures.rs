//! The procedures of the manual, as the operations test performs them.

use std::process::Command;

use quorate_cluster::Slots;
use quorate_tests::binary;
use quorate_tests::operations::{Check, Deployment, Operator};
use serde_json::Value;

use super::circumstances::Circumstance;
use super::machines::{MACHINES, State};
use super::traces::Data;
use super::{Collectors, nodes_in};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Procedure {
    AddNode,
    RemoveNode,
    RemoveStoppedNode,
    RollingRestart,
    ChangeMode,
    ChangeCopies,
    ReplaceDisk,
    Recover,
}

pub(super) const ALL: [Procedure; 8] = [
    Procedure::AddNode,
    Procedure::RemoveNode,
    Procedure::RemoveStoppedNode,
    Procedure::RollingRestart,
    Procedure::ChangeMode,
    Procedure::ChangeCopies,
    Procedure::ReplaceDisk,
    Procedure::Recover,
];

impl Procedure {
    /// The procedure's row in the manual.
    pub(super) fn task(self) -> &'static str {
        match self {
            Procedure::AddNode => "add a node",
            Procedure::RemoveNode | Procedure::RemoveStoppedNode => "remove a node",
            Procedure::RollingRestart => "restart or upgrade",
            Procedure::ChangeMode => "change the mode",
            Procedure::ChangeCopies => "change the number of copies",
            Procedure::ReplaceDisk => "replace a lost disk",
            Procedure::Recover => "recover from a lost majority",
        }
    }

    /// The subcommand of `quorate collector` that the procedure runs.
    pub(super) fn subcommand(self) -> Option<&'static str> {
        match self {
            Procedure::RemoveNode | Procedure::RemoveStoppedNode => Some("remove"),
            Procedure::ChangeCopies => Some("copies"),
            Procedure::Recover => Some("recover"),
            _ => None,
        }
    }

    fn command(self) -> Command {
        let mut command = Command::new(binary::quorate());
        command.args(["collector", self.subcommand().unwrap()]);
        command
    }
}

impl Collectors {
    pub(super) fn follow_manual(&mut self, procedure: Procedure) {
        let is_full = self.machines.members().len() == MACHINES;
        match procedure {
            Procedure::AddNode => {
                if is_full {
                    self.remove_node(false);
                }
                self.add_node();
            }
            Procedure::RemoveNode | Procedure::RemoveStoppedNode => {
                if !is_full {
                    self.add_node();
                }
                self.remove_node(procedure == Procedure::RemoveStoppedNode);
            }
            Procedure::RollingRestart => self.restart_in_turn(),
            Procedure::ChangeMode => {
                self.machines.is_ap ^= true;
                self.restart_in_turn();
            }
            Procedure::ChangeCopies => self.change_copies(),
            Procedure::ReplaceDisk => {
                self.await_spare_copy();
                let node = self.pick_unaffected();
                self.lose_disk(node);
                self.start_new(node);
            }
            Procedure::Recover => self.recover(),
        }
    }

    /// Draws a running node that the circumstance leaves alone.
    fn pick_unaffected(&mut self) -> usize {
        let mut nodes = self.running();
        nodes.retain(|node| Some(*node) != self.victim());
        self.script.pick(&nodes)
    }

    /// The loss of two copies at once is a loss of data, so a copy is destroyed only when the status says that no other is.
    fn await_spare_copy(&mut self) {
        if self.is_in(Circumstance::DiskIsShort) || self.is_in(Circumstance::DirectoryIsOld) {
            self.wait_until_green();
        }
    }

    fn await_ready(&mut self, node: usize) {
        let url = format!("{}/readyz", self.machines[node].collector.query);
        self.script
            .step(&format!("until curl -f {url}; do :; done"));
        self.wait_for(|this| match this.machines[node].collector.get("/readyz") {
            Ok((200, _)) => Ok(()),
            other => Err(format!("/readyz of node{node} answers {other:?}")),
        });
    }

    /// Starts a node, and waits until it is ready.
    fn start_new(&mut self, node: usize) {
        self.start(node);
        if self.is_in(Circumstance::Interrupted) {
            self.script.sleep_up_to(1500);
            self.kill(node);
            self.start(node);
        }
        self.await_ready(node);
    }

    /// A command that asks `node`.
    fn asking(&self, node: usize, procedure: Procedure, argument: u64) -> Command {
        let mut command = procedure.command();
        command.arg(argument.to_string()).arg("--from");
        command.arg(format!("http://{}", self.machines[node].collector.query));
        command
    }

    fn interrupt_if_drawn(&mut self, command: &mut Command) -> Option<String> {
        let is_drawn = self.is_in(Circumstance::Interrupted);
        is_drawn.then(|| self.interrupt(command))?
    }

    fn add_node(&mut self) {
        let node = self.machines.with_state(State::Spare)[0];
        self.start_new(node);
        // In AP mode, a node is ready before it has been added.
        self.wait_for(|this| match this.status_at(node)?["notReady"].take() {
            Value::Null => Ok(()),
            reason => Err(format!("node{node} reports {reason}")),
        });
    }

    fn remove_node(&mut self, is_stopped: bool) {
        if is_stopped {
            self.await_spare_copy();
        }
        let node = self.pick_unaffected();
        let id = self.id(node);
        match is_stopped {
            true => self.kill(node),
            false => self.machines[node].state = State::Down,
        }
        let asked = self.pick_unaffected();
        self.wait_for(|this| {
            let status = this.status_at(asked)?;
            let is_down = |it: &Value| it["id"] == id && !it["problem"].is_null();
            match !is_stopped || nodes_in(&status).iter().any(is_down) {
                true => Ok(()),
                false => Err(format!("node{asked} takes node{node} to be up")),
            }
        });
        let mut command = self.asking(asked, Procedure::RemoveNode, id);
        self.interrupt_if_drawn(&mut command);
        let attempt = |this: &mut Self| {
            this.run(&mut command).inspect_err(|refusal| {
                if refusal.contains("Start it") && !this.machines[node].collector.runs() {
                    this.start(node);
                    this.machines[node].state = State::Down;
                }
            })
        };
        self.complete(attempt, |this| {
            let status = this.status_at(asked)?;
            Ok(nodes_in(&status).iter().all(|it| it["id"] != id))
        });
        self.await_exit(node);
        // Only this message promises that the node has passed on its outbox and its export queue.
        if !self.machines.last_words(node).contains("can be deleted") {
            self.traces.admit_loss_of_queues(node);
        }
        self.machines.delete_data(&self.script, node);
        self.machines[node].state = State::Spare;
    }

    fn await_exit(&mut self, node: usize) {
        self.script.step(&format!("wait $node{node}"));
        self.wait_for(|this| match this.machines[node].collector.runs() {
            true => Err(format!("node{node} has not exited")),
            false => Ok(()),
        });
    }

    fn restart_in_turn(&mut self) {
        for node in self.machines.members() {
            if self.is_held(node) {
                self.end();
            }
            // A process that has just started does not handle the signal yet.
            self.await_ready(node);
            self.machines.signal(&self.script, node, "TERM");
            self.await_exit(node);
            if self.machines[node].collector.has_failed() && !self.machines[node].is_old_copy {
                let finding = format!("node{node} has failed: {}", self.machines.last_words(node));
                self.script.violation(Check::CommandsAreTrue, &finding);
            }
            self.start_new(node);
            self.write(Data::Sealed);
        }
    }

    fn change_copies(&mut self) {
        let copies = if self.machines.copies == 2 { 3 } else { 2 };
        let asked = self.pick_unaffected();
        let mut command = self.asking(asked, Procedure::ChangeCopies, copies.into());
        self.interrupt_if_drawn(&mut command);
        self.complete(
            |this| this.run(&mut command),
            |this| Ok(this.status_at(asked)?["copies"] == copies),
        );
        self.machines.copies = copies;
    }

    /// Loses the disks of a majority. The command must name every slot that lacks traces afterwards.
    fn recover(&mut self) {
        self.wait_until_green();
        let members = self.machines.members();
        let first = self.script.pick(&members);
        let others = Vec::from_iter(members.iter().copied().filter(|node| *node != first));
        let second = (members.len() == MACHINES).then(|| self.script.pick(&others));
        members.iter().for_each(|node| self.kill(*node));

        let mut command = Procedure::Recover.command();
        command.arg("--data").arg(self.machines.data(first));
        if let Some(second) = second {
            command.arg("--add").arg(self.machines.data(second));
        }
        let output = self.interrupt_if_drawn(&mut command);
        let incomplete = match output.map_or_else(|| self.run(&mut command), Ok) {
            Ok(output) => named_slots(&output),
            Err(output) => self.script.violation(Check::CommandsAreTrue, &output),
        };
        self.script
            .note(&format!("{} slots are incomplete", incomplete.len()));
        self.traces.admit_loss_of_slots(incomplete);
        others.iter().for_each(|node| self.lose_disk(*node));
        self.cluster = None;
        self.machines[first].founds = true;
        self.start(first);
        self.id(first);
        self.machines[first].founds = false;
        others.iter().for_each(|node| self.start(*node));
        self.await_ready(first);
    }

    /// Removes the ids that belong to no machine any more, if the status advises that.
    pub(super) fn remove_abandoned_ids(&mut self) {
        let members = self.machines.members();
        let has_advice = |status: Value| {
            let mut nodes = nodes_in(&status).iter();
            nodes.any(|node| node["problem"].to_string().contains("remove it"))
        };
        if members != self.running() || !self.status_at(members[0]).is_ok_and(has_advice) {
            return;
        }
        let statuses = members.iter().map(|node| self.status_at(*node));
        let Ok(statuses) = statuses.collect::<Result<Vec<_>, _>>() else {
            return;
        };
        let is_abandoned = |node: &&Value| statuses.iter().all(|it| it["node"] != node["id"]);
        for node in nodes_in(&statuses[0]).iter().filter(is_abandoned) {
            if node["problem"].to_string().contains("remove it") {
                let id = node["id"].as_u64().unwrap();
                let mut command = self.asking(members[0], Procedure::RemoveNode, id);
                if self
                    .run(&mut command)
                    .is_err_and(|it| it.contains("its outbox"))
                {
                    let _ = self.run(command.arg("--force"));
                }
            }
        }
    }
}

/// The slots in which, according to the output of `recover`, traces may be missing.
fn named_slots(output: &str) -> Slots {
    match output.split_once(" of 256 slots: ") {
        Some((_, rest)) => {
            let numbers = rest.lines().next().unwrap().split(' ');
            numbers.map(|slot| slot.parse().unwrap()).collect()
        }
        None if output.contains("had all 256 slots") => Slots::default(),
        None => Slots::ALL,
    }
}
