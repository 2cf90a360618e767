//! `quorate-checker check` and `explore`, as a script sees them.

use std::fs;
use std::process::{Command, Output};

fn quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-checker"));
    command.args(arguments).output().expect("the binary runs")
}

#[test]
fn an_unknown_protocol_is_refused_with_the_known_ones() {
    for command in ["check", "explore"] {
        let output = quorate(&[command, "no-such-protocol"]);
        assert_eq!(output.status.code(), Some(2));
        let told = String::from_utf8(output.stderr).unwrap();
        assert!(told.contains("known: raft"), "{told}");
    }
}

#[test]
fn the_list_names_configurations_with_bounds() {
    let output = quorate(&["check", "--list"]);
    assert_eq!(output.status.code(), Some(0));
    let told = String::from_utf8(output.stdout).unwrap();
    assert!(told.starts_with("raft: "), "{told}");
    assert!(told.contains("within nodes: "), "{told}");
}

/// However far a second gets: the status, the table and the files agree.
#[test]
fn a_check_with_a_limit_reports_what_it_knows() {
    let folder = tempfile::tempdir().unwrap();
    let (json, junit) = (folder.path().join("r.json"), folder.path().join("r.xml"));
    let [json_name, junit_name] = [&json, &junit].map(|path| path.to_str().unwrap());
    let output = quorate(&[
        "check",
        "-v",
        "raft",
        "--engine",
        "safety",
        "--configuration",
        "elections",
        "--timeout",
        "1",
        "--json",
        json_name,
        "--junit",
        junit_name,
    ]);
    let reports: Vec<serde_json::Value> = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert!(reports.len() > 1);
    let decided = reports.iter().all(|report| report["stopped"].is_null());
    assert_eq!(output.status.code(), Some(if decided { 0 } else { 1 }));
    let told = String::from_utf8(output.stdout).unwrap();
    for report in &reports {
        assert!(
            told.contains(report["protocol"].as_str().unwrap()),
            "{told}"
        );
    }
    assert!(told.contains("election safety"), "{told}");
    let xml = fs::read_to_string(junit).unwrap();
    let xml = roxmltree::Document::parse(&xml).unwrap();
    let suites = xml
        .descendants()
        .filter(|node| node.has_tag_name("testsuite"));
    let ran = suites.filter(|suite| suite.attribute("skipped") == Some("0"));
    assert_eq!(ran.count(), reports.len());
}

/// Whether `line` begins a part of the verdict, other than the list of what was left out.
fn is_of_the_verdict(line: &&str) -> bool {
    !line.is_empty() && !line.starts_with(' ') && !line.starts_with("left out")
}

#[test]
fn a_protocol_is_a_line_unless_more_is_asked_for() {
    let check = ["check", "paxos", "--configuration", "one node"];
    let told = String::from_utf8(quorate(&check).stdout).unwrap();
    assert!(
        told.starts_with("left out of paxos (not selected by --configuration):"),
        "{told}"
    );
    let lines = Vec::from_iter(told.lines().filter(is_of_the_verdict));
    let (assumed, lines): (Vec<_>, Vec<_>) =
        (lines.into_iter()).partition(|line| line.starts_with("assumed for "));
    let no_duplicates = "assumed for safety: no message is duplicated (`duplications`)";
    assert!(assumed.contains(&no_duplicates), "{told}");
    assert_eq!(lines.len(), 3, "{told}");
    assert!(lines[0].starts_with("paxos  passed: "), "{told}");
    assert!(lines[1].starts_with("covered in paxos: 1 node; "), "{told}");
    assert!(lines[2].starts_with("passed: "), "{told}");
    for tables in ["-v", "--tables"] {
        let output = quorate(&[&check[..], &[tables]].concat());
        let told = String::from_utf8(output.stdout).unwrap();
        assert!(told.contains("agreement"), "{told}");
        assert!(
            !told.contains(": 0,"),
            "bounds of what does not happen: {told}"
        );
    }
}

#[test]
fn a_single_known_bad_design_has_one_verdict() {
    let design = "an expiring lock without a token";
    let output = quorate(&["check", "known-bad-designs", "--configuration", design]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text.matches("passed: ").count(), 1, "{text}");
    let last = text.lines().last().unwrap();
    assert!(last.contains("1 refuted as expected"), "{text}");
}

#[test]
fn each_of_several_protocols_is_reported_once() {
    let output = quorate(&["check", "--engine", "safety", "--configuration", "counter"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with("covered in "));
    let lines = lines.filter(|line| is_of_the_verdict(line) && !line.starts_with("assumed for "));
    let starts: Vec<&str> = lines.filter_map(|line| line.split(": ").next()).collect();
    assert_eq!(
        starts,
        [
            "claims             passed",
            "known-bad-designs  passed",
            "passed"
        ],
        "{text}"
    );
}
