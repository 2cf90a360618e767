//! The bounds in both explorers: their names, and those that an option replaces.

use super::{after, ask, body, search, serve};
use crate::toys::{N1, Of, Register, Toy};
use quorate_model::actors::{ActorNetwork, explore_in_stateright};
use quorate_model::{Counterexample, Explorable, Property, ReplayMismatch, SafetyCheck, Tuning};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;

const REQUESTS: [&str; 3] = [
    "client 1 asks n1: 1",
    "client 1 asks n1: 2",
    "client 1 asks n1: 3",
];

fn registers() -> Toy<Register<false>> {
    Toy::new(3).script(vec![(N1, 1), (N1, 2), (N1, 3)])
}

fn tuning(name: &str, limit: u64) -> Tuning {
    let mut tuning = Tuning::default();
    assert!(tuning.set_bound(name, limit));
    tuning
}

#[test]
fn steps_beyond_a_bound_name_it() {
    let address = serve(|| vec![Explorable::new(registers())]);
    let place = after(address, "/state", "toy", &REQUESTS[..2]);
    let choices = &place["now"]["choices"];
    assert!(choices[0]["bound"].is_null() && place["bound"].is_null());
    assert_eq!(choices[1]["step"], REQUESTS[2]);
    assert_eq!(
        choices[1]["bound"],
        "the bound “unsynced batches a node: 2”"
    );
    let crash = &place["now"]["nodes"][0]["faults"][0];
    assert_eq!(crash["bound"], "the bound “crashes: 0”");
    let crashed = after(address, "/state", "toy", &["n1 crashes", "n1 recovers"]);
    assert_eq!(crashed["bound"], crash["bound"]);
}

#[test]
fn search_has_the_bounds_of_a_tuning() {
    let address = serve(|| {
        let toy = || Explorable::new(Toy::<Register<false>>::new(3).script(vec![(N1, 1)]));
        vec![toy(), toy().tuned(&tuning("crashes", 1))]
    });
    let states = |title| body(&search(address, title))["states"].as_u64().unwrap();
    assert!(states("toy") < states("toy (2)"));
    let place = after(address, "/state", "toy (2)", &["n1 crashes"]);
    assert_eq!(
        (&place["bounds"][1]["limit"], &place["beyond"]),
        (&1.into(), &false.into())
    );
}

#[test]
fn replay_has_the_bounds_of_a_tuning() {
    fn properties() -> Vec<Of<Register<false>>> {
        vec![Property::always("no crash", |state, _| {
            state.spent().crashes == 0
        })]
    }
    let steps = REQUESTS.join("\n");
    let file = format!("configuration: toy\nviolates: no crash\n{steps}\nn2 crashes");
    let file: Counterexample = file.parse().unwrap();
    let toy = || SafetyCheck::new(registers().properties(properties));
    assert!(matches!(
        toy().replay(&file),
        Err(ReplayMismatch::Bounds { number: 3, .. })
    ));
    let mut tuned = toy();
    tuned.tuning = tuning("unsynced batches a node", 3);
    assert!(!tuned.replay(&file).unwrap().passed());
}

#[test]
fn stateright_page_names_the_bounds_that_force_and_hide_steps() {
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        let toy = Explorable::new(registers()).tuned(&tuning("messages in flight", 1));
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| tell.send(address).unwrap();
        explore_in_stateright(&toy, ActorNetwork::Unordered, anywhere, ready).unwrap();
    });
    let address = address.recv().unwrap();
    let next = body(&ask(address, "GET", "/.states/0/0?from=editor", ""));
    let outcome = |action: &str| {
        let mut steps = next.as_array().unwrap().iter();
        let step = steps.find(|step| step["action"] == action).expect(action);
        step["outcome"].as_str().unwrap()
    };
    let forced = "must lose a message, because of the bound “messages in flight: 1”. The option --bound in-flight=2";
    assert!(outcome("n1 disk has synced").contains(forced), "{next}");
    for hidden in [
        "Left out by the bound “crashes: 0”: crashes\n",
        "Left out by the bound “unsynced batches a node: 2”: client 1 asks n1: 3\n",
    ] {
        assert!(outcome(REQUESTS[1]).contains(hidden), "{next}");
    }
}
