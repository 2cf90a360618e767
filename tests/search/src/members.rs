//! The deployment `members`: processes of `quorate node`, on each consensus protocol.

pub(crate) mod application;
mod backups;
mod disks;
mod guards;
mod procedures;
mod security;
mod session;
mod workload;

pub use procedures::MEMBER_COMMANDS;

use crate::deployment::{Check, Deployment, Hit, Reaction};
use crate::faults::Kind;
use crate::features::Feature;
use crate::guards::overload;
use crate::world::{Exit, Node, World};
use fastrand::Rng;
use procedures::Backup;
use quorate_certificates::Authority;
use quorate_tests::programs;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use workload::{Data, Workload};

/// The exit status of a member after a local failure, such as a damaged data directory.
const LOCAL_FAILURE: i32 = 4;

/// The exit status of a member after a failed write.
const DISK_FAILURE: i32 = 74;

/// The findings of a member that runs without its store for transactions.
const LOST_STORE: [&str; 2] = ["damage_lost", "transactions_lost"];

const BULK_LOAD: &str = "bulk load";
const RENEW_CREDENTIALS: &str = "renew the credentials";

const PROTOCOLS: [&str; 3] = ["raft", "multi-paxos", "zab"];

const PEER_PORT: u16 = 7101;
const CLIENT_PORT: u16 = 7201;

#[derive(Clone, Copy, Debug)]
struct Settings {
    /// The protocol of the first cluster.
    consensus: &'static str,
    founders: usize,
    /// Whether member 1 founds the cluster alone, and the others are added. Its file does not list them.
    grown: bool,
    lease_reads: bool,
    threads: usize,
    /// The most entries in one message. With few, catching up takes many messages.
    batch_entries: usize,
    /// The length of the log after which a member takes a snapshot.
    log_bytes: u64,
    registers: bool,
    ap_space: bool,
    transactions: bool,
    /// Whether the clients compete for a lock.
    locks: bool,
    /// The next settings are [features](Feature).
    services: bool,
    secure: bool,
    application: bool,
}

impl Settings {
    fn draw(world: &World, rng: &mut Rng) -> Self {
        let drawn = ["raft", "raft", "multi-paxos", "zab"][rng.usize(0..4)];
        let name = world.setting("consensus", drawn.to_owned());
        let consensus = PROTOCOLS.into_iter().find(|it| *it == name);
        let secure = world.has(Feature::Secure);
        let services = secure || world.has(Feature::Services);
        Settings {
            consensus: consensus.expect("the options name a protocol"),
            founders: world.setting("founders", if rng.u32(0..8) == 0 { 5 } else { 3 }),
            lease_reads: world.setting("lease_reads", rng.bool()),
            threads: world.setting("threads", if rng.u32(0..4) == 0 { 2 } else { 1 }),
            batch_entries: world
                .setting("batch_entries", if rng.u32(0..4) == 0 { 2 } else { 1024 }),
            log_bytes: world.setting("log_bytes", 1 << rng.u32(11..16)),
            registers: world.setting("registers", rng.bool()) || services,
            ap_space: world.setting("ap_space", rng.bool()) || services,
            transactions: world.setting("transactions", rng.u32(0..3) == 0)
                || world.has(Feature::BulkLoad),
            locks: world.setting("locks", rng.u32(0..3) == 0),
            grown: world.setting("grown", name == "raft" && rng.u32(0..4) == 0),
            services,
            secure,
            application: world.has(Feature::Application),
        }
    }

    /// The kinds of data, apart from shared keys and transactions.
    fn kinds(self) -> Vec<Data> {
        use Data::*;
        let mut kinds = vec![Keys, ChangedKeys, Messages];
        kinds.extend(self.registers.then_some(Registers));
        kinds.extend(self.ap_space.then_some(ApLastWriter));
        kinds.extend(self.application.then_some(UserMachine));
        if self.services {
            kinds.extend([
                CpSpace,
                ExpiringKeys,
                ApMergeFields,
                ApSiblings,
                Sagas,
                Locks,
            ]);
        }
        kinds
    }
}

struct Members {
    world: &'static World,
    settings: Settings,
    workload: Workload,
    operator: Mutex<Operator>,
}

/// The operator's state between procedures.
#[derive(Default)]
struct Operator {
    /// The members whose removal has begun, and which may therefore exit.
    leaving: BTreeSet<Node>,
    /// The backup that this round has saved.
    backup: Option<Backup>,
    /// The file that this round restores.
    saved: Option<backups::Saved>,
    /// The member whose copy this round has made differ.
    differing: Option<Node>,
    /// The protocol of the present cluster.
    consensus: &'static str,
    authority: Option<Authority>,
}

pub(crate) fn create(world: &'static World, rng: &mut Rng) -> Box<dyn Deployment> {
    let settings = Settings::draw(world, rng);
    world.note(&format!("{settings:?}"));
    world.count("protocols", settings.consensus);
    let members = Members {
        world,
        settings,
        workload: Workload::new(world, settings),
        operator: Mutex::default(),
    };
    members.operator().consensus = settings.consensus;
    if settings.secure {
        members.set_up_security();
    }
    let add = |node| world.add_node(&format!("n{}", id(node)));
    for node in Vec::from_iter((0..settings.founders).map(add)) {
        members.issue_certificate(node);
        match (settings.grown, node) {
            (true, 0) => members.configure_with(node, &[node], &[]),
            (true, _) => members.configure(node, &["--join"]),
            (false, _) => members.configure(node, &[]),
        }
    }
    members.workload.connect();
    Box::new(members)
}

const NO_SPACE_FOR_REPAIR: [&str; 2] = ["the damaged log in", "No space left on device"];

fn id(node: Node) -> u32 {
    node as u32 + 1
}

impl Members {
    fn operator(&self) -> MutexGuard<'_, Operator> {
        self.operator.lock().expect("a panic ends the run")
    }

    /// Writes a member's configuration with all present nodes, and sets its command.
    fn configure(&self, node: Node, options: &[&str]) {
        self.configure_with(node, &self.world.nodes(), options);
    }

    /// The settings that a member shares with its copies.
    fn common_settings(&self, node: Node, data: &Path) -> String {
        let Settings {
            threads,
            batch_entries,
            secure,
            ..
        } = self.settings;
        let (own, consensus) = (id(node), self.operator().consensus);
        let lease_reads = self.settings.lease_reads && consensus == "raft";
        let mut text = format!(
            "cluster = 'search'\nid = {own}\ndata = {data:?}\nconsensus = '{consensus}'\nthreads = {threads}\nplain_text = true\n\
             unreplicated_transactions = true\n\
             raft = {{ lease_reads = {lease_reads}, batch_entries = {batch_entries} }}\n"
        );
        if secure {
            text += &format!(
                "access.rules = 'access.toml'\n\
                 tls.peers = {{ ca = 'trusted.crt', cert = 'n{own}.pem', key = 'n{own}.pem' }}\n"
            );
        }
        text
    }

    fn member_section(&self, id: u32, peer: &str, client: &str) -> String {
        let mut text = format!("[members.{id}]\npeer = '{peer}'\nclient = '{client}'\n");
        if self.settings.secure {
            text += &format!("certificate_name = 'n{id}'\n");
        }
        text
    }

    fn configure_with(&self, node: Node, listed: &[Node], options: &[&str]) {
        let own = id(node);
        let mut text = self.common_settings(node, &self.world.data(node));
        if self.settings.services {
            text += &format!(
                "sagas.participants = ['http://{}']\nsagas.ttl_seconds = 3\n",
                workload::participant::ADDRESS
            );
        }
        if self.settings.secure {
            text += "sagas.auth_token_file = 'worker.token'\n";
        }
        for &member in listed {
            let [peer, client] = [PEER_PORT, CLIENT_PORT].map(|it| self.world.address(member, it));
            text += &self.member_section(id(member), &peer, &client);
        }
        self.replace_file(&format!("n{own}.toml"), &text);
        let mut command = self.command(&format!("node --config n{own}.toml"));
        // The member's saga worker must use its own token.
        command.args(options).env_remove("QUORATE_AUTH_TOKEN");
        command.env(crate::LOG_BYTES, self.settings.log_bytes.to_string());
        self.world.set_command(node, command);
    }

    /// A command of `quorate` that reaches the cluster. The words of `line` are separated by spaces.
    fn command(&self, line: &str) -> Command {
        let is_member = line.starts_with("node ") || line.starts_with("member restore ");
        let mut command = programs::command(self.world.program("quorate"));
        if is_member && self.settings.application {
            command = self.world.own_program();
            command.arg(application::NAME);
        }
        let endpoints = self
            .world
            .nodes()
            .into_iter()
            .map(|it| self.world.address(it, CLIENT_PORT));
        command
            .args(line.split(' '))
            .current_dir(self.world.directory());
        command.env("QUORATE_ENDPOINTS", Vec::from_iter(endpoints).join(","));
        command.envs(
            self.settings
                .secure
                .then_some(("QUORATE_AUTH_TOKEN", security::OPERATOR_TOKEN)),
        );
        command
    }

    /// Runs a command once, on a node's host or on the operator's, and adds it to the transcript. Returns its output.
    fn attempt(&self, node: Option<Node>, line: &str) -> Result<String, String> {
        self.world.note(&format!("quorate {line}"));
        let result = self.world.operate(node, &mut self.command(line));
        result.inspect_err(|error| self.world.note(&error.trim().replace('\n', ": ")))
    }

    fn operate_until_done(&self, node: Option<Node>, line: &str) -> String {
        let what = format!("`quorate {line}` succeeds");
        self.world.wait_for(&what, || self.attempt(node, line))
    }

    /// Requires that a command is refused with `words`. It may fail for other reasons first.
    fn expect_refusal(&self, line: &str, words: &str) {
        let what = format!("`quorate {line}` is refused with {words:?}");
        self.world
            .wait_for(&what, || match self.attempt(None, line) {
                Err(output) if output.contains(words) => Ok(()),
                Err(output) => Err(output),
                Ok(output) => self.world.fail(
                    Check::Commands,
                    &format!("`{line}` is not refused: {output}"),
                ),
            });
    }

    /// Requires that a command has named a loss that the manual admits.
    fn expect_words(&self, output: &str, words: &str) {
        if !output.contains(words) {
            self.world.fail(
                Check::Commands,
                &format!("a command does not mention {words:?}: {output}"),
            );
        }
    }

    /// Requires that the workload has every kind of data that the members list in their status.
    fn check_kinds(&self) {
        let status = self.operate_until_done(None, "cluster status --json --timeout 1");
        let members = Vec::from_iter(status.lines().flat_map(serde_json::from_str::<Value>));
        let listed = members
            .iter()
            .flat_map(|it| list(it, "data"))
            .filter_map(|it| it["name"].as_str());
        let services = self.settings.kinds().into_iter().map(|data| match data {
            _ if data.is_ap() => "AP key spaces",
            Data::Registers => "registers",
            Data::Messages => "feed",
            Data::UserMachine => application::NAME,
            _ => "key-value store",
        });
        let written = BTreeSet::from_iter(services.chain(["transactions"]));
        assert_eq!(
            BTreeSet::from_iter(listed),
            written,
            "the workload lacks a kind of data"
        );
    }

    /// The last line of `cluster status --all --json`, if the status is green.
    fn summary(&self) -> Result<Value, String> {
        let mut command = self.command("cluster status --all --json --timeout 1");
        let result = self.world.run(None, &mut command);
        let (Ok(output) | Err(output)) = &result;
        let mut members: Vec<Value> = output.lines().flat_map(serde_json::from_str).collect();
        let summary = members.pop().ok_or(output)?;
        members.iter().for_each(|it| self.restore_if_advised(it));
        let is_complete =
            summary["answering"] == summary["members"] && !summary["leader"].is_null();
        match result {
            Err(error) if !(is_complete && self.lack_only_stores(&members)) => Err(error),
            _ => Ok(summary),
        }
    }

    /// Whether members have findings, and all of them report a store that the faults may have destroyed.
    fn lack_only_stores(&self, members: &[Value]) -> bool {
        let mut verdicts = Vec::new();
        for member in members {
            let is_hit = node_of(member).is_some_and(|it| self.workload.is_store_hit(it));
            let findings = list(member, "findings").filter(|it| it["level"] != "notice");
            verdicts.extend(
                findings.map(|it| is_hit && LOST_STORE.iter().any(|kind| it["kind"] == *kind)),
            );
        }
        !verdicts.is_empty() && !verdicts.contains(&false)
    }

    /// As the runbook says, the operator restores a member whose store is damaged or whose copy differs, if a fault explains that.
    fn restore_if_advised(&self, member: &Value) {
        let has_damage = list(member, "findings").any(|it| it["kind"] == "store_damaged");
        let differing = list(member, "data").flat_map(|it| list(it, "minority"));
        let ids = differing.chain(has_damage.then_some(&member["id"]));
        let nodes = ids.filter_map(|id| (id.as_u64()? as Node).checked_sub(1));
        for node in nodes.filter(|it| self.world.is_damaged(*it)) {
            self.world.begin_repair(node);
        }
    }
}

/// The node of a line of the status.
fn node_of(member: &Value) -> Option<Node> {
    (member["id"].as_u64()? as Node).checked_sub(1)
}

fn list<'a>(member: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    member[key].as_array().into_iter().flatten()
}

impl Deployment for Members {
    fn recovery_time(&self) -> Duration {
        Duration::from_secs(10)
    }

    fn own_faults(&self) -> Vec<Kind> {
        vec![Kind::TruncatedLog, Kind::KilledCommand, Kind::SlowLinks]
    }

    fn record_log(&self, node: Node) -> Option<PathBuf> {
        Some(self.world.data(node))
    }

    fn admit(&self, node: Node, hit: &Hit) {
        self.workload.admit(node, hit);
    }

    fn found(&self) {
        self.operate_until_done(None, "cluster init --timeout 3");
        for node in (1..self.settings.founders).filter(|_| self.settings.grown) {
            self.operate_until_done(None, &format!("member add {} --timeout 3", id(node)));
        }
        for data in self.settings.kinds() {
            let kind = match data {
                Data::CpSpace => "cp --quorum majority",
                Data::ApLastWriter => "ap --conflicts last-writer-wins",
                Data::ApMergeFields => "ap --conflicts merge-fields",
                Data::ApSiblings => "ap --conflicts siblings",
                _ => continue,
            };
            self.operate_until_done(
                None,
                &format!("kv space define {data:?}/ --kind {kind} --timeout 2"),
            );
        }
        if self.settings.services {
            self.check_kinds();
        }
    }

    fn clients(&self) -> usize {
        workload::CLIENTS
    }

    fn operate(&self, client: usize, rng: &mut Rng) {
        let has_session = client == 0 && self.world.has(Feature::SessionFile);
        match has_session && rng.u32(0..4) == 0 {
            true => self.put_in_session(rng),
            false => self.workload.operate(client, rng),
        }
    }

    fn procedures(&self) -> Vec<&'static str> {
        procedures::allowed(self)
    }

    fn procedures_without_minority(&self) -> Vec<&'static str> {
        procedures::allowed_without_minority(self)
    }

    fn required_procedures(&self) -> Vec<&'static str> {
        let load = self.world.has(Feature::BulkLoad).then_some(BULK_LOAD);
        load.into_iter()
            .chain(self.settings.secure.then_some(RENEW_CREDENTIALS))
            .chain(crate::guards::required(self.world))
            .collect()
    }

    fn prepare(&self, procedure: &str, rng: &mut Rng) -> bool {
        procedures::prepare(self, procedure, rng)
    }

    fn perform(&self, procedure: &str, rng: &mut Rng) {
        match procedure {
            BULK_LOAD => self.workload.load_stores(rng),
            RENEW_CREDENTIALS => self.renew_credentials(rng),
            overload::NAME => self.workload.overload(rng),
            _ => procedures::perform(self, procedure, rng),
        }
    }

    fn status(&self) -> Result<(), String> {
        if let Some(leader) = self.summary()?["leader"].as_u64() {
            self.world.set_leader(leader as Node - 1);
        }
        Ok(())
    }

    fn prepare_audit(&self) {
        self.workload.open_watches();
    }

    fn audit(&self, _rng: &mut Rng) {
        self.workload.check_watches();
    }

    fn probe(&self, stopped: Node) -> Result<(), String> {
        self.workload.add(Data::Keys, 0)?;
        // During an audit, the clients work and another member has a fault.
        let is_audited = self.world.state().is_audited;
        for node in self
            .world
            .nodes()
            .into_iter()
            .filter(|it| *it != stopped && !is_audited)
        {
            let mut kinds = self.settings.kinds().into_iter();
            kinds.try_for_each(|data| self.workload.verify(node, data, true))?;
        }
        Ok(())
    }

    fn serves(&self, _lost: &[Node]) -> Result<(), String> {
        self.workload.use_every_service()
    }

    fn judge_exit(&self, node: Node, exit: &Exit) -> Reaction {
        match exit.code {
            0 if self.operator().leaving.contains(&node) => Reaction::Leave,
            LOCAL_FAILURE | DISK_FAILURE if exit.had_disk_error => Reaction::Restart,
            1.. if exit.is_damaged => Reaction::Repair,
            // The manual asks for free space during a repair, which a volume that clients have filled lacks.
            LOCAL_FAILURE if NO_SPACE_FOR_REPAIR.iter().all(|it| exit.log.contains(it)) => {
                self.world.host(node).limit_disk(None);
                Reaction::Restart
            }
            _ => Reaction::Fail,
        }
    }

    fn repair(&self, node: Node) {
        self.erase(node);
        self.restore(node);
    }

    fn check(&self) {
        self.workload.check();
        let backup = self.operator().backup.take();
        if let Some(backup) = backup {
            self.check_backup(&backup);
        }
    }
}
