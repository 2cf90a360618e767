//! The [operations test](quorate_tests::operations) of a cluster of members.
//!
//! Some tests play fixed rounds. Another plays every procedure in a drawn order, in one simulation for each seed:
//!
//! ```text
//! QUORATE_SEEDS=30 cargo test -p quorate-cli --test processes member_operations::drawn -- --ignored --nocapture
//! ```

mod application;
mod backups;
mod coverage;
mod data;
mod machines;
mod participant;
mod procedures;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use quorate_tests::operations::{self, Check, Deployment, Operator, Reading, Script};
use quorate_tests::{Host, binary, chance, simulated};
use serde_json::Value;
use tokio::runtime::Runtime;

use coverage::{Coverage, Outcome};
use data::{Data, LOST_STORE, Records};
use machines::{Machines, Program};
use participant::Participant;
use procedures::Procedure;

const PROTOCOLS: [&str; 3] = ["raft", "multi-paxos", "zab"];

/// The rate of a slow link, at which the AP key spaces need about two seconds to reach a member.
const SLOW_KBIT_PER_SECOND: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Circumstance {
    Calm,
    MemberIsDown,
    MemberIsPaused,
    LinksAreSlow,
    /// The procedure's command is killed and run again.
    Interrupted,
}

/// A cluster of three or four members, and what it has acknowledged. A node's index is its member id.
struct Members {
    script: Script,
    records: Records,
    /// The circumstance that has begun and not ended.
    circumstance: Circumstance,
    /// Whether the circumstance lasts even if the operator waits for long, because the procedure must succeed in spite of it.
    is_circumstance_held: bool,
    /// The member that the circumstance has stopped or paused.
    absent: Option<usize>,
    /// Whether the cluster was founded without that member, which must then be restored.
    is_left_out: bool,
    coverage: Coverage,
    participant: Participant,
    machines: Machines,
    runtime: Runtime,
}

impl Members {
    /// Founds a cluster of three members, and defines its key spaces.
    fn found(script: Script, consensus: &'static str, program: Program) -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let participant = Participant::start(&runtime);
        let mut this = Members {
            script,
            records: Records::default(),
            circumstance: Circumstance::Calm,
            is_circumstance_held: false,
            absent: None,
            is_left_out: false,
            coverage: Coverage::default(),
            machines: Machines::new(consensus, program, participant.url()),
            participant,
            runtime,
        };
        this.start_new_cluster();
        this.prepare_data();
        this
    }

    /// Starts all members that are not absent on empty directories, and waits until they have founded a cluster.
    fn start_new_cluster(&mut self) {
        let (program, consensus) = (self.machines.program, self.machines.consensus);
        self.script
            .note(&format!("a new cluster of {program:?} with {consensus}"));
        self.is_left_out = self.absent.is_some();
        let absent = self.absent.map(|id| format!("--found-without {id}"));
        for id in self.machines.members() {
            if Some(id) != self.absent {
                let options = absent.as_deref().unwrap_or_default();
                self.machines.start(&self.script, id, options);
            }
        }
        self.wait_until_it_works();
    }

    /// Plays a round, and records what it has covered.
    fn play(&mut self, procedure: Procedure, circumstance: Circumstance) {
        let consensus = self.machines.consensus;
        operations::play(self, (procedure, circumstance));
        self.coverage.end_round(procedure, consensus, circumstance);
    }

    /// Runs `quorate` once with the words of `line`.
    fn quorate(&mut self, line: &str) -> Result<String, String> {
        self.run(&mut self.machines.command(line))
    }

    /// Runs the command of a procedure until it succeeds, and returns its output.
    fn operate(&mut self, line: &str) -> String {
        if self.circumstance == Circumstance::Interrupted
            && let Some(output) = self.interrupt(&mut self.machines.command(line))
        {
            return output;
        }
        self.wait_for(|this| this.quorate(line))
    }

    /// Requires that a command is refused with `words`. It may fail for other reasons first.
    fn expect_refusal(&mut self, line: &str, words: &str) {
        self.wait_for(|this| match this.quorate(line) {
            Err(output) if output.contains(words) => Ok(()),
            Err(output) => Err(format!("`{line}` does not say {words:?}: {output}")),
            Ok(output) => this.untrue(&format!("`{line}` is not refused: {output}")),
        });
    }

    /// Requires that a command has admitted a loss.
    fn expect_admission(&mut self, output: &str, data: Data, words: &str) {
        if !output.contains(words) {
            self.untrue(&format!("the loss of {data:?} is not named in {output:?}"));
        }
        self.coverage.record(data, Outcome::Lost);
    }

    fn untrue(&self, finding: &str) -> ! {
        self.script.violation(Check::CommandsAreTrue, finding)
    }

    /// The last line of `cluster status --json`, whatever the exit status is.
    fn summary(&self) -> Result<Value, String> {
        let mut status = self.machines.command("cluster status --json --timeout 3");
        let output = status.output().unwrap();
        let lines = String::from_utf8_lossy(&output.stdout);
        let summary = serde_json::from_str::<Value>(lines.lines().last().unwrap_or_default());
        let summary = summary.map_err(|_| format!("there is no status: {output:?}"))?;
        assert_eq!(summary["works"], output.status.success(), "{output:?}");
        Ok(summary)
    }

    /// Whether the status says that the cluster works, with all members that are not absent.
    fn works(&self) -> Result<Value, String> {
        let summary = self.summary()?;
        // The verdict continues after these words if a member does not follow the leader yet.
        let verdict = summary["verdict"].as_str().unwrap();
        let is_known = |warning: &Value| self.records.expects(warning.as_str().unwrap());
        let works = summary["works"] == true
            && verdict.ends_with("members answer")
            && summary["warnings"].as_array().unwrap().iter().all(is_known)
            && summary["members"] == self.machines.members().len()
            && summary["answering"] == self.running().len();
        match works {
            true => Ok(summary),
            false => Err(summary.to_string()),
        }
    }

    fn wait_until_it_works(&mut self) {
        self.script
            .step(&format!("until {}; do :; done", Self::STATUS_COMMAND));
        self.wait_for(|this| this.works());
    }
}

impl Deployment for Members {
    type Data = Data;
    type Procedure = Procedure;
    type Circumstance = Circumstance;

    const DATA: &[Data] = &data::ALL;
    const PROCEDURES: &[Procedure] = &procedures::ALL;
    const CIRCUMSTANCES: &[Circumstance] = &[
        Circumstance::Calm,
        Circumstance::MemberIsDown,
        Circumstance::LinksAreSlow,
        Circumstance::Interrupted,
        Circumstance::MemberIsPaused,
    ];
    const STATUS_COMMAND: &str = "quorate cluster status";
    /// The longest election timeout is two seconds.
    const FAILOVER: Duration = Duration::from_secs(3);

    fn script(&mut self) -> &mut Script {
        &mut self.script
    }

    fn host_for(&self, command: &Command) -> Host {
        self.machines.host_for(command)
    }

    fn write(&mut self, data: Data) {
        self.write_data(data);
    }

    fn perform(&mut self, procedure: Procedure) {
        self.coverage.begin_round(self.records.kinds());
        self.follow_manual(procedure);
    }

    fn begin(&mut self, circumstance: Circumstance) {
        let victim = self.script.pick(&self.machines.members());
        self.circumstance = circumstance;
        match circumstance {
            Circumstance::Calm | Circumstance::Interrupted => return,
            Circumstance::LinksAreSlow => {
                let (links, rate) = (self.machines.links(), SLOW_KBIT_PER_SECOND);
                self.script
                    .note(&format!("the links' limit is {rate} kbit/s"));
                self.script.begin_fault(move || links.limit(Some(rate)));
                return;
            }
            Circumstance::MemberIsDown => self.kill(victim),
            Circumstance::MemberIsPaused => self.machines.pause(&self.script, victim, true),
        }
        self.absent = Some(victim);
    }

    fn end(&mut self) {
        if self.is_circumstance_held {
            return;
        }
        let ended = std::mem::replace(&mut self.circumstance, Circumstance::Calm);
        match (ended, self.absent.take()) {
            (Circumstance::MemberIsDown, Some(id)) => {
                if std::mem::take(&mut self.is_left_out) {
                    self.machines.configure(id);
                    self.operate(&format!("member restore --config n{id}.toml"));
                }
                self.start(id);
            }
            (Circumstance::MemberIsPaused, Some(id)) => {
                self.machines.pause(&self.script, id, false);
            }
            (Circumstance::LinksAreSlow, _) => {
                self.script.note("the links have no limit");
                self.script.cancel_fault();
                self.machines.links().limit(None);
            }
            _ => {}
        }
    }

    fn supervise(&mut self) -> Result<(), String> {
        for id in self.running() {
            if let Some(log) = self.machines.has_exited(id) {
                return Err(format!("member {id} has exited: {log}"));
            }
        }
        Ok(())
    }

    fn status(&mut self) -> Result<(), String> {
        if let Some(id) = self.absent {
            return Err(format!("member {id} is absent"));
        }
        let warnings = self.works()?["warnings"].to_string();
        self.records.status_is_green();
        self.records.named_as_lost = self.machines.members();
        let is_named = |id: &usize| warnings.contains(&format!("member {id} {LOST_STORE}"));
        self.records.named_as_lost.retain(is_named);
        Ok(())
    }

    /// The status asks for something only if copies differ, and [`Procedure::RepairCopy`] follows that advice.
    fn follow_advice(&mut self) {}

    fn delivered(&mut self) -> Result<(), String> {
        self.finish_sagas()?;
        self.has_spread(Data::Messages)?;
        self.has_spread(Data::Transactions)
    }

    fn running(&self) -> Vec<usize> {
        self.machines.running()
    }

    fn read(&mut self, id: usize) -> Reading {
        self.read_data(id)
    }

    fn kill(&mut self, id: usize) {
        self.machines.kill(&self.script, id);
        self.records.has_stopped(id);
    }

    fn start(&mut self, id: usize) {
        self.machines.start(&self.script, id, "");
    }
}

/// The mutants in `tests/operations/mutants` name the tests that call this, and are found in the first round.
fn play_fixed(consensus: &'static str, program: Program, rounds: &[(Procedure, Circumstance)]) {
    let mut members = Members::found(Script::new(1), consensus, program);
    for (procedure, circumstance) in rounds {
        members.play(*procedure, *circumstance);
    }
    eprintln!("{}", members.coverage);
}

/// Plays the first of `rounds`, and at a larger scale all. Other tests perform the later procedures too.
fn play_first(consensus: &'static str, rounds: &[(Procedure, Circumstance)]) {
    let count = if chance::scale() > 1 { rounds.len() } else { 1 };
    play_fixed(consensus, Program::Quorate, &rounds[..count]);
}

/// The renewal leaves transactions without a majority for good, so a leader that still runs them must not wait for them
/// when it adds a member.
#[simulated]
fn fixed_renewal_of_all_disks() {
    let rounds = [
        (Procedure::RenewDisks, Circumstance::LinksAreSlow),
        (Procedure::AddMember, Circumstance::Calm),
    ];
    play_fixed("raft", Program::Quorate, &rounds);
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_renewal_of_all_disks_with_zab() {
    play_fixed(
        "zab",
        Program::Quorate,
        &[(Procedure::RenewDisks, Circumstance::LinksAreSlow)],
    );
}

#[simulated]
fn fixed_restore_in_place_and_new_token() {
    let restore = (Procedure::RestoreInPlace, Circumstance::MemberIsDown);
    play_first(
        "multi-paxos",
        &[restore, (Procedure::ReplaceToken, Circumstance::Calm)],
    );
}

#[simulated]
fn fixed_switch_of_the_protocol() {
    play_fixed(
        "raft",
        Program::Application,
        &[(Procedure::SwitchProtocol, Circumstance::Interrupted)],
    );
}

#[simulated]
fn fixed_repair_and_replacement() {
    let replace = (Procedure::ReplaceMember, Circumstance::MemberIsDown);
    play_first(
        "raft",
        &[(Procedure::RepairCopy, Circumstance::Calm), replace],
    );
}

/// Restored members take no part in transactions, so that group lacks a majority in the view of the replacement.
#[simulated]
fn fixed_restores_after_a_replacement() {
    let procedures = [
        Procedure::ReplaceMember,
        Procedure::RenewDisks,
        Procedure::MoveMember,
    ];
    let rounds = procedures.map(|one| (one, Circumstance::Calm));
    play_fixed("raft", Program::Application, &rounds);
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_addition_after_a_calm_renewal() {
    let rounds = [
        (Procedure::RenewDisks, Circumstance::Calm),
        (Procedure::AddMember, Circumstance::Calm),
    ];
    play_fixed("raft", Program::Quorate, &rounds);
}

/// This round runs in real time, to check the simulator's assumptions against the kernel.
#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_round_in_real_time_keeps_every_promise() {
    let round = (Procedure::ReplaceMember, Circumstance::MemberIsDown);
    play_fixed("raft", Program::Quorate, &[round]);
}

/// A seed determines the program, the protocol and the circumstance, so that any 30 consecutive seeds cover all combinations.
#[simulated]
#[ignore = "takes minutes"]
fn drawn_rounds_keep_every_promise() {
    let seed = chance::seed();
    let consensus = PROTOCOLS[(seed % 3) as usize];
    let circumstance = Members::CIRCUMSTANCES[(seed % 5) as usize];
    let program = [Program::Quorate, Program::Application][(seed % 2) as usize];
    let mut members = Members::found(Script::with_late_faults(seed), consensus, program);
    // The switch comes last, so that all other procedures meet the seed's protocol.
    let mut left = Vec::from(procedures::ALL);
    left.retain(|it| *it != Procedure::SwitchProtocol);
    while !left.is_empty() {
        let procedure = members.script.pick(&left);
        left.retain(|it| *it != procedure);
        members.play(procedure, circumstance);
    }
    members.play(Procedure::SwitchProtocol, circumstance);
    eprintln!("{}", members.coverage);
}

#[simulated]
fn every_subcommand_that_changes_a_cluster_has_a_procedure() {
    let mut changing = BTreeSet::new();
    for command in ["cluster", "member", "backup", "kv snapshot"] {
        let mut help = Command::new(binary::quorate());
        let help = help.args(command.split(' ')).arg("--help").output();
        let help = String::from_utf8(help.unwrap().stdout).unwrap();
        let (_, rest) = help.split_once("Commands:\n").unwrap();
        let lines = rest.lines().take_while(|line| !line.is_empty());
        let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let names = names.filter(|it| !["", "help", "status", "save", "local"].contains(it));
        changing.extend(names.map(|name| format!("{command} {name}")));
    }
    let covered = procedures::ALL.iter().filter_map(|it| it.subcommand());
    assert_eq!(changing, covered.map(str::to_owned).collect());
}
