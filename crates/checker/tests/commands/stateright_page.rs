//! stateright's page refuses a configuration, or has the verdicts of `check`.

use crate::explore::Explorer;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The page is far slower than `check`, so it searches only this many states of a larger configuration.
const STATES_MAX: u64 = 10_000;

/// The safety runs of `check` with these arguments.
fn check(program: &Path, arguments: &[&str]) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(program);
    command.args(["check", "--engine", "safety", "--json", "runs.json"]);
    let output = command
        .args(arguments)
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    serde_json::from_slice(&std::fs::read(folder.path().join("runs.json")).unwrap()).unwrap()
}

/// Clicks *Run to completion*, and returns the status at the end of the search or at the limit.
fn search(page: &Explorer) -> Value {
    assert!(
        page.ask("POST", "/.runtocompletion", "")
            .0
            .contains(" 200 ")
    );
    loop {
        let status: Value = serde_json::from_str(&page.ask("GET", "/.status", "").1).unwrap();
        if status["done"] == true || status["unique_state_count"].as_u64() > Some(STATES_MAX) {
            return status;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Compares the page with `run`. Returns whether its search has ended, or `None` if it is refused.
fn compare(program: &Path, run: &Value, options: &[&str]) -> Option<bool> {
    let [protocol, part] = ["protocol", "part"].map(|field| run[field].as_str().unwrap());
    let selection = [protocol, "--stateright", "--configuration", part];
    let page = Explorer::start_in(program, &[&selection, options].concat());
    let has = |field: &str, text| run[field].to_string().contains(text);
    let has_no_actor_model = has("counts", "steps: lost disk")
        || has("counts", "DamageRecords")
        || has("findings", "every step follows the proved rules")
        || !has("within", "messages in flight");
    assert_eq!(page.is_none(), has_no_actor_model, "{protocol}: {part}");
    let status = search(&page?);
    assert_eq!(status["model"], format!("{protocol}: {part}"));
    let is_done = status["done"] == true;
    for finding in run["findings"].as_array().unwrap() {
        let mut listed = status["properties"].as_array().unwrap().iter();
        let shown = listed.find(|one| one[1] == finding["property"]);
        let shown = match shown.map(|one| (one[0] == "Always", one[2].is_string())) {
            Some((true, true)) => "violated",
            Some((false, true)) => "found",
            Some(_) if !is_done => continue,
            Some((true, false)) => "holds",
            Some((false, false)) => "not found",
            None => "undecided",
        };
        let expected = match finding["verdict"].as_str().unwrap() {
            "refuted" => "violated",
            // Only `check` ends at the first violation.
            "undecided" if !run["stopped"].is_null() => continue,
            verdict => &verdict.replace(['_', '-'], " "),
        };
        assert_eq!(
            shown, expected,
            "{protocol}: {part}: {}",
            finding["property"]
        );
    }
    Some(is_done)
}

#[test]
fn the_page_refuses_faults_of_disks_and_leaves_the_same_properties_undecided() {
    let program = Path::new(env!("CARGO_BIN_EXE_quorate-checker"));
    for arguments in [
        &[
            "raft",
            "--configuration",
            "two nodes",
            "--bound",
            "lost-disks=2",
        ][..],
        &["raft", "--configuration", "three damaged records"],
        &["broadcast", "--configuration", "a lost disk"],
        &["known-bad-designs", "--network", "ordered"],
    ] {
        let page = Explorer::start_in(program, &[arguments, &["--stateright"]].concat());
        assert!(page.is_none(), "{arguments:?}");
    }
    // The page opens with this configuration, which no scope has.
    let selection = ["paxos", "--configuration", "two competing proposals"];
    let bound = ["--bound", "in-flight=0"];
    let runs = check(program, &[&selection[..], &bound].concat());
    assert_eq!(runs[0]["findings"][0]["verdict"], "undecided");
    assert_eq!(compare(program, &runs[0], &bound), Some(true));
}

#[test]
#[ignore = "needs the absolute path of an optimised quorate-checker in QUORATE_TEST_CHECKER"]
fn every_quick_configuration_is_refused_or_has_the_verdicts_of_check() {
    let program = std::env::var_os("QUORATE_TEST_CHECKER");
    let program = Path::new(program.as_ref().expect("QUORATE_TEST_CHECKER is not set"));
    let mut outcomes = Vec::new();
    for protocol in quorate_suite::PROTOCOLS.iter() {
        let runs = check(program, &[protocol.name]);
        outcomes.extend(runs.iter().map(|run| compare(program, run, &[])));
    }
    let count = |outcome| outcomes.iter().filter(|one| **one == outcome).count();
    let [refused, partial, complete] = [None, Some(false), Some(true)].map(count);
    println!("{refused} refused, {partial} searched in part, {complete} searched completely");
    assert!(refused > 0 && complete > refused / 2);
}
