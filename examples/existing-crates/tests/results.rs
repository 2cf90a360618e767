//! The results that the manual states. The program's seeds begin at 0, so each test always makes the same runs.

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
fn decided_logs_of_omnipaxos_diverge_within_sixty_steps() {
    let text = expect("simulate omnipaxos --runs 20", 1, "decided logs agree (");
    assert!(text.contains(" 1. ") && !text.contains(" 61. "), "{text}");
}

#[test]
fn omnipaxos_sends_to_strangers_if_ids_do_not_begin_at_one() {
    let arguments = "simulate omnipaxos-other-ids --runs 20";
    expect(arguments, 1, "which is no member");
}

#[test]
fn raft_passes_simulations() {
    expect("simulate raft --runs 200", 0, "an entry is decided");
}

#[test]
fn raft_passes_a_complete_search_of_an_election() {
    expect("check raft --engine safety", 0, "passed");
}

/// raft-rs itself notices that a follower has lost an entry that it has acknowledged.
#[test]
fn raft_fails_if_its_glue_sends_before_it_persists() {
    expect("simulate raft-sends-early --runs 20", 1, "is out of range");
}

#[test]
fn raft_panics_with_priorities_and_pre_votes() {
    let arguments = "simulate raft-priorities --runs 20";
    expect(arguments, 1, "term should be set when sending");
}

#[test]
fn raft_lowers_a_next_index_to_its_match_index() {
    let arguments = "simulate raft-progress --runs 20";
    expect(arguments, 1, "a next index is above its match index (");
}

#[test]
fn random_election_timeouts_are_reported() {
    let arguments = "simulate raft-random-timeouts --runs 20";
    expect(arguments, 1, "every run is deterministic (");
}
