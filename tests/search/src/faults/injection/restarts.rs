//! Faults that crash a node at one step of its start or its repair. Some syncs matter only there.
//!
//! Each fault watches a few files. Syncs are slow meanwhile, so a change is seen before it is durable.

use super::aimed::{WATCH_INTERVAL, WATCH_TIME_MIN, list};
use super::repairable::Aim;
use super::{Crash, Injection, POLL};
use crate::deployment::Check;
use crate::faults::record_log::RecordLog;
use crate::plan::time;
use crate::world::{Node, World};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

/// The longest time that a start or a repair takes with slow syncs.
const START_TIME: Duration = Duration::from_secs(10);

/// The time within which a majority repairs a log without the other nodes, and elects a leader.
const ELECTION_TIME: Duration = Duration::from_secs(8);

/// A node logs this when it has salvaged its log.
const SALVAGED: &str = "has found damage in its log";

impl Injection<'_> {
    /// The restarted node reads a write that is only in the cache, and builds on it. A power failure must not look like damage.
    pub(super) fn kill_in_write(&mut self) {
        let (world, node) = (self.world, self.node);
        let dir = world.deployment().record_log(node);
        let log = RecordLog::new(dir.expect("the deployment tolerates the fault"));
        let earlier = world.whole_log(node).len();
        let await_write = |limit| {
            let before = log.last_write();
            watch(world, limit, || log.has_grown(before.as_ref()))
        };
        self.slow_syncs(&[node], true);
        if await_write(WATCH_TIME_MIN) {
            self.crash(Crash::Kill, &[node]);
            self.release(node);
            await_write(START_TIME);
        }
        self.slow_syncs(&[node], false);
        self.outage(Crash::Power, vec![node]);
        sleep(Duration::from_secs(1));
        let is_intact = world.with(node, |it| it.rot.is_none() && !it.is_damaged);
        if is_intact && world.whole_log(node)[earlier..].contains(SALVAGED) {
            let finding = format!("{} {SALVAGED} after a power failure", world.name(node));
            world.fail(Check::Durability, &finding);
        }
    }

    /// Kills each node whenever fjall has changed its list of keyspaces. A later fault must cut the power.
    pub(super) fn kill_in_new_keyspace(&mut self) {
        let (world, nodes) = (self.world, self.nodes.clone());
        let read = |node: &Node| (*node, keyspace_lists(&world.data(*node)));
        let mut known = BTreeMap::from_iter(nodes.iter().map(read));
        self.announce("a new keyspace will kill its node");
        self.slow_syncs(&nodes, true);
        let mut kill_changed = || {
            let mut changed = Vec::from_iter(nodes.iter().map(read));
            changed.retain(|(node, lists)| known[node] != *lists);
            for (node, _) in &changed {
                self.crash(Crash::Kill, &[*node]);
                self.release(*node);
            }
            let has_changed = !changed.is_empty();
            known.extend(changed);
            has_changed
        };
        // A node that installs an image creates a new store at each attempt.
        let deadline = world.now() + START_TIME;
        while world.now() < deadline && watch(world, WATCH_TIME_MIN, &mut kill_changed) {}
        self.slow_syncs(&nodes, false);
    }

    /// Damages the logs of one node or all, and cuts the power of each soon after it has salvaged its log. Damage on all
    /// nodes is sometimes beyond repair.
    pub(super) fn power_in_repair(&mut self) {
        let world = self.world;
        let nodes = self.one_or_all(0.5);
        self.slow_syncs(&nodes, true);
        let (delay, mut down) = (time(&mut self.rng, 10..=1000), Vec::new());
        if self.restart_with_damage(&nodes) {
            let mut salvaged = BTreeMap::new();
            watch(world, START_TIME, || {
                for &node in &nodes {
                    if has_file(world, node, &["salvage"]) {
                        salvaged.entry(node).or_insert_with(|| world.now());
                    }
                    let is_due = (salvaged.get(&node)).is_some_and(|at| *at + delay <= world.now());
                    if is_due && !down.contains(&node) {
                        down.push(self.crash(Crash::Power, &[node]));
                    }
                }
                down.len() == nodes.len()
            });
        }
        self.slow_syncs(&nodes, false);
        down.into_iter().for_each(|node| self.release(node));
    }

    /// Waits until a node has deleted the files of a repair or a restore. The node then acknowledges writes, and loses power.
    pub(super) fn power_after_repair(&mut self) {
        let world = self.world;
        let is_busy = |node| has_file(world, node, &["damaged", "restore-"]);
        let mut busy = None;
        let target = [self.node];
        self.slow_syncs(&target, true);
        if self.rng.bool() {
            self.restart_with_damage(&target);
        }
        watch(world, WATCH_TIME_MIN, || {
            busy = self.nodes.iter().copied().find(|node| is_busy(*node));
            busy.is_some()
        });
        self.slow_syncs(&target, false);
        let Some(node) = busy.filter(|node| watch(world, START_TIME, || !is_busy(*node))) else {
            return self.announce("nothing happens, because no node is repaired");
        };
        self.node = node;
        match self.rng.bool() {
            true => self.outage_before_images(),
            false => self.outage_of_a_bare_majority(|_| {}),
        }
    }

    /// The others are slow, because the arrival of their images makes the target sync its directory.
    fn outage_before_images(&mut self) {
        let hosts = Vec::from_iter(self.others().into_iter().map(|it| self.world.host(it)));
        let slow = |delay| hosts.iter().for_each(|it| it.slow_disk(delay));
        slow(Duration::from_millis(500));
        sleep(time(&mut self.rng, 200..=1500));
        slow(Duration::ZERO);
        self.outage(Crash::Power, vec![self.node]);
    }

    /// A minority misses some writes. After a power failure it continues with the target, which alone has those writes.
    /// `meanwhile` is called while all nodes are down.
    pub(super) fn outage_of_a_bare_majority(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let mut others = self.others();
        self.rng.shuffle(&mut others);
        let (lagging, late) = others.split_at(others.len() / 2);
        if lagging.is_empty() {
            return;
        }
        self.crash(Crash::Power, lagging);
        sleep(time(&mut self.rng, 2000..=5000));
        self.crash(Crash::Power, &[late, &[self.node]].concat());
        sleep(POLL);
        meanwhile(self);
        self.release(self.node);
        lagging.iter().for_each(|node| self.release(*node));
        sleep(ELECTION_TIME);
        late.iter().for_each(|node| self.release(*node));
    }

    /// Returns false, and damages nothing, unless all nodes are intact. The first of several nodes loses a later record than
    /// the others.
    fn restart_with_damage(&mut self, nodes: &[Node]) -> bool {
        if !self.is_repairable() || self.world.deployment().status().is_err() {
            return false;
        }
        self.crash(Crash::Kill, nodes);
        sleep(POLL);
        let is_intact = self.world.casualty().is_none();
        if is_intact && nodes.len() > 1 {
            self.world.excuse("the logs of all nodes are damaged");
        }
        for (index, &node) in nodes.iter().enumerate().filter(|_| is_intact) {
            let is_late = index == 0 && nodes.len() > 1;
            self.damage_log(node, if is_late { Aim::Late } else { Aim::Early });
        }
        nodes.iter().for_each(|node| self.release(*node));
        is_intact
    }

    fn slow_syncs(&self, nodes: &[Node], is_slow: bool) {
        let delay = 2 * WATCH_INTERVAL * u32::from(is_slow);
        for node in nodes {
            self.world.host(*node).slow_disk(delay);
        }
    }
}

/// Waits until `has_happened`, or returns false after `limit`.
pub(super) fn watch(
    world: &World,
    limit: Duration,
    mut has_happened: impl FnMut() -> bool,
) -> bool {
    let deadline = world.now() + limit;
    while world.now() < deadline {
        if has_happened() {
            return true;
        }
        sleep(WATCH_INTERVAL);
    }
    false
}

/// Whether the directory of the node's record log has an entry with one of these names, which a number may follow.
fn has_file(world: &World, node: Node, names: &[&str]) -> bool {
    let is_named = |path: PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        names.contains(&name.trim_end_matches(char::is_numeric))
    };
    let dir = world.deployment().record_log(node);
    dir.into_iter().flat_map(list).any(is_named)
}

/// For each fjall database in a data directory, the file that names the current list of keyspaces.
fn keyspace_lists(data: &Path) -> Vec<Vec<u8>> {
    let mut stores = Vec::from_iter(list(data.to_owned()));
    stores.retain(|it| {
        (it.file_name()).is_some_and(|it| it.as_encoded_bytes().starts_with(b"store"))
    });
    stores.sort();
    let files = stores.iter().map(|it| it.join("keyspaces/0/current"));
    files.flat_map(fs::read).collect()
}
