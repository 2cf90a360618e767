//! The built-in protocols as stateright actor models: `check --engine actors` and `explore --stateright`.

use crate::explore::Explorer;
use serde_json::Value;
use std::process::{Command, Output};

const SAME_STATES: &str = "both models reach the same machine and disk states";

fn quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-checker"));
    command.args(arguments).output().expect("the binary runs")
}

/// The results of a check of the actor model, which must pass.
fn runs(protocol: &str, configuration: &str, options: &[&str]) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    let json = folder.path().join("runs.json");
    let selection = [
        "check",
        protocol,
        "--engine",
        "actors",
        "--configuration",
        configuration,
    ];
    let output = quorate(&[&selection, options, &["--json", json.to_str().unwrap()]].concat());
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}");
    serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap()
}

fn verdict<'a>(run: &'a Value, property: &str) -> &'a Value {
    let mut findings = run["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["property"] == property);
    &finding.unwrap_or_else(|| panic!("{} lacks {property}", run["part"]))["verdict"]
}

fn count(run: &Value, name: &str) -> u64 {
    let mut counts = run["counts"].as_array().unwrap().iter();
    let count = counts.find(|count| count["name"] == name);
    count.and_then(|count| count["value"].as_u64()).unwrap_or(0)
}

fn assert_same_states(protocol: &str, configuration: &str, property: &str) {
    let runs = runs(protocol, configuration, &["--network", "unordered"]);
    assert_eq!(verdict(&runs[0], property), "holds");
    assert_eq!(verdict(&runs[0], SAME_STATES), "holds");
    assert!(count(&runs[0], "unique") > 100, "{protocol}");
    assert!(count(&runs[0], "steps: sync") > 0, "{protocol}");
}

#[test]
fn both_models_reach_the_same_states() {
    assert_same_states("paxos", "one of which proposes", "agreement");
}

#[test]
#[ignore = "repeats a test on further protocols"]
fn both_models_reach_the_same_states_at_length() {
    assert_same_states("raft", "two nodes", "election safety");
    let agreement = "AC1: participants that decide decide the same";
    assert_same_states("commit", "all vote yes", agreement);
    let causality = "a message is delivered after its causes";
    assert_same_states("broadcast", "repair and a crash", causality);
}

#[test]
fn raft_is_linearizable_on_each_network() {
    let runs = runs("raft", "three nodes, a duplicate", &[]);
    let networks = ["unordered", "duplicating", "ordered"];
    assert_eq!(runs.len(), networks.len());
    for (run, network) in runs.iter().zip(networks) {
        assert!(
            run["part"]
                .as_str()
                .unwrap()
                .ends_with(&format!("(actors, {network})"))
        );
        assert_eq!(verdict(run, "clients see a linearizable history"), "holds");
        assert_eq!(verdict(run, "every client has all its answers"), "found");
    }
    // An ordered network has fewer behaviours.
    assert!(count(&runs[2], "unique") < count(&runs[0], "unique"));
}

#[test]
fn the_actor_model_refutes_a_known_bad_design() {
    let runs = runs("known-bad-designs", "an expiring lock without a token", &[]);
    let mut findings = runs[0]["findings"].as_array().unwrap().iter();
    assert!(findings.any(|finding| finding["verdict"] == "refuted"));
}

#[test]
fn configurations_with_lost_disks_are_left_out_with_a_note() {
    let output = quorate(&[
        "check",
        "broadcast",
        "--engine",
        "actors",
        "--configuration",
        "a lost disk",
    ]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(
        text.contains("(the actor model cannot lose or damage a disk):\n  safety: `a lost disk`, "),
        "{text}"
    );
}

#[test]
fn liveness_holds_and_fails_without_each_assumption() {
    let runs = runs("broadcast", "a receiver that crashes", &[]);
    let property = "every member delivers every message";
    assert_live_under_a_fault(&runs[0]);
    assert_eq!(verdict(&runs[0], property), "holds");
    let without_timers = format!("{property}, without repair timers that fire");
    assert_eq!(verdict(&runs[0], &without_timers), "refuted");
}

/// The engine takes a liveness configuration in the scope `quick` if Quorate's model has fewer states than this.
const QUICK_STATES_MAX: u64 = 25_000;

#[test]
fn raft_paxos_and_commit_are_live_under_a_fault() {
    for (protocol, configuration) in [
        ("raft", "a hand-over that fails"),
        ("paxos", "no premature timeout, and a lost message"),
        ("commit", "a transaction and a lost message"),
    ] {
        assert_live_under_a_fault(&runs(protocol, configuration, &[])[0]);
    }
}

fn assert_live_under_a_fault(run: &Value) {
    assert_eq!(run["engine"], "liveness");
    assert_eq!(run["findings"][0]["verdict"], "holds", "{}", run["part"]);
    assert!(count(run, "steps: loss") > 0, "{}", run["part"]);
    // Quorate's model has up to a fifth more states than the actor model.
    assert!(
        count(run, "states") < QUICK_STATES_MAX / 2,
        "{}",
        run["part"]
    );
}

#[test]
fn a_bound_that_removes_every_delivery_leaves_the_actor_model_undecided() {
    let selection = [
        "check",
        "paxos",
        "--engine",
        "actors",
        "--configuration",
        "one of which proposes",
    ];
    let output = quorate(&[&selection[..], &["--bound", "in-flight=0"]].concat());
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("`messages in flight: 0`"), "{text}");
}

#[test]
fn a_network_needs_the_actor_model() {
    for command in ["check", "explore"] {
        let output = quorate(&[command, "raft", "--network", "ordered"]);
        assert_eq!(output.status.code(), Some(2));
    }
}

/// The last of these steps in stateright's explorer. Each is the first one whose text contains the given part.
fn follow(explorer: &Explorer, steps: &[&str]) -> Value {
    let (mut path, mut last) = (String::from("/.states/0"), Value::Null);
    for wanted in steps {
        let next: Vec<Value> = serde_json::from_str(&explorer.ask("GET", &path, "").1).unwrap();
        let is_wanted = |step: &&Value| step["action"].as_str().unwrap().contains(wanted);
        last = next.iter().find(is_wanted).expect(wanted).clone();
        path += &format!("/{}", last["actionIndex"]);
    }
    last
}

#[test]
fn stateright_s_diagram_has_the_outputs_of_a_step_in_their_order() {
    let explorer = Explorer::start(&["zab", "--stateright", "--configuration", "TRUNC and DIFF"]);
    let steps = [
        "n1 timer",
        "n1 disk",
        "n2: NewEpoch",
        "n2 disk",
        "n1: AckEpoch",
        "n2: NewLeader",
        "n1 disk",
        "n2 disk",
        "n1: Ack(",
    ];
    let last = follow(&explorer, &steps);
    let height = |index: &str| -> u32 {
        let label = format!(">Applied {{ index: {index}");
        let (before, _) = last["svg"].as_str().unwrap().split_once(&label).unwrap();
        let (_, y) = before.rsplit_once(" y='").unwrap();
        y.split('\'').next().unwrap().parse().unwrap()
    };
    assert!(height("i1") < height("i2"));
    assert!(
        last["outcome"].as_str().unwrap().contains("TRUNC and DIFF"),
        "{last}"
    );
}

#[test]
fn stateright_s_explorer_shows_readable_states_and_its_diagram() {
    let explorer = Explorer::start(&["raft", "--stateright", "--configuration", "playground"]);
    assert!(
        explorer
            .ask("GET", "/", "")
            .1
            .contains("<title>Stateright Explorer")
    );
    let last = follow(
        &explorer,
        &[
            "n1 timer fires: Election",
            "n1 disk has synced",
            "n1 → n2: RequestVote",
        ],
    );
    let (outcome, diagram) = (
        last["outcome"].as_str().unwrap(),
        last["svg"].as_str().unwrap(),
    );
    assert!(
        outcome.contains("n1: candidate") && outcome.lines().count() < 20,
        "{outcome}"
    );
    assert!(
        diagram.contains("svg-actor-timeline") && diagram.contains("RequestVote"),
        "{diagram}"
    );
}

/// Runs the page that `explore --stateright` opens to completion. It must find all examples, among them `completed`.
fn assert_page_completes(protocol: &str, completed: &str) {
    let explorer = Explorer::start(&[protocol, "--stateright"]);
    let (started, _) = explorer.ask("POST", "/.runtocompletion", "");
    assert!(started.contains(" 200 "), "{protocol}: {started}");
    let status = loop {
        let status: Value = serde_json::from_str(&explorer.ask("GET", "/.status", "").1).unwrap();
        let states = status["unique_state_count"].as_u64().unwrap();
        assert!(states < 20_000, "{protocol} is too large");
        if status["done"] == true {
            break status;
        }
        std::thread::sleep(std::time::Duration::from_millis(250));
    };
    let properties = status["properties"].as_array().unwrap();
    assert!(properties.iter().any(|one| one[1] == completed), "{status}");
    for property in properties {
        assert_eq!(
            property[2].is_string(),
            property[0] == "Sometimes",
            "{property}"
        );
    }
}

#[test]
fn stateright_s_page_completes_a_request_of_raft() {
    assert_page_completes("raft", "every client has all its answers");
}

#[test]
#[ignore = "repeats a test on further protocols"]
fn stateright_s_page_completes_a_request_matrix() {
    assert_page_completes("paxos", "every client has all its answers");
    assert_page_completes("commit", "a transaction commits");
    assert_page_completes("broadcast", "every application receives every message");
}
