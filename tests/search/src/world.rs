//! The nodes of one run and their processes, as the operator and the faults see them.
//!
//! A node's process runs whenever the operator wants it to and no fault keeps it down. [`World::supervise`] brings that about.

mod commands;
mod settings;
mod steps;
mod supervision;
mod verdict;

use crate::deployment::{Check, Deployment};
use crate::features::Feature;
use crate::guards::space::Volume;
use crate::options::Options;
use crate::real_time::Site;
use fastrand::Rng;
use parking_lot::{RwLock, RwLockWriteGuard};
use quorate_lockstep::Host;
use quorate_tests::programs;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

/// The interval at which exits are noticed.
const SUPERVISION: Duration = Duration::from_millis(50);

/// The interval between the attempts of [`World::wait_for`].
const POLL: Duration = Duration::from_millis(500);

/// A node, by the order in which it was added, from 0.
pub(crate) type Node = usize;

/// How a node's process has ended by itself.
#[derive(Debug)]
pub(crate) struct Exit {
    /// The exit status.
    pub(crate) code: i32,
    /// The standard output and standard error of this process.
    pub(crate) log: String,
    /// Whether the disk was failing or full at some time while the process ran.
    pub(crate) had_disk_error: bool,
    /// Whether a fault has damaged a file since the data directory was created.
    pub(crate) is_damaged: bool,
}

/// The state of damage that a node repairs by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rot {
    /// The node has not started since.
    Unseen,
    /// The node has started since, so the damage is repaired once the status is green.
    Seen,
}

/// A host, with a directory and at most one process.
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) host: Host,
    /// How often the node has got new addresses.
    pub(crate) moves: u16,
    /// The number of processes that have been started.
    pub(crate) starts: u32,
    /// The longest jump of the wall clock so far, in either direction.
    pub(crate) longest_jump_ms: u64,
    command: Option<Command>,
    child: Option<Child>,
    /// The length of the log when the latest process started.
    log_offset: usize,
    /// Whether the operator wants the node to run.
    pub(crate) is_wanted: bool,
    is_retired: bool,
    is_in_repair: bool,
    /// Whether the process has been sent SIGTERM.
    is_terminated: bool,
    /// The number of faults that prevent a start.
    pub(crate) holds: u32,
    /// The number of faults that wait for a power failure. A start would restore the power before they have seen it.
    pub(crate) power_watchers: u32,
    /// No process starts before this time.
    not_before: Duration,
    /// The number of faults that impair the node at present.
    pub(crate) faults: u32,
    /// The latest time at which the node was impaired or did not run.
    impaired_at: Duration,
    /// The number of faults that make the disk fail or fill it.
    pub(crate) disk_faults: u32,
    pub(crate) had_disk_error: bool,
    /// The limit that a procedure has given the volume.
    pub(crate) volume: Option<Volume>,
    /// The number of faults that make standard error hang.
    pub(crate) stderr_stalls: u32,
    /// Whether the disk was short of space since the deployment has last reset this.
    pub(crate) was_full: bool,
    pub(crate) is_damaged: bool,
    pub(crate) rot: Option<Rot>,
    /// Whether the data was erased, or chosen for that, in this round.
    pub(crate) is_rebuilt: bool,
}

impl Machine {
    pub(crate) fn is_hurt(&self) -> bool {
        self.is_damaged || self.is_rebuilt || self.rot.is_some()
    }

    pub(crate) fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal to the process, if there is one. A process gets SIGTERM only once, because a second one ends it at once.
    pub(crate) fn signal(&mut self, signal: Signal) {
        let is_repeated = signal == Signal::TERM && self.is_terminated;
        if let (Some(child), false) = (&self.child, is_repeated) {
            self.is_terminated |= signal == Signal::TERM;
            kill_process(Pid::from_child(child), signal).expect("a child can be signalled");
        }
    }
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) machines: Vec<Machine>,
    pub(crate) leader: Option<Node>,
    /// The number of faults that have begun and not ended.
    pub(crate) active_faults: u32,
    /// The node at which the latest fault has aimed.
    pub(crate) latest_target: Option<Node>,
    /// Whether an audit keeps the faults from ending.
    pub(crate) is_audited: bool,
    /// The time at which the latest fault or repair ended.
    pub(crate) calm_since: Duration,
    /// The number of processes that have ended.
    pub(crate) exits: u64,
    /// The number and the random generator of each fault that waits for the steps of this round.
    pub(crate) step_faults: Vec<(u32, Rng)>,
    /// Draws the times at which the operator's commands are killed, while a fault does that.
    pub(crate) command_killer: Option<Rng>,
    /// The settings that the deployment has.
    settings: Vec<&'static str>,
    lost: Vec<Node>,
    /// The commands that run at present, each with the time of its start.
    commands: Vec<(Duration, String)>,
    /// See [`World::excuse`].
    pub(crate) excuse: Option<&'static str>,
}

/// Everything in one run, apart from the deployment's own records.
pub(crate) struct World {
    directory: PathBuf,
    pub(crate) options: Options,
    /// See [`crate::main`].
    prefix: &'static [&'static str],
    features: Vec<Feature>,
    site: Option<Site>,
    /// Held by a fault that must not overlap others of its sort.
    pub(crate) exclusive_fault: parking_lot::Mutex<()>,
    /// A client holds the read lock during each request.
    pub(crate) clients: RwLock<()>,
    begun: Instant,
    deployment: OnceLock<Box<dyn Deployment>>,
    state: Mutex<State>,
    counts: Mutex<BTreeMap<String, u64>>,
}

/// For deployments.
impl World {
    /// Whether this run uses a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Waits for the clients' present requests, and delays further ones until the result is dropped.
    pub(crate) fn pause_clients(&self) -> RwLockWriteGuard<'_, ()> {
        self.clients.write()
    }

    /// A directory for configurations and backups. Files that the deployment writes itself are never lost.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Adds a stopped node on a new host. Faults hit it from now on.
    pub(crate) fn add_node(&self, name: &str) -> Node {
        fs::create_dir(self.directory.join(name)).expect("each node has its own name");
        let mut state = self.state();
        self.site().inspect(|it| it.add(self, state.machines.len()));
        state.machines.push(Machine {
            name: name.to_owned(),
            host: Host::named(name),
            moves: 0,
            starts: 0,
            longest_jump_ms: 0,
            command: None,
            child: None,
            log_offset: 0,
            is_wanted: false,
            is_retired: false,
            is_in_repair: false,
            is_terminated: false,
            holds: 0,
            power_watchers: 0,
            not_before: Duration::ZERO,
            faults: 0,
            impaired_at: Duration::ZERO,
            disk_faults: 0,
            had_disk_error: false,
            volume: None,
            stderr_stalls: 0,
            was_full: false,
            is_damaged: false,
            rot: None,
            is_rebuilt: false,
        });
        state.machines.len() - 1
    }

    /// The node's data directory, which its program must create. Faults damage the files below it.
    pub(crate) fn data(&self, node: Node) -> PathBuf {
        self.directory.join(self.name(node)).join("data")
    }

    /// The node's address for a service that begins at `port`.
    pub(crate) fn address(&self, node: Node, port: u16) -> String {
        let moves = self.with(node, |machine| machine.moves);
        format!("10.0.0.{}:{}", node + 1, port + moves)
    }

    /// The name that was given to [`World::add_node`].
    pub(crate) fn name(&self, node: Node) -> String {
        self.state().machines[node].name.clone()
    }

    /// The node's host.
    pub(crate) fn host(&self, node: Node) -> Host {
        self.state().machines[node].host
    }

    /// Sets the command of the node's next starts. Its output goes to the node's log.
    pub(crate) fn set_command(&self, node: Node, command: Command) {
        let command = self
            .site()
            .map(|it| it.place(node, &command))
            .unwrap_or(command);
        self.state().machines[node].command = Some(command);
    }

    /// The nodes that have not been retired, whether they run or not.
    pub(crate) fn nodes(&self) -> Vec<Node> {
        let state = self.state();
        let nodes = 0..state.machines.len();
        nodes.filter(|n| !state.machines[*n].is_retired).collect()
    }

    /// The [nodes](World::nodes) apart from `one`.
    pub(crate) fn others(&self, one: Option<Node>) -> Vec<Node> {
        let nodes = self.nodes().into_iter();
        nodes.filter(|it| Some(*it) != one).collect()
    }

    pub(crate) fn any_node(&self, rng: &mut Rng) -> Node {
        rng.choice(self.nodes()).expect("a cluster has nodes")
    }

    /// Names the node that has last been seen to lead. Some faults aim at it.
    pub(crate) fn set_leader(&self, node: Node) {
        self.state().leader = Some(node);
    }

    /// Chooses the node whose data a procedure will destroy: the [casualty](World::casualty), or else `preferred`.
    pub(crate) fn choose_casualty(&self, preferred: Node) -> Node {
        let node = self.casualty().unwrap_or(preferred);
        self.state().machines[node].is_rebuilt = true;
        // The repair of a second damaged node may need this one. As the manual says, the operator waits for a green status.
        let has_rot = |other: &Node| *other != node && self.with(*other, |it| it.rot.is_some());
        if self.nodes().iter().any(has_rot) {
            self.wait_until_green();
        }
        node
    }

    /// Starts the node as soon as the faults allow it, and again after each of them. Does not wait.
    pub(crate) fn start(&self, node: Node) {
        self.note(&format!("the operator starts {}", self.name(node)));
        self.state().machines[node].is_wanted = true;
    }

    /// Sends the node SIGTERM or SIGKILL, and waits until its process has ended. The node stays stopped.
    pub(crate) fn stop(&self, node: Node, signal: Signal) {
        let name = self.name(node);
        let verb = if signal == Signal::KILL {
            "kills"
        } else {
            "stops"
        };
        self.note(&format!("the operator {verb} {name}"));
        self.with(node, |machine| {
            machine.is_wanted = false;
            machine.signal(signal);
        });
        self.poll(
            Check::Recovery,
            &format!("{name} exits"),
            SUPERVISION,
            || {
                let is_busy = self.with(node, |machine| machine.runs() || machine.is_in_repair);
                if is_busy {
                    Err("it runs".to_owned())
                } else {
                    Ok(())
                }
            },
        );
    }

    /// Kills the node for good, after it has left the cluster.
    pub(crate) fn retire(&self, node: Node) {
        self.stop(node, Signal::KILL);
        self.state().machines[node].is_retired = true;
    }

    /// Retires a node that a fault has killed for good, but that still belongs to the cluster.
    pub(crate) fn lose(&self, node: Node) {
        let mut state = self.state();
        state.lost.push(node);
        let machine = &mut state.machines[node];
        (machine.is_wanted, machine.is_retired) = (false, true);
        if let Some(mut child) = machine.child.take() {
            child.wait().expect("a child can be waited for");
        }
    }

    /// The members of the cluster that are down for good. They are not among the [nodes](World::nodes).
    pub(crate) fn lost(&self) -> Vec<Node> {
        self.state().lost.clone()
    }

    /// The number of nodes that were down or had a fault at some moment since `time`.
    pub(crate) fn impaired_since(&self, time: Duration) -> usize {
        let state = self.state();
        let is_impaired =
            |(node, it): &(Node, &Machine)| it.impaired_at >= time || state.lost.contains(node);
        state
            .machines
            .iter()
            .enumerate()
            .filter(is_impaired)
            .count()
    }

    /// Whether a node has run without a fault since `time`.
    pub(crate) fn is_spared_since(&self, node: Node, time: Duration) -> bool {
        self.with(node, |it| it.impaired_at < time && it.faults == 0)
    }

    /// Records that a lost node has been removed from the cluster.
    pub(crate) fn forget(&self, node: Node) {
        self.state().lost.retain(|lost| *lost != node);
    }

    /// Deletes the data directory of a stopped node, so that no power failure brings it back.
    pub(crate) fn erase_data(&self, node: Node) {
        self.note(&format!("the data of {} is erased", self.name(node)));
        let data = self.data(node);
        if data.exists() {
            fs::remove_dir_all(data).expect("a data directory can be removed");
        }
        self.with(node, |it| {
            (it.is_damaged, it.is_rebuilt, it.rot) = (false, true, None)
        });
    }

    /// Copies a directory whose node is stopped or paused.
    pub(crate) fn copy_directory(&self, from: &Path, to: &Path) {
        if self.site.is_none() {
            return Host::TEST.copy_files(from, to, false);
        }
        let result = self.run(None, programs::command("cp").arg("-a").args([from, to]));
        result.expect("the test's host has no faults");
    }

    /// Records that the node's data is damaged or outdated, so that it may refuse to start.
    pub(crate) fn mark_damaged(&self, node: Node) {
        self.state().machines[node].is_damaged = true;
    }

    /// Whether the node's data was marked as damaged since it was last erased.
    pub(crate) fn is_damaged(&self, node: Node) -> bool {
        self.state().machines[node].is_damaged
    }

    /// The node whose data is damaged or being rebuilt, if there is one. No other node may lose data meanwhile.
    pub(crate) fn casualty(&self) -> Option<Node> {
        let is_casualty = |node: &Node| self.with(*node, |it| it.is_hurt());
        self.nodes().into_iter().find(is_casualty)
    }

    /// Whether all other nodes are intact, and the operator is not at work on this one's directory.
    pub(crate) fn may_lose_data(&self, node: Node) -> bool {
        self.nodes().into_iter().all(|other| {
            self.with(other, |it| match other == node {
                true => !it.is_in_repair && !it.is_rebuilt,
                false => !it.is_hurt(),
            })
        })
    }

    /// Repeats `attempt` until it succeeds. Fails the run with the last error if an attempt fails that began when the wait
    /// had lasted for the recovery time without a fault.
    pub(crate) fn wait_for<T>(&self, what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
        self.poll(Check::Recovery, what, POLL, attempt)
    }

    /// Like [`World::wait_for`], for a step that may be refused. Returns the last error instead of failing the run.
    pub(crate) fn try_for<T>(
        &self,
        attempt: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        self.repeat(POLL, attempt)
    }

    /// Like [`World::wait_for`], for another check: for example, data that spreads in the background must arrive.
    pub(crate) fn eventually<T>(
        &self,
        check: Check,
        what: &str,
        attempt: impl FnMut() -> Result<T, String>,
    ) -> T {
        self.poll(check, what, POLL, attempt)
    }

    /// Like [`World::eventually`], for work that has slow timers of its own. Allows four times the recovery time.
    pub(crate) fn patiently(
        &self,
        check: Check,
        what: &str,
        mut attempt: impl FnMut() -> Result<(), String>,
    ) {
        if (0..3).all(|_| self.try_for(&mut attempt).is_err()) {
            self.eventually(check, what, attempt);
        }
    }

    /// Waits until [`Deployment::status`] is green or, while a minority is lost, until every service works.
    pub(crate) fn wait_until_green(&self) {
        self.wait_until_green_or(Check::Recovery);
    }

    /// Like [`World::wait_until_green`], for another check.
    pub(crate) fn wait_until_green_or(&self, check: Check) {
        let lost = self.lost();
        let what = match lost.is_empty() {
            true => "the status is green",
            false => "every service works without the lost nodes",
        };
        self.eventually(check, what, || {
            match lost.is_empty() {
                true => self.deployment().status()?,
                false => self.deployment().serves(&lost)?,
            }
            // A node that has been told to stop may still answer.
            let state = self.state();
            let is_down = |it: &&Machine| it.is_wanted && (!it.runs() || it.is_terminated);
            match state.machines.iter().find(is_down) {
                Some(machine) => Err(format!("{} does not run", machine.name)),
                None => Ok(()),
            }
        });
    }

    /// The output of all processes of a node.
    pub(crate) fn whole_log(&self, node: Node) -> String {
        self.with(node, |machine| self.log(machine, 0))
    }

    /// The virtual time since the run began. It is exact, so histories may use it.
    pub(crate) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Adds a line to the transcript.
    pub(crate) fn note(&self, text: &str) {
        // One write is cheaper than a write for each piece.
        let line = format!("{:8.3} s  {text}\n", self.now().as_secs_f64());
        eprint!("{line}");
    }

    /// Counts something for the summary of what the search has covered, such as `("operations", "put acknowledged")`.
    pub(crate) fn count(&self, group: &str, name: &str) {
        let mut counts = self.counts.lock().expect("a panic ends the run");
        *counts.entry(format!("{group}: {name}")).or_default() += 1;
    }
}

/// For the framework.
impl World {
    /// Creates the world of this process, with the features that the options name or else those that were `drawn`.
    pub(crate) fn create(
        options: Options,
        prefix: &'static [&'static str],
        drawn: Vec<Feature>,
    ) -> &'static World {
        let directory = std::env::temp_dir().join("search");
        fs::create_dir(&directory).expect("each run has its own temporary directory");
        Box::leak(Box::new(World {
            directory,
            features: options.features().map_or(drawn, <[Feature]>::to_vec),
            site: options.real_time.map(|_| Site::create()),
            options,
            prefix,
            exclusive_fault: parking_lot::Mutex::default(),
            clients: RwLock::default(),
            begun: Instant::now(),
            deployment: OnceLock::new(),
            state: Mutex::default(),
            counts: Mutex::default(),
        }))
    }

    pub(crate) fn deployment(&self) -> &dyn Deployment {
        &**self
            .deployment
            .get()
            .expect("the deployment has been created")
    }

    /// The network and the clocks, if the run is in real time.
    pub(crate) fn site(&self) -> Option<&Site> {
        self.site.as_ref()
    }

    /// The deployment's recovery time. In real time it is longer, because other programs may keep the machine busy.
    pub(crate) fn recovery_time(&self) -> Duration {
        self.deployment().recovery_time() * if self.site.is_some() { 6 } else { 1 }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the run")
    }

    pub(crate) fn with<T>(&self, node: Node, action: impl FnOnce(&mut Machine) -> T) -> T {
        action(&mut self.state().machines[node])
    }

    fn poll<T>(
        &self,
        check: Check,
        what: &str,
        interval: Duration,
        attempt: impl FnMut() -> Result<T, String>,
    ) -> T {
        self.repeat(interval, attempt).unwrap_or_else(|error| {
            let limit = self.recovery_time();
            self.fail(
                check,
                &format!("after {limit:?} without a fault, not yet: {what}\n{error}"),
            )
        })
    }

    fn repeat<T>(
        &self,
        interval: Duration,
        mut attempt: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let (begun, limit) = (self.now(), self.recovery_time());
        loop {
            let attempted = self.now();
            let error = match attempt() {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let state = self.state();
            let is_late =
                state.active_faults == 0 && attempted > begun.max(state.calm_since) + limit;
            drop(state);
            if is_late {
                return Err(error);
            }
            thread::sleep(interval);
        }
    }

    fn log_path(&self, machine: &Machine) -> PathBuf {
        self.directory.join(format!("{}.log", machine.name))
    }

    fn log(&self, machine: &Machine, offset: usize) -> String {
        let bytes = fs::read(self.log_path(machine)).unwrap_or_default();
        String::from_utf8_lossy(&bytes[offset..]).into_owned()
    }
}
