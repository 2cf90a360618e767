//! The deployment `groups`: three members that embed a set of stored groups, as a service with tenants does.
//!
//! Each group stores a list, to which the clients append. A seed draws the number of groups, the length of their logs, whether
//! the leaders are balanced, whether the faults of stores spare some groups, and whether reads use leases. Some seeds add a
//! group in memory that gets [slow queries](slow_queries).

mod guards;
mod history;
mod in_memory;
pub(crate) mod member;
mod protocol;
mod slow_queries;
mod state;
mod store;

use crate::deployment::{BURST_CALLERS, BURST_INTERVAL, Check, Deployment, Reaction};
use crate::faults::Kind;
use crate::features::Feature;
use crate::guards::copies::{self, Original};
use crate::guards::{overload, space};
use crate::world::{Exit, Node, World};
use fastrand::Rng;
use history::History;
use member::{MEMBERS, Settings};
use parking_lot::Mutex;
use protocol::{Call, FIRST, Failure, GroupStatus, IN_MEMORY, Reply, Request, Response};
use rustix::process::Signal;
use state::Append;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;
use store::Switches;

/// The argument with which this program runs as a member.
pub(crate) const MEMBER_PROGRAM: &str = "groups-member";

/// Two of the longest election timeouts, and a second. By then, a leader has stepped down or is replaced.
const STEP_DOWN_TIME: Duration = Duration::from_secs(5);

/// The time within which a healthy majority serves, whatever the store of the third member does.
const TAKE_OVER_TIME: Duration = member::STALL_TIMEOUT.saturating_add(Duration::from_secs(10));

/// The number of clients of the stored groups.
const STORE_CLIENTS: usize = 2;

const RESTART: &str = "rolling restart";
const RESTORE: &str = "restore a member";
const REPLACE_GROUP: &str = "replace a group";
const HAND_OVER: &str = "hand over";

struct Groups {
    world: &'static World,
    /// The number of groups in the set.
    tenants: usize,
    log_bytes: u64,
    balances_leaders: bool,
    /// See [`Switches::are_partial`].
    spares_stores: bool,
    lease_reads: bool,
    /// Whether the group [`IN_MEMORY`] gets slow queries.
    slow_queries: bool,
    /// The group that is overloaded, and at whose leader the faults aim.
    main_group: &'static str,
    /// The groups that exist, and that nobody has asked to remove.
    histories: Mutex<BTreeMap<String, History>>,
    /// The source of the numbers in the lists, and of the names of groups.
    next: AtomicU64,
}

pub(crate) fn create(world: &'static World, rng: &mut Rng) -> Box<dyn Deployment> {
    let mut groups = Groups {
        world,
        // With the first group and the catalog, six are enough for idle groups to rest.
        tenants: if rng.bool() { 1 } else { 6 },
        log_bytes: [1 << 10, 8 << 10, 1 << 20][rng.usize(0..3)],
        balances_leaders: rng.bool(),
        spares_stores: rng.bool(),
        lease_reads: world.setting("lease_reads", rng.bool()),
        slow_queries: world.setting("slow_queries", rng.u32(0..3) == 0),
        main_group: FIRST,
        histories: Mutex::new([(FIRST.to_owned(), History::default())].into()),
        next: AtomicU64::new(1),
    };
    let is_in_memory = match world.has(Feature::Overload) {
        true => rng.bool(),
        false => groups.slow_queries,
    };
    if world.setting("main_group_in_memory", is_in_memory) {
        groups.main_group = IN_MEMORY;
    }
    if groups.has_group_in_memory() {
        let mut histories = groups.histories.lock();
        histories.insert(IN_MEMORY.to_owned(), History::default());
    }
    world.note(&format!(
        "{} groups in the set, log_bytes {}, balanced leaders: {}, some stores spared: {}, lease_reads: {}, slow_queries: {}",
        groups.tenants, groups.log_bytes, groups.balances_leaders, groups.spares_stores, groups.lease_reads, groups.slow_queries
    ));
    let add = |number| world.add_node(&format!("n{number}"));
    for node in Vec::from_iter((1..=MEMBERS).map(add)) {
        world.set_command(node, groups.command(&groups.settings(node)));
    }
    Box::new(groups)
}

impl Groups {
    fn switches(&self, node: Node) -> Switches {
        self.switches_of(&self.world.name(node))
    }

    fn switches_of(&self, name: &str) -> Switches {
        let file = self.world.directory().join(name);
        Switches {
            stuck: file.with_extension("stuck"),
            failing: file.with_extension("failing"),
            are_partial: self.spares_stores,
        }
    }

    fn settings(&self, node: Node) -> Settings {
        Settings {
            node,
            data: self.world.data(node),
            peers: (0..MEMBERS).map(|it| self.peer_of(it)).collect(),
            client: protocol::address(node, protocol::CLIENT_PORT),
            switches: self.switches(node),
            max_wait: match self.world.has(Feature::Overload) {
                true => member::OVERLOAD_WAIT,
                false => member::STALL_TIMEOUT,
            },
            log_bytes: self.log_bytes,
            balances_leaders: self.balances_leaders,
            lease_reads: self.lease_reads,
            in_memory: self.has_group_in_memory(),
            restores: false,
        }
    }

    fn has_group_in_memory(&self) -> bool {
        self.main_group == IN_MEMORY || self.slow_queries || self.world.has(Feature::UnequalVolumes)
    }

    fn command(&self, settings: &Settings) -> Command {
        let argument = serde_json::to_string(settings).expect("the paths are UTF-8");
        let mut command = self.world.own_program();
        command.args([MEMBER_PROGRAM, &argument]);
        if settings.in_memory {
            // A replica in memory has no option for this.
            command.env(crate::LOG_BYTES, self.log_bytes.to_string());
        }
        command
    }

    fn all_names(&self) -> Vec<String> {
        self.histories.lock().keys().cloned().collect()
    }

    /// The names of the stored groups.
    fn names(&self) -> Vec<String> {
        let mut names = self.all_names();
        names.retain(|name| name != IN_MEMORY);
        names
    }

    fn explain(&self, node: Node, what: &str, reply: &Reply) -> String {
        format!("{} answers {what} with {reply:?}", self.world.name(node))
    }

    /// Repeats a request at any member until it succeeds.
    fn complete(&self, request: &Request, rng: &mut Rng) -> Response {
        self.world.wait_for(&format!("{request:?} succeeds"), || {
            let node = rng.choice(self.world.nodes()).expect("a majority is left");
            let reply = protocol::ask(node, request);
            reply.map_err(|failure| self.explain(node, "it", &Err(failure)))
        })
    }

    fn length(&self, group: &str) -> usize {
        self.histories.lock().get(group).map_or(0, History::length)
    }

    /// Adds an answer to a group's history, unless the group is being removed.
    fn record(
        &self,
        node: Node,
        group: &str,
        add: impl FnOnce(&mut History) -> Result<(), String>,
    ) {
        if let Some(Err(finding)) = self.histories.lock().get_mut(group).map(add) {
            let finding = format!("in {group} at {}, {finding}", self.world.name(node));
            self.world.fail(Check::History, &finding);
        }
    }

    fn new_command(&self, padding_bytes: usize) -> Append {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        Append {
            number,
            padding: ["x", "\0"][number as usize % 2].repeat(padding_bytes),
        }
    }

    fn append(&self, node: Node, group: &str, padding_bytes: usize) -> Result<(), String> {
        self.append_at_once(node, group, 1, padding_bytes)
    }

    /// Makes `count` appends at the same time, and fails if any does.
    fn append_at_once(
        &self,
        node: Node,
        group: &str,
        count: usize,
        padding_bytes: usize,
    ) -> Result<(), String> {
        let length = self.length(group);
        let commands = Vec::from_iter((0..count).map(|_| self.new_command(padding_bytes)));
        let request = Request::Group(group.to_owned(), Call::Apply(commands.clone()));
        let results = match protocol::ask(node, &request) {
            Ok(Response::Applied(results)) => results,
            Ok(other) => unreachable!("an append is answered with {other:?}"),
            Err(failure) => vec![Err(failure); count],
        };
        for (Append { number, .. }, result) in commands.into_iter().zip(&results) {
            match result {
                Ok(position) => {
                    self.record(node, group, |it| it.appended(length, number, *position))
                }
                Err(Failure::Refused(_) | Failure::NoSpace(_)) => {
                    self.record(node, group, |it| it.refused(number))
                }
                Err(Failure::Unknown(_)) => {}
            }
        }
        let failure = results.into_iter().find_map(Result::err);
        failure.map_or(Ok(()), |it| {
            Err(self.explain(node, &format!("an append to {group}"), &Err(it)))
        })
    }

    /// Sends one command of a session to two members. Both must give the first answer.
    fn append_twice(
        &self,
        nodes: [Node; 2],
        group: &str,
        padding_bytes: usize,
    ) -> Result<(), String> {
        let ask = |node, call| protocol::ask(node, &Request::Group(group.to_owned(), call));
        let session = match ask(nodes[0], Call::OpenSession) {
            Ok(Response::Session(session)) => session,
            other => return Err(self.explain(nodes[0], "a new session", &other)),
        };
        let (length, command) = (self.length(group), self.new_command(padding_bytes));
        let [first, second] =
            nodes.map(
                |node| match ask(node, Call::Write(session, command.clone())) {
                    Ok(Response::Answer(position)) => {
                        self.record(node, group, |it| {
                            it.appended(length, command.number, position)
                        });
                        Ok(())
                    }
                    other => Err(self.explain(node, "a write", &other)),
                },
            );
        first.or(second)
    }

    fn read(&self, node: Node, group: &str) -> Result<(), String> {
        let length = self.length(group);
        match protocol::ask(node, &Request::Group(group.to_owned(), Call::Read)) {
            Ok(Response::Numbers(numbers)) => {
                self.record(node, group, |it| it.read(length, &numbers));
                Ok(())
            }
            other => Err(self.explain(node, &format!("a read of {group}"), &other)),
        }
    }

    /// Makes one request to a stored group. Returns its name and its outcome.
    fn operate_on_store(&self, rng: &mut Rng) -> (&'static str, Result<(), String>) {
        // The last groups are rarely used, so that they rest.
        let names = self.names();
        let group = &names[rng.usize(0..names.len()).min(rng.usize(0..names.len()))];
        let (node, other) = (rng.usize(0..MEMBERS), rng.usize(0..MEMBERS));
        let padding_bytes = [0, 300, 3000][rng.usize(0..3)];
        match rng.u32(0..6) {
            _ if rng.u32(0..BURST_INTERVAL) == 0 => (
                "burst",
                self.append_at_once(node, group, BURST_CALLERS, padding_bytes),
            ),
            0..3 => ("append", self.append(node, group, padding_bytes)),
            3 => (
                "repeated write",
                self.append_twice([node, other], group, padding_bytes),
            ),
            _ => ("read", self.read(node, group)),
        }
    }

    /// The status of each group at a member.
    fn statuses(&self, node: Node) -> Result<BTreeMap<String, GroupStatus>, String> {
        let names = self.all_names();
        match protocol::ask(node, &Request::Status(names.clone())) {
            Ok(Response::Status(statuses)) => {
                let statuses = BTreeMap::from_iter(names.into_iter().zip(statuses));
                if statuses[self.main_group].leads {
                    self.world.set_leader(node);
                }
                Ok(statuses)
            }
            other => Err(self.explain(node, "the status", &other)),
        }
    }

    fn readiness(&self, node: Node) -> Result<(), String> {
        self.statuses(node)?
            .into_iter()
            .try_for_each(|(group, status)| {
                let explain =
                    |why| format!("{group} is not ready at {}: {why}", self.world.name(node));
                status.ready.map_err(explain)
            })
    }

    fn create_group(&self, rng: &mut Rng) {
        let name = format!("tenant-{}", self.next.fetch_add(1, Ordering::Relaxed));
        self.complete(&Request::Create(name.clone()), rng);
        self.histories.lock().insert(name, History::default());
    }

    fn restore(&self, node: Node) {
        self.world.erase_data(node);
        let settings = Settings {
            restores: true,
            ..self.settings(node)
        };
        let restore = || self.world.run(Some(node), &mut self.command(&settings));
        self.world.wait_for("the member is restored", restore);
    }

    /// Describes each group that has not reacted to the state of its stores. That may last until an election.
    fn unnoticed_failures(&self) -> Vec<String> {
        let statuses = (0..MEMBERS).map(|node| self.statuses(node));
        let Ok(statuses) = statuses.collect::<Result<Vec<_>, _>>() else {
            return Vec::new();
        };
        let examine = |group: String| {
            let (down, up): (Vec<_>, Vec<_>) =
                (0..MEMBERS).partition(|node| statuses[*node][&group].is_down);
            let ready = up.iter().find(|it| statuses[**it][&group].ready.is_ok())?;
            let leads = |node: &Node| statuses[*node][&group].leads;
            let problem = match down.len() {
                2 => "the stores of both other members are stuck or have failed",
                1 if !up.iter().any(leads) => "its leader's store is stuck or has failed",
                _ => return None,
            };
            let name = self.world.name(*ready);
            Some(format!("{group} is ready at {name}, although {problem}"))
        };
        self.names().into_iter().filter_map(examine).collect()
    }

    /// Fails the run unless one of the members appends to the group within [`TAKE_OVER_TIME`].
    fn require_service(&self, group: &str, healthy: &[Node]) {
        let begun = self.world.now();
        for &node in healthy.iter().cycle() {
            let is_late = self.world.now() > begun + TAKE_OVER_TIME;
            match self.append(node, group, 0) {
                Ok(()) => return,
                Err(error) if is_late => {
                    let finding = format!(
                        "{group} has a healthy majority, but has not served for {TAKE_OVER_TIME:?}\n{error}"
                    );
                    self.world.fail(Check::Recovery, &finding);
                }
                Err(_) => sleep(Duration::from_millis(500)),
            }
        }
    }
}

impl Deployment for Groups {
    fn recovery_time(&self) -> Duration {
        Duration::from_secs(15) + slow_queries::DELAY_MAX * u32::from(self.slow_queries)
    }

    fn tolerates(&self, kind: Kind) -> bool {
        // The stores do not use fjall.
        !matches!(kind, Kind::FailedJournalSync | Kind::KillInNewKeyspace)
    }

    fn record_log(&self, node: Node) -> Option<std::path::PathBuf> {
        Some(self.world.data(node))
    }

    fn found(&self) {
        (0..self.tenants).for_each(|seed| self.create_group(&mut Rng::with_seed(seed as u64)));
    }

    fn clients(&self) -> usize {
        STORE_CLIENTS + slow_queries::CLIENTS * usize::from(self.slow_queries)
    }

    fn operate(&self, client: usize, rng: &mut Rng) {
        let (name, result) = match client.checked_sub(STORE_CLIENTS) {
            None => self.operate_on_store(rng),
            Some(client) => self.operate_in_memory(client, rng),
        };
        let outcome = if result.is_ok() { "answered" } else { "failed" };
        self.world.count("operations", &format!("{name} {outcome}"));
    }

    fn procedures(&self) -> Vec<&'static str> {
        vec![RESTART, RESTORE, REPLACE_GROUP, HAND_OVER]
    }

    fn procedures_without_minority(&self) -> Vec<&'static str> {
        vec![RESTART, REPLACE_GROUP, HAND_OVER]
    }

    fn required_procedures(&self) -> Vec<&'static str> {
        crate::guards::required(self.world)
    }

    fn prepare(&self, procedure: &str, rng: &mut Rng) -> bool {
        match procedure {
            space::NAME => space::prepare(self.world, rng),
            copies::NAME => self.vacate_address(rng),
            _ => {}
        }
        procedure == space::NAME
    }

    fn perform(&self, procedure: &str, rng: &mut Rng) {
        match procedure {
            RESTART => {
                for node in self.world.nodes() {
                    self.world.stop(node, Signal::TERM);
                    self.world.start(node);
                    self.world
                        .wait_for("the member is ready", || self.readiness(node));
                }
            }
            RESTORE => {
                let node = self.world.choose_casualty(rng.usize(0..MEMBERS));
                self.world.stop(node, Signal::KILL);
                self.restore(node);
                self.world.start(node);
            }
            REPLACE_GROUP => {
                let tenants = Vec::from_iter(self.names().into_iter().filter(|it| it != FIRST));
                let name = rng.choice(tenants).expect("the set has a group");
                self.histories.lock().remove(&name);
                self.complete(&Request::Remove(name), rng);
                self.create_group(rng);
            }
            HAND_OVER => {
                for group in self.names() {
                    self.complete(&Request::Group(group, Call::HandOver), rng);
                }
            }
            space::NAME => space::perform(self.world, self, rng),
            overload::NAME => overload::perform(self.world, self, rng),
            copies::NAME => copies::perform(self.world, self, rng),
            _ => unreachable!("{procedure} is not a procedure of groups"),
        }
    }

    fn status(&self) -> Result<(), String> {
        (0..MEMBERS).try_for_each(|node| self.readiness(node))
    }

    /// Under other faults than those of stores, a healthy majority may be too slow or out of reach.
    fn audit(&self, _rng: &mut Rng) {
        let is_healthy = |node: &Node| {
            let Switches { stuck, failing, .. } = self.switches(*node);
            !stuck.exists() && !failing.exists()
        };
        let healthy = Vec::from_iter((0..MEMBERS).filter(is_healthy));
        if healthy.len() == MEMBERS {
            return;
        }
        // A request would wake a resting group, so `ready` is examined first.
        let before = self.unnoticed_failures();
        sleep(STEP_DOWN_TIME);
        let mut after = self.unnoticed_failures().into_iter();
        if let Some(finding) = after.find(|it| before.contains(it)) {
            let finding = format!("for {STEP_DOWN_TIME:?}, {finding}");
            self.world.fail(Check::GreenIsTrue, &finding);
        }
        if healthy.len() > MEMBERS / 2 {
            self.names()
                .iter()
                .for_each(|group| self.require_service(group, &healthy));
        }
        // No group waits for the store of another one, even at the same member.
        for node in (0..MEMBERS).filter(|node| !healthy.contains(node)) {
            let statuses = self.statuses(node).unwrap_or_default();
            for (group, _) in statuses.iter().filter(|(_, it)| it.is_spared) {
                self.require_service(group, &[node]);
                self.world
                    .count("operations", "append beside an impaired store");
            }
        }
    }

    fn probe(&self, stopped: Node) -> Result<(), String> {
        let node = (stopped + 1) % MEMBERS;
        self.names()
            .iter()
            .try_for_each(|group| self.append(node, group, 3000))
    }

    fn judge_exit(&self, _node: Node, exit: &Exit) -> Reaction {
        match exit.code {
            0 => Reaction::Fail,
            _ if exit.had_disk_error || exit.log.contains(Switches::FAILURE) => Reaction::Restart,
            _ if exit.is_damaged => Reaction::Repair,
            _ => Reaction::Fail,
        }
    }

    fn repair(&self, node: Node) {
        self.restore(node);
    }

    fn check(&self) {
        for node in self.world.nodes() {
            for group in &self.all_names() {
                self.world
                    .wait_for("a ready member serves", || self.read(node, group));
            }
        }
        let mut expected = self.names();
        expected.retain(|name| name != FIRST);
        let found = self.complete(&Request::Names, &mut Rng::new());
        if !matches!(&found, Response::Names(names) if *names == expected) {
            let finding = format!("the set should have the groups {expected:?}, but has {found:?}");
            self.world.fail(Check::Durability, &finding);
        }
    }
}
