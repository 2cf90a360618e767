//! The properties of a replicated log, on given sequences of outputs.

use super::engines::two_nodes;
use quorate_check::adapter::Log;
use quorate_machine::NodeId;
use quorate_model::{Expectation, Protocol, Request, State};

const STABLE: &str = "a decided entry never changes or vanishes";
const AGREE: &str = "decided logs agree";

fn log(decided: &[u8]) -> Log<u8> {
    Log::new(decided.iter().copied())
}

/// The properties that are false after clients have proposed 1, 2 and 3, and the nodes have output these logs.
fn false_after(outputs: &[(u32, Log<u8>)], expectation: Expectation) -> Vec<String> {
    let scenario = two_nodes(None).client(1..=3);
    let mut clients = scenario.clients();
    for command in 1..=3 {
        let (client, node) = (0, NodeId(1));
        let request = Request {
            client,
            node,
            command,
        };
        scenario.requested(&mut clients, &request);
    }
    for (node, log) in outputs {
        scenario.output(&mut clients, NodeId(*node), log);
    }
    let (state, mut properties) = (State::seen(Vec::new(), clients), scenario.properties());
    properties.retain(|one| one.expectation() == expectation && !one.is_true(&state, &scenario));
    let texts = properties
        .iter()
        .map(|one| match one.reason(&state, &scenario) {
            Some(reason) => format!("{}: {reason}", one.name()),
            None => one.name().to_owned(),
        });
    texts.collect()
}

fn violations(outputs: &[(u32, Log<u8>)]) -> Vec<String> {
    false_after(outputs, Expectation::Always)
}

#[test]
fn prefixes_of_one_log_violate_nothing() {
    let outputs = [
        (1, log(&[3]).leading(Some(1))),
        (2, log(&[3, 1, 2]).leading(Some(2))),
        (1, log(&[3, 1])),
    ];
    assert_eq!(violations(&outputs), [""; 0]);
    assert_eq!(false_after(&outputs, Expectation::Sometimes), [""; 0]);
}

#[test]
fn an_idle_cluster_reaches_no_required_state() {
    let missing = false_after(&[(1, log(&[]))], Expectation::Sometimes);
    assert_eq!(missing, ["an entry is decided", "a node leads"]);
}

#[test]
fn different_entries_of_two_nodes_are_named() {
    let found = violations(&[(1, log(&[1, 2, 3])), (2, log(&[1, 3]))]);
    let reason = "n1 has decided 2 as entry 2, and n2 has decided 3";
    assert_eq!(found, [format!("{AGREE}: {reason}")]);
}

#[test]
fn a_vanished_entry_is_reported_even_after_it_has_returned() {
    let found = violations(&[(1, log(&[1, 2])), (1, log(&[1])), (1, log(&[1, 2, 3]))]);
    let reason = "n1 had decided 2 as entry 2, and now has nothing";
    assert_eq!(found, [format!("{STABLE}: {reason}")]);
}

#[test]
fn a_log_that_may_shrink_must_still_grow_back_to_the_same_entries() {
    let after_restart = |relearned: &[u8]| {
        let logs = [&[1, 2][..], &[], &[1], relearned];
        violations(&logs.map(|decided| (1, log(decided).may_shrink())))
    };
    assert_eq!(after_restart(&[1, 2, 3]), [""; 0]);
    let reason = "n1 had decided 2 as entry 2, and now has 3";
    assert_eq!(after_restart(&[1, 3])[0], format!("{STABLE}: {reason}"));
}

#[test]
fn an_invented_entry_is_reported_in_any_log() {
    let invented =
        "only proposed entries are decided: n2 has decided 9, which no client has proposed";
    assert_eq!(violations(&[(2, log(&[2, 9]))]), [invented]);
    let found = violations(&[(1, log(&[1, 2])), (2, log(&[9]))]);
    assert_eq!(found[1], invented);
}

#[test]
fn a_second_leader_is_reported_after_the_first_has_stepped_down() {
    let leader = || log(&[]).leading(Some(4));
    let found = violations(&[(1, leader()), (1, log(&[1])), (2, leader())]);
    let expected = "a term has at most one leader: n1 and n2 have both led term 4";
    assert_eq!(found, [expected]);
}

#[test]
fn the_history_keeps_only_the_latest_of_growing_logs() {
    let scenario = two_nodes(None);
    let mut clients = scenario.clients();
    for length in 0..10 {
        scenario.output(&mut clients, NodeId(1), &Log::new(0..length));
    }
    assert!(clients.outputs().eq([&Log::new(0..9)]));
}
