//! The operator: the procedures of `docs/collector/cluster.md`, and the advice that the status gives.

use super::{Collectors, describe, http, nodes_in};
use crate::deployment::Check;
use crate::guards::copies;
use crate::world::Node;
use fastrand::Rng;
use quorate_tests::programs;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::time::Duration;

const RESTART: &str = "rolling restart";
const CHANGE_MODE: &str = "change the mode";
const CHANGE_COPIES: &str = "change the copies";
const RESIZE: &str = "add or remove a node";
const REMOVE_STOPPED: &str = "remove a stopped node";
const REPLACE_DISK: &str = "replace a disk";
pub(super) const OLDER_COPY: &str = "older copy";
pub(super) const WAIT: &str = "wait for a lost node";
pub(super) const REMOVE_LOST: &str = "remove a lost node";
pub(super) const RECOVER: &str = "recover from a lost majority";

pub(super) const ALL: [&str; 9] = [
    RESTART,
    CHANGE_MODE,
    CHANGE_COPIES,
    RESIZE,
    RESIZE,
    REPLACE_DISK,
    REPLACE_DISK,
    REMOVE_STOPPED,
    OLDER_COPY,
];

/// The procedures that need a second copy of every trace.
pub(super) const LOSE_A_COPY: [&str; 3] = [REPLACE_DISK, REMOVE_STOPPED, OLDER_COPY];

/// The subcommands of `quorate` that change a cluster of collectors, each with a procedure that runs it.
pub const COLLECTOR_COMMANDS: [(&str, &str); 3] = [
    ("collector copies", CHANGE_COPIES),
    ("collector remove", RESIZE),
    ("collector recover", RECOVER),
];

/// The tasks in `docs/collector/cluster.md`, each with its procedure.
pub const COLLECTOR_TASKS: [(&str, &str); 7] = [
    ("add a node", RESIZE),
    ("remove a node", RESIZE),
    ("restart or upgrade", RESTART),
    ("change the number of copies", CHANGE_COPIES),
    ("change the mode", CHANGE_MODE),
    ("replace a lost disk", REPLACE_DISK),
    ("recover from a lost majority", RECOVER),
];

impl Collectors {
    pub(super) fn follow_manual(&self, procedure: &str, rng: &mut Rng) {
        let mut nodes = self.world.nodes();
        rng.shuffle(&mut nodes);
        match procedure {
            RESTART => self.restart_in_turn(&nodes),
            CHANGE_MODE => {
                self.settings.lock().is_ap ^= true;
                self.traces.lock().has_outboxes = true;
                self.restart_in_turn(&nodes);
            }
            CHANGE_COPIES => self.change_copies(nodes[0]),
            RESIZE if nodes.len() == 3 => self.add_node(),
            RESIZE => self.remove_node(nodes[0], nodes[1], false),
            REMOVE_STOPPED => {
                if nodes.len() == 3 {
                    self.add_node();
                }
                self.world.wait_until_green();
                self.remove_node(nodes[0], nodes[1], true);
            }
            OLDER_COPY => self.put_back_copy(),
            REPLACE_DISK => self.replace_disk(nodes[0]),
            WAIT => {}
            REMOVE_LOST => self.remove_by_force(nodes[0]),
            copies::NAME => copies::perform(self.world, self, rng),
            RECOVER => self.recover_survivors(&nodes, rng),
            _ => unreachable!("{procedure} is not a procedure of collectors"),
        }
    }

    fn wait_until_ready(&self, node: Node) {
        self.world
            .wait_for("a node is ready", || self.readiness(node));
    }

    /// Runs a subcommand of `quorate collector` that asks `node`.
    fn ask(&self, node: Node, arguments: &[&str]) -> Result<String, String> {
        let (line, name) = (arguments.join(" "), self.world.name(node));
        self.world
            .note(&format!("the operator asks {name}: {line}"));
        let mut command = programs::command(self.world.program("quorate"));
        let url = format!("http://{}", http::address(node, http::QUERY_PORT));
        command
            .arg("collector")
            .args(arguments)
            .args(["--from", &url]);
        self.world.operate(None, &mut command)
    }

    fn restart_in_turn(&self, nodes: &[Node]) {
        for &node in nodes {
            self.world.stop(node, Signal::TERM);
            self.configure(node);
            self.world.start(node);
            self.wait_until_ready(node);
        }
    }

    fn change_copies(&self, asked: Node) {
        let copies = if self.settings.lock().copies == 2 {
            3
        } else {
            2
        };
        self.settings.lock().copies = copies;
        let change = || self.ask(asked, &["copies", &copies.to_string()]);
        let begun = self.world.now();
        self.world.wait_for("the copies are changed", change);
        self.require_at_once(begun, asked, |status| status["copies"] == copies);
        self.world.wait_for("the status has the new copies", || {
            let status = self.status_at(asked)?;
            let is_changed = status["copies"] == copies;
            is_changed.then_some(()).ok_or_else(|| describe(&status))
        });
    }

    /// Requires that a command has done its work, unless a fault since `begun` may have set the node back.
    fn require_at_once(&self, begun: Duration, asked: Node, is_done: impl Fn(&Value) -> bool) {
        if let Ok(status) = self.status_at(asked)
            && !is_done(&status)
            && self.world.is_spared_since(asked, begun)
        {
            self.world.fail(
                Check::Commands,
                &format!("a command has succeeded, but: {status}"),
            );
        }
    }

    fn add_node(&self) {
        let node = self.add_machine();
        self.configure(node);
        self.world.start(node);
        self.wait_until_ready(node);
    }

    fn remove_node(&self, node: Node, asked: Node, stops_it: bool) {
        let status = self
            .world
            .wait_for("a node answers", || self.status_at(node));
        let id = &status["node"];
        self.settings.lock().leaving.insert(node);
        self.backend.iter().for_each(|it| it.accept_all(true));
        let (begun, mut is_stopped) = (self.world.now(), stops_it);
        let entry = |status: &Value| nodes_in(status).iter().find(|it| it["id"] == *id).cloned();
        let remove = || match entry(&self.status_at(asked)?) {
            Some(_) => self.ask(asked, &["remove", &id.to_string()]).map(drop),
            // A command that has failed may have begun the removal.
            None => Ok(()),
        };
        if stops_it {
            self.world.stop(node, Signal::KILL);
            self.traces.lock().casualties.insert(node);
            let result = self.world.try_for(|| match entry(&self.status_at(asked)?) {
                Some(it) if it["problem"].is_null() => Err("the node seems to run".to_owned()),
                _ => remove().map(|()| true).or_else(|why| {
                    if why.contains("Start it") {
                        Ok(false)
                    } else {
                        Err(why)
                    }
                }),
            });
            // The refusal may advise that, and the repair of another node may need this one.
            is_stopped = result == Ok(true);
            if !is_stopped {
                self.world.start(node);
            }
        }
        self.world.wait_for("the node is removed", remove);
        self.require_at_once(begun, asked, |status| entry(status).is_none());
        self.world.wait_for("the removed node exits", || {
            match !is_stopped && self.settings.lock().leaving.contains(&node) {
                true => Err(format!(
                    "{} has not noticed its removal",
                    self.world.name(node)
                )),
                false => Ok(()),
            }
        });
        self.backend.iter().for_each(|it| it.accept_all(false));
        self.world.retire(node);
        if !self.settings.lock().drained.contains(&node) {
            self.traces.lock().lose_outbox(node);
        }
    }

    /// Removes the node that is down for good, if the others suffice for all copies.
    fn remove_by_force(&self, asked: Node) {
        let has_enough = self.world.nodes().len() >= usize::from(self.settings.lock().copies);
        for node in self.world.lost().into_iter().filter(|_| has_enough) {
            let peer = self.peer_address(node);
            self.world.wait_for("the lost node is removed", || {
                let status = self.status_at(asked)?;
                match nodes_in(&status).iter().find(|it| it["peer"] == peer) {
                    Some(it) => self
                        .ask(asked, &["remove", &it["id"].to_string(), "--force"])
                        .map(drop),
                    None => Ok(()),
                }
            });
            self.world.forget(node);
        }
    }

    /// The operator destroys a copy only when the status says that no other is missing.
    fn await_spare_copy(&self) {
        if !self.traces.lock().casualties.is_empty() {
            self.world.wait_until_green();
        }
    }

    /// Copies the directory of a node, which then restarts and gets further traces.
    pub(super) fn take_copy(&self, rng: &mut Rng) {
        let node = self.world.any_node(rng);
        let node = self.world.casualty().unwrap_or(node);
        self.world.stop(node, Signal::KILL);
        let data = self.world.data(node);
        self.world
            .copy_directory(&data, &data.with_file_name("older"));
        self.world.start(node);
        self.world.wait_until_green();
        self.send_some(rng);
        self.settings.lock().copied = Some(node);
    }

    /// The node must refuse the copy, and then gets a new directory.
    fn put_back_copy(&self) {
        let node = self.settings.lock().copied.expect("the round was prepared");
        self.await_spare_copy();
        self.world.stop(node, Signal::KILL);
        self.give_new_directory(node);
        let data = self.world.data(node);
        fs::rename(data.with_file_name("older"), data).expect("the test's host has no faults");
        self.world.mark_damaged(node);
        let first = self.world.with(node, |it| it.starts + 1);
        self.world.start(node);
        self.world.wait_for("the older copy is refused", || {
            match self
                .world
                .with(node, |it| (it.is_damaged, it.starts > first))
            {
                (false, _) => {}
                // The others know of one later start. A copy that is restarted before it meets them has overtaken that.
                (true, true) => self.world.excuse("an older copy has been restarted"),
                (true, false) => return Err("the node has not exited".to_owned()),
            }
            Ok(())
        });
    }

    fn replace_disk(&self, node: Node) {
        self.await_spare_copy();
        self.world.stop(node, Signal::KILL);
        self.give_new_directory(node);
        self.world.start(node);
    }

    /// Erases the data of a stopped node. The run is inconclusive if that loses the majority, because nothing is promised then.
    pub(super) fn give_new_directory(&self, node: Node) {
        let nodes = self.world.nodes();
        let is_new =
            |other: &&Node| **other == node || self.world.with(**other, |it| it.is_rebuilt);
        self.end_without_majority(nodes.iter().filter(is_new).count());
        self.traces.lock().lose_directory(node);
        if self.world.site().is_some() {
            self.compare_store(node);
        }
        self.world.erase_data(node);
        self.configure(node);
    }

    fn end_without_majority(&self, lost: usize) {
        if lost * 2 >= self.world.nodes().len() {
            self.world.give_up("a majority has lost its Raft log");
        }
    }

    /// Whether the node's disk was replaced or its Raft log is beyond repair, and it has not got the log back yet.
    fn lacks_raft_log(&self, node: Node, problem: &str) -> bool {
        self.world.with(node, |it| it.is_rebuilt)
            && problem.contains("is starting")
            && !problem.contains("repairing the Raft log")
            || problem.contains("the damaged folder `member`")
    }

    /// Acts only while all nodes answer, because a node that is down might otherwise be taken for a lost one.
    pub(super) fn follow_advice(&self) {
        let nodes = self.world.nodes();
        let statuses = Vec::from_iter(nodes.iter().map(|node| self.status_at(*node)));
        let lost = nodes.iter().zip(&statuses).filter(|(node, status)| {
            (status.as_ref()).is_err_and(|problem| self.lacks_raft_log(**node, problem))
        });
        let lost = lost.count();
        // Damaged logs repair each other, but a repair may need the log that another node has lost.
        let problems = statuses.iter().filter_map(|status| status.as_ref().err());
        let waiting = problems.filter(|it| lost > 0 && it.contains("repairing the Raft log"));
        let lost = lost + waiting.count();
        let Ok(statuses) = statuses.into_iter().collect::<Result<Vec<_>, _>>() else {
            if nodes.iter().any(|node| self.world.is_damaged(*node)) {
                self.end_without_majority(lost);
            }
            return;
        };
        let status = &statuses[0];
        for member in nodes_in(status) {
            let is_gone = statuses.iter().all(|it| it["node"] != member["id"]);
            // The cluster cannot tell that a node at a new address replaces an id, so it gives no advice then.
            let has_moved = nodes
                .iter()
                .all(|it| member["peer"] != self.peer_address(*it));
            let is_advised = member["problem"].to_string().contains("remove it");
            if is_gone && (is_advised || has_moved) {
                self.remove_lost(&member["id"].to_string(), nodes[0]);
            }
        }
    }

    /// Removes an id whose disk is lost. After a failure, the status repeats its advice.
    fn remove_lost(&self, id: &str, asked: Node) {
        let result = self.ask(asked, &["remove", id]);
        // The lost disk may have had the last copy of traces that another node has damaged or deleted.
        let has_damage = |node: &Node| self.world.is_damaged(*node);
        let may_lack = || self.world.nodes().iter().any(has_damage) || self.may_have_lost();
        let is_lost =
            |why: String| why.contains("its outbox") || why.contains("only copy") && may_lack();
        if result.is_err_and(is_lost) {
            let _ = self.ask(asked, &["remove", id, "--force"]);
        }
    }
}
