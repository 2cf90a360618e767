//! The explorer shows the same lassos as the report of `check`.

use crate::explore::Explorer;
use serde_json::Value;
use std::fs;
use std::process::Command;

/// The runs in the report of a liveness check.
fn report(arguments: &[&str]) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("report.json");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-checker"));
    command.args(["check", "--engine", "liveness", "--json"]);
    let output = command.arg(&file).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

/// A step of the report, in the notation of links and files.
fn text(step: &Value) -> String {
    let node = step["node"].as_str().unwrap();
    let field = |name: &str| step["what"][name].as_str().unwrap();
    let message = || format!("{} → {node}: {}", field("from"), field("message"));
    match field("kind") {
        "request" => format!(
            "client {} asks {node}: {}",
            step["what"]["client"],
            field("label")
        ),
        "deliver" if step["what"]["stays"] == true => message() + " (a copy stays in flight)",
        "deliver" => message(),
        "lose" => format!("lost, {}", message()),
        "timeout" => format!("{node} timer fires: {}", field("timer")),
        "sync" => format!("{node} disk has synced"),
        "crash" => format!("{node} crashes"),
        "recover" => format!("{node} recovers"),
        kind => panic!("a lasso has a step of the kind {kind}"),
    }
}

/// Compares every lasso that `check` finds with these arguments, and returns the number of steps that are marked as without effect.
fn compare(arguments: &[&str]) -> usize {
    let explorer = Explorer::start(arguments);
    let titles = explorer.post("/state", "")["titles"].clone();
    let (mut lassos, mut ignored) = (0, 0);
    for run in report(arguments) {
        let name = run["part"].as_str().unwrap();
        let twin = format!("{name} (liveness)");
        let has_twin = titles.as_array().unwrap().contains(&twin.as_str().into());
        let title = if has_twin { twin.as_str() } else { name };
        for (number, finding) in run["findings"].as_array().unwrap().iter().enumerate() {
            let trace = &finding["evidence"]["trace"];
            let Some(reported) = trace["steps"].as_array() else {
                continue;
            };
            let context = format!("{title}: {}", finding["property"]);
            let steps = Value::from_iter(reported.iter().map(text));
            assert_eq!(explorer.search(title)["found"][number], steps, "{context}");

            let place = explorer.by("/state", title, steps.as_array().unwrap());
            assert_eq!(place["steps"], steps, "{context}");
            assert_eq!(
                place["cycle"]["after"], trace["cycle"]["after"],
                "{context}"
            );
            for (step, change) in reported.iter().zip(place["changes"].as_array().unwrap()) {
                if change == "no effect" {
                    assert_eq!(step["what"]["kind"], "deliver", "{context}");
                    assert!(step["now"].is_null(), "{context}: {step}");
                    ignored += 1;
                }
            }
            lassos += 1;
        }
    }
    assert!(lassos > 0, "{arguments:?} has no lasso");
    ignored
}

/// These are all configurations with a lasso and fewer than 5 000 states.
#[test]
fn small_lassos_of_the_four_protocols_equal_those_of_the_report() {
    let selected = [
        ("raft", "a node whose log is behind"),
        ("raft", "the only member is replaced"),
        ("raft", "votes are lost without limit"),
        ("paxos", "one proposer, and two lost messages"),
        ("paxos", "two proposers, no premature timeout"),
        ("commit", "a coordinator that never restarts, blocking"),
    ];
    let ignored = selected.map(|(protocol, name)| compare(&[protocol, "--configuration", name]));
    assert!(ignored.iter().sum::<usize>() + compare(&["broadcast"]) > 0);
}

#[test]
#[ignore = "searches a million states; run by .ci/release"]
fn matrix_of_all_lassos_of_the_four_protocols_equals_the_report() {
    for protocol in ["raft", "paxos", "commit", "broadcast"] {
        compare(&[protocol]);
    }
}
