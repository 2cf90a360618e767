//! The deployment `etcd`: three members of `quorate-etcd`.
//!
//! Two clients get, put and swap a few keys. A third one watches them, and keeps changing to another member. A fourth one may
//! renew a lease.

mod bulk;
mod client;
mod guards;
mod leases;
mod rescue;
mod workload;

use crate::deployment::{Check, Deployment, Reaction};
use crate::features::Feature;
use crate::guards::{copies, overload, space};
use crate::world::{Exit, Node, World};
use client::{CLIENT_PORT, Client, METRICS_PORT, PEER_PORT, address, url};
use fastrand::Rng;
use leases::Lessee;
use parking_lot::Mutex;
use quorate_etcd_core::pb;
use quorate_tests::programs;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use workload::Record;

const MEMBERS: usize = 3;

/// The numbers of the clients that watch and renew a lease, and that in the history of the operator's own requests.
const WATCHER: usize = 2;
const LESSEE: usize = 3;
const OPERATOR: usize = 4;

const RESTART: &str = "rolling restart";
const MOVE_LEADER: &str = "move the leader";
const COMPACT: &str = "compact and defragment";
const REPLACE_MEMBER: &str = "replace a member";
const REPLACE_DISK: &str = "replace a disk";
const REPLACE_LOST: &str = "replace a lost member";
const REMOVE_NEEDED: &str = "remove a member that is needed";
const BULK_LOAD: &str = "bulk load";
const RESCUE: &str = "save and restore";

struct Etcd {
    world: &'static World,
    client: Client,
    lessee: Option<Lessee>,
    http: ureq::Agent,
    /// The length to which a member cuts its log. One that is further behind needs an image.
    log_bytes: u64,
    record: Mutex<Record>,
    /// The members whose removal has been requested.
    leaving: Mutex<BTreeSet<Node>>,
}

pub(crate) fn create(world: &'static World, rng: &mut Rng) -> Box<dyn Deployment> {
    let http = ureq::Agent::config_builder()
        .max_idle_connections(0)
        .proxy(None);
    let http = http.http_status_as_error(false);
    let log_bytes = match world.has(Feature::BulkLoad) {
        true => bulk::LOG_BYTES,
        false => 1 << rng.u32(12..17),
    };
    let etcd = Etcd {
        world,
        client: Client::new(),
        lessee: world.has(Feature::Leases).then(Lessee::new),
        http: http
            .timeout_global(Some(Duration::from_secs(3)))
            .build()
            .into(),
        log_bytes: world.setting("log_bytes", log_bytes),
        record: Mutex::new(Record::new()),
        leaving: Mutex::default(),
    };
    let nodes = [(); MEMBERS].map(|()| etcd.add_machine());
    nodes.into_iter().for_each(|it| etcd.configure(it, "new"));
    Box::new(etcd)
}

impl Etcd {
    fn add_machine(&self) -> Node {
        let number = self.world.state().machines.len() + 1;
        self.world.add_node(&format!("m{number}"))
    }

    fn command(&self) -> Command {
        let mut command = programs::command(self.world.program("quorate-etcd"));
        // With more threads, one of them may spin and keep its turn for ever.
        command.env("QUORATE_STORE_THREADS", "1");
        command.env(crate::LOG_BYTES, self.log_bytes.to_string());
        command
    }

    fn member_command(
        &self,
        node: Node,
        data: &Path,
        [client, metrics]: [SocketAddr; 2],
        peers: &BTreeMap<Node, SocketAddr>,
        cluster_state: &str,
    ) -> Command {
        let member = |(node, peer): (&Node, _)| format!("{}=http://{peer}", self.world.name(*node));
        let members = Vec::from_iter(peers.iter().map(member));
        let mut command = self.command();
        command.args(["--name", &self.world.name(node)]);
        command.arg("--data-dir").arg(data);
        command.args(["--listen-client-urls", &format!("http://{client}")]);
        command.args(["--listen-peer-urls", &format!("http://{}", peers[&node])]);
        command.args(["--listen-metrics-urls", &format!("http://{metrics}")]);
        command.args(["--initial-cluster", &members.join(",")]);
        command.args(["--initial-cluster-state", cluster_state]);
        command
    }

    fn configure(&self, node: Node, cluster_state: &str) {
        let nodes = self.world.nodes().into_iter();
        let peers = nodes.map(|it| (it, address(it, PEER_PORT))).collect();
        let own = [CLIENT_PORT, METRICS_PORT].map(|port| address(node, port));
        let command = self.member_command(node, &self.world.data(node), own, &peers, cluster_state);
        self.world.set_command(node, command);
    }

    fn any_node(&self, rng: &mut Rng) -> Node {
        rng.choice(self.world.nodes())
            .expect("a cluster has members")
    }

    fn other_than(&self, node: Node, rng: &mut Rng) -> Node {
        let others = Vec::from_iter(self.world.nodes().into_iter().filter(|it| *it != node));
        rng.choice(others).expect("a cluster has several members")
    }

    /// The status of a member that is ready and has a vote.
    fn readiness(&self, node: Node) -> Result<pb::StatusResponse, String> {
        let explain = |why: String| format!("{}: {why}", self.world.name(node));
        let response = self.http.get(url(node, METRICS_PORT) + "/readyz").call();
        let mut response = response.map_err(|error| explain(error.to_string()))?;
        if response.status() != 200 {
            return Err(explain(format!(
                "/readyz answers {:?}",
                response.body_mut().read_to_string()
            )));
        }
        let status = self.client.call(node, "Maintenance/Status", pb::Empty {});
        let status: pb::StatusResponse = status.map_err(|error| explain(error.into()))?;
        if status
            .header
            .is_some_and(|it| it.member_id == status.leader)
        {
            self.world.set_leader(node);
        }
        match status.is_learner || !status.errors.is_empty() {
            true => Err(explain(format!("{status:?}"))),
            false => Ok(status),
        }
    }

    fn wait_until_ready(&self, node: Node) {
        self.world
            .wait_for("a member is ready", || self.readiness(node));
    }

    /// The id of the member that has the peer URL of `node`, according to `asked`.
    fn id(&self, asked: Node, node: Node) -> Result<Option<u64>, String> {
        let request = pb::MemberListRequest { linearizable: true };
        let list: pb::MembersResponse = self.client.call(asked, "Cluster/MemberList", request)?;
        let is_node = |member: &&pb::Member| member.peer_urls == [url(node, PEER_PORT)];
        Ok(list.members.iter().find(is_node).map(|member| member.id))
    }

    fn remove_member(&self, node: Node, rng: &mut Rng) {
        self.world
            .note(&format!("the operator removes {}", self.world.name(node)));
        self.leaving.lock().insert(node);
        self.world.wait_for("the member is removed", || {
            let asked = self.other_than(node, rng);
            if let Some(id) = self.id(asked, node)? {
                let _: pb::MembersResponse =
                    self.client
                        .call(asked, "Cluster/MemberRemove", pb::MemberId { id })?;
            }
            Ok(())
        });
    }

    /// Announces a member, and prepares its first start.
    fn add_member(&self, node: Node, rng: &mut Rng) {
        self.world
            .note(&format!("the operator adds {}", self.world.name(node)));
        self.world.wait_for("the member is announced", || {
            let asked = self.other_than(node, rng);
            if self.id(asked, node)?.is_none() {
                let request = pb::MemberAddRequest {
                    peer_urls: vec![url(node, PEER_PORT)],
                    is_learner: false,
                };
                let _: pb::MemberAddResponse =
                    self.client.call(asked, "Cluster/MemberAdd", request)?;
            }
            Ok(())
        });
        self.configure(node, "existing");
    }

    /// Gives a stopped member a new directory and a new id.
    fn replace_disk(&self, node: Node, rng: &mut Rng) {
        self.world.erase_data(node);
        self.remove_member(node, rng);
        self.leaving.lock().remove(&node);
        self.add_member(node, rng);
    }

    fn replace_member(&self, rng: &mut Rng) {
        let (old, new) = (self.any_node(rng), self.add_machine());
        self.add_member(new, rng);
        self.world.start(new);
        self.wait_until_ready(new);
        self.remove_member(old, rng);
        self.world.retire(old);
    }

    /// As with etcd, the lost member must leave before another one can join.
    fn replace_lost(&self, rng: &mut Rng) {
        for old in self.world.lost() {
            self.remove_member(old, rng);
            self.world.forget(old);
            let new = self.add_machine();
            self.add_member(new, rng);
            self.world.start(new);
        }
    }

    /// Asks for a removal that would leave no running majority, once the loss has been noticed. The cluster must refuse it.
    fn remove_needed(&self, rng: &mut Rng) {
        if self.world.lost().is_empty() {
            return;
        }
        std::thread::sleep(self.notice_time());
        let (node, asked) = (self.any_node(rng), self.any_node(rng));
        let id = self
            .world
            .wait_for("the members are listed", || self.id(asked, node));
        let request = pb::MemberId {
            id: id.unwrap_or_default(),
        };
        let result =
            self.client
                .call::<_, pb::MembersResponse>(asked, "Cluster/MemberRemove", request);
        if result.is_ok() {
            let finding = format!(
                "{} was removed, although the majority needs it",
                self.world.name(node)
            );
            self.world.fail(Check::Commands, &finding);
        }
    }

    fn move_leader(&self, rng: &mut Rng) {
        let target = self.any_node(rng);
        self.world.wait_for("the leadership is moved", || {
            self.status()?;
            let id = self.readiness(target)?.header.map_or(0, |it| it.member_id);
            let leader = self.world.state().leader.ok_or("no member leads")?;
            let _: pb::Done =
                self.client
                    .call(leader, "Maintenance/MoveLeader", pb::MemberId { id })?;
            Ok(())
        });
    }

    fn compact_at(&self, node: Node, revision: i64, physical: bool) -> Result<(), String> {
        let request = pb::CompactionRequest { revision, physical };
        let result = self.client.call::<_, pb::Done>(node, "KV/Compact", request);
        match result.map_err(String::from) {
            Err(error) if !error.contains("has been compacted") => Err(error),
            _ => Ok(()),
        }
    }

    /// Compacts the revisions that the watcher has received.
    fn compact(&self, rng: &mut Rng) {
        let revision = {
            let mut record = self.record.lock();
            record.compacted = record.compacted.max(record.watched - 1);
            record.watched - 1
        };
        self.world.wait_for("the history is compacted", || {
            let is_physical = rng.bool();
            self.compact_at(self.any_node(rng), revision, is_physical)
        });
        for node in self.world.nodes() {
            let defragment = || {
                Ok(self
                    .client
                    .call(node, "Maintenance/Defragment", pb::Empty {})?)
            };
            let _: pb::Done = self.world.wait_for("a member is defragmented", defragment);
        }
    }
}

impl Deployment for Etcd {
    fn recovery_time(&self) -> Duration {
        Duration::from_secs(15)
    }

    fn record_log(&self, node: Node) -> Option<PathBuf> {
        Some(self.world.data(node).join("log"))
    }

    fn clients(&self) -> usize {
        WATCHER + 1 + usize::from(self.lessee.is_some())
    }

    fn operate(&self, client: usize, rng: &mut Rng) {
        let node = self.any_node(rng);
        let (name, result) = match (client, &self.lessee) {
            (LESSEE, Some(lessee)) => ("lease", self.keep_lease(lessee, rng)),
            (WATCHER, _) => (
                "watch",
                self.resume_watch(node, Duration::from_millis(rng.u64(200..2000))),
            ),
            _ => self.use_key(client, node, rng),
        };
        let outcome = if result.is_ok() { "answered" } else { "failed" };
        self.world.count("operations", &format!("{name} {outcome}"));
    }

    fn procedures(&self) -> Vec<&'static str> {
        vec![RESTART, MOVE_LEADER, COMPACT, REPLACE_MEMBER, REPLACE_DISK]
    }

    fn procedures_without_minority(&self) -> Vec<&'static str> {
        vec![RESTART, MOVE_LEADER, COMPACT, REPLACE_LOST, REMOVE_NEEDED]
    }

    fn required_procedures(&self) -> Vec<&'static str> {
        let load = self.world.has(Feature::BulkLoad).then_some(BULK_LOAD);
        let rescue = self.world.has(Feature::LostMajority).then_some(RESCUE);
        let guards = crate::guards::required(self.world);
        load.into_iter().chain(rescue).chain(guards).collect()
    }

    fn prepare(&self, procedure: &str, rng: &mut Rng) -> bool {
        if procedure == space::NAME {
            self.prepare_volumes(rng);
        }
        procedure == space::NAME
    }

    fn perform(&self, procedure: &str, rng: &mut Rng) {
        match procedure {
            RESTART => {
                for node in self.world.nodes() {
                    self.world.stop(node, Signal::TERM);
                    self.world.start(node);
                    self.wait_until_ready(node);
                }
            }
            MOVE_LEADER => self.move_leader(rng),
            COMPACT => self.compact(rng),
            REPLACE_MEMBER => self.replace_member(rng),
            REPLACE_DISK => {
                let node = self.world.choose_casualty(self.any_node(rng));
                self.world.stop(node, Signal::KILL);
                self.replace_disk(node, rng);
                self.world.start(node);
            }
            REPLACE_LOST => self.replace_lost(rng),
            REMOVE_NEEDED => self.remove_needed(rng),
            BULK_LOAD => self.load(rng),
            RESCUE => self.rescue(rng),
            space::NAME => self.fill_volumes(rng),
            overload::NAME => overload::perform(self.world, self, rng),
            copies::NAME => copies::perform(self.world, self, rng),
            _ => unreachable!("{procedure} is not a procedure of etcd"),
        }
    }

    fn status(&self) -> Result<(), String> {
        let mut nodes = self.world.nodes().into_iter();
        nodes.try_for_each(|node| self.readiness(node).map(drop))
    }

    /// Lets the fault outlast the lease.
    fn audit(&self, _rng: &mut Rng) {
        if self.lessee.is_some() {
            std::thread::sleep(leases::TIME_TO_LIVE);
        }
    }

    fn probe(&self, stopped: Node) -> Result<(), String> {
        self.put(OPERATOR, self.other_than(stopped, &mut Rng::new()), 0)
    }

    fn judge_exit(&self, node: Node, exit: &Exit) -> Reaction {
        let last = exit.log.lines().last().unwrap_or_default();
        match exit.code {
            _ if self.leaving.lock().contains(&node) && last.contains("removed") => Reaction::Leave,
            0 => Reaction::Fail,
            // As with etcd, a new member exits if it cannot ask the others for its id.
            _ if exit.had_disk_error || last.contains("cannot join the cluster") => {
                Reaction::Restart
            }
            _ if exit.is_damaged => Reaction::Repair,
            _ => Reaction::Fail,
        }
    }

    fn repair(&self, node: Node) {
        self.replace_disk(node, &mut Rng::new());
    }

    fn check(&self) {
        self.world
            .nodes()
            .into_iter()
            .for_each(|node| self.check_member(OPERATOR, node));
        self.check_history();
    }
}
