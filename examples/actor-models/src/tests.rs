//! Each model passes and makes progress, fails with its mistake, and is served by stateright's explorer.

use super::*;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

fn assert_passes_only_without_mistake<M>(model: fn(bool) -> M)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    assert_eq!(run(model(false), None), ExitCode::SUCCESS);
    let wrong = model(true).checker().spawn_bfs().join();
    let invariant = &wrong.model().properties()[0];
    assert_eq!(invariant.expectation, Always);
    wrong.assert_any_discovery(invariant.name);
}

#[test]
fn raft_elects_one_leader() {
    assert_passes_only_without_mistake(raft);
}

#[test]
fn paxos_decides_one_value() {
    assert_passes_only_without_mistake(paxos);
}

#[test]
fn a_transaction_is_atomic() {
    assert_passes_only_without_mistake(commit);
}

#[test]
fn a_broadcast_is_causal() {
    // The invariant would be vacuous if the bounds never let the answer overtake the question.
    let model = broadcast(false).property(Sometimes, "the answer waits", |_, state| {
        let n3 = state.actor_states[2].node().and_then(|node| node.machine());
        n3.is_some_and(|n3| n3.ledger().pending(NODES[1]) > 0)
    });
    model.checker().spawn_bfs().join().assert_properties();
    assert_passes_only_without_mistake(broadcast);
}

#[test]
fn the_explorer_serves_a_model() {
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let served = address.clone();
    let server = thread::spawn(move || run(raft(false), Some(&served)));
    let mut stream = loop {
        match TcpStream::connect(&address) {
            Ok(stream) => break stream,
            Err(error) => assert!(!server.is_finished(), "{error}"),
        }
        thread::sleep(Duration::from_millis(10));
    };
    stream
        .write_all(b"GET /.states/0 HTTP/1.0\r\n\r\n")
        .unwrap();
    let mut steps = String::new();
    stream.read_to_string(&mut steps).unwrap();
    assert!(steps.contains("Election"), "{steps}");
}
