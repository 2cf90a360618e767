//! Plans of the search for faults that are written out, and the tests that the search has every procedure.
//!
//! The faults of these plans have no drawn parameters. The mutants in `tests/operations/mutants` name the plans that find them.

use quorate_search::{COLLECTOR_COMMANDS, COLLECTOR_TASKS, MEMBER_COMMANDS};
use quorate_tests::programs;
use quorate_tests::{binary, simulated};
use std::collections::BTreeSet;
use std::process::ExitCode;

/// The arguments with which this program runs [`node`].
const PREFIX: [&str; 5] = [
    "operations::node",
    "--exact",
    "--ignored",
    "--nocapture",
    "--",
];

/// The subcommands that do not change a cluster.
const READ_ONLY: [&str; 6] = ["help", "status", "save", "local", "config", "regions"];

#[test]
#[ignore = "a process of other tests"]
fn node() {
    let words = std::env::args().skip_while(|word| word != "--");
    let arguments = Vec::from_iter(words.skip(1));
    if !arguments.is_empty() {
        assert_eq!(quorate_search::main(&arguments, &PREFIX), ExitCode::SUCCESS);
    }
}

/// Plays `rounds` in the calling test's simulation. `options` are those of `quorate-search`.
fn play(options: &str, rounds: &[&str]) {
    let (programs, plan) = (binary::quorate().parent().unwrap(), rounds.join(","));
    let rest = ["--programs", programs.to_str().unwrap(), "--plan", &plan];
    let arguments = Vec::from_iter(options.split(' ').chain(rest).map(str::to_owned));
    assert_eq!(quorate_search::main(&arguments, &PREFIX), ExitCode::SUCCESS);
}

fn play_members(consensus: &str, features: &str, rounds: &[&str]) {
    let settings = format!("consensus={consensus},founders=3,threads=1,transactions=true");
    play(
        &format!("members --features {features} --set {settings}"),
        rounds,
    );
}

fn play_collectors(nodes: usize, rounds: &[&str]) {
    let settings = format!("nodes={nodes},copies=2,ap=false");
    play(
        &format!("collectors --features forward,sampling --set {settings}"),
        rounds,
    );
}

/// The renewal leaves transactions without a majority for good, so a change of the members must not wait for them.
#[simulated]
fn renewal_of_all_disks() {
    play_members(
        "raft",
        "services",
        &["renew all disks:slow-links", "add and remove"],
    );
}

#[simulated]
fn new_credentials_and_a_restore_in_place() {
    play_members(
        "multi-paxos",
        "secure",
        &["renew the credentials", "restore a backup:minority-down"],
    );
}

#[simulated]
fn switch_of_the_protocol() {
    play_members(
        "raft",
        "services,application",
        &["switch the protocol:killed-command", "hand-over"],
    );
}

#[simulated]
fn repair_of_a_differing_copy() {
    play_members("raft", "services", &["differing copy"]);
}

#[simulated]
fn rehearsal_of_a_recovery() {
    play_members("raft", "secure", &["rehearse a recovery:cut"]);
}

/// Restored members take no part in transactions, so that group lacks a majority in the view of the replacement.
#[simulated]
fn restores_after_a_replacement() {
    play_members(
        "raft",
        "services,application",
        &["replace", "renew all disks", "move a member"],
    );
}

#[simulated]
fn members_work_while_standard_error_fails_or_stalls() {
    play(
        "members --no-features --set founders=3,threads=1",
        &["audit:failing-stderr", "audit:stalled-stderr"],
    );
}

#[simulated]
fn collectors_report_lasting_faults() {
    play_collectors(
        3,
        &[
            "audit:exchanged-addresses",
            "audit:very-slow-disk",
            "audit:small-store",
        ],
    );
}

#[simulated]
fn collector_loses_its_disk_while_names_do_not_resolve() {
    play_collectors(
        4,
        &[
            "replace a disk:late-names",
            "add or remove a node:stuck-backend",
        ],
    );
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_of_the_other_procedures_of_members() {
    play_members(
        "raft",
        "secure,application",
        &[
            "restore a snapshot",
            "rejoin",
            "lost majority",
            "new cluster:slow-links",
            "replace a lost member:minority-down",
        ],
    );
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_renewal_of_all_disks_with_zab() {
    play_members("zab", "services", &["renew all disks:slow-links"]);
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_of_the_other_procedures_of_collectors() {
    play_collectors(
        4,
        &[
            "change the copies:exchanged-addresses",
            "older copy",
            "none:new-addresses",
            "change the copies:very-slow-disk",
            "remove a stopped node:killed-command",
            "audit:clock-ahead",
            "audit:lasting-full-disk",
        ],
    );
}

#[simulated(or_real_time)]
fn every_subcommand_that_changes_a_cluster_has_a_procedure() {
    let mut changing = BTreeSet::new();
    for command in ["cluster", "member", "backup", "kv snapshot", "collector"] {
        let mut help = programs::command(binary::quorate());
        let help = help.args(command.split(' ')).arg("--help").output();
        let help = String::from_utf8(help.unwrap().stdout).unwrap();
        let (_, rest) = help.split_once("Commands:\n").unwrap();
        let lines = rest.lines().take_while(|line| !line.is_empty());
        let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let names = names.filter(|it| !it.is_empty() && !READ_ONLY.contains(it));
        changing.extend(names.map(|name| format!("{command} {name}")));
    }
    let covered = MEMBER_COMMANDS.iter().chain(&COLLECTOR_COMMANDS);
    assert_eq!(changing, covered.map(|(it, _)| it.to_string()).collect());
}

#[test]
fn every_task_of_collectors_in_the_manual_has_a_procedure() {
    let manual = include_str!("../../../docs/collector/cluster.md");
    let (_, table) = manual.split_once("| task | what to do |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| !line.is_empty());
    let tasks = Vec::from_iter(rows.map(|row| row.split('|').nth(1).unwrap().trim()));
    assert_eq!(tasks, COLLECTOR_TASKS.map(|(task, _)| task));
}
