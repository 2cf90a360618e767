//! The deployment `collectors`: a cluster of three or four `quorate collector` processes.
//!
//! A seed draws the number of nodes and copies, the mode, and how long traces stay open. Clients send spans and read them back.

mod backend;
mod copies;
mod exports;
mod http;
mod procedures;
mod recovery;
mod sdk;
mod surroundings;
mod traces;
mod workload;

pub use procedures::{COLLECTOR_COMMANDS, COLLECTOR_TASKS};
pub(crate) use sdk::install_sdk;

use crate::deployment::{Check, Deployment, Hit, Reaction};
use crate::faults::Kind;
use crate::features::Feature;
use crate::guards;
use crate::world::{Exit, Node, World};
use backend::Backend;
use fastrand::Rng;
use http::Api;
use parking_lot::Mutex;
use quorate_tests::programs;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};
use traces::Traces;

/// A request waits eight seconds for its owners, so a node has had this time to notice why it refuses one.
const REFUSAL_TIME: Duration = Duration::from_secs(8);

/// The errors of a start that reads a file twice, and finds damage only the second time.
const LATE_DAMAGE: [&str; 3] = [
    "are damaged at batch",
    "other data at each reading",
    "Input/output error",
];

/// The advice of a node that refuses its directory.
const NEW_DIRECTORY: [&str; 3] = [
    "Move the directory away",
    "move the data directory away",
    "give it a new directory",
];

/// A node with seeds must never have a reason to log this.
const SECOND_FOUNDING: &str = "has founded a cluster, but its own cluster exists already";

/// Sampling keeps the traces that have this attribute.
const MARKED: &str = "[[sampling.policy]]\nname = 'marked'\ntype = 'string_attribute'\nkey = 'keep'\nvalues = ['yes']\n";

/// The operator's settings, and the progress of removals.
struct Settings {
    copies: u8,
    is_ap: bool,
    /// The nodes that have been asked to leave, and have not exited yet.
    leaving: BTreeSet<Node>,
    /// The removed nodes that have reported that they have passed on everything.
    drained: BTreeSet<Node>,
    /// The nodes that have the peer address of another node's machine.
    exchanged: BTreeMap<Node, Node>,
    /// The node whose store has almost no room.
    small_store: Option<Node>,
    /// Whether any store has been that small.
    had_small_store: bool,
    /// The node that has founded a cluster after a recovery.
    founder: Option<Node>,
    /// The node whose directory this round has copied.
    copied: Option<Node>,
}

struct Collectors {
    world: &'static World,
    api: Api,
    /// The destination of the forwarded traces, if this run has one.
    backend: Option<Backend>,
    has_archive: bool,
    /// The value of `assembly.deadline`. With a long one, a trace without a root stays open through all faults.
    deadline: &'static str,
    /// Whether the cluster was founded with one copy. No disk may then be lost.
    has_one_copy: bool,
    /// The seed of the traces that are sent after the founding.
    history_seed: u64,
    settings: Mutex<Settings>,
    traces: Mutex<Traces>,
    sdk: Mutex<sdk::Sdk>,
    /// Whether a thread is following the advice of the status.
    is_advised: AtomicBool,
}

pub(crate) fn create(world: &'static World, rng: &mut Rng) -> Box<dyn Deployment> {
    let is_simulated = world.site().is_none();
    let copies = world.setting("copies", [1, 2, 2, 2, 2, 3][rng.usize(0..6)]);
    let is_ap = world.setting("ap", rng.u32(0..4) == 0 && is_simulated);
    let count = world.setting("nodes", if rng.u32(0..3) == 0 { 4 } else { 3 });
    // The comparison of the stores in real time needs sealed traces.
    let deadline = if rng.bool() || !is_simulated {
        "3s"
    } else {
        "1h"
    };
    world.note(&format!(
        "nodes: {count}, copies: {copies}, ap: {is_ap}, deadline {deadline}"
    ));
    if is_simulated {
        surroundings::resolve_names(true);
    }
    let collectors = Collectors {
        world,
        api: Api::new(),
        backend: world.has(Feature::Forward).then(Backend::start),
        has_archive: world.has(Feature::Archive) && exports::can_archive(world),
        deadline,
        has_one_copy: copies == 1,
        history_seed: rng.u64(..),
        settings: Mutex::new(Settings {
            copies,
            is_ap,
            leaving: BTreeSet::new(),
            drained: BTreeSet::new(),
            exchanged: BTreeMap::new(),
            small_store: None,
            had_small_store: false,
            founder: None,
            copied: None,
        }),
        traces: Mutex::new(Traces::new(
            copies,
            is_ap,
            world.has(Feature::Sampling) && is_simulated,
        )),
        sdk: Mutex::default(),
        is_advised: AtomicBool::new(false),
    };
    let nodes = Vec::from_iter((0..count).map(|_| collectors.add_machine()));
    nodes.into_iter().for_each(|it| collectors.configure(it));
    Box::new(collectors)
}

fn mode(is_ap: bool) -> &'static str {
    if is_ap { "ap" } else { "cp" }
}

fn nodes_in(status: &Value) -> &[Value] {
    status["nodes"].as_array().expect("a status lists nodes")
}

/// Whether `quorate collector status` exits with 0.
fn is_well(status: &Value) -> bool {
    let has_no_warning = status["warnings"] == Value::Array(Vec::new());
    status["notReady"].is_null()
        && status["slotsUnderReplicated"] == 0
        && has_no_warning
        && findings_in(status).all(|it| it["level"] == "notice")
}

fn findings_in(status: &Value) -> impl Iterator<Item = &Value> {
    status["findings"].as_array().into_iter().flatten()
}

/// The parts of a status that explain why it is not green.
fn describe(status: &Value) -> String {
    let keys = [
        "notReady",
        "slotsUnderReplicated",
        "slotsUnavailable",
        "warnings",
        "findings",
        "moves",
    ];
    let mut parts = Vec::from(keys.map(|key| format!("{key}: {}", status[key])));
    for node in nodes_in(status) {
        let keys = ["id", "peer", "health", "leaving", "problem", "delayedBytes"];
        parts.push(keys.map(|key| format!("{key} {}", node[key])).join(", "));
    }
    parts.join("; ")
}

impl Collectors {
    fn add_machine(&self) -> Node {
        let number = self.world.state().machines.len() + 1;
        self.world.add_node(&format!("c{number}"))
    }

    /// Sets the command of a node's next starts. All present nodes are its seeds.
    fn configure(&self, node: Node) {
        let is_simulated = self.world.site().is_none();
        let peer = |node| self.peer_address(node);
        // A recovered node must find itself among its seeds, also while names do not resolve.
        let founder = self.settings.lock().founder.filter(|it| *it == node);
        let seed = |seed| match is_simulated && founder != Some(seed) {
            true => peer(seed).replace("10.0.0.", "c"),
            false => peer(seed),
        };
        let join = Vec::from_iter(self.world.nodes().into_iter().map(seed));
        let listen = http::CLIENT_PORTS.map(|port| http::address(node, port));
        let config = self.common_settings(node, &self.world.data(node), listen, &peer(node), &join)
            + &self.export_sections(node);
        let name = format!(
            "{}-{}",
            self.world.name(node),
            mode(self.settings.lock().is_ap)
        );
        self.world
            .set_command(node, self.command_with(&name, &config));
    }

    /// The settings that a node shares with its copies.
    fn common_settings(
        &self,
        node: Node,
        data: &Path,
        [grpc, intake, query]: [String; 3],
        peer: &str,
        join: &[String],
    ) -> String {
        let (is_simulated, deadline) = (self.world.site().is_none(), self.deadline);
        let settings = self.settings.lock();
        let (copies, mode) = (settings.copies, mode(settings.is_ap));
        let max_bytes = match is_simulated {
            true if settings.small_store == Some(node) => 1 << 10,
            true => traces::STORE_BYTES,
            false => 1 << 30,
        };
        let sampling = match is_simulated {
            true if self.world.has(Feature::Sampling) => MARKED.to_owned(),
            true => String::new(),
            false => MARKED.to_owned() + sdk::RATE_LIMIT,
        };
        format!(
            "plain_text = true\n[data]\ndir = {data:?}\n\
             [listen]\ngrpc = {grpc:?}\nhttp = {intake:?}\nquery = {query:?}\n\
             [assembly]\nquiet = \"300ms\"\ndeadline = {deadline:?}\n\
             [store]\nmax_size = \"{max_bytes} B\"\n\
             [cluster]\nname = \"search\"\npeer = {peer:?}\njoin = {join:?}\ncopies = {copies}\nmode = {mode:?}\n\
             compare_interval = \"20s\"\n{sampling}"
        )
    }

    /// Writes a configuration, and returns the command that runs a collector with it.
    fn command_with(&self, name: &str, config: &str) -> Command {
        let path = self.world.directory().join(format!("{name}.toml"));
        fs::write(&path, config).expect("the test's host has no faults");
        let mut command = programs::command(self.world.program("quorate"));
        command.args(["-v", "collector", "--config"]).arg(path);
        command
    }

    fn status_at(&self, node: Node) -> Result<Value, String> {
        let status = self.api.json(node, "/api/quorate/cluster");
        let status = status.map_err(|why| format!("{}: {why}", self.world.name(node)))?;
        if status["leader"] == status["node"] {
            self.world.set_leader(node);
        }
        Ok(status)
    }

    fn readiness(&self, node: Node) -> Result<(), String> {
        match self.api.get(node, "/readyz") {
            Ok((200, _)) => Ok(()),
            other => Err(format!("/readyz of {}: {other:?}", self.world.name(node))),
        }
    }

    /// Whether all nodes report that they are settled, with no warning and empty outboxes.
    fn is_green(&self) -> Result<(), String> {
        let members = self.world.nodes();
        for &node in &members {
            let status = self.status_at(node)?;
            let nodes = nodes_in(&status);
            let is_delivered = nodes.iter().all(|it| it["delayedBytes"] == 0);
            let is_settled = status["settled"] == true && nodes.len() == members.len();
            if !(is_well(&status) && is_settled && is_delivered) {
                let name = self.world.name(node);
                return Err(format!("{name} reports {}", describe(&status)));
            }
        }
        Ok(())
    }

    /// Whether answers are complete while one node is down and so many others run. In AP mode, every answer warns of that
    /// node's outbox. Without enough nodes, it warns that slots have no owner.
    fn answers_without_one(&self, running: usize) -> bool {
        let settings = self.settings.lock();
        !settings.is_ap && (2..=running).contains(&usize::from(settings.copies))
    }

    /// Fails the run if the node refuses spans for [`REFUSAL_TIME`], while `/readyz` and its status say that all is well.
    fn audit_readiness(&self, node: Node, rng: &mut Rng) {
        let claims_health =
            || self.readiness(node).is_ok() && self.status_at(node).is_ok_and(|it| is_well(&it));
        let (begun, batch) = (self.world.now(), self.traces.lock().for_all_owners(rng));
        while claims_health() {
            let (result, has_claimed_health) = thread::scope(|scope| {
                let request = scope.spawn(|| self.send(node, &batch));
                let mut has_claimed_health = true;
                while has_claimed_health && !request.is_finished() {
                    thread::sleep(Duration::from_millis(500));
                    has_claimed_health = claims_health();
                }
                (
                    request.join().expect("a panic ends the run"),
                    has_claimed_health,
                )
            });
            let (Err(error), true) = (result, has_claimed_health) else {
                return;
            };
            let time = self.world.now() - begun;
            if time >= REFUSAL_TIME {
                let name = self.world.name(node);
                let finding = format!(
                    "{name} has refused spans for {time:.1?}, although it was ready and its status was well\n{error}"
                );
                self.world.fail(Check::GreenIsTrue, &finding);
            }
        }
    }
}

fn tolerates(kind: Kind, has_one_copy: bool) -> bool {
    match kind {
        // The Raft logs of two nodes may be hit, which loses the majority.
        Kind::DamageTwo => false,
        Kind::StuckStore | Kind::FailingStore => false,
        // These aim at a record log that has the data.
        Kind::KillInWrite
        | Kind::PowerInRepair
        | Kind::PowerAfterRepair
        | Kind::DeletedInRepair => false,
        // All other kinds of damage hit the stores too.
        Kind::StoreDamage => false,
        _ if kind.is_damage() || kind == Kind::MinorityDown => !has_one_copy,
        _ => true,
    }
}

impl Deployment for Collectors {
    fn recovery_time(&self) -> Duration {
        Duration::from_secs(30)
    }

    fn tolerates(&self, kind: Kind) -> bool {
        tolerates(kind, self.has_one_copy)
    }

    fn own_faults(&self) -> Vec<Kind> {
        use Kind::*;
        let mut kinds = vec![
            KilledCommand,
            SlowLinks,
            VerySlowDisk,
            ClockAhead,
            ExchangedAddresses,
            NewAddresses,
            LateNames,
        ];
        kinds.extend((!self.has_one_copy).then_some(SmallStore));
        kinds.extend(self.backend.as_ref().map(|_| StuckBackend));
        kinds
    }

    fn switch(&self, kind: Kind, nodes: &[Node], is_on: bool) {
        self.switch_fault(kind, nodes, is_on);
    }

    fn reports(&self, kind: Kind, target: Node) -> Result<(), String> {
        self.is_reported(kind, target)
    }

    fn admit(&self, node: Node, hit: &Hit) {
        self.traces.lock().admit(node, hit);
    }

    fn found(&self) {
        self.send_history(&mut Rng::with_seed(self.history_seed));
    }

    fn clients(&self) -> usize {
        2
    }

    fn operate(&self, _client: usize, rng: &mut Rng) {
        if self.world.site().is_some() {
            self.start_sdk();
        }
        match rng.u32(0..12) {
            0..7 => self.send_some(rng),
            7..11 => self.read_one(rng),
            _ => self.search_once(rng),
        }
        // A request costs a cluster of collectors several times as much CPU time as it costs other deployments.
        thread::sleep(Duration::from_millis(rng.u64(0..800)));
    }

    fn procedures(&self) -> Vec<&'static str> {
        let allowed = procedures::ALL.into_iter();
        let allowed =
            allowed.filter(|it| !self.has_one_copy || !procedures::LOSE_A_COPY.contains(it));
        allowed.collect()
    }

    fn procedures_without_minority(&self) -> Vec<&'static str> {
        vec![procedures::WAIT, procedures::REMOVE_LOST]
    }

    fn required_procedures(&self) -> Vec<&'static str> {
        let is_required = self.world.has(Feature::LostMajority);
        let mut required = guards::required(self.world);
        // Collectors have no leases, and delete their oldest traces when they lack space.
        required.retain(|it| *it == guards::copies::NAME);
        required.extend(is_required.then_some(procedures::RECOVER));
        required
    }

    fn prepare(&self, procedure: &str, rng: &mut Rng) -> bool {
        match procedure {
            procedures::OLDER_COPY => self.take_copy(rng),
            guards::copies::NAME => self.vacate_address(rng),
            _ => {}
        }
        false
    }

    fn perform(&self, procedure: &str, rng: &mut Rng) {
        self.follow_manual(procedure, rng);
    }

    /// An operator who sees advice in the status follows it.
    fn status(&self) -> Result<(), String> {
        let result = self.is_green();
        if result.is_err() && !self.is_advised.swap(true, Ordering::Relaxed) {
            self.follow_advice();
            self.is_advised.store(false, Ordering::Relaxed);
        }
        result
    }

    fn audit(&self, rng: &mut Rng) {
        thread::scope(|scope| {
            for node in self.world.nodes() {
                let mut rng = rng.fork();
                scope.spawn(move || self.audit_readiness(node, &mut rng));
            }
        });
    }

    fn probe(&self, stopped: Node) -> Result<(), String> {
        let mut nodes = self.world.nodes();
        nodes.retain(|node| *node != stopped);
        let (copies, is_ap) = {
            let settings = self.settings.lock();
            (usize::from(settings.copies), settings.is_ap)
        };
        if is_ap || nodes.len() >= copies {
            let batch = self.traces.lock().for_all_owners(&mut Rng::new());
            self.send(nodes[0], &batch)?;
        }
        if self.answers_without_one(nodes.len()) {
            let answer = self.search_confirmed(nodes[0]);
            // A small store may have begun to delete traces after the status was green.
            if self.settings.lock().small_store.is_none() {
                answer?;
            }
        }
        Ok(())
    }

    fn judge_exit(&self, node: Node, exit: &Exit) -> Reaction {
        let mut settings = self.settings.lock();
        let last = exit.log.lines().last().unwrap_or_default();
        let is_removed = exit.code == 0 || (exit.code == 4 && last.contains("removed"));
        if is_removed && settings.leaving.remove(&node) {
            if exit.log.contains("can be deleted") {
                settings.drained.insert(node);
            }
            return Reaction::Leave;
        }
        match exit {
            Exit { code: 0, .. } => Reaction::Fail,
            // A new node tries to join for a minute.
            _ if exit.had_disk_error || last.contains("cannot join the cluster") => {
                Reaction::Restart
            }
            // A restore of the Raft node waits for a minute for all other nodes, and a repair for five.
            _ if last.contains("cannot restore the damaged folder") => Reaction::Restart,
            // A node that has not joined yet may have the only copy of its data, so it leaves damage to the operator.
            _ if exit.is_damaged && !self.world.data(node).join("cluster.json").exists() => {
                Reaction::Repair
            }
            // A start fails if damage comes after it has checked the file. The next start must repair that.
            _ if exit.is_damaged && LATE_DAMAGE.iter().any(|words| last.contains(words)) => {
                Reaction::Restart
            }
            // A node repairs all damage by itself, unless its directory is older, or two of the three files with its identity are hit.
            _ if exit.is_damaged && NEW_DIRECTORY.iter().any(|words| last.contains(words)) => {
                Reaction::Repair
            }
            _ => Reaction::Fail,
        }
    }

    fn repair(&self, node: Node) {
        self.give_new_directory(node);
    }

    fn check(&self) {
        match self.world.lost().is_empty() || self.answers_without_one(self.world.nodes().len()) {
            true => self.confirm_all(),
            false => self.check_partial_answers(),
        }
        self.check_exports();
        for node in self.world.nodes() {
            // The node corrects that by itself, so the status soon hides it.
            if self.world.whole_log(node).contains(SECOND_FOUNDING) {
                let finding = format!("{} {SECOND_FOUNDING}", self.world.name(node));
                self.world.fail(Check::Recovery, &finding);
            }
        }
        self.check_sdk();
    }

    fn finish(&self) {
        if self.world.site().is_some() {
            self.check_stores();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collectors_with_copies_get_damage_and_read_errors() {
        for kind in [Kind::Damage, Kind::BadSector, Kind::MinorityDown] {
            assert!(tolerates(kind, false), "{kind:?}");
        }
    }
}
