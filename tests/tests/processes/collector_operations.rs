//! The [operations test](quorate_tests::operations) of a collector cluster.
//!
//! Some tests play fixed rounds. Another draws them, in one simulation for each seed:
//!
//! ```text
//! QUORATE_SEEDS=30 cargo test -p quorate-cli --test processes collector_operations::drawn -- --ignored --nocapture
//! ```

mod circumstances;
mod machines;
mod procedures;
mod traces;

use std::process::Command;
use std::time::Duration;

use quorate_tests::operations::{self, Deployment, Operator, Reading, Script};
use quorate_tests::{Host, binary, chance, simulated};
use serde_json::Value;

use circumstances::{Circumstance, Present};
use machines::{MACHINES, Machines, State};
use procedures::Procedure;
use traces::{Data, Traces};

const ROUNDS_PER_SEED: usize = 6;

/// The pause between the requests of the background load.
const LOAD_PAUSE: Duration = Duration::from_millis(400);

/// The subcommands of `quorate collector` that do not change a cluster.
const READ_ONLY: [&str; 4] = ["config", "status", "regions", "help"];

/// A cluster of three or four collectors, and what it has acknowledged.
struct Collectors {
    script: Script,
    traces: Traces,
    present: Option<Present>,
    /// The cluster's id, once a node has reported it.
    cluster: Option<String>,
    machines: Machines,
}

impl Collectors {
    /// Founds a cluster of all machines, with one command line.
    fn found(script: Script, copies: u8, is_ap: bool, load_pause: Duration) -> Self {
        let machines = Machines::new(copies, is_ap);
        let mut this = Collectors {
            script,
            traces: Traces::new(&machines, load_pause),
            present: None,
            cluster: None,
            machines,
        };
        (0..MACHINES).for_each(|node| this.start(node));
        this.wait_until_green();
        this
    }

    /// The status as a node reports it.
    fn status_at(&self, node: usize) -> Result<Value, String> {
        let status = self.machines[node].collector.json("/api/quorate/cluster");
        status.ok_or(format!("node{node} has no status"))
    }

    /// The id that the cluster has given to a running node.
    fn id(&mut self, node: usize) -> u64 {
        self.wait_for(|this| Ok(this.status_at(node)?["node"].as_u64().unwrap()))
    }

    /// Kills a node and deletes its directory, with the outbox and the export queue in it.
    fn lose_disk(&mut self, node: usize) {
        self.kill(node);
        self.traces.admit_loss_of_queues(node);
        self.machines.delete_data(&self.script, node);
    }
}

fn nodes_in(status: &Value) -> &[Value] {
    status["nodes"].as_array().unwrap()
}

impl Deployment for Collectors {
    type Data = Data;
    type Procedure = Procedure;
    type Circumstance = Circumstance;

    const DATA: &[Data] = &traces::ALL;
    const PROCEDURES: &[Procedure] = &procedures::ALL;
    const CIRCUMSTANCES: &[Circumstance] = &circumstances::ALL;
    const STATUS_COMMAND: &str = "quorate collector status";
    const FAILOVER: Duration = Duration::from_secs(5);

    fn script(&mut self) -> &mut Script {
        &mut self.script
    }

    fn host_for(&self, command: &Command) -> Host {
        self.machines.host_for(command)
    }

    fn write(&mut self, data: Data) {
        self.write_traces(data);
    }

    fn perform(&mut self, procedure: Procedure) {
        self.follow_manual(procedure);
    }

    fn begin(&mut self, circumstance: Circumstance) {
        self.begin_circumstance(circumstance);
    }

    fn end(&mut self) {
        self.end_circumstance();
        self.machines.pause_backend(&self.script, false);
    }

    fn supervise(&mut self) -> Result<(), String> {
        for node in self.machines.with_state(State::Up) {
            if self.machines[node].collector.runs() {
                continue;
            }
            let message = self.machines.last_words(node);
            let is_outdated = std::mem::take(&mut self.machines[node].is_old_copy);
            if is_outdated && message.contains("move the data directory away") {
                self.lose_disk(node);
            } else if !message.contains("cannot join the cluster") {
                return Err(format!("node{node} has exited: {message}"));
            }
            self.start(node);
        }
        Ok(())
    }

    fn status(&mut self) -> Result<(), String> {
        let members = self.machines.members();
        for &node in &members {
            if self.machines[node].state != State::Up {
                return Err(format!("node{node} does not run"));
            }
            let status = self.status_at(node)?;
            let cluster = status["cluster"].as_str().unwrap();
            let known = self.cluster.get_or_insert(cluster.to_owned());
            if known != cluster {
                let finding = format!("node{node} has founded {cluster} beside {known}");
                self.script.violation(operations::Check::Recovers, &finding);
            }
            let nodes = nodes_in(&status);
            let is_green = status["settled"] == true
                && status["warnings"] == Value::Array(Vec::new())
                && nodes.len() == members.len()
                && nodes.iter().all(|it| it["delayedBytes"] == 0);
            if !is_green {
                let fields = [
                    "notReady",
                    "slotsUnderReplicated",
                    "warnings",
                    "moves",
                    "nodes",
                ];
                let fields = fields.map(|key| format!("{key}: {}", status[key]));
                return Err(format!("node{node} reports {}", fields.join(", ")));
            }
        }
        for node in members {
            self.machines[node].may_be_outdated = false;
        }
        Ok(())
    }

    fn follow_advice(&mut self) {
        self.remove_abandoned_ids();
    }

    fn delivered(&mut self) -> Result<(), String> {
        let node = self.running()[0];
        self.traces.confirm(&self.machines, node)
    }

    fn running(&self) -> Vec<usize> {
        self.machines.with_state(State::Up)
    }

    fn read(&mut self, node: usize) -> Reading {
        match self.machines[node].may_be_outdated {
            true => Reading::Partial(format!("node{node} was not asked")),
            false => self.traces.read(&self.machines, node),
        }
    }

    fn kill(&mut self, node: usize) {
        self.machines.kill(&self.script, node);
        self.traces.collect();
    }

    fn start(&mut self, node: usize) {
        self.machines.start(&self.script, node);
    }
}

/// The rounds cover identity, founding, measured copies and slow disks. The mutants in `tests/operations/mutants` name this test.
#[simulated]
fn fixed_rounds_keep_every_promise() {
    let mut collectors = Collectors::found(Script::new(1), 2, false, 3 * LOAD_PAUSE);
    // The checks of these circumstances need no procedure.
    for circumstance in [
        Circumstance::AddressesAreExchanged,
        Circumstance::DiskIsSlow,
    ] {
        collectors.begin(circumstance);
        collectors.write(Data::Sealed);
        // The leader gets the time to act on the circumstance.
        std::thread::sleep(Collectors::FAILOVER);
        collectors.check_answers();
        collectors.end();
        collectors.wait_until_green();
    }
    for round in [
        (Procedure::ReplaceDisk, Circumstance::NamesResolveLate),
        (Procedure::RemoveNode, Circumstance::DiskIsShort),
    ] {
        operations::play(&mut collectors, round);
    }
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_rounds_with_changes_of_copies_keep_every_promise() {
    let mut collectors = Collectors::found(Script::new(1), 2, false, LOAD_PAUSE);
    for round in [
        (Procedure::ChangeCopies, Circumstance::AddressesAreExchanged),
        (Procedure::ReplaceDisk, Circumstance::NamesResolveLate),
        (Procedure::ChangeCopies, Circumstance::DiskIsSlow),
        (Procedure::RemoveNode, Circumstance::DiskIsShort),
    ] {
        operations::play(&mut collectors, round);
    }
}

/// This round runs in real time, to check the simulator's assumptions against the kernel.
#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_round_in_real_time_keeps_every_promise() {
    let mut collectors = Collectors::found(Script::new(1), 2, false, LOAD_PAUSE);
    let round = (Procedure::ReplaceDisk, Circumstance::AddressesAreExchanged);
    operations::play(&mut collectors, round);
}

#[simulated]
#[ignore = "takes minutes"]
fn drawn_rounds_keep_every_promise() {
    let seed = chance::seed();
    let (copies, is_ap) = [(2, false), (2, true), (3, false)][(seed % 3) as usize];
    let mut collectors =
        Collectors::found(Script::with_late_faults(seed), copies, is_ap, LOAD_PAUSE);
    for _ in 0..ROUNDS_PER_SEED {
        let round = operations::draw(&mut collectors);
        operations::play(&mut collectors, round);
    }
}

#[simulated]
fn every_subcommand_that_changes_a_cluster_has_a_procedure() {
    let mut help = Command::new(binary::quorate());
    let help = help.args(["collector", "--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let (_, rest) = help.split_once("Commands:\n").unwrap();
    let lines = rest.lines().take_while(|line| !line.is_empty());
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut changing = Vec::from_iter(names.filter(|it| !it.is_empty() && !READ_ONLY.contains(it)));
    let mut covered = Vec::from_iter(procedures::ALL.iter().filter_map(|it| it.subcommand()));
    for names in [&mut changing, &mut covered] {
        names.sort_unstable();
        names.dedup();
    }
    assert_eq!(changing, covered);
}

#[test]
fn every_task_in_the_manual_has_a_procedure() {
    let manual = include_str!("../../../docs/collector/cluster.md");
    let (_, table) = manual.split_once("| task | what to do |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| !line.is_empty());
    let mut tasks = Vec::from_iter(rows.map(|row| row.split('|').nth(1).unwrap().trim()));
    let mut covered = Vec::from(procedures::ALL.map(Procedure::task));
    for names in [&mut tasks, &mut covered] {
        names.sort_unstable();
        names.dedup();
    }
    assert_eq!(tasks, covered);
}
