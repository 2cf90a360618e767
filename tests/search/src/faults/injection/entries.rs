//! Deletes a file or a folder of a stopped node, or replaces it with an older copy.
//!
//! The node may then refuse to start, and the operator restores it. It must not serve with less than it has acknowledged,
//! unless its files look like those of a node that has crashed earlier.

use super::aimed::list;
use super::repairable::Aim;
use super::{Crash, Injection, POLL};
use crate::deployment::Hit;
use crate::faults::damage::{files_below, written};
use crate::faults::last_writes::{recorded_bytes, unrecorded_log};
use crate::faults::record_log::{END, RecordLog};
use crate::plan::{Fault, time};
use crate::world::{Node, World};
use quorate::NodeId;
use quorate::protocol::transport::Identity;
use quorate_lockstep::Host;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;

const OLDER_STATE: &str = "a node has returned to an older state that it cannot tell from a crash";

fn older_copy(world: &World, fault: Fault, node: Node) -> PathBuf {
    let name = format!("older-{}-{}", fault.number, world.name(node));
    world.directory().join(name)
}

/// Copies the directories of all nodes for [`Injection::put_back_entry`].
pub(super) fn copy_directories(world: &World, fault: Fault) {
    for node in world.nodes() {
        let data = world.data(node);
        if data.exists() {
            Host::TEST.copy_files(&data, &older_copy(world, fault, node), false);
        }
    }
}

/// The files below `dir`, relative to it.
fn relative_files(dir: &Path) -> Vec<PathBuf> {
    let relative = |path: PathBuf| Some(path.strip_prefix(dir).ok()?.to_owned());
    files_below(dir).into_iter().filter_map(relative).collect()
}

fn has_unrecorded_end(path: &Path) -> bool {
    let bytes = fs::read(path).unwrap_or_default();
    unrecorded_log(path).is_some() || recorded_bytes(path, written(&bytes)).is_some()
}

/// The start of `member` in the identity file of `node`.
fn recorded_start(world: &World, node: Node, member: Option<NodeId>) -> Option<(NodeId, u32)> {
    let file = fs::read(world.deployment().record_log(node)?.join("identity")).ok()?;
    // The identity lies between the name of the format and a checksum.
    let identity = Identity::decode(file.get(8..file.len().checked_sub(4)?)?).ok()?;
    let member = member.unwrap_or(identity.member);
    Some((
        member,
        identity.stage.roster()?.seats.get(&member)?.start.number,
    ))
}

/// Whether all other nodes know a later start of `node` than its directory has. The manual then promises a refusal.
fn is_refused_by_all(world: &World, node: Node) -> bool {
    recorded_start(world, node, None).is_some_and(|(member, own)| {
        let knows_later =
            |other| recorded_start(world, other, Some(member)).is_some_and(|it| it.1 > own);
        world.others(Some(node)).into_iter().all(knows_later)
    })
}

impl Injection<'_> {
    pub(super) fn delete_entry(&mut self, node: Node) {
        let file = self.rng.choice(relative_files(&self.world.data(node)));
        // The loss of the whole directory is a procedure.
        let entry = file.map(|file| self.file_or_folder(&file, 1));
        self.replace_entry(node, entry, None);
    }

    /// Chooses among the files that have changed since [`copy_directories`].
    pub(super) fn put_back_entry(&mut self, node: Node) {
        let (data, copy) = (
            self.world.data(node),
            older_copy(self.world, self.fault, node),
        );
        let mut files = relative_files(&copy);
        files.retain(|it| {
            fs::read(data.join(it)).is_ok_and(|now| fs::read(copy.join(it)).ok() != Some(now))
        });
        let file = self.rng.choice(files);
        let entry = file.map(|file| self.file_or_folder(&file, 0));
        self.replace_entry(node, entry, Some(&copy));
    }

    /// A node begins a repair without the nodes that have its latest writes, and loses something that the repair has created.
    pub(super) fn delete_in_repair(&mut self) {
        let (world, node) = (self.world, self.node);
        let dir = world.deployment().record_log(node);
        let dir = dir.expect("the deployment tolerates the fault");
        if world.casualty().is_some() {
            return self.announce("nothing happens, because a node is damaged already");
        }
        self.outage_of_a_bare_majority(|this| {
            if world.casualty().is_some() {
                return;
            }
            this.damage_log(node, Aim::Anywhere);
            let before = Vec::from_iter(list(dir.clone()));
            this.release(node);
            sleep(time(&mut this.rng, 300..=3000));
            this.crash(Crash::Kill, &[node]);
            sleep(POLL);
            let mut new = Vec::from_iter(list(dir).filter(|it| !before.contains(it)));
            new.sort();
            let data = world.data(node);
            let entry = this
                .rng
                .choice(&new)
                .and_then(|it| it.strip_prefix(&data).ok());
            this.replace_entry(node, entry.map(Path::to_owned), None);
        });
    }

    /// Draws `file` or a folder above it that has at least `depth` components.
    fn file_or_folder(&mut self, file: &Path, depth: usize) -> PathBuf {
        let mut entry = file.to_owned();
        while entry.iter().count() > depth && self.rng.u32(0..3) == 0 {
            entry.pop();
        }
        entry
    }

    /// Deletes an entry of the data directory, and puts the same one from `copy` in its place.
    fn replace_entry(&self, node: Node, entry: Option<PathBuf>, copy: Option<&Path>) {
        let (world, name) = (self.world, self.world.name(node));
        let Some(entry) = entry.filter(|_| world.may_lose_data(node)) else {
            return self.announce(&format!("{name} has no file that it may lose"));
        };
        let log = world.deployment().record_log(node).map(RecordLog::new);
        let last_round = log.as_ref().map_or(0, RecordLog::last_round);
        let path = world.data(node).join(&entry);
        let has_frames = |log: &RecordLog| log.segments().iter().any(|it| it.0.starts_with(&path));
        // Only the table in `log-end` names the groups of frames that earlier damage has destroyed.
        let hides_groups = entry.ends_with(END) && world.with(node, |it| it.rot.is_some());
        let hits_all = hides_groups || log.as_ref().is_some_and(has_frames);
        let groups = (!hits_all).then(Default::default);
        // The node's Raft log is in one of the folders, with the record of its end.
        let hides_loss =
            log.is_none() && copy.is_some() && (path.is_dir() || has_unrecorded_end(&path));

        let removed = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        let result =
            removed.and_then(|()| copy.map_or(Ok(()), |it| fs::rename(it.join(&entry), &path)));
        result.expect("the test's host has no faults");
        let verb = copy.map_or("deleted", |_| "replaced by an older copy");
        self.announce(&format!("{name}/data/{} is {verb}", entry.display()));
        world.count("damage", &format!("an entry is {verb}"));

        world.mark_damaged(node);
        world.deployment().admit(node, &Hit { entry, groups });
        let is_unnoticeable = match log {
            Some(log) => (log.durable_round().max(1)..last_round).contains(&log.last_round()),
            None => hides_loss,
        };
        if is_unnoticeable && !is_refused_by_all(world, node) {
            world.excuse(OLDER_STATE);
        }
    }
}
