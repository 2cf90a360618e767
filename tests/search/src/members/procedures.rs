//! The procedures of `docs/operations`, as an operator performs them on members. The longer ones have files of their own.

use super::{Members, Settings, id};
use crate::deployment::{Check, Hit};
use crate::guards::{copies, space};
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;
use std::fs;

type Procedure = fn(&Members, &mut Rng);

/// Whether the settings allow a procedure.
type Condition = fn(Settings) -> bool;

/// The members with which a procedure is drawn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needs {
    All,
    Majority,
    LostMember,
}

const HAND_OVER: &str = "hand-over";
const RESIZE: &str = "add and remove";
const REPLACE: &str = "replace";
const RENEW_DISKS: &str = "renew all disks";
const RESTORE_BACKUP: &str = "restore a backup";
const RESTORE_SNAPSHOT: &str = "restore a snapshot";
const NEW_CLUSTER: &str = "new cluster";
const SWITCH: &str = "switch the protocol";
const LOST_MAJORITY: &str = "lost majority";
const DIFFERING_COPY: &str = "differing copy";

#[rustfmt::skip]
const PROCEDURES: [(&str, Procedure, Needs, Condition); 24] = [
    ("rolling restart", Members::restart_all, Needs::Majority, |_| true),
    ("snapshot", Members::cause_snapshot, Needs::All, |_| true),
    ("backup", Members::save_backup, Needs::Majority, |_| true),
    ("lost disk", Members::lose_disk, Needs::All, |_| true),
    ("older copy", Members::use_older_copy, Needs::All, |_| true),
    ("reverted volume", Members::revert_volume, Needs::All, |_| true),
    (space::NAME, fill_volumes, Needs::All, |_| true),
    (RENEW_DISKS, Members::renew_disks, Needs::All, |_| true),
    ("move a member", Members::move_member, Needs::All, |_| true),
    ("move the cluster", Members::move_cluster, Needs::All, |_| true),
    (copies::NAME, |it, rng| copies::perform(it.world, it, rng), Needs::Majority, |_| true),
    (DIFFERING_COPY, Members::repair_differing_copy, Needs::All, |it| it.ap_space),
    (RESTORE_BACKUP, Members::restore_in_place, Needs::Majority, |_| true),
    (RESTORE_SNAPSHOT, Members::restore_in_place, Needs::Majority, |_| true),
    (NEW_CLUSTER, Members::restore_into_new_cluster, Needs::All, |_| true),
    (SWITCH, Members::switch_protocol, Needs::All, |_| true),
    (LOST_MAJORITY, Members::restore_into_new_cluster, Needs::All, |_| true),
    // Drawn twice as often on Raft, where a short leader hands over.
    (space::NAME, fill_volumes, Needs::All, is_raft),
    (HAND_OVER, Members::hand_over, Needs::Majority, is_raft),
    (RESIZE, Members::add_and_remove, Needs::Majority, is_raft),
    (REPLACE, Members::replace, Needs::Majority, is_raft),
    ("rejoin", Members::rejoin, Needs::All, is_raft),
    ("replace a lost member", Members::replace_lost, Needs::LostMember, is_raft),
    ("unsupported changes", Members::try_unsupported, Needs::Majority, |it| !is_raft(it)),
];

/// The steps that come before a round's faults. The clients wait until these procedures have ended.
#[rustfmt::skip]
const PREPARATIONS: [(&str, Procedure); 7] = [
    (space::NAME, |members, rng| space::prepare(members.world, rng)),
    (DIFFERING_COPY, Members::make_copy_differ),
    (RESTORE_BACKUP, |members, rng| members.save_and_spoil("backup", rng)),
    (RESTORE_SNAPSHOT, |members, rng| members.save_and_spoil("kv snapshot", rng)),
    (NEW_CLUSTER, Members::save_and_erase),
    (SWITCH, Members::save_and_erase),
    (LOST_MAJORITY, Members::lose_majority),
];

/// The subcommands of `quorate` that change a cluster of members, each with a procedure that runs it.
pub const MEMBER_COMMANDS: [(&str, &str); 8] = [
    ("cluster hand-over", HAND_OVER),
    ("cluster init", NEW_CLUSTER),
    ("member add", RESIZE),
    ("member remove", RESIZE),
    ("member replace", REPLACE),
    ("member restore", RENEW_DISKS),
    ("backup restore", RESTORE_BACKUP),
    ("kv snapshot restore", RESTORE_SNAPSHOT),
];

/// More than the 8 MiB after which a member takes a snapshot in production.
const SNAPSHOT_AFTER_BYTES: usize = 9 << 20;

/// The records of transactions have no second copy. While a member has lost them, the removal of another one is refused.
const LOST_TRANSACTIONS: &str = "has lost its store for transactions";

/// The status of a member that waits with an empty directory.
const NO_DATA: &str = "no data in";

/// A file that `backup save` has reported as complete.
pub(super) struct Backup {
    file: String,
    /// The number of keys that were acknowledged before the command began.
    keys: usize,
}

fn is_raft(settings: Settings) -> bool {
    settings.consensus == "raft"
}

fn fill_volumes(members: &Members, rng: &mut Rng) {
    space::perform(members.world, members, rng);
}

pub(super) fn allowed(members: &Members) -> Vec<&'static str> {
    names(members, Needs::LostMember)
}

pub(super) fn allowed_without_minority(members: &Members) -> Vec<&'static str> {
    names(members, Needs::All)
}

fn names(members: &Members, unmet: Needs) -> Vec<&'static str> {
    // Only the simulation can limit the size of a volume, and has hosts for copies.
    let is_possible =
        |name: &str| ![space::NAME, copies::NAME].contains(&name) || members.world.site().is_none();
    let allowed = PROCEDURES.iter().filter(|(name, _, needs, allows)| {
        *needs != unmet && allows(members.settings) && is_possible(name)
    });
    allowed.map(|(name, ..)| *name).collect()
}

/// Returns whether the clients must wait for the end of the procedure.
pub(super) fn prepare(members: &Members, name: &str, rng: &mut Rng) -> bool {
    let preparation = PREPARATIONS.iter().find(|(other, _)| *other == name);
    if preparation.is_some() || members.settings.services {
        members.workload.write_every_kind(rng);
    }
    if name == copies::NAME {
        members.vacate_address(rng);
    }
    if name == RENEW_DISKS && members.settings.ap_space {
        // The AP spaces reach a restored member in one transfer, which these keys prolong.
        members
            .workload
            .write_ap_ballast(members.world.any_node(rng), 5, 100 << 10);
    }
    preparation
        .inspect(|(_, prepare)| prepare(members, rng))
        .is_some()
}

pub(super) fn perform(members: &Members, name: &str, rng: &mut Rng) {
    let found = PROCEDURES.iter().find(|(other, ..)| *other == name);
    let (_, procedure, _, allows) = found.expect("the plan has only known procedures");
    // An earlier round may have switched the protocol.
    let consensus = members.operator().consensus;
    match allows(Settings {
        consensus,
        ..members.settings
    }) {
        true => procedure(members, rng),
        false => members.try_unsupported(rng),
    }
}

impl Members {
    pub(super) fn restart(&self, node: Node) {
        self.world.stop(node, Signal::TERM);
        self.world.start(node);
        self.world.wait_until_green();
    }

    fn restart_all(&self, rng: &mut Rng) {
        let mut nodes = self.world.nodes();
        rng.shuffle(&mut nodes);
        nodes.into_iter().for_each(|node| self.restart(node));
    }

    /// Writes enough for a snapshot. A member that is stopped meanwhile must receive it from the leader.
    fn cause_snapshot(&self, rng: &mut Rng) {
        let absent = rng.bool().then(|| self.world.any_node(rng));
        // The repair of another member's damage could need the stopped one.
        let absent = absent.map(|node| self.world.choose_casualty(node));
        absent.inspect(|node| self.world.stop(*node, Signal::TERM));
        self.workload.write_ballast(SNAPSHOT_AFTER_BYTES);
        absent.inspect(|node| self.world.start(*node));
    }

    /// Saves the backup on a member's host, so that faults hit the file too.
    fn save_backup(&self, rng: &mut Rng) {
        let node = self.world.any_node(rng);
        let backup = Backup {
            file: format!("{}/backup", self.world.name(node)),
            keys: self.workload.unique_keys(),
        };
        self.operate_until_done(
            Some(node),
            &format!(
                "backup save {} --timeout 2 {}",
                backup.file,
                super::backups::WITHOUT
            ),
        );
        self.operator().backup = Some(backup);
    }

    pub(super) fn check_backup(&self, Backup { file, keys }: &Backup) {
        let mut command = self.command(&format!("backup status {file} --json"));
        let output = self
            .world
            .run(None, &mut command)
            .unwrap_or_else(|error| error);
        let summary: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
        if summary["keys"]
            .as_u64()
            .is_none_or(|found| found < *keys as u64)
        {
            let finding = format!(
                "{file} was saved after {keys} keys were written, but its status is: {output}"
            );
            self.world.fail(Check::Commands, &finding);
        }
    }

    pub(super) fn erase(&self, node: Node) {
        self.workload.admit(node, &Hit::default());
        self.world.erase_data(node);
    }

    pub(super) fn restore(&self, node: Node) {
        // A restore needs the addresses of the others.
        if self.settings.grown && node == 0 {
            self.configure(node, &[]);
        }
        let line = format!("member restore --config n{}.toml", id(node));
        self.world.wait_for("the member is restored", || {
            match self.attempt(Some(node), &line) {
                // An earlier attempt has lost power between its last write and its exit.
                Err(error) if error.contains("needs no restoring") => Ok(()),
                Ok(output) => {
                    self.expect_words(&output, "store for transactions");
                    Ok(())
                }
                // A fault has damaged what an earlier attempt has left.
                Err(error)
                    if error.contains("the directory away") && self.world.is_damaged(node) =>
                {
                    self.erase(node);
                    Err(error)
                }
                Err(error) => Err(error),
            }
        });
    }

    /// Half of the time the member is started on the empty directory. It must refuse that, and is then restored.
    fn lose_disk(&self, rng: &mut Rng) {
        let node = self.world.choose_casualty(self.world.any_node(rng));
        self.world.stop(node, Signal::KILL);
        self.erase(node);
        let starts_empty = rng.bool();
        match starts_empty {
            true => self.world.mark_damaged(node),
            false => self.restore(node),
        }
        self.world.start(node);
        // A founder that lists only itself meets no peer that would make it exit, so it waits until the operator stops it.
        if starts_empty && self.settings.grown && node == 0 {
            let address = self.world.address(node, super::CLIENT_PORT);
            let status = format!("cluster status --timeout 1 --endpoints {address}");
            let has_refused = || {
                if !self.world.is_damaged(node) {
                    return Ok(());
                }
                if (self.attempt(None, &status)).is_err_and(|output| output.contains(NO_DATA)) {
                    self.world.begin_repair(node);
                }
                Err("it still runs".to_owned())
            };
            self.world
                .wait_for("the founder refuses its empty directory", has_refused);
        }
        self.workload.check_first_answer(node);
    }

    /// Starts a member on a copy from before its latest start. It must refuse that, and is then restored.
    fn use_older_copy(&self, rng: &mut Rng) {
        let node = self.world.choose_casualty(self.world.any_node(rng));
        let (data, copy) = (self.world.data(node), self.world.directory().join("copy"));
        self.world.stop(node, Signal::TERM);
        self.world.copy_directory(&data, &copy);
        self.world.start(node);
        self.world.wait_until_green();
        self.world.stop(node, Signal::TERM);
        self.erase(node);
        self.world
            .note("the copy from before the latest start takes its place");
        fs::rename(copy, data).expect("the test's host has no faults");
        self.world.mark_damaged(node);
        self.world.start(node);
    }

    fn hand_over(&self, rng: &mut Rng) {
        for _ in 0..3 {
            let (to, begun) = (id(self.world.any_node(rng)), self.world.now());
            self.operate_until_done(None, &format!("cluster hand-over --to {to} --timeout 2"));
            let leader = self.summary().map(|summary| summary["leader"].clone());
            if self.world.impaired_since(begun) == 0 && leader.as_ref().is_ok_and(|it| *it != to) {
                let finding = format!("after a hand-over to {to}, the leader is {leader:?}");
                self.world.fail(Check::Commands, &finding);
            }
        }
    }

    /// The commands that need Raft must name the protocol that lacks their feature.
    fn try_unsupported(&self, _rng: &mut Rng) {
        let (consensus, old) = (self.operator().consensus, id(self.world.nodes()[0]));
        let lines = [
            "cluster hand-over".to_owned(),
            "member add 99".to_owned(),
            format!("member remove {old} --force"),
            format!("member replace {old} 99 --force"),
        ];
        for line in lines.iter().filter(|_| consensus != "raft") {
            self.expect_refusal(
                &format!("{line} --timeout 2"),
                &format!("{consensus} does not support"),
            );
        }
    }

    fn start_new_member(&self) -> Node {
        let added = self.world.state().machines.len();
        let node = self.world.add_node(&format!("n{}", id(added)));
        self.issue_certificate(node);
        self.configure(node, &["--join"]);
        self.world.start(node);
        node
    }

    fn add_and_remove(&self, rng: &mut Rng) {
        let new = self.start_new_member();
        if !self.add_member(new) {
            return self.world.retire(new);
        }
        self.world.wait_until_green();
        let old = self.world.any_node(rng);
        if self.take_out(old, None, rng) {
            self.switch_off(old);
        }
    }

    fn add_member(&self, new: Node) -> bool {
        let line = format!("member add {} --timeout 3", id(new));
        let is_done = self.change_members(Some(new), None, || self.attempt(None, &line));
        if is_done {
            self.workload.check_first_answer(new);
            self.check_number_of_members(&line);
        }
        is_done
    }

    fn replace(&self, rng: &mut Rng) {
        self.replace_member(self.world.any_node(rng), rng);
    }

    fn replace_lost(&self, rng: &mut Rng) {
        // Shortening may have removed the loss.
        if let Some(old) = rng.choice(self.world.lost()) {
            self.replace_member(old, rng);
        }
    }

    pub(super) fn replace_member(&self, old: Node, rng: &mut Rng) {
        let new = self.start_new_member();
        match self.take_out(old, Some(new), rng) {
            true => self.switch_off(old),
            false => self.world.retire(new),
        }
    }

    /// Removes a member, and adds it again. It keeps its directory unless a store was given up.
    fn rejoin(&self, rng: &mut Rng) {
        let has_damage = self.world.casualty().is_some();
        let node = self.world.choose_casualty(self.world.any_node(rng));
        if !self.take_out(node, None, rng) {
            return;
        }
        self.world.wait_for("the removed member exits", || {
            let is_wanted = self.world.with(node, |it| it.is_wanted);
            if is_wanted {
                Err("it runs".to_owned())
            } else {
                Ok(())
            }
        });
        self.operator().leaving.remove(&node);
        if has_damage || self.workload.is_any_store_hit() {
            self.world.stop(node, Signal::KILL);
            self.erase(node);
        }
        self.configure(node, &["--join"]);
        self.world.start(node);
        if !self.add_member(node) {
            self.world.give_up(
                "a removed member cannot be added again, because another has lost its store",
            );
        }
    }

    /// Removes or replaces a member. Its keys for transactions are moved, or given up with `--force`.
    fn take_out(&self, old: Node, new: Option<Node>, rng: &mut Rng) -> bool {
        let line = match new {
            Some(new) => format!("member replace {} {} --timeout 3", id(old), id(new)),
            None => format!("member remove {} --timeout 3", id(old)),
        };
        let has_keys = self.workload.reserve_store(Some(old));
        let heir = self
            .world
            .nodes()
            .into_iter()
            .find(|it| *it != old && Some(*it) != new);
        let heir = heir.filter(|_| !has_keys || rng.u32(0..4) > 0);
        let (mut is_moving, mut is_forced) = (false, false);
        let is_done = self.change_members(new, Some(old), || {
            let may_lack_keys = self.settings.transactions && self.workload.is_any_store_hit();
            let Some(heir) = heir.filter(|_| !may_lack_keys && !self.world.lost().contains(&old))
            else {
                self.workload.admit(old, &Hit::default());
                is_forced = true;
                return self.attempt(None, &format!("{line} --force"));
            };
            let result = self.attempt(None, &line);
            match &result {
                Err(error) if self.settings.transactions && error.contains("for transactions") => {
                    is_moving = true;
                    self.workload.move_keys(old, heir)?;
                }
                Ok(output) if has_keys && !is_moving && !self.workload.is_store_hit(old) => {
                    self.world.fail(
                        Check::Commands,
                        &format!("`{line}` has discarded keys: {output}"),
                    );
                }
                _ => {}
            }
            result
        });
        if is_moving {
            self.workload
                .record_move(old, heir.filter(|_| is_done && !is_forced));
        }
        self.workload.reserve_store(None);
        is_done
    }

    /// Switches a member off as soon as its removal has succeeded.
    fn switch_off(&self, node: Node) {
        self.world.retire(node);
        self.world.forget(node);
        self.check_number_of_members("the removal");
    }

    /// Repeats an `attempt` to change the members. Returns false if the change is refused, which it may be while a member that
    /// stays is down or has lost its store.
    fn change_members(
        &self,
        joining: Option<Node>,
        leaving: Option<Node>,
        mut attempt: impl FnMut() -> Result<String, String>,
    ) -> bool {
        self.operator().leaving.extend(leaving);
        let lacks_store = |error: &str| {
            let mut nodes = self.world.nodes().into_iter();
            error.contains(LOST_TRANSACTIONS) && nodes.any(|it| self.workload.is_store_hit(it))
        };
        let attempt = || match attempt() {
            Err(error) if lacks_store(&error) => Ok(false),
            result => result.map(|_| true),
        };
        let has_all = self.world.lost().iter().all(|node| Some(*node) == leaving);
        let is_done = match has_all {
            true => self.world.wait_for("the members are changed", attempt),
            false => self.world.try_for(attempt).unwrap_or(false),
        };
        let mut before = [self.world.nodes(), self.world.lost()].concat();
        before.retain(|node| Some(*node) != joining);
        self.workload.record_change(&before);
        // Only a client that is in use learns of new members.
        self.workload.connect();
        if !is_done {
            self.operator()
                .leaving
                .retain(|node| Some(*node) != leaving);
            self.world.count("procedures", "refused change of members");
        }
        is_done
    }

    fn check_number_of_members(&self, change: &str) {
        if !self.world.lost().is_empty() {
            return;
        }
        let expected = self.world.nodes().len();
        let summary = self
            .world
            .wait_for("the status is green", || self.summary());
        if summary["members"] != expected {
            let finding = format!("{change} should leave {expected} members: {summary}");
            self.world.fail(Check::Commands, &finding);
        }
    }
}
