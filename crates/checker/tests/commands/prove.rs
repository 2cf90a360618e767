//! `quorate-checker prove`, as a script sees it.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

fn prove(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-checker"));
    command.arg("prove").args(arguments);
    command
}

/// Proves Paxos with both report files in `folder`.
fn with_reports(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = prove(&["paxos", "--json", "r.json", "--junit", "r.xml"]);
    command.args(arguments).current_dir(folder);
    command
}

/// The JSON verdict, and the numbers of JUnit's cases and errors.
fn reports(folder: &Path) -> (bool, usize, usize) {
    let json = fs::read_to_string(folder.join("r.json")).unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let xml = fs::read_to_string(folder.join("r.xml")).unwrap();
    let xml = roxmltree::Document::parse(&xml).unwrap();
    let count = |tag| {
        xml.descendants()
            .filter(|one| one.has_tag_name(tag))
            .count()
    };
    (json[0]["passed"] == true, count("testcase"), count("error"))
}

fn text(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}

fn has_z3() -> bool {
    let is_installed = Command::new("z3").arg("--version").output().is_ok();
    if !is_installed {
        quorate_skip::skip("the tests of `prove`", "z3 is not installed");
    }
    is_installed
}

#[test]
fn a_proof_passes_in_the_table_and_in_both_files() {
    if !has_z3() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let output = with_reports(folder.path(), &["-v"]).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("accept: no higher promise"), "{text}");
    assert!(text.contains("\npassed: 1 of 1 properties"), "{text}");
    assert!(matches!(reports(folder.path()), (true, 20.., 0)));
}

#[test]
fn a_solver_that_gives_up_leaves_the_proof_undecided() {
    let solver = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../verification/proof/tests/solvers/unknown"
    );
    let folder = tempfile::tempdir().unwrap();
    let output = with_reports(folder.path(), &["--solver", solver])
        .output()
        .unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("\nundecided: 0 of 1 properties"), "{text}");
    let (passed, cases, errors) = reports(folder.path());
    assert!(!passed && cases == errors);
}

#[test]
fn without_z3_there_is_advice_and_no_green_report() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("r.json"), r#"[{"passed":true}]"#).unwrap();
    let mut command = with_reports(folder.path(), &[]);
    let output = command.env("PATH", folder.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(4));
    assert!(text(&output).contains("apt-get install z3"));
    let (passed, cases, errors) = reports(folder.path());
    assert!(!passed && cases > 0 && cases == errors);
}

#[test]
fn a_protocol_without_rules_is_refused_with_those_that_have_some() {
    for (name, reason) in [("swim", "has no rules"), ("none", "no protocol is called")] {
        let output = prove(&[name]).output().unwrap();
        let text = text(&output);
        assert_eq!(output.status.code(), Some(2));
        assert!(
            text.contains(reason) && text.contains("raft, zab"),
            "{text}"
        );
    }
}

#[test]
fn check_evaluates_the_rules_without_z3() {
    let folder = tempfile::tempdir().unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_quorate-checker"));
    check.args(["check", "paxos", "--configuration", "the proved rules"]);
    check.args(["--bound", "steps=6", "--tables"]);
    let output = check.env("PATH", folder.path()).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("takes the action `learn`"), "{text}");
    assert!(text.contains("evaluations of the axioms"), "{text}");
}
