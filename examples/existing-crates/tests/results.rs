//! The results that the manual states. Seeds decide everything in a run, so each test always makes the same runs.

use std::process::Command;

/// Runs the program, and asserts its exit status and a part of its output. Returns the output.
#[track_caller]
fn expect(arguments: &str, status: i32, part: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_existing-crates"))
        .args(arguments.split(' '))
        .current_dir(env!("CARGO_TARGET_TMPDIR"))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    assert!(text.contains(part), "{text}");
    text
}

#[test]
fn omnipaxos_is_safe_on_ordered_links() {
    expect("simulate omnipaxos --runs 50", 0, "an entry is decided");
    for kind in ["--scrambled", "--aimed"] {
        let arguments = format!("simulate omnipaxos {kind} --runs 50");
        expect(&arguments, 0, "an entry is decided");
    }
}

#[test]
fn restarted_node_of_omnipaxos_never_rejoins() {
    let arguments = "simulate omnipaxos-progress --seed 96 --runs 1";
    let text = expect(arguments, 1, "not yet: commands are decided again");
    // n3 still regards its ballot from before the crash as the leader's, while the others follow a lower one.
    let stuck =
        "n: 0, priority: 0, pid: 3 }, leader: Ballot { config_id: 1, n: 2, priority: 0, pid: 3 }";
    assert!(text.contains(stuck), "{text}");
}

#[test]
fn omnipaxos_loses_a_decided_entry_if_messages_are_reordered() {
    let arguments = "simulate omnipaxos-unordered --seed 46 --runs 1";
    let text = expect(arguments, 1, "a decided entry never changes or vanishes (");
    assert!(text.contains("decided: 1, log: []"), "{text}");
}

#[test]
fn raft_is_safe_and_decides_again() {
    let property = "commands are decided again after the last fault";
    expect("simulate raft --runs 50", 0, property);
    expect("simulate raft --scrambled --runs 50", 0, property);
    expect("simulate raft --aimed --runs 50", 0, property);
}

#[test]
fn raft_decides_no_command_twice_unless_messages_are_repeated() {
    let arguments = "simulate raft-no-duplicates --runs 50";
    expect(arguments, 0, "an entry is decided");
}

#[test]
fn raft_passes_a_complete_search_of_an_election() {
    expect("check raft --engine safety", 0, "passed");
}

#[test]
fn raft_fails_if_its_glue_sends_before_it_persists() {
    let arguments = "simulate raft-sends-early --runs 20";
    expect(arguments, 1, "a decided entry is stored by a majority (");
}

#[test]
fn raft_panics_with_priorities_and_pre_votes() {
    let arguments = "simulate raft-priorities --runs 20";
    expect(arguments, 1, "term should be set when sending");
}

#[test]
fn raft_lowers_a_next_index_to_its_match_index() {
    let arguments = "simulate raft-next-index --runs 20";
    expect(arguments, 1, "a next index is above its match index (");
}

#[test]
fn random_election_timeouts_are_reported() {
    let arguments = "simulate raft-random-timeouts --runs 20";
    expect(arguments, 1, "every run is deterministic (");
}
